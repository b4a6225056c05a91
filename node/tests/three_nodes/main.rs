//! Three whole nodes in one process, on real disks and sockets: founding, set and get, sealing,
//! loss of a leader, restart, settling.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::missing_panics_doc,
    clippy::disallowed_methods,
    reason = "test"
)]

mod clock;
mod lag;
mod members;
mod nodes;
mod older_names;
mod shifted;

use std::collections::BTreeSet;
use std::time::Duration;

use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Entry, Op, Params};
use candor_ledger::signature::SigningKeys;
use candor_proto::audit_v1::{
    GetCheckpointRequest, GetEntryRequest, GetReceiptRequest, ListLifecycleRequest,
    get_receipt_request,
};
use candor_proto::cache_v1::{SetRequest, get_result, set_result};
use candor_proto::cluster_v1::{GetStatusResponse, TransferLeadershipRequest};
use nodes::{
    answers, assert_same_folders, due, files, fill, founded, founded_with, get, got, kept_of,
    leader_of, put, refusal, seals_of, set, set_item, set_request, settle, stored, timed, until,
    whole_ledger, write_secret,
};
use shifted::Ahead;
use tonic_types::StatusExt as _;

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::too_many_lines, reason = "one story, told in order")]
async fn a_cluster_is_founded_caches_seals_and_survives_its_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = founded(dir.path(), &Ahead::default()).await;

    let mut served = Vec::new();
    // A set through every node answers with a sealed entry; a get finds it on every other node.
    for (at, node) in nodes.iter().enumerate() {
        let output = format!("output {at}");
        let item = set_item(at, output.as_bytes());
        let fingerprint = item.fingerprint.clone();
        let request = SetRequest {
            item: Some(item),
            ..SetRequest::default()
        };
        let reply = set(node, &request).await;
        let result = reply.result.unwrap();
        assert!(
            matches!(result.outcome, Some(set_result::Outcome::Written(_))),
            "{result:?}"
        );
        let proof = result.recorded.unwrap().proof.unwrap();
        assert!(proof.size > proof.index, "a set waits until it is sealed");
        for other in &nodes {
            let got = got(other, &fingerprint).await.result.unwrap();
            let Some(get_result::Outcome::Hit(hit)) = got.outcome else {
                panic!("a sealed result is served by every node");
            };
            assert_eq!(hit.value, output.as_bytes());
            let read = Entry::parse(&got.recorded.unwrap().proof.unwrap().entry).unwrap();
            served.push(read.request_id);
            let entry = Entry::parse(&hit.write.unwrap().entry).unwrap();
            assert_eq!(
                (entry.tenant.as_str(), entry.actor.as_str()),
                ("acme", "service-a")
            );
        }
    }

    // The leader leaves; the others go on; it comes back and all settle on the same bytes.
    let leader = leader_of(&nodes).await;
    nodes[leader].stop().await;
    let survivor = &nodes[(leader + 1) % 3];
    let item = set_item(99, b"after the leader left");
    let request = SetRequest {
        item: Some(item),
        ..SetRequest::default()
    };
    let reply = set(survivor, &request).await;
    assert!(matches!(
        reply.result.unwrap().outcome,
        Some(set_result::Outcome::Written(_))
    ));
    nodes[leader].start();
    settle(&nodes, 30).await;
    // Nothing is going on now: the marker may stand before it is asked for, and is told all the same.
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

    // INV-2, INV-6: the chain holds over every entry, and every value that was disclosed has its
    // own one.
    let entries = whole_ledger(&folders[0]);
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

    // INV-9: what cannot be recorded is not served. One node of three has the value, and no quorum.
    let fingerprint = set_item(0, b"output 0").fingerprint;
    let (last, others) = nodes.split_first_mut().unwrap();
    for node in others {
        node.stop().await;
    }
    let mut request = timed(get(&fingerprint));
    request.set_timeout(Duration::from_secs(5));
    let alone = last.cache().get(request).await;
    assert!(alone.is_err(), "served without a quorum: {alone:?}");
    last.stop().await;
}

/// Who was told that something is recorded may send the next client to any node.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lags_shows_what_others_were_told_is_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = founded(dir.path(), &Ahead::default()).await;
    put(&nodes[0], 0).await;
    let leader = leader_of(&nodes).await;
    let behind = (leader + 1) % 3;
    nodes[behind].syncs.stall();
    // It still receives one batch of commands, and may apply it.
    put(&nodes[leader], 2).await;
    let request = set_request(1);
    let subject = request.item.clone().unwrap().fingerprint;
    let told = set(&nodes[leader], &request).await.result.unwrap().recorded;
    let seq = told.unwrap().seq;

    let mut audit = nodes[behind].audit();
    let lifecycle = ListLifecycleRequest {
        subject,
        ..ListLifecycleRequest::default()
    };
    let listed = audit.list_lifecycle(timed(lifecycle)).await.unwrap();
    let entry = GetEntryRequest { seq, known_size: 0 };
    let got = audit.get_entry(timed(entry)).await.unwrap();
    assert_eq!(listed.into_inner().entries[0].index, seq);
    assert_eq!(got.into_inner().proof.unwrap().index, seq);
    assert!(
        nodes[behind].status().await.ledger_size <= seq,
        "it has not got it yet"
    );

    nodes[behind].syncs.at_once();
    for node in &mut nodes {
        node.stop().await;
    }
}

/// INV-3: what a node keeps is a function of the Raft log, restarts or not.
#[tokio::test(flavor = "multi_thread")]
async fn old_checkpoints_thin_out_the_same_on_every_node() {
    let dir = tempfile::tempdir().unwrap();
    let ahead = Ahead::default();
    let mut nodes = founded(dir.path(), &ahead).await;
    for number in 0..8 {
        ahead.advance(Duration::from_secs(17));
        put(&nodes[0], number).await;
    }
    let away = (leader_of(&nodes).await + 1) % 3;
    nodes[away].stop().await;
    // The first ones come of age one by one.
    ahead.advance(Duration::from_mins(58));
    for number in 8..16 {
        ahead.advance(Duration::from_secs(17));
        put(&nodes[(away + 1) % 3], number).await;
    }
    nodes[away].start();
    settle(&nodes, 30).await;
    let kept = kept_of(&nodes[0]);
    let seals = seals_of(&nodes[0]);
    assert_eq!(kept, due(&seals), "of {} seals", seals.len());
    assert!(kept.len() + 3 < seals.len(), "{} kept", kept.len());

    // After another restart too, and then nothing is of age any more.
    nodes[away].stop().await;
    nodes[away].start();
    put(&nodes[away], 16).await;
    settle(&nodes, 30).await;
    assert_same_folders(&nodes);
    assert_eq!(kept_of(&nodes[0]), due(&seals_of(&nodes[0])));

    // What rested on a checkpoint that is gone rests on a later one.
    let gone = seals.iter().find(|seal| !kept.contains(seal)).unwrap().0;
    let mut audit = nodes[0].audit();
    let of_size = |size| GetCheckpointRequest {
        size,
        ..GetCheckpointRequest::default()
    };
    let refused = audit
        .get_checkpoint(timed(of_size(gone)))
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
        .get_receipt(timed(receipt))
        .await
        .unwrap()
        .into_inner();
    let (checkpoint, proof) = (receipt.checkpoint.unwrap(), receipt.proof.unwrap());
    assert!(checkpoint.size > gone && !checkpoint.note.is_empty());
    assert!(!checkpoint.consistency.is_empty() && proof.size == checkpoint.size);
    for node in nodes {
        let mut node = node;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_ledger_is_sealed_as_often_as_it_asks_for_itself() {
    let dir = tempfile::tempdir().unwrap();
    let params = Params {
        max_silence_ms: 1_000,
        ..Params::DEFAULT
    };
    // The nodes' own setting is a minute.
    let mut nodes = founded_with(dir.path(), &Ahead::default(), params).await;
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

/// Nothing would be sealed under a leader that cannot sign: it follows until it has the log's keys again.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_other_keys_than_the_logs_does_not_lead() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = founded(dir.path(), &Ahead::default()).await;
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
    answers(&nodes[odd]).await;
    let other_keys = |status: &GetStatusResponse| status.trouble.concat().contains("the log keys");
    until(&nodes[odd], other_keys).await;

    // Also when it is asked to.
    for number in 1..4 {
        let leader = leader_of(&nodes).await;
        let to = u64::try_from(odd).unwrap() + 1;
        let mut request = timed(TransferLeadershipRequest { to });
        request.set_timeout(Duration::from_secs(3));
        let handed = nodes[leader].cluster().transfer_leadership(request).await;
        let now = handed.map(|reply| reply.into_inner().leader_id);
        assert!(now.as_ref().is_ok_and(|now| *now != to) || now.is_err());
        put(&nodes[odd], number).await;
    }

    nodes[odd].stop().await;
    std::fs::remove_file(&key).unwrap();
    write_secret(&key, &own);
    nodes[odd].start();
    answers(&nodes[odd]).await;
    until(&nodes[odd], |status| status.trouble.is_empty()).await;
    settle(&nodes, 30).await;
    for node in &mut nodes {
        node.stop().await;
    }
}

/// INV-1, INV-9: what has no room is refused before it is begun, and comes back by itself.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_is_nearly_full_refuses_in_time_and_comes_back_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = founded(dir.path(), &Ahead::default()).await;
    put(&nodes[0], 0).await;

    // The leader's disk: the others have room, so one of them leads, and requests go on.
    let full = leader_of(&nodes).await;
    nodes[full].free.set(300 << 20);
    let trouble = |status: &GetStatusResponse| status.trouble.concat().contains("nearly full");
    until(&nodes[full], |status| {
        trouble(status) && status.leader_id != Some(status.node_id)
    })
    .await;
    put(&nodes[full], 1).await;
    assert!(
        stored(&nodes[full]).await > 0,
        "it stores what others decide"
    );

    // Too little to store anything for others either: two of three go on without it.
    nodes[full].free.set(100 << 20);
    until(&nodes[full], |status| {
        status.trouble.concat().contains("stores nothing")
    })
    .await;
    let behind = stored(&nodes[full]).await;
    put(&nodes[(full + 1) % 3], 2).await;
    assert_eq!(stored(&nodes[full]).await, behind);

    // All of them: a typed refusal, and not one entry.
    for node in &nodes {
        node.free.set(300 << 20);
    }
    for node in &nodes {
        until(node, trouble).await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let size = nodes[full].status().await.ledger_size;
    let refused = refusal(&nodes[full], 3).await;
    assert_eq!(refused, ("STORAGE_FULL".to_owned(), true));
    assert_eq!(nodes[full].status().await.ledger_size, size);

    for node in &nodes {
        node.free.set(u64::MAX);
    }
    put(&nodes[full], 3).await;
    settle(&nodes, 30).await;
    assert_same_folders(&nodes);
    for node in &mut nodes {
        node.stop().await;
    }
}

/// INV-1: what a stalled disk holds up is refused by type or waits; what is acknowledged is there.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_disk_hands_over_and_one_that_stalls_refuses_in_time() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = founded(dir.path(), &Ahead::default()).await;
    put(&nodes[0], 0).await;

    // The leader's disk: another one leads, and requests go on.
    let slow = leader_of(&nodes).await;
    nodes[slow].syncs.take(Duration::from_millis(600));
    put(&nodes[slow], 1).await;
    until(&nodes[slow], |status| {
        let trouble = status.trouble.concat();
        trouble.contains("the disk is slow") && status.leader_id != Some(status.node_id)
    })
    .await;
    put(&nodes[slow], 2).await;
    nodes[slow].syncs.at_once();
    for number in 10..20 {
        put(&nodes[slow], number).await;
    }
    until(&nodes[slow], |status| status.trouble.is_empty()).await;

    // All of them stall: what was proposed waits, what comes then is refused by its type.
    for node in &nodes {
        node.syncs.stall();
    }
    let leader = leader_of(&nodes).await;
    let proposed = SetRequest {
        item: Some(set_item(3, b"output")),
        ..SetRequest::default()
    };
    let waiting = tokio::spawn({
        let (mut cache, proposed) = (nodes[leader].cache(), proposed.clone());
        async move { cache.set(timed(proposed)).await.is_ok() }
    });
    until(&nodes[leader], |status| {
        status.trouble.concat().contains("does not end")
    })
    .await;
    let refused = refusal(&nodes[leader], 4).await;
    assert_eq!(refused, ("STORAGE_SLOW".to_owned(), true));
    assert!(!waiting.is_finished(), "its outcome is not known yet");

    for node in &nodes {
        node.syncs.at_once();
    }
    // The same request again: once in the ledger, whatever became of the first try.
    waiting.await.unwrap();
    set(&nodes[leader], &proposed).await;
    put(&nodes[leader], 5).await;
    settle(&nodes, 30).await;
    assert_same_folders(&nodes);
    let id = proposed.item.unwrap().request_id;
    let lines = whole_ledger(&files(&nodes[leader].folder.join("ledger")));
    let named = lines
        .iter()
        .filter(|line| String::from_utf8_lossy(line).contains(&id));
    assert_eq!(named.count(), 1);
    for node in &mut nodes {
        node.stop().await;
    }
}
