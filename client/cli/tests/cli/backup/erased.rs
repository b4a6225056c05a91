//! Erased, revoked and expired values must not come back.

use std::fs;
use std::path::Path;
use std::time::Duration;

use candor_local::{Cluster, Setup, WAIT_TIMEOUT};

use super::{assert_cached, client_of, cluster, fields, files, output, ready, refused, run, write};

pub(super) fn is_on_disk(folder: &Path, text: &str) -> bool {
    let contains = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(text);
    files(folder)
        .iter()
        .any(|file| contains(fs::read(file).unwrap()))
}

pub(super) fn fingerprint(cluster: &Cluster, seed: u64) -> String {
    let client = cluster.client("service-a").unwrap();
    client.fingerprint(&fields(seed)).unwrap().to_string()
}

pub(super) fn erase(cluster: &Cluster, seed: u64) {
    let root = cluster.root();
    let subject = fingerprint(cluster, seed);
    let flags = "--reason gdpr-17 --approver officer --config client.toml";
    run(root, &format!("erase {subject} {flags}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_applies_the_erasures_and_revocations_of_a_later_source() {
    let mut cluster = cluster().await;
    write(&cluster.client("service-a").unwrap(), 0..3).await;
    let root = cluster.root().to_owned();
    run(&root, "backup create copy --config backup.toml");
    erase(&cluster, 0);
    let revoked = fingerprint(&cluster, 1);
    run(
        &root,
        &format!("cache revoke {revoked} --reason wrong --config client.toml"),
    );
    run(
        &root,
        "cluster --config client.toml revoke-token --actor service-b",
    );
    run(&root, "backup create newer --config backup.toml");
    run(&root, "prove range --out export --config client.toml");
    cluster.settle().await.unwrap();
    cluster.stop_all().await.unwrap();

    let restore = "backup restore --from copy --trust policy --folder";
    let without_source = run(&root, &format!("{restore} blind"));
    assert!(
        without_source.contains("come back") && without_source.contains("rollback"),
        "{without_source}"
    );
    assert!(is_on_disk(&root.join("blind/values"), &output(0)));
    for source in ["export", "newer"] {
        let text = run(
            &root,
            &format!("{restore} by-{source} --reapply-from {source}"),
        );
        assert_eq!(
            text.contains("no source contains"),
            source == "export",
            "{text}"
        );
        assert!(!is_on_disk(
            &root.join(format!("by-{source}/values")),
            &output(0)
        ));
    }

    let no_source = refused(&root, &format!("{restore} unused --reapply-from logs"));
    assert!(
        no_source.contains("is not a node's data directory"),
        "{no_source}"
    );

    let node = cluster.create_node().unwrap();
    run(
        &root,
        &format!("{restore} node-{node} --reapply-from node-2"),
    );
    run(
        &root,
        &format!("ops node recover --config node-{node}.toml --force-new-cluster"),
    );
    cluster.start(node).await.unwrap();
    ready(&root, node).await;

    let client = client_of(&cluster, node);
    for seed in [0, 1] {
        let found: Option<String> = client.get_verified(&fields(seed)).await.unwrap();
        assert_eq!(found, None, "{seed}");
    }

    assert_cached(&client, 2..3).await;
    let entries = root.join(format!("node-{node}/ledger/entries"));
    for event in ["restore", "token_revoked"] {
        assert!(
            is_on_disk(&entries, &format!(r#""event":"{event}""#)),
            "{event}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_output_is_removed_unless_another_result_shares_it() {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .nodes(1)
        .without_failover();
    let setup =
        setup.sections("[values]\nremove_expired_after_s = 1\n[sealing]\nmax_silence_ms = 1000\n");
    let cluster = setup.bootstrap().await.unwrap();
    let client = cluster.client("service-a").unwrap();
    write(&client, 1..2).await;
    for (seed, same_as) in [(10, 1), (0, 0)] {
        let fields = fields(seed);
        let output = output(same_as);
        client
            .set_attested(&fields, &output, Duration::from_secs(1))
            .await
            .unwrap();
    }

    let values = cluster.root().join("node-1/values");
    assert!(is_on_disk(&values, &output(0)));
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while is_on_disk(&values, &output(0)) {
        assert!(
            tokio::time::Instant::now() < deadline,
            "{}",
            cluster.log_text(1)
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    // Unlike an erased output, it can be stored again.
    write(&client, 0..1).await;
    assert_cached(&client, 0..2).await;
}
