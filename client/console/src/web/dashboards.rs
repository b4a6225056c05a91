//! The dashboards: tiles, charts and saved queries on one topic.

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use futures::future::try_join_all;

use super::Shared;
use super::chart::Chart;
use super::error::{PageError, PageResult, render};
use super::figures::Figures;
use super::frame::Frame;
use super::panels::Tile;
use super::session::User;
use crate::reports::table::Table;

struct Dashboard {
    name: &'static str,
    title: &'static str,
    tiles: &'static [fn(&Figures) -> Tile],
    charts: &'static [fn(&Figures) -> Chart],
    queries: &'static [&'static str],
    /// A related link: URL and text.
    related: Option<(&'static str, &'static str)>,
}

static DASHBOARDS: [Dashboard; 5] = [
    Dashboard {
        name: "reviews",
        title: "Reviews",
        tiles: &[
            Figures::decisions_tile,
            Figures::reviews_tile,
            Figures::overrides_tile,
        ],
        charts: &[Figures::overrides_chart, Figures::decisions_chart],
        queries: &["waiting-for-review", "overrides"],
        related: None,
    },
    Dashboard {
        name: "calls",
        title: "Calls",
        tiles: &[
            Figures::calls_tile,
            Figures::errors_tile,
            Figures::latency_tile,
            Figures::cost_tile,
        ],
        charts: &[
            Figures::calls_chart,
            Figures::errors_chart,
            Figures::latency_chart,
            Figures::cost_chart,
        ],
        queries: &["latency", "anomalies"],
        related: None,
    },
    Dashboard {
        name: "cache",
        title: "Cache",
        tiles: &[
            Figures::calls_tile,
            Figures::hit_rate_tile,
            Figures::cost_tile,
            Figures::saved_tile,
        ],
        charts: &[Figures::hit_rate_chart, Figures::cost_chart],
        queries: &["cache"],
        related: Some(("/savings", "Calculate savings at your own prices")),
    },
    Dashboard {
        name: "semantic",
        title: "Semantic cache",
        tiles: &[],
        charts: &[Figures::hits_chart],
        queries: &["semantic-savings", "semantic-checks", "semantic-blocks"],
        related: None,
    },
    Dashboard {
        name: "models",
        title: "Models",
        tiles: &[],
        charts: &[Figures::models_chart],
        queries: &["without-approval", "model-changes", "approval-rates"],
        related: Some((
            "/findings",
            "See expired approvals, failed evaluations and other findings",
        )),
    },
];

#[derive(Template)]
#[template(path = "dashboard.html")]
struct Page {
    title: &'static str,
    tiles: Vec<Tile>,
    charts: Vec<Chart>,
    tables: Vec<Table>,
    related: Option<(&'static str, &'static str)>,
    as_of: String,
}

pub(super) async fn page(State(console): Shared, _: User, Path(name): Path<String>) -> PageResult {
    let Some(dashboard) = DASHBOARDS.iter().find(|one| one.name == name) else {
        let error = "Page not found.".to_owned();
        return Err(PageError::Status(StatusCode::NOT_FOUND, error));
    };
    let (view, frame) = (console.view().await?, Frame::current());
    let tables: Vec<_> = dashboard
        .queries
        .iter()
        .map(|name| view.table(name))
        .collect();
    let (figures, tables) =
        tokio::try_join!(Figures::load(&view, &frame.range), try_join_all(tables),)?;
    render(&Page {
        title: dashboard.title,
        tiles: dashboard.tiles.iter().map(|tile| tile(&figures)).collect(),
        charts: dashboard
            .charts
            .iter()
            .map(|chart| chart(&figures))
            .collect(),
        tables,
        related: dashboard.related,
        as_of: view.snapshot.as_of(),
    })
}
