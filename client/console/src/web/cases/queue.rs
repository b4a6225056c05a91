//! The cases that wait for a user's review, and which of them opens next.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::response::Redirect;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::time::Micros;
use candor_records::case::Case;
use candor_records::judge::mandate::Requirement;
use parking_lot::Mutex;

use super::case::consequence::CaseJudge;
use crate::governance::Judge;
use crate::sql::seq_condition;
use crate::web::access::session::User;
use crate::web::page::error::PageError;
use crate::web::page::frame::{Frame, url};
use crate::web::page::view::View;
use crate::web::{Action, Shared};

/// The most urgent cases that are looked at.
const SEARCHED_MAX: usize = 100;

/// The waiting decisions and calls that are traced to their cases at a time.
const TRACED_AT_ONCE: usize = 500;

/// For this long, a case that was opened for one reviewer is not offered to another.
const CLAIM_LIFETIME: Duration = Duration::from_mins(10);

/// The number of locks that cases share.
const TURNS: usize = 16;

/// The head of the queue, most urgent first.
#[derive(Default)]
pub(in crate::web) struct Queue {
    pub(in crate::web) cases: Vec<WaitingCase>,
    /// Whether more cases wait than were looked at.
    pub(in crate::web) is_cut: bool,
}

pub(in crate::web) struct WaitingCase {
    pub(in crate::web) id: String,
    pub(in crate::web) result: Option<String>,
    pub(in crate::web) deadline: Option<Micros>,
}

/// Keeps the reviewers of one console out of each other's way.
#[derive(Default)]
pub(in crate::web) struct Reviewers {
    /// The cases that were opened from the queue.
    claims: Mutex<HashMap<String, Claim>>,
    turns: [tokio::sync::Mutex<()>; TURNS],
    hasher: RandomState,
}

struct Claim {
    actor: String,
    /// The case that they came from.
    after: String,
    since: Instant,
}

impl Queue {
    /// Leaves out the cases in which the current user's review would be a violation.
    pub(in crate::web) async fn load(view: &View, judge: &Judge) -> anyhow::Result<Self> {
        let frame = Frame::current();
        if !frame.may(Action::Review) {
            return Ok(Self::default());
        }

        let mut ids = most_urgent(view).await?;
        let is_cut = ids.len() > SEARCHED_MAX;
        ids.truncate(SEARCHED_MAX);

        let mut waiting = HashMap::new();
        let add = |id: &str, entries: &[&Entry], _| {
            let case = CaseJudge::stored(entries, judge, &view.snapshot);
            if !case.objects_to(frame.actor()) {
                waiting.insert(id.to_owned(), WaitingCase::new(id, &case.case(), judge));
            }
        };
        let searched: HashSet<_> = ids.iter().cloned().collect();
        judge.judge_in_order(&view.snapshot, searched, add).await?;

        Ok(Self {
            cases: ids.iter().filter_map(|id| waiting.remove(id)).collect(),
            is_cut,
        })
    }
}

/// Returns each waiting case once, most urgent first, until it has more than [`SEARCHED_MAX`].
async fn most_urgent(view: &View) -> anyhow::Result<Vec<String>> {
    let mut ids = Vec::new();
    let mut known = HashSet::new();
    for offset in (0..).step_by(TRACED_AT_ONCE) {
        let cases = cases_of_waiting(view, offset).await?;
        let is_last = cases.len() < TRACED_AT_ONCE;
        ids.extend(
            cases
                .into_iter()
                .flatten()
                .filter(|id| known.insert(id.clone())),
        );
        if is_last || ids.len() > SEARCHED_MAX {
            break;
        }
    }
    Ok(ids)
}

/// Returns the case of each waiting decision and call on one page of them.
async fn cases_of_waiting(view: &View, offset: usize) -> anyhow::Result<Vec<Option<String>>> {
    let mut seqs: Vec<u64> = Vec::new();
    let add = |[seq]: [Option<&str>; 1]| {
        seqs.push(seq.unwrap_or_default().parse()?);
        Ok(())
    };
    let sql = format!(
        "SELECT seq FROM required_reviews WHERE is_waiting
         ORDER BY due NULLS LAST, occurred, seq LIMIT {TRACED_AT_ONCE} OFFSET {offset}"
    );
    view.tables.each_row(&sql, Vec::new(), add).await?;
    if seqs.is_empty() {
        return Ok(Vec::new());
    }

    let mut sorted = seqs.clone();
    sorted.sort_unstable();
    let listed: Vec<_> = sorted.iter().map(u64::to_string).collect();
    let sql = format!(
        "SELECT seq, decision FROM entries WHERE {} AND seq IN ({})",
        seq_condition(sorted.iter().map(|seq| *seq..seq + 1)),
        listed.join(", ")
    );
    let mut cases = HashMap::<u64, _>::new();
    let add = |[seq, id]: [Option<&str>; 2]| {
        cases.insert(seq.unwrap_or_default().parse()?, id.map(str::to_owned));
        Ok(())
    };
    view.tables.each_row(&sql, Vec::new(), add).await?;
    Ok(seqs.iter().map(|seq| cases.remove(seq)?).collect())
}

impl WaitingCase {
    fn new(id: &str, case: &Case<'_>, judge: &Judge) -> Self {
        let due = case.due(&judge.models.approvals);
        let reviews = due.into_iter().filter(Requirement::is_review);
        Self {
            id: id.to_owned(),
            result: case.result().map(|result| result.to_string()),
            deadline: reviews.filter_map(|required| required.deadline).min(),
        }
    }
}

impl Reviewers {
    /// Waits until no other review of this case is being recorded.
    pub(super) async fn turn_for(&self, case: &Subject) -> tokio::sync::MutexGuard<'_, ()> {
        let hash = usize::try_from(self.hasher.hash_one(case.to_string())).unwrap_or_default();
        let turn = self.turns.get(hash % TURNS);
        turn.expect("invariant: the index was reduced modulo the length")
            .lock()
            .await
    }

    /// Chooses a case that nobody has open, or else one that this reviewer has skipped. A reviewer
    /// who is only starting goes back to their own first.
    fn claim<'q>(&self, queue: &'q Queue, actor: &str, after: &str) -> Option<&'q str> {
        let mut claims = self.claims.lock();
        claims.retain(|_, claim| claim.since.elapsed() < CLAIM_LIFETIME);

        let rank = |id: &&str| match claims.get(*id) {
            None => (0, None),
            // A double click asks twice what follows the same case.
            Some(own) if own.actor == actor && (after.is_empty() || own.after == after) => {
                (0, None)
            }
            Some(own) if own.actor == actor => (1, Some(own.since)),
            Some(other) => (2, Some(other.since)),
        };
        let ids = queue.cases.iter().map(|case| case.id.as_str());
        let next = ids.filter(|id| *id != after).min_by_key(rank)?;
        let claim = Claim {
            actor: actor.to_owned(),
            after: after.to_owned(),
            since: Instant::now(),
        };
        claims.insert(next.to_owned(), claim);
        Some(next)
    }
}

/// Opens the next case, or the inbox if there is none. It passes on the result of the last review.
pub(in crate::web) async fn next(
    State(console): Shared,
    user: User,
) -> Result<Redirect, PageError> {
    let frame = Frame::current();
    let view = console.view().await?;
    let judge = Judge::load(&view.snapshot, &console.folder)?;
    let queue = Queue::load(&view, &judge).await?;

    let done = ("done", frame.param("done"));
    let contents = ("contents", frame.param("contents"));
    let page = match console
        .reviewers
        .claim(&queue, &user.actor, frame.param("after"))
    {
        Some(id) => url("/case", &[("id", id), ("queue", "1"), contents, done]),
        None => url("/", &[done]),
    };
    Ok(Redirect::to(&page))
}
