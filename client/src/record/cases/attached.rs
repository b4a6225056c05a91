//! Finds the reviews and outcomes that were recorded under the ID of one call.
//!
//! A pharmacist reviews an answer under its `x-request-id`. That makes a case of its own, to which
//! nothing in the chat leads. An erasure or a hold of the chat must reach it all the same.

use std::collections::BTreeSet;

use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::name_problem;
use candor_records::action::is_shareable_session;
use candor_records::names;
use candor_records::schema::field;
use candor_records::view::Record;

use super::{CaseLink, by_decision};
use crate::client::Client;
use crate::error::Error;

/// Returns the IDs that stand for this one call.
pub(super) fn call_ids(call: Record<'_>) -> impl Iterator<Item = &str> {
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
pub(in crate::record) async fn find(
    client: &Client,
    calls: &[Record<'_>],
) -> Result<BTreeSet<Subject>, Error> {
    let uses = calls.iter().filter(|call| call.is_model_use());
    let ids = uses.flat_map(|call| call_ids(*call));
    let ids: BTreeSet<_> = ids.filter(|id| name_problem(id).is_none()).collect();
    let searches = ids.iter().map(|id| by_decision((*id).to_owned())).collect();
    let newest = client.find_newest(searches, 1).await?;

    let mut attached = BTreeSet::new();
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
            attached.insert(own.subject());
        }
    }
    Ok(attached)
}
