//! The lost site: all nodes and their disks vanish under load, and `docs/operate/recovery.md` brings
//! the ledger back. It needs `candor-console` beside `candor`.
#![cfg(feature = "outside-programs")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use candor_ledger::time::Micros;
use candor_local::{Cluster, Setup};
use candor_node::api::principal::Right;
use serde_json::{Value, json};

use crate::backup::{refused, run, spawn, until, wait_for};
use crate::common::{KillOnDrop, candor, free_ports, log, output_text};

const MANUAL: &str = include_str!("../../../../../docs/operate/recovery.md");
const ERASE: &str = "--reason gdpr-17 --approver dpo --config client.toml";

/// The machine that survives: anchor, watcher, feed, console and two gateways.
struct Services {
    root: PathBuf,
    /// The watcher's port. Those of the gateways follow it.
    port: u16,
}

impl Services {
    fn configure(cluster: &Cluster) -> Self {
        let root = cluster.root();
        let port = free_ports(3) + 1;
        run(
            root,
            "ops anchor keygen --out head.key --config client.toml",
        );
        let keys = run(root, "audit watch --state watcher --init auditor.example/w");
        let key = keys.lines().find_map(|line| line.strip_prefix("checker "));
        let anchor = format!(
            "client = \"anchor-client.toml\"\nstate = \"anchor\"\n[index]\n\
             [backup]\nto = \"backup\"\nclient = \"backup.toml\"\n\
             [heads]\nkey = \"head.key\"\ninterval = \"1s\"\n[[heads.witness]]\nname = \"watcher\"\n\
             url = \"http://127.0.0.1:{port}\"\nkey = \"{}\"\nchecker = true\n",
            key.unwrap()
        );
        fs::write(root.join("anchor.toml"), anchor).unwrap();
        let policy = run(
            root,
            "ops anchor policy --config anchor.toml --trust policy",
        );
        fs::write(root.join("auditor.policy"), policy).unwrap();

        let root = root.to_owned();
        Self { root, port }
    }

    /// Gives every client these nodes, and starts the processes. The anchor is the last.
    fn start(&self, cluster: &Cluster, nodes: [u64; 3]) -> Vec<KillOnDrop> {
        let root = &self.root;
        let endpoints = nodes.map(|node| format!("http://{}", cluster.client_address(node)));
        for (name, tenant, actor) in [
            ("client", "acme", "service-a"),
            ("gateway-1", "acme", "service-b"),
            ("gateway-2", "acme", "service-b"),
            ("console", "acme", "auditor"),
            ("feed", "ops", "operator"),
            ("backup", "ops", "backup"),
            ("anchor-client", "_anchor", "anchor"),
        ] {
            let config = format!(
                "endpoints = {endpoints:?}\ntenant = \"{tenant}\"\ntoken_file = \"{actor}.token\"\n\
                 policy_file = \"policy\"\ncheckpoint_file = \"{name}.note\"\n"
            );
            fs::write(root.join(format!("{name}.toml")), config).unwrap();
        }

        let watch = format!(
            "audit watch {} --state watcher --trust auditor.policy --token-file operator.token \
             --listen 127.0.0.1:{} --interval 1s",
            endpoints.join(" ").replace("http:", "grpc:"),
            self.port
        );
        let feed = "ops feed --cursor cursor --out ledger.jsonl --config feed.toml";
        let mut console = self.console("serve --listen 127.0.0.1:0");
        console
            .stdout(Stdio::null())
            .stderr(log(root, "console.log"));
        vec![
            spawn(candor(root), &watch),
            spawn(candor(root), feed),
            KillOnDrop(console.spawn().unwrap()),
            self.gateway(1),
            self.gateway(2),
            spawn(candor(root), "ops anchor --config anchor.toml"),
        ]
    }

    /// Nothing listens at its upstream. A call that fails is recorded too.
    fn gateway(&self, number: u16) -> KillOnDrop {
        let mut command = candor(&self.root);
        command.env("CANDOR_CONFIG", format!("gateway-{number}.toml"));
        let arguments = format!(
            "gateway --upstream http://127.0.0.1:1/v1 --store-content --folder journal-{number} \
             --listen 127.0.0.1:{}",
            self.port + number
        );
        spawn(command, &arguments)
    }

    fn console(&self, arguments: &str) -> Command {
        let program = Path::new(env!("CARGO_BIN_EXE_candor")).with_file_name("candor-console");
        let mut command = Command::new(program);
        command.current_dir(&self.root);
        command.args(["--config", "console.toml", "--entries", "64"]);
        command.args(arguments.split(' '));
        command
    }

    fn ask_console(&self, arguments: &str) -> String {
        let output = self.console(arguments).output().unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
        output_text(&output)
    }

    /// Calls both gateways until the result is set.
    fn load(&self) -> Arc<AtomicBool> {
        let stop = Arc::new(AtomicBool::new(false));
        for port in [self.port + 1, self.port + 2] {
            let stop = Arc::clone(&stop);
            tokio::spawn(async move {
                let http = candor_runtime::client::builder().build().unwrap();
                let url = format!("http://127.0.0.1:{port}/v1/chat/completions");
                let call = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}]});
                while !stop.load(Ordering::Relaxed) {
                    drop(http.post(&url).body(call.to_string()).send().await);
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            });
        }
        stop
    }

    /// Records a decision whose content is `secret of ID`, and saves evidence of it.
    fn record(&self, id: &str, flags: &str) {
        fs::write(self.root.join("note"), format!("secret of {id}")).unwrap();
        let fields = "--field model=m --field prediction=p --content note=note";
        run(
            &self.root,
            &format!("record add {id} {fields} --config client.toml"),
        );
        self.save_evidence(id, &format!("{id}.json"), flags);
    }

    fn save_evidence(&self, id: &str, file: &str, flags: &str) {
        let command = format!("evidence decision:{id} --out {file} --config client.toml{flags}");
        run(&self.root, &command);
    }

    fn json(&self, arguments: &str) -> Value {
        let mut command = candor(&self.root);
        let output = command
            .args(arguments.split(' '))
            .args(["--output", "json"]);
        let output = output.output().unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn fed(&self) -> usize {
        let feed = fs::read_to_string(self.root.join("ledger.jsonl"));
        feed.unwrap_or_default().lines().count()
    }
}

/// Erases, revokes and holds, and loses the site. Returns the time at which the backup ended.
fn work_and_lose(cluster: &mut Cluster, services: &Services) -> Micros {
    let root = &services.root;
    let mut processes = services.start(cluster, [1, 2, 3]);
    let stop = services.load();
    for id in ["erased", "held"] {
        services.record(id, "");
    }
    run(root, &format!("erase erased {ERASE}"));
    run(
        root,
        "cluster --config client.toml revoke-token --actor service-g",
    );
    let hold = "--kind hold --field action=set --field approver=legal";
    run(
        root,
        &format!("record add held {hold} --config client.toml"),
    );

    // A witness gets only what the backup holds. A file's checkpoint may be later than its entries,
    // so a further record shows that the backup has that too.
    services.record("witnessed", " --wait-for-witness=10m");
    services.record("later", " --wait-for-witness=10m");
    drop(processes.pop());
    let lost_at = candor_runtime::now();

    // Everybody else sees more than the backup has, as in the seconds before a real loss.
    let fed = services.fed();
    let import = (0..64).map(|row| format!("{{\"id\": \"lost-{row}\", \"model\": \"m\"}}\n"));
    fs::write(root.join("lost.jsonl"), import.collect::<String>()).unwrap();
    run(root, "record import lost.jsonl --config client.toml");
    run(
        root,
        "evidence renew witnessed.json --out late.json --config client.toml",
    );
    services.ask_console("follow --once");
    let watched = || fs::read(root.join("watcher/checkpoint")).unwrap();
    let before = watched();
    wait_for("the followers", || {
        services.fed() > fed + 64 && watched() != before
    });

    cluster.kill_all().unwrap();
    for node in 1..=3 {
        cluster.wipe(node).unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    lost_at
}

/// Follows the manual. Returns the time up to which the ledger is back.
async fn recover(cluster: &mut Cluster, services: &Services) -> Micros {
    let root = &services.root;
    let [first, ..] = [4, 5, 6].map(|_| cluster.create_node().unwrap());
    for words in [
        "backup restore --from",
        "--node-config",
        "cluster recover --trust",
    ] {
        assert!(MANUAL.contains(words), "{words}");
    }

    let restore = "backup restore --from backup --trust policy --node-config";
    let restored = services.json(&format!("{restore} node-{first}.toml"));
    assert_eq!(restored["lost_values"], 0);
    let mut nodes = String::new();
    for node in 4..=6 {
        cluster.start(node).await.unwrap();
        nodes = format!("{nodes} --node {}", cluster.client_address(node));
    }

    let operator = format!("cluster --token-file operator.token --timeout 3m{nodes}");
    let recovered = services.json(&format!("{operator} recover --trust policy"));
    assert_eq!(recovered["voters"], json!([4, 5, 6]));

    // The auditor does this.
    let update = format!("{operator} policy --trust auditor.policy --out auditor.policy");
    let id = recovered["recovery"].as_str().unwrap();
    assert!(refused(root, &update).contains(id));
    let other = refused(
        root,
        &format!("{update} --accept-recovery {}", "0".repeat(32)),
    );
    assert!(other.contains("has no recovery"), "{other}");
    run(root, &format!("{update} --accept-recovery {id}"));

    Micros::parse(restored["sealed"].as_str().unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn a_lost_site_keeps_its_erasures_revocations_holds_witness_and_evidence() {
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor"))
        .principal("ops", "backup", &[Right::Backup])
        .principal("_anchor", "anchor", &[Right::Anchor, Right::AuditAll])
        // The restored node then seals before it changes the members, as after a long outage.
        .sections("[sealing]\nmax_silence_ms = 2000\n");
    let mut cluster = setup.bootstrap().await.unwrap();
    let services = Services::configure(&cluster);
    let root = &services.root;

    let lost_at = work_and_lose(&mut cluster, &services);
    let restored_until = recover(&mut cluster, &services).await;
    let lost_ms = lost_at
        .as_millis()
        .saturating_sub(restored_until.as_millis());
    eprintln!("lost the last {lost_ms} ms of records");

    // Every process starts with the files that it had.
    let _processes = services.start(&cluster, [4, 5, 6]);
    let show = |id| {
        run(
            root,
            &format!("record show {id} --contents --config client.toml"),
        )
    };
    assert!(show("witnessed").contains("secret of witnessed"));
    assert!(!show("erased").contains("secret of"));
    assert!(refused(root, &format!("erase held {ERASE}")).contains("hold"));
    let whoami = "token whoami --config client.toml --token-file";
    run(root, &format!("{whoami} service-b.token"));
    refused(root, &format!("{whoami} service-g.token"));

    services.record("new", " --wait-for-witness=10m");
    run(
        root,
        "evidence renew late.json --out renewed.json --config client.toml",
    );
    for file in ["witnessed", "renewed", "new"] {
        let verdict = run(root, &format!("verify {file}.json --trust auditor.policy"));
        assert!(
            verdict.contains("checked in full by watcher"),
            "{file}: {verdict}"
        );
    }

    let stop = services.load();
    let calls = "record find --kind inference --config client.toml --output json";
    let before = run(root, calls);
    wait_for("a recorded call", || run(root, calls) != before);
    stop.store(true, Ordering::Relaxed);

    // The feed has gone back, and starts a new file.
    wait_for("the feed", || {
        let feed = fs::read_to_string(root.join("ledger.jsonl")).unwrap_or_default();
        feed.contains("decision:new")
    });
    wait_for("a verification that no generation overtakes", || {
        let arguments = "backup verify backup --trust policy".split(' ');
        let output = candor(root).args(arguments).output().unwrap();
        let text = output_text(&output);
        assert!(
            output.status.success() || text.contains("verify it again"),
            "{text}"
        );
        output.status.success()
    });
    services.ask_console("report --case new --out report.html");
    let report = fs::read_to_string(root.join("report.html")).unwrap();
    assert!(report.contains("restored from a backup"));
    let node = cluster.client_address(5);
    let audit = format!("audit ledger grpc://{node} --trust policy --token-file operator.token");
    until(root, &audit, "restored from a backup");
}
