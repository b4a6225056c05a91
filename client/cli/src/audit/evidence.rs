//! `candor evidence`: writes a file that proves a case or a cached result.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::bail;
use candor_client::internal::{ClientExt as _, Verb, cases_to_export};
use candor_client::{
    AuditTrail, Client, ErrorCode, EvidenceSet, GetOptions, Lookup, Moment, PastOutcome, TenantKey,
    WaitFor,
};
use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::evidence::{Evidence, EvidenceFile};
use candor_ledger::fingerprint::{Fingerprint, Pattern};
use candor_ledger::ids::Seq;
use clap::{ArgGroup, Args};
use serde_json::json;

use super::results::CachedResults;
use super::{renew, require_entries};
use crate::cache::describe_miss;
use crate::common::anchors::{AnchorArgs, check_as_recipient};
use crate::common::error::Usage;
use crate::common::output::{Output, write_data, write_file};
use crate::common::session::{self, Connection};

/// Write a file that proves a case or a cached result offline.
///
/// `candor evidence renew FILE` verifies an existing file, and proves the same entries under the
/// latest checkpoint, and so with the log keys in force. It takes evidence, a complete answer, a
/// report, an export, a receipt, a tlog-proof or a timeline page.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor evidence decision:loan-17 --contents --out evidence.json
  candor evidence 3f9a1c07 --contents --out evidence.json
  candor verify evidence.json --trust policy
  candor evidence renew evidence.json --out renewed.json")]
#[command(group = ArgGroup::new("output_forms").args(["contents", "value"]).multiple(true))]
pub(crate) struct EvidenceArgs {
    /// Subject of the evidence: the ID of a case or a session, a fingerprint or a prefix of at least
    /// 8 hex digits, `model:<name>/<version>` or `ledger`.
    subject: String,
    // Not a subcommand, because `renew` alone is a valid decision ID.
    /// After the word `renew`: the file or export to renew.
    #[arg(value_name = "FILE", conflicts_with = "value")]
    file: Option<PathBuf>,
    /// Write the evidence to this file instead of standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    /// Also prove the records' contents, such as prompts, responses and reasons, or a fingerprint's
    /// outputs, even if they are no longer served. Anyone who has the file can read all of them,
    /// system prompts too. The export is recorded in the ledger.
    #[arg(long, conflicts_with_all = ["value", "file"])]
    contents: bool,
    /// Include the newest cached value as it is stored: as ciphertext without a key, if you use a
    /// tenant key. Fetching the value is a lookup, which is recorded in the ledger.
    #[arg(long)]
    value: bool,
    /// Prove only the output that this write or hit is about. `candor auditlog --full` shows the
    /// sequence numbers.
    #[arg(long, value_name = "SEQ", requires = "output_forms")]
    entry: Option<u64>,
    /// Also decrypt the value with the tenant key and write the plaintext to this file. The
    /// evidence proves the plaintext only to someone who has the key.
    #[arg(long, value_name = "FILE", requires = "value")]
    plain_text: Option<PathBuf>,
    #[command(flatten)]
    anchors: AnchorArgs,
    #[command(flatten)]
    connection: Connection,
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

    let (set, disclosed) = session::block_on(gather(args))?;
    let text = set.render();
    let verdict =
        session::block_on(async { check_as_recipient(&args.connection.client()?, &text) })?;
    let records = set.files().flat_map(|file| &file.contents);
    let contents: usize = records.map(|record| record.stored.len()).sum();
    let evidence = &set.first().evidence;
    let Some(path) = &args.out else {
        write_data(text.as_bytes())?;
        if let Some(disclosed) = disclosed {
            eprintln!("{disclosed}");
        }
        return Ok(ExitCode::SUCCESS);
    };

    write_file(path, text.as_bytes())?;

    let shown = set.files().flat_map(|file| &file.evidence.entries);
    let entries = shown
        .map(|entry| entry.index)
        .collect::<BTreeSet<_>>()
        .len();
    let others: Vec<_> = set
        .further()
        .iter()
        .map(|file| &file.evidence.subject)
        .collect();
    let size = evidence.size;
    let fields = json!({
        "file": path.display().to_string(),
        "subject": evidence.subject,
        "other_cases": others,
        "entries": entries,
        "size": size.0,
        "contents": contents,
        "value": disclosed.as_ref().map(DisclosedValue::to_json),
    });
    output.print(fields, || {
        let path = path.display();
        let noun = if entries == 1 { "entry" } else { "entries" };
        let cases = match others.len() {
            0 => String::new(),
            count => format!(" of {} cases", count + 1),
        };
        let wrote = format!("wrote {path}: {entries} {noun}{cases} as of size {size}");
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

async fn gather(args: &EvidenceArgs) -> anyhow::Result<(EvidenceSet, Option<DisclosedValue>)> {
    let client = args.connection.client()?;
    let (subject, gaps) = client.subject_after_flush(&args.subject).await?;
    for gap in gaps {
        eprintln!("warning: the evidence does not cover {gap}");
    }

    match subject {
        Subject::Fingerprint(fingerprint) if args.contents => Ok((
            outputs_evidence(&client, fingerprint, args).await?.into(),
            None,
        )),
        Subject::Fingerprint(fingerprint) => {
            let (evidence, disclosed) = stored_value_evidence(fingerprint, args).await?;
            Ok((
                args.anchors.attach(&client, evidence).await?.into(),
                disclosed,
            ))
        }
        _ if args.value => {
            let subject = &args.subject;
            Err(Usage(format!(
                "`--value` requires a fingerprint: `{subject}` has no cached value"
            ))
            .into())
        }
        _ if args.entry.is_some() => {
            Err(Usage("`--entry` requires a fingerprint".to_owned()).into())
        }
        subject => {
            let trails = trails_to_export(&client, &args.connection, &subject).await?;
            Ok((
                args.anchors
                    .prove_all(&client, trails, args.contents)
                    .await?,
                None,
            ))
        }
    }
}

async fn outputs_evidence(
    client: &Client,
    fingerprint: Fingerprint,
    args: &EvidenceArgs,
) -> anyhow::Result<EvidenceFile> {
    let options = args.anchors.options()?;
    let anchors = (!args.anchors.no_anchors).then_some(&options);
    let entry = args.entry.map(Seq);
    let file = client.evidence_with_outputs(fingerprint, entry, anchors);
    let file = file.await?;
    for warning in candor_client::internal::unproved_outputs(&file, entry) {
        eprintln!("warning: {warning}");
    }
    Ok(file)
}

/// Returns evidence without contents, and with the cached value if that was requested.
async fn stored_value_evidence(
    fingerprint: Fingerprint,
    args: &EvidenceArgs,
) -> anyhow::Result<(Evidence, Option<DisclosedValue>)> {
    let mut settings = args.connection.settings()?;
    // A client without the tenant key receives values as stored, so plaintext cannot reach the
    // evidence file.
    let key = settings.tenant_key.take();
    if args.plain_text.is_some() && key.is_none() {
        let error = "`--plain-text` requires a tenant key, but the configuration has no \
             `tenant_key_file`: use `--value` alone to include the stored value";
        return Err(Usage(error.to_owned()).into());
    }

    let client = args.connection.builder(settings)?.build()?;
    let (evidence, value) = fingerprint_evidence(&client, fingerprint, args).await?;
    let disclosed = value
        .map(|value| DisclosedValue::new(value, key.as_deref(), args.plain_text.as_deref()))
        .transpose()?;
    Ok((evidence, disclosed))
}

/// Fetches the evidence for a fingerprint, including the cached value if that was requested.
async fn fingerprint_evidence(
    client: &Client,
    fingerprint: Fingerprint,
    args: &EvidenceArgs,
) -> anyhow::Result<(Evidence, Option<StoredValue>)> {
    let subject = fingerprint.to_string();
    let mut trail = client.auditlog(&subject).await?;
    require_entries(&trail)?;
    let mut value = None;
    if args.value {
        value = Some(StoredValue::read(client, fingerprint, &trail, args.entry.map(Seq)).await?);
    }

    let options = args.anchors.options()?;
    let end = client.record_end(&trail.subject, [0; 32], Some(&options));
    let end = end.await?;
    trail = client.auditlog(&subject).await?;
    if let Some(end) = end {
        trail.entries.retain(|event| event.entry.seq <= end);
    }

    let values = Vec::from_iter(value.as_ref().map(|value| &*value.bytes));
    Ok((trail.evidence(&values)?, value))
}

/// Fetches the lifecycles of a subject that has no cached value.
async fn trails_to_export(
    client: &Client,
    connection: &Connection,
    subject: &Subject,
) -> anyhow::Result<(AuditTrail, Vec<AuditTrail>)> {
    let cases = match (
        cases_to_export(client, Verb::Evidence, subject).await,
        subject,
    ) {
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
        (trails, _) => trails?,
    };

    require_entries(&cases.first)?;
    for gap in cases.left_out {
        eprintln!("warning: the evidence does not cover {gap}");
    }
    Ok((cases.first, cases.further))
}

/// A cached value as the nodes have it.
struct StoredValue {
    write_seq: Seq,
    media_type: String,
    bytes: Vec<u8>,
}

impl StoredValue {
    /// Reads the value that `entry` is about, or else the newest.
    async fn read(
        client: &Client,
        fingerprint: Fingerprint,
        trail: &AuditTrail,
        entry: Option<Seq>,
    ) -> anyhow::Result<Self> {
        let Some((newest, write)) = trail.newest_write() else {
            bail!("cannot include the value: nothing was cached under this fingerprint");
        };

        let pattern = write.fields.pattern();
        if pattern == Pattern::ResultOnly && entry.is_none() && write.version > 1 {
            let error =
                "this fingerprint has results of different inputs: choose one with `--entry`";
            return Err(Usage(error.to_owned()).into());
        }

        // An ordinary lookup needs no right `audit`.
        if pattern == Pattern::Exact && entry.is_none() {
            let options = GetOptions {
                wait_for: Some(WaitFor::Sealed),
                ..GetOptions::default()
            };
            if let Lookup::Hit(hit) = client.look_up(fingerprint, None, options).await? {
                return Ok(Self {
                    write_seq: hit.provenance().write_seq,
                    media_type: hit.provenance().media_type.clone(),
                    bytes: hit.value().to_vec(),
                });
            }
        }

        let seq = entry.unwrap_or(newest.entry.seq);
        let past = client.get_as_of(fingerprint, Moment::After(seq)).await?;
        match past.outcome() {
            PastOutcome::Value(value) => Ok(Self {
                write_seq: value.held.write_seq,
                media_type: value.media_type.clone(),
                bytes: value.bytes.to_vec(),
            }),
            PastOutcome::NotKept(_) => bail!("cannot include the value: it is erased or removed"),
            PastOutcome::Nothing(reason) => {
                let (reason, _) = describe_miss(reason);
                bail!("cannot include the value: at entry {seq}, the result was {reason}")
            }
        }
    }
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
        value: StoredValue,
        key: Option<&TenantKey>,
        plain_text: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let decrypted = key.map(|key| key.open(&value.media_type, &value.bytes));
        if let (Some(path), Some(decrypted)) = (plain_text, &decrypted) {
            let (_, bytes) = decrypted.as_ref().map_err(Clone::clone)?;
            write_file(path, bytes)?;
        }

        Ok(Self {
            write_seq: value.write_seq,
            len: value.bytes.len(),
            media_type: value.media_type,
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
