//! `candor cache batch`: gets and sets many results, a few hundred per request.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use candor_client::{
    Attested, Client, Error, Fields, FieldsWithParameters, GetOptions, HARDWARE_UNDISCLOSED,
    Lookup, SetItem,
};
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::common::error::{CACHE_MISS, Usage};
use crate::common::output::{Lines, write_data};
use crate::common::session::{self, Connection};

/// Look up or store many results at once.
///
/// Each input line is a JSON object with `request` (the body sent to the model) and
/// `model_version`. A line with an `output` is stored for `ttl_s` seconds (default 3600); any other
/// line is looked up. Prints one JSON line per input line, in the same order. Exits with status 3
/// if any lookup misses.
#[derive(Args)]
pub(crate) struct Arguments {
    /// JSON Lines file, or `-` for standard input.
    file: PathBuf,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchItem {
    request: Value,
    model_version: String,
    hardware_class: Option<String>,
    output: Option<String>,
    #[serde(default = "default_ttl_s")]
    ttl_s: u64,
}

fn default_ttl_s() -> u64 {
    3_600
}

impl BatchItem {
    fn fields(&self) -> Result<FieldsWithParameters, Error> {
        let hardware = self
            .hardware_class
            .as_deref()
            .unwrap_or(HARDWARE_UNDISCLOSED);
        let request = self.request.to_string();
        let version = self.model_version.as_str();
        Ok(FieldsWithParameters::of_request(
            request, version, hardware,
        )?)
    }
}

pub(crate) fn run(args: &Arguments) -> anyhow::Result<ExitCode> {
    let text = if args.file.as_os_str() == "-" {
        std::io::read_to_string(std::io::stdin())?
    } else {
        session::read_text(&args.file)?
    };
    let lines = parse_lines(&text)?;

    let outcomes = session::block_on(async {
        let client = args.connection.client()?;
        Ok(execute(&client, &lines).await?)
    })?;

    let has_miss = outcomes
        .iter()
        .any(|outcome| outcome.get("output") == Some(&Value::Null));
    let has_error = outcomes
        .iter()
        .any(|outcome| outcome.get("error").is_some());

    let mut text = Lines::default();
    for outcome in outcomes {
        text.push(outcome);
    }
    write_data(text.into_text().as_bytes())?;

    Ok(if has_error {
        ExitCode::FAILURE
    } else if has_miss {
        ExitCode::from(CACHE_MISS)
    } else {
        ExitCode::SUCCESS
    })
}

fn parse_lines(text: &str) -> Result<Vec<(BatchItem, FieldsWithParameters)>, Usage> {
    let mut items = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        if line.trim().is_empty() {
            continue;
        }

        let item: BatchItem =
            serde_json::from_str(line).map_err(|error| Usage(format!("line {number}: {error}")))?;
        let fields = item
            .fields()
            .map_err(|error| Usage(format!("line {number}: {error}")))?;
        items.push((item, fields));
    }
    Ok(items)
}

/// Sends the sets and the lookups, and returns the outcome of each line as JSON.
async fn execute(
    client: &Client,
    lines: &[(BatchItem, FieldsWithParameters)],
) -> Result<Vec<Value>, Error> {
    let mut gets: Vec<&(dyn Fields + Sync)> = Vec::new();
    let mut sets = Vec::new();
    for (line, fields) in lines {
        match &line.output {
            None => gets.push(fields),
            Some(output) => sets.push(SetItem::new(
                fields,
                output,
                Duration::from_secs(line.ttl_s),
            )?),
        }
    }

    // Run the sets first, because a lookup in the same batch may depend on one.
    let mut sets = client.set_batch(sets, None, None).await?.into_iter();
    let mut gets = client
        .get_batch(&gets, GetOptions::default())
        .await?
        .into_iter();

    // Each list of outcomes is in the order of its lines, so this restores the input's order.
    let outcomes = lines.iter().filter_map(|(line, _)| {
        if line.output.is_some() {
            sets.next().map(set_json)
        } else {
            gets.next().map(lookup_json)
        }
    });
    Ok(outcomes.collect())
}

fn set_json(outcome: Result<Attested, Error>) -> Value {
    match outcome {
        Ok(set) => json!({
            "fingerprint": set.fingerprint.to_string(),
            "version": set.version,
            "seq": set.recorded.seq().0,
        }),
        Err(error) => error_json(&error),
    }
}

fn lookup_json(outcome: Result<Lookup, Error>) -> Value {
    match outcome {
        Ok(Lookup::Hit(hit)) => json!({ "output": String::from_utf8_lossy(hit.value()) }),
        Ok(Lookup::Miss(missed)) => json!({ "output": null, "reason": missed.reason.as_str() }),
        Err(error) => error_json(&error),
    }
}

fn error_json(error: &Error) -> Value {
    json!({ "error": error.code(), "message": error.to_string() })
}
