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
use std::process::ExitCode;

use anyhow::Context as _;
use candor_storage::file;
use clap::Args;

use self::change::Change;
use self::plan::{Plan, Platform};
use self::report::Report;
use self::tree::Tree;
use crate::common::output::Output;

mod change;
mod configs;
mod credentials;
mod hosts;
mod kubernetes;
mod names;
mod plan;
mod report;
mod tree;

/// Write the certificates, keys, tokens, configurations and units of a deployment.
///
/// Each host gets a directory with only the secrets that it needs, and a script that installs and
/// starts its services. Nothing is sent over the network.
///
/// The hosts and settings are remembered, so later runs need only what changes. A run never
/// overwrites a secret, or a file that you have edited.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor init --origin ledger.example.net/audit --tenant acme --services ai.example.net \\
    node-1.example.net node-2.example.net node-3.example.net
  candor init node-4.example.net
  candor init --replace node-2.example.net=node-5.example.net
  candor init --renew")]
pub(crate) struct Arguments {
    /// Directory of the deployment.
    #[arg(long, value_name = "DIR", default_value = "deployment")]
    folder: PathBuf,
    /// Issue all certificates again, for the same keys. They are valid for a year.
    #[arg(long)]
    renew: bool,
    /// File with the provider's API key, for the gateways. Without one, callers bring their own.
    #[arg(long, value_name = "FILE")]
    upstream_key_file: Option<PathBuf>,
    #[command(flatten)]
    change: Change,
}

/// Runs `candor init`.
pub(crate) fn run(arguments: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let folder = &arguments.folder;
    // A first run with invalid arguments creates nothing.
    if Plan::read(folder)?.is_none() {
        arguments.change.apply(None)?;
    }

    let cannot = || format!("cannot write to `{}`", folder.display());
    file::create_private_directory(folder).with_context(cannot)?;
    let lock = file::lock(&folder.join(".lock")).with_context(cannot)?;
    let _lock = lock.context("another `candor init` is running there")?;

    let before = Plan::read(folder)?;
    let mut plan = arguments.change.apply(before.as_ref())?;
    let mut tree = Tree::open(folder, std::mem::take(&mut plan.written))?;
    let policy = configs::read_policy(&tree, &plan)?;
    let upstream_key = arguments.upstream_key_file.as_deref();
    credentials::create_keys(&mut tree, &plan, upstream_key)?;
    for directory in arguments.change.departures(before.as_ref(), &plan) {
        credentials::retire(&mut tree, &directory)?;
    }

    // From here on, a run without arguments finishes an interrupted one.
    plan.save(&tree)?;
    let written = write(&mut tree, &plan, policy.as_deref(), arguments.renew);
    plan.save(&tree)?;
    written?;
    let report = Report {
        plan: &plan,
        tree: &tree,
        has_policy: policy.is_some(),
    };
    let status = output.print(report.json(), || report.text())?;
    plan.joining.clear();
    plan.leaving.clear();
    plan.save(&tree)?;
    tree.finish()?;
    Ok(status)
}

fn write(
    tree: &mut Tree<'_>,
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
