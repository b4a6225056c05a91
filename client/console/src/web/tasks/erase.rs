//! Erases a person, as `candor erase --person` does, after a preview.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use axum::response::Redirect;
use candor_client::internal::{CandidateReviewExt as _, ClientExt as _, PERSON_HOLD_PREFIX};
use candor_client::{
    CandidateReview, Client, Erasure, ErasurePreview, ErasureStatus, ErasureTarget, Gap, Remaining,
    RemainingReason,
};
use candor_ledger::entry::Subject;

use super::candidates::{self, CandidateRow};
use super::early_erasure;
use super::person_form::PersonForm;
use super::unfinished::{self, Target, UnfinishedErasure};
use crate::retention::Rules;
use crate::web::Action;
use crate::web::access::seen::stale;
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, OutcomeParams, Submission};
use crate::web::page::error::{PageError, PageResult, describe_cause, render};
use crate::web::page::form::{Fields, InField as _};
use crate::web::page::frame::Frame;
use crate::web::page::status::Status;
use crate::web::page::unit::plain;
use crate::web::{Console, Shared};

/// The number of rows or lines in one list.
const LISTED_MAX: usize = 200;

const PREVIEW_TIMEOUT: Duration = Duration::from_mins(1);

/// The name of the case that has the hold on a person.
const PERSON_HOLD: &str = "The hold on the person";

const DEFAULT_REASON: &str = "gdpr-17";

const NOT_FOUND: &str = "Check that the identifier is the one that was recorded.";

#[derive(Template)]
#[template(path = "tasks/erase.html")]
struct ErasePage {
    outcome: Option<Outcome>,
    person: String,
    preview: Option<Preview>,
    /// Says which earlier erasure the preview repeats, or that it has been finished.
    repeats: Option<String>,
    unnamed: Option<String>,
    permanent: Vec<String>,
}

/// What an erasure would do, with the form that confirms it.
#[derive(Template)]
#[template(path = "tasks/erasure.html")]
pub(super) struct Preview {
    /// The hidden field that names the target, and its value.
    field: (&'static str, String),
    /// The target in words.
    name: String,
    reason: String,
    guard: HiddenFields,
    permanent: Vec<String>,
    rows: Vec<PreviewRow>,
    subjects: usize,
    contents: usize,
    cached_answers: usize,
    held: usize,
    candidates: Vec<CandidateRow>,
    candidate_count: usize,
    not_covered: Vec<String>,
    minimums: Vec<String>,
    joint_notice: Option<String>,
}

/// The effect on one case or cached answer.
#[derive(Default)]
struct PreviewRow {
    name: String,
    url: String,
    /// The number of contents or cached answers.
    erased: usize,
    hold: Option<String>,
    /// The names of the permanent fields.
    fields: Option<String>,
    stays: Vec<String>,
}

pub(super) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<OutcomeParams>,
    Form(form): Form<PersonForm>,
) -> PageResult {
    let person = &form.or_refused("/erase/confirm");
    let frame = Frame::current();
    let request = frame.param("request");
    let mut preview = None;
    let mut repeats = None;
    if !person.is_empty() {
        preview = Some(Preview::of_person(&console, &user, person).await?);
    } else if !request.is_empty() {
        repeats = Some("That erasure has been finished, or repeated since.".to_owned());
        if let Some(earlier) = unfinished::find(&user.client, request).await? {
            repeats = Some(format!(
                "This repeats the erasure of {}.",
                earlier.describe_target()
            ));
            preview = Some(Preview::of_unfinished(&console, &user, earlier).await?);
        }
    }

    // An erasure needs no replica, so the page works without one.
    let unnamed = match console.view().await {
        Ok(view) if preview.is_none() => candidates::unnamed_share(&view.tables).await?,
        _ => None,
    };

    render(&ErasePage {
        unnamed,
        outcome: done.outcome(&console, &user),
        person: person.clone(),
        preview,
        repeats,
        permanent: describe_permanent_data(&user.client),
    })
}

pub(super) async fn confirm(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = submission.fields.clone();
    let client = submission.user.client.clone();
    form.require_confirmation()?;
    let reason = form.word_without("reason", form.get("person"))?;
    let approver = submission.user.actor.clone();
    let review = read_review(&form)?;
    let was_warned = form.has("minimums");

    let shared = Arc::clone(&console);
    let change = async move {
        let target = read_target(&form, &client).await?;
        let target = target.borrowed();
        let mut rules = Vec::new();
        if was_warned {
            rules = Box::pin(early_erasure::rules_broken_by(&shared, &client, target)).await?;
        }

        let erasure = client
            .run_reviewed_erasure(target, &review, &reason, &approver)
            .await?;
        Box::pin(early_erasure::resolve(&client, &rules, &reason)).await;
        Ok(describe_erasure(&erasure, &client))
    };
    submission
        .once(&console, Action::Erase, "/erase", change)
        .await
}

async fn read_target(form: &Fields, client: &Client) -> anyhow::Result<Target> {
    if let Some(person) = form.optional("person") {
        return Ok(Target::Person(person));
    }
    let request = form.optional("request");
    let request = request.context("Enter the person's identifier.")?;
    let earlier = unfinished::find(client, &request).await?;
    Ok(earlier.ok_or_else(|| stale("that erasure"))?.target)
}

/// Reads the choice for each candidate that the form showed, or else the one for all of them.
fn read_review(form: &Fields) -> anyhow::Result<CandidateReview> {
    let mut include = Vec::new();
    let mut exclude = Vec::new();
    for entry in form.all("candidate") {
        let choice = form.optional(&format!("candidate-{entry}"));
        match choice.as_deref().unwrap_or(form.get("candidates")) {
            "include" => include.push(entry.clone()),
            "exclude" => exclude.push(entry.clone()),
            _ => {}
        }
    }
    CandidateReview::parse(&include, &exclude).in_field("candidates")
}

fn describe_erasure(erasure: &Erasure, client: &Client) -> Outcome {
    let status = match erasure.status() {
        ErasureStatus::Complete => Status::Ok,
        ErasureStatus::NotFound => Status::Attention,
        _ => Status::Failed,
    };

    let mut text = vec![plain(&erasure.summary())];
    if let Some(first) = erasure.erased.first() {
        text.push(format!(
            "Recorded by {}.",
            Frame::current().person(&first.recorded.entry.actor)
        ));
    }
    if let Some(error) = erasure.error() {
        text.push(format!("The cause: {}.", describe_cause(&error)));
    }

    let remaining = |reason| {
        let items = erasure.remaining_for(reason);
        let line = |item: &Remaining| {
            format!(
                "{}: {}",
                display_name(&item.subject),
                plain(&item.description)
            )
        };
        truncate_list(items.map(line).collect())
    };
    let erased = erasure.erased.iter().map(|value| {
        let entry = &value.recorded.entry;
        let name = display_name(&entry.subject);
        let what = plain(&value.description);
        let seq = entry.seq;
        format!("{name}: {what}, erased in entry {seq}")
    });

    let details = vec![
        ("Not searched", describe_gaps(&erasure.not_covered)),
        (
            "Kept under a legal hold",
            remaining(RemainingReason::LegalHold),
        ),
        (
            "Candidates that await your review",
            remaining(RemainingReason::Unattributed),
        ),
        (
            "Kept because other records need them",
            remaining(RemainingReason::SharedPiece),
        ),
        (
            "Files that may still have them",
            remaining(RemainingReason::Exported),
        ),
        ("Erased", truncate_list(erased.collect())),
        (
            "Kept for other people",
            remaining(RemainingReason::OtherPerson),
        ),
        (
            "What stays",
            [
                describe_permanent_data(client),
                remaining(RemainingReason::Permanent),
            ]
            .concat(),
        ),
    ];

    Outcome {
        details,
        ..Outcome::new(status, text.join(" "))
    }
}

/// Lists what no erasure removes.
fn describe_permanent_data(client: &Client) -> Vec<String> {
    let pseudonym = if client.key_ring().is_some() {
        "They keep the person's pseudonym. Only holders of the tenant key can link it to the \
         person, unless it was recorded before the tenant had a key."
    } else {
        "They keep the person's pseudonym. This tenant has no key, so anyone who can read the \
         ledger can test likely names against it."
    };

    [
        "Ledger entries stay unless their case expires, with fields such as the case ID, the \
         model and the result.",
        pseudonym,
        "The erasure itself is permanent, with its reason and your name.",
        "Earlier backups and downloaded reports keep their copies. Expire them separately.",
    ]
    .map(str::to_owned)
    .into()
}

fn describe_gaps(gaps: &[Gap]) -> Vec<String> {
    gaps.iter().map(|gap| plain(&gap.to_string())).collect()
}

fn truncate_list(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > LISTED_MAX {
        let more = lines.split_off(LISTED_MAX).len();
        lines.push(format!("and {more} more"));
    }
    lines
}

fn display_name(subject: &Subject) -> String {
    match subject {
        Subject::Decision(id) if id.starts_with(PERSON_HOLD_PREFIX) => PERSON_HOLD.to_owned(),
        Subject::Decision(id) => id.clone(),
        Subject::Fingerprint(fingerprint) => format!("Cached answer {:.12}", fingerprint.to_hex()),
        other => other.to_string(),
    }
}

impl Preview {
    pub(super) async fn of_person(
        console: &Console,
        user: &User,
        person: &str,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            field: ("person", person.to_owned()),
            name: person.to_owned(),
            ..Self::load(console, user, ErasureTarget::Person(person)).await?
        })
    }

    async fn of_unfinished(
        console: &Console,
        user: &User,
        earlier: UnfinishedErasure,
    ) -> anyhow::Result<Self> {
        let preview = Self::load(console, user, earlier.target.borrowed()).await?;
        Ok(Self {
            field: ("request", earlier.seq.to_string()),
            name: earlier.describe_target(),
            reason: earlier.reason,
            ..preview
        })
    }

    async fn load(
        console: &Console,
        user: &User,
        target: ErasureTarget<'_>,
    ) -> anyhow::Result<Self> {
        let unreviewed = CandidateReview::default();
        let request = user.client.preview_erasure(target, &unreviewed);
        let mut response = tokio::time::timeout(PREVIEW_TIMEOUT, request)
            .await
            .context("This identifier has too many cases for a preview")??;
        Gap::ensure_no_missing_key(&response.not_covered)?;

        // The rules can also come from the console's file, and a dropped one still binds for a while.
        if let Ok(rules) = Rules::in_force(&console.replica, &console.folder).await {
            let binding = rules.binding()?;
            let minimums = user.client.unexpired_minimums(&binding, &response.erasable);
            response.minimums = minimums.await?;
        }
        let rows = candidates::rows(&response.candidates, &user.client).await?;
        Self::new(response, rows, user)
    }

    fn new(
        preview: ErasurePreview,
        candidates: Vec<CandidateRow>,
        user: &User,
    ) -> anyhow::Result<Self> {
        let joint_notice = preview.joint_notice();
        let is_cached = |(subject, _): &&(Subject, _)| matches!(subject, Subject::Fingerprint(_));
        let cached_answers = preview.erasable.iter().filter(is_cached).count();
        let contents = preview.erasable.len() - cached_answers;

        let mut subjects = BTreeMap::<Subject, PreviewRow>::new();
        for (subject, _) in preview.erasable {
            subjects.entry(subject).or_default().erased += 1;
        }

        // Candidates have a table of their own.
        let remaining = preview.remaining.into_iter();
        for item in remaining.filter(|item| item.reason != RemainingReason::Unattributed) {
            let row = subjects.entry(item.subject).or_default();
            match item.reason {
                RemainingReason::LegalHold => row.hold = Some(item.description),
                RemainingReason::Permanent
                    if let Some((_, fields)) = item.description.split_once("their fields: ") =>
                {
                    row.fields = Some(fields.to_owned());
                }
                _ => row.stays.push(item.description),
            }
        }

        let mut rows = Vec::new();
        for (subject, row) in subjects {
            let url = match &subject {
                Subject::Fingerprint(fingerprint) => {
                    format!("/cached-answers/{}", fingerprint.to_hex())
                }
                Subject::Decision(id) => {
                    format!("/case?id={}", askama::filters::urlencode_strict(id)?)
                }
                other => {
                    let id = askama::filters::urlencode_strict(other.to_string())?;
                    format!("/case?id={id}")
                }
            };
            let name = display_name(&subject);
            rows.push(PreviewRow { name, url, ..row });
        }

        // Held cases go first, so that the truncation does not hide them.
        rows.sort_by_key(|row| row.hold.is_none());
        let held = rows
            .iter()
            .filter(|row| row.hold.is_some() && row.name != PERSON_HOLD)
            .count();
        let subjects = rows.len();
        rows.truncate(LISTED_MAX);

        Ok(Self {
            field: Default::default(),
            name: String::new(),
            reason: DEFAULT_REASON.to_owned(),
            guard: HiddenFields::new(user),
            permanent: describe_permanent_data(&user.client),
            rows,
            subjects,
            contents,
            cached_answers,
            held,
            candidates,
            candidate_count: preview.candidates.len(),
            not_covered: describe_gaps(&preview.not_covered),
            minimums: preview.minimums,
            joint_notice,
        })
    }
}
