//! Finds cached answers, lists who was served one, and revokes it.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};
use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_client::{ChangeOptions, Client, Search};
use candor_ledger::entry::{Body, Entry, Model, Subject};
use candor_ledger::fingerprint::{Fingerprint, name_problem};
use candor_ledger::ids::Seq;
use candor_records::schema::field;
use candor_records::view::Record;
use candor_runtime::now;
use futures::future::try_join_all;
use serde::Deserialize;

use super::{count, escape_text, format_thousands, time};
use crate::reports::table::{COUNTED_MAX, Table};
use crate::sql::Tables;
use crate::sql::output::csv;
use crate::web::Shared;
use crate::web::error::{PageError, describe_error, render};
use crate::web::form::invalid;
use crate::web::frame::Frame;
use crate::web::queries::{file, spreadsheet};
use crate::web::session::User;
use crate::web::status::Status;
use crate::web::submission::{HiddenFields, Outcome, OutcomeParams, Submission};
use crate::web::unit::{display_name, format_time};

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

/// Joins each hit with the call that it served, if a gateway recorded one.
const SERVED_SQL: &str = "
    SELECT h.time, h.actor AS served_to, c.caller, c.decision, substr(c.person, strpos(c.person, ':') + 1, 12) AS pseudonym,
      c.served_from AS match, h.seq AS entry, h.stored_in
    FROM (
      SELECT seq, time, op, actor, MAX(CASE WHEN op = 'cache.write' THEN seq END) OVER (ORDER BY seq) AS stored_in
      FROM entries WHERE subject = $subject AND op IN ('cache.write', 'cache.read_hit')
    ) AS h
    LEFT JOIN (
      SELECT field(line, 'read_seq') AS read_seq, field(line, 'gateway_caller') AS caller, actor, decision, person, served_from
      FROM calls WHERE served_from IN ('exact', 'semantic') AND line LIKE $pattern
    ) AS c ON c.read_seq = CAST(h.seq AS VARCHAR) AND c.actor = h.actor
    WHERE h.op = 'cache.read_hit' ORDER BY h.seq DESC";

#[derive(Template)]
#[template(path = "tasks/answers.html")]
pub(super) struct CachedAnswers {
    query: String,
    outputs: Vec<CachedOutput>,
    has_more: bool,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "tasks/answer.html")]
struct AnswerPage {
    outcome: Option<Outcome>,
    answer: CachedOutput,
    served: Table,
    history: Vec<AnswerEvent>,
    guard: HiddenFields,
    as_of: String,
}

/// A fingerprint's latest output.
struct CachedOutput {
    fingerprint: String,
    output: String,
    model: Model,
    case: Option<String>,
    stored: String,
    stored_by: String,
    expires: String,
    hits: u64,
    last_hit: String,
    state: &'static str,
}

/// The use of a cached answer, according to the replica.
struct Usage {
    hits: u64,
    last_hit: Option<String>,
    /// The state that a later entry gave it, if any did.
    changed_state: Option<&'static str>,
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
}

impl CachedAnswers {
    /// Lists the answers that a search finds, or the newest if it is empty. That needs the cluster,
    /// and the rest of the page does not, so a failure stays in this section.
    pub(super) async fn find(tables: &Tables, client: &Client, query: &str) -> Self {
        let lookup = async {
            let condition = match query {
                "" => "TRUE".to_owned(),
                query => search_condition(client, query).await?,
            };
            CachedOutput::find(tables, client, &condition).await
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
    let hex = fingerprint.to_hex();
    let sql_params = vec![
        ("subject".to_owned(), fingerprint.to_string()),
        ("pattern".to_owned(), format!("%{hex}%")),
    ];

    if let Some(format) = params.format {
        let served = tables.query(SERVED_SQL, sql_params, None).await?;
        let name = format!("served-{hex:.12}");
        if format == "excel" {
            return Ok(spreadsheet(&served, &name)?);
        }
        let name = format!("{name}.csv");
        return Ok(file(csv(&served)?, "text/csv; charset=utf-8", &name));
    }

    let condition = format!("subject = '{fingerprint}'");
    let (mut answers, history, served) = tokio::try_join!(
        CachedOutput::find(tables, client, &condition),
        history(tables, client, &condition),
        tables.query(SERVED_SQL, sql_params, Some(COUNTED_MAX)),
    )?;
    let mut served =
        Table::from_batches("Who was served this answer", &served)?.in_zone(&Frame::current().zone);
    served.csv_url = Some(format!("/cached-answers/{hex}?format=excel"));

    let page = AnswerPage {
        outcome: done.outcome(&console, &user),
        answer: answers.pop().ok_or_else(not_found)?,
        served,
        history,
        guard: HiddenFields::new(&user),
        as_of: view.snapshot.as_of(),
    };
    Ok(render(&page)?.into_response())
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
        Some(_) => format!("{code} ({})", form.word("ticket")?),
        None => (*code).to_owned(),
    };

    let change = async move {
        let options = ChangeOptions::default();
        let revoked = client.revoke(fingerprint, output, &reason, options).await;
        let entry = match revoked {
            Err(error @ candor_client::Error::Refused { .. }) => bail!(
                "The answer was not revoked, because its state has changed. Reload its page. \
                 The cause: {error}"
            ),
            revoked => revoked?.recorded.entry,
        };

        let seq = entry.seq;
        let actor = entry.actor;
        let text = format!(
            "The answer is revoked, and will not be served again. Recorded in entry {seq}, by \
             {actor}. Those who were served it are not notified."
        );
        Ok(Outcome::new(Status::Ok, text))
    };
    let page = format!("/cached-answers/{}", fingerprint.to_hex());
    submission.once(&console, &page, change).await
}

/// Returns an SQL condition for the answers that a text may mean. It contains only hex digits of
/// that text.
async fn search_condition(client: &Client, query: &str) -> anyhow::Result<String> {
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

    let pages = try_join_all(searches.iter().map(|search| client.find_records(search))).await?;
    let fingerprints: BTreeSet<_> = pages
        .iter()
        .flat_map(|page| &page.entries)
        .filter_map(|item| entry_fingerprint(&item.entry))
        .collect();
    let subjects: Vec<_> = fingerprints
        .iter()
        .map(|fingerprint| format!("'{fingerprint}'"))
        .collect();
    let mut conditions = vec!["FALSE".to_owned()];
    if !subjects.is_empty() {
        conditions.push(format!("subject IN ({})", subjects.join(", ")));
    }

    let digits = query.rsplit(':').next().unwrap_or(query).to_lowercase();
    if digits.len() >= FINGERPRINT_DIGITS_MIN && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    {
        conditions.push(format!("subject LIKE 'fingerprint:sha3-256:{digits}%'"));
    }
    Ok(conditions.join(" OR "))
}

fn entry_fingerprint(entry: &Entry) -> Option<Fingerprint> {
    match &entry.subject {
        Subject::Fingerprint(fingerprint) => Some(*fingerprint),
        _ => Fingerprint::parse(Record::of(entry)?.get(field::FINGERPRINT)?).ok(),
    }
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
    let sql = format!(
        "SELECT seq FROM entries WHERE {condition} AND (op IN {CHANGES} OR op IN ('value.erase', 'cache.read_as_of'))
         ORDER BY seq DESC LIMIT {LISTED_MAX}"
    );
    let mut seqs = Vec::new();
    let add = |[seq]: [Option<&str>; 1]| {
        seqs.push(count(seq)?);
        Ok(())
    };
    tables.each_row(&sql, Vec::new(), add).await?;

    let event = |entry: Entry| {
        let (what, reason) = match &entry.body {
            Body::Write(_) => ("Stored", None),
            Body::Revoke(body) => ("Revoked", Some(body.reason.as_str())),
            Body::Reinstate(body) => ("Reinstated", Some(body.reason.as_str())),
            Body::Erase(body) => ("Erased", Some(body.reason.as_str())),
            Body::Supersede(_) => ("Superseded", None),
            Body::Expire(_) => ("Expired", None),
            // The only other operation that the query selects is `cache.read_as_of`.
            _ => ("Looked up by an auditor", None),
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
    /// Returns the newest answers that meet a condition: one more than a list shows.
    async fn find(tables: &Tables, client: &Client, condition: &str) -> anyhow::Result<Vec<Self>> {
        let sql = format!(
            "SELECT MAX(CASE WHEN op = 'cache.write' THEN seq END) AS written,
               COUNT(CASE WHEN op = 'cache.read_hit' THEN 1 END) AS hits,
               MAX(CASE WHEN op = 'cache.read_hit' THEN time END) AS last_hit,
               MAX(CASE WHEN op = 'cache.revoke' THEN seq END) AS revoked,
               MAX(CASE WHEN op = 'cache.reinstate' THEN seq END) AS reinstated,
               MAX(CASE WHEN op = 'cache.supersede' THEN seq END) AS superseded
             FROM entries WHERE ({condition}) AND (op IN {CHANGES} OR op = 'cache.read_hit')
             GROUP BY subject HAVING written IS NOT NULL ORDER BY written DESC LIMIT {}",
            LISTED_MAX + 1
        );

        let mut seqs = Vec::new();
        let mut rows = Vec::new();
        let add = |row: [Option<&str>; 6]| {
            let [written, hits, last_hit, revoked, reinstated, superseded] = row;
            let written = count(written)?;
            let revoked = count(revoked)?;
            let change = if revoked > written.max(count(reinstated)?) {
                Some("Revoked")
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
        })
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
            "SELECT subject, content FROM entries
             WHERE op = 'model.supersede' OR (op = 'value.erase' AND content IN ({}))",
            outputs.join(", ")
        );

        let apply = |[subject, erased]: [Option<&str>; 2]| {
            for answer in &mut *answers {
                let model = Subject::Model(answer.model.clone()).to_string();
                if erased == Some(&answer.output) {
                    answer.state = "Erased";
                } else if erased.is_none() && subject == Some(&model) && answer.is_revocable() {
                    answer.state = "Superseded";
                }
            }
            Ok(())
        };
        tables.each_row(&sql, Vec::new(), apply).await
    }

    /// An expired answer may still be in use, and could be stored again.
    fn is_revocable(&self) -> bool {
        ["Active", "Expired"].contains(&self.state)
    }

    fn class(&self) -> &'static str {
        match self.state {
            "Active" => "ok",
            "Revoked" => "bad",
            _ => "neutral",
        }
    }

    /// Returns the first digits of the fingerprint.
    fn short(&self) -> String {
        format!("{:.12}", self.fingerprint)
    }
}
