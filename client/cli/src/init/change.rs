//! The flags that describe a deployment, and how they change its plan.

use clap::Args;

use super::names;
use super::plan::{Plan, Platform, Role};
use crate::common::error::Usage;
use crate::common::secrets::fill_random;

const UPSTREAM: &str = "https://api.openai.com/v1";

#[derive(Args)]
pub(super) struct Change {
    /// Host name or IP address of each node. A later run adds those that are new.
    #[arg(value_name = "NODE", value_parser = names::host)]
    nodes: Vec<String>,
    /// Permanent name of the ledger, such as `ledger.example.net/audit`. Required in the first run.
    #[arg(long, value_parser = names::origin)]
    origin: Option<String>,
    /// Tenant of the gateway and the console. Required in the first run.
    #[arg(long, value_parser = names::tenant)]
    tenant: Option<String>,
    /// What runs the processes. Default: systemd.
    #[arg(long, value_enum)]
    platform: Option<Platform>,
    /// Create a token that can only call the gateway. Repeatable. Default: one named `app`.
    #[arg(long = "application", value_name = "NAME", value_parser = names::application)]
    applications: Vec<String>,
    /// Base URL of the model provider. Default: `https://api.openai.com/v1`.
    #[arg(long, value_name = "URL", value_parser = names::web_url)]
    upstream: Option<String>,
    /// Comma-separated custom record fields that are permanent. Default: none, so all are erasable.
    #[arg(long, value_name = "FIELDS", value_parser = names::field)]
    permanent_fields: Option<String>,
    /// Bucket for backups, such as `s3://backups/candor`. Default: the disk of the backup's host.
    #[arg(long, value_name = "URL", value_parser = names::bucket)]
    backup_to: Option<String>,
    /// Bucket for daily anchors. Default: the disk of the anchor's host.
    #[arg(long, value_name = "URL", value_parser = names::bucket)]
    anchors_to: Option<String>,
    /// OTLP/HTTP receiver for the feed. Default: a file on the feed's host.
    #[arg(long, value_name = "URL", value_parser = names::web_url)]
    feed_to: Option<String>,
    /// Add a name to the certificates of a role, as in `gateway=ai.example.com`. Repeatable.
    #[arg(long = "alias", value_name = "ROLE=NAME", value_parser = names::alias)]
    aliases: Vec<(Role, String)>,
    #[command(flatten)]
    hosts: HostFlags,
    #[command(flatten)]
    chart: ChartFlags,
}

#[derive(Args, Default, PartialEq)]
#[command(next_help_heading = "Hosts")]
struct HostFlags {
    /// Host of the gateway, the console, the anchor and the backup, unless they have their own.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    services: Option<String>,
    /// Host of a gateway. Repeatable.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    gateway: Vec<String>,
    /// Host of the console.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    console: Option<String>,
    /// Host of the anchor and the index.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    anchor: Option<String>,
    /// Host of the hourly backup.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    backup: Option<String>,
    /// Host of the feed, which sends all entries to a log system.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    feed: Option<String>,
    /// Give a lost host's roles to a new machine, with a new node ID, keys and tokens. Repeatable.
    #[arg(long, value_name = "HOST[=NEW]", value_parser = names::replacement)]
    replace: Vec<(String, String)>,
    /// Remove a host, and its tokens. Repeatable.
    #[arg(long, value_name = "HOST", value_parser = names::host)]
    remove: Vec<String>,
}

#[derive(Args, Default, PartialEq)]
#[command(next_help_heading = "Kubernetes")]
struct ChartFlags {
    /// Name of the Helm release. Default: candor.
    #[arg(long, value_name = "NAME", value_parser = names::label)]
    release: Option<String>,
    /// Namespace of the release. Default: default.
    #[arg(long, value_name = "NAME", value_parser = names::label)]
    namespace: Option<String>,
    /// Number of nodes. Default: 3.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    replicas: Option<u8>,
}

impl Change {
    /// Returns the changed plan, or the first one.
    pub(super) fn apply(&self, before: Option<&Plan>) -> Result<Plan, Usage> {
        let mut plan = before.cloned().map_or_else(|| self.first_plan(), Ok)?;
        self.check_permanent(&plan)?;
        self.check_platform(plan.platform)?;
        if plan.platform == Platform::Kubernetes {
            self.chart.place(&mut plan);
        } else {
            self.hosts.place(&mut plan, &self.nodes)?;
        }

        if let Some(before) = before {
            plan.note_membership_since(before);
        }
        if plan.hosts_of(Role::Node).next().is_none() {
            let problem = "a deployment needs nodes: name their hosts, usually three";
            return Err(Usage(problem.to_owned()));
        }

        for (role, name) in &self.aliases {
            plan.aliases.entry(*role).or_default().insert(name.clone());
        }
        let mut shared = plan.aliases.get(&Role::Node).into_iter().flatten();
        let is_member = |name: &&String| plan.hosts_of(Role::Node).any(|it| it.name == **name);
        if let Some(name) = shared.find(is_member) {
            return Err(Usage(format!(
                "`{name}` cannot be both a node and an alias of all nodes, which could then pass for it"
            )));
        }

        plan.applications.extend(self.applications.clone());
        if plan.applications.is_empty() {
            plan.applications.insert("app".to_owned());
        }
        if let Some(fields) = &self.permanent_fields {
            let fields = fields.split(',').map(str::trim).filter(|it| !it.is_empty());
            plan.permanent_fields = fields.map(str::to_owned).collect();
        }

        plan.upstream = self.upstream.clone().unwrap_or(plan.upstream);
        plan.backup_to = self.backup_to.clone().or(plan.backup_to);
        plan.anchors_to = self.anchors_to.clone().or(plan.anchors_to);
        plan.feed_to = self.feed_to.clone().or(plan.feed_to);
        Ok(plan)
    }

    /// Returns the directories that `before` has and `after` has not.
    pub(super) fn departures(&self, before: Option<&Plan>, after: &Plan) -> Vec<String> {
        let mut directories = Vec::new();
        for old in before.iter().flat_map(|plan| &plan.hosts) {
            let replaced = self.hosts.replace.iter().map(|(name, _)| name);
            let is_gone = replaced.chain(&self.hosts.remove).any(|it| *it == old.name);
            if let Some(new) = after.host(&old.name).filter(|_| !is_gone) {
                let moved = old.roles.difference(&new.roles);
                directories.extend(moved.map(|it| format!("{}/{}", old.directory(), it.name())));
            } else {
                directories.push(old.directory());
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

        let mut id = [0; 16];
        fill_random(&mut id);
        Ok(Plan {
            id: hex::encode(id),
            platform: self.platform.unwrap_or_default(),
            origin,
            tenant,
            upstream: UPSTREAM.to_owned(),
            release: self.chart.prefix().unwrap_or("candor".to_owned()),
            namespace: self.chart.namespace.clone().unwrap_or("default".to_owned()),
            ..Plan::default()
        })
    }

    fn check_permanent(&self, plan: &Plan) -> Result<(), Usage> {
        let differs = |given: Option<&String>, kept: &String| given.is_some_and(|it| it != kept);
        let is_other_platform = self.platform.is_some_and(|it| it != plan.platform);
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
    fn check_platform(&self, platform: Platform) -> Result<(), Usage> {
        let names_hosts = !self.nodes.is_empty() || self.hosts != HostFlags::default();
        let destinations = [&self.upstream, &self.backup_to, &self.anchors_to];
        let problem = match platform {
            Platform::Kubernetes if names_hosts => {
                "the chart names the hosts: pass `--replicas` in place of host names"
            }
            Platform::Compose | Platform::Systemd if self.chart != ChartFlags::default() => {
                "`--release`, `--namespace` and `--replicas` need `--platform kubernetes`"
            }
            Platform::Compose | Platform::Kubernetes
                if self.feed_to.is_some() || self.hosts.feed.is_some() =>
            {
                "the feed needs `--platform systemd`"
            }
            Platform::Compose if destinations.iter().any(|it| it.is_some()) => {
                "under Compose, set the provider and the buckets in the files beside compose.yaml"
            }
            _ => return Ok(()),
        };
        Err(Usage(problem.to_owned()))
    }
}

impl HostFlags {
    fn place(&self, plan: &mut Plan, nodes: &[String]) -> Result<(), Usage> {
        let take = |plan: &mut Plan, name: &String| {
            let at = plan.hosts.iter().position(|host| host.name == *name);
            let at = at.ok_or_else(|| Usage(format!("the deployment has no host `{name}`")))?;
            Ok(plan.hosts.remove(at))
        };
        for name in &self.remove {
            take(plan, name)?;
        }

        for (old, new) in &self.replace {
            let roles = take(plan, old)?.roles;
            if plan.host(new).is_some() {
                return Err(Usage(format!("the deployment already has a host `{new}`")));
            }
            for role in roles {
                plan.assign(new, role);
            }
        }

        for (at, name) in nodes.iter().enumerate() {
            if nodes.iter().take(at).any(|earlier| earlier == name) {
                return Err(Usage(format!("node `{name}` is named twice")));
            }
            plan.assign(name, Role::Node);
        }

        let shared = self.services.as_ref();
        let gateways = self.gateway.iter().map(Some);
        let gateways = gateways.chain([shared.filter(|_| self.gateway.is_empty())]);
        let others = [
            (self.console.as_ref().or(shared), Role::Console),
            (self.anchor.as_ref().or(shared), Role::Anchor),
            (self.backup.as_ref().or(shared), Role::Backup),
            (self.feed.as_ref(), Role::Feed),
        ];
        for (name, role) in gateways.map(|name| (name, Role::Gateway)).chain(others) {
            if let Some(name) = name {
                plan.assign(name, role);
            }
        }
        Ok(())
    }
}

impl ChartFlags {
    /// Returns what the chart's template `candor.name` makes of the release's name.
    fn prefix(&self) -> Option<String> {
        self.release.as_ref().map(|release| match release {
            release if release.contains("candor") => release.clone(),
            release => format!("{release}-candor"),
        })
    }

    fn place(&self, plan: &mut Plan) {
        let Some(replicas) = self.replicas.or(plan.hosts.is_empty().then_some(3)) else {
            return;
        };

        // The chart's `nodeNumbers` decide the IDs, so these are only the numbers of the pods.
        (plan.hosts, plan.last_node_id) = (Vec::new(), 0);
        let domain = plan.service_name("-nodes");
        for pod in 1..=replicas {
            plan.assign(&format!("{}-{pod}.{domain}", plan.release), Role::Node);
        }

        for role in Role::SERVICES {
            plan.assign(&plan.service_name(&format!("-{}", role.name())), role);
        }
    }
}
