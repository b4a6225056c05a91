//! Usage, quotas, and the removal of a tenant.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use candor_ledger::entry::{Body, Content, Entry};
use candor_local::{Cluster, WAIT_TIMEOUT};

use super::{ADMIN, Shell, is_on_disk, setup, start};

const KEY: &str = "--prompt 2+2 --model-name m --model-version 1 --hardware-class undisclosed";
const GLOBEX: &str = "globex/client.toml";

#[tokio::test(flavor = "multi_thread")]
async fn a_full_tenant_adds_nothing_but_can_erase_and_a_removed_one_keeps_only_what_is_held() {
    let (cluster, shell) = start(setup(1)).await;
    keyless_token(&shell, "globex", "read,write,entries");
    fs::write(shell.0.join("four"), "cached four").unwrap();
    shell.run(&format!(
        "cache set --param seed=1 {KEY} four --config {GLOBEX}"
    ));
    let plain = shell.decide("plain", GLOBEX);
    let held = shell.decide("held", GLOBEX);
    shell.decide("erased", GLOBEX);
    let usage = shell.admin("ops tenant usage globex");
    shell.run(&format!("prove range --out before --config {GLOBEX}"));
    let entries = own_entries(&shell, "before");
    let contents = entries.iter().flat_map(|(_, entry)| contents_of(entry));
    assert_eq!(
        usage["content_bytes"],
        contents.map(|content| content.len).sum::<u64>()
    );
    assert_eq!(
        usage["entry_bytes"],
        entries.iter().map(|(len, _)| len).sum::<usize>()
    );
    assert_eq!(usage["entries"], entries.len());
    assert_eq!(usage["output_bytes"], "cached four".len());

    shell.admin(&format!("ops tenant quota globex {}", usage["used_bytes"]));
    shell.refused(&shell.decision("more", GLOBEX), "QUOTA_EXCEEDED");
    // The refusal of one record in a batch names the node too.
    shell.refused(&shell.decision("more", GLOBEX), "://127.0.0.1:");
    shell.refused(
        &format!("cache set --param seed=2 {KEY} four --config {GLOBEX}"),
        "QUOTA_EXCEEDED",
    );
    shell.refused(
        &format!("cache get --param seed=1 {KEY} --config {GLOBEX}"),
        "QUOTA_EXCEEDED",
    );
    shell.decide("neighbour", "client.toml");
    hold(&shell, "set", GLOBEX);
    shell.run(&format!("record read {plain} prompt --config {GLOBEX}"));
    shell.run(&format!(
        "erase erased --reason gdpr-17 --approver dpo --config {GLOBEX}"
    ));

    // The console records this before it erases by a retention rule.
    shell.run(&format!(
        "record add retention --kind removal --field approver=dpo --field entries=1 --config {GLOBEX}"
    ));
    let gauge = format!(
        "candor_tenant_quota_bytes{{tenant=\"globex\"}} {}",
        usage["used_bytes"]
    );
    eventually(|| cluster.http_get(1, "/metrics").unwrap().contains(&gauge));
    shell.admin("ops tenant quota globex none");
    shell.decide("more", GLOBEX);

    check_removal(&cluster, &shell, held);
}

fn check_removal(cluster: &Cluster, shell: &Shell, held: u64) {
    let is_stored = || is_on_disk(&cluster.folder(1).join("values"), "cached four");
    assert!(is_stored());
    let remove =
        |out| format!("ops tenant remove globex --export {out} --approver dpo --yes {ADMIN}");
    shell.refused(&remove("first"), "decision:held: under a legal hold");
    shell.refused(&format!("token whoami --config {GLOBEX}"), "was removed");
    shell.refused(
        "token whoami --config client.toml --token-file service-g.token",
        "was removed",
    );
    shell.refused(
        &format!("ops tenant create globex --tenant-key new.key {ADMIN}"),
        "cannot be used again",
    );
    eventually(|| !is_stored());

    keyless_token(shell, "counsel", "read,write");
    let kept = shell.run(&format!(
        "record read {held} prompt --config counsel/client.toml"
    ));
    assert_eq!(kept, "prompt of held");
    shell.refused(
        &shell.decision("after", "counsel/client.toml"),
        "was removed",
    );
    hold(shell, "lift", "counsel/client.toml");
    shell.run(&remove("second"));
    shell.run("verify second --trust policy --tenant globex");
    assert!(!shell.read("second/entries.jsonl").contains("neighbour"));

    let mut stored = BTreeSet::new();
    let mut erased = BTreeSet::new();
    for (_, entry) in own_entries(shell, "second") {
        stored.extend(contents_of(&entry).iter().map(|content| content.digest));
        match entry.body {
            Body::Write(write) => drop(stored.insert(write.output_hash)),
            Body::Erase(erase) => assert!(erased.insert(erase.digest)),
            _ => {}
        }
    }

    assert!(stored.len() >= 5 && stored == erased);
    assert_eq!(
        shell.admin("token list --tenant globex")["tokens"],
        serde_json::json!([])
    );
}

/// Creates a configuration that encrypts nothing, so that the test can find its bytes on disk.
fn keyless_token(shell: &Shell, actor: &str, rights: &str) {
    let flags = format!("--tenant globex --tenant-key globex.key --rights {rights}");
    shell.token(actor, &flags);
    let config = format!("{actor}/client.toml");
    let keyless = shell.read(&config).replace("tenant_key_file", "#");
    fs::write(shell.0.join(config), keyless).unwrap();
}

fn hold(shell: &Shell, action: &str, config: &str) {
    let fields = format!("--field action={action} --field approver=legal");
    shell.run(&format!(
        "record add held --kind hold {fields} --config {config}"
    ));
}

/// Returns the tenant's entries in an export, each with its length.
fn own_entries(shell: &Shell, export: &str) -> Vec<(usize, Entry)> {
    let text = shell.read(&format!("{export}/entries.jsonl"));
    let parse = |line: &str| Some((line.len(), Entry::parse(line.as_bytes()).ok()?));
    let entries = text.lines().filter_map(parse);
    entries
        .filter(|(_, entry)| entry.tenant == "globex")
        .collect()
}

fn contents_of(entry: &Entry) -> Vec<&Content> {
    match &entry.body {
        Body::RecordAdd(add) => add.content.values().collect(),
        _ => Vec::new(),
    }
}

fn eventually(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(100));
    }
}
