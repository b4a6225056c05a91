//! The two actions on a chat's strays: filing them in it, and dismissing them.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, Client};
use candor_ledger::ids::Seq;
use candor_records::judge::findings::{Action as StepAction, Cause, Kind, Remedy};
use tokio::task::block_in_place;

use super::finding::summarize_results;
use crate::chat_strays::{Strays, filing};
use crate::findings::Facts;
use crate::findings::steps::{self, StepDraft};
use crate::governance::Judge;
use crate::web::access::seen::stale;
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::frame::{Frame, url};
use crate::web::{Action, Console, Shared};

const STRAYS: &str = "the stray records";

pub(super) async fn change(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let actor = Frame::current().actor().to_owned();
    let page = url("/case", &[("id", form.get("id"))]);

    let action = if form.get("step") == "file" {
        Action::Review
    } else {
        Action::Resolve
    };

    let shared = Arc::clone(&console);
    let change = async move {
        let _turn = shared.take_turn(&client).await?;
        shared.update_findings().await;
        let facts = open_finding(&shared, form.get("id")).ok_or_else(|| stale(STRAYS))?;
        form.require_seen(&facts.basis, STRAYS)?;

        match form.get("step") {
            "file" => Box::pin(file(&shared, &client, &actor, &facts)).await,
            "dismiss" => dismiss(&shared, &client, &actor, facts).await,
            _ => bail!("Choose whether to file the records or to dismiss them."),
        }
    };
    submission.once(&console, action, &page, change).await
}

fn open_finding(console: &Console, chat: &str) -> Option<Facts> {
    let store = console.monitor.store();
    let status = store.find_by_case(Kind::Gap, chat)?;
    status.is_open().then(|| status.finding.facts.clone())
}

async fn file(
    console: &Console,
    client: &Client,
    actor: &str,
    facts: &Facts,
) -> anyhow::Result<Outcome> {
    let snapshot = console.replica.snapshot()?;
    let judge = Judge::load(&snapshot, &console.folder)?;
    let strays = Strays::load(&snapshot, &console.replica.client).await?;

    let mut found = None;
    let chats = BTreeSet::from_iter(facts.case.clone());
    block_in_place(|| strays.judge(&snapshot, &judge, &chats, |effect| found = Some(effect)))?;
    let effect = found.ok_or_else(|| stale(STRAYS))?;
    let newest = effect
        .unfiled
        .last()
        .context("Nothing was recorded, because these records are filed already.")?;
    if Cause::basis(newest.seq) != facts.basis {
        return Err(stale(STRAYS));
    }

    let next = Seq(snapshot.tail.seqs.end);
    let copies = filing::copies(&effect, client, &judge, actor, next)?;
    summarize_results(client.add_records(copies, ChangeOptions::default()).await)
}

async fn dismiss(
    console: &Console,
    client: &Client,
    actor: &str,
    facts: Facts,
) -> anyhow::Result<Outcome> {
    console.monitor.store().require_may_close(actor, &facts)?;
    let step = StepDraft {
        action: StepAction::Resolve,
        owner: None,
        remedy: Some(Remedy::NoChange),
        note: None,
    };
    summarize_results(steps::record(client, &[(facts, step)]).await?)
}
