//! `GET /records`.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::http::Method;
use candor_client::internal::ClientExt as _;
use candor_client::internal::find::{IdQuery, RecordFilter};
use candor_client::{Client, Error, Recorded, Search};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::call::ApiCall;
use super::operation::{ApiOperation, Declaration, ResponseBody};
use super::problem::Problem;
use super::record::{Record, field};
use super::text::{Cursor, Name, RawName, Time};

/// A page of the largest records has 4 MB.
const MAX_LIMIT: u32 = 500;

/// The time after which a search that finds little returns what it has, with a cursor.
const SEARCH_TIME: Duration = Duration::from_secs(2);
/// The records that one request examines for an ID that no index has.
const SCANNED_MAX: usize = 10_000;

pub(super) fn operation() -> ApiOperation {
    let declaration = Declaration {
        id: "findRecords",
        method: Method::GET,
        path: "/records",
        summary: "Find records",
        description: "Lists the records that match all parameters, newest first. Without \
            `id`, `decision`, `trace`, `person`, `model`, `actor` or `kind`, it lists decisions. Needs \
            the right `read`, `audit` or `entries`.",
        example: "",
        takes_key: false,
        statuses: &[(200, "One page.")],
        problems: &[],
    };
    declaration.handled_by(find)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Query {
    /// Any recorded ID, such as that of a case, session, request, response or tool call.
    id: Option<RawName>,
    /// The decision's ID. That of a session or a response stands for its case.
    decision: Option<RawName>,
    /// The trace ID.
    trace: Option<RawName>,
    /// The person concerned, by the identifier that was recorded or by a pseudonym.
    person: Option<RawName>,
    /// The model's name.
    model: Option<RawName>,
    /// The model's version.
    model_version: Option<RawName>,
    /// The actor whose token wrote the record.
    actor: Option<Name>,
    /// The record's kind.
    kind: Option<Name>,
    /// The earliest time, by the field `occurred`, or else by the time of recording.
    from: Option<Time>,
    /// The latest time, which is included.
    to: Option<Time>,
    /// The most records on the page.
    #[serde(default = "default_limit")]
    #[schemars(range(min = 1, max = "MAX_LIMIT"))]
    limit: u32,
    /// The `next_cursor` of the previous page. Repeat the other parameters with it.
    cursor: Option<Cursor>,
}

fn default_limit() -> u32 {
    50
}

/// A page of records, newest first.
#[derive(JsonSchema, Serialize)]
struct RecordPage {
    /// The records. A page may be short, or empty, without being the last.
    records: Vec<Record>,
    /// The cursor of the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_cursor: Option<String>,
}

impl ResponseBody for RecordPage {}

async fn find(call: ApiCall, query: Query) -> Result<RecordPage, Problem> {
    let limit = query.limit;
    if !(1..=MAX_LIMIT).contains(&limit) {
        return Err(Problem::field(
            "limit",
            format!("expected 1 to {MAX_LIMIT}"),
        ));
    }

    let (matches, next) = search(&call.client, &query).await?;
    let entries: Vec<_> = matches
        .iter()
        .map(|record| (&record.entry, record.sealed.is_some()))
        .collect();
    Ok(RecordPage {
        records: Record::from_entries(&call.client, &entries).await?,
        next_cursor: next.map(|position| position.to_string()),
    })
}

/// Returns the matches of one page, and the position before which the next one begins.
async fn search(client: &Client, query: &Query) -> Result<(Vec<Recorded>, Option<Seq>), Error> {
    let search = query.search();
    let mut matches = Vec::new();
    let is_blank = |person: &String| candor_records::record::names::normalise(person).is_empty();
    if search.person.as_ref().is_some_and(is_blank) {
        return Ok((matches, None));
    }

    let start = query.cursor.as_ref().map(|Cursor(seq)| *seq);
    if let Some(RawName(id)) = &query.id {
        let mut filter = RecordFilter::default();
        filter.id = Some(IdQuery::resolve(client, id).await?);
        filter.search = search;
        filter.from = query.from.as_ref().map(|Time(from)| *from);
        filter.to = query.to.as_ref().map(|Time(to)| *to);
        filter.before = start;
        return Box::pin(search_by_id(client, &filter, query)).await;
    }

    let is_before_cursor = |seq: &Seq| start.is_none_or(|start| *seq < start);
    let deadline = Instant::now() + SEARCH_TIME;

    // One more than the limit shows whether another page follows.
    let mut page = client
        .find_in_period_before(&search, query.period(), start, query.limit + 1)
        .await?;
    loop {
        for item in page.entries {
            if !is_before_cursor(&item.seq()) || !query.admits(&item) {
                continue;
            }
            if u32::try_from(matches.len()) == Ok(query.limit) {
                return Ok((matches, Some(Seq(item.seq().0 + 1))));
            }
            matches.push(item);
        }

        let Some(next) = page.next else {
            return Ok((matches, None));
        };
        let position = next.position().filter(is_before_cursor);
        if position.is_some() && Instant::now() >= deadline {
            return Ok((matches, position));
        }
        page = client.find_more(&next).await?;
    }
}

async fn search_by_id(
    client: &Client,
    filter: &RecordFilter,
    query: &Query,
) -> Result<(Vec<Recorded>, Option<Seq>), Error> {
    let limit = query.limit.try_into().unwrap_or(usize::MAX);
    let mut list = client.list_records(filter, limit, SCANNED_MAX).await?;

    let next = if list.has_more {
        list.entries.last().map(Recorded::seq)
    } else {
        list.unsearched_before
    };
    list.entries.retain(|item| query.admits(item));
    Ok((list.entries, next))
}

impl Query {
    /// Returns the criteria that the nodes apply.
    fn search(&self) -> Search {
        let raw_name = |name: &Option<RawName>| name.as_ref().map(|RawName(text)| text.clone());
        let name = |name: &Option<Name>| name.as_ref().map(|Name(text)| text.clone());
        let strip_decision_prefix = |id: String| match candor_records::parse_subject(&id) {
            Ok(Subject::Decision(id)) => id,
            _ => id,
        };

        let mut search = Search {
            decision: raw_name(&self.decision).map(strip_decision_prefix),
            trace_id: raw_name(&self.trace),
            person: raw_name(&self.person),
            model: raw_name(&self.model),
            model_version: None,
            actor: name(&self.actor),
            kind: name(&self.kind),
        };
        if self.model.is_some() {
            search.model_version = raw_name(&self.model_version);
        }
        if search == Search::default() && self.id.is_none() {
            search.kind = Some("decision".to_owned());
        }
        search
    }

    /// Applies the criteria that the nodes have no index for.
    fn admits(&self, item: &Recorded) -> bool {
        // Together with a model, the version was already part of the search.
        let has_version = |RawName(version): &RawName| {
            let version = candor_records::record::names::name(version);
            self.model.is_some() || field(&item.entry, "model_version") == Some(&*version)
        };
        matches!(item.entry.body, Body::RecordAdd(_))
            && self.model_version.as_ref().is_none_or(has_version)
    }

    fn period(&self) -> Option<RangeInclusive<Micros>> {
        if self.from.is_none() && self.to.is_none() {
            return None;
        }
        let from = self.from.as_ref().map_or(Micros(0), |Time(from)| *from);
        let to = self.to.as_ref().map_or(Micros::MAX, |Time(to)| *to);
        Some(from..=to)
    }
}
