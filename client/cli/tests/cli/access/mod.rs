//! `candor ops tenant` and `candor token`, and the rights that they hand out.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use candor_local::{Cluster, Setup, WAIT_TIMEOUT};
use candor_node::api::principal::Right;
use serde_json::Value;

use crate::common::{candor, output_text};

mod rights;
mod roles;
mod tenants;
mod tokens;

/// The flags of a command that needs the right `admin`.
const ADMIN: &str = "--config client.toml --token-file root.token";

/// A cluster's directory, in which commands run.
struct Shell(PathBuf);

fn setup(nodes: u64) -> Setup {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .nodes(nodes)
        .without_failover();
    setup.principal("ops", "root", &[Right::Admin, Right::Backup])
}

async fn start(setup: Setup) -> (Cluster, Shell) {
    let cluster = setup.bootstrap().await.unwrap();
    let shell = Shell(cluster.root().to_owned());
    for tenant in ["acme", "globex"] {
        shell.run(&format!(
            "ops keys generate --purpose tenant --tenant {tenant} --out {tenant}.key"
        ));
    }
    let keyed = format!(
        "tenant_key_file = 'acme.key'\n{}",
        shell.read("client.toml")
    );
    fs::write(shell.0.join("client.toml"), keyed).unwrap();
    (cluster, shell)
}

impl Shell {
    fn candor(&self, arguments: &str) -> std::process::Output {
        candor(&self.0).args(arguments.split(' ')).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its standard output.
    fn run(&self, arguments: &str) -> String {
        let output = self.candor(arguments);
        assert!(
            output.status.success(),
            "{arguments}: {}",
            output_text(&output)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{arguments} --output json"))).unwrap()
    }

    fn admin(&self, arguments: &str) -> Value {
        self.json(&format!("{arguments} {ADMIN}"))
    }

    /// Runs a command that must fail with a message that contains `expected`.
    fn refused(&self, arguments: &str, expected: &str) {
        let output = self.candor(arguments);
        let text = output_text(&output);
        assert!(
            !output.status.success() && text.contains(expected),
            "{arguments}: {text}"
        );
    }

    /// Repeats a command until its output contains `expected`.
    fn until(&self, arguments: &str, expected: &str) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let text = output_text(&self.candor(arguments));
            if text.contains(expected) {
                return;
            }
            assert!(Instant::now() < deadline, "{arguments}: {text}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Creates a token with a configuration in the directory `actor`, and returns the token's ID.
    fn token(&self, actor: &str, flags: &str) -> String {
        let token = self.admin(&format!(
            "token create --actor {actor} --out {actor} {flags}"
        ));
        self.until(
            &format!("token whoami --config {actor}/client.toml"),
            "rights",
        );
        token["token_id"].as_str().unwrap().to_owned()
    }

    /// Records a decision whose prompt is `prompt of <id>`, and returns its entry.
    fn decide(&self, id: &str, config: &str) -> u64 {
        let added = self.run(&self.decision(id, config));
        let seq = added.split_once("entry ").unwrap().1.split(',').next();
        seq.unwrap().trim().parse().unwrap()
    }

    fn decision(&self, id: &str, config: &str) -> String {
        fs::write(self.0.join(id), format!("prompt of {id}")).unwrap();
        let fields = "--field model=m --field prediction=no";
        format!("record add {id} {fields} --content prompt={id} --config {config}")
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap()
    }

    /// Writes a copy of a configuration that reaches only one node, and returns its name.
    fn at_node(&self, cluster: &Cluster, config: &str, node: u64) -> String {
        let mut settings: toml::Table = self.read(config).parse().unwrap();
        let endpoint = format!("http://{}", cluster.client_address(node));
        settings.insert("endpoints".to_owned(), vec![endpoint].into());
        settings.remove("checkpoint_file");
        let name = format!("{config}.{node}");
        fs::write(self.0.join(&name), settings.to_string()).unwrap();
        name
    }
}

/// Returns whether any file below a directory contains a text.
fn is_on_disk(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| is_on_disk(&entry.unwrap().path(), text)),
        Err(_) => {
            memchr::memmem::find(&fs::read(path).unwrap_or_default(), text.as_bytes()).is_some()
        }
    }
}
