//! The search box. It is a `POST`, so that a person's name is in no URL, history or proxy log.

use askama::Template;
use axum::Form;
use axum::extract::State;
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_ledger::escape::escaped;
use serde::Deserialize;

use super::Shared;
use super::error::{PageError, PageResult, render};
use super::frame::{Frame, url};
use super::session::User;
use super::unit::{display_name, format_thousands};
use crate::sql::persons::pseudonyms;

const TEXT_BYTES_MAX: usize = 2_000;

/// A shorter prefix of a fingerprint would match by chance.
const FINGERPRINT_DIGITS_MIN: usize = 8;

/// Finds exact matches first, then the cases whose ID contains the text. `SHOWN` stands for a
/// condition.
const SQL: &str = "SELECT what, CASE what WHEN 'Trace' THEN trace_id
    WHEN 'Model' THEN model WHEN 'Subject' THEN subject ELSE decision END AS name, COUNT(*) AS entries
  FROM (
    SELECT decision, trace_id, model, subject, CASE
      WHEN decision IN ($text, as_stored($text)) OR (subject = $text AND decision IS NOT NULL) THEN 'Case'
      WHEN trace_id IN ($text, $lower) OR (span_id IN ($text, $lower) AND trace_id IS NOT NULL) THEN 'Trace'
      WHEN model IN ($text, as_stored($text)) THEN 'Model'
      WHEN subject = $text OR starts_with(subject, $fingerprint) THEN 'Subject'
      WHEN strpos(lower(decision), $lower) > 0 THEN 'Similar case' END AS what
    FROM entries WHERE SHOWN
  ) AS matched
  WHERE what IS NOT NULL GROUP BY 1, 2 ORDER BY what = 'Similar case', what, name LIMIT 25";

#[derive(Default, Template)]
#[template(path = "search.html")]
struct SearchPage {
    text: String,
    matches: Vec<Match>,
    /// The reason why persons could not be searched.
    error: Option<String>,
    as_of: String,
}

struct Match {
    what: String,
    name: String,
    entries: String,
    url: String,
}

#[derive(Deserialize)]
pub(super) struct SearchForm {
    q: String,
}

pub(super) async fn help(_: User) -> PageResult {
    render(&SearchPage::default())
}

/// Searches all time, and goes straight to the only exact match.
pub(super) async fn search(
    State(console): Shared,
    user: User,
    Form(form): Form<SearchForm>,
) -> Result<Response, PageError> {
    let text = form.q.trim();
    if text.len() > TEXT_BYTES_MAX {
        return Err(anyhow::anyhow!("the search text exceeds {TEXT_BYTES_MAX} bytes").into());
    }
    if text.is_empty() {
        return Ok(render(&SearchPage::default())?.into_response());
    }

    let view = console.view().await?;
    let seq = text
        .trim_start_matches("entry")
        .trim_start_matches([' ', '#'])
        .parse::<u64>()
        .ok()
        .filter(|seq| *seq < view.snapshot.checkpoint.size().0);
    let mut matches = Vec::from_iter(seq.map(|seq| Match::new("Entry", &seq.to_string(), "1")));

    let mut error = None;
    match pseudonyms(&user.client, text).await {
        Ok(candidates) => {
            let (recorded, records) = view.tables.recorded(&candidates).await?;
            if records > 0 {
                matches.push(Match::new("Person", &recorded, &records.to_string()));
            }
        }
        Err(cause) => error = Some(format!("{cause:#}")),
    }

    let params = [
        ("text", text.to_owned()),
        ("lower", text.to_lowercase()),
        ("fingerprint", fingerprint_subject(text)),
    ];
    let params = params.map(|(name, value)| (name.to_owned(), value));
    let add = |row: [Option<&str>; 3]| {
        let [what, name, entries] = row.map(Option::unwrap_or_default);
        matches.push(Match::new(what, name, entries));
        Ok(())
    };
    let sql = SQL.replace("SHOWN", &super::internal::exclusion_sql());
    view.tables.each_row(&sql, params.into(), add).await?;

    let exact: Vec<_> = matches
        .iter()
        .filter(|result| result.what != "Similar case")
        .collect();
    if error.is_none()
        && let [only] = exact.as_slice()
    {
        return Ok(Redirect::to(&only.url).into_response());
    }

    let page = SearchPage {
        text: escaped(text).to_string(),
        matches,
        error,
        as_of: view.snapshot.as_of(),
    };
    Ok(render(&page)?.into_response())
}

/// Returns the start of the subject that the text names as a fingerprint. If it is none, returns a
/// text with which no subject starts.
fn fingerprint_subject(text: &str) -> String {
    let digits = text.rsplit(':').next().unwrap_or_default().to_lowercase();
    let digits = digits.trim_start_matches("0x");
    if digits.len() < FINGERPRINT_DIGITS_MIN || !digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    {
        return " ".to_owned();
    }
    format!("fingerprint:sha3-256:{digits}")
}

impl Match {
    fn new(what: &str, name: &str, entries: &str) -> Self {
        let ranged = |path, key| Frame::current().link(&url(path, &[(key, name)]));
        // The lists leave the range behind, which could hide what was just found.
        let url = match what {
            "Entry" => ranged("/entry", "seq"),
            "Trace" => ranged("/trace", "id"),
            "Person" => url("/cases", &[("person", name)]),
            "Model" => url("/model", &[("name", name)]),
            "Subject" => url("/entries", &[("subject", name)]),
            _ => ranged("/case", "id"),
        };

        let is_fingerprint = what == "Subject" && name.starts_with("fingerprint:");
        Self {
            what: if is_fingerprint { "Fingerprint" } else { what }.to_owned(),
            name: display_name(name),
            entries: format_thousands(entries),
            url,
        }
    }
}
