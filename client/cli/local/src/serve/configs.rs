//! Writes the configurations of a ledger's directory. They are those of a cluster, and the owner's
//! edits stay: a start changes only the addresses, and only if one of them is taken.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;

use anyhow::{Context as _, anyhow};
use candor_admin::files::{
    AnchorFile, ClientFile, GatewayFile, Index, NodeAddresses, NodeFile, NodeIdentity, NodeKeys,
    Tls,
};
use candor_client::Connection;
use candor_client::internal::is_retired_key;
use candor_ledger::entry::reserved;
use candor_services::files::read_text;
use candor_storage::file;
use toml_edit::{Array, DocumentMut, Item, TomlError, Value};

use super::layout::{
    ADMINISTRATOR_CLIENT, ADMINISTRATOR_TOKEN, ANCHOR_CLIENT, ANCHOR_CONFIG, ANCHOR_TOKEN, CA,
    CERTIFICATE, CERTIFICATE_KEY, CLIENT_CONFIG, CLIENT_TOKEN, DATA, GATEWAY_CLIENT,
    GATEWAY_CONFIG, GATEWAY_TOKEN, LOG_KEY, NODE_CONFIG, NODE_DATA, OPERATOR_CLIENT,
    OPERATOR_TOKEN, OPERATORS, TENANT, TENANT_KEY, TOKENS,
};
use crate::nodes::ports;

/// The node's client, peer and HTTP addresses, and that of the index.
type Addresses = [SocketAddr; 4];

/// The defaults that the files of earlier releases spell out, and that are no edits.
const STATED_DEFAULTS: &str = "
cache_sessions = 'shared'
check_host = true
keep_answers = true
keep_person_ids = true
store_embeddings = false
store_ingested_content = true
";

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
        let mut config = ConfigFile(client_template(tenant, token).to_text().parse()?);
        config.set("index", format!("https://{index}"));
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
        (GATEWAY_CONFIG, gateway_template() + STATED_DEFAULTS),
        (ANCHOR_CONFIG, anchor_template()),
        (CLIENT_CONFIG, owner_template() + STATED_DEFAULTS),
    ] {
        let original = flatten("", toml::from_str(&template)?);
        let mut settings = flatten("", toml::from_str(&read_text(&directory.join(name))?)?);
        settings.retain(|setting| {
            let (key, _) = setting;
            !original.contains(setting) && !MANAGED.contains(&key.as_str()) && !is_retired_key(key)
        });
        if !settings.is_empty() {
            edited.push((name, settings.into_iter().map(|(key, _)| key).collect()));
        }
    }
    Ok(edited)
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

/// Each start fills in the addresses of these templates.
fn client_template(tenant: &str, token: &str) -> ClientFile {
    ClientFile {
        index: Some(String::new()),
        ca_file: Some(CA.into()),
        misbehaviour_dir: Some(".".into()),
        ..ClientFile::new(Vec::new(), tenant, token)
    }
}

fn owner_template() -> String {
    let file = ClientFile {
        tenant_key_file: Some(TENANT_KEY.into()),
        ..client_template(TENANT, CLIENT_TOKEN)
    };
    file.to_text()
}

fn node_template() -> String {
    let file = NodeFile {
        node: NodeIdentity {
            id: 1,
            folder: NODE_DATA.into(),
        },
        listen: NodeAddresses {
            http: Some(String::new()),
            ..NodeAddresses::default()
        },
        advertise: None,
        tls: Some(Tls {
            ca: Some(CA.into()),
            ..Tls::new(CERTIFICATE, CERTIFICATE_KEY)
        }),
        keys: NodeKeys {
            tokens: TOKENS.into(),
            log: Some(LOG_KEY.into()),
            copy: Some(false),
        },
    };
    file.to_text()
}

fn gateway_template() -> String {
    let file = GatewayFile {
        client: Some(GATEWAY_CLIENT.into()),
        folder: Some(format!("{DATA}/gateway")),
        ..GatewayFile::default()
    };
    file.to_text()
}

fn anchor_template() -> String {
    let file = AnchorFile {
        client: Some(ANCHOR_CLIENT.into()),
        state: Some(format!("{DATA}/anchor")),
        index: Some(Index {
            listen: String::new(),
            host: Some(Ipv4Addr::LOCALHOST.to_string()),
            ca_file: Some(CA.into()),
            certificate_file: Some(CERTIFICATE.into()),
            key_file: Some(CERTIFICATE_KEY.into()),
        }),
        ..AnchorFile::default()
    };
    file.to_text()
}
