//! What is to be erased next and why, what is on hold, and what is gone.

use askama::Template;
use axum::Form;
use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, NewRecord};
use candor_ledger::time::Micros;
use serde::Deserialize;

use super::Shared;
use super::error::{Problem, Shown, show};
use super::session::Visitor;
use crate::replica::now;
use crate::reports::table::{COUNTED_MAX, Table};
use crate::retention::{FILE, Rules};

/// How far ahead it looks.
const AHEAD_MICROS: u64 = 90 * 86_400 * 1_000_000;

#[derive(Template)]
#[template(path = "retention.html")]
struct Page {
    /// Where the rules stand, if there are none.
    missing: Option<String>,
    due: Table,
    soon: Table,
    tables: Vec<Table>,
    as_of: String,
}

#[derive(Deserialize)]
pub(super) struct Hold {
    id: String,
    action: String,
    approver: String,
    reason: String,
}

pub(super) async fn page(State(console): Shared, _: Visitor) -> Shown {
    let rules = Rules::read(&console.folder)?;
    let view = console.view().await?;
    let due = async |title: &str, by| {
        let due = rules.due(&view.tables, by, Some(COUNTED_MAX)).await?;
        Table::of(title, &due)
    };
    let soon = Micros(now().0 + AHEAD_MICROS);
    show(&Page {
        missing: rules
            .is_empty()
            .then(|| console.folder.join(FILE).display().to_string()),
        due: due("Due: by which rule, and whether it is on hold", now()).await?,
        soon: due("Due in the next 90 days, with what is due already", soon).await?,
        tables: vec![view.table("holds").await?, view.table("erased").await?],
        as_of: view.seen.as_of(),
    })
}

/// Puts a case on hold, or lifts the hold.
pub(super) async fn hold(visitor: Visitor, Form(given): Form<Hold>) -> Result<Redirect, Problem> {
    let reason = Some(given.reason.trim()).filter(|reason| !reason.is_empty());
    let said = serde_json::json!({
        "action": given.action, "approver": given.approver.trim(), "reason_code": reason,
    });
    let subject = candor_records::subject(given.id.trim()).map_err(anyhow::Error::msg)?;
    // A hold on a mistyped name would hold nothing.
    visitor.client.auditlog(&subject.to_string()).await?;
    let schema = candor_records::schema_of("hold");
    let record = NewRecord::new(subject, "hold", &schema, &said.to_string())?;
    visitor
        .client
        .add_record(record, ChangeOptions::default())
        .await?;
    Ok(Redirect::to("/retention"))
}
