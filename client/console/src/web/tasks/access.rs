//! The page of a person: what is held, the answer to their request for access, a hold and an erasure.

use anyhow::ensure;
use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use axum::http::Method;
use axum::response::Redirect;
use candor_client::internal::{ClientExt as _, PersonScope, is_person_held, person_scope};
use candor_client::{ChangeOptions, Client, Gap, NewRecord, Search};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::time::Micros;
use candor_records::case::inventory::Inventory;
use candor_records::record::schema::{Field, RecordFields, RecordKind, Text, field};
use candor_records::record::view::Record;
use candor_runtime::now;
use tokio::task::block_in_place;

use super::candidates::{self, CandidateRow};
use super::erase::Preview;
use super::person_form::PersonForm;
use super::{count, escape_text, format_thousands, pluralize, time};
use crate::governance::Judge;
use crate::internal_records::{exclusion_sql, is_internal};
use crate::replica::Snapshot;
use crate::replica::expired_cases::ExpiredCases;
use crate::sql::Tables;
use crate::sql::persons::pseudonyms;
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, OutcomeParams, Submission};
use crate::web::cases::first_words;
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::form::invalid;
use crate::web::page::frame::Frame;
use crate::web::page::status::Status;
use crate::web::page::unit::{display_name, format_time};
use crate::web::page::view::View;
use crate::web::{Action, Shared};

/// The reason code of a record of kind `access` that answers a request.
const REASON: &str = "access-request";

/// The day on which a request was received.
const RECEIVED: Field<Text> = Field::new("received");

/// The number of cases and of answered requests that are listed.
const LISTED_MAX: usize = 100;

const ERASE: &str = "/erase/confirm";

const DAY_MILLIS: u64 = 86_400_000;

/// Leaves out what is only recorded about the person's cases: holds, and answers to their requests.
const CASES_SQL: &str = "
    SELECT r.decision, MIN(LEAST(r.occurred, r.time)) AS occurred, COUNT(*) AS records,
      COUNT(r.content) - COUNT(e.content) AS stored, COUNT(e.content) AS erased
    FROM entries AS r
    LEFT JOIN (SELECT DISTINCT content FROM entries WHERE op = 'value.erase') AS e ON e.content = r.content
    WHERE concerns(r.line, $person) AND r.decision IS NOT NULL AND NOT_INTERNAL
      AND COALESCE(kind, '') <> 'hold' AND NOT (COALESCE(kind, '') = 'access' AND COALESCE(reason_code, '') = $reason)
    GROUP BY r.decision ORDER BY 2 DESC";

#[derive(Template)]
#[template(path = "tasks/access.html")]
struct AccessPage {
    outcome: Option<Outcome>,
    person: String,
    held: Option<PersonData>,
    is_on_hold: bool,
    erasure: Option<Preview>,
    candidates: Vec<CandidateRow>,
    candidate_count: usize,
    gaps: Vec<Gap>,
    unnamed: Option<String>,
    answered: Vec<ClosedRequest>,
    today: String,
    guard: HiddenFields,
    as_of: String,
}

/// The data about one person.
#[derive(Default)]
struct PersonData {
    cases: Vec<Case>,
    case_count: u64,
    records: u64,
    stored: u64,
    erased: u64,
    cached_answers: u64,
    erased_answers: u64,
    /// Whether there is more than holds, and the answers to earlier requests.
    has_data: bool,
    /// Whether the cases come from a pruned replica.
    is_partial: bool,
    /// Whether any case of the tenant has expired.
    has_expired: bool,
}

struct Case {
    id: String,
    first_words: String,
    occurred: String,
    model: String,
    prediction: String,
    records: u64,
    contents: &'static str,
}

struct ClosedRequest {
    id: String,
    time: String,
    received: String,
    what: String,
    approver: String,
    actor: String,
}

pub(super) async fn page(
    State(console): Shared,
    user: User,
    method: Method,
    Query(done): Query<OutcomeParams>,
    Form(form): Form<PersonForm>,
) -> PageResult {
    let frame = Frame::current();
    let mut actions = [
        "/access-request/answered",
        "/access-request/hold",
        "/report",
        ERASE,
    ]
    .into_iter();
    let refused = actions.find(|action| frame.form(action).is_refused());
    let outcome = done.outcome(&console, &user);
    let remembered = outcome.as_ref().and_then(|outcome| outcome.person.clone());
    let person = remembered.unwrap_or_else(|| form.or_refused(refused.unwrap_or_default()));
    let person = Some(person.as_str()).filter(|person| !person.is_empty());
    let view = console.view().await?;

    let mut held = None;
    let mut is_on_hold = false;
    let mut erasure = None;
    let mut unnamed = None;
    let mut scope = PersonScope::default();
    if let Some(person) = person {
        scope = person_scope(
            &user.client,
            person,
            Frame::current().may(Action::ReadContents),
        )
        .await?;
        let mut data = PersonData::load(&view.tables, &user.client, person).await?;
        data.add_linked(&scope, &user.client).await?;
        block_in_place(|| data.add_results(&view.tables.snapshot))?;
        // Only a form can ask for a recorded read: another site cannot make a browser send one.
        if form.show == "words" && method == Method::POST {
            data.add_first_words(&view, &user.client).await?;
        }
        held = Some(data);

        is_on_hold = is_person_held(&user.client, person).await?;
        if form.show == "erasure" || refused == Some(ERASE) {
            erasure = Some(Box::pin(Preview::of_person(&console, &user, person)).await?);
        }
    } else {
        unnamed = candidates::unnamed_share(&view.tables).await?;
    }
    let PersonScope {
        candidates, gaps, ..
    } = scope;

    render(&AccessPage {
        candidates: candidates::rows(&candidates, &user.client).await?,
        candidate_count: candidates.len(),
        gaps,
        unnamed,
        outcome,
        person: person.unwrap_or_default().to_owned(),
        held,
        is_on_hold,
        erasure,
        answered: closed_requests(&user.client, person).await?,
        today: Frame::current().zone.day(now()),
        guard: HiddenFields::new(&user),
        as_of: view.snapshot.as_of(),
    })
}

/// Records the answer in a case of its own, which names the person by pseudonym.
pub(super) async fn close_request(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let record = access_record(&submission)?;
    let form = &submission.fields;
    let client = submission.user.client.clone();
    if form.get("what") == "nothing-held" {
        let held =
            PersonData::load(&console.view().await?.tables, &client, form.get("person")).await?;
        if held.has_data {
            let error = "Records name this person, so that answer is wrong. Nothing was changed.";
            return Err(invalid("what", error).into());
        }
    }

    let person = form.get("person").to_owned();
    let client = client.with_permanent_fields(&["received".to_owned()]);
    let change = async move {
        let entry = client.add_record(record, ChangeOptions::default()).await?;
        let seq = entry.seq();
        let actor = Frame::current().person(&entry.entry.actor);
        let text = format!("The answer is recorded in entry {seq}, by {actor}.");
        Ok(Outcome::new(Status::Ok, text).about(person))
    };
    submission
        .once(&console, Action::AnswerRequest, "/access-request", change)
        .await
}

fn access_record(submission: &Submission) -> anyhow::Result<NewRecord> {
    let form = &submission.fields;
    let person = form.get("person");
    let what = form.get("what");
    ensure!(!person.is_empty(), "Enter the person's identifier.");
    if !["report", "report-with-contents", "nothing-held", "refused"].contains(&what) {
        return Err(invalid("what", "Choose what the person was sent."));
    }

    let received = Micros::parse_typed(form.get("received"));
    let received = received.map_err(|_| invalid("received", "Enter a date such as 2026-05-14."))?;
    // The officer's day may be ahead of UTC.
    if received > now().plus_millis(DAY_MILLIS) {
        let message = "The request cannot have been received in the future.";
        return Err(invalid("received", message));
    }

    let fields = RecordFields::new(RecordKind::Access)
        .with(field::APPROVER, submission.user.actor.as_str())
        .with(field::PERSON, person)
        .with(field::READER, "data-subject")
        .with(field::REASON_CODE, REASON)
        .with(RECEIVED, day(received))
        .with(field::WHAT, what);
    let subject = Subject::Decision(format!("{REASON}-{:.12}", submission.key));
    let record = NewRecord::typed(subject, fields)?;
    Ok(match form.optional("note") {
        Some(note) => record.with("note", "text/plain; charset=utf-8", note),
        None => record,
    })
}

/// Lists the answered requests of one person, or of all.
async fn closed_requests(
    client: &Client,
    person: Option<&str>,
) -> anyhow::Result<Vec<ClosedRequest>> {
    let search = Search {
        kind: Some(RecordKind::Access.to_string()),
        person: person.map(str::to_owned),
        ..Search::default()
    };
    let entries = client.find_in_case(&search).await?.entries;

    let records = entries.iter().filter_map(|item| Record::of(&item.entry));
    let answers = records
        .filter(|record| record.get(field::REASON_CODE) == Some(REASON))
        .filter_map(|record| {
            let Subject::Decision(id) = &record.entry.subject else {
                return None;
            };

            Some(ClosedRequest {
                id: id.clone(),
                time: format_time(record.entry.time),
                received: escape_text(record.get(RECEIVED)),
                what: escape_text(record.get(field::WHAT)).replace('-', " "),
                approver: record
                    .get(field::APPROVER)
                    .map(display_name)
                    .unwrap_or_default(),
                actor: record.entry.actor.clone(),
            })
        });
    Ok(answers.take(LISTED_MAX).collect())
}

impl PersonData {
    async fn load(tables: &Tables, client: &Client, person: &str) -> anyhow::Result<Self> {
        let mut held = Self::default();
        let params = vec![
            ("person".to_owned(), pseudonyms(client, person).await?),
            ("reason".to_owned(), REASON.to_owned()),
        ];
        let sql = CASES_SQL.replace("NOT_INTERNAL", &exclusion_sql());
        tables
            .each_row(&sql, params, |row| held.add_row(row))
            .await?;

        let search = Search {
            person: Some(person.to_owned()),
            ..Search::default()
        };
        let results = client.find_in_case(&search).await?;
        let mut entries = results.entries.iter().map(|item| &item.entry);
        let has_written = entries.any(|entry| matches!(entry.body, Body::Write(_)));

        // The replica can lag behind the ledger, or be pruned.
        let mut records = results
            .entries
            .iter()
            .filter_map(|item| Record::of(&item.entry));
        held.is_partial = tables.is_pruned();
        held.has_expired = ExpiredCases::of(&tables.snapshot).sums().cases > 0;
        held.has_data |= has_written || results.next.is_some() || !records.all(is_paperwork);
        Ok(held)
    }

    /// Adds the cached answers, and the cases that only an ID ties to the person.
    async fn add_linked(&mut self, scope: &PersonScope, client: &Client) -> anyhow::Result<()> {
        (self.cached_answers, self.erased_answers) = scope.count_outputs(client).await?;

        for (case, entries) in &scope.linked {
            let Subject::Decision(id) = case else {
                continue;
            };
            let trail = client.auditlog(&case.to_string()).await?;
            let inventory = Inventory::new(trail.entries.iter().map(|event| &event.entry));
            let records: Vec<_> = entries.iter().filter_map(Record::of).collect();
            let with_contents = records
                .iter()
                .filter(|record| !record.body.content.is_empty());
            let (erased, stored): (Vec<&Record<'_>>, Vec<_>) =
                with_contents.partition(|record| inventory.readable(**record).is_empty());

            let occurred = records.iter().map(|record| record.occurred()).min();
            let counts = [records.len(), stored.len(), erased.len()]
                .map(|count| count.try_into().unwrap_or(u64::MAX));
            self.add_case(id, occurred.unwrap_or_default(), counts);
        }
        Ok(())
    }

    /// Adds a row of [`CASES_SQL`].
    fn add_row(&mut self, row: [Option<&str>; 5]) -> anyhow::Result<()> {
        let [id, occurred, records, stored, erased] = row;
        let records = count(records)?;
        self.has_data = true;

        self.add_case(
            id.unwrap_or_default(),
            time(occurred)?,
            [records, count(stored)?, count(erased)?],
        );
        Ok(())
    }

    fn add_case(&mut self, id: &str, occurred: Micros, [records, stored, erased]: [u64; 3]) {
        self.case_count += 1;
        self.records += records;
        self.stored += stored;
        self.erased += erased;

        if self.cases.len() < LISTED_MAX {
            self.cases.push(Case {
                id: id.to_owned(),
                occurred: format_time(occurred),
                first_words: String::new(),
                model: String::new(),
                prediction: String::new(),
                records,
                contents: match (stored, erased) {
                    (0, 0) => "None",
                    (0, _) => "Erased",
                    (_, 0) => "Stored",
                    _ => "Partly erased",
                },
            });
        }
    }

    /// Fills in the models and the ending of each listed case. Its reviews need not name the person.
    fn add_results(&mut self, snapshot: &Snapshot) -> anyhow::Result<()> {
        let ids = self.cases.iter().map(|row| row.id.clone()).collect();
        let judge = Judge::load(snapshot, snapshot.directory())?;
        judge.judge_each(snapshot, ids, |id, case, _| {
            let mut models: Vec<_> = case
                .models()
                .iter()
                .map(|(name, _)| display_name(name))
                .collect();
            models.dedup();
            if let Some(row) = self.cases.iter_mut().find(|row| row.id == id) {
                row.model = models.join(", ");
                row.prediction = escape_text(case.ending().as_deref());
            }
        })
    }

    async fn add_first_words(&mut self, view: &View, client: &Client) -> anyhow::Result<()> {
        let ids: Vec<_> = self.cases.iter().map(|case| case.id.as_str()).collect();
        let mut words = first_words::read(view, client, &ids).await?;
        for case in &mut self.cases {
            case.first_words = escape_text(words.remove(&case.id).as_deref());
        }
        Ok(())
    }

    /// Says how many cases the table omits.
    fn omitted(&self) -> Option<String> {
        let omitted = self
            .case_count
            .checked_sub(self.cases.len().try_into().ok()?)?;
        (omitted > 0).then(|| pluralize(omitted, "older case"))
    }
}

impl Case {
    fn has_contents(&self) -> bool {
        !["None", "Erased"].contains(&self.contents)
    }
}

/// Returns whether a record is about our handling of a person, and no data that is held about them.
fn is_paperwork(record: Record<'_>) -> bool {
    let is_answer =
        record.is_a(RecordKind::Access) && record.get(field::REASON_CODE) == Some(REASON);
    is_answer || record.is_a(RecordKind::Hold) || is_internal(record.entry)
}

fn day(time: Micros) -> String {
    format!("{:.10}", time.to_string())
}
