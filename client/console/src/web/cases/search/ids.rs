//! Finds IDs and API keys in the replica, and lists a key's calls.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use axum::extract::State;
use candor_client::internal::find::{API_KEY_FIELDS, IdQuery};
use candor_ledger::entry::{Entry, Subject};

use crate::reports::table::Table;
use crate::sql::Tables;
use crate::sql::window::Source;
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::page::error::{PageResult, render};
use crate::web::page::frame::Frame;
use crate::web::page::listing::{Listing, ROWS_FULL_PAGE};

/// The most matches that a page lists.
pub(super) const MATCHES_MAX: usize = 25;

/// A key has two digests for each tenant key that it was used under.
const KEY_DIGESTS_MAX: usize = 32;

/// The records that have an ID or an API key.
#[derive(Default)]
pub(super) struct IdMatches {
    /// For the first subjects, the field that has the ID, and the number of records.
    pub(super) subjects: BTreeMap<Subject, (String, u64)>,
    /// Only recorded digests belong in a URL: an unkeyed one would let readers of a log test keys.
    pub(super) key_digests: BTreeSet<String>,
    pub(super) key_calls: u64,
}

#[derive(Template)]
#[template(path = "search/api-key.html")]
struct ApiKeyPage {
    table: Table,
    as_of: String,
}

impl IdMatches {
    pub(super) async fn find(
        tables: &Tables,
        query: &IdQuery,
        condition: &str,
    ) -> anyhow::Result<Self> {
        let mut matches = Self::default();
        let add = |entry: Entry| {
            if let Some(digest) = query.key_digest(&entry) {
                matches.key_digests.insert(digest.to_owned());
                matches.key_calls += 1;
            } else if let Some(field) = query.id_field(&entry) {
                let subject = matches.subjects.entry(entry.subject.clone());
                let (_, records) = subject.or_insert_with(|| (field.to_owned(), 0));
                *records += 1;
                if matches.subjects.len() > MATCHES_MAX {
                    matches.subjects.pop_last();
                }
            }
        };

        let (has_needle, params) = any_value("contains(line, $value)", query.needles());

        let sql = format!(
            "SELECT line FROM entries WHERE kind IS NOT NULL AND {condition} AND ({has_needle})"
        );
        tables.each_entry(&sql, params, add).await?;
        Ok(matches)
    }
}

/// Lists the calls that were made with the key whose digests the URL has.
pub(in crate::web) async fn api_key_page(State(console): Shared, _: User) -> PageResult {
    let view = console.view().await?;
    let frame = Frame::current();
    let fields = API_KEY_FIELDS
        .iter()
        .map(|field| format!("field(line, '{}') = $value", field.name()));
    let has_digest = format!(
        "contains(line, $value) AND ({})",
        fields.collect::<Vec<_>>().join(" OR ")
    );
    let digests = frame.param("digest").splitn(KEY_DIGESTS_MAX, ',');
    let (has_key, mut params) = any_value(&has_digest, digests.map(str::to_owned).collect());
    params.extend(frame.range.bounds()?);

    let sql = format!(
        "SELECT LEAST(occurred, time) AS occurred, decision, kind, model, status, cost, seq AS entry
         FROM entries WHERE ({has_key})
           AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
         ORDER BY seq DESC"
    );
    let table = view.list(Listing {
        id: "rows",
        title: "Calls, newest first",
        source: Source::Sql(&sql, params),
        rows: ROWS_FULL_PAGE,
        empty: "No calls with this key in this time range.",
    });
    render(&ApiKeyPage {
        table: table.await?,
        as_of: view.snapshot.as_of(),
    })
}

/// Returns SQL that holds if a condition on `$value` holds for any value, and its parameters.
fn any_value(condition: &str, values: Vec<String>) -> (String, Vec<(String, String)>) {
    let mut conditions = Vec::new();
    let mut params = Vec::new();
    for (index, value) in values.into_iter().enumerate() {
        conditions.push(condition.replace("$value", &format!("$value{index}")));
        params.push((format!("value{index}"), value));
    }
    (conditions.join(" OR "), params)
}
