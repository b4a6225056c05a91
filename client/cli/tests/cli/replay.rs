//! Kills the leader during `candor cache replay`. The replay must continue, no acknowledged request may
//! be lost, and the nodes must end up with identical files.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::common::{KillOnDrop, candor, log, output_text, shell};
use candor_local::{Cluster, Setup};
use serde_json::Value;

/// Turns a hang into a failure.
const TIMEOUT: Duration = Duration::from_mins(4);
/// Acknowledgements to wait for before killing the leader. The trace produces 934 without retries.
const BEFORE: usize = 300;

/// Compares the nodes with the real `diff -r`. An idle cluster still seals a checkpoint every
/// minute, so a difference is retried, but only if the ledger has grown since it settled.
async fn settle_until_diff_is_empty(cluster: &Cluster) {
    let mut size = cluster.settle().await.unwrap()[0].ledger_size;
    for _ in 0..5 {
        let diff = shell(
            cluster.root(),
            "diff -r node-1/ledger node-2/ledger && diff -r node-1/ledger node-3/ledger",
        );
        if diff.status.success() && diff.stdout.is_empty() {
            return;
        }

        let now = cluster.settle().await.unwrap()[0].ledger_size;
        assert!(
            now > size,
            "the ledgers differ although their size stayed at {size}:\n{}",
            output_text(&diff)
        );
        size = now;
    }
    panic!("the ledger never stopped growing");
}

fn wait_until<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        sleep(Duration::from_millis(20));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn a_replay_outlives_the_leader_and_every_acknowledged_request_is_in_the_ledger() {
    let setup = Setup::plain(env!("CARGO_BIN_EXE_candor"));
    let mut cluster = setup.bootstrap().await.unwrap();
    let path = cluster.root().to_owned();
    let acked = || fs::read_to_string(path.join("acked")).unwrap_or_default();

    let replay = candor(&path)
        .args(["cache", "replay", "--clients", "8", "--acked", "acked"])
        .args(["--output", "json"])
        .env("CANDOR_CONFIG", "client.toml")
        .stdout(log(&path, "replay.out"))
        .stderr(log(&path, "replay.err"))
        .spawn();
    let mut replay = KillOnDrop(replay.unwrap());
    wait_until("acknowledgements", || {
        (acked().lines().count() >= BEFORE).then_some(())
    });

    let leader = cluster.leader().await.unwrap();
    let before = acked().lines().count();
    cluster.kill(leader).unwrap();
    assert!(
        replay.0.try_wait().unwrap().is_none(),
        "the replay finished before the leader was killed"
    );

    let status = wait_until("the end of the replay", || replay.0.try_wait().unwrap());
    let read = |name| fs::read_to_string(path.join(name)).unwrap();
    assert!(status.success(), "{status}: {}", read("replay.err"));
    let report: Value = serde_json::from_str(&read("replay.out")).unwrap();
    assert_eq!(report["requests"], 517, "{report}");

    cluster.start(leader).await.unwrap();
    settle_until_diff_is_empty(&cluster).await;

    // Read the killed node's ledger, which is identical to the others.
    let entries = cluster.lines(leader).unwrap();
    let parse = |line: &Vec<u8>| serde_json::from_slice(line).unwrap();
    let entries: Vec<Value> = entries.iter().map(parse).collect();
    let acked = acked();
    for line in acked.lines() {
        let [id, kind, seq] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };

        let entry = &entries[seq.parse::<usize>().unwrap()];
        assert_eq!(entry["request_id"], id, "{line}: {entry}");
        let op = entry["op"].as_str().unwrap();
        let fits = match kind {
            "set" => op == "cache.write",
            _ => op == "cache.read_hit" || op == "cache.read_miss",
        };
        assert!(fits, "{line}: {entry}");
    }

    let all = acked.lines().count();
    assert_eq!(report["acknowledged"], all, "{report}");
    println!("node {leader} was killed after {before} of {all} acknowledged requests; {report}");
}
