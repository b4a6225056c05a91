//! Three nodes as on three machines: each at an address of its own, under TLS with the certificates of
//! `candor certs`.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use common::{Ended, candor, free_ports, log, said};

mod access;
#[allow(dead_code, unreachable_pub, reason = "each test uses a part")]
#[path = "../common/mod.rs"]
mod common;
mod peer_port;

/// A hang becomes a failure.
const BOUND: Duration = Duration::from_mins(1);

struct Cluster {
    folder: tempfile::TempDir,
    /// Its machines are the addresses 127.0.<network>.*, other tests' are others.
    network: u8,
    /// The same ports on every address, as on every machine.
    port: u16,
    nodes: [Option<Ended>; 3],
}

impl Cluster {
    fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn host(&self, host: usize) -> String {
        format!("127.0.{}.{host}", self.network)
    }

    /// Runs a command that must succeed, and returns what it printed.
    fn run(&self, arguments: &str) -> String {
        let output = self.candor(arguments);
        assert!(
            output.status.success(),
            "{arguments}: {}\n{}",
            said(&output),
            self.logs()
        );
        said(&output)
    }

    /// What a command says that must fail.
    fn refused(&self, arguments: &str) -> String {
        let output = self.candor(arguments);
        assert!(!output.status.success(), "{arguments}: {}", said(&output));
        said(&output)
    }

    fn candor(&self, arguments: &str) -> std::process::Output {
        let mut command = candor(self.folder());
        command.args(arguments.split(' ')).output().unwrap()
    }

    /// Node `id` listens at `127.0.0.<host>`, where its certificate has to be for.
    fn configure(&self, id: usize, host: usize, certificate: usize) {
        let (port, host) = (self.port, self.host(host));
        let certificate = self.host(certificate);
        let text = format!(
            "[log]\nfilter = \"warn\"\n[node]\nid = {id}\nfolder = \"node-{id}\"\n[keys]\ntokens = \"tokens\"\n\
             [listen]\nclient = \"{host}:{port}\"\npeer = \"{host}:{}\"\n\
             http = \"{host}:{}\"\n\
             [tls]\ncertificate = \"certs/{certificate}/node.crt\"\n\
             key = \"certs/{certificate}/node.key\"\nca = \"certs/ca.crt\"\n",
            port + 1,
            port + 2,
        );
        fs::write(self.config(id), text).unwrap();
    }

    fn config(&self, id: usize) -> PathBuf {
        self.folder().join(format!("node-{id}.toml"))
    }

    fn start(&mut self, id: usize) {
        let mut command = candor(self.folder());
        command.args(["node", "--config"]).arg(self.config(id));
        command.stderr(log(self.folder(), &format!("node-{id}.log")));
        self.nodes[id - 1] = Some(Ended(command.spawn().unwrap()));
    }

    fn logs(&self) -> String {
        let read = |id| {
            let log = fs::read_to_string(self.folder().join(format!("node-{id}.log")));
            format!("--- node {id}\n{}", log.unwrap_or_default())
        };
        (1..=3).map(read).collect()
    }

    /// Until a command prints this.
    fn until(&self, arguments: &str, wanted: &str) {
        let deadline = Instant::now() + BOUND;
        loop {
            let now = said(&self.candor(arguments));
            if now.contains(wanted) {
                return;
            }
            assert!(Instant::now() < deadline, "{now}\n{}", self.logs());
            sleep(Duration::from_millis(100));
        }
    }
}

/// Founded, with a client configuration for a program that reads and writes.
fn founded(network: u8) -> Cluster {
    let mut cluster = Cluster {
        folder: tempfile::tempdir().unwrap(),
        network,
        port: free_ports(3) + 1,
        nodes: [None, None, None],
    };
    let [one, two, three] = [1, 2, 3].map(|host| cluster.host(host));
    cluster.run(&format!("certs init {one} {two} {three}"));
    cluster.run("keys generate --origin ledger.example.com/audit --out log.key");
    for (actor, rights) in [
        ("operator", "operate,audit-all"),
        ("service", "read,write,audit"),
    ] {
        cluster.run(&format!(
            "keys token --file tokens --tenant acme --actor {actor} --rights {rights} --out {actor}.token"
        ));
    }
    let port = cluster.port;
    let endpoints = [one, two, three].map(|host| format!("\"https://{host}:{port}\""));
    let client = format!(
        "endpoints = [{}]\ntenant = \"acme\"\ntoken_file = \"service.token\"\n\
         policy_file = \"policy\"\nca_file = \"certs/ca.crt\"\n",
        endpoints.join(", ")
    );
    fs::write(cluster.folder().join("client.toml"), client).unwrap();
    for id in 1..=3 {
        cluster.run(&format!(
            "keys install --log-key log.key --folder node-{id}"
        ));
        cluster.configure(id, id, id);
        cluster.start(id);
    }
    cluster.run("cluster init --config client.toml --policy-out policy");
    cluster
}

const KEY: &str =
    "--param seed=1 --prompt 2+2 --model-name m --model-version 1 --hardware-class undisclosed";

#[test]
fn a_cluster_under_tls_serves_moves_a_member_and_turns_strangers_away() {
    let mut cluster = founded(0);
    fs::write(cluster.folder().join("four"), "4\n").unwrap();
    cluster.run(&format!("set --config client.toml --ttl 1h {KEY} four"));
    assert!(
        cluster
            .run(&format!("get --config client.toml {KEY}"))
            .contains('4')
    );

    // Other authorities, none at all, and no TLS.
    cluster.run("certs init --folder theirs 127.0.0.1");
    let get = format!("get --config client.toml --timeout 2s {KEY}");
    let refused = cluster.refused(&format!("{get} --ca theirs/ca.crt"));
    assert!(
        refused.contains("no known authority signed the certificate"),
        "{refused}"
    );
    let port = cluster.port;
    let status = "cluster --token-file operator.token --timeout 2s status";
    let refused = cluster.refused(&format!("{status} --node https://127.0.0.1:{port}"));
    assert!(refused.contains("--ca"), "{refused}");
    cluster.refused(&format!("{status} --node http://127.0.0.1:{port}"));

    // A member at another address: it needs a certificate for it, and the others hear of it by a command.
    cluster.nodes[2] = None;
    cluster.configure(3, 4, 3);
    let refused = cluster.refused("config check node-3.toml");
    assert!(refused.contains("not for `127.0.0.4`"), "{refused}");
    cluster.run("certs client 127.0.0.4");
    let config = fs::read_to_string(cluster.config(3)).unwrap();
    fs::write(cluster.config(3), config.replace("3/node.", "4/client.")).unwrap();
    let refused = cluster.refused("config check node-3.toml");
    assert!(refused.contains("no subject alternative name"), "{refused}");
    cluster.run("certs issue 127.0.0.4");
    cluster.configure(3, 4, 4);
    cluster.start(3);
    cluster.until(
        &format!("cluster --config client.toml move 127.0.0.4:{port}"),
        "node 3 is at 127.0.0.4",
    );
    // It makes the majority.
    cluster.nodes[0] = None;
    cluster.until(&format!("get --config client.toml {KEY}"), "4");
}

#[test]
fn certificates_and_their_authority_are_exchanged_while_every_request_succeeds() {
    let mut cluster = founded(1);
    fs::write(cluster.folder().join("four"), "4\n").unwrap();
    cluster.run(&format!("set --config client.toml {KEY} four"));
    let [one, two, three] = [1, 2, 3].map(|host| cluster.host(host));
    cluster.run(&format!("certs init --folder next {one} {two} {three}"));
    let at = |name: &str| cluster.folder().join(name);
    let (old, new) = (at("certs/ca.crt"), at("next/ca.crt"));
    let [former, latter] = [&old, &new].map(|path| fs::read_to_string(path).unwrap());
    let replace = |path: &Path, text: &str| {
        let beside = path.with_extension("new");
        fs::write(&beside, text).unwrap();
        fs::rename(&beside, path).unwrap();
    };
    // Each command connects anew, to whichever node it asks.
    let keep_asking = |what: &str| {
        for _ in 0..12 {
            let got = cluster.run(&format!("get --config client.toml {KEY}"));
            assert!(got.contains('4'), "{what}: {got}");
        }
    };
    keep_asking("before");
    replace(&old, &format!("{former}{latter}"));
    keep_asking("with both authorities");
    for host in [one, two, three] {
        for file in ["node.key", "node.crt"] {
            let next = fs::read_to_string(at(&format!("next/{host}/{file}"))).unwrap();
            replace(&at(&format!("certs/{host}/{file}")), &next);
            keep_asking("while certificates are exchanged");
        }
    }
    replace(&old, &latter);
    keep_asking("with the new authority alone");

    // Members that meet anew know each other by the new ones.
    cluster.nodes[1] = None;
    cluster.start(2);
    cluster.nodes[0] = None;
    cluster.until(&format!("get --config client.toml {KEY}"), "4");
    let logs = cluster.logs();
    assert!(!logs.contains("cannot be trusted"), "{logs}");
}
