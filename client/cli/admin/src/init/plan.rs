//! The hosts and settings of a deployment. `plan.json` keeps those of the last run, and the node IDs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context as _;
use candor_storage::file::AtomicWrite;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr};

use super::ports::{self, Port, Ports};
use super::tree::{FileTree, Manifest};
use candor_services::files::read_text;

const FILE: &str = "plan.json";
/// The tenant of the tokens that are about the whole cluster.
pub(super) const OPERATORS: &str = "ops";
/// The actor of the token with which a person searches and erases the tenant's records.
pub(super) const OFFICER: &str = "officer";

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Random. A host refuses the files of another deployment.
    pub(super) id: String,
    pub(super) platform: Platform,
    pub origin: String,
    pub(super) tenant: String,
    pub hosts: Vec<Host>,
    /// The highest ID that a node has ever had.
    pub(super) last_node_id: u64,
    /// The IDs of the nodes whose `candor cluster add` or `remove` no run has printed yet.
    pub(super) joining: BTreeSet<u64>,
    pub leaving: BTreeSet<u64>,
    pub(super) aliases: BTreeMap<Role, BTreeSet<String>>,
    pub(super) applications: BTreeSet<String>,
    pub(super) permanent_fields: Vec<String>,
    pub(super) upstream: String,
    /// The tenants beside `tenant`.
    #[serde(default)]
    pub(super) other_tenants: BTreeMap<String, OtherTenant>,
    #[serde(default)]
    pub(super) backup_mode: BackupMode,
    /// The version of the configurations that the last run wrote, or 0 if they had none.
    #[serde(default)]
    pub(super) version: u64,
    /// Retired keys, which stored plans have.
    #[serde(default, skip_serializing, rename = "has_rules_6")]
    pub(super) _has_rules_6: IgnoredAny,
    #[serde(default, skip_serializing, rename = "has_settings_0_6")]
    pub(super) _has_settings_0_6: IgnoredAny,
    pub(super) backup_to: Option<String>,
    pub(super) anchors_to: Option<String>,
    pub(super) feed_to: Option<String>,
    #[serde(default, skip_serializing_if = "Ports::is_empty")]
    pub(super) ports: Ports,
    /// The prefix of the chart's objects, and their namespace.
    pub(super) release: String,
    pub(super) namespace: String,
    pub(super) written: Manifest,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Platform {
    /// Machines with systemd.
    #[default]
    Systemd,
    /// The containers of `deploy/docker/compose.yaml`.
    Compose,
    /// The Helm chart: writes its Secrets and values.
    Kubernetes,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum BackupMode {
    /// A scheduled `candor backup create`, as in the deployments of earlier releases.
    #[default]
    Hourly,
    /// The table `[backup]` of `candor ops anchor`.
    Continuous,
}

#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct OtherTenant {
    pub(super) applications: BTreeSet<String>,
    pub(super) permanent_fields: Vec<String>,
    /// Default: that of the first tenant.
    pub(super) upstream: Option<String>,
}

/// The settings and the directories of any tenant.
pub(super) struct Tenant<'a> {
    pub(super) name: &'a str,
    pub(super) applications: &'a BTreeSet<String>,
    pub(super) permanent_fields: &'a [String],
    pub(super) upstream: &'a str,
    pub(super) directory: String,
    pub(super) applications_directory: String,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Host {
    pub name: String,
    /// Set if the roles include a node.
    pub node_id: Option<u64>,
    pub roles: BTreeSet<Role>,
    /// The tenant of its gateway and console, unless that is the first one.
    #[serde(default)]
    pub(super) tenant: Option<String>,
}

#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, EnumString, IntoStaticStr,
)]
#[strum(serialize_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Node,
    Gateway,
    Console,
    Anchor,
    Backup,
    Feed,
}

/// The tenant and the rights of a token.
#[derive(Clone, Copy)]
pub(super) struct Grant<'a> {
    pub(super) tenant: &'a str,
    /// Separated by commas.
    pub(super) rights: &'static str,
}

impl<'a> Grant<'a> {
    pub(super) fn new(tenant: &'a str, rights: &'static str) -> Self {
        Self { tenant, rights }
    }
}

impl Plan {
    pub(super) fn check_ports(&self, before: Option<&Self>) -> Result<(), String> {
        let before = before.map(|before| &before.ports);
        ports::check(&self.ports, before, self.platform == Platform::Systemd)
    }

    pub(super) fn port(&self, port: Port) -> u16 {
        port.number(&self.ports)
    }

    pub(super) fn read(folder: &Path) -> anyhow::Result<Option<Self>> {
        let path = folder.join(FILE);
        let invalid = || format!("cannot use `{}`", path.display());
        if !path.try_exists().with_context(invalid)? {
            return Ok(None);
        }
        serde_json::from_str(&read_text(&path)?)
            .map(Some)
            .with_context(invalid)
    }

    /// Stores the plan, with what the tree has written so far.
    pub(super) fn save(&mut self, tree: &FileTree<'_>) -> anyhow::Result<()> {
        self.written.clone_from(&tree.written);
        let path = tree.path(FILE);
        let text = serde_json::to_string_pretty(self)? + "\n";
        AtomicWrite::new(&path)
            .private()
            .write(text)
            .with_context(|| format!("cannot write `{}`", path.display()))
    }

    pub(super) fn host(&self, name: &str) -> Option<&Host> {
        self.hosts.iter().find(|host| host.name == name)
    }

    pub(super) fn hosts_with(&self, role: Role) -> impl Iterator<Item = &Host> {
        self.hosts
            .iter()
            .filter(move |host| host.roles.contains(&role))
    }

    /// Returns every process of the deployment.
    pub(super) fn processes(&self) -> impl Iterator<Item = (&Host, Role)> {
        self.hosts
            .iter()
            .flat_map(|host| host.roles.iter().map(move |role| (host, *role)))
            .filter(|(host, role)| *role != Role::Backup || !self.anchor_backs_up(host))
    }

    /// Whether the host's anchor also makes the backup. The chart and compose.yaml arrange that
    /// themselves.
    pub(super) fn anchor_backs_up(&self, host: &Host) -> bool {
        self.backup_mode == BackupMode::Continuous
            && self.platform == Platform::Systemd
            && host.roles.contains(&Role::Anchor)
            && host.roles.contains(&Role::Backup)
    }

    /// Whether the role's process accepts connections, and so needs a certificate.
    pub(super) fn listens(&self, role: Role) -> bool {
        match role {
            Role::Backup => match self.platform {
                Platform::Systemd => self.backup_mode == BackupMode::Continuous,
                // compose.yaml has only the continuous one.
                Platform::Compose => true,
                Platform::Kubernetes => false,
            },
            _ => role.accepts_connections(),
        }
    }

    /// Returns all tenants, beginning with the first.
    pub(super) fn tenants(&self) -> impl Iterator<Item = Tenant<'_>> {
        let others = self.other_tenants.iter().map(|(name, tenant)| Tenant {
            name,
            applications: &tenant.applications,
            permanent_fields: &tenant.permanent_fields,
            upstream: tenant.upstream.as_deref().unwrap_or(&self.upstream),
            directory: format!("tenants/{name}"),
            applications_directory: format!("tenants/{name}/applications"),
        });
        std::iter::once(self.first_tenant()).chain(others)
    }

    pub(super) fn first_tenant(&self) -> Tenant<'_> {
        Tenant {
            name: &self.tenant,
            applications: &self.applications,
            permanent_fields: &self.permanent_fields,
            upstream: &self.upstream,
            directory: "tenant".to_owned(),
            applications_directory: "applications".to_owned(),
        }
    }

    /// Returns the tenant of a host's gateway and console.
    pub(super) fn tenant_of(&self, host: &Host) -> Tenant<'_> {
        self.tenants()
            .find(|tenant| Some(tenant.name) == host.tenant.as_deref())
            .unwrap_or_else(|| self.first_tenant())
    }

    /// Gives a host a role, and adds the host if it is new.
    pub(super) fn assign(&mut self, name: &str, role: Role) {
        if self.host(name).is_none() {
            self.hosts.push(Host::new(name, None));
        }

        let tenant = self.host(name).and_then(|host| host.tenant.clone());
        for host in &mut self.hosts {
            if host.name != name {
                if role.is_single(host.tenant == tenant) {
                    host.roles.remove(&role);
                }
            } else if host.roles.insert(role) && role == Role::Node {
                self.last_node_id += 1;
                host.node_id = Some(self.last_node_id);
            }
        }
        self.hosts.retain(|host| !host.roles.is_empty());
    }

    /// Adds the nodes that have come or gone since an earlier plan to those that a run reports.
    pub(super) fn track_membership_since(&mut self, before: &Self) {
        let ids = |plan: &Self| plan.hosts.iter().filter_map(|host| host.node_id).collect();
        let old: BTreeSet<_> = ids(before);
        let new: BTreeSet<_> = ids(self);

        // A node that the operator was never told to add needs no `candor cluster remove`.
        let gone = old.difference(&new).filter(|id| !self.joining.contains(id));
        self.leaving.extend(gone);
        self.joining.extend(new.difference(&old));
    }

    /// Returns the name of a Kubernetes Service of the chart, such as `-gateway`.
    pub(super) fn service_name(&self, suffix: &str) -> String {
        format!("{}{suffix}.{}.svc", self.release, self.namespace)
    }
}

impl Tenant<'_> {
    pub(super) fn file(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    pub(super) fn key_file(&self) -> String {
        self.file("tenant.key")
    }
}

impl Host {
    /// Returns a host that has no role yet.
    pub(super) fn new(name: &str, tenant: Option<String>) -> Self {
        Self {
            name: name.to_owned(),
            node_id: None,
            roles: BTreeSet::new(),
            tenant,
        }
    }

    pub(super) fn role_directory(&self, role: Role) -> String {
        format!("{}/{}", self.directory(), role.name())
    }

    pub fn directory(&self) -> String {
        format!("hosts/{}", self.name)
    }

    /// Returns the path of a file of one of the host's processes.
    pub(super) fn file(&self, role: Role, name: &str) -> String {
        format!("{}/{name}", self.role_directory(role))
    }

    pub(super) fn address(&self, port: u16) -> String {
        match &self.name {
            name if name.contains(':') => format!("[{name}]:{port}"),
            name => format!("{name}:{port}"),
        }
    }

    /// Returns the socket address on which a process of the host accepts connections.
    pub(super) fn listen_address(&self, port: u16) -> String {
        let is_v6 = self.name.contains(':');
        format!("{}:{port}", if is_v6 { "[::]" } else { "0.0.0.0" })
    }
}

impl Role {
    /// The roles that a complete deployment has beside its nodes.
    pub(super) const SERVICES: [Self; 4] =
        [Self::Gateway, Self::Console, Self::Anchor, Self::Backup];

    pub(super) const ALL: [Self; 6] = [
        Self::Node,
        Self::Gateway,
        Self::Console,
        Self::Anchor,
        Self::Backup,
        Self::Feed,
    ];

    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether two hosts cannot both have the role. Each tenant has a console of its own.
    pub(super) fn is_single(self, is_same_tenant: bool) -> bool {
        match self {
            Self::Node | Self::Gateway => false,
            Self::Console => is_same_tenant,
            Self::Anchor | Self::Backup | Self::Feed => true,
        }
    }

    /// Whether others connect to the process under a name of their choice.
    pub(super) fn accepts_connections(self) -> bool {
        !matches!(self, Self::Backup | Self::Feed)
    }

    pub(super) fn needs_tenant_key(self) -> bool {
        matches!(self, Self::Gateway | Self::Console)
    }

    /// Returns the tenant and the rights of the process's token. A node has none.
    pub(super) fn grant<'a>(self, plan: &'a Plan, host: &Host) -> Option<Grant<'a>> {
        let tenant = plan.tenant_of(host).name;
        Some(match self {
            Self::Node => return None,
            // Both erase: the gateway what it learns of late, and the console on its schedule.
            Self::Gateway => Grant::new(tenant, "read,write"),
            Self::Console => Grant::new(tenant, "audit,write"),
            Self::Anchor => Grant::new("_anchor", "anchor,audit-all"),
            Self::Backup => Grant::new(OPERATORS, "backup"),
            Self::Feed => Grant::new(OPERATORS, "audit-all"),
        })
    }

    /// Returns the names of the process's certificate and key.
    pub(super) fn tls_files(self) -> (&'static str, &'static str) {
        match self {
            Self::Node => ("tls/node.crt", "tls/node.key"),
            _ => ("tls.crt", "tls.key"),
        }
    }
}
