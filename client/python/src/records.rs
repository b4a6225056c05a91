//! Converts the arguments of calls that add and find records.

use std::ops::RangeInclusive;

use candor_client::internal::{Attempt, Outgoing, Writer};
use candor_client::{ChangeOptions, Client, Error, Recorded, Search};
use candor_ledger::ids::RequestId;
use candor_ledger::time::Micros;

use crate::draft::Draft;
use crate::errors::field_error;

/// Adds the records and returns their outcomes in order.
///
/// A record is not sent if its `unconfirmed` request is in the ledger, or, with `deduplicate`, if
/// an equal record is. Its outcome is then the existing entry.
pub(crate) async fn add(
    client: &Client,
    drafts: Vec<Draft>,
    unconfirmed: Vec<Option<String>>,
    deduplicate: bool,
    options: ChangeOptions,
) -> Vec<Result<Recorded, Error>> {
    let mut records = Vec::new();
    let mut invalid = Vec::new();
    for (draft, request) in drafts.into_iter().zip(unconfirmed) {
        let attempt = match request.and_then(|id| RequestId::parse(&id).ok()) {
            _ if deduplicate => Attempt::Deduplicated,
            Some(request) => Attempt::After(request),
            None => Attempt::First,
        };
        invalid.push(draft.parsed.as_ref().err().cloned());
        records.extend(draft.parsed.map(|parsed| Outgoing {
            parsed,
            attempt,
            is_decided: draft.is_decided,
        }));
    }

    let mut added = Writer::new(client).add(records, options).await.into_iter();
    let outcome = |error: Option<Error>| error.map(Err).or_else(|| added.next());
    invalid.into_iter().filter_map(outcome).collect()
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
