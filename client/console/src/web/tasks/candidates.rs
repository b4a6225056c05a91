//! What the pages for erasure and access show about the calls that name nobody.

use candor_client::{Candidate, Client};
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_runtime::now;

use super::{format_thousands, pluralize};
use crate::reports::candidates::CandidateReader;
use crate::retention::DAY_MICROS;
use crate::sql::{Tables, number};
use crate::web::Action;
use crate::web::page::frame::{Frame, url};
use crate::web::page::recent::Recent;

/// The number of candidates in one form.
const LISTED_MAX: usize = 200;

const RECENT_DAYS: u64 = 30;

/// Counts the calls in cases without a person, because one record can name the person of all.
const UNNAMED_SQL: &str = "
    SELECT COUNT(*) AS calls, COUNT(*) - COUNT(n.decision) AS unnamed FROM calls AS c
    LEFT JOIN (
        SELECT DISTINCT decision FROM entries WHERE WITHIN AND person IS NOT NULL AND time >= CAST($since AS TIMESTAMPTZ)
    ) AS n ON n.decision = c.decision
    WHERE WITHIN AND c.time >= CAST($since AS TIMESTAMPTZ)";

pub(super) struct CandidateRow {
    pub(super) candidate: Candidate,
    pub(super) case: String,
    pub(super) url: String,
    pub(super) excerpt: String,
}

pub(super) async fn rows(
    candidates: &[Candidate],
    client: &Client,
) -> anyhow::Result<Vec<CandidateRow>> {
    let mut reader = CandidateReader::new(client);
    let mut rows = Vec::new();
    for candidate in candidates.iter().take(LISTED_MAX) {
        let excerpt = if Frame::current().may(Action::ReadContents) {
            reader.excerpt(candidate).await?
        } else {
            String::new()
        };
        let case = match &candidate.subject {
            Subject::Decision(id) => id.clone(),
            other => other.to_string(),
        };
        rows.push(CandidateRow {
            url: url("/case", &[("id", &case)]),
            candidate: candidate.clone(),
            case,
            excerpt,
        });
    }
    Ok(rows)
}

/// Returns a sentence with the share of recent model calls that name nobody, if any do.
pub(super) async fn unnamed_share(tables: &Tables) -> anyhow::Result<Option<String>> {
    let since = Micros(now().0.saturating_sub(RECENT_DAYS * DAY_MICROS));
    let params = vec![("since".to_owned(), since.to_string())];
    let recent = Recent::with(&tables.snapshot, |[kind, ..]| !kind.is_empty())?;
    let counts = tables
        .query(
            &UNNAMED_SQL.replace("WITHIN", &recent.condition),
            params,
            None,
        )
        .await?;
    let calls = number(&counts, "calls")?.unwrap_or(0).unsigned_abs();
    let unnamed = number(&counts, "unnamed")?.unwrap_or(0).unsigned_abs();
    if unnamed == 0 {
        return Ok(None);
    }

    let when = if recent.is_all {
        format!("In the last {RECENT_DAYS} days")
    } else {
        "Most recently".to_owned()
    };
    let percent = (100 * unnamed).div_ceil(calls);
    Ok(Some(format!(
        "{when}, {} of {} ({percent}%) named nobody.",
        format_thousands(unnamed),
        pluralize(calls, "model call")
    )))
}
