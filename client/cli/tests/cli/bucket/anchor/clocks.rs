//! The anchor, the feed and backups on a machine whose clock disagrees with ledger time.

use std::fs;
use std::path::Path;
use std::process::Command;

use candor_ledger::entry::reserved;
use candor_local::{Cluster, Setup};
use candor_node::api::principal::Right;

use super::authority::{Authority, LIBFAKETIME};
use super::servers::{wait_for_port, witness};
use super::{PATHS, expect};
use crate::common::{free_ports, is_waived, output_text};

const AHEAD: &str = "ledger time is ahead";

/// Runs `candor` with a shifted clock, and checks its exit status and a part of its output.
#[track_caller]
fn run(root: &Path, shift: &str, arguments: &str, status: i32, part: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_candor"));
    command
        .args(arguments.split(' '))
        .env("LD_PRELOAD", LIBFAKETIME)
        .env("FAKETIME", shift)
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("CANDOR_CONFIG", "as-reader.toml")
        .current_dir(root);

    let output = command.output().unwrap();
    let text = output_text(&output);
    assert_eq!(output.status.code(), Some(status), "{arguments}: {text}");
    assert!(text.contains(part), "{arguments}: no `{part}` in\n{text}");
}

/// Returns the kinds of the anchor's records, and the number of its daily files.
async fn published(cluster: &Cluster) -> (Vec<String>, usize) {
    cluster.settle().await.unwrap();
    let entries = cluster.entries(1).unwrap();
    let kinds = entries.iter().filter_map(reserved::kind_of);
    let files = fs::read_dir(cluster.root().join("anchors"));
    (
        kinds.map(str::to_owned).collect(),
        files.map_or(0, Iterator::count),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn no_task_reports_success_or_publishes_a_date_while_ledger_time_is_ahead() {
    if let Some(tool) = ["fault-tools", "witness"]
        .into_iter()
        .find(|name| is_waived(name))
    {
        return eprintln!("WAIVED: {tool}");
    }

    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .nodes(1)
        .principal(
            reserved::TENANT,
            "anchor",
            &[Right::Anchor, Right::AuditAll],
        )
        .principal("acme", "reader", &[Right::AuditAll, Right::Backup]);
    let cluster = setup.bootstrap().await.unwrap();
    let root = cluster.root();
    let port = free_ports(1) + 1;
    super::write_clients(&cluster);

    let head_key = expect(root, None, 0, "ops anchor keygen --out head.key");
    let (key, _witness) = witness(root, "w", port, head_key.trim());
    let notary = |name: &str, shift: &str| {
        let algorithm = &rcgen::PKCS_ECDSA_P256_SHA256;
        let authority = Authority::new(&root.join(name), algorithm, "signer_digest = sha256\n");
        let url = authority.with_clock(shift).serve();
        format!(
            "[[timestamps.authority]]\nname = \"{name}\"\nurl = \"{url}\"\n\
             certificate = \"{name}/root.pem\"\n"
        )
    };
    let right = notary("right", "+0d");
    let behind = notary("behind", "-30d");
    let heads = format!(
        "[heads]\nkey = \"head.key\"\n[[heads.witness]]\nname = \"w\"\n\
         url = \"http://127.0.0.1:{port}\"\nkey = \"{key}\"\n"
    );
    let daily = "[daily]\nto = \"anchors\"\n";
    let anchor = |tables: &str, shift, status, part| {
        fs::write(root.join("anchor.toml"), format!("{PATHS}{tables}")).unwrap();
        run(root, shift, "ops anchor --once", status, part);
    };
    expect(root, None, 0, "record add loan-1 --field model=m");
    wait_for_port(port);

    // Only the authority's clock shows that the nodes' and the anchor's are ahead.
    anchor(&format!("{daily}{behind}"), "+0d", 1, AHEAD);
    for shift in ["-30d", "-10m"] {
        anchor(daily, shift, 1, AHEAD);
        anchor(&right, shift, 1, AHEAD);
    }

    assert_eq!(published(&cluster).await, (vec![], 0));

    // The second head is for an idle ledger, whose last head seems to lie in the future.
    anchor(&heads, "+0d", 0, "`w` cosigned");
    cluster.settle().await.unwrap();
    anchor(&heads, "-30d", 1, "`w` cosigned");
    anchor("[index]\n", "-30d", 1, AHEAD);

    // A small difference is tolerated.
    anchor(&format!("{daily}{right}"), "-20s", 0, "time-stamped");
    let kinds = [
        reserved::HEAD,
        reserved::HEAD,
        reserved::INDEX,
        reserved::TIMESTAMP,
    ];
    assert_eq!(
        published(&cluster).await,
        (kinds.map(str::to_owned).into(), 2)
    );
    anchor(daily, "+2d", 1, "today has no anchor");

    run(
        root,
        "-30d",
        "ops feed --once --cursor cursor --out feed",
        0,
        AHEAD,
    );
    run(root, "-30d", "backup create backup", 0, AHEAD);
    run(root, "-30d", "backup create backup", 1, "may have stalled");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_the_next_checkpoint_if_the_newest_is_too_old() {
    if is_waived("fault-tools") {
        return eprintln!("WAIVED: fault-tools");
    }

    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .nodes(1)
        .principal("acme", "reader", &[Right::Backup])
        .sections("[sealing]\nmax_silence_ms = 1000\n");
    let cluster = setup.bootstrap().await.unwrap();
    let root = cluster.root();
    super::write_clients(&cluster);

    // A checkpoint may be two minutes old, so the first that passes is sealed in five seconds.
    run(root, "+125s", "backup create backup", 0, "generation: 1");
    run(
        root,
        "+0d",
        "backup verify backup --trust policy",
        0,
        "proved",
    );
}
