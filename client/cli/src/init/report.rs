//! Says what a run has written, what to do next, and which secrets to take offline.

use std::path::Path;

use serde_json::{Value, json};

use super::configs::{CLIENT_PORT, POLICY};
use super::credentials::{CA_KEY, CLIENT_CA_KEY, LOG_KEY, TENANT_KEY};
use super::plan::{Host, Plan, Platform, Role};
use super::tree::Tree;
use crate::common::output::Lines;

const RECOVERY: &str = "docs/operate/recovery.md";
/// What must not stay on the operator's machine, and why.
const OFFLINE: [(&str, &str); 5] = [
    (LOG_KEY, "signs the ledger; a restore needs it"),
    (CA_KEY, "can add members to the cluster"),
    (CLIENT_CA_KEY, "can issue client certificates"),
    (
        TENANT_KEY,
        "decrypts all contents, which are lost without it",
    ),
    ("hosts", "has each host's keys and tokens"),
];

pub(super) struct Report<'a> {
    pub(super) plan: &'a Plan,
    pub(super) tree: &'a Tree<'a>,
    pub(super) has_policy: bool,
}

impl Report<'_> {
    pub(super) fn json(&self) -> Value {
        let hosts = self.plan.hosts.iter().map(|host| {
            json!({
                "name": host.name, "node_id": host.node_id, "roles": host.roles,
                "directory": self.path(&host.directory()), "changed": self.is_changed(host),
            })
        });
        let offline = self.offline().map(|(path, _)| path);
        json!({
            "origin": self.plan.origin,
            "hosts": hosts.collect::<Vec<_>>(),
            "has_policy": self.has_policy,
            "removed_nodes": self.plan.leaving,
            "offline": offline.collect::<Vec<_>>(),
            "next_steps": self.steps(),
            "warnings": self.warnings(),
        })
    }

    pub(super) fn text(&self) -> String {
        let mut text = Lines::default();
        let folder = self.tree.root.display();
        match self.tree.changed.len() {
            0 => text.push(format_args!("`{folder}` is up to date\n")),
            1 => text.push(format_args!("wrote 1 file to `{folder}`\n")),
            count => text.push(format_args!("wrote {count} files to `{folder}`\n")),
        }

        let hosts = self.plan.hosts.iter();
        table(&mut text, hosts.map(|it| (it.name.clone(), roles(it))));
        let steps = self.steps();
        if !steps.is_empty() {
            text.push("\nNext:");
        }

        for (number, step) in (1..).zip(steps) {
            text.push(format_args!("  {number}. {step}"));
        }
        text.push("\nThen take these offline. A later `candor init` needs them back:");
        table(&mut text, self.offline());
        for (at, warning) in self.warnings().iter().enumerate() {
            let gap = if at == 0 { "\n" } else { "" };
            text.push(format_args!("{gap}warning: {warning}"));
        }
        text.into_text()
    }

    fn offline(&self) -> impl Iterator<Item = (String, String)> {
        let is_chart = self.plan.platform == Platform::Kubernetes;
        let manifests = is_chart.then_some(("kubernetes", "has copies of the keys and tokens"));
        let retired = self.tree.retired.as_deref();
        let retired = retired.map(|it| (it, "has what this run replaced; delete it in time"));
        let paths = OFFLINE.into_iter().chain(manifests).chain(retired);
        paths.map(|(name, reason)| (self.path(name), reason.to_owned()))
    }

    fn steps(&self) -> Vec<String> {
        let [config, policy] = ["operator/client.toml", POLICY].map(|it| self.argument(it));
        if self.has_policy && self.plan.platform != Platform::Kubernetes && self.staying() == 0 {
            let step = format!("no earlier node is left, so restore a backup: see {RECOVERY}");
            return vec![step];
        }

        let mut steps = Vec::from_iter(self.distribution());
        if !self.has_policy {
            let folder = quoted(&self.tree.root.display().to_string());
            steps.extend([
                match self.plan.platform {
                    // The pods' names resolve only inside Kubernetes.
                    Platform::Kubernetes => format!(
                        "initialize the cluster as the chart's README shows, and save the policy as {policy}"
                    ),
                    _ => format!("candor cluster init --config {config} --policy-out {policy}"),
                },
                format!("candor init --folder {folder}"),
                "follow the steps that it prints, which start the other services".to_owned(),
            ]);
        } else if self.plan.platform != Platform::Kubernetes {
            let removed = self.plan.leaving.iter();
            steps.extend(removed.map(|id| format!("candor cluster remove {id} --config {config}")));
            for host in self.plan.hosts.iter().filter(|it| self.is_joining(it)) {
                let address = quoted(&host.address(CLIENT_PORT));
                steps.push(format!("candor cluster add {address} --config {config}"));
            }
            if !steps.is_empty() {
                steps.push(format!("candor doctor --config {config}"));
            }
        }
        steps
    }

    /// Returns the step that brings the files to where they are used.
    fn distribution(&self) -> Option<String> {
        if self.plan.platform == Platform::Kubernetes {
            let [secrets, certificates, values] = ["secrets", "certificates", "values"]
                .map(|name| self.argument(&format!("kubernetes/{name}.json")));
            return (!self.tree.changed.is_empty()).then(|| {
                format!(
                    "kubectl apply --server-side -f {secrets} -f {certificates}\n     \
                     and install or upgrade the chart with --values {values}"
                )
            });
        }

        let is_due = |host: &&Host| {
            if self.has_policy {
                self.is_changed(host)
            } else {
                host.node_id.is_some()
            }
        };
        let hosts = self.plan.hosts.iter().filter(is_due);
        let names: Vec<_> = hosts.map(|host| host.name.as_str()).collect();
        let action = match self.plan.platform {
            Platform::Systemd => "run its `install` there as root",
            _ => "start its container",
        };
        let directory = self.path("hosts/HOST");
        let list = names.join(" ");
        let step = format!("copy `{directory}` to each of these hosts, and {action}:\n     {list}");
        (!names.is_empty()).then_some(step)
    }

    fn warnings(&self) -> Vec<String> {
        let plan = self.plan;
        let mut warnings = Vec::new();
        for name in &self.tree.conflicts {
            let path = self.path(name);
            let proposal = self.path(&format!("proposed/{name}"));
            warnings.push(format!(
                "`{path}` has your edits and was not updated: merge `{proposal}` into it, then delete that"
            ));
        }

        for name in &self.tree.not_renewed {
            let path = self.path(name);
            warnings.push(format!(
                "`{path}` is your own and was not renewed: replace it, or delete it to get a new one"
            ));
        }

        if self.has_policy && (1..=plan.leaving.len()).contains(&self.staying()) {
            warnings.push(format!(
                "without the nodes that leave, the cluster has no majority: if they are lost, see {RECOVERY}"
            ));
        }

        match plan.hosts_of(Role::Node).count() {
            1 | 2 => warnings.push("with fewer than three nodes, none may fail".to_owned()),
            count if count % 2 == 0 => warnings.push(format!(
                "{count} nodes survive no more failures than {}",
                count - 1
            )),
            _ => {}
        }

        for host in plan.hosts_of(Role::Node) {
            if host.roles.iter().any(|role| role.needs_tenant_key()) {
                let name = &host.name;
                warnings.push(format!(
                    "{name} has both a node and the tenant key, so its disk reveals all contents"
                ));
            }
        }

        for (role, destination, flag) in [
            (Role::Backup, &plan.backup_to, "--backup-to"),
            (Role::Anchor, &plan.anchors_to, "--anchors-to"),
        ] {
            let name = role.name();
            if plan.hosts_of(role).next().is_none() {
                warnings.push(format!("there is no {name}: add it with `--{name} HOST`"));
            } else if destination.is_none() && plan.platform != Platform::Compose {
                warnings.push(format!(
                    "the {name} writes to its own disk: name a bucket with `{flag}`"
                ));
            }
        }
        warnings
    }

    fn is_joining(&self, host: &Host) -> bool {
        let id = host.node_id;
        id.is_some_and(|id| self.plan.joining.contains(&id))
    }

    /// Returns the number of nodes that the deployment already had.
    fn staying(&self) -> usize {
        let nodes = self.plan.hosts_of(Role::Node);
        nodes.filter(|host| !self.is_joining(host)).count()
    }

    fn is_changed(&self, host: &Host) -> bool {
        let mut changed = self.tree.changed.iter();
        let directory = host.directory();
        changed.any(|name| Path::new(name).starts_with(&directory))
    }

    fn path(&self, name: &str) -> String {
        self.tree.path(name).display().to_string()
    }

    fn argument(&self, name: &str) -> String {
        quoted(&self.path(name))
    }
}

fn roles(host: &Host) -> String {
    let describe = |role: &Role| match (role, host.node_id) {
        (Role::Node, Some(id)) => format!("node {id}"),
        _ => role.name().to_owned(),
    };
    let roles: Vec<_> = host.roles.iter().map(describe).collect();
    roles.join(", ")
}

fn table(text: &mut Lines, rows: impl Iterator<Item = (String, String)>) {
    let rows: Vec<_> = rows.collect();
    let width = rows.iter().map(|(left, _)| left.len()).max().unwrap_or(0);
    for (left, right) in rows {
        text.push(format_args!("  {left:width$}  {right}"));
    }
}

/// Quotes a word of a command that the operator will paste into a shell.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-:".contains(c);
    if word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
