//! Reads what a report adds to a case beside its entries: contents, and a file of evidence.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, anyhow};
use candor_client::internal::{AnchorOptionsExt as _, AuditTrailExt as _, ClientExt as _};
use candor_client::{AuditTrail, Client};
use candor_ledger::contents::DisclosedRecord;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_records::record::credentials;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use candor_records::transcript::role;
use candor_report::contents::{Hidden, StatedTexts, withhold_from_person};
use candor_report::{evidence_file_name, later_change_warning};

use super::receipt::anchor_options;
use super::{Disclosure, ReportArgs, explanations};

/// The additions to one case that the report's file gets.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub(super) attachment: bool,
    pub(super) contents: bool,
    /// The last entry that the report accounts for.
    pub(super) last: Seq,
}

/// The additions to a case.
#[derive(Default)]
pub(super) struct CaseDetails {
    /// The case's ID with its evidence file.
    pub(super) attachment: Option<(String, String)>,
    pub(super) records: Vec<DisclosedRecord>,
    /// The texts of the contents that are withheld.
    pub(super) stated: StatedTexts,
    /// The size of the contents in bytes.
    pub(super) contents_len: usize,
    /// The records in whose contents an explanation was found.
    pub(super) explained: Vec<Seq>,
    /// Tells the sender of unreadable contents, and of an override among the withheld entries.
    pub(super) warnings: Vec<String>,
    /// Tells the sender that the contents have a credential.
    pub(super) credential: Option<String>,
    /// The calls that have their answer only in the cache.
    pub(super) without_answer: Vec<Seq>,
}

/// Fetches one case, and writes its evidence file if requested.
pub(super) async fn fetch(
    client: &Client,
    args: &ReportArgs,
    id: &str,
    wanted: Wanted,
) -> anyhow::Result<CaseDetails> {
    let trail = client
        .auditlog(&Subject::Decision(id.to_owned()).to_string())
        .await?;
    let mut details = CaseDetails::default();

    let mut entries: Vec<_> = trail.entries.iter().map(|event| &event.entry).collect();
    let withheld = args.filter.withheld(&entries);
    let shown: BTreeSet<_> = entries
        .iter()
        .map(|entry| entry.seq)
        .filter(|seq| !withheld.contains(seq))
        .collect();
    details
        .warnings
        .extend(later_change_warning(&entries, &shown));

    if wanted.attachment || args.evidence.is_some() {
        let evidence = if withheld.is_empty() {
            trail.evidence(&[])?
        } else {
            trail.clone().extract(&shown)?
        };
        let mut options = anchor_options();
        options.set_embedded(args.evidence.is_none());
        let file = client.anchor_evidence(evidence, &options).await?.render();
        if let Some(folder) = &args.evidence {
            write(
                folder,
                &evidence_file_name(id, shown.first().copied()),
                &file,
            )?;
        }
        details.attachment = wanted.attachment.then(|| (id.to_owned(), file));
    }

    if wanted.contents {
        entries.retain(|entry| entry.seq <= wanted.last && shown.contains(&entry.seq));
        details.add_contents(client, args, &trail, &entries).await?;
        details.without_answer = calls_without_answer(&entries);
    }
    Ok(details)
}

fn calls_without_answer(entries: &[&Entry]) -> Vec<Seq> {
    let lacks_answer = |call: &Record<'_>| {
        call.is_a(RecordKind::Inference)
            && call.has(field::FINGERPRINT)
            && !call.body.content.contains_key(role::ANSWER)
    };
    let records = entries.iter().filter_map(|entry| Record::of(entry));
    records
        .filter(lacks_answer)
        .map(|call| call.entry.seq)
        .collect()
}

impl CaseDetails {
    async fn add_contents(
        &mut self,
        client: &Client,
        args: &ReportArgs,
        trail: &AuditTrail,
        shown: &[&Entry],
    ) -> anyhow::Result<()> {
        let seqs = shown.iter().map(|entry| entry.seq).collect();
        let exported = client.export_contents(trail, &seqs).await?;
        if let Some(failure) = exported.failures.first() {
            self.warnings.push(format!(
                "the report lacks contents of `{}`: {failure}",
                trail.subject
            ));
        }

        self.records = exported.records;
        if args.filter.person.is_some() {
            let hidden = Hidden {
                system_prompts: !args.disclose.contains(&Disclosure::SystemPrompts),
                settings: !args.disclose.contains(&Disclosure::Settings),
            };
            let choose =
                || withhold_from_person(&mut self.records, &exported.opened, shown, hidden);
            self.stated =
                tokio::task::block_in_place(choose).map_err(|finding| anyhow!("{finding}"))?;
            self.credential =
                tokio::task::block_in_place(|| credentials::warning_for_person(&exported.opened));
        } else {
            self.credential =
                tokio::task::block_in_place(|| credentials::warning(&exported.opened));
        }

        let stored = self
            .records
            .iter()
            .flat_map(|record| record.stored.values());
        self.contents_len =
            stored.map(Vec::len).sum::<usize>() + serde_json::to_vec(&self.stated)?.len();
        self.explained = explanations::read(&exported.opened).collect();
        Ok(())
    }
}

fn write(folder: &Path, name: &str, evidence: &str) -> anyhow::Result<()> {
    let path = folder.join(name);
    let write = || {
        std::fs::create_dir_all(folder)?;
        std::fs::write(&path, evidence)
    };
    write().with_context(|| format!("cannot write `{}`", path.display()))
}
