//! `candor evidence renew`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow};
use candor_audit::file::Renewable;
use candor_client::internal::ErrorExt as _;
use candor_client::{AnchorOptions, Client, Error, EvidenceSet};
use candor_ledger::escape::escaped;
use candor_ledger::head::Head;
use candor_ledger::ids::TreeSize;
use candor_ledger::verify::Finding;
use candor_ledger::witnessed_proof::WitnessedProof;
use serde_json::{Value, json};

use super::export;
use crate::common::anchors::AnchorArgs;
use crate::common::error::Usage;
use crate::common::later_changes::ShownEntries;
use crate::common::output::{Output, write_data, write_file};
use crate::common::session::{self, Connection};

/// A file that was verified, with its description.
struct VerifiedFile {
    file: Renewable,
    kind: &'static str,
    /// The requirements of the policy that the file does not meet.
    unmet: Vec<Finding>,
}

/// Renews a file or an export. The result must go elsewhere: the old one shows what the log signed
/// at the time, which the new one does not.
pub(super) fn run(
    path: &Path,
    out: Option<&Path>,
    anchors: &AnchorArgs,
    connection: &Connection,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let is_original = |out: &Path| {
        let out = fs::canonicalize(out);
        let old = fs::canonicalize(path);
        out.is_ok_and(|out| old.is_ok_and(|old| old == out))
    };
    if out.is_some_and(is_original) {
        let path = path.display();
        let error = format!("`--out` would overwrite `{path}`: keep it, and choose another file");
        return Err(Usage(error).into());
    }

    let options = anchors.options()?;
    let options = if anchors.no_anchors {
        None
    } else {
        Some(&options)
    };
    let renewed = session::block_on(async {
        let client = connection.client()?;
        // The client follows rotations as it reads, and the old file may be under later keys.
        client.checkpoint(None).await?;
        renew(&client, path, out, options).await
    });

    let Some((fields, summary)) = renewed.map_err(explain_missing_evidence)? else {
        return Ok(ExitCode::SUCCESS);
    };
    output.print(fields, || summary)
}

/// Writes the renewal. Returns its summary as JSON and as text, unless it went to standard output.
async fn renew(
    client: &Client,
    path: &Path,
    out: Option<&Path>,
    options: Option<&AnchorOptions>,
) -> anyhow::Result<Option<(Value, String)>> {
    // An export's lines are copied while they are verified.
    let mut copy = match out {
        Some(out) if path.is_dir() => Some(export::Renewal::create(out)?),
        _ => None,
    };
    let mut on_line = |line: &[u8]| {
        if let Some(copy) = &mut copy {
            copy.push(line);
        }
    };
    let old = open_and_verify(client, path, &mut on_line)
        .with_context(|| format!("cannot renew `{}`", path.display()))?;

    if old.file.has_contents() {
        eprintln!(
            "warning: the renewal copies the old file's contents, also any that were erased since"
        );
    }

    let bytes = match &old.file {
        Renewable::CompleteAnswer(file) => {
            let file = client.renew_index_evidence(file, options).await?;
            file.render().into_bytes()
        }
        Renewable::Evidence(file) => {
            let file = client.renew_evidence_file(file, options).await?;
            file.render().into_bytes()
        }
        Renewable::EvidenceSet(old) => {
            let mut set =
                EvidenceSet::from(client.renew_evidence_file(old.first(), options).await?);
            for file in old.further() {
                set.push(client.renew_evidence_file(file, options).await?);
            }
            set.render().into_bytes()
        }
        Renewable::Export(export, outside) => {
            let (Some(copy), Some(out)) = (copy, out) else {
                return Err(Usage("an export needs `--out DIR`".to_owned()).into());
            };
            copy.finish(client, export, outside, options).await?;
            ShownEntries::from_export(out)?
                .warn_of_later_changes(client)
                .await;
            return verify_and_summarize(client, old.kind, out).map(Some);
        }
        Renewable::Receipt(receipt) => {
            if options.is_some_and(|options| options.wait.is_some() || !options.since.is_empty()) {
                let error = "a receipt has no room for what `--wait-for-witness` and `--since` add: \
                     use `candor prove receipt --tlog-proof`, or `candor evidence SUBJECT`";
                return Err(Usage(error.to_owned()).into());
            }
            client.renew_receipt(receipt).await?.encode()
        }
        Renewable::Report(page) => client.renew_report(page, options).await?.into_bytes(),
        Renewable::TlogProof(proof) => renew_tlog_proof(client, proof, options).await?,
    };

    ShownEntries::from_lines(old.file.lines())
        .warn_of_later_changes(client)
        .await;

    let Some(out) = out else {
        write_data(&bytes)?;
        return Ok(None);
    };
    write_file(out, &bytes)?;
    verify_and_summarize(client, old.kind, out).map(Some)
}

/// Verifies a file under the client's policy. `on_line` gets each line of an export.
fn open_and_verify(
    client: &Client,
    path: &Path,
    on_line: &mut dyn FnMut(&[u8]),
) -> anyhow::Result<VerifiedFile> {
    let opened = Renewable::open(path, &client.current_policy(), on_line);
    let (file, kind, unmet) = opened.map_err(|problem| anyhow!(problem))?;
    Ok(VerifiedFile { file, kind, unmet })
}

async fn renew_tlog_proof(
    client: &Client,
    old: &WitnessedProof,
    options: Option<&AnchorOptions>,
) -> anyhow::Result<Vec<u8>> {
    let usage = || Usage("a tlog-proof needs a head: omit `--no-anchors`".to_owned());
    let options = options.ok_or_else(usage)?;
    // This fails unless the ledger holds the old file's entry.
    client.renew_evidence(&old.evidence.evidence).await?;
    let proof = client.tlog_proof(old.proof.index, options).await?;
    Ok(proof.encode().into_bytes())
}

/// Verifies the renewal as its recipient will, and describes it.
fn verify_and_summarize(
    client: &Client,
    old_kind: &str,
    out: &Path,
) -> anyhow::Result<(Value, String)> {
    let path = out.display();
    let new = open_and_verify(client, out, &mut |_| ())
        .with_context(|| format!("do not use `{path}`"))?;
    for finding in &new.unmet {
        let problem = escaped(&finding.problem);
        match finding.code {
            "not-witnessed" if !matches!(new.file, Renewable::Receipt(_)) => {
                eprintln!("warning: {problem}: pass `--wait-for-witness`");
            }
            // This client's policy need not list the checkers that auditors trust.
            "index-not-recomputed" | "not-witnessed" => (),
            _ => eprintln!("warning: {problem}"),
        }
    }

    let Scope {
        subject,
        entries,
        size,
    } = Scope::from_file(&new.file);
    let fields = json!({
        "file": path.to_string(),
        "subject": subject,
        "entries": entries,
        "size": size.map(|size| size.0),
        "value": null,
    });

    let description = match entries {
        _ if new.kind != old_kind => format!("the evidence inside {old_kind}"),
        Some(1) => "1 entry".to_owned(),
        Some(entries) => format!("{entries} entries"),
        None => new.kind.to_owned(),
    };
    let size = size
        .map(|size| format!(" as of size {size}"))
        .unwrap_or_default();
    Ok((
        fields,
        format!("wrote {path}: {description}{size}; keep the old file too"),
    ))
}

/// A file's subject, number of entries and tree size, as far as its kind states them.
#[derive(Default)]
struct Scope<'a> {
    subject: Option<&'a str>,
    entries: Option<usize>,
    size: Option<TreeSize>,
}

impl<'a> Scope<'a> {
    fn from_file(file: &'a Renewable) -> Self {
        match file {
            Renewable::CompleteAnswer(file) => Self::under_note(file.entries.len(), &file.note),
            Renewable::Evidence(file) => Self {
                subject: Some(&file.evidence.subject),
                entries: Some(file.evidence.entries.len()),
                size: Some(file.evidence.size),
            },
            Renewable::Export(export, _) => Self {
                size: Some(export.size),
                ..Self::default()
            },
            Renewable::Receipt(receipt) => Self::under_note(1, &receipt.note().text),
            Renewable::TlogProof(file) => Self::under_note(1, &file.proof.note.text),
            Renewable::EvidenceSet(set) => {
                let entries = set.files().flat_map(|file| &file.evidence.entries);
                Self {
                    subject: Some(&set.first().evidence.subject),
                    entries: Some(
                        entries
                            .map(|entry| entry.index)
                            .collect::<BTreeSet<_>>()
                            .len(),
                    ),
                    size: Some(set.first().evidence.size),
                }
            }
            Renewable::Report(_) => Self::default(),
        }
    }

    fn under_note(entries: usize, note: &str) -> Self {
        Self {
            subject: None,
            entries: Some(entries),
            size: Head::parse_prefix(note).ok().map(|head| head.size),
        }
    }
}

fn explain_missing_evidence(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref().and_then(Error::evidence_problem) {
        Some(problem) => anyhow::Error::new(problem.clone()).context(
            "this ledger does not contain the evidence: the file is of another ledger or was \
             forged, or the ledger was rewritten; check the file with `candor verify`",
        ),
        None => error,
    }
}
