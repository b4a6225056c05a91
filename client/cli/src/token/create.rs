//! `candor token create`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use candor_client::Caller;
use candor_ledger::time::Micros;
use clap::{Args, ValueEnum};
use serde_json::Value;

use super::describe;
use super::directory::ClientDirectory;
use crate::common::admin::{AdminFlags, time_after};
use crate::common::duration;
use crate::common::output::Output;

/// Create a token, and print it or write a working client configuration.
///
/// The ledger records the token's hash, so the token itself cannot be shown again.
#[derive(Args)]
pub(super) struct Arguments {
    /// Who the token is for, which decides its rights.
    #[arg(long = "for", value_name = "JOB", conflicts_with = "rights")]
    job: Option<Job>,
    /// Actor name recorded in every entry that the token creates.
    #[arg(long)]
    actor: String,
    /// Tenant whose data the token can access. Default: the configuration's.
    #[arg(long)]
    tenant: Option<String>,
    /// Comma-separated rights: gateway, read, append, invalidate, write, entries, audit, audit-all,
    /// operate, admin, metrics, backup, anchor, sign-in. No right implies another.
    #[arg(long, default_value = "read,append", value_delimiter = ',')]
    rights: Vec<String>,
    /// Lifetime of the token, such as `12h` or `90d`. Default: valid until revoked.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    expires: Option<Duration>,
    /// Maximum requests per second on each node.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Maximum size of a request.
    #[arg(long, value_name = "BYTES")]
    max_bytes: Option<u64>,
    /// Hide what was recorded before this UTC date or time. Only with the rights `entries` and
    /// `audit`.
    #[arg(long, value_name = "TIME", value_parser = Micros::parse_typed)]
    records_from: Option<Micros>,
    /// Hide what was recorded after this UTC date or time. A date includes the whole day.
    #[arg(long, value_name = "TIME", value_parser = Micros::parse_typed_end)]
    records_to: Option<Micros>,
    /// Create this directory with a `client.toml` and the files that it names, instead of printing
    /// the token.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Tenant key to copy into the directory. The rights `read`, `append`, `write` and `audit` need
    /// one. Default: that of the tenant's configuration in this deployment or ledger's directory.
    #[arg(long, value_name = "FILE", requires = "out")]
    tenant_key: Option<PathBuf>,
    #[command(flatten)]
    pub(super) flags: AdminFlags,
}

/// The usual holders of a token.
#[derive(Clone, Copy, ValueEnum)]
enum Job {
    /// Adds and reads records, and cannot erase: `read,append`.
    Application,
    /// Reads everything of the tenant, writes reports, holds and erases: `audit,write`.
    Officer,
    /// Reads everything of the tenant, including prompts, and changes nothing: `audit`.
    Auditor,
    /// Runs the cluster and its backups, and creates any token: `operate,admin,audit-all,backup`.
    Operator,
}

impl Job {
    fn rights(self) -> &'static [&'static str] {
        match self {
            Self::Application => &["read", "append"],
            Self::Officer => &["audit", "write"],
            Self::Auditor => &["audit"],
            Self::Operator => &["operate", "admin", "audit-all", "backup"],
        }
    }
}

pub(super) async fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let client = args.flags.client()?;
    let holder = holder_from_flags(args, client.tenant());

    // Everything that can fail locally comes first, so that it leaves no unused token.
    let prepare = |out: &PathBuf| {
        ClientDirectory::create(out, &args.flags, &holder, args.tenant_key.as_deref())
    };
    let directory = args.out.as_ref().map(prepare).transpose()?;
    let (secret, token) = client.admin().create_token(&holder).await?;

    let (name, value) = match directory {
        Some(directory) => ("config", directory.finish(&secret)?.display().to_string()),
        None => ("token", secret.to_string()),
    };
    let mut fields = describe::token_json(&token);
    if let Value::Object(fields) = &mut fields {
        fields.insert(name.to_owned(), value.clone().into());
    }

    output.print(fields, || {
        if args.out.is_some() {
            return format!(
                "wrote      {value}\n{}",
                describe::caller(&Caller::of(&token))
            );
        }

        eprintln!(
            "created token {}: save it now, because it cannot be shown again",
            token.id
        );
        value
    })
}

fn holder_from_flags(args: &Arguments, default_tenant: &str) -> Caller {
    let from = args.records_from;
    let to = args.records_to;

    let mut holder = Caller::default();
    args.tenant
        .as_deref()
        .unwrap_or(default_tenant)
        .clone_into(&mut holder.tenant);
    holder.actor.clone_from(&args.actor);
    holder.rights = match args.job {
        Some(job) => job.rights().iter().map(ToString::to_string).collect(),
        None => args.rights.clone(),
    };
    holder.expires = args.expires.map(time_after);
    holder.rate = args.rate;
    holder.max_bytes = args.max_bytes;

    if from.is_some() || to.is_some() {
        holder.period = Some(from.unwrap_or_default()..=to.unwrap_or(Micros::MAX));
    }
    holder
}
