//! The retrieval drill: fetches and verifies a random old case, and measures how long that takes.

use std::time::Instant;

use askama::Template;
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_runtime::now;

use super::Console;
use super::error::describe_error;
use super::frame::Frame;
use super::range::zoned_bound;
use super::session::User;
use crate::reports::table::Table;
use crate::sql::saved;

/// The default minimum age of the cases in a drill.
const HALF_A_YEAR_MICROS: u64 = 182 * 24 * 3_600 * 1_000_000;

#[derive(Template)]
#[template(path = "drill.html")]
pub(super) struct Drill {
    until: String,
    /// `None` until the user has started it.
    result: Option<Result<Retrieval, String>>,
}

/// The case that a drill retrieved.
struct Retrieval {
    id: String,
    records: usize,
    millis: u128,
}

impl Drill {
    /// Runs the drill if the URL has a date, and otherwise proposes one.
    pub(super) async fn run(console: &Console, user: &User) -> Self {
        let until = Frame::current().param("until").trim().to_owned();
        if until.is_empty() {
            let half_a_year_ago = Micros(now().0.saturating_sub(HALF_A_YEAR_MICROS));
            return Self {
                until: Frame::current().zone.day(half_a_year_ago),
                result: None,
            };
        }

        let result = retrieve(console, user, &until).await;
        Self {
            until,
            result: Some(result.map_err(|error| describe_error(&error))),
        }
    }
}

async fn retrieve(console: &Console, user: &User, until: &str) -> anyhow::Result<Retrieval> {
    let started = Instant::now();
    let view = console.view().await?;
    let query = saved::find("drill")?;
    let params = vec![(
        "until".to_owned(),
        zoned_bound("until", until, &Frame::current().zone),
    )];
    let params = query.bind(&user.client, &params).await?;
    let cases = Table::from_batches("", &view.tables.query(query.sql, params, None).await?)?;
    let Some(id) = cases.rows.into_iter().flatten().find_map(|cell| cell.case) else {
        anyhow::bail!("No decisions were made by that date. Choose a later one.");
    };

    let subject = Subject::Decision(id.clone());
    let story = user.client.story(&subject, false).await?;
    Ok(Retrieval {
        id,
        records: story.trail.entries.len(),
        millis: started.elapsed().as_millis(),
    })
}
