//! The errors by which a plain gRPC client tells an erased content from an absent one.

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Params;
use candor_ledger::rules::RULES_V3;
use candor_proto::error_metadata;
use candor_proto::record_v1::record_service_client::RecordServiceClient;
use candor_proto::record_v1::{
    BatchAddRequest, Content, EraseRequest, ReadContentRequest, RecordItem,
};
use tonic::{Code, Response, Status};
use tonic_types::{ErrorInfo, StatusExt as _};

use crate::faults::ClockOffset;
use crate::nodes::{TestNode, authorized, new_request_id, retried, start_cluster_with_rules};

const SUBJECT: &str = "decision:loan-1";
const PROMPT: &[u8] = b"a prompt";

#[tokio::test(flavor = "multi_thread")]
async fn only_the_error_for_an_erased_content_is_marked() {
    let dir = tempfile::tempdir().unwrap();
    let offset = ClockOffset::default();
    let mut nodes = start_cluster_with_rules(RULES_V3, dir.path(), &offset, Params::DEFAULT).await;
    let seq = add_record(&nodes[0]).await;

    let client = RecordServiceClient::new(nodes[0].channel());
    let erase = EraseRequest {
        request_id: new_request_id(),
        subject: SUBJECT.to_owned(),
        digest: TaggedDigest::sha3(sha3_256(PROMPT)).to_string(),
        reason: "gdpr-17".to_owned(),
        approver: "officer".to_owned(),
        ..EraseRequest::default()
    };
    retried(async || client.clone().erase(authorized(erase.clone())).await).await;

    // Two of these nodes forward the read, and must pass the marker on.
    for node in &nodes {
        let erased = read_error(node, seq, "prompt").await;
        assert_eq!(erased.reason, "INVALID_FIELD");
        assert_eq!(erased.metadata[error_metadata::ERASED], "true");

        let absent = read_error(node, seq, "response").await;
        assert_eq!(absent.reason, "INVALID_FIELD");
        assert!(!absent.metadata.contains_key(error_metadata::ERASED));
    }

    for node in &mut nodes {
        node.stop().await;
    }
}

/// Adds a record whose only content is a prompt, and returns its sequence number.
async fn add_record(node: &TestNode) -> u64 {
    let item = RecordItem {
        request_id: new_request_id(),
        subject: SUBJECT.to_owned(),
        kind: "decision".to_owned(),
        schema: "candor.decision/1".to_owned(),
        record: r#"{"model":"m"}"#.to_owned(),
        contents: vec![Content {
            role: "prompt".to_owned(),
            media_type: "text/plain".to_owned(),
            value: PROMPT.into(),
        }],
    };
    let request = BatchAddRequest {
        items: vec![item],
        ..BatchAddRequest::default()
    };

    retried(async || {
        let mut client = RecordServiceClient::new(node.channel());
        let response = client.batch_add(authorized(request.clone())).await?;
        let result = &response.get_ref().results[0];
        match &result.recorded {
            Some(recorded) => Ok(Response::new(recorded.seq)),
            None => Err(Status::unavailable(format!("{result:?}"))),
        }
    })
    .await
}

async fn read_error(node: &TestNode, seq: u64, role: &str) -> ErrorInfo {
    retried(async || {
        let request = ReadContentRequest {
            request_id: new_request_id(),
            seq,
            role: role.to_owned(),
            ..ReadContentRequest::default()
        };
        let mut client = RecordServiceClient::new(node.channel());
        let status = client.read_content(authorized(request)).await.unwrap_err();
        if status.code() != Code::InvalidArgument {
            return Err(status);
        }
        Ok(Response::new(status.get_details_error_info().unwrap()))
    })
    .await
}
