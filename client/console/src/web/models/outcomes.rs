//! Lets an approver say what a model's outcomes and tools mean.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::ensure;
use axum::extract::State;
use axum::response::Redirect;
use candor_client::{ChangeOptions, NewRecord};
use candor_ledger::ids::Seq;
use candor_records::judge::mandate::Vocabulary;
use candor_records::record::names;
use candor_records::record::schema::field;

use super::approving::require_listed;
use super::recent::KnownValues;
use super::version_in_form;
use crate::governance::{Judge, UnknownWord};
use crate::web::access::submission::{Outcome, Submission};
use crate::web::page::error::PageError;
use crate::web::page::form::invalid;
use crate::web::page::status::Status;
use crate::web::page::unit::format_time;
use crate::web::{Action, Shared};

/// The choice of a result is the result after this, so that none can pass for [`NO_RESULT`].
pub(super) const RESULT_PREFIX: &str = "result:";
pub(super) const NO_RESULT: &str = "none";

/// The words without a meaning that one form asks about. The next form has the rest.
const ASKED_MAX: usize = 100;

/// An outcome that is recorded, or a word that has a meaning or needs one.
#[derive(Default)]
pub(super) struct OutcomeRow {
    pub(super) action: String,
    /// The results that it carries out.
    pub(super) results: Vec<String>,
    /// Who said so, and when.
    pub(super) stated: Option<(String, String)>,
}

/// Returns the name of the input for the meaning of the outcome at this position.
pub(super) fn meaning_input(position: usize) -> String {
    format!("meaning-{position}")
}

pub(super) fn rows(
    judge: &Judge,
    model: &str,
    known: &KnownValues,
    unknown: &BTreeSet<UnknownWord>,
) -> Vec<OutcomeRow> {
    let asked = unknown.iter().filter(|unknown| unknown.model == model);
    let asked = asked.map(|unknown| unknown.word.as_str()).take(ASKED_MAX);

    let mut rows = BTreeMap::new();
    for action in known.get("outcomes").chain(asked) {
        let row = OutcomeRow {
            action: action.to_owned(),
            ..OutcomeRow::default()
        };
        rows.insert(action, row);
    }
    for meaning in judge.models.approvals.vocabulary(model, &judge.approvers) {
        let row = OutcomeRow {
            action: meaning.action.clone(),
            results: meaning.results.clone(),
            stated: Some((meaning.actor.clone(), format_time(meaning.recorded))),
        };
        rows.insert(&meaning.action, row);
    }
    rows.into_values().collect()
}

/// Returns what an approver must have seen of a model's vocabulary: its newest statement.
pub(super) fn vocabulary_state(judge: &Judge, model: &str) -> Seq {
    let meanings = judge.models.approvals.vocabulary(model, &judge.approvers);
    let newest = meanings.iter().map(|meaning| meaning.seq).max();
    newest.unwrap_or_default()
}

pub(super) async fn record(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let (subject, page) = version_in_form(&form)?;
    if form.get("confirmed") != "yes" {
        return Err(invalid("confirmed", "Confirm that the outcomes mean this.").into());
    }

    let mut vocabulary = Vocabulary::default();
    for (position, action) in form.all("action").iter().enumerate() {
        let choice = form.get(&meaning_input(position));
        let result = choice.strip_prefix(RESULT_PREFIX);
        if result.is_some() || choice == NO_RESULT {
            vocabulary.add(action, result);
        }
    }
    if vocabulary.is_empty() {
        return Err(invalid("confirmed", "Choose the meaning of at least one outcome.").into());
    }
    let record = NewRecord::typed(subject, vocabulary.to_fields())?;

    let shared = Arc::clone(&console);
    let change = async move {
        ensure!(
            field::MANDATE
                .read(&client.ledger_fields(&record))
                .is_some(),
            "Prose or personal data cannot be permanent, so nothing was recorded."
        );
        let _turn = shared.take_turn(&client).await?;
        let state = vocabulary_state(&shared.judge()?, &names::name(form.get("name")));
        form.require_seen(state, "the meaning of an outcome")?;
        require_listed(&shared, &client).await?;
        client.add_record(record, ChangeOptions::default()).await?;
        let text = "The meanings are recorded. They hold for every version of this model.";
        Ok(Outcome::new(Status::Ok, text.to_owned()))
    };
    submission
        .once(&console, Action::Approve, &page, change)
        .await
}
