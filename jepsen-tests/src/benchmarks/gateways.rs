//! `candor-jepsen compare-gateways`: compares the gateway with `LiteLLM`'s proxy, in front of the
//! same mock model.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::harness::{Cluster, Setup};
use anyhow::{Context as _, ensure};
use candor_mock_upstream::MockResponse;
use clap::Args;
use serde_json::json;
use tempfile::TempDir;

use super::rounds::{Call, CallFuture, Sizing, System};

/// The Python proxy starts slowly.
const WAIT_TIMEOUT: Duration = Duration::from_mins(3);
const MODEL: &str = "repeated";

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    measure: Sizing,
    /// The mock model's latency in milliseconds.
    #[arg(long, default_value_t = 0)]
    model_ms: u64,
    /// The `candor` program. Default: the one in this program's directory.
    #[arg(long)]
    candor: Option<PathBuf>,
    /// The `litellm` program from the package `litellm[proxy]`. Without it, only Candor is
    /// measured.
    #[arg(long)]
    litellm: Option<PathBuf>,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let this_program = std::env::current_exe()?;
    let candor = arguments.candor.clone();
    let candor = candor.unwrap_or_else(|| this_program.with_file_name("candor"));
    let cluster = Setup::new(&this_program)
        .default_timers()
        .bootstrap()
        .await?;
    let folder = tempfile::tempdir()?;

    let model = free_address()?;
    let response = MockResponse {
        prompt: String::new(),
        output: "It will rain in the afternoon, so take an umbrella.".to_owned(),
        model: MODEL.to_owned(),
        latency: Duration::from_millis(arguments.model_ms),
        tokens: (12, 11),
    };
    let upstream_task = tokio::spawn(candor_mock_upstream::serve(model, vec![response]));

    let mut proxies = vec![gateway(&candor, &cluster, &folder, model)?];
    if let Some(program) = &arguments.litellm {
        proxies.push(litellm(program, &folder, model)?);
    }

    let http = reqwest::Client::new();
    let system = |name, base: String, kind: Kind, pids: Vec<u32>| System {
        name,
        is_baseline: kind == Kind::Direct,
        call: Arc::new(ChatRequests {
            http: http.clone(),
            url: format!("{base}/chat/completions"),
            kind,
        }),
        pids,
    };

    let mut systems = vec![system(
        "the model alone",
        format!("http://{model}/v1"),
        Kind::Direct,
        Vec::new(),
    )];
    for proxy in &proxies {
        proxy.wait(&http).await?;
        let pids = |others: &[u32]| [&[proxy.child.id()], others].concat();
        let base = |route: &str| format!("http://{}{route}", proxy.address);
        if proxy.name == "LiteLLM" {
            systems.push(system("LiteLLM", base("/v1"), Kind::Fresh, pids(&[])));
            continue;
        }

        let nodes = super::etcd::pids(&cluster)?;
        systems.push(system("Candor", base("/v1"), Kind::Fresh, pids(&nodes)));
        systems.push(system(
            "Candor, into the cache",
            base("/r/cached/v1"),
            Kind::Fresh,
            pids(&nodes),
        ));
        systems.push(system(
            "Candor, from the cache",
            base("/r/cached/v1"),
            Kind::Same,
            pids(&nodes),
        ));
    }

    let measured = arguments.measure.run(&systems).await;
    upstream_task.abort();
    measured
}

/// A proxy process, killed with its workers on drop.
struct Proxy {
    name: &'static str,
    address: SocketAddr,
    child: Child,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let group = format!("-{}", self.child.id());
        let _ = Command::new("kill").args(["-KILL", "--", &group]).status();
        let _ = self.child.wait();
    }
}

impl Proxy {
    fn start(
        name: &'static str,
        address: SocketAddr,
        command: &mut Command,
    ) -> anyhow::Result<Self> {
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;
        Ok(Self {
            name,
            address,
            child,
        })
    }

    async fn wait(&self, http: &reqwest::Client) -> anyhow::Result<()> {
        let started_at = Instant::now();
        let url = format!("http://{}/v1/chat/completions", self.address);

        let is_ready = async || {
            let sent = http
                .post(&url)
                .header("content-type", "application/json")
                .body(body("are you there?"))
                .send()
                .await;
            sent.is_ok_and(|response| response.status().is_success())
        };

        while !is_ready().await {
            ensure!(
                started_at.elapsed() < WAIT_TIMEOUT,
                "{} did not become ready",
                self.name
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }
}

fn gateway(
    program: &Path,
    cluster: &Cluster,
    folder: &TempDir,
    model: SocketAddr,
) -> anyhow::Result<Proxy> {
    let address = free_address()?;
    let file = folder.path().join("gateway.toml");
    let client = cluster.root().join("client.toml");
    let route = |name: &str, cache: &str| {
        format!(
            "[[routes]]\nname = \"{name}\"\nupstream = \"http://{model}/v1\"\ncache = \"{cache}\"\n"
        )
    };
    let plain = route("plain", "off");
    let cached = route("cached", "all");
    let text = format!(
        "listen = \"{address}\"\nclient = \"{}\"\n{plain}{cached}",
        client.display()
    );
    std::fs::write(&file, text)?;

    let mut command = Command::new(program);
    command.arg("gateway").arg("--config").arg(file);
    Proxy::start("Candor", address, &mut command)
}

/// Starts `LiteLLM` as recommended for production: one worker per core and minimal logging.
fn litellm(program: &Path, folder: &TempDir, model: SocketAddr) -> anyhow::Result<Proxy> {
    let address = free_address()?;
    let file = folder.path().join("litellm.yaml");
    let parameters = json!({
        "model": format!("openai/{MODEL}"), "api_base": format!("http://{model}/v1"), "api_key": "none",
    });
    let config = json!({ "model_list": [{ "model_name": MODEL, "litellm_params": parameters }] });

    // JSON is valid YAML.
    std::fs::write(&file, config.to_string())?;
    let cores = std::thread::available_parallelism()?.to_string();
    let mut command = Command::new(program);
    command
        .arg("--config")
        .arg(file)
        .args(["--host", "127.0.0.1", "--port", &address.port().to_string()])
        .args(["--num_workers", &cores])
        // Use the price list bundled in the package.
        .env("LITELLM_LOCAL_MODEL_COST_MAP", "True")
        .env("LITELLM_LOG", "ERROR")
        // It is faster without a key, and it only listens on loopback.
        .env(
            "LITELLM_DANGEROUSLY_PERMIT_WEAK_OR_UNSET_MASTER_KEY",
            "true",
        );
    Proxy::start("LiteLLM", address, &mut command)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Without a proxy.
    Direct,
    /// A different prompt each time.
    Fresh,
    /// The same prompt each time.
    Same,
}

struct ChatRequests {
    http: reqwest::Client,
    url: String,
    kind: Kind,
}

impl Call for ChatRequests {
    fn call(&self, _worker: usize, _round: usize) -> CallFuture<'_> {
        static DAYS: AtomicU64 = AtomicU64::new(0);
        Box::pin(async move {
            let prompt = match self.kind {
                Kind::Same => "Will it rain?".to_owned(),
                _ => format!(
                    "Will it rain on day {}?",
                    DAYS.fetch_add(1, Ordering::Relaxed)
                ),
            };
            let response = self
                .http
                .post(&self.url)
                .header("content-type", "application/json")
                .body(body(&prompt))
                .send()
                .await?;

            let status = response.status();
            let text = response.text().await?;
            ensure!(status.is_success(), "{status}: {text}");
            Ok(1)
        })
    }
}

fn body(prompt: &str) -> String {
    let message = json!({ "role": "user", "content": prompt });
    json!({ "model": MODEL, "temperature": 0, "messages": [message] }).to_string()
}

fn free_address() -> anyhow::Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}
