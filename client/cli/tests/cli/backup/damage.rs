//! Whatever happens to one file or to one run, the next run leaves a backup that restores.

use std::fs;
use std::path::Path;
use std::time::Duration;

use candor_ledger::codec::Writer;
use candor_ledger::digest::sha3_256;
use candor_local::{Cluster, WAIT_TIMEOUT};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::erased::{erase, is_on_disk};
use super::fatal_bucket::{kill_at, run_with_versions};
use super::{fields, files, output, refused, run, start, write};
use crate::common::candor;

const CREATE: &str = "backup create copy --config backup.toml";
const VERIFY: &str = "backup verify copy --trust policy";
const ENTRIES: &str = "ledger/entries/000000000000.jsonl";
const DENIED: &str = "<Error><Code>AccessDenied</Code></Error>";

/// Replaces the backup `copy` with the directory `from`.
fn reset(root: &Path, from: &str) {
    fs::remove_dir_all(root.join("copy")).ok();
    fs::create_dir_all(root.join(from)).unwrap();
    for file in files(&root.join(from)) {
        let name = file.strip_prefix(root.join(from)).unwrap();
        let to = root.join("copy").join(name);
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::copy(file, to).unwrap();
    }
}

/// Restores `copy`, and returns the restored entries, which must be the node's first ones.
fn restore(root: &Path, flags: &str) -> usize {
    fs::remove_dir_all(root.join("restored")).ok();
    let restore = "backup restore --from copy --folder restored --trust policy";
    run(root, &format!("{restore}{flags}"));
    let entries = fs::read(root.join("restored").join(ENTRIES)).unwrap();
    let original = fs::read(root.join("node-1").join(ENTRIES)).unwrap();
    assert!(original.starts_with(&entries));
    entries.len()
}

/// Runs a backup, after which all outputs below `end` but the erased first one must be restored.
fn check_next_run(root: &Path, end: u64, case: &str) -> String {
    let text = run(root, CREATE);
    restore(root, "");
    let values = root.join("restored/values");
    let restored = (0..end).filter(|seed| is_on_disk(&values, &output(*seed)));
    assert!(restored.eq(1..end), "{case}");
    assert!(!is_on_disk(&root.join("copy"), &output(0)), "{case}");
    text
}

/// Backs up two generations into `before`, and then writes more and erases the first output.
async fn cluster_after_two_runs() -> Cluster {
    let cluster = start(1, "").await;
    let client = cluster.client("service-a").unwrap();
    for seeds in [0..2, 2..4] {
        write(&client, seeds).await;
        run(cluster.root(), "backup create before --config backup.toml");
    }
    write(&client, 4..6).await;
    erase(&cluster, 0);
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn any_damaged_file_is_named_by_a_verification_and_repaired_by_the_next_run() {
    let cluster = cluster_after_two_runs().await;
    let root = cluster.root();
    let mut rng = StdRng::seed_from_u64(56);
    let mut paths = files(&root.join("before"));
    paths.sort();
    assert!(paths.len() >= 12, "{paths:?}");
    for path in paths {
        reset(root, "before");
        let name = Path::new("copy").join(path.strip_prefix(root.join("before")).unwrap());
        let mut bytes = fs::read(path).unwrap();
        let at = rng.random_range(0..bytes.len());
        let kind = rng.random_range(0..3);
        if kind == 0 {
            bytes.truncate(at);
        } else {
            bytes[at] ^= 1;
        }

        match kind {
            2 => fs::remove_file(root.join(&name)).unwrap(),
            _ => fs::write(root.join(&name), bytes).unwrap(),
        }
        let name = format!("`{}`", name.display());
        let case = format!("{name}, damage {kind} at {at}");
        assert!(refused(root, VERIFY).contains(&name), "{case}");

        let text = check_next_run(root, 6, &case);
        assert!(text.contains(&format!("repaired: {name}")), "{text}");
        run(root, VERIFY);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn a_run_that_is_killed_at_any_write_leaves_a_backup_that_the_next_completes() {
    let cluster = cluster_after_two_runs().await;
    let root = cluster.root();
    for (from, steps_min) in [("nothing", 8), ("before", 12)] {
        for step in 1.. {
            reset(root, from);
            let mut command = candor(root);
            command.args("backup create s3://bucket/copy --config backup.toml".split(' '));
            if !kill_at(step, command, root) {
                assert!(step > steps_min, "{from}: {step}");
                break;
            }
            if from == "before" {
                restore(root, "");
            }
            check_next_run(root, 6, &format!("from {from}, step {step}"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_is_not_called_done_in_a_bucket_that_does_not_show_its_versions() {
    let cluster = cluster_after_two_runs().await;
    let root = cluster.root();
    let empty = "<ListVersionsResult><IsTruncated>false</IsTruncated></ListVersionsResult>";
    for (listing, expected) in [
        ((403, DENIED), "old versions in `s3://bucket/copy/tail`"),
        ((200, empty), "lists none of this file"),
    ] {
        reset(root, "before");
        let mut command = candor(root);
        command.args("backup create s3://bucket/copy --config backup.toml".split(' '));
        let (has_succeeded, errors) = run_with_versions(listing, command, root);
        assert!(!has_succeeded, "{errors}");
        assert!(errors.contains("is published, but"), "{errors}");
        assert!(errors.contains(expected), "{errors}");

        // Once deleted, the file would have a version that no later run finds.
        assert!(is_on_disk(&root.join("copy"), &output(0)), "{errors}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_and_verify_warn_if_they_cannot_look_for_deleted_entries() {
    let cluster = cluster_after_two_runs().await;
    let root = cluster.root();
    let mut command = candor(root);
    let restore = "backup restore --from s3://bucket/before --folder restored --trust policy";
    command.args(restore.split(' '));

    let (has_succeeded, errors) = run_with_versions((403, DENIED), command, root);
    assert!(has_succeeded, "{errors}");
    let expected = "cannot list the old versions in `s3://bucket/before/tail`";
    assert!(errors.contains(expected), "{errors}");

    let mut command = candor(root);
    command.args("backup verify s3://bucket/before --trust policy".split(' '));
    let (has_succeeded, errors) = run_with_versions((403, DENIED), command, root);
    assert!(has_succeeded, "{errors}");
    let expected = "cannot list the bucket's old versions";
    assert!(errors.contains(expected), "{errors}");

    let in_directory = run(root, "backup verify before --trust policy --output json");
    assert!(
        in_directory.contains(r#""tail_uncertain": false"#),
        "{in_directory}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_generation_is_restored_without_what_was_erased_since() {
    let cluster = cluster_after_two_runs().await;
    let root = cluster.root();
    reset(root, "before");
    let abandoned = root.join("candor-rehearsal-killed");
    fs::create_dir(&abandoned).unwrap();
    fs::write(abandoned.join("lock"), "").unwrap();
    run(root, &format!("{CREATE} --rehearse-every 1d --scratch ."));
    assert!(!abandoned.exists());

    let newest = restore(root, "");
    let restored = |seed| is_on_disk(&root.join("restored/values"), &output(seed));
    assert!(restore(root, " --generation 1") < newest);
    assert_eq!([0, 1, 2].map(restored), [false, true, false]);
    let redo = files(&root.join("restored")).into_iter();
    let mut redo = redo.filter(|file| file.parent() == Some(&root.join("restored")));
    let erased = hex::encode(sha3_256(output(0).as_bytes()));
    assert!(redo.any(|file| String::from_utf8_lossy(&fs::read(file).unwrap()).contains(&erased)));

    // Without a cluster to repair it from, damage to a generation leaves the earlier ones.
    let file = files(&root.join("copy/entries")).into_iter().max().unwrap();
    fs::remove_file(file).unwrap();
    let mended = run(root, "backup restore --from copy --folder x --trust policy");
    assert!(
        mended.contains("is missing") && mended.contains("are lost"),
        "{mended}"
    );
    assert!(restore(root, " --generation 2") < newest);
    assert_eq!([0, 3, 4].map(restored), [false, true, false]);

    let next = run(root, &format!("{CREATE} --rehearse-every 1d --keep-last 2"));
    assert!(!next.contains("on trial"), "{next}");
    let list = run(root, "backup list copy --output json");
    let list: serde_json::Value = serde_json::from_str(&list).unwrap();
    let kept = list["generations"].as_array().unwrap().iter();

    // One more may be kept as the last of a day that ended meanwhile.
    let kept: Vec<_> = kept
        .map(|listed| listed["generation"].as_u64().unwrap())
        .collect();
    assert!(kept.ends_with(&[3, 4]) && kept.len() < 4, "{list}");
    assert!(list["rehearsed"].is_string(), "{list}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_repaired_fails_the_run_and_is_named() {
    let sections = "[values]\nremove_expired_after_s = 1\n[sealing]\nmax_silence_ms = 1000\n";
    let cluster = start(1, sections).await;
    let root = cluster.root();
    let client = cluster.client("service-a").unwrap();
    let brief = fields(0);
    let text = output(0);
    let set = client.set_attested(&brief, &text, Duration::from_secs(10));
    set.await.unwrap();
    run(root, CREATE);

    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT * 2;
    while !cluster.log_text(1).contains("deleted expired outputs") {
        assert!(tokio::time::Instant::now() < deadline);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let file = files(&root.join("copy/values")).pop().unwrap();
    fs::remove_file(&file).unwrap();
    let text = refused(root, CREATE);
    let name = file.strip_prefix(root).unwrap();
    assert!(text.contains(name.to_str().unwrap()), "{text}");
    for command in [VERIFY, CREATE] {
        assert!(run(root, command).contains("1 output is missing"));
    }

    let other = start(1, "").await;
    let foreign = CREATE.replace("copy", root.join("copy").to_str().unwrap());
    assert!(refused(other.root(), &foreign).contains("does not continue the backup"));
    assert!(refused(root, &CREATE.replace("copy", "s3:/typo")).contains("invalid location"));

    fs::remove_file(root.join("copy/manifest")).unwrap();
    fs::remove_dir_all(root.join("copy/manifests")).unwrap();
    assert!(refused(root, CREATE).contains("`copy/manifest` is missing"));
}

/// Writes the backup `copy` as release 0.1.0 did, with one file for each output.
fn write_format_1(root: &Path, outputs: std::ops::Range<u64>) {
    let store = |name: String, bytes: &[u8]| {
        let path = root.join("copy").join(&name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
        json!({"name": name, "sha3_256": hex::encode(sha3_256(bytes))})
    };
    let mut paths = files(&root.join("node-1/ledger/checkpoints"));
    paths.sort();

    let mut notes = Writer::default();
    notes.varint_count(paths.len());
    for path in &paths {
        notes.varint_bytes(&fs::read(path).unwrap());
    }

    let newest = paths.last().unwrap().file_name().unwrap();
    let size: usize = newest.to_str().unwrap().parse().unwrap();
    let entries = fs::read_to_string(root.join("node-1").join(ENTRIES)).unwrap();
    let entries: String = entries.split_inclusive('\n').take(size).collect();
    let values = outputs.map(|seed| {
        let mut file = Writer::default();
        file.varint_count(1);
        file.varint_bytes(b"acme");
        file.varint_bytes(output(seed).as_bytes());
        store(format!("values/{seed:012}"), &file.finish())
    });
    let manifest = json!({
        "size": size, "sealed": size, "missing": [], "values": values.collect::<Vec<_>>(),
        "entries": [store("entries/000000000000".to_owned(), entries.as_bytes())],
        "checkpoints": [store("checkpoints/000000000000".to_owned(), &notes.finish())],
    });
    let body = format!("\n{manifest}\n");
    let head = format!("candor-backup-1 {}", hex::encode(sha3_256(body.as_bytes())));
    fs::write(root.join("copy/manifest"), head + &body).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_format_1_restores_and_the_next_run_repairs_and_continues_it() {
    let cluster = start(1, "").await;
    let root = cluster.root();
    let client = cluster.client("service-a").unwrap();
    write(&client, 0..3).await;
    cluster.settle().await.unwrap();
    write_format_1(root, 0..3);
    run(root, VERIFY);
    let old = restore(root, "");

    fs::remove_file(root.join("copy/values/000000000001")).unwrap();
    write(&client, 3..4).await;
    erase(&cluster, 0);
    check_next_run(root, 4, "format 1");
    run(root, VERIFY);
    assert_eq!(restore(root, " --generation 1"), old);
}
