//! The section on expiry of the retention page, and the confirmation of its settings.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use axum::response::Redirect;
use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_ledger::internal::expiry::{CACHED, Obstacle, REQUESTS, UNJUDGED};
use candor_records::judge::mandate::Rating;
use candor_records::judge::settings::Section;
use candor_records::record::names;
use tokio::task::block_in_place;

use super::runs::let_schedule_expire;
use super::{escape_text, format_thousands};
use crate::chat_strays::Strays;
use crate::replica::Snapshot;
use crate::retention::expiry::pending::{self, Pending};
use crate::retention::expiry::preview::{Preview, describe_cause};
use crate::retention::expiry::{self, result};
use crate::settings::confirm_retention;
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::invalid;
use crate::web::page::status::Status;
use crate::web::page::unit::format_time;
use crate::web::{Action, Console, Shared};

/// The number of cases, pending expiries and counts that the page lists.
const LISTED_MAX: usize = 200;

#[derive(Template)]
#[template(path = "tasks/expiry.html")]
pub(super) struct ExpirySection {
    pub(super) is_on: bool,
    switch: Vec<String>,
    /// The revision that the user may confirm.
    confirmable: Option<u64>,
    figures: Arc<Figures>,
    /// The time of the figures, if they are not current.
    earlier: Option<String>,
    pending: Vec<PendingRow>,
    totals: String,
    /// The month, model, verdict and number of what has expired, newest first.
    counts: Vec<[String; 4]>,
    guard: HiddenFields,
}

/// What takes long to find out.
#[derive(Default)]
pub(super) struct Figures {
    error: Option<String>,
    due: Vec<String>,
    /// The IDs of the first cases that are due.
    cases: Vec<String>,
    pending: Vec<Pending>,
    unreached: Option<Vec<String>>,
}

struct PendingRow {
    seq: u64,
    subjects: String,
    cause: String,
    state: String,
}

/// Confirms a revision of the retention settings, with the user's token.
pub(super) async fn confirm(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    if form.get("confirmed") != "yes" {
        let message = "Nothing was confirmed: state that you have read the rules.";
        return Err(invalid("confirmed", message).into());
    }

    let client = submission.user.client.clone();
    let shared = Arc::clone(&console);
    let change = async move {
        let revision = Box::pin(client.settings())
            .await?
            .revision(Section::Retention);
        form.require_seen(revision, "the rules")?;
        let (_, seq) = confirm_retention(&client, Some(revision)).await?;
        let text = format!("Revision {revision} is confirmed. Recorded in entry {seq}.");
        let outcome = Outcome::new(Status::Ok, text);
        Ok(Box::pin(let_schedule_expire(&shared, &client, outcome)).await)
    };
    submission
        .once(&console, Action::Configure, "/retention", change)
        .await
}

impl ExpirySection {
    pub(super) async fn load(
        console: &Arc<Console>,
        user: &User,
        snapshot: &Snapshot,
        is_administrator: bool,
    ) -> anyhow::Result<Self> {
        let binding = expiry::binding(snapshot);
        let unconfirmed = expiry::unconfirmed(snapshot).map(|revision| revision.number);

        // Earlier figures are shown only while no record of expiry has come since.
        let state = (
            snapshot.settings.history().len(),
            unconfirmed,
            snapshot.expiries.open(snapshot.tenant()).count(),
            snapshot.expiries.last_removal(),
        );
        let compute = Figures::compute(Arc::clone(console), snapshot.clone());
        let figures = console
            .tasks
            .expiry
            .get(format!("{state:?}"), compute)
            .await?;

        let counts = result::counts(snapshot).into_iter().rev().take(LISTED_MAX);
        let counts = counts.map(|([month, model, verdict], number)| {
            [
                month.to_owned(),
                escape_text(Some(&names::display(model))),
                describe_verdict(verdict),
                format_thousands(number),
            ]
        });
        let pending = figures.value.pending.iter().rev().take(LISTED_MAX);
        let pending = pending.map(PendingRow::new).collect();
        Ok(Self {
            is_on: binding.is_ok(),
            switch: result::switch(snapshot),
            confirmable: if is_administrator { unconfirmed } else { None },
            earlier: figures.earlier().map(format_time),
            pending,
            figures: figures.value,
            totals: result::totals(snapshot),
            counts: counts.collect(),
            guard: HiddenFields::new(user),
        })
    }
}

impl Figures {
    /// Holds must work whatever goes wrong here, so an error is part of the figures.
    async fn compute(console: Arc<Console>, snapshot: Snapshot) -> anyhow::Result<Self> {
        let client = &console.replica.client;
        let unreached = result::unreached(&snapshot, client).await;
        let mut figures = Self {
            unreached: unreached.map(|unreached| unreached.lines),
            ..Self::default()
        };
        let strays = Strays::load(&snapshot, client).await;
        let held = candor_client::internal::awaiting_hold(client, &[]).await;
        let add_plan = || figures.add_plan(&snapshot, client, (&strays?, &held?));
        if let Err(error) = block_in_place(add_plan) {
            figures.error = Some(format!("{error:#}"));
        }
        Ok(figures)
    }

    fn add_plan(
        &mut self,
        snapshot: &Snapshot,
        client: &Client,
        links: (
            &Strays,
            &std::collections::BTreeMap<candor_ledger::entry::Subject, String>,
        ),
    ) -> anyhow::Result<()> {
        self.pending = pending::review(snapshot)?;
        if matches!(expiry::binding(snapshot), Err(Obstacle::Off)) {
            return Ok(());
        }

        let preview = Preview::compute(snapshot, client, &self.pending, links, |id, _| {
            if self.cases.len() < LISTED_MAX {
                self.cases.push(id.to_owned());
            }
        })?;
        self.due = preview.lines();
        Ok(())
    }
}

impl PendingRow {
    fn new(pending: &Pending) -> Self {
        let declaration = &pending.declared.declaration;
        Self {
            seq: pending.declared.seq.0,
            subjects: expiry::describe(declaration.totals()),
            cause: describe_cause(declaration.rule.as_deref()),
            state: match &pending.end {
                Ok(end) => format!("The first run after {} removes them.", format_time(*end)),
                Err(obstacle) => {
                    format!("Void: {obstacle}. A run declares again what is still due.")
                }
            },
        }
    }
}

fn describe_verdict(verdict: &str) -> String {
    let rating = Rating::ALL
        .into_iter()
        .find(|rating| rating.name() == verdict);
    match (rating, verdict) {
        (Some(rating), _) => rating.to_string(),
        (None, CACHED) => "Cached result".to_owned(),
        (None, REQUESTS) => "Erasure requests".to_owned(),
        (None, UNJUDGED) => "Nothing to judge".to_owned(),
        (None, other) => other.to_owned(),
    }
}
