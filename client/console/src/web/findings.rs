//! The list of findings, with the number of cases behind each answer.

use askama::Template;
use axum::extract::Query;
use candor_records::findings::Kind;

use super::attention::{Item, Problems, sort};
use super::error::{PageResult, render};
use super::finding::StepForm;
use super::frame::{Frame, url};
use super::listing::ROWS_ALONE;
use super::session::User;
use super::submission::{Done, Outcome};
use super::unit::grouped;
use super::verdicts::{self, Counts};
use super::{Console, Shared};
use crate::findings::{Progress, Standing, State};

#[derive(Template)]
#[template(path = "findings/list.html")]
struct Page {
    list: List,
    form: StepForm,
    outcome: Option<Outcome>,
    problems: Problems,
    webhooks: Vec<(String, Progress)>,
    /// `None` while the replica is corrupt.
    counts: Option<Counts>,
    as_of: String,
}

struct List {
    state: State,
    /// Each state with the number of its findings and its URL.
    states: Vec<(State, String, String)>,
    items: Vec<Item>,
    position: String,
    previous: Option<String>,
    next: Option<String>,
}

pub(super) async fn page(console: Shared, user: User, Query(done): Query<Done>) -> PageResult {
    let frame = Frame::current();
    if !frame.param("question").is_empty() || !frame.param("answer").is_empty() {
        return verdicts::page(&console).await;
    }

    console.update_findings().await;
    let list = List::of(&console, &frame);
    render(&Page {
        form: StepForm::new(&console, &user, &list.items),
        list,
        outcome: done.outcome(&console, &user),
        problems: console.problems(),
        webhooks: console.monitor.webhooks(),
        counts: Counts::load(&console).await.ok(),
        as_of: console
            .replica
            .snapshot()
            .map(|it| it.as_of())
            .unwrap_or_default(),
    })
}

impl List {
    fn of(console: &Console, frame: &Frame) -> Self {
        let named = |state: &State| state.name() == frame.param("state");
        let state = State::ALL.into_iter().find(named).unwrap_or(State::Open);
        let kind = Kind::named(frame.param("kind"));
        let text = frame.param("text").trim().to_lowercase();
        let board = console.monitor.board();
        let is_asked = |one: &Standing<'_>| {
            kind.is_none_or(|it| it == one.finding.facts.kind) && mentions(one, &text)
        };
        let mut all: Vec<_> = board.all().filter(is_asked).collect();
        let link = |state: State, page: &str| {
            let params = [
                ("kind", frame.param("kind")),
                ("text", &text),
                ("state", state.name()),
                ("page", page),
            ];
            frame.link(&url("/findings", &params))
        };
        let states = State::ALL.map(|state| {
            let count = all.iter().filter(|one| one.state() == state).count();
            (state, grouped(&count.to_string()), link(state, ""))
        });
        all.retain(|one| one.state() == state);
        sort(&mut all);

        let last = all.len().div_ceil(ROWS_ALONE).max(1);
        let page = frame.param("page").parse().unwrap_or(1).clamp(1, last);
        let shown = all.iter().skip((page - 1) * ROWS_ALONE).take(ROWS_ALONE);
        Self {
            state,
            states: states.into(),
            items: shown.copied().map(Item::of).collect(),
            position: format!("Page {page} of {last}"),
            previous: (page > 1).then(|| link(state, &(page - 1).to_string())),
            next: (page < last).then(|| link(state, &(page + 1).to_string())),
        }
    }
}

/// Returns whether a finding's case, model, owner or reasons contain a text in lower case.
fn mentions(one: &Standing<'_>, text: &str) -> bool {
    if text.is_empty() {
        return true;
    }

    let facts = &one.finding.facts;
    let model = one.finding.facts.model_version();
    let names = [
        facts.case.as_deref(),
        model.as_deref(),
        one.life.owner,
        Some(&facts.summary),
    ];
    let mut all = names
        .into_iter()
        .flatten()
        .chain(facts.details.iter().map(String::as_str));
    all.any(|own| own.to_lowercase().contains(text))
}
