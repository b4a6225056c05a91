//! Retries reuse the request id, so that a request takes effect once.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use candor_client::{ChangeOptions, Client, Environment, Error, SetItem, SetOptions};
use candor_ledger::ids::RequestId;
use candor_ledger::rules::Request;
use candor_proto::ErrorCode;
use futures::FutureExt as _;
use hyper_util::rt::TokioIo;
use tonic::Status;
use tonic::transport::Uri;

use crate::{HOUR, assert_code, fields, keys, with_paris};
use candor_test_support::mock::{self, Gate, MockCluster, Shared, lock};

/// Longer than any machine needs for a few attempts. [`expiring_client`] skips it.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Returns a client for which [`TIMEOUT`] passes at its third backoff. A short timeout in real time
/// could instead run out during an attempt, or before the first.
fn expiring_client(cluster: &Shared, endpoints: &[String]) -> Client {
    let clock = cluster.clone();
    let backoffs = AtomicU64::new(0);
    let environment = Environment::real()
        .with_clock(move || lock(&clock).now)
        .with_random(move |bytes| {
            rand::fill(bytes);

            // A backoff draws a `u64` for its jitter. A request id is longer.
            let is_backoff = bytes.len() == size_of::<u64>();
            if is_backoff && backoffs.fetch_add(1, Ordering::Relaxed) == 2 {
                tokio::time::pause();
                // The first poll moves the clock, and the rest only yields.
                let _ = tokio::time::advance(TIMEOUT).now_or_never();
                tokio::time::resume();
            }
        });

    mock::builder(&[cluster], endpoints)
        .environment(environment)
        .build()
        .unwrap()
}

fn request_ids(cluster: &MockCluster, method: &str) -> Vec<RequestId> {
    cluster
        .requests
        .iter()
        .filter(|(name, _)| name == method)
        .map(|(_, id)| *id)
        .collect()
}

fn writes(cluster: &MockCluster) -> usize {
    let is_write = |at: &u64| cluster.entry(*at).op().as_str() == "cache.write";
    (0..cluster.size()).filter(is_write).count()
}

/// Drops the responses to this many sets after they have taken effect.
fn losing(mut responses: usize) -> Gate {
    Box::new(move |_, method, _| {
        if method != "set decided" || responses == 0 {
            return None;
        }
        responses -= 1;
        Some(Status::unavailable("the connection broke"))
    })
}

#[tokio::test]
async fn a_lost_response_is_retried_with_the_same_id() {
    let (cluster, client) = with_paris().await;
    let before = {
        let cluster = lock(&cluster);
        (writes(&cluster), request_ids(&cluster, "set").len())
    };
    lock(&cluster).gate = Some(losing(3));
    let set = client
        .set_attested(&fields("lost?"), "no", HOUR)
        .await
        .unwrap();
    assert!(set.recorded.replayed && set.recorded.sealed.is_some());

    let cluster = lock(&cluster);
    assert_eq!(writes(&cluster), before.0 + 1);
    let attempts = request_ids(&cluster, "set").split_off(before.1);
    assert_eq!(attempts.len(), 4);
    assert_eq!(attempts.iter().collect::<BTreeSet<_>>().len(), 1);
}

#[tokio::test]
async fn concurrent_sets_share_one_call_and_an_unconfirmed_one_goes_on_with_its_id() {
    let (cluster, client) = with_paris().await;
    let size_before = lock(&cluster).size();
    let attempts_before = request_ids(&lock(&cluster), "set").len();
    let mut is_first = true;
    lock(&cluster).gate = Some(Box::new(move |cluster, method, _| {
        let is_lost = method == "set decided" && std::mem::take(&mut is_first);
        is_lost.then(|| cluster.refused(ErrorCode::OutcomeUnknown))
    }));

    let requests: Vec<_> = (0..20).map(|number| fields(&number.to_string())).collect();
    let set = |request| client.set_attested(request, "no", HOUR);
    let outcomes = futures::future::try_join_all(requests.iter().map(set)).await;
    for (number, outcome) in outcomes.unwrap().iter().enumerate() {
        assert_eq!(outcome.recorded.replayed, number == 0);
        assert!(outcome.recorded.sealed.is_some());
    }

    // The mock seals once for each call that adds an entry.
    let cluster = lock(&cluster);
    assert_eq!(cluster.size(), size_before + 21);
    let attempts = request_ids(&cluster, "set").split_off(attempts_before);
    assert_eq!(attempts.len(), 21);
    assert_eq!(attempts.first(), attempts.last());
}

#[tokio::test]
async fn a_silent_node_is_left_and_later_calls_start_elsewhere() {
    let cluster = MockCluster::new(&keys()).shared();
    // The kernel accepts connections for it, as for a frozen process.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_uri = format!("http://{}", silent.local_addr().unwrap());
    let endpoints = [silent_uri, mock::serve(&cluster).await];
    let client = mock::builder(&[&cluster], &endpoints)
        .attempt_timeout(Duration::from_secs(5))
        .timeout(Duration::from_secs(4))
        .retries_max(1)
        .build()
        .unwrap();

    // The first call uses up the retries.
    for prompt in ["first?", "second?"] {
        let request = fields(prompt);
        client.set_attested(&request, "yes", HOUR).await.unwrap();
    }
}

#[tokio::test]
async fn an_id_with_a_lost_attempt_is_never_replaced() {
    // A node also sends these codes when the entry is committed but its proof cannot be read.
    let codes = [
        ErrorCode::Behind,
        ErrorCode::NotSealed,
        ErrorCode::StorageDamaged,
    ];
    for lost in codes.map(Some).into_iter().chain([None]) {
        let (cluster, client) = with_paris().await;
        let before = request_ids(&lock(&cluster), "set").len();
        let mut attempts = 0;
        lock(&cluster).gate = Some(Box::new(
            move |cluster, method, request: Option<&Request>| {
                if request.is_some() {
                    attempts += 1;
                }
                match (method, attempts, lost) {
                    ("set", 1, Some(code)) => Some(cluster.refused(code)),
                    ("set", 1, None) => Some(Status::unavailable("the connection broke")),
                    ("set", 2, _) => Some(cluster.refused(ErrorCode::RequestIdStale)),
                    _ => None,
                }
            },
        ));

        let error = assert_code(
            client.set_attested(&fields("lost?"), "?", HOUR).await,
            "OUTCOME_UNKNOWN",
        );
        let Error::OutcomeUnknown { request_id, .. } = error else {
            panic!("{error}")
        };

        let attempts = request_ids(&lock(&cluster), "set").split_off(before);
        assert_eq!(attempts, [request_id; 2]);
        assert_code(client.receipt_of(request_id).await, "UNKNOWN_REQUEST");
    }
}

#[tokio::test]
async fn an_id_rejected_on_first_use_is_replaced_using_the_ledger_time() {
    for hours in [-2_i64, 2] {
        let cluster = MockCluster::new(&keys()).shared();
        let endpoints = [mock::serve(&cluster).await];
        let theirs = cluster.clone();
        let around = Environment::real().with_clock(move || {
            let offset = hours * 3_600_000_000;
            candor_ledger::time::Micros(lock(&theirs).now.0.checked_add_signed(offset).unwrap())
        });

        // The client's clock is hours off, so no checkpoint appears fresh. Sets do not need a fresh
        // one.
        let client = mock::builder(&[&cluster], &endpoints)
            .environment(around)
            .build()
            .unwrap();
        let mut stale = hours < 0;
        lock(&cluster).gate = Some(Box::new(move |cluster, method, _| {
            let refuse = method == "set" && std::mem::take(&mut stale);
            refuse.then(|| cluster.refused(ErrorCode::RequestIdStale))
        }));
        client
            .set_attested(&fields("late?"), "no", HOUR)
            .await
            .unwrap();
        client
            .set_attested(&fields("again?"), "no", HOUR)
            .await
            .unwrap();

        let cluster = lock(&cluster);
        let attempts = request_ids(&cluster, "set");
        assert_eq!(attempts.len(), 3, "one replaced, then none");
        let off = |id: &RequestId| id.unix_millis().abs_diff(cluster.now.as_millis());
        assert!(
            off(&attempts[0]) > 7_000_000 && off(&attempts[1]) < 2_000 && off(&attempts[2]) < 2_000
        );
    }
}

#[tokio::test]
async fn the_leader_is_followed_and_other_nodes_are_tried() {
    let (cluster, _) = with_paris().await;
    let leader = mock::serve(&cluster).await;
    let follower = lock(&cluster).fork().shared();
    let address = leader.trim_start_matches("http://").to_owned();
    lock(&follower).gate = Some(Box::new(move |cluster, _, _| {
        Some(cluster.refused_with(ErrorCode::NotLeader, &[("leader_address", &address)]))
    }));

    // Nothing can connect to a port that is bound but not listening, and no other process gets it.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let dead = format!("http://{}", socket.local_addr().unwrap());
    let endpoints = [dead, mock::serve(&follower).await];
    let client = mock::client(&[&cluster], &endpoints);
    client
        .set_attested(&fields("followed?"), "yes", HOUR)
        .await
        .unwrap();
    client
        .set_attested(&fields("still?"), "yes", HOUR)
        .await
        .unwrap();
    assert_eq!(lock(&follower).requests.len(), 1);
}

#[tokio::test]
async fn a_client_that_knows_only_a_follower_switches_to_the_leader() {
    let (cluster, _) = with_paris().await;
    let leader = mock::serve(&cluster).await;
    let (follower, gets) = mock::serve_follower(&cluster, &leader).await;
    let client = mock::client(&[&cluster], &[follower]);
    let request = fields("Capital of France?");
    let through_follower = async {
        loop {
            let before = gets.load(Ordering::Relaxed);
            let found: Option<String> = client.get_verified(&request).await.unwrap();
            assert_eq!(found.as_deref(), Some("Paris"));
            if gets.load(Ordering::Relaxed) == before {
                return before;
            }
        }
    };
    let through_follower = tokio::time::timeout(Duration::from_mins(1), through_follower).await;
    assert!(through_follower.expect("it never goes to the leader") > 0);
}

#[tokio::test]
async fn a_refusal_is_final_and_names_code_and_field() {
    let (cluster, client) = with_paris().await;
    lock(&cluster).gate = Some(Box::new(|cluster, method, _| {
        (method == "set").then(|| cluster.refused(ErrorCode::TooLarge))
    }));
    let before = lock(&cluster).requests.len();
    let error = assert_code(
        client.set_attested(&fields("big?"), "yes", HOUR).await,
        "TOO_LARGE",
    );
    assert_eq!(error.fault(), candor_client::Fault::Caller);
    assert_eq!(lock(&cluster).requests.len(), before + 1);

    let nan = candor_client::FingerprintFields {
        temperature: f32::NAN.to_string(),
        ..fields("nan?")
    };
    let error = assert_code(client.set_attested(&nan, "?", HOUR).await, "INVALID_FIELD");
    assert!(error.to_string().contains("temperature"));
    assert_code(
        client
            .set_attested(&fields("ttl?"), "?", Duration::ZERO)
            .await,
        "INVALID_FIELD",
    );
    assert_eq!(lock(&cluster).requests.len(), before + 1);
}

#[tokio::test]
async fn retries_stop_at_the_deadline_and_at_the_end_of_the_budget() {
    let (cluster, _) = with_paris().await;
    let down = |cluster: &mut MockCluster, _: &str, _: Option<&Request>| {
        Some(cluster.refused(ErrorCode::NoLeader))
    };
    lock(&cluster).gate = Some(Box::new(down));
    let endpoints = [mock::serve(&cluster).await];
    let client = mock::builder(&[&cluster], &endpoints)
        .retries_max(2)
        .build()
        .unwrap();
    let before = lock(&cluster).requests.len();

    // The nodes reported that nothing took effect, so the error is unavailable rather than unknown.
    assert_code(
        client.set_attested(&fields("down?"), "yes", HOUR).await,
        "UNAVAILABLE",
    );
    assert_eq!(lock(&cluster).requests.len(), before + 3);
    assert_code(
        client.set_attested(&fields("down?"), "yes", HOUR).await,
        "UNAVAILABLE",
    );
    assert_eq!(lock(&cluster).requests.len(), before + 4);

    let patient = expiring_client(&cluster, &endpoints);
    let options = SetOptions {
        timeout: Some(TIMEOUT),
        ..SetOptions::default()
    };
    assert_code(
        patient.set(&fields("down?"), "yes", HOUR, options).await,
        "UNAVAILABLE",
    );
    assert_eq!(lock(&cluster).requests.len(), before + 7);

    lock(&cluster).gate = Some(losing(usize::MAX));
    let patient = expiring_client(&cluster, &endpoints);
    let options = SetOptions {
        timeout: Some(TIMEOUT),
        ..SetOptions::default()
    };
    assert_code(
        patient.set(&fields("lost?"), "yes", HOUR, options).await,
        "OUTCOME_UNKNOWN",
    );
}

/// Uses Tokio's paused clock, which advances only when all tasks are idle.
#[tokio::test(start_paused = true)]
async fn a_call_ends_at_its_deadline_though_a_connection_hangs() {
    let cluster = MockCluster::new(&keys()).shared();
    let hangs = tower::service_fn(|_: Uri| {
        std::future::pending::<std::io::Result<TokioIo<tokio::io::DuplexStream>>>()
    });
    let environment =
        Environment::real().with_dial(move |endpoint| endpoint.connect_with_connector_lazy(hangs));
    let client = mock::builder(&[&cluster], &["http://127.0.0.1:1".to_owned()])
        .environment(environment)
        .build()
        .unwrap();
    let timeout = Duration::from_millis(300);
    let options = SetOptions {
        timeout: Some(timeout),
        ..SetOptions::default()
    };
    let began = tokio::time::Instant::now();
    let set = client.set(&fields("hangs?"), "yes", HOUR, options).await;

    // A client's first write is not sent until the tenant's register is known.
    assert_code(set, "UNAVAILABLE");
    // Timers have a resolution of a millisecond.
    assert!(began.elapsed() <= timeout + Duration::from_millis(1));
}

#[tokio::test]
async fn batch_items_are_retried_independently() {
    let (cluster, client) = with_paris().await;
    let before = request_ids(&lock(&cluster), "set").len();
    let mut seen = 0;
    lock(&cluster).gate = Some(Box::new(move |cluster, method, _| {
        if method != "set" {
            return None;
        }
        seen += 1;
        match seen {
            1 => Some(cluster.refused(ErrorCode::RequestIdStale)),
            2 => Some(cluster.refused(ErrorCode::QueueFull)),
            3 => Some(cluster.refused(ErrorCode::PermissionDenied)),
            _ => None,
        }
    }));

    let item = |at: usize| SetItem::new(&fields(&format!("item {at}")), "x", HOUR).unwrap();
    let mut outcomes = client
        .set_batch((0..4).map(item).collect(), None, None)
        .await
        .unwrap();
    assert_code(outcomes.remove(2), "PERMISSION_DENIED");
    assert!(outcomes.iter().all(Result::is_ok));

    let attempts = request_ids(&lock(&cluster), "set").split_off(before);
    assert_eq!(attempts.len(), 6);
    assert_ne!(attempts[0], attempts[4], "a stale id is replaced");
    assert_eq!(
        attempts[1], attempts[5],
        "one that a full queue refused is kept"
    );
}

#[tokio::test]
async fn a_batch_item_that_may_have_been_applied_is_never_reported_as_failed() {
    for later in [ErrorCode::QueueFull, ErrorCode::PermissionDenied] {
        let (cluster, _) = with_paris().await;
        let client = expiring_client(&cluster, &[mock::serve(&cluster).await]);
        let mut codes = [ErrorCode::OutcomeUnknown].into_iter();
        lock(&cluster).gate = Some(Box::new(move |cluster, method, _| {
            (method == "set").then(|| cluster.refused(codes.next().unwrap_or(later)))
        }));
        let item = SetItem::new(&fields("applied?"), "x", HOUR).unwrap();
        let timeout = Some(TIMEOUT);
        let mut outcomes = client.set_batch(vec![item], None, timeout).await.unwrap();
        assert_code(outcomes.remove(0), "OUTCOME_UNKNOWN");
    }
}

#[tokio::test]
async fn a_batch_retries_a_full_queue_until_its_deadline_and_reports_why() {
    let cluster = MockCluster::new(&keys()).shared();
    let endpoints = [mock::serve(&cluster).await];
    // Small random numbers keep the backoff short.
    let theirs = cluster.clone();
    let drawn = AtomicU64::new(0);
    let environment = Environment::real()
        .with_clock(move || lock(&theirs).now)
        .with_random(move |bytes| {
            bytes.fill(0);
            let next = drawn.fetch_add(1, Ordering::Relaxed).to_be_bytes();
            let ends = bytes.iter_mut().rev().zip(next.iter().rev());
            ends.for_each(|(byte, next)| *byte = *next);
        });
    let client = mock::builder(&[&cluster], &endpoints).environment(environment);
    let client = client.build().unwrap();
    let full = |mut times: usize| -> Gate {
        Box::new(move |cluster, method, _| {
            if method != "set" || times == 0 {
                return None;
            }
            times -= 1;
            Some(cluster.refused(ErrorCode::QueueFull))
        })
    };
    let mut sets = Vec::new();
    let expiring = expiring_client(&cluster, &endpoints);
    for (client, times, timeout) in [(client, 40, None), (expiring, usize::MAX, Some(TIMEOUT))] {
        lock(&cluster).gate = Some(full(times));
        let item = SetItem::new(&fields("room?"), "x", HOUR).unwrap();
        sets.extend(client.set_batch(vec![item], None, timeout).await.unwrap());
    }

    let refusal = lock(&cluster).refused(ErrorCode::QueueFull);
    let error = sets.pop().unwrap().unwrap_err();
    assert_eq!(error.code(), "UNAVAILABLE");
    assert!(error.to_string().contains(refusal.message()), "{error}");
    assert!(sets.pop().unwrap().is_ok());
}

#[tokio::test]
async fn every_call_can_be_spawned() {
    let (_, client) = with_paris().await;
    let task = tokio::spawn(async move {
        let request = fields("Capital of France?");
        let paris = candor_client::Fields::to_fingerprint_fields(&request)
            .unwrap()
            .fingerprint();
        let report = client.compliance_report(&paris.to_string()).await.unwrap();
        let output_hash = report.trail.newest_write().unwrap().1.output_hash;
        client
            .revoke(paris, output_hash, "over", ChangeOptions::default())
            .await
            .unwrap();
        client.entry(candor_ledger::ids::Seq(0)).await.unwrap()
    });
    assert_eq!(task.await.unwrap().entry.op().as_str(), "ledger.genesis");
}

#[tokio::test]
async fn an_output_above_the_limit_is_refused_and_nothing_is_sent() {
    let (cluster, client) = with_paris().await;
    let sent = request_ids(&lock(&cluster), "set").len();
    let limit = 8 << 20;
    let long = vec![b'x'; limit + 1];
    let error = assert_code(
        client.set_attested(&fields("long?"), &long, HOUR).await,
        "INVALID_FIELD",
    );
    assert!(error.to_string().contains("8388608"), "{error}");

    let item = SetItem::new(&fields("long?"), &long, HOUR).unwrap();
    assert!(client.set_batch(vec![item], None, None).await.is_err());
    assert_eq!(request_ids(&lock(&cluster), "set").len(), sent);
    let most = &long[..limit];
    let kept = client.set_attested(&fields("long?"), most, HOUR).await;
    assert!(kept.is_ok());
}
