//! Judges the cases of the replica against the approvals of their models.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::text;
use candor_ledger::time::Micros;
use candor_records::mandate::{Approvals, Finding, Judgement, Question, Rating, judge};
use candor_records::view::Record;
use datafusion::arrow::array::{ArrayRef, AsArray as _, RecordBatch, StringArray, UInt64Array};

use crate::replica::Snapshot;
use crate::sql::Tables;

#[cfg(test)]
mod tests;

/// The file in the console's directory that lists the accepted approvers, one actor per line.
const APPROVERS_FILE: &str = "approvers";

/// The entries that a judgement depends on. The tenant's register is no case.
const JUDGED: &str = "(kind <> 'candor.tenant' OR op = 'value.erase')";

/// The number of entries that are in memory at once while cases are judged.
const ROUND_ENTRIES: usize = 100_000;

/// Everything that judging needs besides a case.
pub(crate) struct Judge {
    pub(crate) approvals: Approvals,
    pub(crate) approvers: Vec<String>,
    as_of: Micros,
}

/// The answers about one case.
#[derive(Clone, Copy)]
pub(crate) struct Summary {
    answers: [Rating; Question::ALL.len()],
    governed: Rating,
    /// The case's newest judged record.
    seq: Seq,
    /// The earliest time at which an answer changes by itself.
    deadline: Option<Micros>,
}

/// The number of cases with each answer. The question `None` is "Governed?".
#[derive(Clone, Default)]
pub(crate) struct Tally(BTreeMap<(Option<Question>, Rating), u64>);

/// The answers about all cases, kept up to date by judging only those that changed.
#[derive(Default)]
pub(crate) struct Summaries {
    cases: Vec<Case>,
    /// The position of each case, by its ID.
    positions: HashMap<Box<str>, usize>,
    pub(crate) tally: Tally,
    /// The names of the models that have an event.
    models: BTreeSet<String>,
    /// The first entry that has not been taken into account.
    end: u64,
    /// The replica's first entry and the approvers, on which every answer depends.
    basis: (Seq, Vec<String>),
}

#[derive(Default)]
struct Case {
    /// The entries that its judgement depends on, in any order and possibly repeated.
    seqs: Vec<u64>,
    /// `None` if it has nothing to judge.
    summary: Option<Summary>,
    /// When its first and its last decision or call occurred.
    occurred: Option<(Micros, Micros)>,
    is_stale: bool,
}

/// Reads the accepted approvers. Without the file, no approval counts as authorised.
pub(crate) fn approvers(folder: &Path) -> anyhow::Result<Vec<String>> {
    let path = folder.join(APPROVERS_FILE);
    let read = || match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        bytes => anyhow::Ok(text::read(&bytes?)?),
    };
    let text = read().with_context(|| format!("cannot read `{}`", path.display()))?;
    let lines = text.lines().map(str::trim);
    let actors = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(actors.map(str::to_owned).collect())
}

/// Reads the events of all models.
pub(crate) async fn approvals(tables: &Tables) -> anyhow::Result<Approvals> {
    let mut approvals = Approvals::default();
    if tables.is_pruned() {
        approvals.set_partial();
    }
    let add = |entry: Entry| approvals.add(&entry);
    tables
        .each_entry("SELECT line FROM lifecycle", Vec::new(), add)
        .await?;
    Ok(approvals)
}

/// Splits off the first cases that together have about [`ROUND_ENTRIES`] entries, and returns them
/// with the sequence numbers of those entries.
fn next_round<'c, 's, C>(
    cases: &mut &'c [C],
    seqs_of: impl Fn(&'c C) -> &'s [u64],
) -> (&'c [C], Vec<u64>) {
    let mut seqs = Vec::new();
    let is_full = |case| {
        seqs.extend(seqs_of(case));
        seqs.len() >= ROUND_ENTRIES
    };
    let len = cases
        .iter()
        .position(is_full)
        .map_or(cases.len(), |last| last + 1);
    let round;
    (round, *cases) = cases.split_at(len);
    (round, seqs)
}

/// Parses a case's entries, in the ledger's order.
fn entries_of(seqs: &[u64], lines: &HashMap<u64, String>) -> anyhow::Result<Vec<Entry>> {
    let parse = |seq| {
        let line = lines
            .get(seq)
            .with_context(|| format!("entry {seq} is not in the replica"))?;
        Ok(Entry::parse(line.as_bytes())?)
    };
    BTreeSet::from_iter(seqs).into_iter().map(parse).collect()
}

fn occurred(entries: &[Entry]) -> Option<(Micros, Micros)> {
    let records = entries.iter().filter_map(Record::of);
    let uses = records.filter(|record| record.is("decision") || record.is("inference"));
    let times: Vec<_> = uses.map(Record::occurred).collect();
    Some((*times.iter().min()?, *times.iter().max()?))
}

impl Judge {
    pub(crate) async fn load(
        tables: &Tables,
        snapshot: &Snapshot,
        folder: &Path,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            approvals: approvals(tables).await?,
            approvers: approvers(folder)?,
            as_of: snapshot.checkpoint.sealed(),
        })
    }

    /// Judges the cases whose IDs the query `cases` selects, one at a time. Cases without findings
    /// are skipped.
    pub(crate) async fn each_case(
        &self,
        tables: &Tables,
        (cases, params): (&str, Vec<(String, String)>),
        mut visit: impl FnMut(&str, &[&Entry], Judgement) + Send,
    ) -> anyhow::Result<()> {
        let sql = format!(
            "SELECT decision, seq FROM ledger WHERE {JUDGED} AND decision IN (\n{cases}\n)"
        );
        let mut cases: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        let add = |[id, seq]: [Option<&str>; 2]| {
            let seqs = cases.entry(id.unwrap_or_default().to_owned()).or_default();
            seqs.push(seq.unwrap_or_default().parse()?);
            Ok(())
        };
        tables.each_row(&sql, params, add).await?;
        let cases = Vec::from_iter(cases);
        let mut remaining = cases.as_slice();
        while !remaining.is_empty() {
            let (round, seqs) = next_round(&mut remaining, |(_, seqs)| seqs);
            let lines = tables.lines_at(seqs).await?;
            for (id, seqs) in round {
                let entries = entries_of(seqs, &lines)?;
                let entries: Vec<_> = entries.iter().collect();
                if let Some(judgement) = self.case(&entries) {
                    visit(id, &entries, judgement);
                }
                // Other tasks may be waiting for this thread.
                tokio::task::consume_budget().await;
            }
        }
        Ok(())
    }

    /// Returns `None` if the case has nothing to judge.
    fn case(&self, entries: &[&Entry]) -> Option<Judgement> {
        let judgement = judge(entries, &self.approvals, &self.approvers, self.as_of);
        (!judgement.findings.is_empty()).then_some(judgement)
    }

    /// Lists the findings that `accept` selects, newest first.
    pub(crate) async fn findings(
        &self,
        tables: &Tables,
        cases: (&str, Vec<(String, String)>),
        accept: impl Fn(&Finding) -> bool + Sync,
    ) -> anyhow::Result<RecordBatch> {
        let mut rows = Vec::new();
        let collect = |id: &str, _: &[&Entry], judgement: Judgement| {
            let findings = judgement.findings.into_iter().filter(&accept);
            rows.extend(findings.map(|finding| (id.to_owned(), finding)));
        };
        self.each_case(tables, cases, collect).await?;
        rows.sort_by_key(|(_, finding)| std::cmp::Reverse(finding.entry));
        findings_table(&rows)
    }
}

pub(crate) fn findings_table(rows: &[(String, Finding)]) -> anyhow::Result<RecordBatch> {
    let text = |of: fn(&(String, Finding)) -> String| -> ArrayRef {
        Arc::new(StringArray::from_iter_values(rows.iter().map(of)))
    };
    let entries = rows.iter().map(|(_, finding)| finding.entry.0);
    let cites = |(_, finding): &(String, Finding)| {
        let cites: Vec<_> = finding.cites.iter().map(ToString::to_string).collect();
        cites.join(" ")
    };
    Ok(RecordBatch::try_from_iter([
        ("decision", text(|(id, _)| id.clone())),
        ("entry", Arc::new(UInt64Array::from_iter_values(entries))),
        ("question", text(|(_, one)| one.question.name().to_owned())),
        ("answer", text(|(_, one)| one.rating().name().to_owned())),
        ("reason", text(|(_, one)| one.reason.clone())),
        ("cites", text(cites)),
    ])?)
}

/// Replaces "as stated afterwards" in a column by "not evidenced", for readers of JSON, who know
/// three answers. The row's reason tells them apart.
pub(crate) fn with_three_answers(rows: &RecordBatch, column: &str) -> anyhow::Result<RecordBatch> {
    let stated = Rating::AsStated;
    let plain = |name| {
        if name == stated.name() {
            stated.answer().name()
        } else {
            name
        }
    };
    let mut columns = rows.columns().to_vec();
    if let Some(answers) = columns.get_mut(rows.schema_ref().index_of(column)?) {
        let names = rows
            .column_by_name(column)
            .and_then(|it| it.as_string_opt::<i32>());
        let names = names.context("the answers are not text")?.iter();
        *answers = Arc::new(names.map(|name| name.map(plain)).collect::<StringArray>());
    }
    Ok(RecordBatch::try_new(rows.schema(), columns)?)
}

impl Summary {
    pub(crate) fn of(judgement: &Judgement) -> Self {
        let findings = || judgement.findings.iter();
        Self {
            answers: Question::ALL.map(|question| judgement.rating_of(question)),
            governed: judgement.rating(),
            seq: findings().map(|one| one.entry).max().unwrap_or_default(),
            deadline: findings().filter_map(|one| one.deadline).min(),
        }
    }

    fn has(self, question: Option<Question>, answer: Rating) -> bool {
        self.answers().any(|key| key == (question, answer))
    }

    fn answers(self) -> impl Iterator<Item = (Option<Question>, Rating)> {
        let each = Question::ALL.into_iter().map(Some).zip(self.answers);
        each.chain([(None, self.governed)])
    }
}

impl Tally {
    pub(crate) fn add(&mut self, summary: Summary) {
        for key in summary.answers() {
            *self.0.entry(key).or_default() += 1;
        }
    }

    fn remove(&mut self, summary: Summary) {
        for key in summary.answers() {
            self.0.entry(key).and_modify(|count| *count -= 1);
        }
    }

    pub(crate) fn count(&self, question: Option<Question>, answer: Rating) -> u64 {
        self.0.get(&(question, answer)).copied().unwrap_or(0)
    }

    /// Returns the counts as the table `verdicts`.
    pub(crate) fn to_table(&self) -> anyhow::Result<RecordBatch> {
        let keys = || self.0.keys();
        let questions = keys().map(|(question, _)| question.map_or("governed", Question::name));
        let answers = keys().map(|(_, answer)| answer.name());
        let counts = UInt64Array::from_iter_values(self.0.values().copied());
        let columns: [(_, ArrayRef); 3] = [
            (
                "question",
                Arc::new(StringArray::from_iter_values(questions)),
            ),
            ("answer", Arc::new(StringArray::from_iter_values(answers))),
            ("cases", Arc::new(counts)),
        ];
        Ok(RecordBatch::try_from_iter(columns)?)
    }
}

impl Summaries {
    /// Catches up with a snapshot, which must not be older than the last one. If this is
    /// interrupted, the next call repeats it.
    pub(crate) async fn update(
        &mut self,
        judge: &Judge,
        tables: &Tables,
        snapshot: &Snapshot,
    ) -> anyhow::Result<()> {
        let basis = (snapshot.first, judge.approvers.clone());
        if self.basis != basis {
            *self = Self {
                basis,
                ..Self::default()
            };
        }
        let end = tables.entries.end;
        if self.end < end {
            self.add_model_events(tables).await?;
            self.add_entries(tables).await?;
            self.end = end;
        }
        self.judge_stale(judge, tables).await
    }

    /// Marks the cases whose answers the new model events can change.
    async fn add_model_events(&mut self, tables: &Tables) -> anyhow::Result<()> {
        // By model and version, the second in which the earliest new event occurred.
        let mut events: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
        let add = |entry: Entry| {
            if let (Subject::Model(model), Some(record)) = (&entry.subject, Record::of(&entry)) {
                let versions = events.entry(model.name.clone()).or_default();
                let since = versions.entry(model.version.clone()).or_insert(u64::MAX);
                *since = record.occurred().as_seconds().min(*since);
            }
        };
        let sql = format!("SELECT line FROM lifecycle WHERE seq >= {}", self.end);
        tables.each_entry(&sql, Vec::new(), add).await?;
        if events.is_empty() {
            return Ok(());
        }
        let mark = |[id, model, version, second]: [Option<&str>; 4]| {
            let Some((name, versions)) = model.and_then(|name| events.get_key_value(name)) else {
                return Ok(());
            };
            let position = id.and_then(|id| self.positions.get(id));
            let Some(case) = position.and_then(|at| self.cases.get_mut(*at)) else {
                return Ok(());
            };
            // A model's first event matters to its uses that name no version.
            case.is_stale |= !self.models.contains(name);
            // An approved use depends only on the events that occurred before it.
            if let Some(since) = version.and_then(|version| versions.get(version)) {
                let is_approved = case
                    .summary
                    .is_some_and(|one| one.has(Some(Question::Approved), Rating::Yes));
                case.is_stale |=
                    !is_approved || second.unwrap_or_default().parse::<u64>()? >= *since;
            }
            Ok(())
        };
        let sql = format!(
            "SELECT decision, model, model_version, to_unixtime(LEAST(occurred, time)) FROM ledger
             WHERE seq < {} AND kind IN ('decision', 'inference')",
            self.end
        );
        tables.each_row(&sql, Vec::new(), mark).await?;
        self.models.extend(events.into_keys());
        Ok(())
    }

    /// Adds the new entries to their cases.
    async fn add_entries(&mut self, tables: &Tables) -> anyhow::Result<()> {
        let sql = format!(
            "SELECT decision, seq FROM ledger WHERE seq >= {} AND {JUDGED} AND decision IS NOT NULL",
            self.end
        );
        let add = |[id, seq]: [Option<&str>; 2]| {
            let position = self.positions.entry(id.unwrap_or_default().into());
            let position = *position.or_insert_with(|| {
                self.cases.push(Case::default());
                self.cases.len() - 1
            });
            if let Some(case) = self.cases.get_mut(position) {
                case.seqs.push(seq.unwrap_or_default().parse()?);
                case.is_stale = true;
            }
            Ok(())
        };
        tables.each_row(&sql, Vec::new(), add).await
    }

    /// Judges the cases that are marked, and those with a deadline that has passed.
    async fn judge_stale(&mut self, judge: &Judge, tables: &Tables) -> anyhow::Result<()> {
        let is_due = |case: &Case| {
            let deadline = case.summary.and_then(|summary| summary.deadline);
            case.is_stale || deadline.is_some_and(|time| time < judge.as_of)
        };
        let due = self
            .cases
            .iter()
            .enumerate()
            .filter(|(_, case)| is_due(case));
        let due: Vec<_> = due.map(|(position, _)| position).collect();
        let mut remaining = due.as_slice();
        while !remaining.is_empty() {
            let seqs_of = |at: &usize| self.cases.get(*at).map_or(&[][..], |case| &case.seqs);
            let (round, seqs) = next_round(&mut remaining, seqs_of);
            let lines = tables.lines_at(seqs).await?;
            for position in round {
                let case = self
                    .cases
                    .get_mut(*position)
                    .expect("invariant: cases are only added");
                let entries = entries_of(&case.seqs, &lines)?;
                let summary = judge
                    .case(&Vec::from_iter(&entries))
                    .as_ref()
                    .map(Summary::of);
                if let Some(former) = std::mem::replace(&mut case.summary, summary) {
                    self.tally.remove(former);
                }
                if let Some(summary) = summary {
                    self.tally.add(summary);
                }
                case.occurred = occurred(&entries);
                case.is_stale = false;
                tokio::task::consume_budget().await;
            }
        }
        Ok(())
    }

    /// Returns the answers about the cases whose decisions and calls overlap a period. A case that
    /// has neither is in every period.
    fn within(&self, period: &RangeInclusive<Micros>) -> impl Iterator<Item = Summary> {
        let (since, until) = (*period.start(), *period.end());
        let overlaps = move |(first, last): (Micros, Micros)| first <= until && last >= since;
        let cases = self
            .cases
            .iter()
            .filter(move |case| case.occurred.is_none_or(overlaps));
        cases.filter_map(|case| case.summary)
    }

    pub(crate) fn tally_within(&self, period: &RangeInclusive<Micros>) -> Tally {
        let mut tally = Tally::default();
        self.within(period).for_each(|summary| tally.add(summary));
        tally
    }

    /// Returns a query for the IDs of the newest cases with this answer.
    pub(crate) fn newest(&self, question: Option<Question>, answer: Rating, max: usize) -> String {
        self.newest_within(&(Micros(0)..=Micros::MAX), question, answer, max)
    }

    /// Returns a query for the IDs of a period's newest cases with this answer.
    pub(crate) fn newest_within(
        &self,
        period: &RangeInclusive<Micros>,
        question: Option<Question>,
        answer: Rating,
        max: usize,
    ) -> String {
        let summaries = self.within(period);
        let matching = summaries.filter(|summary| summary.has(question, answer));
        let mut seqs: Vec<_> = matching.map(|summary| summary.seq).collect();
        seqs.sort_unstable();
        let seqs: Vec<_> = seqs.iter().rev().take(max).map(Seq::to_string).collect();
        if seqs.is_empty() {
            return "SELECT decision FROM entries WHERE FALSE".to_owned();
        }
        format!(
            "SELECT decision FROM entries WHERE seq IN ({})",
            seqs.join(", ")
        )
    }
}
