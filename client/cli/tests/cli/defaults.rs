//! Every way of setting Candor up gives the same settings.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use candor_client::{Client, Config, PrivacyPolicy, read_privacy_policy};
use candor_gateway::Settings;
use candor_local::WAIT_TIMEOUT;

use crate::common::{KillOnDrop, candor, free_ports, log, output_text};

const UPSTREAM: &str = "http://127.0.0.1:9/v1";

/// The keys of `client.toml` that say where things are, and not how a client behaves.
const PLACES: [&str; 10] = [
    "ca_file",
    "checkpoint_file",
    "endpoints",
    "index",
    "misbehaviour_dir",
    "policy_file",
    "tenant",
    "tenant_key_file",
    "token_file",
    "version",
];

/// The same for `gateway.toml` and its routes.
const GATEWAY_PLACES: [&str; 9] = [
    "auth", "client", "folder", "listen", "name", "routes", "tls", "upstream", "version",
];

#[test]
fn every_way_of_setting_up_has_the_defaults_of_an_absent_key_and_spells_none_out() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");

    let absent = format!("[[routes]]\nname = 'a'\nupstream = '{UPSTREAM}'");
    let absent = Settings::parse(&absent).unwrap().behaviour();
    for safe in [
        "store_content: Some(true)",
        "store_ingested_content: Some(true)",
        "store_embeddings: false",
        "check_host: true",
        "cache: Off",
    ] {
        assert!(absent.contains(safe), "{safe}: {absent}");
    }

    // These build a route from their flags, so each is asked what it runs with.
    let base_port = free_ports(82);
    let mut servers = Vec::new();
    for command in [
        format!("dev --no-demo --no-anchor --nodes 1 --base-port {base_port} --gateway"),
        "serve ledger --listen 127.0.0.1:0".to_owned(),
        "gateway --listen 127.0.0.1:0".to_owned(),
    ] {
        let (server, behaviour) = start(folder, &format!("{command} --upstream {UPSTREAM}"));
        assert_eq!(behaviour, absent, "{command}");
        servers.push(server);
    }

    for line in [
        "ops tenant create globex --config ledger",
        "token create --tenant globex --actor app --tenant-key globex.key --out app --config ledger/operator.toml",
        "token create --tenant default --actor own --out own --config ledger/operator.toml",
        "ops init --folder systemd --origin a.example/a --tenant acme --services ai n1 n2 n3",
        "ops init --folder compose --platform compose --origin a.example/a --tenant acme --gateway gateway n1 n2 n3",
    ] {
        run(folder, line);
    }

    let clients = [
        ".candor-dev/client.toml",
        "app/client.toml",
        "compose/hosts/gateway/gateway/client.toml",
        "ledger/.gateway-client.toml",
        "ledger/administrator.toml",
        "ledger/client.toml",
        "own/client.toml",
        "systemd/hosts/ai/console/client.toml",
        "systemd/hosts/ai/gateway/client.toml",
        "systemd/tenant/client.toml",
    ];
    let mut clients = Vec::from(clients.map(|name| folder.join(name)));
    clients.push(repository.join("deploy/local/client.toml"));

    fs::write(folder.join("example.toml"), run(folder, "gateway example")).unwrap();
    let gateways = ["example.toml", "systemd/hosts/ai/gateway/gateway.toml"];
    let mut gateways = Vec::from(gateways.map(|name| folder.join(name)));
    gateways.push(repository.join("deploy/docker/gateway.toml"));

    #[cfg(feature = "outside-programs")]
    if !crate::common::is_waived("helm") {
        render_chart(folder, &repository);
        clients.push(folder.join("chart/client.toml"));
        gateways.push(folder.join("chart/gateway.toml"));
    }

    let built = built_policy(&folder.join("app/client.toml"));
    assert!(built.keeps_answers() && built.keeps_person_ids());
    assert_eq!(built, PrivacyPolicy::strict(&[]));
    for file in &clients {
        let keys = check_keys(file, &PLACES);
        assert!(keys.contains_key("tenant_key_file"), "{}", file.display());
        assert_eq!(read_privacy_policy(file).unwrap(), built);
    }

    check_keys(&folder.join("ledger/gateway.toml"), &GATEWAY_PLACES);
    for file in &gateways {
        check_keys(file, &GATEWAY_PLACES);
        let settings = Settings::parse(&fs::read_to_string(file).unwrap()).unwrap();
        assert_eq!(settings.behaviour(), absent, "{}", file.display());
    }
}

/// Asserts that a file has only these keys, and the one that programs with other defaults refuse.
fn check_keys(file: &Path, allowed: &[&str]) -> toml::Table {
    let table: toml::Table = fs::read_to_string(file).unwrap().parse().unwrap();
    let routes = table.get("routes").and_then(toml::Value::as_array);
    let routes = routes
        .into_iter()
        .flatten()
        .filter_map(toml::Value::as_table);

    let name = file.display();
    for key in routes.chain([&table]).flat_map(toml::Table::keys) {
        assert!(allowed.contains(&key.as_str()), "{name} has `{key}`");
    }
    assert!(table.contains_key("version"), "{name}");
    table
}

/// Returns the policy of a client that is built in code.
#[tokio::main]
async fn built_policy(config: &Path) -> PrivacyPolicy {
    let builder = Client::builder()
        .address("candor://127.0.0.1:9")
        .tenant("acme");
    let policy = Config::read(config).unwrap().policy;
    builder
        .policy(policy)
        .build()
        .unwrap()
        .privacy_policy()
        .clone()
}

/// Starts a command that runs a gateway, and returns the settings that this logs.
fn start(folder: &Path, line: &str) -> (KillOnDrop, String) {
    let (name, _) = line.split_once(' ').unwrap();
    let name = format!("{name}.log");
    let mut command = candor(folder);
    command
        .args(line.split(' '))
        .env("RUST_LOG", "candor_gateway::gateway=debug")
        .stdout(log(folder, "out"))
        .stderr(log(folder, &name));
    let mut server = KillOnDrop(command.spawn().unwrap());

    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let logged = fs::read_to_string(folder.join(&name)).unwrap();
        let rest = logged.split_once("settings in force: ");
        if let Some((behaviour, _)) = rest.and_then(|(_, rest)| rest.split_once('\n')) {
            return (server, behaviour.to_owned());
        }

        let is_running = server.0.try_wait().unwrap().is_none();
        assert!(is_running && Instant::now() < deadline, "{line}: {logged}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn run(folder: &Path, line: &str) -> String {
    let output = candor(folder).args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {}", output_text(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Writes the gateway's files into `chart`, as Helm renders them from the values of `ops init`.
#[cfg(feature = "outside-programs")]
fn render_chart(folder: &Path, repository: &Path) {
    run(
        folder,
        "ops init --folder chart --platform kubernetes --origin a.example/a --tenant acme",
    );
    fs::write(folder.join("chart/operator/policy"), "keyset a.example/a\n").unwrap();
    run(folder, "ops init --folder chart");

    let output = std::process::Command::new("helm")
        .args(["template", "candor", "--show-only=templates/gateway.yaml"])
        .arg(repository.join("deploy/helm/candor"))
        .args([
            "--kube-version=1.28.0",
            "--values=chart/kubernetes/values.json",
        ])
        .current_dir(folder)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", output_text(&output));

    let yaml = String::from_utf8(output.stdout).unwrap();
    for name in ["client.toml", "gateway.toml"] {
        let start = format!("  {name}: |");
        let lines = yaml.lines().skip_while(|line| !line.starts_with(&start));
        let block = lines
            .skip(1)
            .take_while(|line| line.trim().is_empty() || line.starts_with("    "));
        fs::write(
            folder.join("chart").join(name),
            block.collect::<Vec<_>>().join("\n"),
        )
        .unwrap();
    }
}
