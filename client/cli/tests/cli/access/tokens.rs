//! Tokens in the ledger: on every node, after a restart, and after a restore.

use std::fs;

use candor_local::Cluster;

use super::{ADMIN, Shell, is_on_disk, setup, start};

#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_quotas_reach_every_node_and_come_back_from_the_ledger_alone() {
    let (mut cluster, shell) = start(setup(3)).await;
    shell.admin("ops tenant create initech --quota 1GiB");
    let flags = "--tenant initech --tenant-key initech.key";
    shell.token("app", flags);
    let expiring = shell.token("old", flags);
    let revoked = shell.token("stolen", flags);
    check_key_is_needed(&shell);
    let seq = shell.decide("loan-1", "app/client.toml");
    for node in 1..=3 {
        let app = shell.at_node(&cluster, "app/client.toml", node);
        shell.until(
            &format!("record read {seq} prompt --config {app}"),
            "prompt of loan-1",
        );
        // Followers forward these to the leader.
        let admin = shell.at_node(&cluster, "client.toml", node);
        shell.run(&format!(
            "ops tenant quota initech {node}GiB --config {admin} --token-file root.token"
        ));
    }

    let used = shell.admin("ops tenant usage initech")["used_bytes"].clone();
    let backup = shell
        .read("client.toml")
        .replace("service-a.token", "root.token");
    fs::write(shell.0.join("backup.toml"), backup).unwrap();
    shell.run("backup create copy --config backup.toml");

    shell.token("late", flags);
    shell.admin(&format!("token expire {expiring} --in 1h"));
    shell.refused(
        &format!("token expire {expiring} --in 2h {ADMIN}"),
        "cannot be extended",
    );
    shell.admin(&format!("token expire {expiring}"));
    shell.admin(&format!("token revoke {revoked}"));
    shell.admin("token revoke --actor service-b");
    shell.refused(
        "token whoami --config client.toml --token-file service-b.token",
        "revoked",
    );

    let verdicts = [
        ("app", "initech"),
        ("old", "expired at"),
        ("stolen", "was revoked"),
    ];
    let check = |cluster: &_, node| {
        for (actor, verdict) in verdicts {
            let config = shell.at_node(cluster, &format!("{actor}/client.toml"), node);
            shell.until(&format!("token whoami --config {config}"), verdict);
        }
    };
    cluster.stop(2).await.unwrap();
    fs::write(cluster.folder(2).join("tenant-usage"), "damaged").unwrap();
    fs::write(cluster.folder(2).join("access-directory"), "damaged").unwrap();
    cluster.start(2).await.unwrap();
    for node in 1..=3 {
        check(&cluster, node);
    }

    check_newcomer(&mut cluster, &shell).await;
    cluster.settle().await.unwrap();
    cluster.stop_all().await.unwrap();
    let secret = shell.read("app/token");
    assert!(!is_on_disk(&cluster.folder(1), secret.trim()));

    let node = cluster.create_node().unwrap();
    let restore = "backup restore --from copy --generation 1 --trust policy --reapply-from node-1";
    shell.run(&format!("{restore} --folder node-{node}"));
    shell.run(&format!(
        "ops node recover --config node-{node}.toml --force-new-cluster"
    ));
    cluster.start(node).await.unwrap();
    shell.until(&format!("ops health --config node-{node}.toml"), "ready\n");
    check(&cluster, node);

    let late = shell.at_node(&cluster, "late/client.toml", node);
    shell.refused(&format!("token whoami --config {late}"), "unknown token");
    let admin = shell.at_node(&cluster, "client.toml", node);
    let usage = shell.json(&format!(
        "ops tenant usage initech --config {admin} --token-file root.token"
    ));
    assert_eq!(
        (&usage["quota_bytes"], &usage["used_bytes"]),
        (&(3_u64 << 30).into(), &used)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_command_grants_nothing_and_leaves_no_file() {
    let (_cluster, shell) = start(setup(1).rules(3)).await;
    let create = format!("token create --out app {ADMIN}");
    shell.refused(&format!("{create} --actor a"), "candor cluster upgrade");
    shell.run("cluster --config client.toml upgrade");
    shell.admin("ops tenant create initech --tenant-key initech.key");
    let before = shell.admin("token list --all");
    for (flags, expected) in [
        ("--actor a --tenant acne --rights entries", "does not exist"),
        (
            "--actor a --tenant initech",
            "needs the key of tenant `initech`",
        ),
        ("--actor a\tadmin", "printable ASCII"),
        ("--actor log", "reserved"),
        ("--actor a --rights read,fly", "unknown right"),
        ("--actor a --tenant _cluster --rights write", "access trail"),
        ("--actor a --records-to 2026-01-01", "`audit` and `entries`"),
        (
            "--actor a --tenant-key initech.key",
            "a key of tenant `initech`",
        ),
    ] {
        shell.refused(&format!("{create} {flags}"), expected);
        assert!(!shell.0.join("app").exists(), "{flags}");
    }

    for (command, expected) in [
        ("token create --actor a --out node-1", "cannot create"),
        ("token revoke 0123456789abcdef", "no token has the ID"),
        ("token revoke --actor nobody", "has no token"),
        ("ops tenant create acme", "exists already"),
        (
            "ops tenant create acme --tenant-key new.key",
            "exists already",
        ),
        ("ops tenant create _cluster", "reserved"),
        ("ops tenant quota acne 1GiB", "does not exist"),
        (
            "ops tenant remove acme --export out --approver dpo",
            "add --yes",
        ),
        (
            "ops tenant remove acme --export node-1 --approver dpo --yes",
            "already exists",
        ),
        (
            "ops tenant remove ops --export out --approver dpo --yes",
            "over the whole cluster",
        ),
    ] {
        shell.refused(&format!("{command} {ADMIN}"), expected);
    }

    shell.refused(
        "token create --actor a --config client.toml",
        "the right `admin`",
    );
    assert!(!shell.0.join("new.key").exists());
    assert_eq!(shell.admin("token list --all"), before);
    let mistyped = shell.candor(&format!("token list --tenant acne {ADMIN}"));
    assert!(String::from_utf8_lossy(&mistyped.stderr).contains("check the name"));
}

/// The key is registered from the start, so the first writer cannot do without it.
fn check_key_is_needed(shell: &Shell) {
    let keyless = shell
        .read("app/client.toml")
        .replace("tenant_key_file", "#");
    fs::write(shell.0.join("app/keyless.toml"), keyless).unwrap();
    shell.refused(&shell.decision("loan-0", "app/keyless.toml"), "key");
}

/// A node that has not joined yet must send an application on, and not turn it away.
async fn check_newcomer(cluster: &mut Cluster, shell: &Shell) {
    let newcomer = cluster.create_node().unwrap();
    cluster.start(newcomer).await.unwrap();
    let config = shell.at_node(cluster, "app/client.toml", newcomer);
    shell.until(
        &format!("token whoami --timeout 1s --config {config}"),
        "BEHIND",
    );
    cluster.stop(newcomer).await.unwrap();
    cluster.forget(newcomer);
}

#[tokio::test]
async fn ending_the_last_administrators_token_warns() {
    let (_cluster, shell) = start(setup(1)).await;
    let warns = |arguments: &str| {
        let output = shell.candor(arguments);
        let text = crate::common::output_text(&output);
        assert!(output.status.success(), "{arguments}: {text}");
        text.contains("the last token with the right `admin`")
    };

    let deputy = shell.token("deputy", "--rights admin");
    assert!(!warns(&format!("token revoke {deputy} {ADMIN}")));
    let root = shell.admin("token whoami");
    let root = root["token_id"].as_str().unwrap();
    assert!(warns(&format!("token expire {root} --in 1h {ADMIN}")));
    assert!(warns(
        "cluster --config client.toml revoke-token --token root.token"
    ));
}
