//! `candor batch`: many results at once, a few hundred in one call.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use candor_client::{
    Client, Error, Fields, FieldsWithParameters, GetOptions, HARDWARE_UNDISCLOSED, Lookup, SetItem,
};
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::common::error::{MISSED, Usage};
use crate::common::output::{Lines, write_data};
use crate::common::session::{self, Connection};

/// Look up or record many results at once.
///
/// Each line of the file is a JSON object with the `request` as it goes to the model and its `model_version`. One with
/// an `output` is recorded, for `ttl_s` seconds; the others are looked up. For each line there is one in the answer, in
/// the same order. The exit status is 3 when a result is missing.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The file, `-` for standard input.
    file: PathBuf,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    request: Value,
    model_version: String,
    hardware_class: Option<String>,
    output: Option<String>,
    #[serde(default = "an_hour")]
    ttl_s: u64,
}

fn an_hour() -> u64 {
    3_600
}

impl Line {
    fn fields(&self) -> Result<FieldsWithParameters, Error> {
        let hardware = self
            .hardware_class
            .as_deref()
            .unwrap_or(HARDWARE_UNDISCLOSED);
        let (request, version) = (self.request.to_string(), self.model_version.as_str());
        Ok(FieldsWithParameters::of_request(
            request, version, hardware,
        )?)
    }
}

pub(crate) fn run(args: &Arguments) -> anyhow::Result<ExitCode> {
    let text = if args.file.as_os_str() == "-" {
        std::io::read_to_string(std::io::stdin())?
    } else {
        session::text_of(&args.file)?
    };
    let lines = text
        .lines()
        .zip(1..)
        .filter(|(line, _)| !line.trim().is_empty());
    let lines = lines.map(|(line, number)| {
        let line: Line = serde_json::from_str(line)
            .map_err(|problem| Usage(format!("line {number}: {problem}")))?;
        let fields = line
            .fields()
            .map_err(|problem| Usage(format!("line {number}: {problem}")))?;
        Ok((line, fields))
    });
    let lines: Vec<(Line, FieldsWithParameters)> = lines.collect::<Result<_, Usage>>()?;
    let outcomes = session::block_on(async {
        let client = args.connection.client()?;
        Ok(ask(&client, &lines).await?)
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
        (false, true) => ExitCode::from(MISSED),
        (false, false) => ExitCode::SUCCESS,
    })
}

async fn ask(client: &Client, lines: &[(Line, FieldsWithParameters)]) -> Result<Vec<Value>, Error> {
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
    // First what is recorded: a line may ask for it.
    let mut sets = client.set_batch(sets, None, None).await?.into_iter();
    let mut gets = client
        .get_batch(&gets, GetOptions::default())
        .await?
        .into_iter();
    let failed = |error: Error| json!({ "error": error.code(), "message": error.to_string() });
    let outcomes = lines.iter().filter_map(|(line, _)| {
        Some(if line.output.is_some() {
            sets.next()?.map_or_else(failed, |set| {
                let seq = set.recorded.seq().0;
                json!({ "fingerprint": set.fingerprint.to_string(), "version": set.version, "seq": seq })
            })
        } else {
            gets.next()?.map_or_else(failed, |found| match found {
                Lookup::Hit(hit) => json!({ "output": String::from_utf8_lossy(hit.value()) }),
                Lookup::Miss(missed) => json!({ "output": null, "reason": missed.reason.as_str() }),
            })
        })
    });
    Ok(outcomes.collect())
}
