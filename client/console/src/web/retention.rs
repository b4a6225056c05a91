//! The retention page: contents due for erasure, legal holds and past erasures.

use askama::Template;
use axum::Form;
use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, NewRecord};
use candor_ledger::time::Micros;
use serde::Deserialize;

use super::Shared;
use super::error::{PageError, PageResult, render};
use super::session::User;
use crate::replica::now;
use crate::reports::table::{COUNTED_MAX, Table};
use crate::retention::{FILE, Rules};

/// The period covered by the table of upcoming erasures.
const LOOKAHEAD_MICROS: u64 = 90 * 86_400 * 1_000_000;

#[derive(Template)]
#[template(path = "retention.html")]
struct Page {
    /// The path of the rules file, if there are no rules.
    rules_path: Option<String>,
    warnings: Vec<String>,
    token: String,
    due: Table,
    soon: Table,
    tables: Vec<Table>,
    as_of: String,
}

#[derive(Deserialize)]
pub(super) struct HoldForm {
    id: String,
    action: String,
    approver: String,
    reason: String,
    #[serde(default)]
    token: String,
}

pub(super) async fn page(State(console): Shared, user: User) -> PageResult {
    let rules = Rules::read(&console.folder)?;
    let view = console.view().await?;
    let due = async |title: &str, by| {
        let due = rules.due(&view.tables, by, Some(COUNTED_MAX)).await?;
        Table::of(title, &due)
    };
    let soon = Micros(now().0 + LOOKAHEAD_MICROS);
    render(&Page {
        rules_path: rules
            .is_empty()
            .then(|| console.folder.join(FILE).display().to_string()),
        warnings: rules.check(&view.tables).await?,
        token: user.form_token,
        due: due("Due for erasure", now()).await?,
        soon: due("Due now or within 90 days", soon).await?,
        tables: vec![view.table("holds").await?, view.table("erased").await?],
        as_of: view.snapshot.as_of(),
    })
}

/// Sets or lifts a legal hold.
pub(super) async fn hold(user: User, Form(form): Form<HoldForm>) -> Result<Redirect, PageError> {
    user.check_form(&form.token)?;
    let reason = Some(form.reason.trim()).filter(|reason| !reason.is_empty());
    let fields = serde_json::json!({
        "action": form.action, "approver": form.approver.trim(), "reason_code": reason,
    });
    let subject = candor_records::parse_subject(form.id.trim()).map_err(anyhow::Error::msg)?;
    // Check that the case exists: a hold on a mistyped ID would protect nothing.
    user.client.auditlog(&subject.to_string()).await?;
    let schema = candor_records::schema_of("hold");
    let record = NewRecord::new(subject, "hold", &schema, &fields.to_string())?;
    user.client
        .add_record(record, ChangeOptions::default())
        .await?;
    Ok(Redirect::to("/retention"))
}
