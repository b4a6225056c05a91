//! The verdict and the review of each case in a list.
//!
//! They come from the stored results. A case is judged whole only if those are not about exactly
//! the entries, approvals and approvers of the page's snapshot.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use candor_ledger::entry::Entry;
use candor_records::case::Case;
use candor_records::case::review::ReviewAction;
use candor_records::judge::mandate::{Approvals, Finding, Judgement, Need, Rating, ReviewState};
use candor_records::record::schema::RecordKind;
use candor_records::record::view::is_trial_environment;
use tokio::task::{block_in_place, consume_budget};
use tokio::time::timeout;

use crate::governance::{GOVERNED, Judge, ResultChange, StoredReview, VerdictChange};
use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::segment::Segment;
use crate::replica::snapshot::Selection;
use crate::web::Console;

/// How long a list waits for the stored results. After an upgrade, updating them takes minutes.
const STORED_TIMEOUT: Duration = Duration::from_millis(200);

/// The columns of a case's row that come from judging it, and not from the query.
#[derive(Debug, PartialEq)]
pub(in crate::web) struct CaseRow {
    pub(in crate::web) rating: Rating,
    pub(in crate::web) review: String,
    /// What the reviews have put in place of the model's result, if they have replaced it.
    pub(in crate::web) replacement: Option<Replacement>,
}

/// A reviewer's result. It is `None` after a stop or a reversal.
#[derive(Debug, PartialEq)]
pub(in crate::web) struct Replacement(pub(in crate::web) Option<String>);

/// By ID. A case with nothing to judge has no row.
pub(in crate::web) type CaseRows = HashMap<String, CaseRow>;

/// Follows some cases through the segments that have their records, oldest first.
#[derive(Default)]
struct StoredCases {
    cases: Vec<StoredCase>,
    /// The position in `cases`, by ID and by record.
    by_id: HashMap<String, usize>,
    by_record: HashMap<u64, usize>,
}

#[derive(Default)]
struct StoredCase {
    last_record: u64,
    /// The latest decision that is not retracted.
    decision: Option<u64>,
    has_live_decision: bool,
    rating: Option<Rating>,
    reviews: BTreeMap<u64, StoredReview>,
    /// The records that wait for a review.
    waiting: BTreeSet<u64>,
}

/// A review as the list words it.
struct ReviewText {
    text: String,
    is_override: bool,
}

impl Console {
    /// Returns the rows of these cases, as of a snapshot and its judge.
    pub(in crate::web) async fn case_rows(
        &self,
        snapshot: &Snapshot,
        judge: &Judge,
        mut ids: HashSet<String>,
    ) -> anyhow::Result<CaseRows> {
        // No stored verdict counts a stray.
        let chats: Vec<_> = ids.extract_if(|id| judge.strays.contains_key(id)).collect();
        let mut rows = self.stored_case_rows(snapshot, judge, &mut ids).await?;
        ids.extend(chats);

        let add = |id: &str, entries: &[&Entry], judgement: Judgement| {
            let case = Case::new(entries.iter().copied());
            let row = CaseRow::from_case(&case, &judgement, &judge.models.approvals);
            rows.insert(id.to_owned(), row);
        };
        judge.judge_in_order(snapshot, ids, add).await?;
        Ok(rows)
    }

    /// Returns the rows that are stored, and leaves the other cases in `ids`.
    pub(in crate::web) async fn stored_case_rows(
        &self,
        snapshot: &Snapshot,
        judge: &Judge,
        ids: &mut HashSet<String>,
    ) -> anyhow::Result<CaseRows> {
        let mut rows = CaseRows::new();
        if ids.is_empty() {
            return Ok(rows);
        }
        let Ok(mut summaries) = timeout(STORED_TIMEOUT, self.engine.summaries.lock()).await else {
            return Ok(rows);
        };

        // The summaries may be past the page's snapshot, and must not be taken back to it.
        let latest = self.replica.snapshot()?;
        let latest_judge = Judge::load(&latest, &self.folder)?;
        if latest.first != snapshot.first
            || latest_judge.events_seen() != judge.events_seen()
            || latest_judge.approvers != judge.approvers
        {
            return Ok(rows);
        }
        summaries.update(&latest_judge, &latest).await?;

        let as_of = snapshot.checkpoint.sealed().0;
        let filter = Filter::from_values(ids.iter().map(String::as_str));
        let parts = block_in_place(|| latest.parts_with(KeyColumn::Decision, &filter, u64::MAX))?;
        let mut stored = StoredCases::new(ids);
        for part in parts {
            if block_in_place(|| stored.add_records(&part))? {
                let (verdicts, results) =
                    block_in_place(|| summaries.changes_by(&latest_judge, &latest, &part))?;
                stored.add_verdicts(&verdicts, as_of);
                stored.add_results(results);
            }
            consume_budget().await;
        }

        for (id, position) in stored.by_id {
            if let Some(case) = stored.cases.get(position)
                && case.last_record < snapshot.tail.seqs.end
            {
                ids.remove(&id);
                rows.extend(case.to_row().map(|row| (id, row)));
            }
        }
        Ok(rows)
    }
}

impl CaseRow {
    fn from_case(case: &Case<'_>, judgement: &Judgement, approvals: &Approvals) -> Self {
        let mut reviews = Vec::new();
        let mut replacement = None;
        for review in case.final_reviews() {
            if review.sets_result() {
                replacement = Some(Replacement(
                    review.result().map(|result| result.to_string()),
                ));
            }
            let after = review.after.as_ref().map(ToString::to_string);
            let text = ReviewText::new(review.action, after.as_deref(), review.is_stated());
            reviews.push(text);
        }

        let mut needs = judgement.findings.iter().filter_map(Finding::need);
        let state = if needs.any(|need| *need == Need::Review) {
            ReviewState::Awaiting
        } else {
            case.review_state(approvals)
        };
        Self {
            rating: judgement.rating(),
            review: describe_reviews(state, reviews),
            replacement,
        }
    }
}

impl StoredCases {
    fn new(ids: &HashSet<String>) -> Self {
        let mut stored = Self::default();
        for id in ids {
            stored.by_id.insert(id.clone(), stored.cases.len());
            stored.cases.push(StoredCase::default());
        }
        stored
    }

    fn case_of(&mut self, record: u64) -> Option<&mut StoredCase> {
        self.cases.get_mut(*self.by_record.get(&record)?)
    }

    /// Notes the cases' records in a segment, and returns whether it has any.
    fn add_records(&mut self, part: &Segment) -> anyhow::Result<bool> {
        let known = self.by_record.len();
        Selection::Records.each(part, |id, seq| {
            if let Some(position) = self.by_id.get(id)
                && let Some(case) = self.cases.get_mut(*position)
            {
                self.by_record.insert(seq, *position);
                case.last_record = seq;
                // Only a verdict that covers this record counts.
                case.rating = None;
            }
        })?;
        if self.by_record.len() == known {
            return Ok(false);
        }

        let rows = part.read(&["environment", "kind"])?;
        let environments = rows.texts("environment");
        let kinds = rows.texts("kind");
        for (row, seq) in rows.seqs().iter().enumerate() {
            if kinds.get(row) == Some(RecordKind::Decision.name())
                && let Some(case) = self.case_of(*seq)
            {
                let is_live = !environments.get(row).is_some_and(is_trial_environment);
                if is_live || !case.has_live_decision {
                    case.decision = Some(*seq);
                }
                case.has_live_decision |= is_live;
            }
        }
        Ok(true)
    }

    /// Takes the verdicts that apply to a checkpoint of the time `as_of`.
    fn add_verdicts(&mut self, verdicts: &[VerdictChange], as_of: u64) {
        for verdict in verdicts {
            if verdict.change() > 0
                && (verdict.since()..=verdict.until()).contains(&as_of)
                && let Some(case) = self.case_of(verdict.last_entry())
                && case.last_record == verdict.last_entry()
            {
                case.rating = verdict.answer(GOVERNED);
            }
        }
    }

    fn add_results(&mut self, changes: Vec<ResultChange>) {
        for change in changes {
            if let ResultChange::Review(seq, _) | ResultChange::Required(seq, _) = change
                && let Some(case) = self.case_of(seq)
            {
                case.apply(change);
            }
        }
    }
}

impl StoredCase {
    fn apply(&mut self, change: ResultChange) {
        match change {
            ResultChange::Review(seq, Some(review)) => {
                self.reviews.insert(seq, review);
            }
            ResultChange::Review(seq, None) => {
                self.reviews.remove(&seq);
            }
            ResultChange::Required(seq, Some(required)) if required.is_waiting => {
                self.waiting.insert(seq);
            }
            ResultChange::Required(seq, _) => {
                self.waiting.remove(&seq);
            }
            ResultChange::Truth(..) | ResultChange::Unapproved(..) | ResultChange::Word(..) => {}
        }
    }

    fn to_row(&self) -> Option<CaseRow> {
        let rating = self.rating?;

        let mut final_reviews: Vec<_> = self.reviews.values().collect();
        if self.decision.is_some() {
            final_reviews.retain(|review| review.decision_seq == self.decision);
            // What a decision states comes before a review that reached the ledger earlier.
            final_reviews.sort_by_key(|review| !review.is_stated);
        }

        let state = if !self.waiting.is_empty() {
            ReviewState::Awaiting
        } else if self.reviews.values().any(|review| review.is_override) {
            ReviewState::Overridden
        } else if final_reviews.is_empty() {
            ReviewState::Unreviewed
        } else {
            ReviewState::Reviewed
        };

        let last_change = final_reviews.iter().rfind(|review| review.sets_result);
        let replacement = last_change.map(|review| Replacement(review.result.clone()));
        let texts = final_reviews.into_iter().map(|review| {
            let action = review.action.as_deref().and_then(ReviewAction::parse);
            ReviewText::new(action, review.after.as_deref(), review.is_stated)
        });
        Some(CaseRow {
            rating,
            review: describe_reviews(state, texts.collect()),
            replacement,
        })
    }
}

impl ReviewText {
    fn new(action: Option<ReviewAction>, after: Option<&str>, is_stated: bool) -> Self {
        let participle = action.map_or("reviewed", ReviewAction::participle);
        let stated = if is_stated { " (as stated)" } else { "" };
        let text = match after {
            Some(after) => format!("{participle}: {after}{stated}"),
            None => format!("{participle}{stated}"),
        };
        Self {
            text,
            is_override: action.is_some_and(ReviewAction::is_override),
        }
    }
}

/// Describes the state of a case's review. A later review does not hide an override.
fn describe_reviews(state: ReviewState, mut final_reviews: Vec<ReviewText>) -> String {
    let last = final_reviews.pop();
    let last_override = final_reviews.into_iter().rfind(|review| review.is_override);
    let made = match (state, last_override, last) {
        (_, _, Some(last)) if last.is_override => last.text,
        (_, Some(earlier), Some(last)) => format!("{}, then {}", earlier.text, last.text),
        (ReviewState::Overridden, ..) => "overridden before the latest decision".to_owned(),
        (_, _, Some(last)) => last.text,
        (_, _, None) => String::new(),
    };

    match state {
        ReviewState::Awaiting if made.is_empty() => state.name().to_owned(),
        ReviewState::Awaiting => format!("{}; so far {made}", state.name()),
        _ => made,
    }
}
