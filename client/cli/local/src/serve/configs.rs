//! Writes the configurations of a ledger's directory. They are those of a cluster, and the owner's
//! edits stay: a start changes only the addresses, and only if one of them is taken.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context as _, anyhow};
use candor_client::Connection;
use candor_ledger::entry::reserved;
use candor_services::files::read_text;
use candor_storage::file;
use toml_edit::{Array, DocumentMut, Item, TomlError, Value};

use super::layout::{
    ADMINISTRATOR_CLIENT, ADMINISTRATOR_TOKEN, ANCHOR_CLIENT, ANCHOR_CONFIG, ANCHOR_TOKEN, CA,
    CERTIFICATE, CERTIFICATE_KEY, CLIENT_CONFIG, CLIENT_TOKEN, DATA, GATEWAY_CLIENT,
    GATEWAY_CONFIG, GATEWAY_TOKEN, LOG_KEY, NODE_CONFIG, NODE_DATA, OPERATOR_CLIENT,
    OPERATOR_TOKEN, OPERATORS, POLICY, TENANT, TENANT_KEY, TOKENS,
};
use crate::nodes::ports;

/// The node's client, peer and HTTP addresses, and that of the index.
type Addresses = [SocketAddr; 4];

pub(super) fn write() -> anyhow::Result<()> {
    let [client, peer, http, index] = match previous_addresses() {
        Some(addresses) if are_free(addresses) => addresses,
        _ => new_addresses()?,
    };
    let endpoints = Array::from_iter([format!("https://{client}")]);

    let mut node = ConfigFile::read_or(NODE_CONFIG, &node_template())?;
    node.set("listen.client", client.to_string());
    node.set("listen.peer", peer.to_string());
    node.set("listen.http", http.to_string());
    node.save(NODE_CONFIG)?;

    let mut anchor = ConfigFile::read_or(ANCHOR_CONFIG, &anchor_template())?;
    anchor.set("index.listen", index.to_string());
    anchor.save(ANCHOR_CONFIG)?;

    // Only the gateway reads this, so a mistake in it stops nothing else.
    if !Path::new(GATEWAY_CONFIG).exists() {
        file::replace(Path::new(GATEWAY_CONFIG), gateway_template())
            .with_context(|| format!("cannot write `{GATEWAY_CONFIG}`"))?;
    }

    let mut owner = ConfigFile::read_or(CLIENT_CONFIG, &owner_template())?;
    owner.set("endpoints", endpoints.clone());
    owner.set("index", format!("https://{index}"));
    owner.save(CLIENT_CONFIG)?;

    // These have the owner's keys and privacy settings, but write under their own names.
    let mut config = owner;
    for (name, token) in [
        (GATEWAY_CLIENT, GATEWAY_TOKEN),
        (ADMINISTRATOR_CLIENT, ADMINISTRATOR_TOKEN),
    ] {
        config.set("token_file", token);
        config.save(name)?;
    }

    for (name, tenant, token) in [
        (OPERATOR_CLIENT, OPERATORS, OPERATOR_TOKEN),
        (ANCHOR_CLIENT, reserved::TENANT, ANCHOR_TOKEN),
    ] {
        let mut config = ConfigFile(client_template(tenant, token).parse()?);
        config.set("endpoints", endpoints.clone());
        config.save(name)?;
    }
    Ok(())
}

/// Makes a restored directory use its own `data`. The original may still use another place.
pub(super) fn keep_data_inside(directory: &Path) -> anyhow::Result<()> {
    for (name, key, folder) in [
        (NODE_CONFIG, "node.folder", "node"),
        (GATEWAY_CONFIG, "folder", "gateway"),
        (ANCHOR_CONFIG, "state", "anchor"),
    ] {
        edit(&directory.join(name), key, format!("{DATA}/{folder}"))?;
    }

    // A variable would lead the recovery to the original.
    let folder = candor_node::process::Settings::read(&directory.join(NODE_CONFIG))?.folder;
    anyhow::ensure!(
        folder == directory.join(NODE_DATA),
        "`node.folder` is set to `{}`",
        folder.display()
    );
    Ok(())
}

pub(super) fn set_node_id(config: &Path, id: u64) -> anyhow::Result<()> {
    edit(config, "node.id", i64::try_from(id)?)
}

fn edit(path: &Path, key: &str, value: impl Into<Value>) -> anyhow::Result<()> {
    let mut config = ConfigFile::read(path)?;
    config.set(key, value);
    config.save(path)
}

/// Returns the keys that the owner has added or changed, for each file that has any. Their values
/// may be secret.
pub(super) fn edited_keys(directory: &Path) -> anyhow::Result<Vec<(&'static str, Vec<String>)>> {
    // The server or a deployment chooses these, or takes them over.
    const MANAGED: [&str; 10] = [
        "endpoints",
        "index",
        "index.listen",
        "keys.log",
        "listen.client",
        "listen.http",
        "listen.peer",
        "node.id",
        "permanent_fields",
        "tenant_key_file",
    ];

    let mut edited = Vec::new();
    for (name, template) in [
        (NODE_CONFIG, node_template()),
        (GATEWAY_CONFIG, gateway_template()),
        (ANCHOR_CONFIG, anchor_template()),
        (CLIENT_CONFIG, owner_template()),
    ] {
        let original = flatten("", toml::from_str(&template)?);
        let mut settings = flatten("", toml::from_str(&read_text(&directory.join(name))?)?);
        settings.retain(|setting| {
            !original.contains(setting) && !MANAGED.contains(&setting.0.as_str())
        });
        if !settings.is_empty() {
            edited.push((name, settings.into_iter().map(|(key, _)| key).collect()));
        }
    }
    Ok(edited)
}

/// Returns the settings that a new deployment turns on, and that this directory does not have.
pub(super) fn lacking_keys(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut lacking = Vec::new();
    for (name, template) in [
        (GATEWAY_CONFIG, gateway_template()),
        (CLIENT_CONFIG, owner_template()),
    ] {
        let generated: toml::Table = toml::from_str(&template)?;
        let own: toml::Table = toml::from_str(&read_text(&directory.join(name))?)?;
        let keys = generated.into_iter().map(|(key, _)| key);
        // A deployment's gateway authenticates its callers instead.
        lacking.extend(keys.filter(|key| !own.contains_key(key) && key != "check_host"));
    }
    Ok(lacking)
}

fn flatten(prefix: &str, table: toml::Table) -> Vec<(String, toml::Value)> {
    let mut settings = Vec::new();
    for (key, value) in table {
        match value {
            toml::Value::Table(inner) if !inner.is_empty() => {
                settings.extend(flatten(&format!("{prefix}{key}."), inner));
            }
            value => settings.push((format!("{prefix}{key}"), value)),
        }
    }
    settings
}

/// Returns `None` for an invalid file too, which its own reader then reports.
fn previous_addresses() -> Option<Addresses> {
    let node = read_text(Path::new(NODE_CONFIG)).ok()?;
    let listen = candor_node::config::Config::parse(&node).ok()?.listen;
    let index = Connection::read(Path::new(CLIENT_CONFIG)).ok()?.index?;
    let index = index.strip_prefix("https://")?.parse().ok()?;
    Some([listen.client, listen.peer, listen.http, index])
}

fn are_free(addresses: Addresses) -> bool {
    addresses.map(TcpListener::bind).iter().all(Result::is_ok)
}

fn new_addresses() -> anyhow::Result<Addresses> {
    let mut claims = Vec::new();
    let mut addresses = [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); 4];
    for address in &mut addresses {
        address.set_port(ports::claim(&mut claims)?);
    }
    Ok(addresses)
}

/// A TOML file whose comments survive a change.
struct ConfigFile(DocumentMut);

impl ConfigFile {
    fn read(path: &Path) -> anyhow::Result<Self> {
        // The error's own text quotes the line, which may hold a secret.
        let text = read_text(path)?;
        let document = text.parse().map_err(|error: TomlError| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.unwrap_or_default().matches('\n').count() + 1;
            anyhow!("`{}`, line {line}: {}", path.display(), error.message())
        });
        document.map(Self)
    }

    fn read_or(name: &str, template: &str) -> anyhow::Result<Self> {
        let path = Path::new(name);
        if path.exists() {
            return Self::read(path);
        }
        Ok(Self(template.parse()?))
    }

    /// Replaces the value of a key such as `listen.peer`, if the file has that key.
    fn set(&mut self, key: &str, value: impl Into<Value>) {
        let item = key.split('.').try_fold(self.0.as_item_mut(), |item, part| {
            item.as_table_like_mut()?.get_mut(part)
        });
        if let Some(stored) = item.and_then(Item::as_value_mut) {
            let decor = stored.decor().clone();
            *stored = value.into();
            *stored.decor_mut() = decor;
        }
    }

    fn save(&self, path: impl AsRef<Path>) -> anyhow::Result<()> {
        let path = path.as_ref();
        let text = self.0.to_string();
        if read_text(path).is_ok_and(|stored| stored == text) {
            return Ok(());
        }
        file::replace(path, text).with_context(|| format!("cannot write `{}`", path.display()))
    }
}

fn client_template(tenant: &str, token: &str) -> String {
    format!(
        r#"endpoints = []
tenant = "{tenant}"
token_file = "{token}"
policy_file = "{POLICY}"
ca_file = "{CA}"
misbehaviour_dir = "."
"#
    )
}

fn owner_template() -> String {
    let connection = client_template(TENANT, CLIENT_TOKEN);
    format!(
        r#"{connection}# Serves proofs of completeness.
index = ""
# Encrypts outputs and contents, and keys pseudonyms and hashes of prompts.
tenant_key_file = "{TENANT_KEY}"
# Custom record fields that are permanent. All others are erasable.
permanent_fields = []
# Each cached output has its own key, so that it can be proved and erased alone.
output_keys = true
# A cached call keeps its person's ID, encrypted and erasable, for `candor cache recipients`.
keep_person_ids = true
# A digest of your own, such as `input_hash`, can be read back from the erasable content.
keep_digests = true
# The record of a call to `get_or_compute` keeps its answer, as erasable content.
keep_answers = true
# A review or an outcome under the ID of a session or a call is stored in that chat.
join_chats = true
"#
    )
}

fn node_template() -> String {
    format!(
        r#"# `candor ops config example` explains every key.
[node]
id = 1
folder = "{DATA}/node"

# If one of these ports is taken, a start chooses others, and updates the other files.
[listen]
client = ""
peer = ""
http = ""

[tls]
certificate = "{CERTIFICATE}"
key = "{CERTIFICATE_KEY}"
ca = "{CA}"

[keys]
tokens = "{TOKENS}"
log = "{LOG_KEY}"
copy = false
"#
    )
}

fn gateway_template() -> String {
    format!(
        r#"# `candor gateway example` explains every key. The route of `--upstream` comes before any here.
client = "{GATEWAY_CLIENT}"
folder = "{DATA}/gateway"
check_host = true
store_ingested_content = true
store_embeddings = false
# Calls that differ only in a session ID share cached answers. An upstream that remembers sessions needs "separate".
cache_sessions = "shared"
# Structured output through a forced tool is cached, and so is a label that `max_tokens` ended.
cache_classifiers = true
# Records that the JSON API journals get a running number, so that a lost one shows.
number_records = true
# A call's record has its numeric parameters, such as the temperature.
record_parameters = true
# A shipped log line with a model and its usage, but no result, is a call.
ingest_lines_as_calls = true
"#
    )
}

fn anchor_template() -> String {
    format!(
        r#"# `candor ops anchor example` shows how to add witnesses and time stamps.
client = "{ANCHOR_CLIENT}"
state = "{DATA}/anchor"

[index]
listen = ""
host = "127.0.0.1"
ca_file = "{CA}"
certificate_file = "{CERTIFICATE}"
key_file = "{CERTIFICATE_KEY}"
"#
    )
}
