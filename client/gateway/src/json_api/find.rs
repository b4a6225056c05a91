//! `GET /records`.

use std::time::Duration;

use axum::http::Method;
use candor_client::{Client, Error, Recorded, Search};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::ids::Seq;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::call::Call;
use super::operation::{Declaration, Operation, Output};
use super::problem::Problem;
use super::record::{Record, field};
use super::text::{Cursor, Name, Time, Typed};

/// A page of the largest records has 4 MB.
const MAX_LIMIT: u32 = 500;

/// The time after which a search that finds little returns what it has, with a cursor.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// The most by which a record's stated time is expected to lead its entry's. Older entries end a
/// search by time, so that its cost does not depend on the history before the period.
const MAX_LEAD_US: u64 = 24 * 60 * 60 * 1_000_000;

pub(super) fn operation() -> Operation {
    let declaration = Declaration {
        id: "findRecords",
        method: Method::GET,
        path: "/records",
        summary: "Find records",
        description: "Lists the records that match all parameters, newest first. Without \
            `decision`, `trace`, `person`, `model`, `actor` or `kind`, it lists decisions. Needs \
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
    /// The decision's ID.
    decision: Option<Typed>,
    /// The trace ID.
    trace: Option<Typed>,
    /// The person concerned, by the identifier that was recorded or by a pseudonym.
    person: Option<Typed>,
    /// The model's name.
    model: Option<Typed>,
    /// The model's version.
    model_version: Option<Typed>,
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

impl Output for RecordPage {}

async fn find(call: Call, query: Query) -> Result<RecordPage, Problem> {
    let limit = query.limit;
    if !(1..=MAX_LIMIT).contains(&limit) {
        return Err(Problem::field(
            "limit",
            format!("expected 1 to {MAX_LIMIT}"),
        ));
    }

    let (found, next) = search(&call.client, &query).await?;
    let found = found.iter().map(|it| (&it.entry, it.sealed.is_some()));
    let found: Vec<_> = found.collect();
    Ok(RecordPage {
        records: Record::all(&call.client, &found).await?,
        next_cursor: next.map(|position| position.to_string()),
    })
}

/// Returns the matches of one page, and the position before which the next one begins.
async fn search(client: &Client, query: &Query) -> Result<(Vec<Recorded>, Option<Seq>), Error> {
    let search = query.search();
    let mut found = Vec::new();
    let is_blank = |person: &String| candor_records::names::normalise(person).is_empty();
    if search.person.as_ref().is_some_and(is_blank) {
        return Ok((found, None));
    }

    let start = query.cursor.as_ref().map(|Cursor(seq)| *seq);
    let is_ahead = |seq: &Seq| start.is_none_or(|start| *seq < start);
    let deadline = Instant::now() + SEARCH_TIME;
    let mut page = client.find_before(&search, start, query.limit + 1).await?;
    loop {
        for item in page.entries {
            if query.is_past(&item) {
                return Ok((found, None));
            }
            if !is_ahead(&item.seq()) || !query.admits(&item) {
                continue;
            }
            if u32::try_from(found.len()) == Ok(query.limit) {
                return Ok((found, Some(Seq(item.seq().0 + 1))));
            }
            found.push(item);
        }

        let Some(next) = page.next else {
            return Ok((found, None));
        };
        let position = next.position().filter(is_ahead);
        if position.is_some() && Instant::now() >= deadline {
            return Ok((found, position));
        }
        page = client.find_more(&next).await?;
    }
}

impl Query {
    /// Returns the criteria that the nodes apply.
    fn search(&self) -> Search {
        let typed = |name: &Option<Typed>| name.as_ref().map(|Typed(text)| text.clone());
        let name = |name: &Option<Name>| name.as_ref().map(|Name(text)| text.clone());
        let bare = |id: String| match candor_records::parse_subject(&id) {
            Ok(Subject::Decision(id)) => id,
            _ => id,
        };
        let mut search = Search {
            decision: typed(&self.decision).map(bare),
            trace_id: typed(&self.trace),
            person: typed(&self.person),
            model: typed(&self.model),
            model_version: typed(&self.model_version).filter(|_| self.model.is_some()),
            actor: name(&self.actor),
            kind: name(&self.kind),
        };
        if search == Search::default() {
            search.kind = Some("decision".to_owned());
        }
        search
    }

    /// Applies the criteria that the nodes have no index for.
    fn admits(&self, item: &Recorded) -> bool {
        let time = item.occurred();
        let has_version = |Typed(version): &Typed| {
            let version = candor_records::names::name(version);
            self.model.is_some() || field(&item.entry, "model_version") == Some(&*version)
        };
        matches!(item.entry.body, Body::RecordAdd(_))
            && self.from.as_ref().is_none_or(|Time(from)| *from <= time)
            && self.to.as_ref().is_none_or(|Time(to)| time <= *to)
            && self.model_version.as_ref().is_none_or(has_version)
    }

    fn is_past(&self, item: &Recorded) -> bool {
        let latest = item.entry.time.0.saturating_add(MAX_LEAD_US);
        self.from.as_ref().is_some_and(|Time(from)| latest < from.0)
    }
}
