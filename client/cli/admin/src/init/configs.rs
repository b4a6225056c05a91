//! The text of the configuration files, and the directories of those who work with a cluster.

use anyhow::ensure;
use serde_json::json;

use super::credentials::{CA, METRICS_TOKEN};
use super::plan::{BackupMode, Host, OPERATORS, Plan, Platform, Role, Tenant};
use super::tree::FileTree;
use crate::service_list::{self, Service};

pub(super) const POLICY: &str = "operator/policy";
pub(super) const OPERATOR_CLIENT: &str = "operator/client.toml";
/// The files with which an anchor makes the backup.
pub(super) const BACKUP_CLIENT: &str = "backup-client.toml";
pub(super) const BACKUP_TOKEN: &str = "backup.token";
const TENANT_POLICY: &str = "tenant/policy";
pub(super) const CLIENT_PORT: u16 = 7401;
const PEER_PORT: u16 = 7402;
const HTTP_PORT: u16 = 7403;
const ANCHOR_PORT: u16 = 7390;
const INDEX_PORT: u16 = 7392;
const BACKUP_PORT: u16 = 7393;
const GATEWAY_PORT: u16 = 7480;
const CONSOLE_PORT: u16 = 7490;

/// Reads the trust policy, which exists once the cluster is initialized.
pub(super) fn read_policy(tree: &FileTree<'_>, plan: &Plan) -> anyhow::Result<Option<String>> {
    if !tree.has(POLICY)? {
        // Without it, the chart's values would turn the services off.
        ensure!(
            !tree.written.digests.contains_key(TENANT_POLICY),
            "`{}` is missing: bring it back, or write it again with `candor cluster policy`",
            tree.path(POLICY).display()
        );
        return Ok(None);
    }

    let text = tree.text(POLICY)?;
    let origin = plan.origin.as_str();
    let has_keys = |line: &str| line.split_whitespace().take(2).eq(["keyset", origin]);
    ensure!(
        text.lines().any(has_keys),
        "`{}` is not a trust policy for `{origin}`: write it again with `candor cluster policy`",
        tree.path(POLICY).display()
    );
    Ok(Some(text.to_string()))
}

/// Writes the operator's and the officers' client configurations, and copies of the CA certificate.
pub(super) fn write_for_people(
    tree: &mut FileTree<'_>,
    plan: &Plan,
    policy: Option<&str>,
    services: &[Service],
) -> anyhow::Result<()> {
    for directory in ["operator", "monitoring"] {
        tree.copy(CA, &format!("{directory}/ca.crt"))?;
    }

    let operator = client(plan, OPERATORS, "operator.token", "checkpoint.note");
    tree.put(OPERATOR_CLIENT, operator)?;
    let services = service_list::to_text(services)?;
    tree.put(&format!("operator/{}", service_list::FILE), services)?;

    for tenant in plan.tenants() {
        tree.copy(CA, &tenant.file("ca.crt"))?;
        tree.copy(CA, &format!("{}/ca.crt", tenant.applications_directory))?;
        let officer = client(plan, tenant.name, "token", "checkpoint.note");
        tree.put(&tenant.file("client.toml"), officer)?;
        if let Some(policy) = policy {
            tree.put(&tenant.file("policy"), policy)?;
        }
    }
    Ok(())
}

/// Returns what `candor doctor` checks beside the nodes. With `has_trail`, the ledger shows who reads it.
pub(super) fn services(plan: &Plan, has_trail: bool) -> Vec<Service> {
    let mut services = Vec::new();
    for host in &plan.hosts {
        for &role in &host.roles {
            let mut service = Service::new(role.name(), &host.name);
            let url = |port, path| Some(format!("https://{}{path}", host.address(port)));
            let is_chart = plan.platform == Platform::Kubernetes;
            match role {
                Role::Gateway => service.url = url(GATEWAY_PORT, "/readyz"),
                Role::Console => service.url = url(CONSOLE_PORT, "/readyz"),
                Role::Anchor if !is_chart => service.url = url(ANCHOR_PORT, "/livez"),
                Role::Backup if plan.listens(role) => {
                    let address = backup_address(plan, host);
                    service.url = Some(format!("https://{address}/health/backup"));
                    service.token_file = Some(format!("../{METRICS_TOKEN}").into());
                }
                Role::Backup if plan.backup_mode == BackupMode::Continuous => {}
                Role::Feed => service.actor = has_trail.then(|| role.name().to_owned()),
                // The doctor learns of these from the nodes.
                Role::Node | Role::Anchor | Role::Backup => continue,
            }
            services.push(service);
        }
    }
    services
}

/// Returns the address of the process that makes a host's continuous backup.
fn backup_address(plan: &Plan, host: &Host) -> String {
    match plan.hosts_with(Role::Anchor).next() {
        // compose.yaml mounts the backup's files in the anchor's container.
        Some(anchor) if plan.platform == Platform::Compose => anchor.address(ANCHOR_PORT),
        _ if plan.anchor_backs_up(host) => host.address(ANCHOR_PORT),
        _ => host.address(BACKUP_PORT),
    }
}

/// Returns a `client.toml`. Only the clients of the deployment's tenants have a key.
pub(super) fn client(plan: &Plan, tenant: &str, token: &str, checkpoint: &str) -> String {
    let url = |host: &Host, port| format!("https://{}", host.address(port));
    let endpoints = plan
        .hosts_with(Role::Node)
        .map(|host| url(host, CLIENT_PORT));
    let mut lines = Vec::new();

    // JSON's strings and lists are also TOML's.
    let mut set = |key: &str, value| lines.push(format!("{key} = {value}\n"));
    set("endpoints", json!(endpoints.collect::<Vec<_>>()));
    set("tenant", json!(tenant));
    set("token_file", json!(token));
    set("policy_file", json!("policy"));
    set("ca_file", json!("ca.crt"));
    set("checkpoint_file", json!(checkpoint));

    if let Some(tenant) = plan.tenants().find(|other| other.name == tenant) {
        set("tenant_key_file", json!("tenant.key"));
        set("permanent_fields", json!(tenant.permanent_fields));
        if plan.has_rules_6 {
            set("output_keys", json!(true));
            set("keep_person_ids", json!(true));
            set("keep_digests", json!(true));
        }
        if plan.has_settings_0_6 {
            set("keep_answers", json!(true));
            set("join_chats", json!(true));
        }
        if let Some(anchor) = plan.hosts_with(Role::Anchor).next() {
            set("index", json!(url(anchor, INDEX_PORT)));
        }
    }
    lines.concat()
}

/// Returns a `node.toml`.
pub(super) fn node(plan: &Plan, host: &Host, id: u64) -> String {
    // Under Compose the volume may hold keys from a rotation, which only a copying node uses.
    let (folder, copy) = match plan.platform {
        Platform::Systemd => ("/var/lib/candor", false),
        _ => ("/data/node", true),
    };
    let client = host.listen_address(CLIENT_PORT);
    let peer = host.listen_address(PEER_PORT);
    let http = host.listen_address(HTTP_PORT);
    let advertised_client = host.address(CLIENT_PORT);
    let advertised_peer = host.address(PEER_PORT);

    format!(
        r#"# `candor ops config example` explains every key.
[node]
id = {id}
folder = "{folder}"

[listen]
client = "{client}"
peer = "{peer}"
http = "{http}"

[advertise]
client = "{advertised_client}"
peer = "{advertised_peer}"

[tls]
certificate = "tls/node.crt"
key = "tls/node.key"
ca = "tls/ca.crt"
client_ca = "tls/client-ca.crt"

[keys]
tokens = "tokens"
log = "log.key"
copy = {copy}
"#
    )
}

/// The gateway's top-level setting for contents, which must precede its tables.
pub(super) const INGESTED_CONTENT: &str = "\
# Prompts and answers in telemetry are stored too, like those of the route below.
store_ingested_content = true
store_embeddings = false
";

/// Returns the gateway's top-level settings for contents and for the cache.
pub(super) fn gateway_settings(plan: &Plan) -> String {
    let mut settings = INGESTED_CONTENT.to_owned();
    if plan.has_rules_6 {
        settings += SETTINGS_0_5;
    }
    if plan.has_settings_0_6 {
        settings += SETTINGS_0_6;
    }
    settings
}

const SETTINGS_0_5: &str = r#"# Calls that differ only in a session ID share cached answers. An upstream that remembers sessions needs "separate".
cache_sessions = "shared"
# A call's record has its numeric parameters, such as the temperature.
record_parameters = true
# A shipped log line with a model and its usage, but no result, is a call.
ingest_lines_as_calls = true
"#;

const SETTINGS_0_6: &str = "\
# Structured output through a forced tool is cached, and so is a label that `max_tokens` ended.
cache_classifiers = true
# Records that the JSON API journals get a running number, so that a lost one shows.
number_records = true
";

const STORED_CONTENT: &str = "\
# Prompts and answers are stored, encrypted and erasable. With `false`, only their digests are recorded.
store_content = true
";

/// Returns a `gateway.toml` as the releases wrote it whose gateways stored no contents.
pub(super) fn without_contents(gateway: &str) -> String {
    gateway
        .replace(&format!("{INGESTED_CONTENT}\n"), "")
        .replace(STORED_CONTENT, "")
}

/// Returns a `gateway.toml`.
pub(super) fn gateway(plan: &Plan, host: &Host, has_upstream_key: bool) -> String {
    let listen = host.listen_address(GATEWAY_PORT);
    let settings = gateway_settings(plan);
    let routes = gateway_routes(&plan.tenant_of(host), has_upstream_key);
    format!(
        r#"# `candor gateway example` explains every key.
listen = "{listen}"
client = "client.toml"
folder = "/var/lib/candor-gateway/journal"

{settings}
[tls]
certificate = "tls.crt"
key = "tls.key"

{routes}"#
    )
}

/// Returns the gateway's `[auth]` and `[[routes]]`.
pub(super) fn gateway_routes(tenant: &Tenant<'_>, has_upstream_key: bool) -> String {
    // The pattern admits later tokens from `candor token create` without a new configuration.
    let callers = tenant.applications.iter().map(String::as_str);
    let callers = json!(callers.chain(["app-*"]).collect::<Vec<_>>());
    let upstream = json!(tenant.upstream);
    let key = if has_upstream_key {
        "key_file = \"upstream.key\"\n"
    } else {
        ""
    };
    format!(
        r#"[auth]
callers = {callers}

[[routes]]
name = "default"
upstream = {upstream}
{STORED_CONTENT}{key}"#
    )
}

/// Returns an `anchor.toml`.
pub(super) fn anchor(plan: &Plan, host: &Host) -> String {
    let listen = host.listen_address(ANCHOR_PORT);
    let index = host.listen_address(INDEX_PORT);
    let name = &host.name;
    let daily = daily_section(plan, "/var/lib/candor-anchor/anchors");
    let backup = if plan.anchor_backs_up(host) {
        let table = backup_section(plan, "/var/lib/candor-anchor/backup");
        format!("\n{table}client = \"{BACKUP_CLIENT}\"\n")
    } else {
        String::new()
    };
    format!(
        r#"# `candor ops anchor example` shows how to add witnesses and time stamps.
client = "client.toml"
state = "/var/lib/candor-anchor"
listen = "{listen}"
metrics_token_file = "prometheus.token"

[tls]
certificate = "tls.crt"
key = "tls.key"

{daily}
[index]
listen = "{index}"
host = "{name}"
ca_file = "ca.crt"
certificate_file = "tls.crt"
key_file = "tls.key"
{backup}"#
    )
}

/// Returns the `backup.toml` of a continuous backup that has a process of its own.
pub(super) fn backup(plan: &Plan, host: &Host) -> String {
    let listen = host.listen_address(BACKUP_PORT);
    let table = backup_section(plan, "/var/lib/candor-backup/backup");
    format!(
        r#"# `candor ops anchor example` explains every key.
client = "client.toml"
state = "/var/lib/candor-backup"
listen = "{listen}"
metrics_token_file = "prometheus.token"

[tls]
certificate = "tls.crt"
key = "tls.key"

{table}"#
    )
}

fn backup_section(plan: &Plan, default: &str) -> String {
    let to = json!(plan.backup_to.as_deref().unwrap_or(default));
    format!("[backup]\nto = {to}\n")
}

/// Returns the anchor's `[daily]`.
pub(super) fn daily_section(plan: &Plan, default: &str) -> String {
    let to = json!(plan.anchors_to.as_deref().unwrap_or(default));
    format!("[daily]\nto = {to}\n")
}

/// Returns the variables that a role's unit reads, if it needs any.
pub(super) fn environment(plan: &Plan, host: &Host, role: Role) -> Option<String> {
    match role {
        Role::Console => Some(format!(
            "OPTIONS=--listen {} --tls-certificate /etc/candor/console/tls.crt \
             --tls-key /etc/candor/console/tls.key\n",
            host.listen_address(CONSOLE_PORT)
        )),
        Role::Backup if !plan.listens(role) => {
            plan.backup_to.as_ref().map(|to| format!("LOCATION={to}\n"))
        }
        Role::Feed => plan
            .feed_to
            .as_ref()
            .map(|url| format!("DESTINATION=--otlp {url}\n")),
        Role::Node | Role::Gateway | Role::Anchor | Role::Backup => None,
    }
}
