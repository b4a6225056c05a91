//! Commands that read and verify the ledger: `auditlog`, `checkpoint` and `attest` here, and the
//! others in modules of their own.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use candor_client::internal::ClientExt as _;
use candor_client::{AuditTrail, ChangeOptions, Moment, VerifiedCheckpoint};
use candor_ledger::entry::Verdict;
use candor_ledger::ids::TreeSize;
use candor_ledger::signature::AttestKey;
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;

pub(crate) use self::evidence::{EvidenceArgs, evidence};
use self::timeline::{Format, Timeline};
use crate::common::entry_status::{cosigners_text, recorded_json, recorded_text};
use crate::common::output::{Lines, Output};
use crate::common::point_in_time;
use crate::common::secrets::read_secret;
use crate::common::session::{self, Connection};

mod evidence;
pub(crate) mod export;
mod lifecycle;
pub(crate) mod receipt;
mod renew;
mod results;
mod timeline;

/// Write the proof of one entry, of a range of entries, or of the ledger's state.
#[derive(Subcommand)]
pub(crate) enum ProveCommand {
    Receipt(receipt::Arguments),
    Range(export::Arguments),
    Checkpoint(CheckpointArgs),
}

impl ProveCommand {
    pub(crate) fn run(&self, output: Output) -> anyhow::Result<ExitCode> {
        match self {
            Self::Receipt(args) => receipt::run(args, output),
            Self::Range(args) => export::run(args, output),
            Self::Checkpoint(args) => checkpoint(args, output),
        }
    }
}

#[derive(Subcommand)]
pub(crate) enum AuditCommand {
    #[command(flatten)]
    Auditor(candor_audit::SharedCommand),
    Attest(AttestArgs),
}

impl AuditCommand {
    pub(crate) fn run(&self, output: Output) -> anyhow::Result<ExitCode> {
        match self {
            Self::Auditor(command) => Ok(candor_audit::run_shared(command, output.into())),
            Self::Attest(args) => attest(args, output),
        }
    }
}

/// Print and verify the lifecycle of a cached result or other subject.
///
/// Prints one line per event (write, read, miss, revocation and so on), oldest first. A read shows
/// `verified=true` only if this command verified the receipt of the write that the read returned.
/// The footer is the result of verifying the sealed events as an auditor would, using only the
/// public keys in your trust policy.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor auditlog 3f9a1c07
  candor auditlog decision:loan-17 --report")]
pub(crate) struct AuditlogArgs {
    /// Subject to show: a fingerprint or a prefix of at least 8 hex digits,
    /// `model:<name>/<version>`, `decision:<id>` or `ledger`.
    ///
    /// For a decision, the results cached for it or served to it are shown too. To prove that there are no others,
    /// use `candor record find --decision ID --evidence FILE`.
    subject: String,
    /// Show full hashes, microsecond timestamps and sequence numbers.
    #[arg(long)]
    full: bool,
    /// Print a compliance report for non-technical readers.
    #[arg(long, conflicts_with_all = ["full", "as_of"])]
    report: bool,
    /// Show the lifecycle as of a UTC time (2026-05-14T10:00:00Z or 2026-05-14) or just after a
    /// sequence number, and what a lookup would have returned then.
    #[arg(long, value_name = "TIME|SEQ", value_parser = point_in_time::parse_moment)]
    as_of: Option<Moment>,
    #[command(flatten)]
    connection: Connection,
}

/// Verify and print the latest checkpoint.
///
/// A checkpoint is a signed statement about the entire ledger. Save one regularly: a ledger that
/// was later rewritten or truncated is not consistent with it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor prove checkpoint --out saved.note
  candor prove checkpoint --since saved.note")]
pub(crate) struct CheckpointArgs {
    /// Prove that the latest checkpoint is consistent with this saved checkpoint.
    #[arg(long, value_name = "FILE")]
    since: Option<PathBuf>,
    /// Write the checkpoint to this file instead of standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// Record an auditor's finding, signed with the auditor's own key.
///
/// Without --finding, verifies the lifecycle and attests to the result.
#[derive(Args)]
pub(crate) struct AttestArgs {
    /// Subject that was audited: a fingerprint or a prefix of at least 8 hex digits,
    /// `model:<name>/<version>`, `decision:<id>` or `ledger`.
    subject: String,
    /// Auditor's key file, created by `candor ops keys generate --purpose attest`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Finding to record.
    #[arg(long, value_enum)]
    finding: Option<Finding>,
    #[command(flatten)]
    connection: Connection,
}

/// The result of an audit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Finding {
    /// The audit was inconclusive.
    NotProved,
    /// The lifecycle is valid.
    Proved,
    /// The lifecycle is invalid.
    Refuted,
}

/// Runs `candor auditlog`.
pub(crate) fn auditlog(args: &AuditlogArgs, output: Output) -> anyhow::Result<ExitCode> {
    let (timeline, policy) = session::block_on(async {
        let client = args.connection.client()?;
        let subject = client.subject(&args.subject).await?;
        let timeline = Timeline::read(&client, &args.connection, &subject, args.as_of).await?;
        let set = client.cases_of(&subject).await?;
        let others = candor_client::internal::other_cases(&client, &set, timeline.trail()).await?;
        if !others.is_empty() {
            eprintln!(
                "note: this ID also stands for {}",
                candor_client::internal::list_cases(&others)
            );
        }
        Ok((timeline, client.current_policy()))
    })?;

    let format = if args.report {
        Format::Report
    } else if args.full {
        Format::FullLines
    } else {
        Format::Lines
    };
    let rendered = timeline.render(&policy, format)?;
    output.print(rendered.fields, || rendered.text)?;

    // A compliance report states its own verdict, so the exit status does not repeat it.
    Ok(
        if rendered.is_valid || (args.report && output == Output::Table) {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        },
    )
}

/// Runs `candor prove checkpoint`.
pub(crate) fn checkpoint(args: &CheckpointArgs, output: Output) -> anyhow::Result<ExitCode> {
    let since = args.since.as_deref().map(session::read_text).transpose()?;
    let (latest, old) = session::block_on(async {
        let client = args.connection.client()?;
        Ok(match &since {
            None => (client.checkpoint(None).await?, None),
            Some(note) => {
                let (old, latest) = client.consistency(note).await?;
                (latest, Some(old))
            }
        })
    })?;

    let note = latest.note().encode();
    let old = old.map(|old| old.size());
    let fields = checkpoint_json(&latest, &note, old);
    output.print_data(note.as_bytes(), args.out.as_deref(), fields, || {
        checkpoint_text(&latest, old)
    })
}

/// Runs `candor audit attest`.
pub(crate) fn attest(args: &AttestArgs, output: Output) -> anyhow::Result<ExitCode> {
    let key = AttestKey::parse_secret_text(&read_secret(&args.key)?)
        .with_context(|| format!("`{}`", args.key.display()))?;

    session::block_on(async {
        let client = args.connection.client()?;
        let subject = client.subject(&args.subject).await?;
        let finding = if let Some(finding) = args.finding {
            finding.into()
        } else {
            let trail = client.auditlog(&subject.to_string()).await?;
            require_entries(&trail)?;
            lifecycle::check(trail, &client.current_policy())?.verdict()
        };

        let options = ChangeOptions::default();
        let recorded = client.attest(&subject, finding, &key, options).await?;

        let fields = json!({
            "subject": subject.to_string(),
            "finding": finding.as_str(),
            "entry": recorded_json(&recorded),
        });
        output.print(fields, || {
            format!(
                "attested   {subject}: {}\n{}",
                finding.as_str(),
                recorded_text(&recorded)
            )
        })
    })
}

impl From<Finding> for Verdict {
    fn from(finding: Finding) -> Self {
        match finding {
            Finding::NotProved => Self::NotProved,
            Finding::Proved => Self::Proved,
            Finding::Refuted => Self::Refuted,
        }
    }
}

/// Renders a checkpoint as JSON. `old` is the size of the checkpoint given with `--since`.
fn checkpoint_json(
    checkpoint: &VerifiedCheckpoint,
    note: &str,
    old: Option<TreeSize>,
) -> serde_json::Value {
    let body = checkpoint.checkpoint();
    json!({
        "origin": body.origin,
        "size": checkpoint.size().0,
        "root": body.root.to_string(),
        "chain": body.chain.to_string(),
        "keyset": hex::encode(body.keyset),
        "sealed": checkpoint.sealed().to_string(),
        "vouched": checkpoint.vouched().iter().map(|node| node.0).collect::<Vec<_>>(),
        "witnessed": checkpoint.witnessed(),
        "unknown_lines": checkpoint.unknown(),
        "caveats": checkpoint.caveats().iter().map(ToString::to_string).collect::<Vec<_>>(),
        "note": note,
        "consistent_with_size": old.map(|old| old.0),
    })
}

fn checkpoint_text(checkpoint: &VerifiedCheckpoint, old: Option<TreeSize>) -> String {
    let mut text = Lines::default();
    text.push(format_args!(
        "verified: size {}, sealed {}; all three log signatures are valid; cosigned by {}",
        checkpoint.size(),
        checkpoint.sealed(),
        cosigners_text(checkpoint)
    ));
    for caveat in checkpoint.caveats() {
        text.push(format_args!("caveat: {caveat}"));
    }

    if let Some(old) = old {
        let relation = if old <= checkpoint.size() {
            "continues"
        } else {
            "is extended by"
        };
        text.push(format_args!(
            "consistent: this checkpoint {relation} the saved one of size {old}"
        ));
    }
    text.into_text()
}

fn require_entries(trail: &AuditTrail) -> anyhow::Result<()> {
    if trail.entries.is_empty() {
        bail!(
            "the ledger has no entries for `{}` in tenant `{}`",
            trail.subject,
            trail.tenant
        );
    }
    Ok(())
}
