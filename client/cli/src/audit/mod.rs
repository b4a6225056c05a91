//! Reading the ledger, verified: lifecycles, evidence, receipts, checkpoints, attestations.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use candor_client::{
    AuditTrail, ChangeOptions, Client, GetOptions, Lookup, Moment, TenantKey, Verified,
    VerifiedCheckpoint, WaitFor,
};
use candor_ledger::entry::{Subject, Verdict};
use candor_ledger::evidence::Evidence;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::{RequestId, Seq, TreeSize};
use candor_ledger::shown::shown;
use candor_ledger::signature::AttestKey;
use clap::{Args, ValueEnum};
use serde_json::json;

use self::timeline::{Form, Story};
use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::error::Usage;
use crate::common::output::{Lines, Output, write_data, write_file};
use crate::common::point_in_time;
use crate::common::session::{self, Connection};
use crate::keys;

pub(crate) mod export;
mod lifecycle;
mod timeline;

/// Print a computation's lifecycle: every write, read, miss, revocation ... of it, verified.
///
/// One line for each event, oldest first. A read shows `verified=true` only if this command has
/// verified the receipt of the write that was disclosed. The footer comes from checking the sealed
/// events as an auditor would, with the public keys of your policy alone.
#[derive(Args)]
pub(crate) struct AuditlogArgs {
    /// A fingerprint in any spelling, 8 or more of its first digits, or another subject:
    /// `model:<name>/<version>`, `ledger`, or `decision:<id>`, which also tells the results that were set
    /// for it: to find them the whole ledger is read, with the right `audit`.
    subject: String,
    /// Whole hashes, microseconds and places in the ledger.
    #[arg(long)]
    full: bool,
    /// Write it for a reader who knows neither ledgers nor hashes.
    #[arg(long, conflicts_with_all = ["full", "as_of"])]
    report: bool,
    /// As it stood at that time (UTC, such as 2026-05-14T10:00:00Z or 2026-05-14), or directly after
    /// the entry with that number. Also says what a look-up would have found at that moment.
    #[arg(long, value_name = "TIME|SEQ", value_parser = point_in_time::parse_moment)]
    as_of: Option<Moment>,
    #[command(flatten)]
    connection: Connection,
}

/// Write a file with which anyone can check the lifecycle offline: `candor-audit verify FILE`.
#[derive(Args)]
pub(crate) struct EvidenceArgs {
    /// A fingerprint in any spelling, 8 or more of its first digits, or another subject.
    subject: String,
    /// Where to write it. Default: standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    /// Put the value in as well, as it is stored: with a tenant key that is ciphertext. To get it, this
    /// command looks it up, which leaves an entry.
    #[arg(long)]
    value: bool,
    /// Also open the value with the tenant key, and write it in plain text to this file. The evidence does
    /// not prove these bytes to anyone who lacks the key.
    #[arg(long, value_name = "FILE", requires = "value")]
    plain_text: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// Print the newest checkpoint, verified: the signed statement about the whole ledger.
///
/// Keep one from time to time. A log that was rewritten or cut is not consistent with it.
#[derive(Args)]
pub(crate) struct CheckpointArgs {
    /// A checkpoint that you kept: prove that the newest one continues it.
    #[arg(long, value_name = "FILE")]
    since: Option<PathBuf>,
    /// Where to write it. Default: standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// Print the receipt of one entry: its line, its path, and the checkpoint above it.
#[derive(Args)]
pub(crate) struct ReceiptArgs {
    /// The entry's sequence number, or the id of a request, to see what became of it.
    #[arg(value_name = "SEQ|REQUEST_ID", value_parser = parse_wanted)]
    entry: Wanted,
    /// Where to write it. Default: standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// Record an auditor's finding about a computation, signed with the auditor's own key.
///
/// Without --finding, the lifecycle is verified first and the result is attested.
#[derive(Args)]
pub(crate) struct AttestArgs {
    /// What was examined: a fingerprint, 8 or more of its first digits, or another subject.
    subject: String,
    /// The auditor's key file: `candor keys generate --purpose attest`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// What was found.
    #[arg(long, value_enum)]
    finding: Option<Finding>,
    #[command(flatten)]
    connection: Connection,
}

/// What an auditor found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Finding {
    /// It could not be decided.
    NotProved,
    /// It holds.
    Proved,
    /// It does not hold.
    Refuted,
}

#[derive(Clone, Copy, Debug)]
enum Wanted {
    Request(RequestId),
    Seq(Seq),
}

/// `candor auditlog`
pub(crate) fn auditlog(args: &AuditlogArgs, output: Output) -> anyhow::Result<ExitCode> {
    let (story, policy) = session::block_on(async {
        let client = args.connection.client()?;
        let subject = client.subject(&args.subject).await?;
        let story = Story::read(&client, &subject, args.as_of).await?;
        Ok((story, client.present_policy()))
    })?;
    let form = match (args.report, args.full) {
        (true, _) => Form::Report,
        (_, true) => Form::FullLines,
        _ => Form::Lines,
    };
    let told = story.tell(&policy, form)?;
    output.print(told.fields, || told.text)?;
    // A report says itself what is proved.
    Ok(if told.holds || (args.report && output == Output::Table) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// `candor evidence`
pub(crate) fn evidence(args: &EvidenceArgs, output: Output) -> anyhow::Result<ExitCode> {
    let mut settings = args.connection.settings()?;
    // A client without the key gets a value as it is stored. So no plain text comes near the file.
    let key = settings.tenant_key.take();
    if args.plain_text.is_some() && key.is_none() {
        let problem = "`--plain-text` opens a value with the tenant key, and the configuration names \
                       none: `--value` alone puts in what is stored";
        return Err(Usage(problem.to_owned()).into());
    }
    let (evidence, value) = session::block_on(async {
        let client = args.connection.builder(settings)?.build()?;
        match client.subject(&args.subject).await? {
            Subject::Fingerprint(fingerprint) => {
                evidence_of(&client, fingerprint, args.value).await
            }
            _ if args.value => Err(Usage(format!("`{}` has no value", args.subject)).into()),
            subject => Ok((evidence_about(&client, &subject).await?, None)),
        }
    })?;
    let disclosed = value
        .map(|value| Disclosed::of(&value, key.as_deref(), args.plain_text.as_deref()))
        .transpose()?;
    let text = evidence.render();
    let Some(path) = &args.out else {
        write_data(text.as_bytes(), false)?;
        if let Some(disclosed) = disclosed {
            eprintln!("{disclosed}");
        }
        return Ok(ExitCode::SUCCESS);
    };
    write_file(path, text.as_bytes())?;
    let (entries, size) = (evidence.entries.len(), evidence.size);
    let fields = json!({
        "file": path.display().to_string(),
        "subject": evidence.subject,
        "entries": entries,
        "size": size.0,
        "value": disclosed.as_ref().map(Disclosed::to_json),
    });
    output.print(fields, || {
        let (path, end) = (path.display(), if entries == 1 { "y" } else { "ies" });
        let wrote = format!("wrote {path}: {entries} entr{end} as of size {size}");
        match disclosed {
            None => format!("{wrote}; no value is in it"),
            Some(disclosed) => format!("{wrote}\n{disclosed}"),
        }
    })
}

/// Evidence about a computation, with its value when that is asked for and there is one.
pub(crate) async fn evidence_of(
    client: &Client,
    fingerprint: Fingerprint,
    with_value: bool,
) -> anyhow::Result<(Evidence, Option<Verified>)> {
    let mut value = None;
    if with_value {
        let options = GetOptions {
            wait_for: Some(WaitFor::Sealed),
            ..GetOptions::default()
        };
        match client.look_up(fingerprint, None, options).await? {
            Lookup::Hit(verified) => value = Some(*verified),
            Lookup::Miss(missed) => {
                bail!(
                    "there is no value to serve: {}",
                    crate::cache::miss_words(&missed.reason).0
                )
            }
        }
    }
    let trail = client.auditlog(&fingerprint.to_string()).await?;
    refuse_empty(&trail)?;
    let values: Vec<&[u8]> = value.iter().map(|value| &value.value()[..]).collect();
    Ok((trail.evidence(&values)?, value))
}

/// Evidence about a subject that has no value.
async fn evidence_about(client: &Client, subject: &Subject) -> anyhow::Result<Evidence> {
    let trail = match (client.auditlog(&subject.to_string()).await, subject) {
        (Err(error), Subject::Decision(id)) if error.code() == "UNKNOWN_FINGERPRINT" => {
            let results = timeline::results_of(client, id).await?;
            let results: Vec<_> = results.iter().map(ToString::to_string).collect();
            match results.as_slice() {
                [] => return Err(error.into()),
                results => bail!(
                    "no entry is about `{subject}` itself; ask for evidence about what was set for \
                     it: {}",
                    results.join(", ")
                ),
            }
        }
        (trail, _) => trail?,
    };
    refuse_empty(&trail)?;
    Ok(trail.evidence(&[])?)
}

/// What left the tenant beside entries.
struct Disclosed {
    write_seq: Seq,
    media_type: String,
    len: usize,
    /// Whether the bytes in the evidence are ciphertext of the tenant's key.
    is_sealed: bool,
    plain_text: Option<PathBuf>,
}

impl Disclosed {
    /// What is in the evidence; writes the plain text too, where a file is named for it.
    fn of(
        value: &Verified,
        key: Option<&TenantKey>,
        plain_text: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let about = value.about();
        let opened = key.map(|key| key.open(&about.media_type, value.value()));
        if let (Some(path), Some(opened)) = (plain_text, &opened) {
            let (_, bytes) = opened.as_ref().map_err(Clone::clone)?;
            write_file(path, bytes)?;
        }
        Ok(Self {
            write_seq: about.write_seq,
            media_type: about.media_type.clone(),
            len: value.value().len(),
            is_sealed: opened.is_some_and(|opened| opened.is_ok()),
            plain_text: plain_text.map(Path::to_owned),
        })
    }

    fn to_json(&self) -> serde_json::Value {
        json!({
            "write_seq": self.write_seq.0,
            "media_type": self.media_type,
            "len": self.len,
            "sealed_with_tenant_key": self.is_sealed,
            "plain_text_file": self.plain_text.as_ref().map(|path| path.display().to_string()),
        })
    }
}

impl fmt::Display for Disclosed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seq, len, media_type) = (self.write_seq, self.len, shown(&self.media_type));
        let form = if self.is_sealed {
            "as ciphertext of your tenant key"
        } else {
            "as it is stored, readable by anyone who gets the file"
        };
        write!(
            f,
            "disclosed in it: the value of entry {seq}, {len} bytes of `{media_type}`, {form}"
        )?;
        match &self.plain_text {
            None => Ok(()),
            Some(path) => write!(
                f,
                "\ndisclosed in `{}`: the same value in plain text",
                path.display()
            ),
        }
    }
}

/// `candor checkpoint`
pub(crate) fn checkpoint(args: &CheckpointArgs, output: Output) -> anyhow::Result<ExitCode> {
    let since = args.since.as_deref().map(session::text_of).transpose()?;
    let (newest, old) = session::block_on(async {
        let client = args.connection.client()?;
        Ok(match &since {
            None => (client.checkpoint(None).await?, None),
            Some(note) => {
                let (old, newest) = client.consistency(note).await?;
                (newest, Some(old))
            }
        })
    })?;
    let note = newest.note().encode();
    let old = old.map(|old| old.size());
    let fields = checkpoint_json(&newest, &note, old);
    output.give(note.as_bytes(), args.out.as_deref(), fields, || {
        checkpoint_text(&newest, old)
    })
}

/// `candor receipt`
pub(crate) fn receipt(args: &ReceiptArgs, output: Output) -> anyhow::Result<ExitCode> {
    let recorded = session::block_on(async {
        let client = args.connection.client()?;
        Ok(match args.entry {
            Wanted::Request(id) => client.receipt_of(id).await?,
            Wanted::Seq(seq) => client.receipt(seq).await?,
        })
    })?;
    let receipt = recorded
        .receipt()
        .context("the entry is not sealed yet")?
        .encode();
    let text = String::from_utf8_lossy(&receipt);
    let fields = json!({ "entry": recorded_json(&recorded), "receipt": text });
    output.give(&receipt, args.out.as_deref(), fields, || {
        recorded_text(&recorded)
    })
}

/// `candor attest`
pub(crate) fn attest(args: &AttestArgs, output: Output) -> anyhow::Result<ExitCode> {
    let key = AttestKey::parse_secret_text(&keys::read_secret(&args.key)?)
        .with_context(|| format!("`{}`", args.key.display()))?;
    session::block_on(async {
        let client = args.connection.client()?;
        let subject = client.subject(&args.subject).await?;
        let finding = if let Some(finding) = args.finding {
            finding.into()
        } else {
            let trail = client.auditlog(&subject.to_string()).await?;
            refuse_empty(&trail)?;
            lifecycle::check(trail, &client.present_policy())?.finding()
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

/// `old` is the size of the checkpoint that was kept.
fn checkpoint_json(
    checkpoint: &VerifiedCheckpoint,
    note: &str,
    old: Option<TreeSize>,
) -> serde_json::Value {
    let text = checkpoint.checkpoint();
    json!({
        "origin": text.origin,
        "size": checkpoint.size().0,
        "root": text.root.to_string(),
        "chain": text.chain.to_string(),
        "keyset": hex::encode(text.keyset),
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
    let nodes = checkpoint.vouched().iter().map(ToString::to_string);
    let nodes: Vec<_> = nodes.collect();
    let mut text = Lines::default();
    text.push(format_args!(
        "verified: size {}, sealed {}; all three log signatures hold; vouched by nodes {}",
        checkpoint.size(),
        checkpoint.sealed(),
        nodes.join(", ")
    ));
    for caveat in checkpoint.caveats() {
        text.push(format_args!("but: {caveat}"));
    }
    if let Some(old) = old {
        let way = if old <= checkpoint.size() {
            "continues"
        } else {
            "is continued by"
        };
        text.push(format_args!("it {way} the one kept, of size {old}"));
    }
    text.into_text()
}

fn refuse_empty(trail: &AuditTrail) -> anyhow::Result<()> {
    if trail.entries.is_empty() {
        bail!(
            "the ledger shows no entry of `{}` for tenant `{}`",
            trail.subject,
            trail.tenant
        );
    }
    Ok(())
}

fn parse_wanted(text: &str) -> Result<Wanted, String> {
    if let Ok(seq) = text.parse() {
        return Ok(Wanted::Seq(Seq(seq)));
    }
    RequestId::parse(text)
        .map(Wanted::Request)
        .map_err(|_| "want a sequence number, or a request id (UUIDv7 in lower case)".to_owned())
}
