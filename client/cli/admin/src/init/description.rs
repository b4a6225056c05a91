//! `operator/deployment.toml`: the one description from which every host is rendered.
//!
//! The operator edits it, and so do the flags of a run. It holds no secret.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use candor_services::files::read_text;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::change::{self, ChartChanges, DEFAULT_UPSTREAM};
use super::names;
use super::plan::{BackupMode, Host, OtherTenant, Plan, Platform, Role};
use super::ports::Ports;
use super::toml_text;
use super::tree::FileTree;

pub(super) const FILE: &str = "operator/deployment.toml";
pub(super) const HOSTS: &str = "hosts";
pub(super) const TENANTS: &str = "tenants";
/// The table with the settings of each role's `client.toml`.
pub(super) const CLIENT: &str = "client";
const GENERAL: &str = "deployment";

/// The tables that hold settings for other files. A console and a feed have only a `client.toml`.
const SETTINGS: [&str; 5] = ["node", "gateway", "anchor", "backup", CLIENT];

const INTRODUCTION: &str = r#"# The description of this deployment. After a change, run `candor ops init`.
#
# [node], [gateway] and [anchor] add to node.toml, gateway.toml and anchor.toml on every such host, as in
# [node.archive], [[gateway.routes]] or [[anchor.heads.witness]]. Put the files that they name, and `environment`, into
# ../files/ROLE/. [tenants.NAME] adds a tenant, and `tenant = "NAME"` gives it a host's gateway and console.

"#;

#[derive(Clone, Default)]
pub(super) struct Description {
    /// The file's text and its tables, if it exists.
    stored: Option<(String, Table)>,
    table: Table,
    /// The hosts and tenants that have left with settings of their own.
    dropped: Vec<String>,
}

/// The description without the settings for other files.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Structure {
    deployment: General,
    #[serde(default)]
    hosts: BTreeMap<String, HostEntry>,
    #[serde(default)]
    tenants: BTreeMap<String, OtherTenant>,
}

#[derive(PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct General {
    origin: String,
    tenant: String,
    #[serde(default)]
    platform: Platform,
    #[serde(default)]
    applications: BTreeSet<String>,
    #[serde(default)]
    permanent_fields: Vec<String>,
    upstream: Option<String>,
    backup_mode: Option<BackupMode>,
    backup_to: Option<String>,
    anchors_to: Option<String>,
    feed_to: Option<String>,
    release: Option<String>,
    namespace: Option<String>,
    replicas: Option<u8>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    aliases: BTreeMap<Role, BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Ports::is_empty")]
    ports: Ports,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HostEntry {
    roles: BTreeSet<Role>,
    tenant: Option<String>,
}

impl Description {
    /// Returns an empty description if the file does not exist.
    pub(super) fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(FILE);
        let invalid = || format!("cannot use `{}`", path.display());
        if !path.try_exists().with_context(invalid)? {
            return Ok(Self::default());
        }

        let text = read_text(&path)?;
        let table = toml_text::parse(&text).with_context(invalid)?;
        Ok(Self {
            stored: Some((text, table.clone())),
            table,
            dropped: Vec::new(),
        })
    }

    pub(super) fn exists(&self) -> bool {
        self.stored.is_some()
    }

    /// Returns the plan that the file describes, with the node IDs of the last run.
    pub(super) fn to_plan(&self, before: Option<&Plan>) -> anyhow::Result<Plan> {
        let structure = self.structure()?;
        let mut plan = structure.deployment.to_plan(before)?;

        for (name, tenant) in &structure.tenants {
            check(TENANTS, [name], names::tenant)?;
            ensure!(
                *name != plan.tenant,
                "`{name}` is the first tenant: leave out `[tenants.{name}]`"
            );
            check("applications", &tenant.applications, names::application)?;
            check("permanent_fields", &tenant.permanent_fields, names::field)?;
            check("upstream", &tenant.upstream, names::web_url)?;
        }
        plan.other_tenants = structure.tenants;

        if plan.platform == Platform::Kubernetes {
            ensure!(
                structure.hosts.is_empty(),
                "the chart names the hosts: set `replicas`"
            );
        } else {
            assign_hosts(&mut plan, &structure.hosts)?;
        }
        if let Some(before) = before {
            plan.track_membership_since(before);
        }
        Ok(plan)
    }

    fn structure(&self) -> anyhow::Result<Structure> {
        let mut table = self.table.clone();
        remove_settings(&mut table)?;
        for group in [HOSTS, TENANTS] {
            let entries = table.get_mut(group).and_then(Value::as_table_mut);
            for (_, entry) in entries.into_iter().flat_map(Table::iter_mut) {
                if let Value::Table(entry) = entry {
                    remove_settings(entry)?;
                }
            }
        }

        let parsed = table.try_into();
        parsed.map_err(|error: toml::de::Error| {
            anyhow!("{}", error.to_string().trim().replace('\n', " "))
        })
    }

    /// Takes over what the flags have changed. `described` is the plan without them.
    pub(super) fn record(&mut self, described: Option<&Plan>, plan: &Plan) -> anyhow::Result<()> {
        let general = General::of(plan);
        if described.is_none_or(|described| General::of(described) != general) {
            self.set(&[GENERAL], Table::try_from(general)?);
        }
        if plan.platform == Platform::Kubernetes {
            return Ok(());
        }

        for group in [HOSTS, TENANTS] {
            let entries = self.get(&[group]).cloned().unwrap_or_default();
            for (name, entry) in entries {
                let remains = match group {
                    HOSTS => plan.host(&name).is_some(),
                    _ => plan.other_tenants.contains_key(&name),
                };
                if remains {
                    continue;
                }

                self.set(&[group, &name], Table::new());
                if SETTINGS.iter().any(|key| entry.get(key).is_some()) {
                    self.dropped.push(name);
                }
            }
        }

        for host in &plan.hosts {
            let old = described.and_then(|described| described.host(&host.name));
            if old.is_none_or(|old| old.roles != host.roles) {
                let mut entry = self.take(&[HOSTS, &host.name]);
                entry.insert("roles".to_owned(), Value::try_from(&host.roles)?);
                self.set(&[HOSTS, &host.name], entry);
            }
        }
        Ok(())
    }

    /// Returns the table at a path of keys.
    pub(super) fn get(&self, path: &[&str]) -> Option<&Table> {
        path.iter()
            .try_fold(&self.table, |table, key| table.get(*key)?.as_table())
    }

    /// Removes and returns the table at a path, which is empty if there is none.
    pub(super) fn take(&mut self, path: &[&str]) -> Table {
        let taken = self.get(path).cloned().unwrap_or_default();
        self.set(path, Table::new());
        taken
    }

    /// Replaces the table at a path. An empty one is left out.
    pub(super) fn set(&mut self, path: &[&str], value: Table) {
        let Some((last, parents)) = path.split_last() else {
            return;
        };
        if value.is_empty() && self.get(path).is_none() {
            return;
        }

        let mut table = &mut self.table;
        for key in parents {
            match table.entry(*key).or_insert(Table::new().into()) {
                Value::Table(inner) => table = inner,
                // `to_plan` has refused such a file.
                _ => return,
            }
        }

        if value.is_empty() {
            table.remove(*last);
        } else {
            table.insert((*last).to_owned(), value.into());
        }
    }

    /// Writes the file if it has changed, and keeps the previous one if it says more.
    pub(super) fn save(&self, tree: &mut FileTree<'_>) -> anyhow::Result<()> {
        let empty = Table::new();
        let (text, old) = match &self.stored {
            Some((text, old)) => (text.as_str(), old),
            None => (INTRODUCTION, &empty),
        };

        if *old != self.table {
            let updated = toml_text::update(text, old, &self.table)?;
            if self.exists() && (!self.dropped.is_empty() || updated.has_lost_comments) {
                let copy = tree.keep_copy(FILE)?;
                tree.notes.push(format!(
                    "`{}` has the settings and comments that this change took out of `{FILE}`",
                    copy.display()
                ));
            }
            tree.replace(FILE, updated.text)?;
        }

        for name in &self.dropped {
            tree.warnings.push(format!(
                "{name} has left, and no other host gets the settings that only it had: they are under `retired/`"
            ));
        }
        tree.written.originals.insert(FILE.to_owned());
        Ok(())
    }
}

impl General {
    fn of(plan: &Plan) -> Self {
        let is_chart = plan.platform == Platform::Kubernetes;
        let nodes = plan.hosts_with(Role::Node).count();
        Self {
            origin: plan.origin.clone(),
            tenant: plan.tenant.clone(),
            platform: plan.platform,
            applications: plan.applications.clone(),
            permanent_fields: plan.permanent_fields.clone(),
            upstream: Some(plan.upstream.clone()),
            backup_mode: (plan.platform != Platform::Compose).then_some(plan.backup_mode),
            backup_to: plan.backup_to.clone(),
            anchors_to: plan.anchors_to.clone(),
            feed_to: plan.feed_to.clone(),
            release: is_chart.then(|| plan.release.clone()),
            namespace: is_chart.then(|| plan.namespace.clone()),
            replicas: is_chart.then(|| u8::try_from(nodes).unwrap_or(u8::MAX)),
            aliases: plan.aliases.clone(),
            ports: plan.ports.clone(),
        }
    }

    fn to_plan(&self, before: Option<&Plan>) -> anyhow::Result<Plan> {
        self.check_names()?;
        let first = Plan {
            release: self.release.clone().unwrap_or("candor".to_owned()),
            namespace: self.namespace.clone().unwrap_or("default".to_owned()),
            ..change::new_plan(self.origin.clone(), self.tenant.clone(), self.platform)
        };

        let mut plan = before.unwrap_or(&first).clone();
        for (key, is_same) in [
            ("origin", plan.origin == first.origin),
            ("tenant", plan.tenant == first.tenant),
            ("platform", plan.platform == first.platform),
            ("release", plan.release == first.release),
            ("namespace", plan.namespace == first.namespace),
        ] {
            ensure!(is_same, "`{key}` cannot change after the first run");
        }

        plan.applications.clone_from(&self.applications);
        plan.permanent_fields.clone_from(&self.permanent_fields);
        plan.upstream = self.upstream.clone().unwrap_or(DEFAULT_UPSTREAM.to_owned());
        plan.backup_mode = self.backup_mode.unwrap_or(plan.backup_mode);
        plan.backup_to.clone_from(&self.backup_to);
        plan.anchors_to.clone_from(&self.anchors_to);
        plan.feed_to.clone_from(&self.feed_to);
        plan.aliases.clone_from(&self.aliases);
        plan.ports.clone_from(&self.ports);
        plan.check_ports(before).map_err(anyhow::Error::msg)?;

        let has_destination = plan.backup_to.is_some() || plan.anchors_to.is_some();
        ensure!(
            plan.platform != Platform::Compose
                || (!has_destination
                    && self.backup_mode.is_none()
                    && plan.upstream == DEFAULT_UPSTREAM),
            "under Compose, set the provider, the backup and the buckets in the files beside compose.yaml"
        );

        if plan.platform == Platform::Kubernetes {
            let chart = ChartChanges {
                replicas: self.replicas,
                ..ChartChanges::default()
            };
            chart.assign_roles(&mut plan);
        }
        Ok(plan)
    }

    fn check_names(&self) -> anyhow::Result<()> {
        check("origin", [&self.origin], names::origin)?;
        check("tenant", [&self.tenant], names::tenant)?;
        check("applications", &self.applications, names::application)?;
        check("permanent_fields", &self.permanent_fields, names::field)?;
        check("upstream", &self.upstream, names::web_url)?;
        check("backup_to", &self.backup_to, names::bucket)?;
        check("anchors_to", &self.anchors_to, names::bucket)?;
        check("feed_to", &self.feed_to, names::web_url)?;
        check("release", &self.release, names::label)?;
        check("namespace", &self.namespace, names::label)?;
        check("aliases", self.aliases.values().flatten(), names::host)
    }
}

/// Gives the hosts their described roles. A node keeps its ID for as long as it stays one.
fn assign_hosts(plan: &mut Plan, entries: &BTreeMap<String, HostEntry>) -> anyhow::Result<()> {
    for (name, entry) in entries {
        check(HOSTS, [name], names::host)?;
        ensure!(!entry.roles.is_empty(), "the host `{name}` has no `roles`");
        if let Some(tenant) = &entry.tenant {
            ensure!(
                plan.other_tenants.contains_key(tenant),
                "the host `{name}` needs `[tenants.{tenant}]`"
            );
        }

        for (other_name, other) in entries.iter().filter(|(other, _)| *other != name) {
            let mut shared = entry.roles.intersection(&other.roles);
            if let Some(role) = shared.find(|role| role.is_single(entry.tenant == other.tenant)) {
                bail!(
                    "`{name}` and `{other_name}` cannot both run the {}",
                    role.name()
                );
            }
        }
    }

    plan.hosts.retain(|host| entries.contains_key(&host.name));
    let mut ordered: Vec<_> = entries.iter().collect();
    ordered.sort_by_key(|(_, entry)| !entry.roles.contains(&Role::Node));
    for (name, _) in ordered {
        if plan.host(name).is_none() {
            plan.hosts.push(Host::new(name, None));
        }
    }

    for host in &mut plan.hosts {
        let Some(entry) = entries.get(&host.name) else {
            continue;
        };
        let mut kept = host.roles.intersection(&entry.roles);
        ensure!(
            host.tenant == entry.tenant || !kept.any(|role| role.needs_tenant_key()),
            "`{}` holds the journal or the replica of its tenant, so it cannot get another: \
             remove the host first, and wipe it",
            host.name
        );

        host.tenant.clone_from(&entry.tenant);
        host.roles.clone_from(&entry.roles);
        if !host.roles.contains(&Role::Node) {
            host.node_id = None;
        } else if host.node_id.is_none() {
            plan.last_node_id += 1;
            host.node_id = Some(plan.last_node_id);
        }
    }
    Ok(())
}

/// Removes the settings for other files, once it is clear that they are tables.
fn remove_settings(table: &mut Table) -> anyhow::Result<()> {
    for key in SETTINGS {
        let Some(value) = table.remove(key) else {
            continue;
        };
        let settings = value
            .as_table()
            .with_context(|| format!("`{key}` must be a table"))?;
        if key != CLIENT {
            continue;
        }

        for (role, value) in settings {
            let is_client = role.parse().is_ok_and(|role: Role| role != Role::Node);
            ensure!(
                is_client && value.is_table(),
                "invalid `client.{role}`: expected a table such as `[client.gateway]`"
            );
        }
    }
    Ok(())
}

/// Checks values with the parser of their flag.
fn check<'a>(
    key: &str,
    values: impl IntoIterator<Item = &'a String>,
    parse: fn(&str) -> Result<String, String>,
) -> anyhow::Result<()> {
    for value in values {
        let parsed = parse(value).map_err(|expected| anyhow!("invalid `{key}`: {expected}"))?;
        ensure!(parsed == *value, "invalid `{key}`: write `{parsed}`");
    }
    Ok(())
}
