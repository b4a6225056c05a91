//! `candor record find --phrase`: the progress and the result.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_client::internal::find::{Hit, PhraseReport, PhraseSearch};
use candor_ledger::escape::escaped;
use candor_records::record::names;
use candor_records::value::phrase::Excerpt;
use candor_records::value::zone::Zone;
use indicatif::{HumanDuration, ProgressBar, ProgressStyle};
use serde_json::{Value, json};

use crate::common::output::{Lines, Output};
use crate::common::time_zone::format_time;

/// Without a terminal, the progress is a line at this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn run(
    client: &Client,
    mut search: PhraseSearch,
    zone: &Zone,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let bar = ProgressBar::new(100).with_style(ProgressStyle::with_template("[{bar:30}] {msg}")?);
    let mut hits = Vec::new();
    let mut shown = 0;
    let mut logged = Instant::now();
    let searching = async {
        while search.advance().await? {
            let report = search.report();
            let (_, new) = report.hits.split_at(shown);
            for (hit, excerpt) in client.read_excerpts(new).await? {
                if output != Output::Json {
                    bar.suspend(|| {
                        writeln!(
                            io::stdout(),
                            "{}\n    {}",
                            format_hit(&hit, zone),
                            escaped(&join(&excerpt))
                        )
                    })?;
                }
                hits.push((hit, excerpt));
            }
            shown = report.hits.len();

            bar.set_position(report.percent);
            bar.set_message(describe_progress(report));
            if bar.is_hidden() && logged.elapsed() >= LOG_INTERVAL {
                eprintln!("{}", describe_progress(report));
                logged = Instant::now();
            }
        }
        anyhow::Ok(())
    };
    let result = tokio::select! {
    result = searching => result,
    () = candor_runtime::stop_signal()? => Err(anyhow!("stopped")),
    };
    bar.finish_and_clear();

    let report = search.report();
    if let Err(error) = result {
        let printed = if output == Output::Json { 0 } else { shown };
        for hit in report.hits.iter().skip(printed) {
            eprintln!("{}", format_hit(hit, zone));
        }
        if let Some(position) = report.unsearched_before {
            eprintln!(
                "interrupted after {}; continue with --before {position}",
                count_records(report.searched)
            );
        }
        return Err(error);
    }
    output.print(to_json(report, &hits), || summary(&search, hits.len()))
}

fn describe_progress(report: &PhraseReport) -> String {
    let done = format!(
        "{} found in {}",
        report.hits.len(),
        count_records(report.searched)
    );
    match report.remaining {
        Some(time) => format!("{done}; about {} left", HumanDuration(time)),
        None => done,
    }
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

fn summary(search: &PhraseSearch, hits: usize) -> String {
    let report = search.report();
    let mut text = Lines::default();
    let recorded = match report.entry {
        Some(entry) => format!("; the search is recorded in entry {entry}"),

        None => String::new(),
    };
    text.push(format_args!(
        "{hits} found in {}{recorded}",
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
        let flag = if search.has_all_hits() {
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
