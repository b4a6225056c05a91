//! Finds the cases that have the ID of a call, of its trace or of its session.
//!
//! A pharmacist reviews an answer under its `x-request-id`, with a token that may only append. The
//! review cannot join the chat, and so is a *stray*: a case of its own, to which nothing in the chat
//! leads. Whoever shows, holds or erases the chat must reach it all the same.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::internal::name_problem;
use candor_macros::compiled_once;
use candor_records::record::action::is_shareable_session;
use candor_records::record::names;
use candor_records::record::schema::{CaptureMethod, RecordKind, field};
use candor_records::record::view::Record;

use super::links::aliases::persons;
use super::links::calls::{call_ids, has_matter};
use super::links::sessions::Sessions;
use crate::client::Client;
use crate::error::Error;
use crate::record::search::by_decision;
use crate::scope::candidate::CandidateReason;
use crate::scope::id::{CaseLink, CaseSet};
use crate::scope::policy::Link;

/// A case whose ID also leads to one of the covered cases.
pub(crate) struct Stray {
    pub(crate) subject: Subject,
    /// How its ID leads there.
    way: CaseLink,
    is_shareable: bool,
    /// Whether the ID may as well mean a case that is not covered, or another person.
    is_shared: bool,
}

/// Returns the cases outside the `covered` ones that have an ID of these calls.
#[compiled_once]
pub(crate) async fn find(
    client: &Client,
    calls: &[Entry],
    sessions: Sessions<'_>,
    covered: &BTreeSet<Subject>,
) -> Result<Vec<Stray>, Error> {
    let mut ids = BTreeMap::new();
    for call in calls
        .iter()
        .filter_map(Record::of)
        .filter(|call| call.is_model_use())
    {
        if call.get(field::CAPTURE) == Some(CaptureMethod::Gateway)
            && let Some(trace) = call.get(field::TRACE_ID)
        {
            ids.insert(trace.to_owned(), CaseLink::Trace);
        }
        ids.extend(call_ids(&call.body.record).map(|id| (id.to_owned(), CaseLink::Call)));
    }
    for id in sessions.ids(client, calls).await? {
        ids.insert(names::name(&id), CaseLink::Session);
    }
    ids.retain(|id, _| {
        name_problem(id).is_none() && !covered.contains(&Subject::Decision(id.clone()))
    });

    let searches = ids.keys().cloned().map(by_decision).collect();
    let mut newest = client.find_newest(searches, 1).await?.into_iter();
    ids.retain(|_, _| newest.next().is_some_and(|found| !found.is_empty()));

    let typed = |id: &String| names::display(id).into_owned();
    let sets = CaseSet::resolve_all(client, ids.keys().map(typed).collect()).await?;

    let mut strays = Vec::new();
    for (id, way) in ids {
        let is_shareable = way == CaseLink::Session && is_shareable_session(&typed(&id));
        let is_shared = match sets.get(&typed(&id)) {
            // It has too many chats to resolve.
            None => true,
            Some(set) => {
                let others = set
                    .members()
                    .iter()
                    .filter(|member| member.link != CaseLink::Own);
                let (ours, foreign): (Vec<_>, Vec<_>) =
                    others.partition(|member| covered.contains(&member.subject()));
                // A span's session leads to it even without a gateway's key.
                if ours.is_empty() && way != CaseLink::Session {
                    continue;
                }
                set.ensure_one_party().is_err() || (is_shareable && !foreign.is_empty())
            }
        };
        strays.push(Stray {
            subject: Subject::Decision(id),
            way,
            is_shareable,
            is_shared,
        });
    }
    Ok(strays)
}

impl Stray {
    /// Returns the link to it, given its records, unless it is somebody else's or a matter of its own.
    pub(crate) fn link(&self, records: &[Record<'_>]) -> Option<Link> {
        let names_somebody = records.iter().any(|record| !persons(*record).is_empty());
        if records.iter().all(|record| record.is_a(RecordKind::Hold)) {
            return None;
        }

        if records.iter().copied().any(has_matter) {
            return match self.way {
                CaseLink::Session if names_somebody => None,
                CaseLink::Session if self.is_shareable => Some(Link::SharedSessionDecision),
                CaseLink::Session => Some(Link::SessionDecision),
                _ => None,
            };
        }

        match self.way {
            _ if self.is_shared && names_somebody => None,
            _ if self.is_shared => Some(Link::SharedStray),
            CaseLink::Call => Some(Link::CallStray),
            _ => Some(Link::SessionStray),
        }
    }

    pub(crate) fn reason(&self) -> CandidateReason {
        match self.way {
            CaseLink::Session => CandidateReason::SameSession,
            _ => CandidateReason::Review,
        }
    }
}
