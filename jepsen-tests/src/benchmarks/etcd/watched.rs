//! Runs `candor ops anchor` with the index, and `candor-audit watch`, beside a cluster.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use candor_local::{WAIT_TIMEOUT, http};
use candor_node::api::principal::Right;

use crate::harness::{Cluster, Setup};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A cluster with an anchor and a watcher.
pub(super) struct Watched {
    // Fields are dropped in this order, so no process writes to a directory that is being deleted.
    processes: Vec<Background>,
    pub(super) cluster: Cluster,
    /// The watcher's HTTP address.
    address: String,
}

struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs the released programs in a cluster's directory.
struct Programs<'a> {
    directory: PathBuf,
    root: &'a Path,
}

impl Programs<'_> {
    fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let mut command = Command::new(self.directory.join(words.next().unwrap_or_default()));
        command.args(words).current_dir(self.root);
        command
    }

    fn not_started(&self, line: &str) -> String {
        let directory = self.directory.display();
        format!("cannot run `{line}` from `{directory}`: build it, or pass --programs")
    }

    /// Runs a program to completion, and returns its output.
    fn output(&self, line: &str) -> anyhow::Result<String> {
        let output = self.command(line).output();
        let output = output.with_context(|| self.not_started(line))?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`{line}` failed: {stderr}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn spawn(&self, line: &str, log: &str) -> anyhow::Result<Background> {
        let log = File::create(self.root.join("logs").join(log))?;
        let child = self.command(line).stdout(Stdio::null()).stderr(log).spawn();
        Ok(Background(child.with_context(|| self.not_started(line))?))
    }
}

impl Watched {
    /// Starts everything. `interval` is the pause between heads, and between runs of the index.
    pub(super) async fn start(
        setup: Setup,
        programs: &Path,
        interval: &str,
    ) -> anyhow::Result<Self> {
        let setup = setup.principal("_anchor", "anchor", &[Right::Anchor, Right::AuditAll]);
        let cluster = setup.bootstrap().await?;

        let directory = std::path::absolute(programs)?;
        let root = cluster.root();
        let programs = Programs { directory, root };
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();

        programs.output("candor ops anchor keygen --config client.toml --out head.key")?;
        let keys = programs.output("candor-audit watch --state watcher --init bench.example/w")?;
        let key = keys.lines().find_map(|line| line.strip_prefix("checker "));
        let key = key.context("the watcher printed no checker key")?;

        let client = fs::read_to_string(root.join("client.toml"))?
            .replace("\"acme\"", "\"_anchor\"")
            .replace("service-a.token", "anchor.token")
            .replace("checkpoint.note", "anchor-checkpoint.note");
        fs::write(root.join("anchor-client.toml"), client)?;

        let config = format!(
            "client = \"anchor-client.toml\"\nstate = \"anchor-state\"\n\
             [heads]\nkey = \"head.key\"\ninterval = \"{interval}\"\n\
             [[heads.witness]]\nname = \"watcher\"\nurl = \"http://{address}\"\nkey = \"{key}\"\n\
             checker = true\n\
             [index]\nenabled = true\ninterval = \"{interval}\"\n"
        );
        fs::write(root.join("anchor.toml"), config)?;

        let policy = programs.output("candor ops anchor policy --trust policy")?;
        fs::write(root.join("watcher-policy"), policy)?;

        let nodes = cluster.nodes().map(|node| cluster.client_address(node));
        let nodes: Vec<_> = nodes.map(|address| format!("grpc://{address}")).collect();
        let watch = format!(
            "candor-audit watch {} --state watcher --trust watcher-policy --token-file \
             operator.token --listen {address} --interval 1",
            nodes.join(" ")
        );
        let processes = vec![
            programs.spawn(&watch, "watcher.log")?,
            programs.spawn("candor ops anchor", "anchor.log")?,
        ];
        Ok(Self {
            processes,
            cluster,
            address,
        })
    }

    /// Returns the process IDs of the anchor and the watcher.
    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.processes.iter().map(|process| process.0.id())
    }

    /// Makes one more entry, and waits until the watcher has recomputed an index and cosigned a head
    /// that cover it. A run in which they did no work would otherwise look cheap.
    pub(super) async fn confirm_work(&mut self) -> anyhow::Result<u64> {
        let client = self.cluster.client("service-a")?;
        let fields = crate::benchmarks::fields("watched", rand::random::<u64>());
        let ttl = Duration::from_hours(1);
        client.set_attested(&fields, &b"x"[..], ttl).await?;
        let size = client.checkpoint(None).await?.size().0;

        let started = Instant::now();
        while ["index_size", "cosigned_size"]
            .iter()
            .any(|name| self.metric(name) < Some(size))
        {
            if started.elapsed() > WAIT_TIMEOUT {
                let logs = self.cluster.keep_folder().join("logs");
                anyhow::bail!(
                    "the anchor or the watcher is stuck: see `{}`",
                    logs.display()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(size)
    }

    fn metric(&self, name: &str) -> Option<u64> {
        let text = http::get(&self.address, "/metrics", WAIT_TIMEOUT).ok()?;
        let name = format!("candor_watch_{name}");
        let line = text.lines().find(|line| line.starts_with(&name))?;
        line.rsplit_once(' ')?.1.parse().ok()
    }
}
