//! The page of one finding, and the form that gives findings an owner, a note or a resolution.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::anyhow;
use askama::Template;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Redirect;
use candor_client::Client;
use candor_ledger::time::Micros;
use candor_records::judge::findings::{Action as StepAction, Cause, Kind, NOTE_ROLE, Remedy, Step};

use super::attention::{FindingItem, escape_text, model_url};
use crate::findings::steps::{self, NOTE_MAX, StepDraft};
use crate::findings::{Facts, FindingStatus, FindingStore};
use crate::web::access::seen::stale;
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, OutcomeParams, Submission};
use crate::web::page::error::{PageError, PageResult, describe_cause, render};
use crate::web::page::form::{Fields, invalid};
use crate::web::page::frame::{Frame, url};
use crate::web::page::listing::ROWS_FULL_PAGE;
use crate::web::page::status::Status;
use crate::web::page::unit::format_time;
use crate::web::people::members;
use crate::web::{Action, Console, Shared};

/// The most findings that one form changes, and the most steps that a page lists.
const COUNT_MAX: usize = 100;

#[derive(Template)]
#[template(path = "findings/one.html")]
struct FindingPage {
    item: FindingItem,
    /// The URL and the text of the link to what was found.
    link: (String, &'static str),
    cases: Option<CaseList>,
    remarks: Vec<String>,
    history: Vec<HistoryItem>,
    has_unread_notes: bool,
    form: StepForm,
    outcome: Option<Outcome>,
    as_of: String,
}

/// One page of the cases that share a finding.
struct CaseList {
    /// The name and the URL of each.
    links: Vec<(String, String)>,
    position: String,
    previous: Option<String>,
    next: Option<String>,
}

struct HistoryItem {
    step: Step,
    time: String,
    is_counted: bool,
    note: Option<String>,
}

/// The fields that describe a step. The page around them selects the findings.
#[derive(Template)]
#[template(path = "findings/form.html")]
pub(in crate::web) struct StepForm {
    guard: HiddenFields,
    may_close: bool,
    may_reopen: bool,
    /// The actors who can work on a finding.
    owners: Vec<String>,
}

impl CaseList {
    fn new(store: &FindingStore, finding: &str, frame: &Frame) -> Option<Self> {
        let cases = store.cases_of(finding);
        let last = cases.len().div_ceil(ROWS_FULL_PAGE).max(1);
        let page = frame.param("page").parse().unwrap_or(1).clamp(1, last);
        let on_page = cases.chunks(ROWS_FULL_PAGE).nth(page - 1)?;

        let case_link = |id: &&str| (escape_text(id), url("/case", &[("id", *id)]));
        let page_url =
            |page: usize| url("/finding", &[("id", finding), ("page", &page.to_string())]);
        Some(Self {
            links: on_page.iter().map(case_link).collect(),
            position: format!("Page {page} of {last}"),
            previous: (page > 1).then(|| page_url(page - 1)),
            next: (page < last).then(|| page_url(page + 1)),
        })
    }
}

impl StepForm {
    /// Offers what applies to findings that are closed, open, or both.
    pub(in crate::web) async fn new(console: &Console, user: &User, items: &[FindingItem]) -> Self {
        // A finding can be read and closed while the nodes do not list their tokens.
        let owners = owners(console, &user.client).await.unwrap_or_default();
        let seen = items.iter().map(|item| item.last_step).max();
        Self {
            guard: HiddenFields::new(user).seen(seen.unwrap_or_default()),
            may_close: items.iter().any(|item| item.may_close),
            may_reopen: items.iter().any(|item| item.closing.is_some()),
            owners,
        }
    }
}

async fn owners(console: &Console, client: &Client) -> anyhow::Result<Vec<String>> {
    let frame = Frame::current();
    let mut members = members(console, client).await?;
    members
        .retain(|member| !member.is_program() && member.is_allowed(&frame, Action::ManageFinding));

    let mut owners: BTreeSet<_> = members.into_iter().map(|member| member.actor).collect();
    // The printed link can sign in the console's own actor.
    owners.insert(frame.actor().to_owned());
    Ok(owners.into_iter().collect())
}

pub(in crate::web) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<OutcomeParams>,
) -> PageResult {
    console.update_findings_briefly().await;
    let frame = Frame::current();
    let (item, link, cases, remarks, mut history) = {
        let store = console.monitor.store();
        let id = frame.param("id");
        let Some(status) = store.find(id).or_else(|| store.find_successor(id)) else {
            let error =
                "There is no such finding. Its cause may be long gone, or its entries were pruned.";
            return Err(PageError::Status(StatusCode::NOT_FOUND, error.to_owned()));
        };

        let newest = status
            .steps
            .iter()
            .skip(status.steps.len().saturating_sub(COUNT_MAX));
        let history = newest.map(|step| HistoryItem {
            step: with_displayed_names(step, &frame),
            time: format_time(step.time),
            is_counted: store.counts(step, &status.finding.facts),
            note: None,
        });
        (
            FindingItem::new(status, &store),
            cause_link(&status.finding.facts),
            CaseList::new(&store, &status.finding.facts.id, &frame),
            remarks(status),
            history.collect::<Vec<_>>(),
        )
    };

    let shows_notes = !frame.param("contents").is_empty();
    for event in &mut history {
        if shows_notes && event.step.has_note {
            event.note = Some(read_note(&user.client, &event.step).await?);
        }
    }

    render(&FindingPage {
        form: StepForm::new(&console, &user, std::slice::from_ref(&item)).await,
        has_unread_notes: !shows_notes && history.iter().any(|event| event.step.has_note),
        outcome: done.outcome(&console, &user),
        as_of: console
            .replica
            .snapshot()
            .map(|snapshot| snapshot.as_of())
            .unwrap_or_default(),
        item,
        link,
        cases,
        remarks,
        history,
    })
}

fn with_displayed_names(step: &Step, frame: &Frame) -> Step {
    let mut shown = step.clone();
    shown.actor = frame.person(&step.actor);
    shown.owner = step.owner.as_deref().map(|owner| frame.person(owner));
    shown
}

/// Returns the URL and the text of the link to what was found.
fn cause_link(facts: &Facts) -> (String, &'static str) {
    let model = [("model", facts.model.as_deref().unwrap_or_default())];
    match (&facts.case, facts.kind) {
        (Some(case), _) => (url("/case", &[("id", case)]), "Open the case"),
        (None, _) if facts.shared.is_some() => (model_url(facts), "Open the model"),
        (None, Kind::Drift) => (url("/drift", &model), "See what moved"),
        (None, Kind::Fairness) => (url("/fairness", &[("finding", &facts.id)]), "See the rates"),
        (None, Kind::Gap) if facts.is_on_strays() => ("/reports".to_owned(), "Make a report"),
        (None, Kind::Gap) => ("/queries/completeness".to_owned(), "See the sources"),
        (None, Kind::CheckFailed) => ("/integrity".to_owned(), "See the checks"),
        (None, Kind::RetentionFailed) => ("/retention".to_owned(), "See the runs and erasures"),
        (None, Kind::ReviewDue) => ("/dashboards/reviews".to_owned(), "See the reviews"),
        (None, _) => ("/findings?answer=no".to_owned(), "See the cases"),
    }
}

/// Returns what a reader must know before believing the state.
fn remarks(status: FindingStatus<'_>) -> Vec<String> {
    let mut remarks = Vec::new();
    if let Some(step) = status.lifecycle.outdated {
        let change = match status.finding.facts.shared {
            Some(_) => "further cases have followed. That step still covers the earlier ones",
            None => "the facts have changed since, so that no longer counts",
        };
        remarks.push(format!(
            "It was closed in entry {}, but {change}.",
            step.seq
        ));
    }

    if let Some(step) = status.lifecycle.closed_by
        && let Some((_, writer)) = &status.finding.facts.entry
        && step.actor == *writer
    {
        remarks.push(format!(
            "{} both recorded what was found and closed the finding.",
            escape_text(&step.actor)
        ));
    }

    if let Some(time) = status.finding.cleared {
        remarks.push(format!(
            "The console has not found this since {}.",
            format_time(Micros(time))
        ));
    }
    remarks
}

async fn read_note(client: &Client, step: &Step) -> anyhow::Result<String> {
    match client.read_content(step.seq, NOTE_ROLE).await {
        Err(error) if error.is_erased() => Ok("The note was erased.".to_owned()),
        content => {
            let bytes = content?.value;
            let text = String::from_utf8_lossy(&bytes);
            Ok(text.lines().map(escape_text).collect::<Vec<_>>().join("\n"))
        }
    }
}

/// Records the form's steps for each selected finding, under the user's own actor.
pub(in crate::web) async fn change(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    let drafts = parse_steps(&form)?;
    let actor = Frame::current().actor().to_owned();

    if let Some(owner) = form.optional("owner")
        && !owners(&console, &client).await?.contains(&owner)
    {
        return Err(invalid("owner", "Choose somebody who may work on findings.").into());
    }
    let closes = drafts.iter().any(|draft| draft.action.closes());
    let action = if closes {
        Action::Resolve
    } else {
        Action::ManageFinding
    };

    let page = match form.get("id") {
        "" => {
            let filter = ["state", "kind", "text"].map(|name| (name, form.get(name)));
            url("/findings", &filter)
        }
        id => url("/finding", &[("id", id)]),
    };
    let shared = Arc::clone(&console);
    let change = async move {
        let _turn = shared.take_turn(&client).await?;
        shared.update_findings().await;
        let findings = selected_findings(&shared, &form)?;
        if closes {
            let store = shared.monitor.store();
            for facts in &findings {
                store.require_may_close(&actor, facts)?;
            }
        }

        let pairs = findings.iter().flat_map(|facts| {
            drafts
                .iter()
                .map(move |draft| (facts.clone(), draft.clone()))
        });
        let pairs: Vec<_> = pairs.collect();
        summarize_results(steps::record(&client, &pairs).await?)
    };
    submission.once(&console, action, &page, change).await
}

/// Returns the findings that the form names, unless one has changed since its page was shown.
fn selected_findings(console: &Console, form: &Fields) -> anyhow::Result<Vec<Facts>> {
    let store = console.monitor.store();
    let mut findings = Vec::new();
    for status in store
        .all()
        .filter(|status| form.has(&status.finding.facts.id))
    {
        if let Some(step) = status.steps.last() {
            form.require_seen_entry(
                step.seq,
                "the finding, on which somebody has recorded a step,",
            )?;
        }
        findings.push(status.finding.facts.clone());
    }
    anyhow::ensure!(!findings.is_empty(), "Select at least one finding.");
    anyhow::ensure!(
        findings.len() <= COUNT_MAX,
        "Select at most {COUNT_MAX} findings."
    );

    // A checkbox's value is the basis, after a `b` that keeps it from being empty.
    for facts in &mut findings {
        let seen = form.get(&facts.id).strip_prefix('b');
        // New cases may join a shared finding all the time. The step covers those that were shown.
        if facts.shared.is_some()
            && let Some(seen) = seen.filter(|seen| Cause::is_earlier(seen, &facts.basis))
        {
            seen.clone_into(&mut facts.basis);
        }
        if seen != Some(&facts.basis) {
            return Err(stale("what was found"));
        }
    }
    Ok(findings)
}

/// Validates a form, and returns its steps: an assignment, another action, or both.
fn parse_steps(form: &Fields) -> anyhow::Result<Vec<StepDraft>> {
    let owner = form.optional("owner");
    let note = form.optional("note");
    let choice = form.get("step");
    if note
        .as_ref()
        .is_some_and(|text| text.chars().count() > NOTE_MAX)
    {
        return Err(invalid(
            "note",
            format!("Shorten the note to {NOTE_MAX} characters."),
        ));
    }

    let remedy = Remedy::named(choice);
    let action = match choice {
        _ if remedy.is_some() => Some(StepAction::Resolve),
        "accept" => Some(StepAction::Accept),
        "reopen" => Some(StepAction::Reopen),
        "" if note.is_some() => Some(StepAction::Note),
        // The form only assigns an owner.
        "" if owner.is_some() => None,
        _ => {
            return Err(invalid(
                "step",
                "Choose what to do or an owner, or enter a note.",
            ));
        }
    };
    if action.is_some() && note.is_none() {
        return Err(invalid(
            "note",
            "Enter a note that says what was done, and why.",
        ));
    }

    let assigned = owner.map(|owner| StepDraft {
        action: StepAction::Assign,
        owner: Some(owner),
        remedy: None,
        note: None,
    });
    let other = action.map(|action| StepDraft {
        action,
        owner: None,
        remedy,
        note,
    });
    Ok(assigned.into_iter().chain(other).collect())
}

/// Fails only if no step is known to be recorded, because the user would then submit everything again.
pub(super) fn summarize_results(
    results: Vec<Result<candor_client::Recorded, candor_client::Error>>,
) -> anyhow::Result<Outcome> {
    let mut recorded = Vec::new();
    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(record) => recorded.push(record.entry),
            Err(error) => errors.push(error),
        }
    }

    let Some(last) = recorded.last() else {
        return Err(errors
            .pop()
            .map_or_else(|| anyhow!("nothing was recorded"), anyhow::Error::from));
    };

    let place = match recorded.len() {
        1 => format!("entry {}", last.seq),
        count => format!("{count} entries, up to entry {}", last.seq),
    };
    let text = format!(
        "Recorded in {place}, by {}.",
        Frame::current().person(&last.actor)
    );
    Ok(match errors.first() {
        None => Outcome::new(Status::Ok, text),
        Some(error) => Outcome::new(
            Status::Failed,
            format!(
                "{text} {} other steps were not confirmed: {}.",
                errors.len(),
                describe_cause(error)
            ),
        ),
    })
}
