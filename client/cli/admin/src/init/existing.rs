//! `candor ops init --from`: a deployment that continues the ledger of a single node.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use candor_services::Usage;
use candor_services::files::read_text;
use zeroize::Zeroizing;

use super::change::Change;
use super::configs::POLICY;
use super::credentials::{LOG_KEY, TENANT_KEY, TOKENS};
use super::plan::{Plan, Platform};
use super::tokens;
use super::tree::FileTree;

/// A stopped node that is the only member of its ledger, and the files that belong to it.
pub struct ExistingLedger {
    pub origin: String,
    pub tenant: String,
    pub permanent_fields: Vec<String>,
    pub node_id: u64,
    /// The node's data directory.
    pub data: PathBuf,
    pub log_key: PathBuf,
    pub tenant_key: PathBuf,
    pub tokens: PathBuf,
    /// The files of the tokens that were made for this node's own services and users.
    pub own_tokens: Vec<PathBuf>,
    pub policy: PathBuf,
}

impl ExistingLedger {
    /// Returns the plan in which the first host has this node, and the others join it.
    pub(super) fn plan(&self, change: &Change, before: Option<&Plan>) -> Result<Plan, Usage> {
        let start = match before {
            Some(plan) if plan.origin == self.origin => plan.clone(),
            Some(_) => {
                let problem = "the deployment has another ledger: name a new `--folder`";
                return Err(Usage(problem.to_owned()));
            }
            None => Plan {
                platform: Platform::Systemd,
                permanent_fields: self.permanent_fields.clone(),
                last_node_id: self.node_id.saturating_sub(1),
                ..change.empty_plan(self.origin.clone(), self.tenant.clone())
            },
        };

        let mut plan = change.apply(Some(&start))?;
        let node_ids = plan.hosts.iter().filter_map(|host| host.node_id);
        plan.joining = node_ids.filter(|id| *id != self.node_id).collect();
        Ok(plan)
    }

    /// Copies the keys, the token file and the trust policy, unless an earlier run has.
    pub(super) fn copy_files(&self, tree: &mut FileTree<'_>) -> anyhow::Result<()> {
        for (from, to) in [
            (&self.log_key, LOG_KEY),
            (&self.tenant_key, TENANT_KEY),
            (&self.tokens, TOKENS),
            (&self.policy, POLICY),
        ] {
            let name = from.display();
            let bytes =
                Zeroizing::new(fs::read(from).with_context(|| format!("cannot read `{name}`"))?);
            if !tree.has(to)? {
                tree.replace(to, &*bytes)?;
            } else if [LOG_KEY, TENANT_KEY].contains(&to) {
                ensure!(
                    tree.bytes(to)? == bytes,
                    "`{}` differs from `{name}`: name a new `--folder`",
                    tree.path(to).display()
                );
            }
        }

        for path in &self.own_tokens {
            let token = Zeroizing::new(read_text(path)?);
            tokens::inherit(tree, token.trim());
        }
        Ok(())
    }
}
