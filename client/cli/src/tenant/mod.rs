//! `candor ops tenant`: tenants, their usage and quotas, and their removal.

mod create;
mod remove;
mod size;
mod usage;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use indicatif::BinaryBytes;
use serde_json::json;

use self::size::Quota;
use crate::common::admin::AdminFlags;
use crate::common::output::Output;
use crate::common::session;

/// Create and remove tenants, and manage their usage and quotas.
///
/// Changes are recorded in the ledger and apply to all nodes. These commands need the right `admin`.
/// A tenant that a token file names exists without being created.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor ops tenant create globex --quota 50GiB
  candor ops tenant list
  candor ops tenant remove globex --export globex-export --approver dpo")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create a tenant, with its key.
    ///
    /// The key is registered at once, so the nodes take no contents that it does not encrypt.
    Create {
        /// The tenant's name, which is permanent.
        name: String,
        /// Limit on the bytes that it writes, such as `50GiB`.
        #[arg(long, value_name = "SIZE", default_value = "none")]
        quota: Quota,
        /// The new file for its key (mode 0600). Default: `NAME.key`.
        #[arg(long, value_name = "FILE")]
        tenant_key: Option<PathBuf>,
        #[command(flatten)]
        flags: AdminFlags,
    },
    /// List the tenants with their usage and quotas.
    List {
        #[command(flatten)]
        flags: AdminFlags,
    },
    /// Show the entries, contents and outputs that a tenant has written.
    Usage {
        /// The tenant.
        name: String,
        #[command(flatten)]
        flags: AdminFlags,
    },
    /// Set or lift a tenant's quota.
    ///
    /// At its quota, a tenant's new records, results and lookups fail with `QUOTA_EXCEEDED`. It can
    /// still search, read, export, hold, revoke and erase. Erasure does not lower its usage.
    Quota {
        /// The tenant.
        name: String,
        /// Limit on the bytes that it has written, such as `50GiB`, or `none`.
        #[arg(value_name = "SIZE")]
        quota: Quota,
        #[command(flatten)]
        flags: AdminFlags,
    },
    Remove(Box<remove::Arguments>),
}

pub(crate) fn run(mut args: Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let flags = match &mut args.command {
        Command::Create { flags, .. }
        | Command::List { flags }
        | Command::Usage { flags, .. }
        | Command::Quota { flags, .. } => flags,
        Command::Remove(args) => &mut args.flags,
    };
    flags.prefer(candor_client::internal::owner::OPERATOR);

    session::block_on(async {
        match &args.command {
            Command::Create {
                name,
                quota,
                tenant_key,
                flags,
            } => create::run(name, *quota, tenant_key.as_deref(), flags, output).await,
            Command::List { flags } => usage::list(&flags.client()?, output).await,
            Command::Usage { name, flags } => usage::show(&flags.client()?, name, output).await,
            Command::Quota {
                name,
                quota: Quota(bytes),
                flags,
            } => {
                flags.client()?.admin().set_quota(name, *bytes).await?;
                output.print(json!({ "tenant": name, "quota_bytes": bytes }), || {
                    format!("tenant {name} has {}", describe_quota(*bytes))
                })
            }
            Command::Remove(args) => Box::pin(remove::run(args, output)).await,
        }
    })
}

fn describe_quota(bytes: Option<u64>) -> String {
    match bytes {
        Some(bytes) => format!("a quota of {}", BinaryBytes(bytes)),
        None => "no quota".to_owned(),
    }
}
