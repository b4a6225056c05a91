//! What the figures rest on, how to check it elsewhere, and a drill for the day when somebody asks.

use std::time::Instant;

use askama::Template;
use axum::extract::{Query, State};
use candor_client::AuditTrail;
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use serde::Deserialize;

use super::Shared;
use super::error::{Shown, show};
use super::session::Visitor;
use crate::replica::{Checked, in_words, now};
use crate::reports::table::Table;
use crate::sql::saved;

/// A drill looks for cases so old.
const HALF_A_YEAR_MICROS: u64 = 182 * 24 * 3_600 * 1_000_000;

#[derive(Template)]
#[template(path = "checks.html")]
struct Checks {
    origin: String,
    size: u64,
    sealed: String,
    root: String,
    vouched: String,
    witnessed: String,
    checked: Option<(String, Checked)>,
    note: String,
}

#[derive(Template)]
#[template(path = "drill.html")]
struct Drill {
    until: String,
    cases: Table,
    told: Option<Told>,
    as_of: String,
}

/// A case that was found and told.
struct Told {
    id: String,
    records: usize,
    millis: u128,
}

#[derive(Deserialize)]
pub(super) struct Asked {
    until: Option<String>,
}

pub(super) async fn checks(State(console): Shared, visitor: Visitor) -> Shown {
    let under = visitor.client.checkpoint(None).await?;
    let list = |names: Vec<String>| {
        if names.is_empty() {
            "none".to_owned()
        } else {
            names.join(", ")
        }
    };
    let checked = console.health().checked;
    show(&Checks {
        origin: visitor.client.origin().to_owned(),
        size: under.size().0,
        sealed: in_words(under.sealed()),
        root: hex::encode(under.checkpoint().root.0),
        vouched: list(under.vouched().iter().map(ToString::to_string).collect()),
        witnessed: list(under.witnessed().to_vec()),
        checked: checked.map(|(time, found)| (in_words(time), found)),
        note: under.note().encode(),
    })
}

/// "Show a random case from six months ago", timed from the question to the proved story.
pub(super) async fn drill(
    State(console): Shared,
    visitor: Visitor,
    Query(asked): Query<Asked>,
) -> Shown {
    let began = Instant::now();
    let half_a_year_ago = Micros(now().0.saturating_sub(HALF_A_YEAR_MICROS));
    let until = asked.until.filter(|until| !until.trim().is_empty());
    let until = until.unwrap_or_else(|| half_a_year_ago.to_string().chars().take(10).collect());
    let view = console.view().await?;
    let search = saved::find("drill")?;
    let with = vec![("until".to_owned(), until.clone())];
    let batches = view.answer(&search, &visitor, &with, None).await?;
    let cases = Table::of(search.title(), &batches)?;
    let first = cases
        .rows
        .first()
        .and_then(|row| row.iter().find_map(|cell| cell.case.clone()));
    let told = match first {
        None => None,
        Some(id) => {
            let subject = Subject::Decision(id.clone());
            let story = visitor.client.story(&subject, false).await?;
            let AuditTrail { entries, .. } = story.trail;
            let (records, millis) = (entries.len(), began.elapsed().as_millis());
            Some(Told {
                id,
                records,
                millis,
            })
        }
    };
    let as_of = view.seen.as_of();
    show(&Drill {
        until,
        cases,
        told,
        as_of,
    })
}
