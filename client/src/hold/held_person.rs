//! Reads a hold on a person: whom it is on, and which cases it covers.

use std::collections::BTreeSet;

use candor_ledger::entry::{Subject, tenant};
use candor_records::record::names;
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::scope::start::cases_of;

/// The start of the ID of such a hold's case. A keyed digest of the person follows.
pub const PREFIX: &str = "person-hold-";

pub(super) fn is_hold(hold: Record<'_>) -> bool {
    matches!(&hold.entry.subject, Subject::Decision(id) if id.starts_with(PREFIX))
}

/// Returns the pseudonym of the person whom a hold is on, or nothing for a hold on a case.
pub(super) fn held(hold: Record<'_>) -> Vec<String> {
    if !is_hold(hold) {
        return Vec::new();
    }
    tenant::persons(hold.entry)
}

/// Returns the cases that name a held person by now. `ids` are those of one person's cases under
/// every key, if the caller knows them: the hold has the pseudonym under only one.
pub(super) async fn cases(
    client: &Client,
    hold: Record<'_>,
    ids: &[String],
) -> Result<BTreeSet<Subject>, Error> {
    let names = held(hold);
    let mut cases = BTreeSet::new();
    if !names.is_empty() {
        cases = cases_of(&client.find_pseudonyms(&names).await?);
    }

    let known: BTreeSet<_> = ids
        .iter()
        .map(|id| Subject::Decision(names::name(id)))
        .collect();
    if known.contains(&hold.entry.subject) {
        cases.extend(known);
    }
    Ok(cases)
}
