//! `candor record find --phrase`: the progress and the result.

use std::collections::BTreeMap;
use std::process::ExitCode;

use candor_client::Client;
use candor_client::find::{Hit, PhraseReport, PhraseSearch};
use candor_ledger::escape::escaped;
use candor_records::names;
use candor_records::phrase::Excerpt;
use candor_records::zone::Zone;
use serde_json::{Value, json};

use crate::common::output::{Lines, Output, progress_bar};
use crate::common::session::LostKeys;
use crate::common::time_zone::format_time;

pub(super) async fn run(
    client: &Client,
    search: PhraseSearch,
    zone: &Zone,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let bar = progress_bar(0, "reading records");
    let mut report = PhraseReport::default();
    let publish = |state: &PhraseReport| {
        bar.set_length(state.selected.try_into().unwrap_or(u64::MAX));
        bar.set_position(state.searched.try_into().unwrap_or(u64::MAX));
    };
    let result = search.run(client, &mut report, publish).await;
    bar.finish_and_clear();

    // The reads are permanent, so a failure says how to go on without repeating them.
    if result.is_err()
        && let Some(position) = report.unsearched_before
    {
        for hit in &report.hits {
            eprintln!("{}", format_hit(hit, zone));
        }
        eprintln!(
            "interrupted after {} records; continue with --before {position}",
            report.searched
        );
    }
    LostKeys::explain(result)?;

    let hits = client.read_excerpts(&report.hits).await?;
    output.print(to_json(&report, &hits), || to_text(&report, &hits, zone))
}

fn to_json(report: &PhraseReport, hits: &[(Hit, Excerpt)]) -> Value {
    let hits = hits.iter().map(|(hit, excerpt)| {
        json!({
            "subject": hit.subject.to_string(),
            "entry": hit.seq.0,
            "occurred": hit.occurred.to_string(),
            "role": hit.role,
            "excerpt": join(excerpt),
        })
    });
    let not_searched = report
        .not_searched
        .iter()
        .map(|(reason, count)| (reason.as_str(), count));
    json!({
        "hits": hits.collect::<Vec<_>>(),
        "searched": {"records": report.searched, "cases": report.cases},
        "not_searched": not_searched.collect::<BTreeMap<_, _>>(),
        "unsearched_before": report.unsearched_before.map(|seq| seq.0),
        "search_entry": report.entry.map(|seq| seq.0),
    })
}

fn to_text(report: &PhraseReport, hits: &[(Hit, Excerpt)], zone: &Zone) -> String {
    let mut text = Lines::default();
    for (hit, excerpt) in hits {
        text.push(format_hit(hit, zone));
        text.push(format_args!("    {}", escaped(&join(excerpt))));
    }

    let recorded = match report.entry {
        Some(entry) => format!("; the search is recorded in entry {entry}"),
        None if report.searched > 0 => "; each read is recorded".to_owned(),
        None => String::new(),
    };
    text.push(format_args!(
        "{} found in {}{recorded}",
        hits.len(),
        count_records(report.searched)
    ));

    for (reason, count) in &report.not_searched {
        text.push(format_args!(
            "not searched: {} {}",
            count_records(*count),
            reason.description()
        ));
    }
    if let Some(position) = report.unsearched_before {
        let flag = if report.searched < report.selected {
            "--limit"
        } else {
            "--max-records"
        };
        text.push(format_args!("not searched: older records, because {flag} was reached; continue with --before {position}"));
    }
    text.into_text()
}

fn format_hit(hit: &Hit, zone: &Zone) -> String {
    let time = format_time(hit.occurred, zone);
    let subject = names::display_subject(&hit.subject);
    escaped(&format!(
        "{time} {subject}  {}  entry {}",
        hit.role, hit.seq
    ))
    .to_string()
}

fn join(excerpt: &Excerpt) -> String {
    format!("{}{}{}", excerpt.before, excerpt.matched, excerpt.after)
}

fn count_records(count: usize) -> String {
    format!("{count} {}", if count == 1 { "record" } else { "records" })
}
