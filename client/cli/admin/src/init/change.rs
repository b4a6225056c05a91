//! The changes that a run makes to the plan of a deployment.

use candor_services::Usage;
use candor_services::secrets::fill_random;

use super::plan::{BackupMode, Host, Plan, Platform, Role};
use super::ports::Port;

pub(super) const DEFAULT_UPSTREAM: &str = "https://api.openai.com/v1";
const DEFAULT_REPLICAS: u8 = 3;

/// The settings of one run, named as the flags of `candor ops init`. What is left out stays as it is.
///
/// Each name and address must have passed its parser in [`super::names`].
pub struct Change {
    pub nodes: Vec<String>,
    pub origin: Option<String>,
    pub tenant: Option<String>,
    pub platform: Option<Platform>,
    pub applications: Vec<String>,
    pub upstream: Option<String>,
    /// Separated by commas.
    pub permanent_fields: Option<String>,
    pub backup_to: Option<String>,
    pub anchors_to: Option<String>,
    pub feed_to: Option<String>,
    /// Further names for the certificates of a role.
    pub aliases: Vec<(Role, String)>,
    pub ports: Vec<(Port, u16)>,
    pub hosts: HostChanges,
    pub chart: ChartChanges,
}

/// The hosts that get a role or leave, on the platforms other than Kubernetes.
#[derive(Default, PartialEq)]
pub struct HostChanges {
    /// The host of the gateway, the console, the anchor and the backup, unless they have their own.
    pub services: Option<String>,
    pub gateway: Vec<String>,
    pub console: Option<String>,
    pub anchor: Option<String>,
    pub backup: Option<String>,
    pub feed: Option<String>,
    /// Pairs of a lost host and the one that takes over its roles.
    pub replace: Vec<(String, String)>,
    pub remove: Vec<String>,
}

/// The settings of the Helm chart.
#[derive(Default, PartialEq)]
pub struct ChartChanges {
    pub release: Option<String>,
    pub namespace: Option<String>,
    pub replicas: Option<u8>,
}

impl Change {
    /// Returns the changed plan, or the first one.
    pub(super) fn apply(&self, before: Option<&Plan>) -> Result<Plan, Usage> {
        let mut plan = match before {
            Some(plan) => plan.clone(),
            None => self.first_plan()?,
        };
        self.reject_changes_to_fixed_settings(&plan)?;
        self.reject_unused_flags(plan.platform)?;

        if plan.platform == Platform::Kubernetes {
            self.chart.assign_roles(&mut plan);
        } else {
            self.hosts.assign_roles(&mut plan, &self.nodes)?;
        }

        if let Some(before) = before {
            plan.track_membership_since(before);
        }
        if plan.hosts_with(Role::Node).next().is_none() {
            let problem = "a deployment needs nodes: name their hosts, usually three";
            return Err(Usage(problem.to_owned()));
        }

        plan.ports.extend(self.ports.iter().copied());
        plan.check_ports(before).map_err(Usage)?;

        for (role, name) in &self.aliases {
            plan.aliases.entry(*role).or_default().insert(name.clone());
        }

        let mut node_aliases = plan.aliases.get(&Role::Node).into_iter().flatten();
        let is_member =
            |name: &&String| plan.hosts_with(Role::Node).any(|host| host.name == **name);
        if let Some(name) = node_aliases.find(is_member) {
            return Err(Usage(format!(
                "`{name}` cannot be both a node and an alias of all nodes, which could then pass for it"
            )));
        }

        plan.applications.extend(self.applications.clone());
        if plan.applications.is_empty() {
            plan.applications.insert("app".to_owned());
        }

        if let Some(fields) = &self.permanent_fields {
            let fields = fields
                .split(',')
                .map(str::trim)
                .filter(|field| !field.is_empty());
            plan.permanent_fields = fields.map(str::to_owned).collect();
        }

        plan.upstream = self.upstream.clone().unwrap_or(plan.upstream);
        plan.backup_to = self.backup_to.clone().or(plan.backup_to);
        plan.anchors_to = self.anchors_to.clone().or(plan.anchors_to);
        plan.feed_to = self.feed_to.clone().or(plan.feed_to);
        Ok(plan)
    }

    /// Returns the directories that `before` has and `after` has not, or that must start anew.
    pub(super) fn directories_to_retire(&self, before: &Plan, after: &Plan) -> Vec<String> {
        let mut directories = Vec::new();
        for old in &before.hosts {
            if self.hosts.is_gone(&old.name) || after.host(&old.name).is_none() {
                directories.push(old.directory());
                continue;
            }

            let roles = |plan: &Plan| -> Vec<Role> {
                let own = plan.processes().filter(|(host, _)| host.name == old.name);
                own.map(|(_, role)| role).collect()
            };
            let remaining = roles(after);
            for role in roles(before) {
                if !remaining.contains(&role) {
                    directories.push(old.role_directory(role));
                }
            }
        }

        for tenant in before.tenants() {
            if after.tenants().all(|other| other.name != tenant.name) {
                directories.push(tenant.directory);
            }
        }
        directories
    }

    fn first_plan(&self) -> Result<Plan, Usage> {
        let Some((origin, tenant)) = self.origin.clone().zip(self.tenant.clone()) else {
            let problem = "a new deployment needs `--origin` and `--tenant`; to change an existing \
                           one, pass its directory as `--folder`";
            return Err(Usage(problem.to_owned()));
        };
        Ok(self.empty_plan(origin, tenant))
    }

    /// Returns a plan without hosts.
    pub(super) fn empty_plan(&self, origin: String, tenant: String) -> Plan {
        Plan {
            release: self.chart.prefix().unwrap_or("candor".to_owned()),
            namespace: self.chart.namespace.clone().unwrap_or("default".to_owned()),
            ..new_plan(origin, tenant, self.platform.unwrap_or_default())
        }
    }

    /// Refuses another value for a setting that the first run has fixed.
    fn reject_changes_to_fixed_settings(&self, plan: &Plan) -> Result<(), Usage> {
        let differs = |requested: Option<&String>, current: &String| {
            requested.is_some_and(|value| value != current)
        };
        let is_other_platform = self
            .platform
            .is_some_and(|platform| platform != plan.platform);
        let namespace = self.chart.namespace.as_ref();
        let flags = [
            ("--origin", differs(self.origin.as_ref(), &plan.origin)),
            ("--tenant", differs(self.tenant.as_ref(), &plan.tenant)),
            ("--platform", is_other_platform),
            (
                "--release",
                differs(self.chart.prefix().as_ref(), &plan.release),
            ),
            ("--namespace", differs(namespace, &plan.namespace)),
        ];

        match flags.into_iter().find(|(_, is_changed)| *is_changed) {
            Some((flag, _)) => Err(Usage(format!(
                "`{flag}` cannot change after the first run: leave it out, or name another `--folder`"
            ))),
            None => Ok(()),
        }
    }

    /// Refuses the flags that would have no effect.
    fn reject_unused_flags(&self, platform: Platform) -> Result<(), Usage> {
        let names_hosts = !self.nodes.is_empty() || self.hosts != HostChanges::default();
        let destinations = [&self.upstream, &self.backup_to, &self.anchors_to];
        let problem = match platform {
            Platform::Kubernetes if names_hosts => {
                "the chart names the hosts: pass `--replicas` in place of host names"
            }
            Platform::Compose | Platform::Systemd if self.chart != ChartChanges::default() => {
                "`--release`, `--namespace` and `--replicas` need `--platform kubernetes`"
            }
            Platform::Compose | Platform::Kubernetes
                if self.feed_to.is_some() || self.hosts.feed.is_some() =>
            {
                "the feed needs `--platform systemd`"
            }
            Platform::Compose if destinations.iter().any(|url| url.is_some()) => {
                "under Compose, set the provider and the buckets in the files beside compose.yaml"
            }
            _ => return Ok(()),
        };

        Err(Usage(problem.to_owned()))
    }
}

/// Returns the plan of a new deployment, without hosts.
pub(super) fn new_plan(origin: String, tenant: String, platform: Platform) -> Plan {
    let mut id = [0; 16];
    fill_random(&mut id);
    Plan {
        id: hex::encode(id),
        platform,
        origin,
        tenant,
        upstream: DEFAULT_UPSTREAM.to_owned(),
        backup_mode: BackupMode::Continuous,
        ..Plan::default()
    }
}

impl HostChanges {
    fn is_gone(&self, name: &str) -> bool {
        let replaced = self.replace.iter().map(|(old, _)| old);
        replaced.chain(&self.remove).any(|gone| gone == name)
    }

    fn assign_roles(&self, plan: &mut Plan, nodes: &[String]) -> Result<(), Usage> {
        let remove_host = |plan: &mut Plan, name: &String| {
            let index = plan
                .hosts
                .iter()
                .position(|host| host.name == *name)
                .ok_or_else(|| Usage(format!("the deployment has no host `{name}`")))?;
            Ok(plan.hosts.remove(index))
        };
        for name in &self.remove {
            remove_host(plan, name)?;
        }

        for (old, new) in &self.replace {
            let Host { roles, tenant, .. } = remove_host(plan, old)?;
            if plan.host(new).is_some() {
                return Err(Usage(format!("the deployment already has a host `{new}`")));
            }

            plan.hosts.push(Host::new(new, tenant));
            for role in roles {
                plan.assign(new, role);
            }
        }

        for (index, name) in nodes.iter().enumerate() {
            if nodes.iter().take(index).any(|earlier| earlier == name) {
                return Err(Usage(format!("node `{name}` is named twice")));
            }
            plan.assign(name, Role::Node);
        }

        let shared = self.services.as_ref();
        for name in &self.gateway {
            plan.assign(name, Role::Gateway);
        }
        if self.gateway.is_empty()
            && let Some(name) = shared
        {
            plan.assign(name, Role::Gateway);
        }

        let others = [
            (self.console.as_ref().or(shared), Role::Console),
            (self.anchor.as_ref().or(shared), Role::Anchor),
            (self.backup.as_ref().or(shared), Role::Backup),
            (self.feed.as_ref(), Role::Feed),
        ];
        for (name, role) in others {
            if let Some(name) = name {
                plan.assign(name, role);
            }
        }
        Ok(())
    }
}

impl ChartChanges {
    /// Returns what the chart's template `candor.name` makes of the release's name.
    fn prefix(&self) -> Option<String> {
        self.release.as_ref().map(|release| match release {
            release if release.contains("candor") => release.clone(),
            release => format!("{release}-candor"),
        })
    }

    pub(super) fn assign_roles(&self, plan: &mut Plan) {
        let replicas = match self.replicas {
            Some(replicas) => replicas,
            None if plan.hosts.is_empty() => DEFAULT_REPLICAS,
            None => return,
        };

        // The chart's `nodeNumbers` decide the IDs, so these are only the numbers of the pods.
        plan.hosts.clear();
        plan.last_node_id = 0;
        let domain = plan.service_name("-nodes");
        for pod in 1..=replicas {
            plan.assign(&format!("{}-{pod}.{domain}", plan.release), Role::Node);
        }

        for role in Role::SERVICES {
            plan.assign(&plan.service_name(&format!("-{}", role.name())), role);
        }
    }
}
