//! `candor cache recipients`: lists who received a cached answer.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use candor_client::internal::{Answers, DeliveryExt as _, PersonIdsExt as _, recipient_rows};
use candor_client::{Delivery, PersonIds};
use candor_records::import::file::spreadsheet;
use candor_records::judge::timeline::seconds;
use clap::Args;
use serde_json::{Value, json};

use crate::common::admin::table;
use crate::common::output::{Lines, Output, write_file};
use crate::common::session::{self, Connection};

/// List every call that received a cached answer, and the person it was for.
///
/// That includes the call that computed it, every call with the same request under any API key,
/// and the prompts that have the same answer in the semantic cache. Different words are counted
/// apart. The list cannot see calls on a route without the cache, or those that a gateway has yet
/// to record. Reading the outputs and the persons' IDs is recorded in the ledger.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor cache recipients 3f9a1c07 --of-version 1 --out recipients.csv")]
pub(crate) struct Arguments {
    /// Fingerprint of the result, or a prefix of at least 8 hex digits.
    fingerprint: String,
    /// List only those who got the words of this version, also from another version.
    #[arg(long, value_name = "N")]
    of_version: Option<u64>,
    /// Write the list to this CSV file, for a spreadsheet or a mail merge.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let (fingerprint, answers) = session::block_on(async {
        let client = args.connection.client()?;
        let fingerprint = session::fingerprint(&client, &args.fingerprint).await?;
        Ok((fingerprint, Answers::read(&client, fingerprint).await?))
    })?;

    let mut deliveries = answers.deliveries.clone();
    let mut summary = headlines(&answers);
    if let Some(version) = args.of_version {
        let is_wanted = |delivery: &&Delivery| {
            delivery.fingerprint == fingerprint && delivery.version == Some(version)
        };
        let wanted = deliveries
            .iter()
            .find(is_wanted)
            .and_then(|delivery| delivery.output_hash);
        let wanted = wanted.with_context(|| format!("the result has no version {version}"))?;
        deliveries = answers.recipients_of(wanted);
        summary = vec![headline(&deliveries, "received this answer")];
        if let Some(warning) = answers.warning(wanted) {
            eprintln!("warning: {warning}");
        }
    }
    if let Some(path) = &args.out {
        let (heading, rows) = recipient_rows(&deliveries);
        write_file(path, &spreadsheet::write(heading, rows))?;
    }

    let fields = json!({
        "fingerprint": fingerprint.to_string(),
        "file": args.out.as_ref().map(|path| path.display().to_string()),
        "deliveries": deliveries.iter().map(Delivery::to_json).collect::<Vec<Value>>(),
    });
    output.print(fields, || {
        let mut text = Lines::default();
        for line in &summary {
            text.push(line);
        }
        match &args.out {
            Some(path) => text.push(format_args!("wrote {}", path.display())),
            None => text.push(list(&deliveries)),
        }
        text.into_text()
    })
}

/// Returns a line for each different answer, and one for the calls that got none of them.
fn headlines(answers: &Answers) -> Vec<String> {
    let firsts = answers.firsts();
    let mut lines = Vec::new();
    let mut counted = BTreeSet::new();
    for first in &firsts {
        let recipients = answers.recipients_of(first.output_hash.unwrap_or_default());
        let state = if first.is_revoked {
            ", which is revoked"
        } else {
            ""
        };
        let what = match firsts.len() {
            1 => "received this answer".to_owned(),
            _ => format!(
                "received version {}{state}",
                first.version.unwrap_or_default()
            ),
        };
        lines.push(headline(&recipients, &what));
        counted.extend(recipients.iter().map(|delivery| delivery.entry));
    }

    let rest = answers
        .deliveries
        .iter()
        .filter(|delivery| !counted.contains(&delivery.entry))
        .cloned();
    let (fresh, others): (Vec<_>, Vec<_>) =
        rest.partition(|delivery| delivery.output_hash.is_none());
    for (group, what) in [
        (others, "received another output of a related request"),
        (fresh, "got a fresh answer, which was not cached"),
    ] {
        if !group.is_empty() {
            lines.push(headline(&group, what));
        }
    }
    lines
}

fn headline(deliveries: &[Delivery], what: &str) -> String {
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
        0 => format!("{calls} {what}, for {persons}"),
        _ => format!(
            "{calls} {what}, for {persons}; for {}, the person is unknown",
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
