//! Adds to a node's token file, which sets each token's rights, expiry and rate limit.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use candor_ledger::text;
use candor_node::api::principal::Right;
use candor_node::api::tokens::{Tokens, name_line, new_token, token_line};
use candor_storage::file::sync_parent;
use clap::Args;

use crate::common::admin::time_after;
use crate::common::duration;
use crate::common::error::Usage;
use crate::common::output::write_line;
use crate::common::secrets::{fill_random, write_secret};

/// Create a bearer token and add its hash to a token file.
///
/// The token is printed only once. Running nodes reload a changed token file within a second or
/// two. Give every node the same file.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor ops keys token --file tokens --tenant acme --actor billing --out billing.token")]
pub(crate) struct TokenArgs {
    /// Token file to append to.
    #[arg(long)]
    file: PathBuf,
    /// Tenant whose results and entries the token can access.
    #[arg(long)]
    tenant: String,
    /// Actor name recorded in every entry that the token creates.
    #[arg(long)]
    actor: String,
    /// Comma-separated rights: read, append, invalidate, write, audit, audit-all, operate, metrics,
    /// backup, anchor, gateway, entries, admin, sign-in.
    /// No right implies another.
    #[arg(long, default_value = "read,write")]
    rights: String,
    /// Lifetime of the token, such as `12h` or `90d`. Default: valid until revoked.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    expires: Option<Duration>,
    /// Maximum requests per second on each node.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Maximum size of a request.
    #[arg(long, value_name = "BYTES")]
    max_bytes: Option<u64>,
    /// Grant the rights to the client certificate with this name instead of creating a token.
    #[arg(long, value_name = "NAME", conflicts_with = "out")]
    certificate_name: Option<String>,
    /// Write the token to this new file (mode 0600) instead of printing it.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// Creates a token, appends its hash to the token file, and writes the token to `--out` or prints
/// it.
pub(super) fn create(args: &TokenArgs) -> anyhow::Result<()> {
    let tenant = &args.tenant;
    let actor = &args.actor;
    for (flag, name) in [("--tenant", tenant), ("--actor", actor)] {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            let error =
                format!("invalid `{flag}` value `{name}`: expected printable ASCII without spaces");
            return Err(Usage(error).into());
        }
    }

    let rights = args
        .rights
        .split(',')
        .map(|word| Right::parse(word).ok_or_else(|| Usage(format!("unknown right `{word}`"))))
        .collect::<Result<Vec<_>, _>>()?;

    let mut random = [0; 32];
    fill_random(&mut random);
    let token = new_token(random);

    let line = match &args.certificate_name {
        Some(name) => name_line(name, tenant, actor, &rights),
        None => token_line(&token, tenant, actor, &rights),
    };
    let line = format!("{}{}\n", line.trim_end(), format_limits(args));
    Tokens::parse(&line)?;

    let newline =
        missing_newline(&args.file).with_context(|| format!("`{}`", args.file.display()))?;
    // Write the token first, so that a failure cannot leave a hash whose token is lost.
    if let Some(out) = &args.out {
        write_secret(out, &format!("{token}\n"))?;
    }
    append(&args.file, &format!("{newline}{line}"))
        .with_context(|| format!("cannot write `{}`", args.file.display()))?;

    if args.out.is_none() && args.certificate_name.is_none() {
        write_line(token.as_bytes())?;
        eprintln!("save this token now: it is not stored and cannot be shown again");
    }
    Ok(())
}

fn format_limits(args: &TokenArgs) -> String {
    let until = args
        .expires
        .map(|lifetime| format!(" until={}", time_after(lifetime)));
    let rate = args.rate.map(|rate| format!(" rate={rate}"));
    let bytes = args.max_bytes.map(|bytes| format!(" bytes={bytes}"));
    [until, rate, bytes].into_iter().flatten().collect()
}

/// Returns the newline needed before appending to the token file: some editors omit the final one.
fn missing_newline(file: &Path) -> anyhow::Result<&'static str> {
    let bytes = match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(""),
        read => read?,
    };
    Tokens::parse(&text::read(&bytes)?)?;
    let is_unterminated = !bytes.is_empty() && !bytes.ends_with(b"\n");
    Ok(if is_unterminated { "\n" } else { "" })
}

fn append(file: &Path, text: &str) -> io::Result<()> {
    let mut handle = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(file)?;
    handle.write_all(text.as_bytes())?;
    handle.sync_all()?;
    sync_parent(file)
}
