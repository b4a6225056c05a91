//! `candor record find`.

use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use candor_client::internal::ClientExt as _;
use candor_client::internal::find::{IdQuery, PhraseSearch, RecordFilter, RecordList};
use candor_client::{Client, Recorded, Search};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::parse_timestamp;
use candor_records::record::names;
use candor_records::value::phrase::Phrase;
use candor_records::value::zone::Zone;
use clap::Args;
use serde_json::{Map, Value, json};

use super::complete::{EvidenceArgs, FindOptions};
use crate::common::error::Usage;
use crate::common::output::{Lines, Output};
use crate::common::session::{self, Connection, LostKeys};
use crate::common::time_zone::{self, format_time};

/// The records that are examined for an ID that no index has.
const SCANNED_DEFAULT: usize = 100_000;

/// Find records, newest first.
///
/// Without a filter by name, this covers the built-in kinds, and the custom kinds among the ledger's
/// last 1,000 entries.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor record find
  candor record find chatcmpl-k7q2m9x4
  candor record find --phrase 'billed twice' --from 2026-04-28 --timezone local
  candor record find --model credit-risk --from 2026-05-01 --to 2026-05-31
  candor record find --person ann@example.com --evidence ann.json")]
pub(crate) struct Arguments {
    /// Any recorded ID, such as that of a case, conversation, request, response, trace or tool call.
    #[arg(value_name = "ID", conflicts_with = "evidence")]
    id: Option<String>,
    /// Find the cases whose contents have this phrase, or `-` to read it from standard input. This
    /// needs the right to read contents, and the ledger records which were read, but not the phrase.
    #[arg(long, value_name = "TEXT", conflicts_with = "evidence")]
    phrase: Option<String>,
    /// Filter by the API key in this file, or `-` for standard input. The key is not sent anywhere.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["id", "evidence"])]
    api_key_file: Option<PathBuf>,
    /// Filter by decision ID.
    #[arg(long, value_name = "ID")]
    decision: Option<String>,
    /// Filter by trace ID.
    #[arg(long, value_name = "ID")]
    trace: Option<String>,
    /// Filter by the person concerned, using the identifier that was recorded. This needs all keys
    /// that the tenant has registered.
    #[arg(long, value_name = "ID")]
    person: Option<String>,
    /// Filter by model name: the requested one, or the one that the provider's response named.
    #[arg(long, value_name = "NAME")]
    model: Option<String>,
    /// Filter by model version: the stated one, or the model that the provider's response named.
    #[arg(long, requires = "model", value_name = "VERSION")]
    model_version: Option<String>,
    /// Filter by the model that the provider's response named, such as `gpt-4o-2024-08-06`.
    #[arg(long, value_name = "NAME")]
    observed_model: Option<String>,
    /// Filter by the actor that added the record.
    #[arg(long)]
    actor: Option<String>,
    /// Filter by record kind.
    #[arg(long)]
    kind: Option<String>,
    /// Only records that occurred at or after this time, such as 2026-05-14 or 2026-05-14T10:00:00Z.
    /// Records without the field `occurred` go by the time of their entry.
    #[arg(long, value_name = "TIME", value_parser = check_time)]
    from: Option<String>,
    /// Only records that occurred at or before this time. A date includes that whole day.
    #[arg(long, value_name = "TIME", value_parser = check_time)]
    to: Option<String>,
    /// Time zone of `--from`, `--to` and the printed times: `local`, `Europe/Berlin` or `+05:30`.
    /// Default: UTC for the flags, and the local zone for printing. JSON is always in UTC.
    #[arg(long, value_name = "ZONE", value_parser = time_zone::parse, allow_hyphen_values = true)]
    timezone: Option<Zone>,
    /// Only records before this entry, to continue a search that was stopped or reached a limit.
    #[arg(long, value_name = "SEQ", conflicts_with = "evidence")]
    before: Option<u64>,
    /// Stop a phrase search after this many records. Default: no limit.
    #[arg(long, value_name = "N", conflicts_with = "evidence")]
    max_records: Option<NonZeroUsize>,
    /// Maximum number of records to print.
    #[arg(long, default_value_t = 50, value_name = "N")]
    limit: usize,
    #[command(flatten)]
    lost: LostKeys,
    #[command(flatten)]
    proof: EvidenceArgs,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let zone = args
        .timezone
        .clone()
        .or_else(time_zone::local)
        .unwrap_or_default();
    if let Some(path) = &args.proof.evidence {
        if !args.lost.ids.is_empty() {
            let problem = "`--lost-key` cannot be used with `--evidence`: a proof needs all keys";
            return Err(Usage(problem.to_owned()).into());
        }

        let is_by_name = args.observed_model.is_none() && args.from.is_none() && args.to.is_none();
        let find = FindOptions {
            search: is_by_name.then(|| args.search()),
            limit: args.limit,
            connection: &args.connection,
            format_match: &|recorded| format_match(recorded, &zone),
        };
        return args.proof.run(path, &find, output);
    }

    let phrase = args.phrase()?;
    let max_records = |default| args.max_records.map_or(default, NonZeroUsize::get);
    session::block_on(async {
        let client = args.connection.client()?.with_lost_keys(&args.lost.ids);
        let filter = args.filter(&client, &zone).await?;
        let Some(phrase) = phrase else {
            let list = client.list_records(&filter, args.limit, max_records(SCANNED_DEFAULT));
            return print_list(&client, &LostKeys::explain(list.await)?, &zone, output).await;
        };

        if !filter.has_name() && filter.id.is_none() {
            eprintln!(
                "note: older records of custom kinds are searched only with --kind, --model or --person"
            );
        }
        let search = PhraseSearch::start(
            &client,
            phrase,
            &filter,
            max_records(usize::MAX),
            args.limit,
        );
        let search = LostKeys::explain(search.await)?;
        super::phrase::run(&client, search, &zone, output).await
    })
}

async fn print_list(
    client: &Client,
    list: &RecordList,
    zone: &Zone,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let matches = &list.entries;
    let entries: Vec<_> = matches.iter().map(|recorded| &recorded.entry).collect();
    let retracted = client.retracted_among(&entries).await?;

    let entries: Result<Vec<Value>, _> = matches
        .iter()
        .map(|recorded| serde_json::from_slice(&recorded.line))
        .collect();
    let size_text = list.size.map_or("no checkpoint yet".to_owned(), |size| {
        format!("as of the checkpoint of {size} entries")
    });
    let fields = json!({
        "entries": entries?,
        "names": matches.iter().map(names_as_typed).collect::<Vec<_>>(),
        "more": list.has_more,
        "retracted": retracted.iter().map(|seq| seq.0).collect::<Vec<_>>(),
        "size": list.size.map(|size| size.0),
        "unsearched_before": list.unsearched_before.map(|seq| seq.0),
    });

    output.print(fields, || {
        let mut text = Lines::default();
        for recorded in matches {
            let mark = if retracted.contains(&recorded.seq()) {
                "  retracted"
            } else {
                ""
            };
            text.push(format_args!("{}{mark}", format_match(recorded, zone)));
        }

        let suffix = if list.has_more {
            "; more match, raise --limit to see them"
        } else {
            ""
        };
        text.push(format_args!("{} found, {size_text}{suffix}", matches.len()));
        if let Some(position) = list.unsearched_before {
            text.push(format_args!("not searched: older records, because --max-records was reached; continue with --before {position}"));
        }
        text.into_text()
    })
}

impl Arguments {
    fn search(&self) -> Search {
        let decision = self
            .decision
            .as_deref()
            .map(|id| match candor_records::parse_subject(id) {
                Ok(Subject::Decision(id)) => id,
                _ => id.to_owned(),
            });
        Search {
            decision,
            trace_id: self.trace.clone(),
            person: self.person.clone(),
            model: self.model.clone(),
            model_version: self.model_version.clone(),
            actor: self.actor.clone(),
            kind: self.kind.clone(),
        }
    }

    fn phrase(&self) -> anyhow::Result<Option<Phrase>> {
        let text = match self.phrase.as_deref() {
            None => return Ok(None),
            Some("-") => io::read_to_string(io::stdin()).context("cannot read the phrase")?,
            Some(text) => text.to_owned(),
        };
        Ok(Some(Phrase::parse(&text).map_err(Usage)?))
    }

    async fn filter(&self, client: &Client, printed_zone: &Zone) -> anyhow::Result<RecordFilter> {
        let mut filter = RecordFilter::default();
        filter.search = self.search();
        filter.observed_model.clone_from(&self.observed_model);
        filter.before = self.before.map(Seq);
        filter.id = match (&self.api_key_file, &self.id) {
            (Some(path), _) => Some(IdQuery::api_key(client, &read_api_key(path)?)),
            (None, Some(id)) => Some(IdQuery::resolve(client, id).await?),
            (None, None) => None,
        };

        // A script's dates must select the same records on every machine.
        let period = self.period(&self.timezone.clone().unwrap_or_default())?;
        if period != self.period(printed_zone)? {
            eprintln!(
                "note: --from and --to are read as UTC; pass `--timezone local` for your zone"
            );
        }
        if matches!(period, (Some(from), Some(to)) if from > to) {
            eprintln!("warning: --from is after --to, so nothing can match");
        }
        (filter.from, filter.to) = period;

        if !filter.has_name() {
            filter.known_kinds = client.recent_kinds().await?;
        }
        Ok(filter)
    }

    fn period(&self, zone: &Zone) -> Result<(Option<Micros>, Option<Micros>), Usage> {
        let from = self.from.as_deref().map(|text| zone.parse_start(text));
        let to = self.to.as_deref().map(|text| zone.parse_end(text));
        Ok((
            from.transpose().map_err(Usage)?,
            to.transpose().map_err(Usage)?,
        ))
    }
}

/// Validates a time, whose meaning depends on `--timezone`.
fn check_time(text: &str) -> Result<String, String> {
    parse_timestamp(text).map(|_| text.to_owned())
}

fn read_api_key(path: &Path) -> anyhow::Result<String> {
    let key = if path == Path::new("-") {
        io::read_to_string(io::stdin())
    } else {
        std::fs::read_to_string(path)
    };

    // The error leaves the path out, in case the key itself was passed.
    let key = key.context("cannot read the file of --api-key-file")?;
    anyhow::ensure!(
        !key.trim().is_empty(),
        "the file of --api-key-file is empty"
    );
    Ok(key)
}

/// Returns a record's field as text, or `None` if it is absent or the entry is no record.
pub(super) fn field(recorded: &Recorded, name: &str) -> Option<String> {
    let Body::RecordAdd(record) = &recorded.entry.body else {
        return None;
    };

    let mut fields = names::display_fields(&record.kind, &record.record);
    Some(match fields.remove(name)? {
        Value::String(text) => text,
        other => other.to_string(),
    })
}

/// Returns the fields whose stored spelling is not the typed one. Repeating the others would
/// double the matches of scripts that search the output's lines.
fn names_as_typed(recorded: &Recorded) -> Map<String, Value> {
    let Body::RecordAdd(record) = &recorded.entry.body else {
        return Map::new();
    };

    let stored = candor_records::value::json::from_canonical(&record.record);
    let mut typed = names::display_fields(&record.kind, &record.record);
    typed.retain(|field, value| stored.get(field) != Some(value));
    typed
}

pub(super) fn format_match(recorded: &Recorded, zone: &Zone) -> String {
    let entry = &recorded.entry;
    let kind = match &entry.body {
        Body::RecordAdd(record) => record.kind.as_str(),
        Body::Write(_) => "result",
        _ => entry.op().as_str(),
    };
    let time = format_time(recorded.occurred(), zone);
    let details = ["model", "observed_model", "prediction"]
        .map(|name| field(recorded, name).map(|value| format!("  {name}={value}")));

    let line = format!(
        "{time} {kind:<10} {}{}",
        names::display_subject(&entry.subject),
        details.into_iter().flatten().collect::<String>()
    );
    format!(
        "{}  by {}  entry {}",
        escaped(&line),
        escaped(&entry.actor),
        entry.seq
    )
}
