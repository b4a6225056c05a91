//! A node's token file: who may do what, for how long and how fast.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use candor_ledger::text;
use candor_ledger::time::Micros;
use candor_node::api::tokens::{is_line_of, name_line};
use candor_node::principal::{Right, Tokens, new_token, token_line};
use clap::Args;

use super::{fill_random, write_secret};
use crate::common::duration;
use crate::common::error::Usage;
use crate::common::output::write_data;
use crate::common::session::text_of;

/// Make a bearer token: its hash goes into the token file, the token itself is shown once.
///
/// Running nodes take a changed file up within a second or two. Give each node the same file.
#[derive(Args)]
pub(crate) struct TokenArgs {
    /// The node's token file; a line is appended.
    #[arg(long)]
    file: PathBuf,
    /// Whose results and entries it works on.
    #[arg(long)]
    tenant: String,
    /// The name on every entry it causes.
    #[arg(long)]
    actor: String,
    /// Comma-separated: read, write, audit, audit-all, operate, metrics, backup. None includes another.
    #[arg(long, default_value = "read,write")]
    rights: String,
    /// How long it counts. Default: until it is revoked.
    #[arg(long, value_name = "SPAN", value_parser = duration::parse_positive)]
    expires: Option<Duration>,
    /// Calls that it may make on one node in a second.
    #[arg(long, value_name = "CALLS", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Bytes that one of its requests may have.
    #[arg(long, value_name = "BYTES")]
    max_bytes: Option<u64>,
    /// Make no token: whoever shows a client certificate with this name has the rights.
    #[arg(long, value_name = "NAME", conflicts_with = "out")]
    certificate_name: Option<String>,
    /// Write the token to this new file, mode 0600, instead of printing it.
    #[arg(long)]
    out: Option<PathBuf>,
}

/// Revoke tokens: their lines are taken out of the token file.
///
/// Running nodes take a changed file up within a second or two. Do it to the file of each node, or
/// use `candor cluster revoke-token`, which holds on all nodes at once.
#[derive(Args)]
pub(crate) struct RevokeArgs {
    /// The node's token file.
    #[arg(long)]
    file: PathBuf,
    /// Every line of this actor.
    #[arg(long, required_unless_present = "token_file")]
    actor: Option<String>,
    /// Only those of this tenant.
    #[arg(long, requires = "actor")]
    tenant: Option<String>,
    /// The line of the token in this file.
    #[arg(long, value_name = "FILE", conflicts_with = "actor")]
    token_file: Option<PathBuf>,
}

/// Makes a token: its hash is appended to a token file, and the token itself is written to a file of
/// its own or printed.
pub(super) fn make(args: &TokenArgs) -> anyhow::Result<()> {
    let (tenant, actor) = (&args.tenant, &args.actor);
    for (flag, name) in [("--tenant", tenant), ("--actor", actor)] {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            let problem = format!("`{flag}` is printable ASCII without spaces, not `{name}`");
            return Err(Usage(problem).into());
        }
    }
    let rights = args
        .rights
        .split(',')
        .map(|word| Right::parse(word).ok_or_else(|| Usage(format!("`{word}` is not a right"))))
        .collect::<Result<Vec<_>, _>>()?;
    let mut random = [0; 32];
    fill_random(&mut random);
    let token = new_token(random);
    let line = match &args.certificate_name {
        Some(name) => name_line(name, tenant, actor, &rights),
        None => token_line(&token, tenant, actor, &rights),
    };
    let line = format!("{}{}\n", line.trim_end(), bounds(args));
    Tokens::parse(&line)?;
    let end = missing_line_end(&args.file).with_context(|| format!("`{}`", args.file.display()))?;
    // The token first: a hash whose token is lost would stay in the file for nothing.
    if let Some(out) = &args.out {
        write_secret(out, &format!("{token}\n"))?;
    }
    append(&args.file, &format!("{end}{line}"))
        .with_context(|| format!("cannot write `{}`", args.file.display()))?;
    if args.out.is_none() && args.certificate_name.is_none() {
        write_data(token.as_bytes(), true)?;
        eprintln!("this token is not stored anywhere: keep it now");
    }
    Ok(())
}

/// Takes lines out of a token file, which is replaced in one step.
pub(super) fn revoke(args: &RevokeArgs) -> anyhow::Result<()> {
    let file = &args.file;
    let token = args.token_file.as_deref().map(text_of).transpose()?;
    let is_revoked = |line: &str| {
        if let Some(token) = &token {
            return is_line_of(line, token.trim());
        }
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let [who, tenant, actor, ..] = words[..] else {
            return false;
        };
        let is_tenant = args.tenant.as_deref().is_none_or(|wanted| wanted == tenant);
        !who.starts_with('#') && is_tenant && args.actor.as_deref() == Some(actor)
    };
    let text = text_of(file)?;
    let (revoked, kept): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| is_revoked(line));
    if revoked.is_empty() {
        bail!("`{}` has no such line", file.display());
    }
    // What a link leads to, for the same owner: else a node could not read it, and go by the former lines.
    let file = &fs::canonicalize(file)?;
    let former = fs::metadata(file)?;
    let mut name = file.as_os_str().to_owned();
    name.push(".new");
    let newer = PathBuf::from(name);
    let written = OpenOptions::new()
        .create(true)
        .write(true)
        .truncate(true)
        .mode(0o600)
        .open(&newer)
        .and_then(|mut opened| {
            opened.write_all(
                kept.iter()
                    .flat_map(|line| [line, "\n"])
                    .collect::<String>()
                    .as_bytes(),
            )?;
            fchown(&opened, Some(former.uid()), Some(former.gid()))?;
            opened.set_permissions(former.permissions())?;
            opened.sync_all()
        })
        .and_then(|()| fs::rename(&newer, file))
        // A token that counts again after a power cut was not revoked.
        .and_then(|()| File::open(file.parent().unwrap_or(Path::new("/")))?.sync_all());
    written.with_context(|| format!("cannot write `{}`", file.display()))?;
    eprintln!(
        "revoked {} of {}",
        revoked.len(),
        revoked.len() + kept.len()
    );
    Ok(())
}

fn bounds(args: &TokenArgs) -> String {
    let until = args.expires.map(|span| {
        let now = SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let end = u64::try_from((now + span).as_micros()).unwrap_or(u64::MAX);
        format!(" until={}", Micros(end).min(Micros::MAX))
    });
    let rate = args.rate.map(|rate| format!(" rate={rate}"));
    let bytes = args.max_bytes.map(|bytes| format!(" bytes={bytes}"));
    [until, rate, bytes].into_iter().flatten().collect()
}

/// What a token file lacks before a line can be added: people's editors leave the last one open.
fn missing_line_end(file: &Path) -> anyhow::Result<&'static str> {
    let bytes = match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(""),
        read => read?,
    };
    Tokens::parse(&text::read(&bytes)?)?;
    let is_open = !bytes.is_empty() && !bytes.ends_with(b"\n");
    Ok(if is_open { "\n" } else { "" })
}

fn append(file: &Path, text: &str) -> io::Result<()> {
    let mut opened = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(file)?;
    opened.write_all(text.as_bytes())?;
    opened.sync_all()
}
