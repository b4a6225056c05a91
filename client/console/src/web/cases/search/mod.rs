//! The search box. It is a `POST`, so that neither a person's name nor an API key is in a URL, a
//! history or a proxy's log.

use askama::Template;
use axum::Form;
use axum::extract::State;
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_client::internal::find::IdQuery;
use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::time::Micros;
use candor_records::record::schema::field;
use serde::Deserialize;

mod extent;
pub(in crate::web) mod ids;
pub(in crate::web) mod phrase;

use self::extent::Extent;
use crate::sql::Tables;
use crate::sql::persons::pseudonyms;
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::frame::{Frame, url};
use crate::web::page::unit::{display_name, format_thousands};
use ids::{IdMatches, MATCHES_MAX};
use phrase::PhraseForm;

/// Enough for an access token, which can serve as an API key.
const TEXT_BYTES_MAX: usize = 8_000;

/// The starts of common keys. A page does not repeat one, even if it matches nothing.
const KEY_PREFIXES: [&str; 5] = ["AIza", "Bearer ", "candor_", "eyJ", "sk-"];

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

#[derive(Template)]
#[template(path = "search/page.html")]
struct SearchPage {
    text: String,
    matches: Vec<Match>,
    /// The reason why persons could not be searched.
    error: Option<String>,
    form: PhraseForm,
    /// The text for a scan of all history, if that could find more.
    scan: Option<String>,
    as_of: String,
}

struct Match {
    what: String,
    name: String,
    /// The field that has the ID, if the ID is not the name.
    field: Option<String>,
    entries: String,
    url: String,
}

#[derive(Deserialize)]
pub(in crate::web) struct SearchForm {
    q: String,
    /// Set if the user has chosen to read all history.
    scan: Option<String>,
}

pub(in crate::web) async fn help(user: User) -> PageResult {
    render(&SearchPage {
        text: String::new(),
        matches: Vec::new(),
        error: None,
        scan: None,
        form: PhraseForm::new(&user, ""),
        as_of: String::new(),
    })
}

/// Searches all time, and goes straight to the only exact match.
pub(in crate::web) async fn search(
    State(console): Shared,
    user: User,
    Form(form): Form<SearchForm>,
) -> Result<Response, PageError> {
    let text = form.q.trim();
    if text.len() > TEXT_BYTES_MAX {
        return Err(anyhow::anyhow!("the search text exceeds {TEXT_BYTES_MAX} bytes").into());
    }
    if text.is_empty() {
        return Ok(help(user).await?.into_response());
    }

    let view = console.view().await?;
    let seq = text
        .trim_start_matches("entry")
        .trim_start_matches([' ', '#'])
        .parse::<u64>()
        .ok()
        .filter(|seq| *seq < view.snapshot.checkpoint.size().0);
    let mut matches = Vec::from_iter(seq.map(|seq| Match::new("Entry", &seq.to_string(), "1")));

    if !text.contains(':') && Micros::parse_typed(text).is_ok() {
        matches.push(Match::new("Day", text, ""));
    }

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

    // The replica alone still finds the calls of a session while the cluster is down.
    let mut ids = IdQuery::any(&user.client, text);
    if error.is_none()
        && let Ok(resolved) = IdQuery::resolve(&user.client, text).await
    {
        ids = resolved;
    }

    let extent = match form.scan {
        Some(_) => Extent::all(),
        None => tokio::task::block_in_place(|| {
            Extent::indexed(&view.snapshot, text, &ids, &fingerprint_subject(text))
        })?,
    };
    let is_key = add_matches(&view.tables, text, &ids, &extent, &mut matches).await?;

    for case in ids.cases() {
        let found = Match::new("Case", case, "");
        if matches.iter().all(|known| known.url != found.url) {
            matches.push(found);
        }
    }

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
        text: escaped(if is_key {
            "••••••••"
        } else {
            text
        })
        .to_string(),
        form: PhraseForm::new(&user, if is_key { "" } else { text }),
        scan: (extent.is_partial && !is_key).then(|| text.to_owned()),
        matches,
        error,
        as_of: view.snapshot.as_of(),
    };
    Ok(render(&page)?.into_response())
}

/// Adds the matches by ID or name. Returns whether the text is an API key.
async fn add_matches(
    tables: &Tables,
    text: &str,
    ids: &IdQuery,
    extent: &Extent,
    matches: &mut Vec<Match>,
) -> anyhow::Result<bool> {
    let condition = format!(
        "{} AND {}",
        extent.condition,
        crate::internal_records::exclusion_sql()
    );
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
    let sql = SQL.replace("SHOWN", &condition);
    tables.each_row(&sql, params.into(), add).await?;

    let by_id = IdMatches::find(tables, ids, &condition).await?;
    let is_key = by_id.key_calls > 0 || KEY_PREFIXES.iter().any(|prefix| text.starts_with(prefix));
    add_id_matches(matches, by_id);

    if extent.is_partial {
        for result in matches.iter_mut().filter(|result| result.what != "Person") {
            result.entries.clear();
        }
    }
    Ok(is_key)
}

fn add_id_matches(matches: &mut Vec<Match>, by_id: IdMatches) {
    if by_id.key_calls > 0 {
        let digests = Vec::from_iter(by_id.key_digests).join(",");
        matches.push(Match::new(
            "API key",
            &digests,
            &by_id.key_calls.to_string(),
        ));
    }

    // A trace's page leads to its cases.
    let has_trace = matches.iter().any(|known| known.what == "Trace");
    let trace_fields = [
        field::PARENT_SPAN_ID,
        field::SAME_CALL_AS,
        field::SPAN_ID,
        field::TRACE_ID,
    ];
    for (subject, (name, records)) in by_id.subjects {
        if has_trace && trace_fields.iter().any(|field| field.name() == name) {
            continue;
        }

        let mut found = match &subject {
            Subject::Decision(id) => Match::new("Case", id, &records.to_string()),
            other => Match::new("Subject", &other.to_string(), &records.to_string()),
        };
        found.field = Some(escaped(&name.replace('_', " ")).to_string());
        matches.retain(|known| known.url != found.url);
        matches.push(found);
    }
    matches.sort_by_key(|result| result.what == "Similar case");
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
            "API key" => url("/search/api-key", &[("digest", name)]),
            "Day" => url("/cases", &[("since", name), ("until", name)]),
            "Entry" => ranged("/entry", "seq"),
            "Trace" => ranged("/trace", "id"),
            "Person" => url("/cases", &[("person", name)]),
            "Model" => url("/model", &[("name", name)]),
            "Subject" if let Ok(fingerprint) = Fingerprint::parse(name) => {
                format!("/cached-answers/{}", fingerprint.to_hex())
            }
            "Subject" => url("/entries", &[("subject", name)]),
            _ => ranged("/case", "id"),
        };

        let is_fingerprint = what == "Subject" && name.starts_with("fingerprint:");
        Self {
            what: if is_fingerprint { "Fingerprint" } else { what }.to_owned(),
            name: display_name(name),
            field: None,
            entries: format_thousands(entries),
            url,
        }
    }
}
