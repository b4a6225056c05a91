//! Says what a run has written, what to do next, and which secrets to take offline.

use std::path::Path;

use super::certificates::NEXT_CA_KEY;
use super::configs::POLICY;
use super::credentials::{CA_KEY, CLIENT_CA_KEY, LOG_KEY, TENANT_KEY};
use super::description;
use super::existing::ExistingLedger;
use super::plan::{BackupMode, Host, Plan, Platform, Role};
use super::ports::Port;
use super::render::FILES;
use super::tokens::NEXT_TOKENS;
use super::tree::{FileTree, Step};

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

/// The result of a run.
pub struct Report<'a> {
    pub plan: &'a Plan,
    pub(super) tree: &'a FileTree<'a>,
    pub(super) existing: Option<&'a ExistingLedger>,
    /// Whether the trust policy exists, which means that the cluster is initialized.
    pub has_policy: bool,
    /// The backup's bucket, if this run has named a new one.
    pub(super) new_bucket: Option<&'a str>,
}

impl Report<'_> {
    /// Returns the number of files that were created or updated.
    pub fn changed_file_count(&self) -> usize {
        self.tree.changed.len()
    }

    /// Returns each path that must not stay on the operator's machine, with the reason.
    pub fn offline_paths(&self) -> impl Iterator<Item = (String, String)> {
        let keys: Vec<_> = self
            .plan
            .tenants()
            .map(|tenant| tenant.key_file())
            .collect();
        let mut paths = OFFLINE.to_vec();
        for key in keys.iter().skip(1) {
            paths.push((key, "decrypts the contents of that tenant"));
        }
        if self.tree.written.originals.contains(FILES) {
            paths.push((FILES, "has your own keys and credentials"));
        }
        if self.tree.written.ca_rotation == Some(Step::Start) {
            paths.push((NEXT_CA_KEY, "can add members to the cluster"));
        }
        if self.tree.written.token_rotation == Some(Step::Start) {
            paths.push((NEXT_TOKENS, "has the next tokens"));
        }
        if self.plan.platform == Platform::Kubernetes {
            paths.push(("kubernetes", "has copies of the keys and tokens"));
        }
        if let Some(retired) = &self.tree.retired {
            paths.push((retired, "has what this run replaced; delete it in time"));
        }

        let describe = |(name, reason): (&str, &str)| (self.path(name), reason.to_owned());
        let paths: Vec<_> = paths.into_iter().map(describe).collect();
        paths.into_iter()
    }

    /// Returns what the operator has to do next, in order.
    pub fn next_steps(&self) -> Vec<String> {
        if self.has_policy
            && self.plan.platform != Platform::Kubernetes
            && self.existing_node_count() == 0
        {
            let step = format!("no earlier node is left, so restore a backup: see {RECOVERY}");
            return vec![step];
        }

        let config = self.quoted_path("operator/client.toml");
        let policy = self.quoted_path(POLICY);
        let mut steps = Vec::new();
        let folder = quoted(&self.tree.root.display().to_string());
        let moving_node = self.moving_node();
        if let Some((ledger, host)) = moving_node {
            let data = ledger.data.display();
            steps.push(format!(
                "move `{data}` to {}, as `/var/lib/candor`",
                host.name
            ));
        }
        if let Some(step) = self.distribution_step() {
            steps.push(step);
        }
        if let Some(bucket) = self.new_bucket {
            let command = format!("candor backup probe {}", quoted(bucket));
            steps.push(format!(
                "with the backup's credentials, try its bucket: {command}"
            ));
        }

        if !self.has_policy {
            steps.extend([
                match self.plan.platform {
                    // The pods' names resolve only inside Kubernetes.
                    Platform::Kubernetes => format!(
                        "initialize the cluster as the chart's README shows, and save the policy as {policy}"
                    ),
                    _ => format!("candor cluster init --config {config} --policy-out {policy}"),
                },
                format!("candor ops init --folder {folder}"),
                "follow the steps that it prints, which start the other services".to_owned(),
            ]);
        } else if self.plan.platform != Platform::Kubernetes {
            if let Some((_, host)) = moving_node {
                let address = quoted(&host.address(self.plan.port(Port::Client)));
                steps.push(format!("candor cluster move {address} --config {config}"));
            }

            let removed = self.plan.leaving.iter();
            steps.extend(removed.map(|id| format!("candor cluster remove {id} --config {config}")));
            for host in self.plan.hosts.iter().filter(|host| self.is_joining(host)) {
                let address = quoted(&host.address(self.plan.port(Port::Client)));
                steps.push(format!("candor cluster add {address} --config {config}"));
            }

            // The policy of a single node would go on accepting that node's word alone.
            if moving_node.is_some() {
                steps.extend([
                    format!(
                        "candor cluster policy --trust {policy} --out {policy} --config {config}"
                    ),
                    format!("candor ops init --folder {folder}"),
                    "follow the steps that it prints, which hand out the new policy".to_owned(),
                ]);
            } else if !steps.is_empty() {
                steps.push(format!("candor doctor --config {config}"));
            }
        }

        steps.extend(self.rotation_steps(&folder));
        steps
    }

    /// Returns how the rotations that are under way go on.
    fn rotation_steps(&self, folder: &str) -> Vec<String> {
        let command = |flags: &str| format!("candor ops init --folder {folder} {flags}");
        let mut steps = Vec::new();
        match self.tree.written.ca_rotation {
            Some(Step::Start) => steps.extend([
                "give the applications, officers and Prometheus their new `ca.crt`".to_owned(),
                command("--rotate-ca switch"),
            ]),
            Some(Step::Switch) => steps.push(command("--rotate-ca finish")),
            Some(Step::Finish) | None => {}
        }

        match self.tree.written.token_rotation {
            Some(Step::Start) => steps.push(command("--rotate-tokens switch")),
            Some(Step::Switch) => steps.extend([
                "give the applications, officers and Prometheus their new tokens".to_owned(),
                command("--rotate-tokens finish"),
            ]),
            Some(Step::Finish) | None => {}
        }
        steps
    }

    /// Returns what the run did with the operator's edits.
    pub fn notes(&self) -> &[String] {
        &self.tree.notes
    }

    /// Returns the ledger that the deployment continues, and the host to which its node moves.
    fn moving_node(&self) -> Option<(&ExistingLedger, &Host)> {
        let ledger = self.existing?;
        let mut hosts = self.plan.hosts.iter();
        let host = hosts.find(|host| host.node_id == Some(ledger.node_id))?;
        Some((ledger, host))
    }

    /// Returns the step that brings the files to where they are used.
    fn distribution_step(&self) -> Option<String> {
        if self.plan.platform == Platform::Kubernetes {
            if self.tree.changed.is_empty() {
                return None;
            }

            let secrets = self.quoted_path("kubernetes/secrets.json");
            let certificates = self.quoted_path("kubernetes/certificates.json");
            let values = self.quoted_path("kubernetes/values.json");
            return Some(format!(
                "kubectl apply --server-side -f {secrets} -f {certificates}\n     \
                 and install or upgrade the chart with --values {values}"
            ));
        }

        // Only the nodes can start before there is a policy.
        let is_due = |host: &&Host| {
            if self.has_policy {
                self.is_changed(host) || self.existing.is_some()
            } else {
                host.node_id.is_some()
            }
        };
        let names: Vec<_> = self
            .plan
            .hosts
            .iter()
            .filter(is_due)
            .map(|host| host.name.as_str())
            .collect();
        if names.is_empty() {
            return None;
        }

        let action = match self.plan.platform {
            Platform::Systemd => "run its `install` there as root",
            _ => "start its container",
        };
        let directory = self.path("hosts/HOST");
        let list = names.join(" ");
        Some(format!(
            "copy `{directory}` to each of these hosts, and {action}:\n     {list}"
        ))
    }

    pub fn warnings(&self) -> Vec<String> {
        let plan = self.plan;
        let mut warnings = self.tree.warnings.clone();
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

        // If no earlier node is left at all, `next_steps` says so.
        if self.has_policy && (1..=plan.leaving.len()).contains(&self.existing_node_count()) {
            warnings.push(format!(
                "without the nodes that leave, the cluster has no majority: if they are lost, see {RECOVERY}"
            ));
        }

        match plan.hosts_with(Role::Node).count() {
            1 | 2 => warnings.push("with fewer than three nodes, none may fail".to_owned()),
            count if count % 2 == 0 => warnings.push(format!(
                "{count} nodes survive no more failures than {}",
                count - 1
            )),
            _ => {}
        }

        for host in plan.hosts_with(Role::Node) {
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
            if plan.hosts_with(role).next().is_none() {
                warnings.push(format!("there is no {name}: add it with `--{name} HOST`"));
            } else if destination.is_none() && plan.platform != Platform::Compose {
                warnings.push(format!(
                    "the {name} writes to its own disk: name a bucket with `{flag}`"
                ));
            }
        }

        warnings.extend(self.backup_warning());
        warnings
    }

    fn backup_warning(&self) -> Option<String> {
        let plan = self.plan;
        let backup = plan.hosts_with(Role::Backup).next()?;
        let has_anchor = plan.hosts_with(Role::Anchor).next().is_some();
        match (plan.backup_mode, plan.platform) {
            (BackupMode::Hourly, Platform::Systemd | Platform::Kubernetes) => Some(format!(
                "the hourly backup can lose an hour: set `backup_mode = \"continuous\"` in `{}`",
                self.path(description::FILE)
            )),
            (_, Platform::Systemd) if has_anchor && !plan.anchor_backs_up(backup) => Some(
                "the backup is not on the anchor's host, so witnesses may see entries that a \
                 restore lacks"
                    .to_owned(),
            ),
            _ => None,
        }
    }

    fn is_joining(&self, host: &Host) -> bool {
        let id = host.node_id;
        id.is_some_and(|id| self.plan.joining.contains(&id))
    }

    /// Returns the number of nodes that the deployment already had.
    fn existing_node_count(&self) -> usize {
        self.plan
            .hosts_with(Role::Node)
            .filter(|host| !self.is_joining(host))
            .count()
    }

    /// Whether a file in the host's directory was created or updated.
    pub fn is_changed(&self, host: &Host) -> bool {
        let directory = host.directory();
        self.tree
            .changed
            .iter()
            .any(|name| Path::new(name).starts_with(&directory))
    }

    pub fn path(&self, name: &str) -> String {
        self.tree.path(name).display().to_string()
    }

    fn quoted_path(&self, name: &str) -> String {
        quoted(&self.path(name))
    }
}

/// Quotes a word of a command that the operator will paste into a shell.
pub fn quoted(word: &str) -> String {
    let quoted = shlex::Quoter::new().allow_nul(true).quote(word);
    quoted
        .expect("invariant: only a NUL is refused")
        .into_owned()
}
