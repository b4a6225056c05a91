//! Commands that read and verify the ledger: `auditlog`, `evidence`, `checkpoint`, `receipt`,
//! `attest` and `export`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use candor_client::{
    AuditTrail, ChangeOptions, Client, ErrorCode, GetOptions, Lookup, Moment, TenantKey, Verified,
    VerifiedCheckpoint, WaitFor,
};
use candor_ledger::entry::{Subject, Verdict};
use candor_ledger::escape::escaped;
use candor_ledger::evidence::{Evidence, EvidenceFile};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::signature::AttestKey;
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;

use self::results::CachedResults;
use self::timeline::{Format, Timeline};
use crate::common::anchors::{AnchorArgs, check_as_recipient};
use crate::common::entry_status::{cosigners_text, recorded_json, recorded_text};
use crate::common::error::Usage;
use crate::common::output::{Lines, Output, write_data, write_file};
use crate::common::point_in_time;
use crate::common::secrets::read_secret;
use crate::common::session::{self, Connection};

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
    Auditor(candor_audit::Command),
    Attest(AttestArgs),
}

impl AuditCommand {
    pub(crate) fn run(&self, output: Output) -> anyhow::Result<ExitCode> {
        match self {
            Self::Auditor(command) => Ok(candor_audit::run(command, output.into())),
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
    /// For a decision, the results cached for it are shown too. To prove that there are no others,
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

/// Write a file that proves a case or a cached result offline.
///
/// `candor evidence renew FILE` verifies an existing file, and proves the same entries under the
/// latest checkpoint, and so with the log keys in force. It takes evidence, a complete answer, a
/// report, an export, a receipt, a tlog-proof or a timeline page.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor evidence decision:loan-17 --contents --out evidence.json
  candor verify evidence.json --trust policy
  candor evidence renew evidence.json --out renewed.json")]
pub(crate) struct EvidenceArgs {
    /// Subject of the evidence: a fingerprint or a prefix of at least 8 hex digits,
    /// `model:<name>/<version>`, `decision:<id>` or `ledger`.
    subject: String,
    // Not a subcommand, because `renew` alone is a valid decision ID.
    /// After the word `renew`: the file or export to renew.
    #[arg(value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
    /// Write the evidence to this file instead of standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    /// Also prove the records' contents, such as prompts, responses and reasons. Anyone who has the
    /// file can read all of them, system prompts too. The export is recorded in the ledger.
    #[arg(long, conflicts_with_all = ["value", "file"])]
    contents: bool,
    /// Include the cached value as it is stored (as ciphertext, if you use a tenant key). Fetching
    /// the value is a lookup, which is recorded in the ledger.
    #[arg(long)]
    value: bool,
    /// Also decrypt the value with the tenant key and write the plaintext to this file. The
    /// evidence proves the plaintext only to someone who has the key.
    #[arg(long, value_name = "FILE", requires = "value")]
    plain_text: Option<PathBuf>,
    #[command(flatten)]
    anchors: AnchorArgs,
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

impl EvidenceArgs {
    /// Returns the file of `candor evidence renew FILE`, or `None` if new evidence is requested.
    fn file_to_renew(&self) -> Result<Option<&Path>, Usage> {
        match &self.file {
            Some(file) if self.subject != "renew" => Err(Usage(format!(
                "unexpected argument `{}`: use `--out` to write to a file, or `renew` to renew one",
                file.display()
            ))),
            file => Ok(file.as_deref()),
        }
    }
}

/// Runs `candor evidence`.
pub(crate) fn evidence(args: &EvidenceArgs, output: Output) -> anyhow::Result<ExitCode> {
    if let Some(old) = args.file_to_renew()? {
        return renew::run(
            old,
            args.out.as_deref(),
            &args.anchors,
            &args.connection,
            output,
        );
    }

    let (file, disclosed) = if args.contents {
        (session::block_on(evidence_with_contents(args))?, None)
    } else {
        evidence_of_entries(args)?
    };

    let text = file.render();
    let verdict =
        session::block_on(async { check_as_recipient(&args.connection.client()?, &text) })?;
    let contents: usize = file.contents.iter().map(|record| record.stored.len()).sum();
    let evidence = file.evidence;
    let Some(path) = &args.out else {
        write_data(text.as_bytes())?;
        if let Some(disclosed) = disclosed {
            eprintln!("{disclosed}");
        }
        return Ok(ExitCode::SUCCESS);
    };

    write_file(path, text.as_bytes())?;

    let entries = evidence.entries.len();
    let size = evidence.size;
    let fields = json!({
        "file": path.display().to_string(),
        "subject": evidence.subject,
        "entries": entries,
        "size": size.0,
        "contents": contents,
        "value": disclosed.as_ref().map(DisclosedValue::to_json),
    });
    output.print(fields, || {
        let path = path.display();
        let noun = if entries == 1 { "entry" } else { "entries" };
        let wrote = format!("wrote {path}: {entries} {noun} as of size {size}");
        let wrote = match disclosed {
            Some(disclosed) => format!("{wrote}\n{disclosed}"),
            None if contents > 0 => format!("{wrote}; anyone who has it can read their contents"),
            None if args.contents => format!("{wrote}; they have no readable contents"),
            None => format!("{wrote}; prompts and outputs are not included"),
        };
        match verdict {
            Some(verdict) => format!("{wrote}\n{verdict}"),
            None => wrote,
        }
    })
}

async fn evidence_with_contents(args: &EvidenceArgs) -> anyhow::Result<EvidenceFile> {
    let client = args.connection.client()?;
    let subject = client.subject(&args.subject).await?;
    if matches!(subject, Subject::Fingerprint(_)) {
        let error = "a cached result has no contents: use `--value`, or name the case of its call";
        return Err(Usage(error.to_owned()).into());
    }
    args.anchors
        .with_contents(&client, &subject.to_string())
        .await
}

/// Returns evidence without contents, and with the cached value if that was requested.
fn evidence_of_entries(
    args: &EvidenceArgs,
) -> anyhow::Result<(EvidenceFile, Option<DisclosedValue>)> {
    let mut settings = args.connection.settings()?;
    // A client without the tenant key receives values as stored, so plaintext cannot reach the
    // evidence file.
    let key = settings.tenant_key.take();
    if args.plain_text.is_some() && key.is_none() {
        let error = "`--plain-text` requires a tenant key, but the configuration has no \
             `tenant_key_file`: use `--value` alone to include the stored value";
        return Err(Usage(error.to_owned()).into());
    }

    let (evidence, value) = session::block_on(async {
        let client = args.connection.builder(settings)?.build()?;
        match client.subject(&args.subject).await? {
            Subject::Fingerprint(fingerprint) => {
                fingerprint_evidence(&client, fingerprint, args.value).await
            }
            _ if args.value => Err(Usage(format!(
                "`--value` requires a fingerprint: `{}` has no cached value",
                args.subject
            ))
            .into()),
            subject => Ok((
                subject_evidence(&client, &args.connection, &subject).await?,
                None,
            )),
        }
    })?;

    let disclosed = value
        .map(|value| DisclosedValue::new(&value, key.as_deref(), args.plain_text.as_deref()))
        .transpose()?;

    let file = session::block_on(async {
        let client = args.connection.client()?;
        args.anchors.attach(&client, evidence).await
    })?;
    Ok((file, disclosed))
}

/// Fetches the evidence for a fingerprint, including the cached value if `with_value` is set.
pub(crate) async fn fingerprint_evidence(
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
                let (reason, _) = crate::cache::describe_miss(&missed.reason);
                bail!("cannot include the value: cache miss ({reason})")
            }
        }
    }

    let trail = client.auditlog(&fingerprint.to_string()).await?;
    require_entries(&trail)?;
    let values: Vec<&[u8]> = value.iter().map(|value| &value.value()[..]).collect();
    Ok((trail.evidence(&values)?, value))
}

/// Fetches the evidence for a subject that has no cached value.
async fn subject_evidence(
    client: &Client,
    connection: &Connection,
    subject: &Subject,
) -> anyhow::Result<Evidence> {
    let trail = match (client.case_trail(subject).await, subject) {
        // A decision without records is an unknown subject, but results may be cached for it.
        (Err(error), Subject::Decision(id))
            if error.error_code() == Some(ErrorCode::UnknownFingerprint) =>
        {
            let results = CachedResults::find(client, connection, id).await?;
            if results.subjects.is_empty() && !results.is_partial {
                return Err(error.into());
            }

            let subjects: Vec<_> = results.subjects.iter().map(ToString::to_string).collect();
            bail!(
                "`{subject}` has no entries of its own; request evidence for its cached results \
                 instead: {} ({})",
                subjects.join(", "),
                results.caveat()
            )
        }
        (trail, _) => trail?,
    };

    require_entries(&trail)?;
    Ok(trail.evidence(&[])?)
}

/// A value that the evidence discloses in addition to the entries.
struct DisclosedValue {
    write_seq: Seq,
    media_type: String,
    len: usize,
    /// Whether the evidence contains the value encrypted with the tenant key.
    is_encrypted: bool,
    plain_text: Option<PathBuf>,
}

impl DisclosedValue {
    /// Describes the disclosed value, and writes its plaintext to `plain_text` if that is set.
    fn new(
        value: &Verified,
        key: Option<&TenantKey>,
        plain_text: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let provenance = value.provenance();
        let decrypted = key.map(|key| key.open(&provenance.media_type, value.value()));
        if let (Some(path), Some(decrypted)) = (plain_text, &decrypted) {
            let (_, bytes) = decrypted.as_ref().map_err(Clone::clone)?;
            write_file(path, bytes)?;
        }

        Ok(Self {
            write_seq: provenance.write_seq,
            media_type: provenance.media_type.clone(),
            len: value.value().len(),
            is_encrypted: decrypted.is_some_and(|decrypted| decrypted.is_ok()),
            plain_text: plain_text.map(Path::to_owned),
        })
    }

    fn to_json(&self) -> serde_json::Value {
        json!({
            "write_seq": self.write_seq.0,
            "media_type": self.media_type,
            "len": self.len,
            "sealed_with_tenant_key": self.is_encrypted,
            "plain_text_file": self.plain_text.as_ref().map(|path| path.display().to_string()),
        })
    }
}

impl fmt::Display for DisclosedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seq = self.write_seq;
        let len = self.len;
        let media_type = escaped(&self.media_type);
        let form = if self.is_encrypted {
            "encrypted with your tenant key"
        } else {
            "as stored, readable by anyone who has the file"
        };
        write!(
            f,
            "the evidence discloses the value of entry {seq}: {len} bytes of \
                 `{media_type}`, {form}"
        )?;

        match &self.plain_text {
            None => Ok(()),
            Some(path) => write!(
                f,
                "\n`{}` discloses the same value in plaintext",
                path.display()
            ),
        }
    }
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
