//! Renders the files of each process from the description.
//!
//! Settings and files apply in two layers: first those of the role, or of the role in another
//! tenant, and then those of the host. `files/` mirrors the tables of the description.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use toml::Table;
use zeroize::Zeroizing;

use super::configs::{self, BACKUP_CLIENT, BACKUP_TOKEN};
use super::description::{self, CLIENT, Description, HOSTS, TENANTS};
use super::plan::{Host, OPERATORS, Plan, Platform, Role};
use super::tree::{FileTree, Listing};
use super::{overlay, toml_text};
use crate::files::ClientFile;

/// The directory of the operator's own files.
pub(super) const FILES: &str = "files";
/// The variables of a unit. The operator's lines follow the generated ones.
pub(super) const ENVIRONMENT: &str = "environment";
const BACKUP_CHECKPOINT: &str = "backup-checkpoint.note";

/// The files in a role's directory that a run provides, apart from its configuration and its units.
const PROVIDED: [&str; 12] = [
    BACKUP_CLIENT,
    BACKUP_TOKEN,
    "ca.crt",
    "client.toml",
    "log.key",
    "policy",
    "prometheus.token",
    "tenant.key",
    "tls.crt",
    "tls.key",
    "token",
    "tokens",
];

/// Checks the text of a `gateway.toml`.
pub type CheckGateway = fn(&str) -> anyhow::Result<()>;

#[derive(Clone, Copy)]
pub(super) struct Renderer<'a> {
    pub(super) plan: &'a Plan,
    pub(super) description: &'a Description,
    pub(super) has_upstream_key: bool,
    pub(super) check_gateway: CheckGateway,
}

/// A TOML file of one process.
pub(super) struct Config<'a> {
    host: &'a Host,
    pub(super) role: Role,
    name: String,
    /// The text without the description's settings.
    pub(super) generated: String,
    pub(super) layers: Layers<'a>,
}

/// The places of a process's settings, as paths of keys or of directories.
pub(super) struct Layers<'a> {
    pub(super) shared: Vec<&'a str>,
    pub(super) own: Vec<&'a str>,
}

impl<'a> Layers<'a> {
    pub(super) fn of(host: &'a Host, role: Role) -> Self {
        Self::with_keys(host, role, &[role.name()])
    }

    fn with_keys(host: &'a Host, role: Role, keys: &[&'a str]) -> Self {
        let shared = match &host.tenant {
            Some(tenant) if role.needs_tenant_key() => vec![TENANTS, tenant],
            _ => Vec::new(),
        };
        Self {
            shared: [shared.as_slice(), keys].concat(),
            own: [&[HOSTS, host.name.as_str()], keys].concat(),
        }
    }

    pub(super) fn shared_directory(&self) -> String {
        format!("{FILES}/{}", self.shared.join("/"))
    }

    pub(super) fn own_directory(&self) -> String {
        format!("{FILES}/{}", self.own.join("/"))
    }
}

impl Config<'_> {
    pub(super) fn path(&self) -> String {
        self.host.file(self.role, &self.name)
    }

    pub(super) fn is_client(&self) -> bool {
        self.name.ends_with("client.toml")
    }
}

impl<'a> Renderer<'a> {
    /// The provider's key is the first tenant's.
    pub(super) fn gets_upstream_key(&self, host: &Host) -> bool {
        self.has_upstream_key && host.tenant.is_none()
    }

    pub(super) fn all_configs(&self) -> Vec<Config<'a>> {
        let processes = self.plan.processes();
        processes
            .flat_map(|(host, role)| self.configs(host, role))
            .collect()
    }

    pub(super) fn configs(&self, host: &'a Host, role: Role) -> Vec<Config<'a>> {
        let plan = self.plan;
        let mut configs = Vec::new();
        let main = match role {
            Role::Node => host.node_id.map(|id| configs::node(plan, host, id)),
            // These are beside compose.yaml.
            _ if plan.platform == Platform::Compose => None,
            Role::Gateway => Some(configs::gateway(plan, host, self.gets_upstream_key(host))),
            Role::Anchor => Some(configs::anchor(plan, host)),
            Role::Backup if plan.listens(role) => Some(configs::backup(plan, host)),
            Role::Backup | Role::Console | Role::Feed => None,
        };
        configs.extend(main.map(|generated| Config {
            host,
            role,
            name: format!("{}.toml", role.name()),
            generated,
            layers: Layers::of(host, role),
        }));

        // The chart has its own.
        if plan.platform == Platform::Kubernetes {
            return configs;
        }

        let mut add_client = |name: &str, user: Role, tenant, token, checkpoint| {
            let checkpoint = match plan.platform {
                Platform::Systemd => format!("/var/lib/candor-{}/{checkpoint}", role.name()),
                _ => format!("/data/{checkpoint}"),
            };
            configs.push(Config {
                host,
                role,
                name: name.to_owned(),
                generated: configs::client(plan, tenant, token, &checkpoint),
                layers: Layers::with_keys(host, user, &[CLIENT, user.name()]),
            });
        };
        if let Some(grant) = role.grant(plan, host) {
            // Under Compose, the backup shares the anchor's `/data`.
            let checkpoint = match (plan.platform, role) {
                (Platform::Compose, Role::Backup) => BACKUP_CHECKPOINT,
                _ => "checkpoint.note",
            };
            add_client("client.toml", role, grant.tenant, "token", checkpoint);
        }
        if role == Role::Anchor && plan.anchor_backs_up(host) {
            add_client(
                BACKUP_CLIENT,
                Role::Backup,
                OPERATORS,
                BACKUP_TOKEN,
                BACKUP_CHECKPOINT,
            );
        }
        configs
    }

    /// Returns the file's settings with both layers.
    pub(super) fn settings(&self, config: &Config<'_>) -> anyhow::Result<Table> {
        Ok(self.with_description(config, toml_text::parse(&config.generated)?))
    }

    /// Applies what the description says about a file.
    pub(super) fn with_description(&self, config: &Config<'_>, mut settings: Table) -> Table {
        for layer in [&config.layers.shared, &config.layers.own] {
            if let Some(changes) = self.description.get(layer) {
                overlay::apply(&mut settings, changes);
            }
        }
        settings
    }

    pub(super) fn render(&self, config: &Config<'_>) -> anyhow::Result<String> {
        let layers = [&config.layers.shared, &config.layers.own];
        if layers
            .iter()
            .all(|layer| self.description.get(layer).is_none())
        {
            return Ok(config.generated.clone());
        }

        let settings = self.settings(config)?;
        self.check(config, &settings)
            .with_context(|| format!("the settings for `{}` are invalid", config.path()))?;
        let text = toml::to_string(&settings)?;
        Ok(format!(
            "# Written by `candor ops init` from {}.\n{text}",
            description::FILE
        ))
    }

    /// Checks settings with the parser of the program that will read them.
    pub(super) fn check(&self, config: &Config<'_>, settings: &Table) -> anyhow::Result<()> {
        let text = toml::to_string(settings)?;
        match config.role {
            _ if config.is_client() => match ClientFile::parse(&text) {
                Ok(_) => Ok(()),
                Err(error) => bail!("invalid client configuration: {}", error.message()),
            },
            Role::Node => {
                let id = candor_node::config::Config::parse(&text)?.node.id;
                ensure!(Some(id) == config.host.node_id, "`node.id` cannot be set");
                Ok(())
            }
            Role::Gateway => (self.check_gateway)(&text),
            _ => candor_services::anchor::check_config(&text),
        }
    }

    /// Returns the part of a configuration that the chart takes as a value.
    pub(super) fn chart_config(&self, role: Role, generated: String) -> anyhow::Result<String> {
        let Some(changes) = self.description.get(&[role.name()]) else {
            return Ok(generated);
        };

        let mut settings = toml_text::parse(&generated)?;
        overlay::apply(&mut settings, changes);
        Ok(toml::to_string(&settings)?)
    }

    /// Whether the nodes record who reads the ledger.
    pub(super) fn has_trail(&self) -> bool {
        let access = self.description.get(&[Role::Node.name(), "access"]);
        access.and_then(|access| access.get("trail")?.as_bool()) != Some(false)
    }

    /// Whether a run provides the file of this name in a role's directory.
    pub(super) fn provides(&self, host: &Host, role: Role, name: &str) -> bool {
        let (stem, extension) = name.rsplit_once('.').unwrap_or_default();
        PROVIDED.contains(&name)
            || (stem, extension) == (role.name(), "toml")
            || matches!(extension, "service" | "timer")
            || (name == "upstream.key" && role == Role::Gateway && self.gets_upstream_key(host))
    }

    /// Returns the path in `files/` of each file that a role gets, by its name.
    pub(super) fn sources(
        &self,
        tree: &FileTree<'_>,
        host: &Host,
        role: Role,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let layers = Layers::of(host, role);
        let mut sources = BTreeMap::new();
        for directory in [layers.shared_directory(), layers.own_directory()] {
            for name in tree.list(&directory, Listing::Files)? {
                let source = format!("{directory}/{name}");
                let path = tree.path(&source);
                ensure!(
                    !self.provides(host, role, &name),
                    "`{}` has the name of a file that `candor ops init` writes: rename it",
                    path.display()
                );
                ensure!(
                    self.plan.platform == Platform::Systemd || name != ENVIRONMENT,
                    "`{}` is only for systemd: give a container its variables directly",
                    path.display()
                );
                sources.insert(name, source);
            }
        }
        Ok(sources)
    }

    /// Returns the contents of the operator's files for a process, and of its `environment`.
    pub(super) fn own_files(
        &self,
        tree: &FileTree<'_>,
        host: &Host,
        role: Role,
    ) -> anyhow::Result<BTreeMap<String, Zeroizing<Vec<u8>>>> {
        let mut sources = BTreeMap::new();
        if role == Role::Anchor && self.plan.anchor_backs_up(host) {
            sources = self.sources(tree, host, Role::Backup)?;
            sources.remove(ENVIRONMENT);
        }
        sources.extend(self.sources(tree, host, role)?);

        let mut files = BTreeMap::new();
        for (name, source) in sources {
            files.insert(name, tree.bytes(&source)?);
        }

        let mut environment = self.inherited_environment(tree, host, role)?;
        if !environment.is_empty() {
            if let Some(own) = files.get(ENVIRONMENT) {
                environment.push_str(&String::from_utf8_lossy(own));
            }
            files.insert(
                ENVIRONMENT.to_owned(),
                Zeroizing::new(environment.as_bytes().to_vec()),
            );
        }
        Ok(files)
    }

    /// Returns the lines of a process's `environment` that do not come from its own role's file.
    pub(super) fn inherited_environment(
        &self,
        tree: &FileTree<'_>,
        host: &Host,
        role: Role,
    ) -> anyhow::Result<Zeroizing<String>> {
        let mut text = Zeroizing::new(String::new());
        if self.plan.platform != Platform::Systemd {
            return Ok(text);
        }

        text.extend(configs::environment(self.plan, host, role));
        if role == Role::Anchor && self.plan.anchor_backs_up(host) {
            let backup = self.own_environment(tree, host, Role::Backup)?;
            text.extend(backup.lines().flat_map(|line| [line, "\n"]));
        }
        Ok(text)
    }

    fn own_environment(
        &self,
        tree: &FileTree<'_>,
        host: &Host,
        role: Role,
    ) -> anyhow::Result<Zeroizing<String>> {
        match self.sources(tree, host, role)?.get(ENVIRONMENT) {
            Some(source) => tree.text(source),
            None => Ok(Zeroizing::default()),
        }
    }

    /// Refuses a description that cannot be rendered, or of which a part would have no effect.
    pub(super) fn check_all(&self, tree: &FileTree<'_>) -> anyhow::Result<()> {
        for config in self.all_configs() {
            self.render(&config)?;
        }
        for (host, role) in self.plan.processes() {
            self.own_files(tree, host, role)?;
        }

        self.check_platform(tree)?;
        for host in self.plan.hosts_with(Role::Backup) {
            self.check_backup_environment(tree, host)?;
        }
        Ok(())
    }

    fn check_platform(&self, tree: &FileTree<'_>) -> anyhow::Result<()> {
        let plan = self.plan;
        let unsupported: &[&str] = match plan.platform {
            Platform::Systemd => return Ok(()),
            Platform::Compose => &["gateway", "anchor", "backup"],
            Platform::Kubernetes => &[
                "client",
                "backup",
                "node.node",
                "node.listen",
                "node.advertise",
                "node.tls",
                "node.keys",
                "gateway.listen",
                "gateway.client",
                "gateway.folder",
                "gateway.tls",
                "anchor.client",
                "anchor.state",
                "anchor.listen",
                "anchor.tls",
                "anchor.index",
                "anchor.backup",
            ],
        };
        for setting in unsupported {
            let path: Vec<_> = setting.split('.').collect();
            let is_set = path.split_last().is_some_and(|(key, parents)| {
                self.description
                    .get(parents)
                    .is_some_and(|table| table.contains_key(*key))
            });
            ensure!(
                !is_set,
                "`{setting}` belongs into the chart's values, or beside compose.yaml"
            );
        }

        let is_special = |host: &Host| host.tenant.is_some() || host.roles.contains(&Role::Feed);
        ensure!(
            !plan.hosts.iter().any(is_special),
            "the feed, and the hosts of a second tenant, need the platform `systemd`"
        );
        ensure!(
            plan.platform != Platform::Kubernetes || !tree.has(&format!("{FILES}/node"))?,
            "the chart gives nodes their files by `extraVolumes`: remove `{FILES}/node`"
        );
        Ok(())
    }

    fn check_backup_environment(&self, tree: &FileTree<'_>, host: &Host) -> anyhow::Result<()> {
        if !self.plan.listens(Role::Backup) {
            return Ok(());
        }

        let backup = self.own_environment(tree, host, Role::Backup)?;
        let backup = variables(&backup);
        ensure!(
            !backup.contains_key("LOCATION"),
            "a continuous backup ignores `LOCATION` in its `{ENVIRONMENT}` under `{FILES}/`: \
             delete that line, and set `backup_to`"
        );
        if !self.plan.anchor_backs_up(host) {
            return Ok(());
        }

        let anchor = self.own_environment(tree, host, Role::Anchor)?;
        for (name, value) in variables(&anchor) {
            if backup.get(name).is_some_and(|other| *other != value) {
                bail!(
                    "the anchor makes the backup, but their `{ENVIRONMENT}` under `{FILES}/` differ \
                     in `{name}`: use one identity for both buckets"
                );
            }
        }
        Ok(())
    }

    /// Returns a warning for the settings and files that are meant for a process that does not exist.
    pub(super) fn unused_settings(&self, tree: &FileTree<'_>) -> anyhow::Result<Vec<String>> {
        let mut warnings = Vec::new();
        for host in &self.plan.hosts {
            for role in Role::ALL
                .into_iter()
                .filter(|role| !host.roles.contains(role))
            {
                let layers = Layers::of(host, role);
                let client = [HOSTS, &host.name, CLIENT, role.name()];
                let has_settings = self
                    .description
                    .get(&layers.own)
                    .or(self.description.get(&client))
                    .is_some();
                if has_settings || tree.has(&layers.own_directory())? {
                    let name = &host.name;
                    warnings.push(format!(
                        "{name} runs no {}, so no host gets the settings and files that you gave it for that role",
                        role.name()
                    ));
                }
            }
        }

        let has_backup_config = self
            .all_configs()
            .iter()
            .any(|config| config.name == "backup.toml");
        if !has_backup_config && self.description.get(&[Role::Backup.name()]).is_some() {
            warnings.push(
                "`[backup]` is unused, because no host has a `backup.toml`: see `[anchor.backup]`"
                    .to_owned(),
            );
        }
        Ok(warnings)
    }

    /// Returns a warning for each change since an earlier plan that the operator's settings undo.
    pub(super) fn overridden_changes(
        &self,
        tree: &FileTree<'_>,
        before: &Plan,
    ) -> anyhow::Result<Vec<String>> {
        let earlier = Renderer {
            plan: before,
            ..*self
        }
        .all_configs();
        let mut warnings = Vec::new();
        let mut warn = |name: &str, key: &str, source: &str| {
            let path = tree.path(name);
            warnings.push(format!(
                "`{}` does not follow this change, because you set `{key}` in `{source}`",
                path.display()
            ));
        };

        for config in self.all_configs() {
            let Some(old) = earlier.iter().find(|old| old.path() == config.path()) else {
                continue;
            };
            let old = toml_text::parse(&old.generated)?;
            let change = overlay::difference(&old, &toml_text::parse(&config.generated)?);
            let actual = self.settings(&config)?;
            let mut intended = actual.clone();
            overlay::apply(&mut intended, &change);
            for key in overlay::difference(&actual, &intended).keys() {
                warn(&config.path(), key, description::FILE);
            }
        }

        for (host, role) in self.plan.processes() {
            let generated = configs::environment(self.plan, host, role);
            if generated == configs::environment(before, host, role) {
                continue;
            }

            let own = self.own_environment(tree, host, role)?;
            for name in variables(generated.as_deref().unwrap_or_default()).keys() {
                if variables(&own).contains_key(name) {
                    warn(&host.file(role, ENVIRONMENT), name, FILES);
                }
            }
        }
        Ok(warnings)
    }
}

/// Parses the lines of an `environment`.
pub(super) fn variables(text: &str) -> BTreeMap<&str, &str> {
    let lines = text.lines().map(str::trim);
    let settings = lines.filter(|line| !line.starts_with(['#', ';']));
    settings.filter_map(|line| line.split_once('=')).collect()
}
