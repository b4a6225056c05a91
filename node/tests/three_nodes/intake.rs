//! What a node does with a request before it decodes it.

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::entry::{CONTENTS_MAX, RECORD_LEN_MAX};
use candor_ledger::signature::SigningKeys;
use candor_proto::record_v1::{BatchAddRequest, BatchAddResponse, Content, RecordItem};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::faults::ClockOffset;
use crate::nodes::{
    EXPIRING_TOKEN, TestNode, authorized, error_code, fill, wait_until_up, with_token,
};

const BATCH_ADD: &str = "/candor.record.v1.RecordService/BatchAdd";

/// A batch whose items are any bytes.
#[derive(Clone, PartialEq, prost::Message)]
struct RawBatch {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    items: Vec<Bytes>,
}

async fn send<M>(node: &TestNode, path: &str, mut request: Request<M>) -> Status
where
    M: prost::Message + 'static,
{
    request.set_timeout(Duration::from_secs(30));
    let mut client = tonic::client::Grpc::new(node.channel());
    client.ready().await.unwrap();
    let codec = ProstCodec::<M, BatchAddResponse>::default();
    let response = client.unary(request, path.parse().unwrap(), codec).await;
    match response {
        Ok(response) => {
            let first = response.into_inner().results.remove(0);
            Status::unknown(first.error.unwrap().code)
        }
        Err(status) => status,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_checks_the_caller_and_the_cost_before_it_decodes() {
    let folder = tempfile::tempdir().unwrap();
    let keys = SigningKeys::generate("test.example/ledger", &mut fill).unwrap();
    let log_key = keys.to_secret_text();
    let mut node = TestNode::new(1, folder.path(), &log_key, &ClockOffset::default());
    node.start();
    wait_until_up(&node).await;

    let garbage = || RawBatch {
        items: vec![Bytes::from_static(&[0xff])],
    };
    let anonymous = send(&node, BATCH_ADD, Request::new(garbage())).await;
    assert_eq!(error_code(&anonymous), "UNAUTHENTICATED");
    let known = send(&node, BATCH_ADD, authorized(garbage())).await;
    assert_eq!(error_code(&known), "INVALID_FIELD");

    // Clients learn from this status that a node is older than a method.
    let unknown = send(&node, &format!("{BATCH_ADD}Later"), authorized(())).await;
    assert_eq!(unknown.code(), Code::Unimplemented);

    let empty_items = RawBatch {
        items: vec![Bytes::new(); 400_000],
    };
    let refused = send(&node, BATCH_ADD, authorized(empty_items)).await;
    assert_eq!(error_code(&refused), "TOO_LARGE");

    let too_long = RawBatch {
        items: vec![vec![0; 11 << 20].into()],
    };
    let refused = send(&node, BATCH_ADD, authorized(too_long)).await;
    assert_eq!(refused.code(), Code::OutOfRange);

    // No valid batch costs more than this one, which reaches the handler of a node without a ledger.
    let content = Content {
        value: vec![0; 2_000].into(),
        ..Content::default()
    };
    let item = RecordItem {
        record: ",".repeat(RECORD_LEN_MAX),
        contents: vec![content; CONTENTS_MAX],
        ..RecordItem::default()
    };
    let costliest = BatchAddRequest {
        items: vec![item; 256],
        ..BatchAddRequest::default()
    };
    let handled = send(&node, BATCH_ADD, authorized(costliest)).await;
    assert_eq!(handled.message(), "NOT_INITIALIZED");

    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_held_open_does_not_outlive_its_token() {
    let folder = tempfile::tempdir().unwrap();
    let keys = SigningKeys::generate("test.example/ledger", &mut fill).unwrap();
    let offset = ClockOffset::default();
    let mut node = TestNode::new(1, folder.path(), &keys.to_secret_text(), &offset);
    node.start();
    wait_until_up(&node).await;

    let no_items = || RawBatch { items: Vec::new() };
    let valid = send(&node, BATCH_ADD, with_token(EXPIRING_TOKEN, no_items())).await;
    assert_ne!(valid.code(), Code::Unauthenticated);

    // The node has the headers long before the message. If it were slower, it would refuse those.
    let late_message = futures::stream::once(async move {
        tokio::time::sleep(Duration::from_millis(500)).await;
        offset.step(Duration::from_hours(200 * 365 * 24));
        no_items()
    });
    let request = with_token(EXPIRING_TOKEN, late_message);
    let mut client = tonic::client::Grpc::new(node.channel());
    client.ready().await.unwrap();
    let codec = ProstCodec::<RawBatch, BatchAddResponse>::default();
    let path = BATCH_ADD.parse().unwrap();
    let response = client.client_streaming(request, path, codec).await;
    assert_eq!(error_code(&response.unwrap_err()), "UNAUTHENTICATED");

    node.stop().await;
}
