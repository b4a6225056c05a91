//! `candor ops node` as a process: signals, startup and readiness.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::common::{KillOnDrop, candor, free_ports, log, output_text};

mod rotation;
mod wrapped_keys;

/// Turns a hang into a failure.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Requests a tile with `token` and returns the HTTP status, which is 401 for an unknown token.
fn status_of(port: u16, token: &str) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    let request = format!(
        "GET /tile/entries/000 HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\
         authorization: bearer {token}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    response.split(' ').nth(1).map(str::to_owned)
}

fn wait_until(what: &str, done: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !done() {
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        sleep(Duration::from_millis(50));
    }
}

/// Writes `node.toml` for a node on the three ports after `first`, with `more` appended to
/// `[keys]`.
fn configure(folder: &Path, first: u16, more: &str) {
    let client = first + 1;
    let peer = first + 2;
    let http = first + 3;
    let text = format!(
        "[node]\nid = 1\nfolder = \"node\"\n[listen]\nclient = \"127.0.0.1:{client}\"\n\
         peer = \"127.0.0.1:{peer}\"\nhttp = \"127.0.0.1:{http}\"\n[keys]\ntokens = \"tokens\"\n{more}\n"
    );
    fs::write(folder.join("node.toml"), text).unwrap();
}

fn start(folder: &Path) -> KillOnDrop {
    let mut command = candor(folder);
    command.args(["ops", "node", "--config", "node.toml"]);
    command.stdin(Stdio::null()).stderr(log(folder, "log"));
    KillOnDrop(command.spawn().unwrap())
}

#[test]
fn sighup_reloads_the_tokens_and_the_log_filter() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path();
    let first = free_ports(3);
    let configure =
        |filter: &str| configure(folder, first, &format!("[log]\nfilter = \"{filter}\""));
    let token = || {
        let words = "ops keys token --file tokens --tenant a --actor b --rights audit-all";
        let output = candor(folder).args(words.split(' ')).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    configure("info");

    let old = token();
    let mut node = start(folder);
    let http = first + 3;
    let is_known = |token: &str| status_of(http, token).is_some_and(|status| status == "404");
    wait_until("the node is reachable", || is_known(&old));

    let logged = |word: &str| {
        fs::read_to_string(folder.join("log"))
            .unwrap()
            .contains(word)
    };
    fs::remove_file(folder.join("tokens")).unwrap();
    node.signal(Signal::HUP);
    wait_until("a failed reload", || logged("reload failed"));
    assert!(is_known(&old), "the previous tokens are still valid");

    let new = token();
    configure("candor_node=debug");
    node.signal(Signal::HUP);
    wait_until("the new token is known", || is_known(&new));
    assert_eq!(status_of(http, &old).unwrap(), "401");
    wait_until("the new filter", || logged("DEBUG"));

    node.signal(Signal::TERM);
    assert!(node.0.wait().unwrap().success());
    assert!(logged("stopping"), "the node drained");
}

#[test]
fn a_node_loads_its_configured_log_keys_waits_quietly_and_reports_readiness() {
    let temp_dir = tempfile::tempdir().unwrap();
    let folder = temp_dir.path();
    let first = free_ports(3);
    let run = |words: &str| {
        let output = candor(folder).args(words.split(' ')).output().unwrap();
        (output.status.code(), output_text(&output))
    };
    let health = || run("ops health --config node.toml");
    run("ops keys generate --origin log.example/a --out log.key");
    run("ops keys token --file tokens --tenant a --actor b --rights operate --out operator.token");
    configure(folder, first, "log = \"log.key\"");

    let (code, text) = health();
    assert!(
        code == Some(1) && text.contains("the node at 127.0.0.1:"),
        "{text}"
    );

    let _node = start(folder);
    wait_until("the reason why the node is not ready", || {
        health() == (Some(1), "the cluster is not initialised\n".to_owned())
    });

    // Wait longer than the node tolerates a suspect clock, as an operator typing commands would.
    sleep(Duration::from_secs(4));
    let client = first + 1;
    let (code, text) = run(&format!(
        "cluster init --node 127.0.0.1:{client} --token-file operator.token"
    ));
    assert_eq!(code, Some(0), "{text}");
    wait_until("the node is ready", || {
        health() == (Some(0), "ready\n".to_owned())
    });
    let log = fs::read_to_string(folder.join("log")).unwrap();
    assert!(!log.contains("clock"), "{log}");
}
