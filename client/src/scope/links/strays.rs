//! Finds the reviews and outcomes that were recorded under the ID of one call.
//!
//! A pharmacist reviews an answer under its `x-request-id`. That makes a case of its own, to which
//! nothing in the chat leads. Whoever shows, exports, holds or erases the chat must reach it all the
//! same.

use std::collections::BTreeSet;

use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::name_problem;
use candor_macros::compiled_once;
use candor_records::action::is_shareable_session;
use candor_records::names;
use candor_records::schema::field;
use candor_records::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::response::trail::AuditTrail;
use crate::scope::id::{CaseLink, CaseMember, CaseSet, by_decision};

impl Client {
    /// Returns the further cases with reviews or outcomes of the calls in these lifecycles. One that
    /// names another person than its call does is left out.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    #[compiled_once]
    pub async fn attached_cases(&self, trails: &[&AuditTrail]) -> Result<Vec<CaseMember>, Error> {
        let events = trails.iter().flat_map(|trail| &trail.entries);
        let records: Vec<_> = events
            .filter_map(|event| Record::of(&event.entry))
            .collect();
        let mut sets = sets_of_calls(self, &records).await?;
        sets.retain(|set| set.ensure_one_party().is_ok());

        let is_new = |case: &CaseMember| trails.iter().all(|trail| trail.subject != case.subject());
        Ok(own_cases(&sets)
            .filter(|case| is_new(case))
            .cloned()
            .collect())
    }

    /// Returns the IDs of the cases that a reader must be told of, who sees only one case of a set.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    #[compiled_once]
    pub async fn other_cases(
        &self,
        set: &CaseSet,
        shown: &AuditTrail,
    ) -> Result<Vec<String>, Error> {
        let mut others = set.others(&shown.subject);
        for case in self.attached_cases(&[shown]).await? {
            if !others.contains(&case.id) {
                others.push(case.id);
            }
        }
        Ok(others)
    }
}

/// Returns the IDs that stand for this one call.
pub(crate) fn call_ids(call: Record<'_>) -> impl Iterator<Item = &str> {
    let given = [
        field::PROVIDER_REQUEST_ID,
        field::RESPONSE_ID,
        field::SPAN_ID,
    ];
    // Callers choose this one, and `17` or `test` may be a stranger's too.
    let chosen = call
        .get(field::REQUEST_ID)
        .filter(|id| !is_shareable_session(id));
    let given = given.into_iter().filter_map(move |field| call.get(field));
    given.chain(chosen)
}

/// Returns the cases whose ID stands for one of these calls, and for nothing else.
pub(crate) async fn find(
    client: &Client,
    calls: &[Record<'_>],
) -> Result<BTreeSet<Subject>, Error> {
    let sets = sets_of_calls(client, calls).await?;
    Ok(own_cases(&sets).map(CaseMember::subject).collect())
}

fn own_cases(sets: &[CaseSet]) -> impl Iterator<Item = &CaseMember> {
    sets.iter().flat_map(|set| set.with_link(CaseLink::Own))
}

/// Resolves the IDs of the calls, and keeps those that lead to a case of their own and to the call.
async fn sets_of_calls(client: &Client, calls: &[Record<'_>]) -> Result<Vec<CaseSet>, Error> {
    let uses = calls.iter().filter(|call| call.is_model_use());
    let ids = uses.flat_map(|call| call_ids(*call));
    let ids: BTreeSet<_> = ids.filter(|id| name_problem(id).is_none()).collect();
    let searches = ids.iter().map(|id| by_decision((*id).to_owned())).collect();
    let newest = client.find_newest(searches, 1).await?;

    let mut attached = Vec::new();
    for (id, found) in ids.into_iter().zip(newest) {
        if found.is_empty() {
            continue;
        }
        let set = match client.cases(&names::display(id)).await {
            Err(Error::SeveralCases { .. }) => continue,
            set => set?,
        };
        if let [own, call] = set.members()
            && (own.link, call.link) == (CaseLink::Own, CaseLink::Call)
            && calls
                .iter()
                .any(|known| known.entry.subject == call.subject())
        {
            attached.push(set);
        }
    }
    Ok(attached)
}
