//! The verification page and the retrieval drill.

use std::time::Instant;

use askama::Template;
use axum::extract::{Query, State};
use candor_client::AuditTrail;
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use serde::Deserialize;

use super::Shared;
use super::error::{PageResult, render};
use super::session::User;
use crate::replica::{CheckResult, format_time, now};
use crate::reports::table::Table;
use crate::sql::saved;

/// The default minimum age of the cases in a drill.
const HALF_A_YEAR_MICROS: u64 = 182 * 24 * 3_600 * 1_000_000;

#[derive(Template)]
#[template(path = "checks.html")]
struct ChecksPage {
    origin: String,
    size: u64,
    sealed: String,
    root: String,
    vouched: String,
    witnessed: String,
    checked: Option<(String, CheckResult)>,
    note: String,
}

#[derive(Template)]
#[template(path = "drill.html")]
struct DrillPage {
    until: String,
    cases: Table,
    retrieval: Option<Retrieval>,
    as_of: String,
}

/// The case that a drill retrieved.
struct Retrieval {
    id: String,
    records: usize,
    millis: u128,
}

#[derive(Deserialize)]
pub(super) struct DrillParams {
    until: Option<String>,
}

pub(super) async fn checks(State(console): Shared, user: User) -> PageResult {
    let checkpoint = user.client.checkpoint(None).await?;
    let list = |names: Vec<String>| {
        if names.is_empty() {
            "none".to_owned()
        } else {
            names.join(", ")
        }
    };
    let checked = console.health().checked;
    render(&ChecksPage {
        origin: user.client.origin().to_owned(),
        size: checkpoint.size().0,
        sealed: format_time(checkpoint.sealed()),
        root: hex::encode(checkpoint.checkpoint().root.0),
        vouched: list(
            checkpoint
                .vouched()
                .iter()
                .map(ToString::to_string)
                .collect(),
        ),
        witnessed: list(checkpoint.witnessed().to_vec()),
        checked: checked.map(|(time, result)| (format_time(time), result)),
        note: checkpoint.note().encode(),
    })
}

/// Retrieves and verifies a random old case, and measures how long that takes.
pub(super) async fn drill(
    State(console): Shared,
    user: User,
    Query(query_string): Query<DrillParams>,
) -> PageResult {
    let started = Instant::now();
    let half_a_year_ago = Micros(now().0.saturating_sub(HALF_A_YEAR_MICROS));
    let until = query_string.until.filter(|until| !until.trim().is_empty());
    let until = until.unwrap_or_else(|| half_a_year_ago.to_string().chars().take(10).collect());
    let view = console.view().await?;
    let saved_query = saved::find("drill")?;
    let params = vec![("until".to_owned(), until.clone())];
    let batches = view.run(&saved_query, &user, &params, None).await?;
    let cases = Table::of(saved_query.title(), &batches)?;
    let first = cases
        .rows
        .first()
        .and_then(|row| row.iter().find_map(|cell| cell.case.clone()));
    let retrieval = match first {
        None => None,
        Some(id) => {
            let subject = Subject::Decision(id.clone());
            let story = user.client.story(&subject, false).await?;
            let AuditTrail { entries, .. } = story.trail;
            let (records, millis) = (entries.len(), started.elapsed().as_millis());
            Some(Retrieval {
                id,
                records,
                millis,
            })
        }
    };
    let as_of = view.snapshot.as_of();
    render(&DrillPage {
        until,
        cases,
        retrieval,
        as_of,
    })
}
