//! Finds the other cases of the persons whom some records name.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Subject;
use candor_records::record::view::Record;

use super::aliases::persons;
use crate::client::Client;
use crate::error::Error;
use crate::request::record::Search;

/// The most records of one person that are read. A service account can have millions.
const RECORDS_MAX: u32 = 1_000;

/// Returns the cases, the nearest in the ledger first. A pseudonym leads only to those under the
/// same tenant key.
pub(crate) async fn other_cases(
    client: &Client,
    records: &[Record<'_>],
) -> Result<Vec<Subject>, Error> {
    let names: BTreeSet<_> = records.iter().copied().flat_map(persons).collect();
    let by_person = |name: &str| Search {
        person: Some(name.to_owned()),
        ..Search::default()
    };
    let found = client
        .find_newest(names.into_iter().map(by_person).collect(), RECORDS_MAX)
        .await?;

    let last = records.iter().map(|record| record.entry.seq.0).max();
    let mut distances = BTreeMap::new();
    for record in found
        .iter()
        .flatten()
        .filter_map(|item| Record::of(&item.entry))
    {
        let distance = record.entry.seq.0.abs_diff(last.unwrap_or_default());
        let nearest = distances.entry(&record.entry.subject).or_insert(distance);
        *nearest = distance.min(*nearest);
    }

    let mut cases = Vec::from_iter(distances);
    cases.sort_by_key(|(_, distance)| *distance);
    Ok(cases.into_iter().map(|(case, _)| case.clone()).collect())
}
