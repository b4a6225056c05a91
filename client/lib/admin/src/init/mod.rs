//! `candor init`: writes everything that a production deployment needs, one directory for each host.
//!
//! | path | contains |
//! | --- | --- |
//! | `plan.json` | the hosts and settings, and what earlier runs wrote |
//! | `offline/` | the CAs and the log keys |
//! | `operator/`, `tenant/` | client configurations for people; the token file, the policy and the tenant key |
//! | `applications/`, `monitoring/` | tokens to hand out |
//! | `hosts/HOST/ROLE/` | what one process needs |
//! | `retired/`, `proposed/` | files that a run replaced, and files that it could not update |

use std::path::PathBuf;

use anyhow::Context as _;
use candor_services::Usage;
use candor_storage::file;

pub use self::change::{Change, ChartChanges, HostChanges};
pub use self::existing::ExistingLedger;
pub use self::plan::{Host, Plan, Platform, Role};
pub use self::report::{Report, quoted};
use self::tree::FileTree;

mod change;
mod configs;
mod credentials;
mod existing;
mod hosts;
mod kubernetes;
pub mod names;
mod plan;
mod report;
mod tree;

/// The inputs of one run.
pub struct Options {
    /// The directory of the deployment.
    pub folder: PathBuf,
    /// Whether to issue all certificates again, for the same keys.
    pub renew: bool,
    /// The file with the provider's API key, for the gateways.
    pub upstream_key_file: Option<PathBuf>,
    /// The ledger that the deployment continues, in place of a new one.
    pub existing: Option<ExistingLedger>,
    pub change: Change,
}

impl Options {
    fn plan(&self, before: Option<&Plan>) -> Result<Plan, Usage> {
        match &self.existing {
            Some(ledger) => ledger.plan(&self.change, before),
            None => self.change.apply(before),
        }
    }
}

/// Creates or updates a deployment, and passes the result to `on_report`.
///
/// The run is finished only once `on_report` succeeds. Until then, the next run reports the same
/// changes again, so that the operator cannot miss a step.
pub fn run<T>(
    options: &Options,
    on_report: impl FnOnce(&Report<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let folder = &options.folder;
    // A first run with invalid arguments creates nothing.
    if Plan::read(folder)?.is_none() {
        options.plan(None)?;
    }

    let cannot_write = || format!("cannot write to `{}`", folder.display());
    file::create_private_directory(folder).with_context(cannot_write)?;
    let _lock = file::lock(&folder.join(".lock"))
        .with_context(cannot_write)?
        .context("another `candor init` is running there")?;

    let before = Plan::read(folder)?;
    let mut plan = options.plan(before.as_ref())?;
    let mut tree = FileTree::open(folder, std::mem::take(&mut plan.written))?;
    if let Some(ledger) = &options.existing {
        ledger.copy_files(&mut tree)?;
    }
    let policy = configs::read_policy(&tree, &plan)?;

    let upstream_key = options.upstream_key_file.as_deref();
    credentials::create_keys(&mut tree, &plan, upstream_key)?;
    for directory in options.change.directories_to_retire(before.as_ref(), &plan) {
        credentials::retire(&mut tree, &directory)?;
    }

    // From here on, a run without arguments finishes an interrupted one.
    plan.save(&tree)?;
    let write_result = write_deployment(&mut tree, &plan, policy.as_deref(), options.renew);
    plan.save(&tree)?;
    write_result?;

    let report = Report {
        plan: &plan,
        tree: &tree,
        existing: options.existing.as_ref(),
        has_policy: policy.is_some(),
    };
    let reported = on_report(&report)?;

    plan.joining.clear();
    plan.leaving.clear();
    plan.save(&tree)?;
    tree.finish()?;
    Ok(reported)
}

fn write_deployment(
    tree: &mut FileTree<'_>,
    plan: &Plan,
    policy: Option<&str>,
    renew: bool,
) -> anyhow::Result<()> {
    credentials::issue_tokens(tree, plan)?;
    credentials::issue_certificates(tree, plan, renew)?;
    // While this directory is offline, a run would give every host new keys and tokens.
    tree.written.originals.insert("hosts".to_owned());

    configs::write_for_people(tree, plan, policy)?;
    match plan.platform {
        Platform::Kubernetes => kubernetes::write(tree, plan, policy),
        Platform::Compose | Platform::Systemd => hosts::write(tree, plan, policy),
    }
}
