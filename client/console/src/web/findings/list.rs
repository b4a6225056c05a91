//! The list of findings, with the number of cases behind each answer.

use askama::Template;
use axum::extract::Query;
use candor_records::judge::findings::Kind;

use super::attention::{FindingItem, Invitation, Problems, sort};
use super::finding::StepForm;
use super::verdicts::{self, VerdictCounts};
use crate::findings::{DeliveryProgress, Disposition, FindingStatus};
use crate::web::access::session::User;
use crate::web::access::submission::{Outcome, OutcomeParams};
use crate::web::page::error::{PageResult, render};
use crate::web::page::frame::{Frame, url};
use crate::web::page::listing::ROWS_FULL_PAGE;
use crate::web::page::unit::format_thousands;
use crate::web::{Console, Shared};

#[derive(Template)]
#[template(path = "findings/list.html")]
struct FindingsPage {
    invitation: Option<Invitation>,
    list: FindingList,
    form: StepForm,
    outcome: Option<Outcome>,
    problems: Problems,
    webhooks: Vec<(String, DeliveryProgress)>,
    /// `None` while the replica is corrupt.
    counts: Option<VerdictCounts>,
    as_of: String,
}

struct FindingList {
    state: Disposition,
    /// Each state with the number of its findings and its URL.
    states: Vec<(Disposition, String, String)>,
    items: Vec<FindingItem>,
    /// The URL of this page with every finding ticked, and whether this is that page.
    select_all: String,
    selects_all: bool,
    position: String,
    previous: Option<String>,
    next: Option<String>,
}

pub(in crate::web) async fn page(
    console: Shared,
    user: User,
    Query(done): Query<OutcomeParams>,
) -> PageResult {
    let frame = Frame::current();
    if !frame.param("question").is_empty() || !frame.param("answer").is_empty() {
        return verdicts::page(&console).await;
    }

    console.update_findings().await;
    let list = FindingList::from_request(&console, &frame);
    let invitation = Invitation::new(&console.monitor.store());
    render(&FindingsPage {
        invitation,
        form: StepForm::new(&console, &user, &list.items).await,
        list,
        outcome: done.outcome(&console, &user),
        problems: console.problems(),
        webhooks: console.monitor.webhooks(),
        counts: VerdictCounts::load(&console).await.ok(),
        as_of: console
            .replica
            .snapshot()
            .map(|snapshot| snapshot.as_of())
            .unwrap_or_default(),
    })
}

impl FindingList {
    fn from_request(console: &Console, frame: &Frame) -> Self {
        let named = |state: &Disposition| state.name() == frame.param("state");
        let state = Disposition::ALL
            .into_iter()
            .find(named)
            .unwrap_or(Disposition::Open);
        let kind = Kind::named(frame.param("kind"));
        let text = frame.param("text").trim().to_lowercase();

        let store = console.monitor.store();
        let shared = store.find_shared(frame.param("text").trim());
        let matches_filter = |status: &FindingStatus<'_>| {
            let facts = &status.finding.facts;
            let has_case = shared.is_some_and(|shared| shared.finding.facts.id == facts.id);
            kind.is_none_or(|kind| kind == facts.kind) && (has_case || mentions(status, &text))
        };
        let mut findings: Vec<_> = store.all().filter(matches_filter).collect();

        let link = |state: Disposition, page: &str| {
            let params = [
                ("kind", frame.param("kind")),
                ("text", frame.param("text")),
                ("state", state.name()),
                ("page", page),
            ];
            frame.link(&url("/findings", &params))
        };
        let states = Disposition::ALL.map(|state| {
            let count = findings
                .iter()
                .filter(|status| status.state() == state)
                .count();
            (state, format_thousands(&count.to_string()), link(state, ""))
        });
        findings.retain(|status| status.state() == state);
        sort(&mut findings);

        let last = findings.len().div_ceil(ROWS_FULL_PAGE).max(1);
        let page = frame.param("page").parse().unwrap_or(1).clamp(1, last);
        let on_page = findings
            .iter()
            .skip((page - 1) * ROWS_FULL_PAGE)
            .take(ROWS_FULL_PAGE);
        Self {
            state,
            states: states.into(),
            items: on_page
                .map(|status| FindingItem::new(*status, &store))
                .collect(),
            select_all: link(state, &page.to_string()) + "&select=all",
            // A form that was refused keeps the ticks that were sent.
            selects_all: frame.param("select") == "all" && !frame.form("/findings").is_refused(),
            position: format!("Page {page} of {last}"),
            previous: (page > 1).then(|| link(state, &(page - 1).to_string())),
            next: (page < last).then(|| link(state, &(page + 1).to_string())),
        }
    }
}

/// Returns whether a finding's case, model, owner or reasons contain a text in lower case.
fn mentions(status: &FindingStatus<'_>, text: &str) -> bool {
    if text.is_empty() {
        return true;
    }

    let facts = &status.finding.facts;
    let model = status.finding.facts.model_version();
    let names = [
        facts.case.as_deref(),
        model.as_deref(),
        status.lifecycle.owner,
        Some(&facts.summary),
    ];
    names
        .into_iter()
        .flatten()
        .chain(facts.details.iter().map(String::as_str))
        .any(|candidate| candidate.to_lowercase().contains(text))
}
