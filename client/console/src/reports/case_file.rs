//! Writes the case file of a large report, with one part in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::ops::RangeInclusive;

use anyhow::{Context as _, anyhow, ensure};
use candor_client::IndexOptions;
use candor_client::internal::ClientExt as _;
use candor_client::internal::index_wire::{PeriodRequest, WireCase, WireExcerpt, WireModel};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::index::starts_rules_4;
use candor_ledger::rules::roles;
use candor_ledger::time::Micros;
use candor_records::record::view::{Record, Revision};
use candor_report::case_file::{CasePart, CaseTally};
use candor_report::strays::Labels;
use candor_report::{
    Bundle, Completeness, ENTRIES_MAX, Issuer, ModelName, Outline, REPORT_LEN_MAX,
};
use tokio::task::block_in_place;

use super::Sources;
use super::assemble::Assembler;
use super::events::newer_entries;
use super::period::wire_events;
use super::proof::{ProofBasis, index_options, mark_end_of_period};
use crate::findings::strays::each_possible_event;
use crate::replica::Snapshot;
use crate::replica::snapshot::Selection;

/// A part ends with the case that gives it so many entries.
const PART_ENTRIES: usize = 8_000;

/// The place for a case file.
pub(crate) struct CaseOutput<'a> {
    pub(crate) file: &'a mut (dyn Write + Send + Sync),
    /// Takes the entries that are written, and an estimate of all.
    pub(crate) progress: &'a (dyn Fn(usize, usize) + Sync),
}

/// What is known about a finished case file.
pub(super) struct WrittenCases {
    pub(super) tally: CaseTally,
    /// The cases that also have events or strays outside the scope.
    pub(super) mixed: Vec<String>,
}

pub(super) struct CaseWriter<'a> {
    assembler: Assembler<'a>,
    snapshot: &'a Snapshot,
    output: CaseOutput<'a>,
    index: IndexOptions,
    /// The request for a part, without its cases and models.
    request: PeriodRequest,
    basis: ProofBasis,
    period: RangeInclusive<Micros>,
    /// The entries that the replica lacks, by case.
    newer: BTreeMap<String, Vec<Entry>>,
    /// The written cases that have further events, by the position of their last.
    continuing: BTreeMap<String, Seq>,
    models: BTreeSet<ModelName>,
    /// The roles and the events of `models`, unless there is a new one.
    model_entries: Option<BTreeSet<Seq>>,
    part_cases: Vec<WireCase>,
    part_entries: BTreeSet<Seq>,
    written_entries: usize,
    expected_entries: usize,
    written: WrittenCases,
}

impl<'a> CaseWriter<'a> {
    /// Fixes the end of the report. Returns `None` if no index can prove a case file.
    pub(super) async fn start(
        sources: &Sources<'a>,
        assembler: Assembler<'a>,
        issuer: &Issuer,
        output: CaseOutput<'a>,
    ) -> anyhow::Result<Option<Self>> {
        let client = sources.client;
        let scope = assembler.scope;
        let Some(index) = index_options(sources)? else {
            return Ok(None);
        };
        if !starts_rules_4(&client.receipt(Seq(0)).await?.entry) {
            return Ok(None);
        }

        mark_end_of_period(sources, scope).await;
        let period = scope.period().context("the period is invalid")?;
        let mut request = PeriodRequest {
            tenant: client.tenant().to_owned(),
            min_size: client.checkpoint(None).await?.size().0,
            events: wire_events(scope, &period),
            for_case_file: true,
            ..PeriodRequest::default()
        };
        let response = client
            .request_period_proof(request.clone(), &index)
            .await
            .inspect_err(|error| tracing::warn!("cannot get a proof from the index: {error}"));
        let Ok(response) = response else {
            return Ok(None);
        };
        request.min_size = 0;
        request.to = Some(response.to);

        let runs: Vec<_> = response.runs.iter().map(WireExcerpt::to_excerpt).collect();
        let expiries = response.expiries.iter().map(Into::into).collect();
        let basis =
            ProofBasis::from_excerpts(client, scope, Seq(response.to), &runs, expiries, Vec::new())
                .await?;

        let mut newer = BTreeMap::<_, Vec<_>>::new();
        for entry in newer_entries(client, sources.snapshot, basis.last).await? {
            if let Some(id) = case_of(&entry) {
                newer.entry(id.clone()).or_default().push(entry);
            }
        }

        let mut shared = assembler.empty_bundle(&basis);
        assembler.set_approvers(&mut shared, |_| true);
        shared.unverified.issuer = Some(issuer.clone());
        Ok(Some(Self {
            assembler,
            snapshot: sources.snapshot,
            output,
            index,
            request,
            basis,
            period,
            newer,
            continuing: BTreeMap::new(),
            models: BTreeSet::new(),
            model_entries: None,
            part_cases: Vec::new(),
            part_entries: BTreeSet::new(),
            written_entries: 0,
            expected_entries: 0,
            written: WrittenCases {
                tally: CaseTally::new(&shared),
                mixed: Vec::new(),
            },
        }))
    }

    /// Writes all cases, and returns the bundle for the page.
    pub(super) async fn write(
        mut self,
        expected_entries: usize,
    ) -> anyhow::Result<(Bundle, Outline, WrittenCases)> {
        self.expected_entries = expected_entries;
        (self.output.progress)(0, expected_entries);

        for segment in self.snapshot.parts() {
            let mut starts = BTreeMap::new();
            block_in_place(|| {
                each_possible_event(segment, &self.period, |entry| {
                    self.note_start(entry, &mut starts);
                })
            })?;
            self.add_cases(starts).await?;
            self.continuing.retain(|_, last| last.0 >= segment.seqs.end);
        }

        let mut starts = BTreeMap::new();
        for entry in self.newer.values().flatten() {
            self.note_start(entry, &mut starts);
        }
        self.add_cases(starts).await?;
        self.write_part().await?;
        self.finish().await
    }

    fn is_selected(&self, entry: &Entry) -> bool {
        entry.seq <= self.basis.last && self.assembler.scope.selects(entry, &self.period)
    }

    /// Takes note of an entry if it is the first event of its case.
    fn note_start(&self, entry: &Entry, starts: &mut BTreeMap<String, Seq>) {
        if self.is_selected(entry)
            && let Some(id) = case_of(entry)
            && !self.continuing.contains_key(id)
        {
            starts.entry(id.clone()).or_insert(entry.seq);
        }
    }

    async fn add_cases(&mut self, starts: BTreeMap<String, Seq>) -> anyhow::Result<()> {
        let snapshot = self.snapshot;
        let ids = starts.keys().cloned().collect();
        let cases = block_in_place(|| snapshot.find(Selection::All, ids, self.basis.last.0 + 1))?;
        let mut cases = Vec::from_iter(cases);
        cases.sort_by_cached_key(|(id, _)| starts.get(id).copied());

        for case in snapshot.read_cases(&cases) {
            let (id, mut entries) = case?;
            entries.extend(self.newer.get(id).into_iter().flatten().cloned());
            self.add_case(id, &entries);
            if self.part_entries.len() >= self.assembler.args.part_entries.unwrap_or(PART_ENTRIES) {
                self.write_part().await?;
            }
        }
        Ok(())
    }

    fn add_case(&mut self, id: &str, entries: &[Entry]) {
        let (events, others): (Vec<_>, Vec<_>) =
            entries.iter().partition(|entry| self.is_selected(entry));
        if let Some((first, last)) = events.first().zip(events.last()) {
            self.part_cases.push(WireCase {
                id: id.to_owned(),
                from: first.seq.0,
            });
            self.continuing.insert(id.to_owned(), last.seq);
        }
        if others.iter().any(|entry| Labels::of(entry).is_some()) {
            self.written.mixed.push(id.to_owned());
        }

        self.part_entries
            .extend(entries.iter().map(|entry| entry.seq));
        for record in entries.iter().filter_map(Record::of) {
            for model in ModelName::spellings(record, Revision::default()) {
                // Any version can say what the outcomes mean.
                self.models.insert(model.clone().without_version());
                if self.models.insert(model) {
                    self.model_entries = None;
                }
            }
        }
    }

    async fn write_part(&mut self) -> anyhow::Result<()> {
        let cases = std::mem::take(&mut self.part_cases);
        let mut wanted = std::mem::take(&mut self.part_entries);
        let Some(last_case) = cases.last().map(|case| case.id.clone()) else {
            return Ok(());
        };
        self.written_entries += wanted.len();

        if self.model_entries.is_none() {
            let mut unused = self.assembler.empty_bundle(&self.basis);
            self.model_entries = Some(
                self.assembler
                    .model_entries(&self.models, &mut unused)
                    .await?,
            );
        }
        wanted.extend(self.model_entries.iter().flatten());
        wanted.extend(&self.basis.entries);

        let (spans, completeness) = tokio::try_join!(
            self.assembler.prove_entries(&wanted, &self.basis),
            self.prove(cases)
        )?;
        let mut line = serde_json::to_vec(&CasePart {
            spans,
            completeness,
        })?;
        line.push(b'\n');
        ensure!(
            line.len() <= REPORT_LEN_MAX,
            "the case `{last_case}` is too long for a report"
        );

        block_in_place(|| {
            self.output
                .file
                .write_all(&line)
                .context("cannot write the case file")?;
            self.written
                .tally
                .add(line)
                .map_err(|finding| anyhow!("a proof is invalid: {finding}"))
        })?;
        (self.output.progress)(self.written_entries, self.expected_entries);
        Ok(())
    }

    /// Proves that these cases, the roles and the models have no further entries.
    async fn prove(&self, cases: Vec<WireCase>) -> anyhow::Result<Completeness> {
        let mut request = self.request.clone();
        request.cases = cases;
        request.cases.push(WireCase {
            id: roles::DECISION.to_owned(),
            from: 0,
        });
        request
            .models
            .extend(self.models.iter().map(|model| WireModel {
                name: model.name.clone(),
                version: model.version.clone(),
            }));

        let response = self
            .assembler
            .client
            .request_period_proof(request, &self.index)
            .await?;
        let runs: Vec<_> = response.runs.iter().map(WireExcerpt::to_excerpt).collect();
        Ok(Completeness::excerpts(&runs))
    }

    async fn finish(mut self) -> anyhow::Result<(Bundle, Outline, WrittenCases)> {
        let ids: Vec<_> = self
            .written
            .tally
            .examples()
            .into_iter()
            .map(str::to_owned)
            .collect();
        let cases = ids
            .iter()
            .map(|id| WireCase {
                id: id.clone(),
                from: 0,
            })
            .collect();
        self.basis.completeness = self.prove(cases).await?;
        let newer = ids.iter().filter_map(|id| self.newer.get(id)).flatten();
        self.basis.entries.extend(newer.map(|entry| entry.seq));

        let assembler = Assembler {
            ids: &ids,
            tally: Some(&self.written.tally),
            ..self.assembler
        };
        let (bundle, mut outline) = assembler
            .bundle(self.basis)
            .await?
            .with_context(|| format!("a few cases alone have more than {ENTRIES_MAX} entries"))?;
        outline
            .actors
            .extend(self.written.tally.actors().iter().cloned());
        Ok((bundle, outline, self.written))
    }
}

fn case_of(entry: &Entry) -> Option<&String> {
    match (&entry.subject, &entry.body) {
        (Subject::Decision(id), _) => Some(id),
        (_, Body::Write(write)) => write.told.decision.as_ref(),
        _ => None,
    }
}
