//! Runs the commands in the README of `deploy/local/` verbatim, with its three node configurations.

use std::fs;
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::common::log;
use candor_ledger::export::Export;
use candor_ledger::ids::Seq;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process};

/// Turns a hang into a failure.
const TIMEOUT: Duration = Duration::from_mins(3);

/// A shell in its own process group, which is killed on drop so that nothing outlives the test.
struct Session(Child);

impl Drop for Session {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// Extracts the README's code blocks.
fn commands(readme: &str) -> String {
    let mut inside = false;
    let mut lines = Vec::new();
    for line in readme.lines() {
        if line.starts_with("```") {
            inside = !inside;
        } else if inside {
            lines.push(line);
        }
    }
    lines.join("\n") + "\n"
}

/// Adds a second `get` with a different `max_tokens` after the first. It must miss.
fn with_another_limit(script: &str) -> String {
    let (usage_steps, remaining_steps) = script.split_once("# 7.").unwrap();
    let get = usage_steps
        .lines()
        .rfind(|line| line.starts_with("candor cache get "));
    let other = get.unwrap().replace("request.json", "other.json");
    format!(
        "{usage_steps}sed 's/\"max_tokens\": 9/\"max_tokens\": 900/' request.json > other.json\n\
         {other} && exit 9 || test $? = 3\n# 7.{remaining_steps}"
    )
}

#[test]
fn the_deploy_local_commands_start_a_cluster_that_serves_and_stops() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let source = workspace.join("deploy/local");
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path();
    let cluster = temp_dir.path().join("my-cluster");
    let copy = folder.join("deploy/local");
    fs::create_dir_all(&copy).unwrap();
    let mut configured = String::new();
    for name in [
        "README.md",
        "client.toml",
        "node-1.toml",
        "node-2.toml",
        "node-3.toml",
    ] {
        fs::copy(source.join(name), copy.join(name)).unwrap();
        configured += &fs::read_to_string(source.join(name)).unwrap();
    }

    for port in [7411, 7412, 7413, 7421, 7422, 7423, 7431, 7432, 7433] {
        assert!(configured.contains(&format!("127.0.0.1:{port}")), "{port}");
        let free = TcpListener::bind(("127.0.0.1", port));
        assert!(free.is_ok(), "port {port} of deploy/local is in use here");
    }

    let readme = fs::read_to_string(copy.join("README.md")).unwrap();
    let script = with_another_limit(&commands(&readme));
    let program = Path::new(env!("CARGO_BIN_EXE_candor"));
    let path = format!(
        "{}:{}",
        program.parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );

    // Use files instead of pipes: a leftover node would keep a pipe open forever.
    let mut session = Session(
        Command::new("sh")
            .args(["-ec", &script])
            .current_dir(folder)
            .env("PATH", path)
            .env_remove("CANDOR_CONFIG")
            .stdin(Stdio::null())
            .stdout(log(folder, "out"))
            .stderr(log(folder, "err"))
            .process_group(0)
            .spawn()
            .unwrap(),
    );
    let printed = || {
        let read = |name| fs::read_to_string(folder.join(name)).unwrap_or_default();
        format!("{}\n{}", read("out"), read("err"))
    };
    let deadline = Instant::now() + TIMEOUT;
    let status = loop {
        match session.0.try_wait().unwrap() {
            Some(status) => break status,
            None => assert!(Instant::now() < deadline, "timed out:\n{}", printed()),
        }
        sleep(Duration::from_millis(100));
    };
    let out = fs::read_to_string(folder.join("out")).unwrap();
    assert!(status.success(), "{status}\n{}", printed());
    assert!(
        out.lines().any(|line| line == "4"),
        "unexpected `get` output:\n{}",
        printed()
    );
    assert!(out.contains("leader"), "unexpected status:\n{}", printed());

    let policy = fs::read_to_string(cluster.join("policy")).unwrap();
    assert!(policy.starts_with("candor-policy v1\n"), "{policy}");

    assert_nodes_agree_and_stopped(&cluster);
}

/// Checks that each node's ledger is a prefix of the longest one, and that no node is left running.
fn assert_nodes_agree_and_stopped(cluster: &Path) {
    let entries = |node: u16| {
        let file = cluster.join(format!("node-{node}/ledger/entries/000000000000.jsonl"));
        fs::read_to_string(file).unwrap()
    };
    let longest = (1..=3).map(entries).max_by_key(String::len).unwrap();
    assert_exported(cluster, &longest);
    for op in ["ledger.genesis", "cache.write", "cache.read_hit"] {
        assert!(longest.contains(&format!("\"op\":\"{op}\"")), "{op}");
    }

    for node in 1..=3 {
        assert!(entries(node).contains("ledger.genesis"), "node {node}");
        assert!(longest.starts_with(&entries(node)), "node {node}");
        let pid = fs::read_to_string(cluster.join(format!("node-{node}.pid"))).unwrap();
        let pid = Pid::from_raw(pid.trim().parse().unwrap()).unwrap();
        assert!(
            test_kill_process(pid).is_err(),
            "node {node} was left behind"
        );
    }
}

/// Checks that the README's export contains the ledger's exact bytes from the first entry on.
fn assert_exported(cluster: &Path, ledger: &str) {
    let exported = fs::read(cluster.join("my-export/export.json")).unwrap();
    let export = Export::parse(&exported).unwrap();
    assert_eq!((export.from, &*export.tenant), (Seq(0), ""));
    let lines = fs::read_to_string(cluster.join("my-export/entries.jsonl")).unwrap();
    let count = u64::try_from(lines.lines().count()).unwrap();
    assert_eq!(count, export.to.0 + 1);
    assert!(ledger.starts_with(&lines));
    assert!(!cluster.join("my-export.partial").exists());
}
