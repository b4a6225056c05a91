//! The dashboards: tiles, charts and saved queries on one topic.

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use futures::future::try_join_all;

use super::figures::Figures;
use super::panels::Tile;
use crate::replica::expired_cases::ExpiredCases;
use crate::reports::table::Table;
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::page::chart::Chart;
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::filter::{Choices, PageFilter};
use crate::web::page::frame::Frame;

struct Dashboard {
    name: &'static str,
    title: &'static str,
    has_reviews: bool,
    tiles: &'static [fn(&Figures) -> Tile],
    charts: &'static [fn(&Figures) -> Chart],
    queries: &'static [&'static str],
}

static DASHBOARDS: [Dashboard; 2] = [
    Dashboard {
        name: "reviews",
        title: "Reviews",
        has_reviews: true,
        tiles: &[
            Figures::decisions_tile,
            Figures::reviews_tile,
            Figures::overrides_tile,
        ],
        charts: &[Figures::overrides_chart, Figures::decisions_chart],
        queries: &["waiting-for-review", "overrides"],
    },
    Dashboard {
        name: "calls",
        title: "Calls",
        has_reviews: false,
        tiles: &[
            Figures::calls_tile,
            Figures::errors_tile,
            Figures::latency_tile,
            Figures::cost_tile,
            Figures::hit_rate_tile,
        ],
        charts: &[
            Figures::calls_chart,
            Figures::errors_chart,
            Figures::latency_chart,
            Figures::cost_chart,
            Figures::hit_rate_chart,
            Figures::volume_chart,
        ],
        queries: &["latency", "anomalies"],
    },
];

#[derive(Template)]
#[template(path = "dashboard.html")]
struct DashboardsPage {
    title: &'static str,
    choices: Choices,
    /// What the figures lack, if cases of the time range and the model have expired.
    expired: Option<String>,
    tiles: Vec<Tile>,
    charts: Vec<Chart>,
    tables: Vec<Table>,
    as_of: String,
}

pub(in crate::web) async fn page(
    State(console): Shared,
    _: User,
    Path(name): Path<String>,
) -> PageResult {
    let Some(dashboard) = DASHBOARDS.iter().find(|dashboard| dashboard.name == name) else {
        let error = "Page not found.".to_owned();
        return Err(PageError::Status(StatusCode::NOT_FOUND, error));
    };

    let frame = Frame::current();
    // The queue of reviews covers all time.
    let period = (!dashboard.has_reviews).then(|| frame.range.period());
    let view = console
        .filtered_view_of(PageFilter::from_frame(&frame), period)
        .await?;
    let tables: Vec<_> = dashboard
        .queries
        .iter()
        .map(|name| view.table(name))
        .collect();
    let figures = async {
        if dashboard.has_reviews {
            Figures::load_with_reviews(&view, &frame.range).await
        } else {
            Figures::load(&view, &frame.range).await
        }
    };
    let (figures, tables, choices) = tokio::try_join!(
        figures,
        try_join_all(tables),
        view.filter.choices(&view.tables),
    )?;

    let expired = ExpiredCases::of(&view.snapshot)
        .within(frame.range.since, frame.range.until)
        .with_model(frame.param("model").trim());
    let charts = dashboard.charts.iter().map(|chart| chart(&figures));
    render(&DashboardsPage {
        title: dashboard.title,
        choices,
        expired: expired.sums().note(),
        tiles: dashboard.tiles.iter().map(|tile| tile(&figures)).collect(),
        charts: charts.collect(),
        tables,
        as_of: view.snapshot.as_of(),
    })
}
