//! `candor cache recipients`: lists who received a cached answer.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use candor_client::{Delivery, PersonIds};
use candor_records::file::spreadsheet;
use candor_records::timeline::seconds;
use clap::Args;
use serde_json::{Value, json};

use crate::common::admin::table;
use crate::common::output::{Lines, Output, write_file};
use crate::common::session::{self, Connection};

/// List every call that received a cached answer, and the person it was for.
///
/// That includes the call that computed it, all its versions, the streamed and the plain form of
/// the request, and the prompts that have the same answer in the semantic cache. Reading the
/// persons' IDs is recorded in the ledger.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor cache recipients 3f9a1c07 --out recipients.csv")]
pub(crate) struct Arguments {
    /// Fingerprint of the result, or a prefix of at least 8 hex digits.
    fingerprint: String,
    /// Write the list to this CSV file, for a spreadsheet or a mail merge.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let (fingerprint, deliveries) = session::block_on(async {
        let client = args.connection.client()?;
        let fingerprint = session::fingerprint(&client, &args.fingerprint).await?;
        Ok((fingerprint, client.recipients(fingerprint).await?))
    })?;

    if let Some(path) = &args.out {
        let rows = deliveries.iter().map(Delivery::to_row);
        write_file(path, &spreadsheet::write(Delivery::COLUMNS, rows))?;
    }

    let fields = json!({
        "fingerprint": fingerprint.to_string(),
        "file": args.out.as_ref().map(|path| path.display().to_string()),
        "deliveries": deliveries.iter().map(Delivery::to_json).collect::<Vec<Value>>(),
    });
    output.print(fields, || {
        let mut text = Lines::default();
        text.push(headline(&deliveries));
        match &args.out {
            Some(path) => text.push(format_args!("wrote {}", path.display())),
            None => text.push(list(&deliveries)),
        }
        text.into_text()
    })
}

fn headline(deliveries: &[Delivery]) -> String {
    let mut persons = BTreeSet::new();
    let mut unknown = 0;
    for delivery in deliveries {
        match &delivery.persons {
            PersonIds::Known(ids) => persons.extend(ids),
            _ => unknown += 1,
        }
    }

    let count = |count: usize, noun: &str| match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    };
    let calls = count(deliveries.len(), "call");
    let persons = count(persons.len(), "known person");
    match unknown {
        0 => format!("{calls} received this answer, for {persons}"),
        _ => format!(
            "{calls} received this answer, for {persons}; for {}, the person is unknown",
            count(unknown, "call")
        ),
    }
}

fn list(deliveries: &[Delivery]) -> String {
    let row = |delivery: &Delivery| {
        let version = delivery.version.map(|version| version.to_string());
        [
            seconds(delivery.time),
            delivery.persons.describe(),
            delivery.case.clone().unwrap_or_default(),
            delivery.caller.clone().unwrap_or(delivery.actor.clone()),
            delivery.kind.as_str().to_owned(),
            version.unwrap_or_default(),
        ]
    };
    let header = ["TIME", "PERSON", "CASE", "CALLER", "MATCH", "VERSION"];
    table(header, deliveries.iter().map(row))
}
