//! Three nodes, each on its own loopback address as if on separate machines, using TLS certificates
//! from `candor ops certs`.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::common::{KillOnDrop, candor, free_ports, log, output_text};

mod access;
mod peer_port;

/// Turns a hang into a failure.
const TIMEOUT: Duration = Duration::from_mins(1);

struct Cluster {
    folder: tempfile::TempDir,
    /// The nodes use the addresses `127.0.<network>.*`. Each test has its own network.
    network: u8,
    /// The first port, which is the same on every address.
    port: u16,
    nodes: [Option<KillOnDrop>; 3],
}

impl Cluster {
    fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn host(&self, host: usize) -> String {
        format!("127.0.{}.{host}", self.network)
    }

    /// Runs a command that must succeed, and returns its output.
    fn run(&self, arguments: &str) -> String {
        let output = self.candor(arguments);
        assert!(
            output.status.success(),
            "{arguments}: {}\n{}",
            output_text(&output),
            self.logs()
        );
        output_text(&output)
    }

    /// Runs a command that must fail, and returns its output.
    fn refused(&self, arguments: &str) -> String {
        let output = self.candor(arguments);
        assert!(
            !output.status.success(),
            "{arguments}: {}",
            output_text(&output)
        );
        output_text(&output)
    }

    fn candor(&self, arguments: &str) -> std::process::Output {
        let mut command = candor(self.folder());
        command.args(arguments.split(' ')).output().unwrap()
    }

    /// Configures node `id` to listen on the address of `host`, with the certificate of the host
    /// `certificate`.
    fn configure(&self, id: usize, host: usize, certificate: usize) {
        let port = self.port;
        let host = self.host(host);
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
        command
            .args(["ops", "node", "--config"])
            .arg(self.config(id));
        command.stderr(log(self.folder(), &format!("node-{id}.log")));
        self.nodes[id - 1] = Some(KillOnDrop(command.spawn().unwrap()));
    }

    fn logs(&self) -> String {
        let read = |id| {
            let log = fs::read_to_string(self.folder().join(format!("node-{id}.log")));
            format!("--- node {id}\n{}", log.unwrap_or_default())
        };
        (1..=3).map(read).collect()
    }

    /// Repeats a command until its output contains `expected`.
    fn until(&self, arguments: &str, expected: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let now = output_text(&self.candor(arguments));
            if now.contains(expected) {
                return;
            }
            assert!(Instant::now() < deadline, "{now}\n{}", self.logs());
            sleep(Duration::from_millis(100));
        }
    }
}

/// Starts an initialized cluster, with a client configuration that can read and write.
fn start_cluster(network: u8, nodes: usize) -> Cluster {
    let mut cluster = Cluster {
        folder: tempfile::tempdir().unwrap(),
        network,
        port: free_ports(3) + 1,
        nodes: [None, None, None],
    };
    let hosts = [1, 2, 3].map(|host| cluster.host(host));
    cluster.run(&format!("ops certs init {}", hosts.join(" ")));
    cluster.run("ops keys generate --origin ledger.example.com/audit --out log.key");
    for (actor, rights) in [
        ("operator", "operate,audit-all"),
        ("service", "read,write,audit"),
    ] {
        cluster.run(&format!(
            "ops keys token --file tokens --tenant acme --actor {actor} --rights {rights} --out {actor}.token"
        ));
    }

    let port = cluster.port;
    let endpoints = hosts.map(|host| format!("\"https://{host}:{port}\""));
    let client = format!(
        "endpoints = [{}]\ntenant = \"acme\"\ntoken_file = \"service.token\"\n\
         policy_file = \"policy\"\nca_file = \"certs/ca.crt\"\n",
        endpoints[..nodes].join(", ")
    );
    fs::write(cluster.folder().join("client.toml"), client).unwrap();
    for id in 1..=nodes {
        cluster.run(&format!(
            "ops keys install --log-key log.key --folder node-{id}"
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
fn a_tls_cluster_serves_moves_a_member_and_rejects_untrusted_connections() {
    let mut cluster = start_cluster(0, 3);
    fs::write(cluster.folder().join("four"), "4\n").unwrap();
    cluster.run(&format!(
        "cache set --config client.toml --ttl 1h {KEY} four"
    ));
    assert!(
        cluster
            .run(&format!("cache get --config client.toml {KEY}"))
            .contains('4')
    );

    // Connections with a different CA, with no CA and without TLS all fail.
    cluster.run("ops certs init --folder theirs 127.0.0.1");
    let get = format!("cache get --config client.toml --timeout 2s {KEY}");
    let get = format!("{get} --ca theirs/ca.crt");
    cluster.refused(&get);
    // On a busy machine, an attempt can time out before the handshake fails.
    cluster.until(&get, "not signed by a trusted CA");

    let port = cluster.port;
    let status = "cluster --token-file operator.token --timeout 2s status";
    let refused = cluster.refused(&format!("{status} --node https://127.0.0.1:{port}"));
    assert!(refused.contains("--ca"), "{refused}");
    cluster.refused(&format!("{status} --node http://127.0.0.1:{port}"));

    // A member that moves needs a certificate for its new address, and `cluster move` informs the
    // others.
    cluster.nodes[2] = None;
    cluster.configure(3, 4, 3);
    let refused = cluster.refused("ops config check node-3.toml");
    assert!(refused.contains("advertised host `127.0.0.4`"), "{refused}");
    cluster.run("ops certs client 127.0.0.4");
    let config = fs::read_to_string(cluster.config(3)).unwrap();
    fs::write(cluster.config(3), config.replace("3/node.", "4/client.")).unwrap();

    let refused = cluster.refused("ops config check node-3.toml");
    assert!(refused.contains("no subject alternative name"), "{refused}");
    cluster.run("ops certs issue 127.0.0.4");
    cluster.configure(3, 4, 4);
    cluster.start(3);
    cluster.until(
        &format!("cluster --config client.toml move 127.0.0.4:{port}"),
        "node 3 is at 127.0.0.4",
    );

    // The moved node is needed for a majority.
    cluster.nodes[0] = None;
    cluster.until(&format!("cache get --config client.toml {KEY}"), "4");
}

#[test]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
fn certificates_and_their_authority_are_rotated_while_every_request_succeeds() {
    let mut cluster = start_cluster(1, 3);
    fs::write(cluster.folder().join("four"), "4\n").unwrap();
    cluster.run(&format!("cache set --config client.toml {KEY} four"));
    let hosts = [1, 2, 3].map(|host| cluster.host(host));
    cluster.run(&format!("ops certs init --folder next {}", hosts.join(" ")));
    let at = |name: &str| cluster.folder().join(name);
    let old = at("certs/ca.crt");
    let new = at("next/ca.crt");
    let old_pem = fs::read_to_string(&old).unwrap();
    let new_pem = fs::read_to_string(&new).unwrap();
    let replace = |path: &Path, text: &str| {
        let temporary = path.with_extension("new");
        fs::write(&temporary, text).unwrap();
        fs::rename(&temporary, path).unwrap();
    };

    // Each command opens new connections to the nodes it uses.
    let send_requests = |phase: &str| {
        for _ in 0..12 {
            let got = cluster.run(&format!("cache get --config client.toml {KEY}"));
            assert!(got.contains('4'), "{phase}: {got}");
        }
    };
    send_requests("before");
    replace(&old, &format!("{old_pem}{new_pem}"));
    send_requests("with both authorities");
    for host in hosts {
        for file in ["node.key", "node.crt"] {
            let next = fs::read_to_string(at(&format!("next/{host}/{file}"))).unwrap();
            replace(&at(&format!("certs/{host}/{file}")), &next);
            send_requests("while certificates are rotated");
        }
    }

    replace(&old, &new_pem);
    send_requests("with only the new authority");

    // Members that reconnect authenticate each other with the new certificates.
    cluster.nodes[1] = None;
    cluster.start(2);
    cluster.nodes[0] = None;
    cluster.until(&format!("cache get --config client.toml {KEY}"), "4");
    let logs = cluster.logs();
    assert!(!logs.contains("cannot be trusted"), "{logs}");
}
