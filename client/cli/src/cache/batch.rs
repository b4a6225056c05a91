//! `candor batch`: gets and sets many results, a few hundred per request.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use candor_client::{
    Client, Error, Fields, FieldsWithParameters, GetOptions, HARDWARE_UNDISCLOSED, Lookup, SetItem,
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
    let lines = text
        .lines()
        .zip(1..)
        .filter(|(line, _)| !line.trim().is_empty());
    let lines = lines.map(|(line, number)| {
        let line: BatchItem =
            serde_json::from_str(line).map_err(|error| Usage(format!("line {number}: {error}")))?;
        let fields = line
            .fields()
            .map_err(|error| Usage(format!("line {number}: {error}")))?;
        Ok((line, fields))
    });
    let lines: Vec<(BatchItem, FieldsWithParameters)> = lines.collect::<Result<_, Usage>>()?;
    let outcomes = session::block_on(async {
        let client = args.connection.client()?;
        Ok(execute(&client, &lines).await?)
    })?;
    let is_missing = outcomes
        .iter()
        .any(|outcome| outcome.get("output") == Some(&Value::Null));
    let failed = outcomes
        .iter()
        .any(|outcome| outcome.get("error").is_some());
    let mut text = Lines::default();
    for outcome in outcomes {
        text.push(outcome);
    }

    write_data(text.into_text().as_bytes(), false)?;
    Ok(match (failed, is_missing) {
        (true, _) => ExitCode::FAILURE,
        (false, true) => ExitCode::from(CACHE_MISS),
        (false, false) => ExitCode::SUCCESS,
    })
}

async fn execute(
    client: &Client,
    lines: &[(BatchItem, FieldsWithParameters)],
) -> Result<Vec<Value>, Error> {
    let (mut gets, mut sets): (Vec<&(dyn Fields + Sync)>, _) = (Vec::new(), Vec::new());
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
    let error_json = |error: Error| json!({ "error": error.code(), "message": error.to_string() });
    let outcomes = lines.iter().filter_map(|(line, _)| {
        Some(if line.output.is_some() {
            sets.next()?.map_or_else(error_json, |set| {
                let seq = set.recorded.seq().0;
                json!({ "fingerprint": set.fingerprint.to_string(), "version": set.version, "seq": seq })
            })
        } else {
            gets.next()?.map_or_else(error_json, |lookup| match lookup {
                Lookup::Hit(hit) => json!({ "output": String::from_utf8_lossy(hit.value()) }),
                Lookup::Miss(missed) => json!({ "output": null, "reason": missed.reason.as_str() }),
            })
        })
    });
    Ok(outcomes.collect())
}
