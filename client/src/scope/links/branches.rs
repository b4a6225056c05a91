//! Finds the other cases that share a beginning or a session ID with the calls of one.
//!
//! For example, Ann and a stranger both ask "What are your opening hours?", and get the same answer.
//! Each then sends that exchange again with a further question. Without a session ID, the gateway
//! cannot tell which of them continues which call, so it may record Ann's second turn in another
//! case. An erasure of Ann lists that case as a candidate, unless it names somebody.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::internal::name_problem;
use candor_ledger::rules::id_name;
use candor_records::case::lineage::is_turn;
use candor_records::record::schema::field;
use candor_records::record::turn::{TurnMarks, branch_key};
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::by_trace;
use crate::scope::candidate::CandidateReason;
use crate::scope::links::aliases::persons;

/// The most records that are read under one ID. A prompt's example can have millions of branches.
const LINKS_MAX: u16 = 1_000;

#[derive(Default)]
pub(crate) struct Branches {
    /// The spans of the calls that were continued in another case.
    pub(crate) forks: BTreeSet<String>,
    /// The other cases in which a linked record names nobody, by the call that leads to them.
    pub(crate) cases: BTreeMap<Seq, BTreeMap<Subject, CandidateReason>>,
    /// Whether there may be more such cases than were read.
    pub(crate) is_cut: bool,
}

/// The relation to a call of the records that have some ID.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Continuation,
    Origin,
    Session,
}

impl Branches {
    pub(crate) async fn find(client: &Client, records: &[Record<'_>]) -> Result<Self, Error> {
        let ids = linking_ids(records);
        let searches = ids.keys().map(|id| by_trace(id_name(id))).collect();
        let pages = client.find_newest(searches, LINKS_MAX.into()).await?;

        let mut branches = Self::default();
        for (calls, page) in ids.into_values().zip(pages) {
            for other in page.iter().filter_map(|item| Record::of(&item.entry)) {
                for (call, relation) in &calls {
                    let is_added = branches.add(*call, other, *relation);
                    branches.is_cut |= is_added && page.len() >= LINKS_MAX.into();
                }
            }
        }
        Ok(branches)
    }

    /// Returns whether the other record leads to a case.
    fn add(&mut self, call: Record<'_>, other: Record<'_>, relation: Relation) -> bool {
        // Another application could copy a call's ID into its own record, to have that erased too.
        if other.entry.subject == call.entry.subject || other.entry.actor != call.entry.actor {
            return false;
        }

        let reason = match relation {
            Relation::Continuation if other.entry.time < call.occurred() => return false,
            Relation::Continuation => {
                self.forks
                    .extend(call.get(field::SPAN_ID).map(str::to_owned));
                CandidateReason::Branch
            }
            Relation::Origin => CandidateReason::Branch,
            Relation::Session
                if other.get(field::GATEWAY_CALLER) != call.get(field::GATEWAY_CALLER) =>
            {
                return false;
            }
            Relation::Session => CandidateReason::SameSession,
        };
        if !persons(other).is_empty() {
            return false;
        }

        let cases = self.cases.entry(call.entry.seq).or_default();
        cases.insert(other.entry.subject.clone(), reason);
        true
    }
}

/// Returns the IDs under which other cases may have a link to these calls.
fn linking_ids<'e>(records: &[Record<'e>]) -> BTreeMap<String, Vec<(Record<'e>, Relation)>> {
    let calls = records.iter().copied().filter(|record| is_turn(*record));
    let calls: Vec<_> = calls.map(|call| (call, TurnMarks::of(call))).collect();
    let named = calls.iter().filter(|(call, _)| !persons(*call).is_empty());
    let continued_by_name: BTreeSet<_> = named
        .filter_map(|(_, marks)| marks.follows.as_deref())
        .collect();

    let mut ids = BTreeMap::<_, Vec<_>>::new();
    let mut sessions = BTreeSet::new();
    for (call, marks) in &calls {
        let span = call.get(field::SPAN_ID).unwrap_or_default();
        let mut add = |id: Option<String>, relation| {
            if let Some(id) = id.filter(|id| name_problem(id).is_none()) {
                ids.entry(id).or_default().push((*call, relation));
            }
        };

        add(Some(branch_key(span)), Relation::Continuation);
        // A thousand chats may follow the answer "Hello, how can I help?". If Ann's has a session ID,
        // or a call that names her has continued it, the other 999 are not her conversation.
        let has_session = call.has(field::CONVERSATION);
        if !has_session && !continued_by_name.contains(span) {
            add(marks.answer_key(), Relation::Continuation);
        }
        if marks.follows.is_none() {
            let guessed = if has_session {
                None
            } else {
                marks.guessed.clone()
            };
            add(guessed.or(marks.stated.clone()), Relation::Origin);
        }
        if let Some(session) = call.get(field::CONVERSATION)
            && sessions.insert((session, persons(*call)))
        {
            add(
                call.get(field::CALL_ID).map(str::to_owned),
                Relation::Session,
            );
        }
    }
    ids
}
