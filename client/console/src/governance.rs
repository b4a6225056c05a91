//! Judges the cases of the replica against the approvals of their models.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::{NOW, Role};
use candor_ledger::time::Micros;
use candor_records::case::Case;
use candor_records::judge::mandate::{ChatStrays, Finding, Judgement, Question, Rating};
use candor_records::judge::settings::{Approvers, Settings};
use candor_records::judge::strays::judge_with_strays;
use candor_records::record::view::Revision;
use datafusion::arrow::array::{ArrayRef, AsArray as _, RecordBatch, StringArray, UInt64Array};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::legacy;
use crate::replica::Snapshot;

mod approval_check;
mod models;
mod results;
mod summaries;
#[cfg(test)]
mod tests;

pub(crate) use approval_check::ApprovalCheck;
pub(crate) use models::Models;
pub(crate) use results::{RequiredReview, ResultChange, StoredReview, UnapprovedUse, UnknownWord};
pub(crate) use summaries::{ChangedCases, ScanCursor, Summaries, VerdictChange, Verdicts};

/// Stands for the overall question "Governed?" where one of the single questions could be named.
pub(crate) const GOVERNED: Option<Question> = None;

/// The name of an answer that chance could change.
pub(crate) const INCONCLUSIVE: &str = "inconclusive";

/// Everything that judging needs besides a case.
pub(crate) struct Judge {
    pub(crate) models: Models,
    pub(crate) approvers: Vec<String>,
    /// Empty until the caller sets it. Stored verdicts never count these.
    pub(crate) strays: Arc<WorseningStrays>,
    as_of: Micros,
}

/// By chat, the reviews and outcomes outside it that make its verdict worse.
pub(crate) type WorseningStrays = BTreeMap<String, Vec<Entry>>;

/// The answers about one case.
#[derive(Clone, Copy)]
pub(crate) struct Summary {
    answers: AnswerSet,
    /// The case's newest judged record.
    record: Seq,
}

/// One answer to each question, and two marks on trials, as a set of bits.
#[derive(Clone, Copy, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
struct AnswerSet(u32);

/// The number of cases with each answer. The question `None` is "Governed?".
#[derive(Clone, Default)]
pub(crate) struct Tally(BTreeMap<(Option<Question>, Rating), u64>);

/// Returns the accepted approvers. They apply until the tenant first grants the role `approve`.
pub(crate) fn approvers(settings: &Settings, folder: &Path) -> anyhow::Result<Vec<String>> {
    match settings.get().map_err(anyhow::Error::msg)? {
        Some(Approvers { actors }) => Ok(actors),
        None => legacy::approvers(folder),
    }
}

impl Judge {
    pub(crate) fn load(snapshot: &Snapshot, folder: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            models: Models::load(snapshot)?,
            approvers: approvers(&snapshot.settings, folder)?,
            strays: Arc::default(),
            as_of: snapshot.checkpoint.sealed(),
        })
    }

    pub(crate) fn verdict(&self, case: &Case<'_>) -> Judgement {
        case.verdict(&self.models.approvals, &self.approvers, self.as_of)
    }

    pub(crate) fn verdict_if_joined(&self, strays: &ChatStrays<'_>) -> Judgement {
        let approvals = &self.models.approvals;
        strays.judge_joined(Revision::default(), approvals, &self.approvers, self.as_of)
    }

    /// Returns the verdict on a case, counting its strays.
    fn verdict_with_strays(&self, id: &str, entries: &[&Entry]) -> Judgement {
        let strays: Vec<_> = self.strays.get(id).into_iter().flatten().collect();
        let approvals = &self.models.approvals;
        judge_with_strays(
            Revision::default(),
            (entries, &strays),
            approvals,
            &self.approvers,
            self.as_of,
        )
    }

    /// Returns whether the tenant's roles or the console's list name any approver.
    pub(crate) fn has_approvers(&self) -> bool {
        let roles = self.models.approvals.roles();
        roles.names_anybody(Role::Approve) || !self.approvers.is_empty()
    }

    /// Returns the actors whose approval would count now.
    pub(crate) fn current_approvers(&self) -> Vec<String> {
        let roles = self.models.approvals.roles();
        let mut actors = self.approvers.clone();
        actors.retain(|actor| roles.permits(actor, Role::Approve, NOW));
        for holder in roles.holders(Role::Approve) {
            if actors.iter().all(|actor| actor != holder) {
                actors.push(holder.to_owned());
            }
        }
        actors
    }

    /// Returns whether an actor's approval counts if it is the entry `at`.
    pub(crate) fn accepts(&self, actor: &str, at: Seq) -> bool {
        self.models.approvals.accepts(actor, at, &self.approvers)
    }

    /// Judges these cases, one at a time. Cases without findings are skipped.
    pub(crate) async fn judge_in_order(
        &self,
        snapshot: &Snapshot,
        ids: HashSet<String>,
        mut visit: impl FnMut(&str, &[&Entry], Judgement) + Send,
    ) -> anyhow::Result<()> {
        let cases = block_in_place(|| snapshot.cases(Vec::from_iter(ids), u64::MAX))?;
        let mut cases = Vec::from_iter(cases);
        cases.sort_unstable();

        for case in snapshot.read_cases(&cases) {
            let (id, entries) = case?;
            let entries = Vec::from_iter(&entries);
            let judgement = self.verdict_with_strays(id, &entries);
            if !judgement.findings.is_empty() {
                visit(id, &entries, judgement);
            }
            // Other tasks may be waiting for this thread.
            tokio::task::consume_budget().await;
        }
        Ok(())
    }

    /// Returns `None` if the case has nothing to judge.
    fn judge_case(&self, case: &Case<'_>, as_of: Micros) -> Option<Judgement> {
        let judgement = case.verdict(&self.models.approvals, &self.approvers, as_of);
        (!judgement.findings.is_empty()).then_some(judgement)
    }

    /// Identifies the model events: their number, and the hash of the last.
    pub(crate) fn events_seen(&self) -> (usize, Option<[u8; 32]>) {
        let events = &self.models.events;
        (events.len(), events.last().map(|event| event.hash))
    }
}

pub(crate) fn findings_table(rows: &[(String, Finding)]) -> anyhow::Result<RecordBatch> {
    let text = |value: fn(&(String, Finding)) -> String| -> ArrayRef {
        Arc::new(StringArray::from_iter_values(rows.iter().map(value)))
    };
    let entries = rows.iter().map(|(_, finding)| finding.entry.0);
    let cites = |(_, finding): &(String, Finding)| {
        let cites: Vec<_> = finding.cites.iter().map(ToString::to_string).collect();
        cites.join(" ")
    };

    Ok(RecordBatch::try_from_iter([
        ("decision", text(|(id, _)| id.clone())),
        ("entry", Arc::new(UInt64Array::from_iter_values(entries))),
        (
            "question",
            text(|(_, finding)| finding.question.name().to_owned()),
        ),
        (
            "answer",
            text(|(_, finding)| finding.rating().name().to_owned()),
        ),
        ("reason", text(|(_, finding)| finding.reason.clone())),
        ("cites", text(cites)),
    ])?)
}

/// Replaces each further rating in a column by "not evidenced", for readers of JSON, who know three
/// answers. The row's reason tells them apart.
pub(crate) fn with_three_answers(rows: &RecordBatch, column: &str) -> anyhow::Result<RecordBatch> {
    let stated = Rating::AsStated;
    let plain = |name| {
        if [stated.name(), Rating::NotRequired.name(), INCONCLUSIVE].contains(&name) {
            stated.answer().name()
        } else {
            name
        }
    };

    let mut columns = rows.columns().to_vec();
    if let Some(answers) = columns.get_mut(rows.schema_ref().index_of(column)?) {
        let names = rows
            .column_by_name(column)
            .and_then(|array| array.as_string_opt::<i32>())
            .context("the answers are not text")?
            .iter();
        *answers = Arc::new(names.map(|name| name.map(plain)).collect::<StringArray>());
    }
    Ok(RecordBatch::try_new(rows.schema(), columns)?)
}

impl Summary {
    pub(crate) fn from_judgement(judgement: &Judgement) -> Self {
        let rating = |question: Option<Question>| match question {
            Some(question) => judgement.rating_of(question),
            None => judgement.rating(),
        };
        let bits =
            AnswerSet::questions().map(|question| AnswerSet::bit(question, rating(question)));
        let is_matched = judgement.findings.iter().any(Finding::is_about_trial);
        Self {
            answers: AnswerSet(bits.sum()).with_marks(judgement.is_trial(), is_matched),
            record: judgement
                .findings
                .iter()
                .map(|finding| finding.entry)
                .max()
                .unwrap_or_default(),
        }
    }
}

impl AnswerSet {
    /// The case has only trials, so it is not counted.
    const TRIAL: u32 = 1 << 30;
    /// An outcome agrees only with a trial.
    const MATCHED: u32 = 1 << 31;

    fn with_marks(self, is_trial: bool, is_matched: bool) -> Self {
        Self(self.0 | (u32::from(is_trial) * Self::TRIAL) | (u32::from(is_matched) * Self::MATCHED))
    }

    fn is_trial(self) -> bool {
        self.0 & Self::TRIAL != 0
    }

    /// Returns whether the case has a finding that needs no deadline.
    fn raises_finding(self) -> bool {
        self.has(GOVERNED, Rating::No) || self.0 & Self::MATCHED != 0
    }

    fn questions() -> impl Iterator<Item = Option<Question>> {
        Question::ALL.into_iter().map(Some).chain([GOVERNED])
    }

    /// Returns every pair of a question and an answer, in the order of their bits.
    fn all() -> impl Iterator<Item = (Option<Question>, Rating)> {
        Self::questions().flat_map(|question| Rating::OF_QUESTIONS.map(|answer| (question, answer)))
    }

    fn bit(question: Option<Question>, answer: Rating) -> u32 {
        let position = Self::all().position(|key| key == (question, answer));
        1 << position.expect("invariant: `all` lists every question and rating")
    }

    fn has(self, question: Option<Question>, answer: Rating) -> bool {
        self.0 & Self::bit(question, answer) != 0
    }
}

impl Tally {
    pub(crate) fn add(&mut self, summary: Summary) {
        self.add_cases(summary.answers, 1);
    }

    fn add_cases(&mut self, answers: AnswerSet, cases: u64) {
        if answers.is_trial() {
            return;
        }
        for key in AnswerSet::all().filter(|(question, answer)| answers.has(*question, *answer)) {
            *self.0.entry(key).or_default() += cases;
        }
    }

    pub(crate) fn count(&self, question: Option<Question>, answer: Rating) -> u64 {
        self.0.get(&(question, answer)).copied().unwrap_or(0)
    }

    pub(crate) fn has_cases(&self) -> bool {
        self.0.values().any(|cases| *cases > 0)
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
