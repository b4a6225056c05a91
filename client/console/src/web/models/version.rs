//! The page of a model version.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use candor_ledger::entry::Entry;
use candor_records::mandate::{DOCUMENT_KINDS, Mandate};

use super::approvals::{self, Approval};
use super::documents::{Shelf, shelves};
use super::draft::{self, Draft};
use super::terms::Proposal;
use super::{lifecycles, page_of, shown, subject_of};
use crate::governance::approvers;
use crate::reports::table::Table;
use crate::sql::Tables;
use crate::sql::window::Source;
use crate::web::Shared;
use crate::web::error::{PageError, PageResult, render};
use crate::web::form::Fields;
use crate::web::frame::{Frame, url};
use crate::web::listing::{Listing, ROWS_BESIDE, badge};
use crate::web::session::User;
use crate::web::submission::{Done, Guard, Outcome};
use crate::web::upload::FILE_MIB_MAX;
use crate::web::view::View;

const VERSIONS_SQL: &str = "SELECT model_version, MAX(seq) FROM entries
    WHERE model = $name AND model_version IS NOT NULL AND kind IN ('decision', 'inference', 'model')
    GROUP BY model_version ORDER BY 2 DESC LIMIT 50";

const HISTORY_SQL: &str =
    "SELECT LEAST(occurred, time) AS occurred, time, event, actor, seq AS entry
    FROM lifecycle WHERE model = $name AND model_version = $version ORDER BY 1 DESC, seq DESC";

const RESULTS_SQL: &str = "
    SELECT category, prediction AS result, COUNT(*) AS decisions,
      COUNT(*) * 1.0 / SUM(COUNT(*)) OVER (PARTITION BY category) AS share
    FROM decisions WHERE model = $name AND COALESCE(model_version, '') = $version
    GROUP BY category, prediction ORDER BY category, decisions DESC, prediction";

#[derive(Template)]
#[template(path = "models/version.html")]
struct Page {
    name: String,
    /// It is empty if no record of the model names one.
    version: String,
    /// The model's versions, each with the URL of its page.
    versions: BTreeMap<String, String>,
    outcome: Option<Outcome>,
    approvals: Vec<Approval>,
    draft: Option<Draft>,
    /// The actors whose approvals count.
    accepted: Vec<String>,
    /// The initial values of the form for a draft.
    terms: Fields,
    shelves: Vec<Shelf>,
    tables: Vec<Table>,
    guard: Guard,
    as_of: String,
}

/// The terms of a proposal in sentences.
#[derive(Template)]
#[template(path = "models/mandate.html")]
struct Words {
    terms: Vec<(&'static str, Vec<String>)>,
    artifact: Option<String>,
    json: String,
}

pub(super) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<Done>,
) -> PageResult {
    let frame = Frame::current();
    let view = console.view().await?;
    let name = frame.param("name").trim().to_owned();
    if name.is_empty() {
        let error = "The address names no model.".to_owned();
        return Err(PageError::Status(StatusCode::NOT_FOUND, error));
    }

    let versions = versions(&view.tables, &name).await?;
    let version = match frame.param("version").trim() {
        "" => versions.first().cloned().unwrap_or_default(),
        version => version.to_owned(),
    };
    let mut lifecycles = lifecycles(&view.tables, &name).await?;
    let lifecycle = lifecycles.remove(&(name.clone(), version.clone()));
    let lifecycle = lifecycle.unwrap_or_default();
    let accepted = approvers(&console.folder)?;
    let approvals = approvals::current(&lifecycle, &accepted);
    let draft = match subject_of(&name, &version) {
        Ok(subject) => Draft::read(&console.folder, &subject)?,
        Err(_) => None,
    };
    let latest = approvals.first().map(|approval| &approval.proposal);
    let start = draft.as_ref().map(|draft| &draft.proposal).or(latest);
    let link = |version: String| (shown(&version), page_of(&name, &version));
    render(&Page {
        versions: versions.into_iter().map(link).collect(),
        outcome: done.outcome(&console, &user),
        terms: start.map(Proposal::to_form).unwrap_or_default(),
        shelves: documents(&lifecycle, &approvals),
        tables: tables(&view, &name, &version).await?,
        approvals,
        draft,
        accepted,
        name,
        version,
        guard: Guard::new(&user),
        as_of: view.snapshot.as_of(),
    })
}

/// Returns a model's versions, beginning with the one that has the newest record.
async fn versions(tables: &Tables, name: &str) -> anyhow::Result<Vec<String>> {
    let params = vec![("name".to_owned(), name.to_owned())];
    let mut all = Vec::new();
    let add = |[version]: [Option<&str>; 1]| {
        all.extend(version.map(str::to_owned));
        Ok(())
    };
    tables.each_row(VERSIONS_SQL, params, add).await?;
    Ok(all)
}

fn documents(lifecycle: &[Entry], approvals: &[Approval]) -> Vec<Shelf> {
    let mandates = approvals.iter().filter_map(|one| one.mandate.as_ref());
    let required = mandates.flat_map(Mandate::required_documents);
    shelves(lifecycle, &required.map(String::as_str).collect::<Vec<_>>())
}

/// Returns the version's results and its history, unless it has none.
async fn tables(view: &View, name: &str, version: &str) -> anyhow::Result<Vec<Table>> {
    let params = [("name", name), ("version", version)];
    let params = params.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut tables = Vec::new();
    for (id, title, sql) in [
        ("results", "Results of its decisions", RESULTS_SQL),
        ("history", "History", HISTORY_SQL),
    ] {
        let listing = Listing {
            id,
            title,
            source: Source::Sql(sql, params.to_vec()),
            rows: ROWS_BESIDE,
            empty: "",
        };
        let table = view.list(listing).await?;

        // A filter without matches has a text of its own.
        if !table.rows.is_empty() || !table.empty.is_empty() {
            tables.push(table);
        }
    }
    Ok(tables)
}

impl Page {
    fn has_version(&self) -> bool {
        subject_of(&self.name, &self.version).is_ok()
    }

    /// Returns the URL of another page about this version.
    fn about(&self, path: &str) -> String {
        url(path, &[("model", &self.name), ("version", &self.version)])
    }

    fn may_approve(&self, actor: &str) -> bool {
        // Nodes of 0.1.0 name no actor.
        self.accepted.is_empty() || actor.is_empty() || self.accepted.iter().any(|it| it == actor)
    }

    fn draft_digest(&self) -> String {
        let digest = self.draft.as_ref().map(|it| draft::digest(&it.proposal));
        digest.unwrap_or_default()
    }

    fn requires(&self, kind: &str) -> bool {
        self.terms.all("document").iter().any(|one| one == kind)
    }
}

fn class(state: &str) -> &'static str {
    badge("approval", state).unwrap_or("neutral")
}

fn words(proposal: &Proposal) -> Words {
    let json = serde_json::Value::from(proposal.mandate.clone());
    let terms = Mandate::parse(&json).map(|mandate| mandate.in_words());
    let terms = terms.unwrap_or_default().into_iter().map(|term| {
        let sentences = term.sentences.iter().map(|sentence| shown(sentence));
        (term.heading, sentences.collect())
    });
    let lines: Vec<_> = format!("{json:#}").lines().map(shown).collect();
    Words {
        terms: terms.collect(),
        artifact: proposal.artifact.as_deref().map(shown),
        json: lines.join("\n"),
    }
}
