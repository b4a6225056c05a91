//! Adds records so that a retry does not add them twice.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;

use candor_client::internal::{ClientExt as _, DeduplicatorExt as _, ParsedRecord};
use candor_client::{ChangeOptions, Client, Deduplicator, Error, Recorded, Search};
use candor_ledger::entry::Subject;
use candor_ledger::ids::RequestId;
use candor_ledger::time::Micros;

use crate::draft::Draft;
use crate::errors::field_error;

/// The number of records that are looked up at the same time.
const LOOKUPS_MAX: usize = 256;

type Outcome = Result<Recorded, Error>;

/// A valid record, with its position in the call.
struct Item {
    index: usize,
    parsed: ParsedRecord,
    /// An earlier attempt to add it, whose outcome is unknown.
    attempt: Option<RequestId>,
}

/// Adds the records and returns their outcomes in order.
///
/// A record is not sent if its `unconfirmed` request is in the ledger, or, with `deduplicate`, if
/// an equal record is. Its outcome is then the existing entry.
pub(crate) async fn add(
    client: &Client,
    records: Vec<Draft>,
    unconfirmed: Vec<Option<String>>,
    deduplicate: bool,
    options: ChangeOptions,
) -> Vec<Outcome> {
    let mut outcomes = BTreeMap::new();
    let mut new = Vec::new();
    let mut uncertain = Vec::new();

    // With `deduplicate`, equal records of one call share the outcome of the first.
    let mut first_index_by_key = HashMap::new();
    let mut copies = Vec::new();
    for (index, (draft, attempt)) in records.into_iter().zip(unconfirmed).enumerate() {
        if deduplicate {
            let first = *first_index_by_key.entry(draft.identity()).or_insert(index);
            if first != index {
                copies.push((index, first));
                continue;
            }
        }

        let attempt = attempt.and_then(|id| RequestId::parse(&id).ok());
        match draft.parsed {
            Ok(parsed) if deduplicate || attempt.is_some() => uncertain.push(Item {
                index,
                parsed,
                attempt,
            }),
            Ok(parsed) => new.push((index, parsed)),
            Err(error) => {
                outcomes.insert(index, Err(error));
            }
        }
    }

    let mut duplicates = Deduplicator::new(client.clone());
    for items in uncertain.chunks_mut(LOOKUPS_MAX) {
        let is_duplicate = find_duplicates(client, &mut duplicates, items).await;
        for (position, item) in items.iter().enumerate() {
            let existing = match &is_duplicate {
                Ok(is_duplicate) if is_duplicate.get(position) == Some(&false) => Ok(None),
                Ok(_) => find_existing(client, item, deduplicate).await,
                Err(error) => Err(error.clone()),
            };
            if let Some(outcome) = existing.transpose() {
                outcomes.insert(
                    item.index,
                    outcome.map_err(|error| still_unknown(item, error)),
                );
            } else {
                new.push((item.index, item.parsed.clone()));
            }
        }
    }

    new.sort_by_key(|(index, _)| *index);
    let (indexes, records): (Vec<_>, Vec<_>) = new.into_iter().unzip();
    let sent = client.add_parsed(records, options).await;
    outcomes.extend(indexes.into_iter().zip(sent));

    for (index, first) in copies {
        if let Some(outcome) = outcomes.get(&first).cloned() {
            outcomes.insert(index, outcome);
        }
    }
    outcomes.into_values().collect()
}

/// Moves the items to their cases, and returns for each whether the ledger has an equal record.
async fn find_duplicates(
    client: &Client,
    duplicates: &mut Deduplicator,
    items: &mut [Item],
) -> Result<Vec<bool>, Error> {
    let mut records: Vec<_> = items.iter().map(|item| item.parsed.clone()).collect();
    client.move_to_cases(&mut records).await?;
    for (item, moved) in items.iter_mut().zip(&records) {
        item.parsed.clone_from(moved);
    }

    // This also waits until searches see everything that was committed before.
    duplicates.find_parsed(&records).await
}

/// Finds the entry of the item's earlier attempt, or with `deduplicate` that of any equal record.
async fn find_existing(
    client: &Client,
    item: &Item,
    deduplicate: bool,
) -> Result<Option<Recorded>, Error> {
    let record = &item.parsed.record;
    let mut search = Search {
        kind: Some(record.kind.clone()),
        ..Search::default()
    };
    match &record.subject {
        Subject::Decision(id) => search.decision = Some(id.clone()),
        Subject::Model(model) => {
            search.model = Some(model.name.clone());
            search.model_version = Some(model.version.clone());
        }
        _ => return Ok(None),
    }

    let is_match = |recorded: &Recorded| {
        client.is_parsed_recorded_in(&item.parsed, &recorded.entry)
            && (deduplicate || recorded.entry.request_id == item.attempt)
    };

    let mut page = client.find_in_case(&search).await?;
    loop {
        if let Some(recorded) = page.entries.into_iter().find(is_match) {
            return Ok(Some(recorded));
        }
        let Some(next) = page.next else {
            return Ok(None);
        };
        page = client.find_more(&next).await?;
    }
}

/// Converts the error of a lookup, which leaves the outcome of an earlier attempt open.
fn still_unknown(item: &Item, error: Error) -> Error {
    match (item.attempt, error) {
        (_, error @ Error::Misbehaviour(_)) | (None, error) => error,
        (Some(request_id), error) => Error::OutcomeUnknown {
            request_id,
            last: error.to_string(),
        },
    }
}

/// Parses the filters of a search, as Python passes them.
pub(crate) fn parse_filters(
    filters: [Option<String>; 9],
) -> Result<(Search, Option<RangeInclusive<Micros>>), Error> {
    let [
        decision,
        trace_id,
        person,
        model,
        model_version,
        actor,
        kind,
        since,
        until,
    ] = filters;
    let search = Search {
        decision,
        trace_id,
        person,
        model,
        model_version,
        actor,
        kind,
    };
    Ok((search, parse_period(since.as_deref(), until.as_deref())?))
}

/// Parses the inclusive bounds of a search by time.
fn parse_period(
    since: Option<&str>,
    until: Option<&str>,
) -> Result<Option<RangeInclusive<Micros>>, Error> {
    if since.is_none() && until.is_none() {
        return Ok(None);
    }

    let start = match since {
        Some(since) => candor_records::parse_timestamp(since)
            .map_err(|error| field_error("since", format!("is an {error}")))?,
        None => Micros(0),
    };
    let end = match until {
        Some(until) => candor_records::parse_period_end(until)
            .map_err(|error| field_error("until", format!("is an {error}")))?,
        None => Micros(u64::MAX),
    };

    if end < start {
        return Err(field_error("until", "is before `since`".to_owned()));
    }
    Ok(Some(start..=end))
}
