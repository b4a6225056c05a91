//! The anchor's continuous backup, and restores that continue a backup with other copies.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use candor_ledger::digest::sha3_256;
use candor_local::{Cluster, Setup};
use candor_node::api::principal::Right;

use super::erased::{erase, fingerprint, is_on_disk};
use super::{
    audit_ledger, client_of, files, output, ready, refused, run, spawn, start, until, wait_for,
    write,
};
use crate::common::{candor, free_ports};

const CREATE: &str = "backup create copy --config backup.toml";

fn add(root: &Path, id: &str) {
    fs::write(root.join("note"), format!("secret of {id}")).unwrap();
    let fields = "--field model=m --content note=note";
    run(
        root,
        &format!("record add {id} {fields} --config client.toml"),
    );
}

/// Starts one node, and writes the client configurations of the backup and the anchor.
async fn start_for_anchor() -> Cluster {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .nodes(1)
        .without_failover();
    let setup = setup.principal("_anchor", "anchor", &[Right::Anchor, Right::AuditAll]);
    let setup = setup.principal("ops", "backup", &[Right::Backup]);
    let cluster = setup.bootstrap().await.unwrap();
    let root = cluster.root();
    let client = fs::read_to_string(root.join("client.toml")).unwrap();
    let with = |token, tenant| client.replace("service-a", token).replace("acme", tenant);
    fs::write(root.join("backup.toml"), with("backup", "ops")).unwrap();
    fs::write(root.join("anchoring.toml"), with("anchor", "_anchor")).unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_witness_waits_for_the_backup_until_that_has_stalled_for_too_long() {
    let cluster = start_for_anchor().await;
    let root = cluster.root();

    run(
        root,
        "ops anchor keygen --out head.key --config client.toml",
    );
    let keys = run(root, "audit watch --state watcher --init w.example");
    let key = keys.lines().find_map(|line| line.strip_prefix("witness "));
    let witness = TcpListener::bind("127.0.0.1:0").unwrap();
    witness.set_nonblocking(true).unwrap();
    let port = free_ports(1) + 1;
    let anchor = |wait_max: &str| {
        let config = format!(
            "client = \"anchoring.toml\"\nstate = \"anchor\"\nlisten = \"127.0.0.1:{port}\"\n\
             [backup]\nclient = \"backup.toml\"\nto = \"copy\"\n\
             interval = \"200ms\"\nwait_max = \"{wait_max}\"\n\
             [heads]\nkey = \"head.key\"\ninterval = \"200ms\"\n\
             [[heads.witness]]\nname = \"w\"\nurl = \"http://{}\"\nkey = \"{}\"\n",
            witness.local_addr().unwrap(),
            key.unwrap()
        );
        fs::write(root.join("anchor.toml"), config).unwrap();
        spawn(candor(root), "ops anchor --config anchor.toml")
    };
    let get = |path: &str| page(port, path);

    // A file in the place of a folder fails every step.
    fs::create_dir(root.join("copy")).unwrap();
    fs::write(root.join("copy/tail"), "").unwrap();
    let waiting = anchor("1h");
    wait_for("the alarm", || {
        let metrics = get("/metrics");
        metrics.contains("candor_backup_failing{step=\"generation\"} 1")
            && !metrics.contains("candor_anchor_sealed_entries 0")
    });
    let health = get("/health/backup");
    assert!(health.contains("has not caught up"), "{health}");
    assert!(health.contains("generation failed: "), "{health}");
    assert!(witness.accept().is_err());
    drop(waiting);

    let stalled = anchor("1s");
    wait_for("a head", || witness.accept().is_ok());
    wait_for("the stall", || {
        get("/metrics").contains("candor_backup_stalled 1")
    });
    drop(stalled);

    // The tail follows a rotation, and a generation replaces it.
    fs::remove_file(root.join("copy/tail")).unwrap();
    let working = anchor("1h");
    until(root, "backup list copy", "restored on trial: 2");
    let rotate =
        "ops keys rotate --current node-1/keys/log.key --next next.key --config client.toml";
    run(root, rotate);
    write(&cluster.client("service-a").unwrap(), 0..1).await;
    wait_for("the tail", || is_on_disk(&root.join("copy"), &output(0)));
    assert_eq!(get("/health/backup"), "ok\n");
    drop(working);

    run(root, "backup verify copy --trust policy");
    assert_a_forged_output_is_noticed(root);
    run(
        root,
        "backup restore --from copy --folder restored --trust policy",
    );
    assert!(is_on_disk(&root.join("restored/values"), &output(0)));

    // Without the anchor, no erasure is complete.
    let subject = fingerprint(&cluster, 0);
    let flags = "--reason gdpr-17 --approver officer --config client.toml";
    let line = format!("erase {subject} {flags}");
    let erased = candor(root).args(line.split(' ')).output().unwrap();
    assert_eq!(erased.status.code(), Some(1));
    run(root, CREATE);
    assert!(!is_on_disk(&root.join("copy"), &output(0)));
}

/// Changes the output in its segment, along with the segment's own digest, and then undoes that.
fn assert_a_forged_output_is_noticed(root: &Path) {
    let text = output(0);
    let find = |bytes: &[u8]| {
        let mut parts = bytes.windows(text.len());
        parts.position(|part| part == text.as_bytes())
    };
    let segments = files(&root.join("copy/tail"));
    let has_output = |file: &&PathBuf| find(&fs::read(file).unwrap()).is_some();
    let segment = segments.iter().find(has_output).unwrap();

    let intact = fs::read(segment).unwrap();
    let mut forged = intact.clone();
    forged[find(&intact).unwrap()] ^= 1;
    let (digest, body) = forged["candor-tail-1\n".len()..].split_at_mut(32);
    digest.copy_from_slice(&sha3_256(body));
    fs::write(segment, forged).unwrap();

    let refusal = refused(root, "backup verify copy --trust policy");
    assert!(refusal.contains("no entry refers to"), "{refusal}");
    fs::write(segment, intact).unwrap();
}

/// Returns a page of the anchor, or nothing if that does not answer.
fn page(port: u16, path: &str) -> String {
    let url = format!("http://127.0.0.1:{port}{path}");
    let get = async { fetch(&url).await.unwrap_or_default() };
    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(get))
}

async fn fetch(url: &str) -> Option<String> {
    let http = candor_runtime::client::builder().build().unwrap();
    http.get(url).send().await.ok()?.text().await.ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_continues_a_backup_lost_contents_say_so_and_a_drill_cannot_write_to_it() {
    let mut cluster = start_for_anchor().await;
    let root = &cluster.root().to_owned();
    add(root, "early");
    run(root, CREATE);
    for id in ["late", "held"] {
        add(root, id);
    }
    let hold = "--kind hold --field action=set --field approver=legal";
    run(
        root,
        &format!("record add held {hold} --config client.toml"),
    );

    let client = fs::read_to_string(root.join("client.toml")).unwrap();
    fs::write(
        root.join("feed.toml"),
        client.replace("service-a", "operator"),
    )
    .unwrap();
    run(
        root,
        "ops feed --once --cursor cursor --out feed.jsonl --config feed.toml",
    );
    cluster.kill_all().unwrap();

    // A changed entry is noticed, and the next attempt needs no cleaning up.
    let feed = fs::read_to_string(root.join("feed.jsonl")).unwrap();
    fs::write(
        root.join("forged.jsonl"),
        feed.replace("decision:late", "decision:fake"),
    )
    .unwrap();
    let node = cluster.create_node().unwrap();
    let restore = "backup restore --from copy --trust policy --node-config node-2.toml --drill";
    refused(root, &format!("{restore} --reapply-from forged.jsonl"));
    let restored = run(root, &format!("{restore} --reapply-from feed.jsonl"));
    assert!(!restored.contains("are lost"), "{restored}");
    cluster.start(node).await.unwrap();
    ready(root, node).await;

    // The client's checkpoint is newer than the backup, and still holds.
    let at = cluster.client_address(node);
    let recover = format!("cluster --node {at} --token-file operator.token recover --trust policy");
    run(root, &recover);
    for file in ["client.toml", "backup.toml", "anchoring.toml"] {
        let config = fs::read_to_string(root.join(file)).unwrap();
        fs::write(
            root.join(file),
            config.replace(cluster.client_address(1), at),
        )
        .unwrap();
    }
    let show = |id| format!("record show {id} --contents --config client.toml");
    assert!(run(root, &show("early")).contains("secret of early"));
    assert!(run(root, &show("late")).contains("lost-in-restore"));
    until(root, &show("held"), "was lost with the nodes");
    assert!(
        !files(root)
            .iter()
            .any(|file| file.to_string_lossy().contains("lost-after"))
    );

    let before = files(&root.join("copy"));
    assert!(refused(root, CREATE).contains("is a drill"));
    assert_eq!(files(&root.join("copy")), before);

    // Nor may it repair a backup that no longer shows where it ends.
    fs::remove_dir_all(root.join("copy/checkpoints")).unwrap();
    assert!(refused(root, CREATE).contains("is a drill"));
    run(root, "backup create drill --config backup.toml");

    // The anchor needs no backup to notice the drill.
    let anchor = "client = \"anchoring.toml\"\nstate = \"anchor\"\n[daily]\nto = \"anchors\"\n";
    fs::write(root.join("anchor.toml"), anchor).unwrap();
    let refusal = refused(root, "ops anchor --config anchor.toml --once");
    assert!(refusal.contains("this ledger is a drill"), "{refusal}");

    write(&client_of(&cluster, node), 0..1).await;
    cluster.stop_all().await.unwrap();
    audit_ledger(root, "node-2", "policy");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_without_the_flag_gets_a_branch_and_cannot_harm_the_real_backup() {
    let mut cluster = start_for_anchor().await;
    let root = &cluster.root().to_owned();
    write(&cluster.client("service-a").unwrap(), 0..2).await;
    run(root, CREATE);

    let node = cluster.create_node().unwrap();
    let restore = "backup restore --from copy --trust policy --node-config node-2.toml";
    run(root, restore);
    cluster.start(node).await.unwrap();
    ready(root, node).await;
    fs::copy(root.join("policy"), root.join("rehearsed")).unwrap();
    let at = cluster.client_address(node);
    let recover = "--token-file operator.token recover --trust rehearsed";
    run(root, &format!("cluster --node {at} {recover}"));
    let config = format!(
        "endpoints = [\"http://{at}\"]\ntenant = \"ops\"\ntoken_file = \"backup.token\"\n\
         policy_file = \"rehearsed\"\n"
    );
    fs::write(root.join("rehearsal.toml"), config).unwrap();

    // The rehearsal comes first, and the real ledger goes on.
    let rehearse = "backup create copy --config rehearsal.toml";
    run(root, rehearse);
    add(root, "late");
    run(root, CREATE);
    for policy in ["policy", "rehearsed"] {
        run(root, &format!("backup verify copy --trust {policy}"));
    }

    // What the real ledger erases leaves both branches.
    erase(&cluster, 0);
    run(root, CREATE);
    assert!(!is_on_disk(&root.join("copy"), &output(0)));

    // What the rehearsal erases stays in the real one.
    let subject = client_of(&cluster, node)
        .fingerprint(&super::fields(1))
        .unwrap();
    run(
        root,
        &format!("erase {subject} --reason practice --approver officer --config new.toml"),
    );
    run(root, rehearse);
    assert!(is_on_disk(&root.join("copy/values"), &output(1)));

    cluster.create_node().unwrap();
    let restored = run(root, &restore.replace("node-2", "node-3"));
    assert!(restored.contains("* main"), "{restored}");
}

#[tokio::test(flavor = "multi_thread")]
async fn small_files_are_merged_and_an_audit_on_disk_restores_them() {
    let cluster = start(1, "").await;
    let root = cluster.root();
    let client = cluster.client("service-a").unwrap();
    for seed in 0..10 {
        write(&client, seed..seed + 1).await;
        run(
            root,
            &format!("{CREATE} --keep-last 1 --keep-daily 0 --keep-monthly 0"),
        );
    }
    for folder in ["entries", "values"] {
        assert_eq!(files(&root.join("copy").join(folder)).len(), 3, "{folder}");
    }

    let restore = "backup restore --from copy --folder restored --trust policy --scratch .";
    assert!(run(root, restore).contains("outputs: 10"));
    assert!((0..10).all(|seed| is_on_disk(&root.join("restored/values"), &output(seed))));
}
