//! The cache's page: how often it answered, what that saved, and the answers that it holds.

use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use futures::FutureExt as _;
use futures::future::try_join_all;

use super::answers::{AnswerParams, CachedAnswers};
use super::savings::Savings;
use crate::reports::table::Table;
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::access::submission::{Outcome, OutcomeParams};
use crate::web::monitoring::figures::Figures;
use crate::web::monitoring::panels::Tile;
use crate::web::page::chart::Chart;
use crate::web::page::error::{PageResult, render};
use crate::web::page::filter::{Choices, PageFilter};
use crate::web::page::frame::Frame;
use crate::web::page::view::View;

const SEMANTIC_QUERIES: [&str; 3] = ["semantic-savings", "semantic-checks", "semantic-blocks"];

#[derive(Template)]
#[template(path = "tasks/cache.html")]
struct CachePage {
    outcome: Option<Outcome>,
    choices: Choices,
    tiles: Vec<Tile>,
    charts: Vec<Chart>,
    savings: Savings,
    /// `None` if no call gives a reason.
    not_cached: Option<Table>,
    semantic: Vec<Table>,
    answers: CachedAnswers,
    as_of: String,
}

/// The search for an answer is posted, because it can name a person.
pub(super) async fn page(
    State(console): Shared,
    user: User,
    Query(done): Query<OutcomeParams>,
    Form(search): Form<AnswerParams>,
) -> PageResult {
    let frame = Frame::current();
    let view = console
        .filtered_view(PageFilter::from_frame(&frame))
        .await?;
    // An answer can be revoked whatever its model, and whenever it was stored.
    let unfiltered = console.view().await?;
    let answers = CachedAnswers::find(&unfiltered.tables, &user, search.q.trim());
    let (figures, choices, savings, not_cached, answers) = tokio::try_join!(
        Figures::load(&view, &frame.range),
        view.filter.choices(&view.tables),
        Savings::load(&console, &view, &user),
        view.table("not-cached"),
        answers.map(anyhow::Ok),
    )?;

    let mut tiles = vec![figures.calls_tile(), figures.hit_rate_tile()];
    tiles.extend(savings.tiles());
    render(&CachePage {
        outcome: done.outcome(&console, &user),
        choices,
        tiles,
        charts: vec![figures.hit_rate_chart(), figures.hits_chart()],
        savings,
        not_cached: is_shown(&not_cached).then_some(not_cached),
        semantic: semantic_tables(&view, &figures).await?,
        answers,
        as_of: view.snapshot.as_of(),
    })
}

/// Returns the tables that have rows. Their queries are slow, so they run only if there can be any.
async fn semantic_tables(view: &View, figures: &Figures) -> anyhow::Result<Vec<Table>> {
    let kinds = ["semantic_block", "semantic_check", "semantic_prompt"];
    let mut parts = view.snapshot.parts();
    let is_used = parts.any(|part| part.outline.may_have_kind(&kinds));
    if !is_used && figures.total("semantic").is_none() {
        return Ok(Vec::new());
    }

    let mut tables = try_join_all(SEMANTIC_QUERIES.map(|name| view.table(name))).await?;
    tables.retain(is_shown);
    Ok(tables)
}

fn is_shown(table: &Table) -> bool {
    let is_filtered = table
        .controls
        .iter()
        .any(|controls| !controls.filter.is_empty());
    !table.rows.is_empty() || is_filtered
}
