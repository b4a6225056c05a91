//! Hands a directory's ledger over to a deployment of `candor ops init`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use candor_admin::init::ExistingLedger;
use candor_client::internal::{DirectoryLock, LedgerDirectory};
use candor_client::{Client, Connection};
use candor_gateway::Journal;
use candor_services::files::read_text;
use candor_storage::file;

use super::{backup_location, configs, gateway, layout, locks, original, paths};

/// A ledger that nobody can serve for as long as this process runs.
pub struct Handover {
    root: PathBuf,
}

impl Handover {
    /// Locks the directory, and describes its ledger.
    pub async fn begin(root: &Path) -> anyhow::Result<(Self, ExistingLedger)> {
        let name = root.display();
        ensure!(
            root.join(layout::POLICY).exists(),
            "`{name}` is not a directory of `candor serve`"
        );
        let directory =
            LedgerDirectory::open(root).with_context(|| format!("cannot use `{name}`"))?;
        ensure!(
            locks::hold_until_exit(&directory, DirectoryLock::Server, locks::BRIEFLY).await?,
            "`{name}` is in use: stop `candor serve`, and the programs that have it open"
        );

        for (marker, state) in [
            (layout::BEHIND, "is older than its backup"),
            (layout::RESTORING, "is not restored completely"),
        ] {
            ensure!(
                !root.join(marker).exists(),
                "`{name}` {state}: run `candor restore` first"
            );
        }

        ensure!(
            original::of_copy(root).is_none(),
            "`{name}` is a copy: if it is to replace the original, run `candor backup choose` on it first"
        );
        if let Ok(rival) = read_text(&root.join(LedgerDirectory::RIVAL)) {
            bail!(rival);
        }

        let journal = gateway::read_file(root)?.folder;
        if Journal::exists(&journal) {
            let backlog = Journal::read_backlog(&journal)?;
            ensure!(
                backlog.waiting == 0 && backlog.open.is_empty(),
                "the gateway has calls that are not in the ledger yet: run `candor serve {name}` \
                 once more, and stop it with Ctrl-C"
            );
        }

        let ledger = describe(root)?;
        let root = root.to_owned();
        Ok((Self { root }, ledger))
    }

    /// Returns a warning for each setting of the directory that the deployment does not get.
    pub fn left_behind(&self, backup_to: Option<&str>) -> anyhow::Result<Vec<String>> {
        let mut warnings = Vec::new();
        for (name, keys) in configs::edited_keys(&self.root)? {
            warnings.push(format!(
                "these settings of `{}` are not carried over: {}. Add those that you need to \
                 `operator/deployment.toml`, and run `candor ops init` again",
                self.root.join(name).display(),
                keys.join(", ")
            ));
            if keys.iter().any(|key| key == "archive.location") {
                warnings.push("the archive has the only copy of old entries: set `[node.archive]` before any node starts".to_owned());
            }
        }

        let mut settings = gateway::read_file(&self.root)?;
        settings.apply_upgrade().map_err(anyhow::Error::msg)?;
        if !settings.stores_ingested_content() {
            warnings.push(
                "the deployment's gateway stores the contents of telemetry, which this directory's \
                 did not: to keep that, set `store_ingested_content = false` under `[gateway]` in \
                 `operator/deployment.toml`"
                    .to_owned(),
            );
        }

        // Their file may not say so, and a copy of it would get the default.
        let routes = settings
            .routes
            .iter()
            .filter(|route| !route.stores_content());
        let servers = settings
            .mcp
            .iter()
            .filter(|server| !server.stores_content());
        for name in routes
            .map(|route| &route.name)
            .chain(servers.map(|server| &server.name))
        {
            warnings.push(format!(
                "`{name}` stores no contents: to keep that, give it `store_content = false` in the \
                 deployment"
            ));
        }

        let stored = paths::stored(&self.root)?;
        for file in stored
            .iter()
            .filter(|file| file.starts_with(layout::CONSOLE_DATA))
        {
            warnings.push(format!(
                "`{}` is not carried over: copy it to the new console",
                self.root.join(file).display()
            ));
        }
        if let Some(location) = backup_location(&self.root)?
            && backup_to != Some(&location)
        {
            warnings.push(format!(
                "the backup in `{location}` ends here, and no later erasure reaches it: delete it \
                 once the cluster has its own"
            ));
        }
        if self.root.join(layout::RECIPIENT).exists() {
            warnings.push(
                "the recovery key does not restore a cluster: keep the offline files".to_owned(),
            );
        }
        Ok(warnings)
    }

    /// Keeps the directory from being served again, which would fork the ledger.
    pub fn finish(&self, deployment: &Path) -> anyhow::Result<()> {
        let deployment = std::path::absolute(deployment)?.display().to_string();
        Ok(file::replace(&self.root.join(layout::MOVED), deployment)?)
    }
}

#[derive(serde::Deserialize)]
struct PrivacySettings {
    #[serde(default)]
    permanent_fields: Vec<String>,
}

fn describe(root: &Path) -> anyhow::Result<ExistingLedger> {
    let config = root.join(layout::CLIENT_CONFIG);
    let client = Client::from_config(&config)?;
    let privacy: PrivacySettings = toml::from_str(&read_text(&config)?)?;
    let tenant_key = Connection::read(&config)?.tenant_key_file;
    let node = candor_node::config::Config::parse(&read_text(&root.join(layout::NODE_CONFIG))?)?;

    let own_tokens = [
        layout::CLIENT_TOKEN,
        layout::GATEWAY_TOKEN,
        layout::ADMINISTRATOR_TOKEN,
        layout::ANCHOR_TOKEN,
        layout::OPERATOR_TOKEN,
    ];
    let own_tokens = own_tokens.iter().map(|name| root.join(name));

    Ok(ExistingLedger {
        origin: client.origin().to_owned(),
        tenant: client.tenant().to_owned(),
        permanent_fields: privacy.permanent_fields,
        node_id: node.node.id,
        data: root.join(node.node.folder),
        log_key: root.join(node.keys.log.context("`node.toml` lacks `keys.log`")?),
        tenant_key: tenant_key.context("`client.toml` lacks `tenant_key_file`")?,
        tokens: root.join(node.keys.tokens),
        own_tokens: own_tokens.filter(|path| path.exists()).collect(),
        policy: root.join(layout::POLICY),
    })
}

/// Fails if the ledger in the working directory was handed over.
pub(super) fn refuse_if_moved() -> anyhow::Result<()> {
    let marker = Path::new(layout::MOVED);
    if marker.exists() {
        bail!(
            "the ledger has moved to a cluster: connect with `{}/tenant/client.toml`. Only if no \
             node of that cluster has ever started, delete `{}` to go back",
            read_text(marker)?.trim(),
            layout::MOVED
        );
    }
    Ok(())
}
