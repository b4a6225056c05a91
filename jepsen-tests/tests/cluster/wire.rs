//! Tests the wire API: error codes and fields, maximum-size values and reflection. It uses raw gRPC
//! against real processes, because the SDK would catch most of these mistakes itself.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::collections::HashMap;
use std::time::Duration;

use candor_jepsen::harness::{Cluster, WAIT_TIMEOUT, freeze};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Entry, Op};
use candor_proto::audit_v1::audit_service_client::AuditServiceClient;
use candor_proto::audit_v1::{ListLifecycleRequest, ResolveFingerprintRequest};
use candor_proto::cache_v1 as wire;
use candor_proto::cache_v1::cache_service_client::CacheServiceClient;
use candor_proto::cache_v1::{GetItem, GetRequest, SetItem, SetRequest, get_result, set_result};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_types::StatusExt as _;

use super::common::{new_cluster, new_cluster_with};
use super::requests::raw::{self, new_id};

const MIB: usize = 1 << 20;
/// The default size limit of a value.
const VALUE_LEN_MAX: usize = 8 * MIB;
/// Allows two queued operations and one in flight, so the rest of a burst is rejected.
const TINY_QUEUE: &str = "[limits]\nqueue_operations = 2\ncommand_operations = 1\n\
                          commands_in_flight = 1\n";
const CROWD: usize = 200;

/// The expected details of a rejected call.
struct Refused {
    grpc: Code,
    reason: &'static str,
    field: Option<&'static str>,
}

/// A connection to a node as `service-a`.
struct Node {
    channel: Channel,
    token: String,
}

impl Node {
    fn of(cluster: &Cluster, node: u64) -> Self {
        let url = format!("http://{}", cluster.client_address(node));
        Self {
            channel: Channel::from_shared(url).unwrap().connect_lazy(),
            token: cluster.principal("service-a").unwrap().token.clone(),
        }
    }

    fn cache(&self) -> CacheServiceClient<Channel> {
        CacheServiceClient::new(self.channel.clone()).max_decoding_message_size(2 * VALUE_LEN_MAX)
    }

    fn audit(&self) -> AuditServiceClient<Channel> {
        AuditServiceClient::new(self.channel.clone())
    }

    /// Builds a request with this token and no deadline.
    fn bare<M>(token: &str, message: M) -> Request<M> {
        let mut request = Request::new(message);
        let bearer = format!("Bearer {token}").parse().unwrap();
        request.metadata_mut().insert("authorization", bearer);
        request
    }

    fn timed<M>(&self, message: M) -> Request<M> {
        let mut request = Self::bare(&self.token, message);
        request.set_timeout(Duration::from_secs(30));
        request
    }

    async fn set(&self, item: SetItem) -> Result<wire::SetResult, Status> {
        let request = SetRequest {
            item: Some(item),
            ..SetRequest::default()
        };
        let reply = self.cache().set(self.timed(request)).await?;
        Ok(reply.into_inner().result.unwrap())
    }

    async fn get(&self, fingerprint: &str) -> Result<wire::GetResult, Status> {
        let reply = self.cache().get(self.timed(get(fingerprint))).await?;
        Ok(reply.into_inner().result.unwrap())
    }

    /// Gets a value, retrying through elections and restarts.
    async fn value(&self, fingerprint: &str) -> Vec<u8> {
        let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
        loop {
            match self.get(fingerprint).await {
                Ok(wire::GetResult {
                    outcome: Some(get_result::Outcome::Hit(hit)),
                    ..
                }) => return hit.value.to_vec(),
                other => assert!(tokio::time::Instant::now() < deadline, "{other:?}"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

fn get(fingerprint: &str) -> GetRequest {
    let item = GetItem {
        request_id: new_id(),
        fingerprint: fingerprint.to_owned(),
        semantic_match: None,
    };
    GetRequest {
        item: Some(item),
        ..GetRequest::default()
    }
}

fn fingerprint(prompt: &str) -> String {
    raw::fingerprint(prompt).to_string()
}

fn set_item(prompt: &str, output: &[u8]) -> SetItem {
    raw::item(&new_id(), prompt, output)
}

fn check<T: std::fmt::Debug>(case: &str, response: Result<T, Status>, want: &Refused) {
    let status = response.expect_err(case);
    let details = status.get_error_details();
    let info = details
        .error_info()
        .unwrap_or_else(|| panic!("{case}: no ErrorInfo: {status:?}"));
    assert_eq!(
        (status.code(), info.domain.as_str(), info.reason.as_str()),
        (want.grpc, "candor", want.reason),
        "{case}: {status:?}"
    );

    let fields = details.bad_request().map(|bad| &bad.field_violations[..]);
    let field = fields
        .unwrap_or_default()
        .first()
        .map(|violation| violation.field.as_str());
    assert_eq!(field, want.field, "{case}: {status:?}");
    assert!(!status.message().is_empty(), "{case}");
}

fn malformed(reason: &'static str, field: &'static str) -> Refused {
    Refused {
        grpc: Code::InvalidArgument,
        reason,
        field: Some(field),
    }
}

/// Returns the clients' entries, without the seals that an idle log appends by itself.
fn of_clients(cluster: &Cluster, node: u64) -> Vec<Entry> {
    let mut entries = cluster.entries(node).unwrap();
    entries.retain(|entry| !entry.tenant.is_empty());
    entries
}

#[tokio::test(flavor = "multi_thread")]
async fn each_error_has_its_code_and_field_and_leaves_nothing_behind() {
    let mut cluster = new_cluster_with(TINY_QUEUE).await;
    let leader = cluster.leader().await.unwrap();
    let follower = cluster.nodes().find(|node| *node != leader).unwrap();
    for node in [leader, follower] {
        let node = Node::of(&cluster, node);
        wrong_callers(&node).await;
        wrong_messages(&node).await;
    }

    assert_eq!(of_clients(&cluster, leader), [], "nothing was recorded");

    for node in [leader, follower] {
        full_queue(&cluster, leader, &Node::of(&cluster, node)).await;
    }
    ambiguous_prefix(&cluster, &Node::of(&cluster, follower)).await;
    cluster.settle().await.unwrap();
    cluster.compare_ledgers().unwrap();
    cluster.stop_all().await.unwrap();
}

/// Checks the errors for invalid tokens and deadlines.
async fn wrong_callers(node: &Node) {
    let new_get = || get(&fingerprint("nobody asked"));
    let unauthenticated = Refused {
        grpc: Code::Unauthenticated,
        reason: "UNAUTHENTICATED",
        field: None,
    };
    let mut request = Node::bare("not-a-token", new_get());
    request.set_timeout(Duration::from_secs(30));
    check(
        "wrong token",
        node.cache().get(request).await,
        &unauthenticated,
    );

    let mut request = Request::new(new_get());
    request.set_timeout(Duration::from_secs(30));
    check(
        "no token",
        node.cache().get(request).await,
        &unauthenticated,
    );

    let missing = Refused {
        grpc: Code::InvalidArgument,
        reason: "DEADLINE_MISSING",
        field: None,
    };
    let request = Node::bare(&node.token, new_get());
    check("no deadline", node.cache().get(request).await, &missing);

    let passed = Refused {
        grpc: Code::DeadlineExceeded,
        reason: "DEADLINE_PASSED",
        field: None,
    };

    // This deadline leaves no time for a response, so it is rejected at once. The client may time
    // out first.
    let mut responses = 0;
    for _ in 0..500 {
        let mut request = Node::bare(&node.token, new_get());
        request.set_timeout(Duration::from_millis(19));
        let response = node.cache().get(request).await;
        let status = response.as_ref().expect_err("a deadline that has passed");
        if status.get_error_details().error_info().is_some() {
            check("passed deadline", response, &passed);
            responses += 1;
            break;
        }

        assert!(
            matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded),
            "{status:?}"
        );
    }
    assert_eq!(responses, 1, "the node never responded in time");
}

/// Checks the errors for invalid messages.
async fn wrong_messages(node: &Node) {
    let item = set_item("too large", &vec![7; VALUE_LEN_MAX + 1]);
    let refused = node.set(item).await;
    let limit = refused.as_ref().unwrap_err().get_error_details();
    let limit = limit.error_info().unwrap().metadata.get("limit").cloned();
    assert_eq!(limit, Some(VALUE_LEN_MAX.to_string()));
    check(
        "oversized value",
        refused,
        &malformed("TOO_LARGE", "item.output"),
    );

    for bad in ["sha3-256:0123", "md5:d41d8cd98f00b204e9800998ecf8427e", ""] {
        let mut item = set_item("bad digest", b"4");
        item.output_hash = bad.to_owned();
        let want = malformed("INVALID_FIELD", "item.output_hash");
        check(bad, node.set(item).await, &want);
    }

    let mut item = set_item("another digest", b"4");
    item.output_hash = TaggedDigest::sha3(sha3_256(b"5")).to_string();
    let want = malformed("OUTPUT_HASH_MISMATCH", "item.output_hash");
    check("another's digest", node.set(item).await, &want);
    let mut item = set_item("another fingerprint", b"4");
    item.fingerprint = fingerprint("of another prompt");
    let want = malformed("FINGERPRINT_MISMATCH", "item.fingerprint");
    check("another's fingerprint", node.set(item).await, &want);

    for bad in ["0.70", "-0", "1e-1", ".7", "0,7", "NaN"] {
        let mut item = set_item("bad decimal", b"4");
        if let Some(wire::set_item::Fields::Exact(fields)) = &mut item.fields {
            bad.clone_into(&mut fields.temperature);
        }
        let want = malformed("INVALID_FIELD", "item.exact.temperature");
        check(bad, node.set(item).await, &want);
    }

    let request = ListLifecycleRequest {
        subject: fingerprint("never asked"),
        ..ListLifecycleRequest::default()
    };
    let unknown = Refused {
        grpc: Code::NotFound,
        reason: "UNKNOWN_FINGERPRINT",
        field: None,
    };
    let response = node.audit().list_lifecycle(node.timed(request)).await;
    check("unknown fingerprint", response, &unknown);

    let prefix = ResolveFingerprintRequest {
        prefix: "0123".to_owned(),
    };
    let response = node.audit().resolve_fingerprint(node.timed(prefix)).await;
    check(
        "short prefix",
        response,
        &malformed("INVALID_FIELD", "prefix"),
    );
}

/// Sends more gets than the queue holds. Each either gets a response and an entry, or is rejected
/// without one.
async fn full_queue(cluster: &Cluster, leader: u64, node: &Node) {
    let before = of_clients(cluster, leader).len();
    let key = fingerprint("a crowd asks");
    let crowd = (0..CROWD).map(|_| {
        let request = get(&key);
        let id = request.item.clone().unwrap().request_id;
        let mut cache = node.cache();
        let request = node.timed(request);
        tokio::spawn(async move { (id, cache.get(request).await) })
    });
    let crowd: Vec<_> = crowd.collect();
    let mut accepted = Vec::new();
    let mut refused = 0;
    let full = Refused {
        grpc: Code::ResourceExhausted,
        reason: "QUEUE_FULL",
        field: None,
    };
    for item in crowd {
        match item.await.unwrap() {
            (id, Ok(_)) => accepted.push(id),
            (_, Err(status)) => {
                let retry = status.get_error_details().retry_info().cloned();
                assert!(
                    retry.and_then(|retry| retry.retry_delay).is_some(),
                    "{status:?}"
                );
                check("full queue", Err::<(), _>(status), &full);
                refused += 1;
            }
        }
    }

    assert!(refused > 0 && !accepted.is_empty(), "{refused} refused");
    let entries = of_clients(cluster, leader);
    let mut recorded: Vec<String> = entries[before..]
        .iter()
        .map(|entry| {
            assert_eq!(entry.op(), Op::CacheReadMiss);
            entry.request_id.unwrap().to_string()
        })
        .collect();
    recorded.sort_unstable();
    accepted.sort_unstable();
    assert_eq!(
        recorded, accepted,
        "one entry per response, none for a rejection"
    );
    println!("of {CROWD} gets at once {refused} were refused");
}

/// The server lists the matches of a prefix, and the SDK turns several into an error.
async fn ambiguous_prefix(cluster: &Cluster, node: &Node) {
    let (one, two, digits) = two_of_one_prefix();
    for prompt in [&one, &two] {
        let written = node.set(set_item(prompt, b"4")).await.unwrap();
        let outcome = written.outcome.unwrap();
        assert!(
            matches!(outcome, set_result::Outcome::Written(_)),
            "{outcome:?}"
        );
    }

    // Each node searches the entries that it has applied, and followers lag slightly.
    cluster.settle().await.unwrap();
    let prefix = digits.clone();
    let request = node.timed(ResolveFingerprintRequest { prefix });
    let result = node.audit().resolve_fingerprint(request).await.unwrap();
    let mut both = [fingerprint(&one), fingerprint(&two)];
    both.sort_unstable();
    assert_eq!(result.into_inner().candidates, both);

    let client = cluster.client("service-a").unwrap();
    let refused = client.resolve(&digits).await.unwrap_err();
    assert_eq!(refused.code(), "AMBIGUOUS_PREFIX");
    assert!(
        both.iter()
            .all(|candidate| format!("{refused:?}").contains(&candidate[21..40]))
    );
}

/// Finds two prompts whose fingerprints share their first 8 digits. The 200,000 candidates always
/// contain the same five or so pairs.
fn two_of_one_prefix() -> (String, String, String) {
    let mut seen = HashMap::new();
    for number in 0..200_000 {
        let prompt = format!("prompt {number}");
        let digits = fingerprint(&prompt)["fingerprint:sha3-256:".len()..][..8].to_owned();
        if let Some(first) = seen.insert(digits.clone(), prompt.clone()) {
            return (first, prompt, digits);
        }
    }
    panic!("no two of 200,000 fingerprints share a prefix");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_of_full_size_crosses_a_follower_and_a_restart_of_all_nodes() {
    let mut cluster = new_cluster().await;
    let leader = cluster.leader().await.unwrap();
    let followers: Vec<u64> = cluster.nodes().filter(|node| *node != leader).collect();

    // Incompressible, and different in every MiB.
    let output: Vec<u8> = (0..VALUE_LEN_MAX / 32)
        .flat_map(|block| sha3_256(&block.to_be_bytes()))
        .collect();
    let written = Node::of(&cluster, followers[0])
        .set(set_item("large", &output))
        .await
        .unwrap();
    let outcome = written.outcome.unwrap();
    assert!(
        matches!(outcome, set_result::Outcome::Written(_)),
        "{outcome:?}"
    );

    let key = fingerprint("large");
    for node in cluster.nodes() {
        assert!(
            Node::of(&cluster, node).value(&key).await == output,
            "node {node}"
        );
    }

    cluster.stop_all().await.unwrap();
    cluster.start_all().await.unwrap();
    assert!(
        Node::of(&cluster, followers[1]).value(&key).await == output,
        "after a stop"
    );
    cluster.kill_all().unwrap();
    cluster.start_all().await.unwrap();
    for node in cluster.nodes() {
        assert!(
            Node::of(&cluster, node).value(&key).await == output,
            "after a kill: {node}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_forwarded_to_a_paused_leader_fails_once_another_leads() {
    let cluster = new_cluster().await;
    let leader = cluster.leader().await.unwrap();
    let follower = cluster.nodes().find(|node| *node != leader).unwrap();
    let follower = Node::of(&cluster, follower);
    let _ = follower.get(&fingerprint("before")).await.unwrap();
    freeze::pause(&cluster, leader).unwrap();
    let response = follower.get(&fingerprint("while it stands still")).await;
    let status = response
        .clone()
        .expect_err("the paused leader cannot respond");
    let lost = Refused {
        grpc: Code::Unavailable,
        reason: "OUTCOME_UNKNOWN",
        field: None,
    };
    check("a paused leader", response, &lost);

    // The cause must be the election or unanswered votes, not the deadline or the connection.
    let by_silence = ["lost leadership", "reconnecting"];
    assert!(
        by_silence.iter().any(|why| status.message().contains(why)),
        "{status:?}"
    );
    freeze::resume(&cluster, leader).unwrap();
}

/// Uses a third-party client that knows only what reflection tells it.
#[cfg(feature = "outside-tools")]
#[tokio::test(flavor = "multi_thread")]
async fn reflection_tells_buf_curl_all_it_needs_to_call() {
    let cluster = super::common::single_node().await;
    let url = format!("http://{}", cluster.client_address(1));
    let token = &cluster.principal("service-a").unwrap().token;
    let buf = |more: &[&str], path: &str| {
        let output = std::process::Command::new("buf")
            .args(["curl", "--protocol", "grpc", "--http2-prior-knowledge"])
            .args(["--header", &format!("authorization: Bearer {token}")])
            .args(more)
            .arg(format!("{url}{path}"))
            .output()
            .expect("`buf` on the path: `pip install --requirement .ci/requirements.txt`");
        let text = [&output.stdout[..], b"\n", &output.stderr].concat();
        (output.status.success(), String::from_utf8(text).unwrap())
    };
    let (listed, services) = buf(&["--list-services"], "");
    assert!(listed, "{services}");
    for service in [
        "candor.audit.v1.AuditService",
        "candor.cache.v1.CacheService",
        "candor.cluster.v1.ClusterService",
        "grpc.health.v1.Health",
    ] {
        assert!(services.lines().any(|line| line == service), "{services}");
    }

    let (listed, methods) = buf(&["--list-methods"], "");
    assert!(listed, "{methods}");
    for method in [
        "candor.cache.v1.CacheService/BatchGet",
        "candor.audit.v1.AuditService/Attest",
    ] {
        assert!(methods.lines().any(|line| line == method), "{methods}");
    }

    let (called, health) = buf(&["--data", "{}"], "/grpc.health.v1.Health/Check");
    assert!(called && health.contains("SERVING"), "{health}");
    let call = "/candor.audit.v1.AuditService/GetCheckpoint";
    let (called, checkpoint) = buf(&["--timeout", "20s", "--data", "{}"], call);
    assert!(called && checkpoint.contains("\"note\""), "{checkpoint}");

    // Omit the deadline. The details arrive as bytes: the reason and domain of an ErrorInfo.
    let (called, refused) = buf(&["--data", "{}"], call);
    assert!(!called, "{refused}");
    let info = "ChBERUFETElORV9NSVNTSU5HEgZjYW5kb3I";
    for word in ["invalid_argument", "google.rpc.ErrorInfo", info] {
        assert!(refused.contains(word), "no {word}: {refused}");
    }
}
