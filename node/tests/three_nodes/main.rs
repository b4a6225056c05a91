//! Three complete nodes in one process, with real disks and sockets: initialization, set and get,
//! sealing, leader loss, restart and settling.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::missing_panics_doc,
    clippy::disallowed_methods,
    reason = "test"
)]

mod access;
mod clock;
mod erasure;
mod faults;
mod intake;
mod lag;
mod members;
mod nodes;
mod register;
mod sealing;

use std::collections::BTreeSet;
use std::time::Duration;

use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Entry, Op, Params};
use candor_ledger::signature::SigningKeys;
use candor_proto::AlarmCode;
use candor_proto::audit_v1::{
    GetCheckpointRequest, GetEntryRequest, GetReceiptRequest, ListLifecycleRequest,
    get_receipt_request,
};
use candor_proto::cache_v1::{SetRequest, get_result, set_result};
use candor_proto::cluster_v1::{GetStatusResponse, TransferLeadershipRequest};
use faults::ClockOffset;
use nodes::{
    assert_same_ledger_files, authorized, expected_checkpoints, files, fill, get, get_retried,
    largest_ledger_size, leader_of, ledger_entries, put, seals_of, set, set_error, set_item,
    set_request, settle, start_cluster, start_cluster_with, stored, stored_checkpoints, until,
    wait_for_alarm, wait_until_up, write_secret,
};
use tonic_types::StatusExt as _;

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::too_many_lines, reason = "one end-to-end scenario")]
async fn a_cluster_initializes_caches_seals_and_survives_the_loss_of_its_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;

    let mut served = Vec::new();
    // A set through any node returns a sealed entry, and a get finds it on every node.
    for (at, node) in nodes.iter().enumerate() {
        let output = format!("output {at}");
        let item = set_item(at, output.as_bytes());
        let fingerprint = item.fingerprint.clone();
        let request = SetRequest {
            item: Some(item),
            ..SetRequest::default()
        };
        let response = set(node, &request).await;
        let result = response.result.unwrap();
        assert!(
            matches!(result.outcome, Some(set_result::Outcome::Written(_))),
            "{result:?}"
        );

        let proof = result.recorded.unwrap().proof.unwrap();
        assert!(proof.size > proof.index, "a set waits until it is sealed");
        for other in &nodes {
            let get_retried = get_retried(other, &fingerprint).await.result.unwrap();
            let Some(get_result::Outcome::Hit(hit)) = get_retried.outcome else {
                panic!("a sealed result is served by every node");
            };

            assert_eq!(hit.value, output.as_bytes());
            let read = Entry::parse(&get_retried.recorded.unwrap().proof.unwrap().entry).unwrap();
            served.push(read.request_id);
            let entry = Entry::parse(&hit.write.unwrap().entry).unwrap();
            assert_eq!(
                (entry.tenant.as_str(), entry.actor.as_str()),
                ("acme", "service-a")
            );
        }
    }

    // The leader stops and the others continue. After it returns, all nodes have the same bytes.
    let leader = leader_of(&nodes).await;
    nodes[leader].stop().await;
    let survivor = &nodes[(leader + 1) % 3];
    let item = set_item(99, b"after the leader left");
    let request = SetRequest {
        item: Some(item),
        ..SetRequest::default()
    };
    let response = set(survivor, &request).await;
    assert!(matches!(
        response.result.unwrap().outcome,
        Some(set_result::Outcome::Written(_))
    ));
    nodes[leader].start();
    settle(&nodes, 30).await;

    // Settling also succeeds on an idle cluster, where the marker may already be written.
    settle(&nodes, 1).await;

    // INV-3, INV-4, INV-8: three nodes computed the same entries, tree and checkpoints from the
    // same commands, one of them partly after a restart.
    let folders: Vec<_> = nodes
        .iter()
        .map(|node| files(&node.folder.join("ledger")))
        .collect();
    assert!(folders[0].len() > 5, "there is something to compare");
    assert_eq!(folders[0], folders[1]);
    assert_eq!(folders[1], folders[2]);

    // INV-2, INV-6: the hash chain covers every entry, and every served value has its own read
    // entry.
    let entries = ledger_entries(&folders[0]);
    let mut prev = ChainHash::EMPTY;
    let mut disclosed = BTreeSet::new();
    for (seq, line) in entries.iter().enumerate() {
        let entry = Entry::parse(line).unwrap();
        assert_eq!(
            (usize::try_from(entry.seq.0).unwrap(), entry.prev),
            (seq, prev)
        );
        prev = ChainHash::of(line);
        if entry.op() == Op::CacheReadHit {
            disclosed.insert(entry.request_id);
        }
    }

    assert_eq!(served.len(), 9);
    assert_eq!(
        served.iter().collect::<BTreeSet<_>>().len(),
        9,
        "each read has its own id"
    );
    assert!(
        served.iter().all(|id| disclosed.contains(id)),
        "and each its own entry"
    );

    // INV-9: a read that cannot be recorded is not served. The remaining node has the value, but no
    // quorum.
    let fingerprint = set_item(0, b"output 0").fingerprint;
    let (last, others) = nodes.split_first_mut().unwrap();
    for node in others {
        node.stop().await;
    }

    let mut request = authorized(get(&fingerprint));
    request.set_timeout(Duration::from_secs(5));
    let without_quorum = last.cache().get(request).await;
    assert!(
        without_quorum.is_err(),
        "served without a quorum: {without_quorum:?}"
    );
    last.stop().await;
}

/// After a write is acknowledged, a client may read it from any node.
#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_node_returns_acknowledged_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    put(&nodes[0], 0).await;
    let leader = leader_of(&nodes).await;
    let behind = (leader + 1) % 3;
    nodes[behind].syncs.stall();

    // It still receives one batch of commands, and may apply it.
    put(&nodes[leader], 2).await;
    let request = set_request(1);
    let subject = request.item.clone().unwrap().fingerprint;
    let recorded = set(&nodes[leader], &request).await.result.unwrap().recorded;
    let seq = recorded.unwrap().seq;

    let mut audit = nodes[behind].audit();
    let lifecycle = ListLifecycleRequest {
        subject,
        ..ListLifecycleRequest::default()
    };
    let listed = audit.list_lifecycle(authorized(lifecycle)).await.unwrap();
    let entry = GetEntryRequest { seq, known_size: 0 };
    let get_retried = audit.get_entry(authorized(entry)).await.unwrap();
    assert_eq!(listed.into_inner().entries[0].index, seq);
    assert_eq!(get_retried.into_inner().proof.unwrap().index, seq);
    assert!(
        nodes[behind].status().await.ledger_size <= seq,
        "the node still lags"
    );

    nodes[behind].syncs.reset();
    for node in &mut nodes {
        node.stop().await;
    }
}

/// INV-3: what a node keeps is a function of the Raft log, restarts or not.
#[tokio::test(flavor = "multi_thread")]
async fn old_checkpoints_are_pruned_identically_on_every_node() {
    let dir = tempfile::tempdir().unwrap();
    let offset = ClockOffset::default();
    let mut nodes = start_cluster(dir.path(), &offset).await;
    for number in 0..8 {
        offset.advance(Duration::from_secs(17));
        put(&nodes[0], number).await;
    }

    let away = (leader_of(&nodes).await + 1) % 3;
    nodes[away].stop().await;
    // The first checkpoints become old enough to prune, one by one.
    offset.advance(Duration::from_mins(58));
    for number in 8..16 {
        offset.advance(Duration::from_secs(17));
        put(&nodes[(away + 1) % 3], number).await;
    }

    nodes[away].start();
    settle(&nodes, 30).await;
    let kept = stored_checkpoints(&nodes[0]);
    let seals = seals_of(&nodes[0]);
    assert_eq!(
        kept,
        expected_checkpoints(&seals),
        "of {} seals",
        seals.len()
    );
    assert!(kept.len() + 3 < seals.len(), "{} kept", kept.len());

    // The same holds after another restart, when nothing more is due for pruning.
    nodes[away].stop().await;
    nodes[away].start();
    put(&nodes[away], 16).await;
    settle(&nodes, 30).await;
    assert_same_ledger_files(&nodes);
    assert_eq!(
        stored_checkpoints(&nodes[0]),
        expected_checkpoints(&seals_of(&nodes[0]))
    );

    // A proof against a pruned checkpoint uses a later one instead.
    let gone = seals.iter().find(|seal| !kept.contains(seal)).unwrap().0;
    let mut audit = nodes[0].audit();
    let of_size = |size| GetCheckpointRequest {
        size,
        ..GetCheckpointRequest::default()
    };
    let refused = audit
        .get_checkpoint(authorized(of_size(gone)))
        .await
        .unwrap_err();
    let reason = refused
        .get_error_details()
        .error_info()
        .cloned()
        .unwrap()
        .reason;
    assert_eq!(reason, "UNKNOWN_CHECKPOINT");

    let receipt = GetReceiptRequest {
        entry: Some(get_receipt_request::Entry::Seq(gone - 1)),
        known_size: gone,
    };
    let receipt = audit
        .get_receipt(authorized(receipt))
        .await
        .unwrap()
        .into_inner();
    let checkpoint = receipt.checkpoint.unwrap();
    let proof = receipt.proof.unwrap();
    assert!(checkpoint.size > gone && !checkpoint.note.is_empty());
    assert!(!checkpoint.consistency.is_empty() && proof.size == checkpoint.size);
    for node in nodes {
        let mut node = node;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_ledger_is_sealed_at_its_own_silence_limit() {
    let dir = tempfile::tempdir().unwrap();
    let params = Params {
        max_silence_ms: 1_000,
        ..Params::DEFAULT
    };

    // The nodes' own setting is a minute.
    let mut nodes = start_cluster_with(dir.path(), &ClockOffset::default(), params).await;
    until(&nodes[0], |status| status.sealed_size > 0).await;
    let first = nodes[0].status().await.sealed_size;
    until(&nodes[0], |status| status.sealed_size >= first + 4).await;
    let seals = seals_of(&nodes[0]);
    for pair in seals.windows(2).rev().take(4) {
        assert_eq!(pair[1].0, pair[0].0 + 1, "nothing but seals");
    }

    for node in &mut nodes {
        node.stop().await;
    }
}

/// A leader that cannot sign would seal nothing, so the node stays a follower until it has the log
/// keys again.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_the_wrong_log_keys_does_not_lead() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    put(&nodes[0], 0).await;

    let odd = leader_of(&nodes).await;
    nodes[odd].stop().await;
    let key = nodes[odd].folder.join("keys/log.key");
    let own = std::fs::read_to_string(&key).unwrap();
    let origin = SigningKeys::parse_secret_text(&own).unwrap();
    let other = SigningKeys::generate(origin.key_set().origin(), &mut fill).unwrap();
    std::fs::remove_file(&key).unwrap();
    write_secret(&key, &other.to_secret_text());
    nodes[odd].start();
    wait_until_up(&nodes[odd]).await;

    let other_keys = |status: &GetStatusResponse| status.trouble.concat().contains("the log keys");
    until(&nodes[odd], other_keys).await;

    // It does not lead even after a transfer to it is requested.
    for number in 1..4 {
        let leader = leader_of(&nodes).await;
        let to = u64::try_from(odd).unwrap() + 1;
        let mut request = authorized(TransferLeadershipRequest { to });
        request.set_timeout(Duration::from_secs(3));
        let handed = nodes[leader].cluster().transfer_leadership(request).await;
        let now = handed.map(|response| response.into_inner().leader_id);
        assert!(now.as_ref().is_ok_and(|now| *now != to) || now.is_err());
        put(&nodes[odd], number).await;
    }

    nodes[odd].stop().await;
    std::fs::remove_file(&key).unwrap();
    write_secret(&key, &own);
    nodes[odd].start();
    wait_until_up(&nodes[odd]).await;
    until(&nodes[odd], |status| status.trouble.is_empty()).await;
    settle(&nodes, 30).await;
    for node in &mut nodes {
        node.stop().await;
    }
}

/// INV-1, INV-9: a write that would not fit is rejected up front, and the node recovers when space
/// is freed.
#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_disk_rejects_writes_until_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    put(&nodes[0], 0).await;

    // Only the leader's disk is full, so another node takes over and requests continue.
    let full = leader_of(&nodes).await;
    nodes[full].free.set(300 << 20);
    let is_full = |status: &GetStatusResponse| status.trouble.concat().contains("nearly full");
    until(&nodes[full], |status| {
        is_full(status) && status.leader_id != Some(status.node_id)
    })
    .await;
    put(&nodes[full], 1).await;
    assert!(stored(&nodes[full]).await > 0, "the node still replicates");

    // With too little space to replicate, the other two nodes continue without it.
    nodes[full].free.set(100 << 20);
    until(&nodes[full], |status| {
        status
            .trouble
            .concat()
            .contains("neither records nor replicates")
    })
    .await;

    let behind = stored(&nodes[full]).await;
    put(&nodes[(full + 1) % 3], 2).await;
    assert_eq!(stored(&nodes[full]).await, behind);

    // With all disks full, requests fail with a specific code and add no entry.
    for node in &nodes {
        node.free.set(300 << 20);
    }
    for node in &nodes {
        wait_for_alarm(node, AlarmCode::DiskFull, "nearly full").await;
    }

    let size = largest_ledger_size(&nodes).await;
    let refused = set_error(&nodes[full], 3).await;
    assert_eq!(refused, ("STORAGE_FULL".to_owned(), true));
    assert_eq!(largest_ledger_size(&nodes).await, size);

    for node in &nodes {
        node.free.set(u64::MAX);
    }
    put(&nodes[full], 3).await;
    settle(&nodes, 30).await;
    assert_same_ledger_files(&nodes);
    for node in &mut nodes {
        node.stop().await;
    }
}

/// INV-1: on a stalled disk, requests wait or fail with a specific code, and acknowledged writes
/// are kept.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_disk_transfers_leadership_and_a_stalled_one_rejects_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), &ClockOffset::default()).await;
    put(&nodes[0], 0).await;

    // Only the leader's disk is slow, so another node takes over and requests continue.
    let slow = leader_of(&nodes).await;
    nodes[slow].syncs.take(Duration::from_millis(600));
    put(&nodes[slow], 1).await;
    wait_for_alarm(&nodes[slow], AlarmCode::DiskSlow, "the disk is slow").await;
    until(&nodes[slow], |status| {
        let alarms = status.trouble.concat();
        alarms.contains("the disk is slow") && status.leader_id != Some(status.node_id)
    })
    .await;
    put(&nodes[slow], 2).await;
    nodes[slow].syncs.reset();
    for number in 10..20 {
        put(&nodes[slow], number).await;
    }

    until(&nodes[slow], |status| status.trouble.is_empty()).await;

    // All disks stall. Proposed requests wait, and new ones fail with a specific code.
    for node in &nodes {
        node.syncs.stall();
    }
    let leader = leader_of(&nodes).await;
    let proposed = SetRequest {
        item: Some(set_item(3, b"output")),
        ..SetRequest::default()
    };
    let waiting = tokio::spawn({
        let mut cache = nodes[leader].cache();
        let proposed = proposed.clone();
        async move { cache.set(authorized(proposed)).await.is_ok() }
    });
    wait_for_alarm(&nodes[leader], AlarmCode::DiskStalled, "has stalled").await;

    let refused = set_error(&nodes[leader], 4).await;
    assert_eq!(refused, ("STORAGE_SLOW".to_owned(), true));
    assert!(!waiting.is_finished(), "its outcome is not known yet");

    for node in &nodes {
        node.syncs.reset();
    }

    // A retry of the request is recorded exactly once, whatever happened to the first attempt.
    waiting.await.unwrap();
    set(&nodes[leader], &proposed).await;
    put(&nodes[leader], 5).await;
    settle(&nodes, 30).await;
    assert_same_ledger_files(&nodes);

    let id = proposed.item.unwrap().request_id;
    let lines = ledger_entries(&files(&nodes[leader].folder.join("ledger")));
    let named = lines
        .iter()
        .filter(|line| String::from_utf8_lossy(line).contains(&id));
    assert_eq!(named.count(), 1);
    for node in &mut nodes {
        node.stop().await;
    }
}
