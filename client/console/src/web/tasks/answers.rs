//! Finds cached outputs, shows the words and the recipients of one, and revokes it.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_client::internal::{
    Answers, ClientExt as _, PersonIdsExt as _, output_of, recipient_rows,
};
use candor_client::{ChangeOptions, Client, Delivery, Moment, PastOutcome, PersonIds, Search};
use candor_ledger::entry::{Body, Entry, Model, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::internal::{is_export, name_problem, revocation};
use candor_records::import::file::spreadsheet;
use candor_records::transcript::{Content, role};
use candor_runtime::now;
use futures::future::try_join_all;
use serde::Deserialize;

use super::{count, escape_text, format_thousands, time};
use crate::reports::table::{Cell, DISPLAYED_MAX, Table};
use crate::sql::Tables;
use crate::web::access::session::User;
use crate::web::access::submission::{HiddenFields, Outcome, OutcomeParams, Submission};
use crate::web::monitoring::queries::file;
use crate::web::page::error::{PageError, describe_error, render};
use crate::web::page::form::{Fields, invalid};
use crate::web::page::frame::Frame;
use crate::web::page::status::Status;
use crate::web::page::unit::{display_name, format_time};
use crate::web::{Action, Shared};

/// What the attempts of one lookup have in common: the caller and the request ID.
const LOOKUP: &str = r#"concat(actor, substr(line, strpos(line, '"request_id":'), 50))"#;

/// The digest in a write, a hit or a revocation.
const OUTPUT: &str = r#"substr(line, strpos(line, '"output_hash":"sha3-256:') + 24, 64)"#;

/// The number of answers in a list, and of events in a history.
const LISTED_MAX: usize = 25;

const QUERY_BYTES_MAX: usize = 500;

/// A shorter prefix of a fingerprint would match by chance.
const FINGERPRINT_DIGITS_MIN: usize = 8;

/// The reasons for a revocation. There is no free text, because a reason is permanent.
const REASONS: [(&str, &str); 5] = [
    ("incorrect", "The answer is incorrect"),
    ("outdated", "It is out of date"),
    ("harmful", "It is harmful or against policy"),
    ("personal-data", "It discloses personal data"),
    ("other", "Another reason"),
];

/// The operations that change an answer's state.
const CHANGES: &str =
    "('cache.write', 'cache.revoke', 'cache.reinstate', 'cache.supersede', 'cache.expire')";

/// The page itself lists the recipients of an answer with up to this many hits.
const HITS_LISTED_MAX: u64 = 1_000;

#[derive(Template)]
#[template(path = "tasks/answers.html")]
pub(super) struct CachedAnswers {
    query: String,
    outputs: Vec<CachedOutput>,
    has_more: bool,
    error: Option<String>,
    /// The session's token, for the form that searches the contents.
    token: String,
}

#[derive(Template)]
#[template(path = "tasks/answer.html")]
struct AnswerPage {
    outcome: Option<Outcome>,
    answer: CachedOutput,
    /// What it says, or why that cannot be shown.
    words: Result<String, String>,
    /// Whether the address names a call that got none of the cached outputs.
    is_of_other_call: bool,
    /// The request's other outputs, newest first.
    others: Vec<CachedOutput>,
    /// `None` if there are too many to list.
    served: Option<Table>,
    /// Why that list may lack calls.
    warning: Option<String>,
    history: Vec<AnswerEvent>,
    guard: HiddenFields,
    as_of: String,
}

/// One of a fingerprint's outputs, as its latest write has it.
struct CachedOutput {
    fingerprint: String,
    write_seq: Seq,
    version: u64,
    output: String,
    model: Model,
    case: Option<String>,
    stored: String,
    stored_by: String,
    expires: String,
    hits: u64,
    last_hit: String,
    state: &'static str,
    is_erased: bool,
}

/// The use of a cached answer, according to the replica.
struct Usage {
    hits: u64,
    last_hit: Option<String>,
    /// The state that a later entry gave it, if any did.
    changed_state: Option<&'static str>,
}

/// SQL conditions for the results to examine, and for those of their outputs to list.
struct Wanted {
    results: String,
    outputs: String,
}

struct AnswerEvent {
    seq: Seq,
    time: String,
    what: &'static str,
    actor: String,
    reason: String,
}

#[derive(Deserialize)]
pub(super) struct AnswerParams {
    #[serde(default)]
    pub(super) q: String,
    format: Option<String>,
    /// A write, a hit or a call, for the output that it is about. Default: the latest output.
    entry: Option<u64>,
}

impl Wanted {
    fn all_outputs(results: String) -> Self {
        Self {
            results,
            outputs: "TRUE".to_owned(),
        }
    }
}

impl CachedAnswers {
    /// Lists the answers that a search finds, or the newest if it is empty. That needs the cluster,
    /// and the rest of the page does not, so a failure stays in this section.
    pub(super) async fn find(tables: &Tables, user: &User, query: &str) -> Self {
        let client = &user.client;
        let lookup = async {
            let wanted = match query {
                "" => Wanted::all_outputs("TRUE".to_owned()),
                query => search(client, query).await?,
            };
            CachedOutput::find(tables, client, &wanted).await
        };
        let (mut outputs, error) = match lookup.await {
            Ok(outputs) => (outputs, None),
            Err(error) => (Vec::new(), Some(describe_error(&error))),
        };

        let has_more = outputs.len() > LISTED_MAX;
        outputs.truncate(LISTED_MAX);
        Self {
            query: query.to_owned(),
            outputs,
            has_more,
            error,
            token: user.form_token.clone(),
        }
    }
}

pub(super) async fn page(
    State(console): Shared,
    user: User,
    Path(fingerprint): Path<String>,
    Query(done): Query<OutcomeParams>,
    Query(params): Query<AnswerParams>,
) -> Result<Response, PageError> {
    let not_found = || {
        let error = "No cached answer has this fingerprint.".to_owned();
        PageError::Status(StatusCode::NOT_FOUND, error)
    };
    let fingerprint = Fingerprint::parse(&fingerprint).map_err(|_| not_found())?;

    let view = console.view().await?;
    let client = &user.client;
    let tables = &view.tables;

    let mut output = None;
    if let Some(seq) = params.entry {
        let entry = client.entry(Seq(seq)).await?.entry;
        let named = output_of(client, &entry).await?;
        (_, output) = named
            .filter(|(result, _)| *result == fingerprint)
            .ok_or_else(not_found)?;
    }
    let is_of_other_call = params.entry.is_some() && output.is_none();

    let all = Wanted::all_outputs(format!("subject = '{fingerprint}'"));
    let (mut others, history) = tokio::try_join!(
        CachedOutput::find(tables, client, &all),
        history(tables, client, &all.results),
    )?;
    let answer = match output {
        Some(output) => {
            let outputs = format!("output = '{}'", hex::encode(output));
            CachedOutput::find(tables, client, &Wanted { outputs, ..all })
                .await?
                .pop()
        }
        None => (!others.is_empty()).then(|| others.remove(0)),
    };
    let answer = answer.ok_or_else(not_found)?;
    others.retain(|other| other.output != answer.output);
    let output = hex::FromHex::from_hex(&answer.output)?;

    if params.format.is_some() {
        // Without an entry, the download lists all outputs.
        let only = params.entry.map(|_| output);
        let answers = Answers::read(client, fingerprint).await?;
        return Ok(download(answers, only, &answer));
    }

    let hits = others.iter().chain([&answer]).map(|output| output.hits);
    let mut served = None;
    let mut warning = None;
    if hits.sum::<u64>() <= HITS_LISTED_MAX {
        let deliveries = match Answers::read(client, fingerprint).await {
            Ok(answers) => {
                warning = answers.warning(output);
                answers.recipients_of(output)
            }
            // It is `result-only`.
            Err(candor_client::Error::Field(_)) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        served = Some(recipients_table(&deliveries, &answer));
    }

    let page = AnswerPage {
        outcome: done.outcome(&console, &user),
        words: read_words(client, fingerprint, &answer).await,
        is_of_other_call,
        answer,
        others,
        served,
        warning,
        history,
        guard: HiddenFields::new(&user),
        as_of: view.snapshot.as_of(),
    };
    Ok(render(&page)?.into_response())
}

/// Returns the recipients of one output, or of all, as a CSV file.
fn download(answers: Answers, only: Option<[u8; 32]>, answer: &CachedOutput) -> Response {
    let deliveries = match only {
        Some(output) => answers.recipients_of(output),
        None => answers.deliveries,
    };
    let (heading, rows) = recipient_rows(&deliveries);

    let name = format!("served-{}.csv", answer.short());
    file(
        spreadsheet::write(heading, rows),
        "text/csv; charset=utf-8",
        &name,
    )
}

/// Returns what an output says, or why that cannot be shown.
async fn read_words(
    client: &Client,
    fingerprint: Fingerprint,
    answer: &CachedOutput,
) -> Result<String, String> {
    if answer.is_erased {
        return Err("The output is erased.".to_owned());
    }

    let lookup = client
        .get_as_of(fingerprint, Moment::After(answer.write_seq))
        .await;
    let lookup = lookup.map_err(|error| {
        format!(
            "The output cannot be read. {}",
            describe_error(&error.into())
        )
    })?;
    let PastOutcome::Value(value) = lookup.outcome() else {
        return Err("The output is no longer stored.".to_owned());
    };

    let text = Content::new(role::ANSWER, &value.media_type, &value.bytes).answer_text();
    let lines = text.lines().map(|line| escaped(line).to_string());
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

fn recipients_table(deliveries: &[Delivery], answer: &CachedOutput) -> Table {
    let to_row = |delivery: &Delivery| {
        vec![
            Cell {
                is_time: true,
                ..Cell::text(&format_time(delivery.time))
            },
            Cell::text(&delivery.persons.describe()),
            Cell::text(&delivery.actor),
            Cell::text(delivery.caller.as_deref().unwrap_or_default()),
            Cell {
                case: delivery.case.clone(),
                ..Cell::text(delivery.case.as_deref().unwrap_or_default())
            },
            Cell::text(delivery.kind.as_str()),
            Cell::number(
                delivery
                    .version
                    .map(|version| version.to_string())
                    .unwrap_or_default(),
            ),
            Cell::number(delivery.entry.to_string()),
        ]
    };

    let heading = [
        "time",
        "person",
        "served to",
        "caller",
        "decision",
        "match",
        "version",
        "entry",
    ];
    let newest = deliveries.iter().rev().take(DISPLAYED_MAX);
    Table {
        title: "Who received this answer".to_owned(),
        heading: heading.map(str::to_owned).into(),
        rows: newest.map(to_row).collect(),
        count: deliveries.len(),
        csv_url: Some(format!("{}&format=excel", answer.url())),
        scope: None,
        empty: "Only the call that computed it: this result is never served.".to_owned(),
        controls: None,
    }
}

pub(super) async fn revoke(
    State(console): Shared,
    submission: Submission,
) -> Result<Redirect, PageError> {
    let form = &submission.fields;
    let client = submission.user.client.clone();
    let fingerprint = Fingerprint::parse(form.get("fingerprint"))?;

    // The output that the user saw, and not one that has replaced it since.
    let output: [u8; 32] = hex::FromHex::from_hex(form.get("output"))?;
    let reason = REASONS.iter().find(|(code, _)| *code == form.get("reason"));
    let (code, _) = reason.ok_or_else(|| invalid("reason", "Choose a reason."))?;
    let reason = match form.optional("ticket") {
        Some(_) => format!("{code} ({})", ticket(form, &client, fingerprint).await?),
        None => (*code).to_owned(),
    };

    let change = async move {
        let options = ChangeOptions::default();
        let revoked = client.revoke_answer(fingerprint, output, &reason, options);
        let revoked = match revoked.await {
            Err(error @ candor_client::Error::Refused { .. }) => bail!(
                "The answer was not revoked, because its state has changed. Reload its page. \
                 The cause: {error}"
            ),
            revoked => revoked?,
        };

        let unknown_words = revoked.warning();
        let entry = revoked.requested.recorded.entry;
        let others = match revoked.related.len() {
            0 => String::new(),
            count => format!(" So are its copies under other fingerprints: {count}."),
        };
        let text = format!(
            "The answer is revoked, and will not be served again.{others} Recorded in entry {}, \
             by {}. Those who were served it are not notified.",
            entry.seq,
            Frame::current().person(&entry.actor)
        );
        Ok(match revoked.failure {
            None if let Some(warning) = unknown_words => {
                Outcome::new(Status::Attention, format!("{text} Note that {warning}."))
            }
            None => Outcome::new(Status::Ok, text),
            Some(error) => Outcome::new(
                Status::Attention,
                format!(
                    "{text} Copies under other fingerprints may still be served, until \
                     an operator repeats this revocation. The cause: {error}"
                ),
            ),
        })
    };
    let page = format!("/cached-answers/{}", fingerprint.to_hex());
    submission
        .once(&console, Action::RevokeAnswer, &page, change)
        .await
}

/// Returns the form's ticket, unless it names a recipient. It becomes permanent.
async fn ticket(
    form: &Fields,
    client: &Client,
    fingerprint: Fingerprint,
) -> anyhow::Result<String> {
    let ticket = form.word("ticket")?;
    let deliveries = match Answers::read(client, fingerprint).await {
        // It is `result-only`.
        Err(candor_client::Error::Field(_)) => return Ok(ticket),
        answers => answers?.deliveries,
    };
    for delivery in &deliveries {
        if let PersonIds::Known(persons) = &delivery.persons {
            for person in persons {
                form.word_without("ticket", person)?;
            }
        }
    }
    Ok(ticket)
}

/// Returns the outputs that a text may mean. The conditions contain only hex digits of that text.
async fn search(client: &Client, query: &str) -> anyhow::Result<Wanted> {
    ensure!(
        query.len() <= QUERY_BYTES_MAX,
        "The search is longer than {QUERY_BYTES_MAX} bytes."
    );

    let text = Some(query.to_owned());
    let mut searches = vec![Search {
        person: text.clone(),
        ..Search::default()
    }];
    if name_problem(query).is_none() {
        searches.extend([
            Search {
                decision: text.clone(),
                ..Search::default()
            },
            Search {
                trace_id: text,
                ..Search::default()
            },
        ]);
    }

    // The ID may be a session's, or a call's.
    if let Ok(subject) = candor_records::parse_subject(query) {
        for case in client.cases_of(&subject).await?.members() {
            searches.push(Search {
                decision: Some(case.id.clone()),
                ..Search::default()
            });
        }
    }

    let pages = try_join_all(searches.iter().map(|search| client.find_in_case(search))).await?;
    let entries = pages.iter().flat_map(|page| &page.entries);
    let named = try_join_all(entries.map(|item| output_of(client, &item.entry))).await?;
    let named: BTreeSet<_> = named.into_iter().flatten().collect();

    let mut results = vec!["''".to_owned()];
    let mut outputs = vec!["FALSE".to_owned()];
    for (fingerprint, output) in named {
        results.push(format!("'{fingerprint}'"));
        outputs.push(match output {
            Some(output) => format!(
                "(subject = '{fingerprint}' AND output = '{}')",
                hex::encode(output)
            ),
            None => format!("subject = '{fingerprint}'"),
        });
    }
    let mut results = format!("subject IN ({})", results.join(", "));

    let digits = query.rsplit(':').next().unwrap_or(query).to_lowercase();
    if digits.len() >= FINGERPRINT_DIGITS_MIN && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    {
        let has_prefix = format!("subject LIKE 'fingerprint:sha3-256:{digits}%'");
        results = format!("{results} OR {has_prefix}");
        outputs.push(has_prefix);
    }
    Ok(Wanted {
        results,
        outputs: outputs.join(" OR "),
    })
}

/// Reads entries from the nodes, which is quicker than scanning the replica's largest column.
async fn fetch_entries(client: &Client, seqs: Vec<u64>) -> anyhow::Result<Vec<Entry>> {
    let responses = try_join_all(seqs.into_iter().map(|seq| client.entry(Seq(seq)))).await?;
    Ok(responses
        .into_iter()
        .map(|recorded| recorded.entry)
        .collect())
}

/// Returns the newest events of the answer that the SQL `condition` selects.
async fn history(
    tables: &Tables,
    client: &Client,
    condition: &str,
) -> anyhow::Result<Vec<AnswerEvent>> {
    // Each view of an answer is a lookup, so only the line tells an export from those.
    let sql = format!(
        "SELECT seq, CASE WHEN op = 'cache.read_as_of' THEN line END FROM entries
         WHERE {condition} AND (op IN {CHANGES} OR op IN ('value.erase', 'cache.read_as_of'))
         ORDER BY seq DESC"
    );
    let mut seqs = Vec::new();
    let add = |[seq, lookup]: [Option<&str>; 2]| {
        let is_view = match lookup {
            Some(line) => !is_export(&Entry::parse(line.as_bytes())?),
            None => false,
        };
        if !is_view && seqs.len() < LISTED_MAX {
            seqs.push(count(seq)?);
        }
        Ok(())
    };
    tables.each_row(&sql, Vec::new(), add).await?;

    let event = |entry: Entry| {
        let (what, reason) = match &entry.body {
            Body::Write(_) => ("Stored", None),
            Body::Revoke(body) => ("Revoked", Some(body.reason.as_str())),
            Body::Reinstate(body) => ("Reinstated", Some(body.reason.as_str())),
            Body::Erase(body) => ("Erased", Some(body.reason.as_str())),
            Body::Supersede(_) if entry.is_refresh() => ("Replaced by a refresh", None),
            Body::Supersede(_) => ("Superseded", None),
            Body::Expire(_) => ("Expired", None),
            _ => ("Exported as evidence", None),
        };
        AnswerEvent {
            seq: entry.seq,
            time: format_time(entry.time),
            what,
            reason: escape_text(reason),
            actor: entry.actor,
        }
    };
    Ok(fetch_entries(client, seqs)
        .await?
        .into_iter()
        .map(event)
        .collect())
}

impl CachedOutput {
    /// Returns the newest of the wanted outputs: one more than a list shows.
    async fn find(tables: &Tables, client: &Client, wanted: &Wanted) -> anyhow::Result<Vec<Self>> {
        let Wanted { results, outputs } = wanted;
        let sql = format!(
            "WITH events AS (
               SELECT subject, {OUTPUT} AS output, op, seq, time, {LOOKUP} AS lookup
               FROM entries WHERE ({results}) AND (op IN {CHANGES} OR op = 'cache.read_hit')
             ), outputs AS (
               SELECT subject, output, MAX(CASE WHEN op = 'cache.write' THEN seq END) AS written,
                 COUNT(DISTINCT CASE WHEN op = 'cache.read_hit' THEN lookup END) AS hits,
                 MAX(CASE WHEN op = 'cache.read_hit' THEN time END) AS last_hit,
                 MAX(CASE WHEN op = 'cache.revoke' THEN seq END) AS revoked,
                 MAX(CASE WHEN op IN ('cache.write', 'cache.reinstate') THEN seq END) AS started,
                 MAX(CASE WHEN op = 'cache.supersede' THEN seq END) AS ended
               FROM events GROUP BY subject, output
             )
             SELECT written, hits, last_hit, revoked, started, latest, superseded FROM (
               SELECT *, MAX(started) OVER (PARTITION BY subject) AS latest,
                 MAX(ended) OVER (PARTITION BY subject) AS superseded
               FROM outputs
             ) AS compared
             WHERE written IS NOT NULL AND ({outputs}) ORDER BY written DESC LIMIT {}",
            LISTED_MAX + 1
        );

        let mut seqs = Vec::new();
        let mut rows = Vec::new();
        let add = |row: [Option<&str>; 7]| {
            let [
                written,
                hits,
                last_hit,
                revoked,
                started,
                latest,
                superseded,
            ] = row;
            let written = count(written)?;
            let started = count(started)?;
            let change = if count(revoked)? > started {
                Some("Revoked")
            } else if count(latest)? > started {
                Some("Replaced")
            } else if count(superseded)? > written {
                Some("Superseded")
            } else {
                None
            };
            seqs.push(written);

            let last_hit = last_hit.map(|text| time(Some(text)).map(format_time));
            rows.push(Usage {
                hits: count(hits)?,
                last_hit: last_hit.transpose()?,
                changed_state: change,
            });
            Ok(())
        };
        tables.each_row(&sql, Vec::new(), add).await?;

        let mut answers = Vec::new();
        for (entry, usage) in fetch_entries(client, seqs).await?.iter().zip(rows) {
            let answer =
                Self::from_entry(entry).context("an entry that is listed as a write is none")?;
            answers.push(Self {
                hits: usage.hits,
                last_hit: usage.last_hit.unwrap_or_default(),
                state: usage.changed_state.unwrap_or(answer.state),
                ..answer
            });
        }

        Self::apply_bars(tables, &mut answers).await?;
        Self::apply_shared_changes(tables, &mut answers).await?;
        Ok(answers)
    }

    fn from_entry(entry: &Entry) -> Option<Self> {
        let (Subject::Fingerprint(fingerprint), Body::Write(write)) = (&entry.subject, &entry.body)
        else {
            return None;
        };

        let fields = write.fields.fields();
        let field = |names: &[&str]| {
            let found = fields.iter().find(|(name, _)| names.contains(name));
            escape_text(found.map(|(_, value)| *value))
        };

        let expires = entry.time.plus_millis(write.ttl_ms);
        Some(Self {
            fingerprint: fingerprint.to_hex(),
            write_seq: entry.seq,
            version: write.version,
            output: hex::encode(write.output_hash),
            model: Model {
                name: field(&["model_name", "computation_type"]),
                version: field(&["model_version"]),
            },
            case: write.told.decision.clone(),
            stored: format_time(entry.time),
            stored_by: entry.actor.clone(),
            expires: format_time(expires),
            hits: 0,
            last_hit: String::new(),
            state: if expires > now() { "Active" } else { "Expired" },
            is_erased: false,
        })
    }

    /// Marks the outputs that were revoked when they were no longer served, which only a record says.
    async fn apply_bars(tables: &Tables, answers: &mut [Self]) -> anyhow::Result<()> {
        let sql = format!(
            "SELECT subject, field(line, 'action'), field(line, 'stored_in') FROM entries
             WHERE kind = '{}' ORDER BY seq",
            revocation::KIND
        );
        let mut barred = BTreeMap::<String, Vec<Seq>>::new();
        let add = |[answer, action, write]: [Option<&str>; 3]| {
            let writes = barred
                .entry(answer.unwrap_or_default().to_owned())
                .or_default();
            if action == Some(revocation::REINSTATE) {
                writes.clear();
            } else {
                writes.push(Seq(count(write)?));
            }
            Ok(())
        };
        tables.each_row(&sql, Vec::new(), add).await?;

        let barred: BTreeSet<_> = barred.into_values().flatten().collect();
        for answer in answers {
            if barred.contains(&answer.write_seq) {
                answer.state = "Revoked";
            }
        }
        Ok(())
    }

    /// Applies the entries about other subjects: an erasure of the same bytes, and a superseded
    /// model.
    async fn apply_shared_changes(tables: &Tables, answers: &mut [Self]) -> anyhow::Result<()> {
        if answers.is_empty() {
            return Ok(());
        }

        let outputs: Vec<_> = answers
            .iter()
            .map(|answer| format!("'{}'", answer.output))
            .collect();
        let sql = format!(
            "SELECT seq, subject, content FROM entries
             WHERE op = 'model.supersede' OR (op = 'value.erase' AND content IN ({}))",
            outputs.join(", ")
        );

        let apply = |[seq, subject, erased]: [Option<&str>; 3]| {
            let seq = Seq(count(seq)?);
            for answer in &mut *answers {
                let model = Subject::Model(answer.model.clone()).to_string();
                // A model with an earlier entry was reinstated before the write.
                let has_ended = subject == Some(&model) && seq > answer.write_seq;
                if erased == Some(&answer.output) {
                    answer.is_erased = true;
                    if answer.is_revocable() {
                        answer.state = "Erased";
                    }
                } else if erased.is_none()
                    && has_ended
                    && ["Active", "Expired"].contains(&answer.state)
                {
                    answer.state = "Superseded";
                }
            }
            Ok(())
        };
        tables.each_row(&sql, Vec::new(), apply).await
    }

    /// An answer that is no longer served may still be in use, and could be stored again.
    fn is_revocable(&self) -> bool {
        self.state != "Revoked"
    }

    fn class(&self) -> &'static str {
        match self.state {
            "Active" => "ok",
            "Revoked" => "bad",
            _ => "neutral",
        }
    }

    fn url(&self) -> String {
        format!(
            "/cached-answers/{}?entry={}",
            self.fingerprint, self.write_seq
        )
    }

    /// Returns the first digits of the fingerprint.
    fn short(&self) -> String {
        format!("{:.12}", self.fingerprint)
    }
}
