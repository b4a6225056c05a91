//! Judges the cases of the replica against the approvals of their models.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::text;
use candor_ledger::time::Micros;
use candor_records::mandate::{Answer, Approvals, Finding, Judgement, Question, judge};
use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray, UInt64Array};

use crate::replica::Snapshot;
use crate::sql::{Tables, number};

/// The file in the console's directory that lists the accepted approvers, one actor per line.
const APPROVERS_FILE: &str = "approvers";

/// The entries that a judgement depends on.
const JUDGED: &str = "(kind IS NOT NULL OR op = 'value.erase')";

/// Everything that judging needs besides a case.
pub(crate) struct Judge {
    pub(crate) approvals: Approvals,
    pub(crate) approvers: Vec<String>,
    as_of: Micros,
}

/// The answers about one case.
#[derive(Clone, Copy)]
pub(crate) struct Summary {
    answers: [Answer; Question::ALL.len()],
    governed: Answer,
    /// The case's newest judged record.
    seq: Seq,
    /// The earliest time at which an answer changes by itself.
    deadline: Option<Micros>,
}

/// The number of cases with each answer. The question `None` is "Governed?".
#[derive(Clone, Default)]
pub(crate) struct Tally(BTreeMap<(Option<Question>, Answer), u64>);

/// The answers about all cases, kept up to date by judging only those that changed.
#[derive(Default)]
pub(crate) struct Summaries {
    cases: BTreeMap<String, Summary>,
    pub(crate) tally: Tally,
    /// The first entry that has not been taken into account.
    end: u64,
    /// The replica's first entry and the approvers, on which every answer depends.
    basis: (Seq, Vec<String>),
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

impl Judge {
    pub(crate) async fn load(
        tables: &Tables,
        snapshot: &Snapshot,
        folder: &Path,
    ) -> anyhow::Result<Self> {
        let mut approvals = Approvals::default();
        if snapshot.first != Seq(0) {
            approvals.set_partial();
        }
        let sql = "SELECT line FROM lifecycle";
        let add = |entry: Entry| approvals.add(&entry);
        tables.each_entry(sql, Vec::new(), add).await?;
        Ok(Self {
            approvals,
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
        let mut finish = |case: Vec<Entry>| {
            let entries: Vec<_> = case.iter().collect();
            let judgement = judge(&entries, &self.approvals, &self.approvers, self.as_of);
            if let Some(Subject::Decision(id)) = case.first().map(|entry| &entry.subject)
                && !judgement.findings.is_empty()
            {
                visit(id, &entries, judgement);
            }
        };
        let sql = format!(
            "SELECT line FROM ledger WHERE {JUDGED} AND decision IN (\n{cases}\n) ORDER BY decision, seq"
        );
        let mut case: Vec<Entry> = Vec::new();
        let add = |entry: Entry| {
            if case
                .last()
                .is_some_and(|last| last.subject != entry.subject)
            {
                finish(std::mem::take(&mut case));
            }
            case.push(entry);
        };
        tables.each_entry(&sql, params, add).await?;
        finish(case);
        Ok(())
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
        ("answer", text(|(_, one)| one.answer.name().to_owned())),
        ("reason", text(|(_, one)| one.reason.clone())),
        ("cites", text(cites)),
    ])?)
}

impl Summary {
    pub(crate) fn of(judgement: &Judgement) -> Self {
        let findings = || judgement.findings.iter();
        Self {
            answers: Question::ALL.map(|question| judgement.answer(question)),
            governed: judgement.governed(),
            seq: findings().map(|one| one.entry).max().unwrap_or_default(),
            deadline: findings().filter_map(|one| one.deadline).min(),
        }
    }

    fn answers(self) -> impl Iterator<Item = (Option<Question>, Answer)> {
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

    pub(crate) fn count(&self, question: Option<Question>, answer: Answer) -> u64 {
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
        // A model event can change the answers about any earlier case.
        let changed = format!(
            "SELECT MIN(CASE WHEN kind = 'model' THEN 0 ELSE seq END) AS seq FROM entries
             WHERE seq >= {} AND {JUDGED}",
            self.end
        );
        let changed = number(&tables.query(&changed, Vec::new(), None).await?, "seq")?;
        let is_overdue = |case: &&Summary| case.deadline.is_some_and(|time| time < judge.as_of);
        let overdue = self
            .cases
            .values()
            .filter(is_overdue)
            .map(|case| case.seq.0);
        if let Some(from) = overdue.chain(changed.map(i64::unsigned_abs)).min() {
            let cases = format!("SELECT decision FROM entries WHERE seq >= {from} AND {JUDGED}");
            let replace = |id: &str, _: &[&Entry], judgement: Judgement| {
                let summary = Summary::of(&judgement);
                self.tally.add(summary);
                if let Some(former) = self.cases.insert(id.to_owned(), summary) {
                    self.tally.remove(former);
                }
            };
            judge
                .each_case(tables, (&cases, Vec::new()), replace)
                .await?;
        }
        self.end = snapshot.checkpoint.size().0;
        Ok(())
    }

    /// Returns a query for the IDs of the newest cases with this answer.
    pub(crate) fn newest(&self, question: Option<Question>, answer: Answer, max: usize) -> String {
        let matches = |case: &&Summary| case.answers().any(|key| key == (question, answer));
        let mut seqs: Vec<_> = self.cases.values().filter(matches).map(|c| c.seq).collect();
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
