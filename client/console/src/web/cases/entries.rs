//! The list of ledger entries, and the page of one entry.

use askama::Template;
use axum::extract::{Query, State};
use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use serde::Deserialize;
use tokio::task::block_in_place;

use super::case::conversation::page_url;
use crate::internal_records::{exclusion_sql, is_internal_kind};
use crate::inventory::{Traits, locate_page};
use crate::reports::table::Table;
use crate::sql::seq_condition;
use crate::sql::window::Source;
use crate::web::access::session::User;
use crate::web::page::error::{PageResult, render};
use crate::web::page::frame::{Frame, url};
use crate::web::page::listing::{Listing, ROWS_FULL_PAGE, requested_rows};
use crate::web::page::unit::format_time;
use crate::web::{Action, Shared};

/// The ID of the table.
const TABLE: &str = "rows";

/// `SHOWN` stands for a condition.
const SQL: &str = "SELECT seq AS entry, LEAST(occurred, time) AS occurred, time, op AS operation, kind, subject, actor
  FROM entries WHERE SHOWN AND ($subject = '' OR subject = $subject)
    AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
  ORDER BY seq DESC";

#[derive(Template)]
#[template(path = "entries.html")]
struct ListPage {
    subject: String,
    table: Table,
    as_of: String,
}

#[derive(Template)]
#[template(path = "entry.html")]
struct EntryPage {
    seq: Seq,
    is_sealed: bool,
    /// Labels and values, each with its link if it has one.
    facts: Vec<(&'static str, String, Option<String>)>,
    json: String,
}

#[derive(Deserialize)]
pub(in crate::web) struct EntryParams {
    seq: String,
}

pub(in crate::web) async fn list(State(console): Shared, _: User) -> PageResult {
    let view = console.view().await?;
    let frame = Frame::current();
    let subject = frame.param("subject");
    let mut params = frame.range.bounds()?;
    params.push(("subject".to_owned(), subject.to_owned()));

    let shows_all = !subject.is_empty() || !frame.param("internal").is_empty();
    let mut condition = if shows_all {
        "TRUE".to_owned()
    } else {
        exclusion_sql()
    };

    // The index finds a subject's segments, and sorting or filtering needs every row.
    let mut location = None;
    if subject.is_empty()
        && let Some(rows) = requested_rows(&frame, TABLE, ROWS_FULL_PAGE)
    {
        let is_shown =
            |traits: &Traits| shows_all || !traits.kind.as_deref().is_some_and(is_internal_kind);
        let period = frame.range.period();
        let page = block_in_place(|| locate_page(&view.snapshot, rows, period, &is_shown))?;
        condition = format!("{condition} AND {}", seq_condition(page.seqs));
        location = Some((page.skipped, page.total));
    }

    let sql = SQL.replace("SHOWN", &condition);
    let source = match location {
        Some((skipped, total)) => Source::Excerpt {
            sql: &sql,
            params,
            skipped,
            total,
        },
        None => Source::Sql(&sql, params),
    };
    let table = view.list(Listing {
        id: TABLE,
        title: "Entries, newest first",
        source,
        rows: ROWS_FULL_PAGE,
        empty: "No entries in this time range.",
    });
    render(&ListPage {
        subject: escaped(subject).to_string(),
        table: table.await?,
        as_of: view.snapshot.as_of(),
    })
}

/// Fetches an entry with the user's token, and verifies its proof.
pub(in crate::web) async fn entry(user: User, Query(params): Query<EntryParams>) -> PageResult {
    let invalid = |_| {
        anyhow::anyhow!(
            "invalid entry `{}`: expected a number",
            escaped(&params.seq)
        )
    };
    let seq = Seq(params.seq.parse().map_err(invalid)?);
    let recorded = user.client.entry(seq).await?;

    let entry = &recorded.entry;
    let subject = recorded.entry.subject.to_string();
    let link = |path, name, value: &str| Some(Frame::current().link(&url(path, &[(name, value)])));
    let lifecycle = match &entry.subject {
        Subject::Decision(id) => link("/case", "id", id),
        _ => link("/entries", "subject", &subject),
    };
    let mut facts = vec![
        ("Operation", entry.body.op().as_str().to_owned(), None),
        ("Subject", subject, lifecycle),
        ("Recorded", format_time(entry.time), None),
        ("Recorded by", entry.actor.clone(), None),
    ];
    if let Some(record) = Record::of(entry) {
        facts.insert(2, ("Occurred", format_time(record.occurred()), None));
        if let Subject::Decision(id) = &entry.subject
            && !record.body.content.is_empty()
            && Frame::current().may(Action::ReadContents)
        {
            let link = format!("{}#turn-{seq}", page_url(id, seq));
            facts.push((
                "Contents",
                "Show in the case (recorded)".to_owned(),
                Some(link),
            ));
        }
        if let Some(id) = record.get(field::TRACE_ID) {
            facts.push(("Trace", escaped(id).to_string(), link("/trace", "id", id)));
        }
    }

    let json: serde_json::Value = serde_json::from_slice(&recorded.line)?;
    let json = serde_json::to_string_pretty(&json)?;
    let lines: Vec<_> = json.lines().map(|line| escaped(line).to_string()).collect();
    render(&EntryPage {
        seq,
        is_sealed: recorded.sealed.is_some(),
        facts,
        json: lines.join("\n"),
    })
}
