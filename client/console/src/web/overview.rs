//! The first page: is the record unaltered, complete and governed?

use askama::Template;
use axum::extract::State;
use candor_ledger::shown::shown;

use super::error::{Shown, show};
use super::session::Visitor;
use super::{Console, Shared};
use crate::replica::{Checked, in_words};
use crate::reports::table::{Chart, Table};
use crate::reports::verdict::{Verdict, governed};

/// What is known of the numbers of all gateways.
const GATEWAYS: [&str; 4] = ["recorded", "numbered", "missing", "without_outcome"];

#[derive(Template)]
#[template(path = "overview.html")]
struct Page {
    verdicts: Vec<Verdict>,
    chart: Option<Chart>,
    counts: Table,
    as_of: String,
}

pub(super) async fn today(State(console): Shared, _: Visitor) -> Shown {
    let mut unaltered = unaltered(&console);
    let view = match console.view().await {
        Ok(view) => view,
        // No figure comes from a damaged file, and the reason is the news.
        Err(problem) => {
            unaltered.is_good = Some(false);
            "No.".clone_into(&mut unaltered.answer);
            unaltered.says(format!("{problem:#}."), None);
            let counts = Table::of("Nothing is counted until that is mended", &[])?;
            return show(&Page {
                verdicts: vec![unaltered],
                chart: None,
                counts,
                as_of: String::new(),
            });
        }
    };
    let counts = view.table("counts").await?;
    let page = Page {
        verdicts: vec![
            unaltered,
            complete(&view.sums("completeness", &GATEWAYS).await?),
            governed(&view.tables).await?,
        ],
        chart: Chart::of(&view.table("calls-by-hour").await?),
        counts,
        as_of: view.seen.as_of(),
    };
    show(&page)
}

fn unaltered(console: &Console) -> Verdict {
    let health = console.health();
    let mut verdict = match health.checked {
        None => Verdict::new("Unaltered?", None, "It is being checked."),
        Some((time, Checked::Same(found))) => {
            let mut verdict = Verdict::new("Unaltered?", Some(true), "Yes.");
            let proved = "Each entry was proved to lie in the ledger when it was read";
            verdict.says(format!("{proved}. At {} {found}.", in_words(time)), None);
            verdict
        }
        Some((time, Checked::Differs(problem))) => {
            let mut verdict = Verdict::new("Unaltered?", Some(false), "No.");
            verdict.says(format!("At {}: {problem}.", in_words(time)), None);
            verdict
        }
    };
    if let Some(problem) = health.behind {
        if verdict.is_good == Some(true) {
            verdict.is_good = None;
            "Not known since the last check.".clone_into(&mut verdict.answer);
        }
        verdict.says(format!("The ledger cannot be asked: {problem}."), None);
    }
    if let Some(problem) = health.unsent {
        verdict.says(
            format!("The bucket lacks the newest files: {problem}."),
            None,
        );
    }
    for blamed in console.copy.client.blamed() {
        verdict.is_good = Some(false);
        "A node does not prove what it says.".clone_into(&mut verdict.answer);
        let endpoint = blamed.endpoint.as_deref().unwrap_or("one of them");
        let text = format!(
            "Nothing of it is used here: {endpoint}, {}.",
            shown(&blamed.last)
        );
        verdict.says(text, None);
    }
    verdict
}

/// Whether every number of every gateway is there.
fn complete(sums: &Table) -> Verdict {
    let number = |at: usize| {
        let cell = sums.rows.first().and_then(|row| row.get(at));
        cell.and_then(|cell| cell.text.parse::<f64>().ok())
            .unwrap_or(0.0)
    };
    let (recorded, newest, missing, open) = (number(0), number(1), number(2), number(3));
    if newest <= 0.0 {
        let mut verdict = Verdict::new("Complete?", None, "Not evidenced.");
        verdict.says(
            "No call of a gateway is recorded that is older than ten minutes.".to_owned(),
            None,
        );
        return verdict;
    }
    let is_good = missing <= 0.0 && open <= 0.0;
    let answer = if is_good { "Yes." } else { "No." };
    let mut verdict = Verdict::new("Complete?", Some(is_good), answer);
    // What is missing does not vanish by rounding.
    let share = (10_000.0 * recorded / newest).floor() / 100.0;
    let text = format!(
        "{recorded} of {newest} numbered calls are recorded, {share:.2} %; {open} of them have no known outcome. Calls \
         that pass no gateway have no numbers."
    );
    verdict.says(text, Some("/questions/completeness".to_owned()));
    verdict
}
