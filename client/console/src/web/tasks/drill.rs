//! The retrieval drill: fetches, verifies and opens a random old case, and measures how long that takes.

use std::time::Instant;

use askama::Template;
use candor_client::Story;
use candor_client::internal::StoryExt as _;
use candor_ledger::entry::Subject;
use candor_ledger::internal::packing::Dependencies;
use candor_ledger::time::Micros;
use candor_records::transcript::UNREADABLE_PREFIX;
use candor_runtime::now;

use crate::reports::table::Table;
use crate::sql::saved;
use crate::web::access::session::User;
use crate::web::page::error::describe_error;
use crate::web::page::frame::Frame;
use crate::web::page::range::zoned_bound;
use crate::web::{Action, Console};

/// The default minimum age of the cases in a drill.
const HALF_A_YEAR_MICROS: u64 = 182 * 24 * 3_600 * 1_000_000;

#[derive(Template)]
#[template(path = "drill.html")]
pub(in crate::web) struct Drill {
    until: String,
    /// `None` until the user has started it.
    result: Option<Result<Retrieval, String>>,
}

/// The case that a drill retrieved.
struct Retrieval {
    id: String,
    records: usize,
    /// `None` if the user may not read contents.
    contents: Option<Contents>,
    millis: u128,
}

/// The numbers of a case's contents, by their state.
#[derive(Default)]
struct Contents {
    opened: usize,
    erased: usize,
    /// Those that this console's keys do not decrypt.
    unreadable: usize,
}

impl Contents {
    fn of(story: &Story) -> Self {
        let mut counts = Self::default();
        for content in story.contents.values() {
            if content.value.starts_with(UNREADABLE_PREFIX.as_bytes()) {
                counts.unreadable += 1;
            } else {
                counts.opened += 1;
            }
        }
        counts.erased = Dependencies::new(story.entries()).erasures().len();
        counts
    }
}

impl Drill {
    /// Runs the drill if the URL has a date, and otherwise proposes one.
    pub(in crate::web) async fn run(console: &Console, user: &User) -> Self {
        let until = Frame::current().param("until").trim().to_owned();
        if until.is_empty() {
            let half_a_year_ago = Micros(now().0.saturating_sub(HALF_A_YEAR_MICROS));
            let has_old_case = has_case_before(console, half_a_year_ago);
            let until = if has_old_case.unwrap_or(false) {
                half_a_year_ago
            } else {
                now()
            };
            return Self {
                until: Frame::current().zone.day(until),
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

fn has_case_before(console: &Console, time: Micros) -> anyhow::Result<bool> {
    let snapshot = console.replica.snapshot()?;
    let mut spans = snapshot.parts().filter_map(|part| part.outline.activity);
    Ok(spans.any(|span| span.first <= time.0))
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
        anyhow::bail!("No decision or model call occurred by that date. Choose a later one.");
    };

    let subject = Subject::Decision(id.clone());
    let may_read = Frame::current().may(Action::ReadContents);
    let story = user.client.story(&subject, may_read).await?;
    Ok(Retrieval {
        id,
        records: story.trail.entries.len(),
        contents: may_read.then(|| Contents::of(&story)),
        millis: started.elapsed().as_millis(),
    })
}
