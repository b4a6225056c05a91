//! `candor erase`.

use std::process::ExitCode;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Erasure, ErasureStatus, ErasureTarget, Error};
use candor_ledger::digest::TaggedDigest;
use clap::Args;
use serde_json::{Value, json};

use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::output::{Lines, Output};
use crate::common::session::{self, Connection, LostKeys};

/// Permanently erase the contents of a decision or a person, or a cached output, from all nodes.
///
/// For a decision or a person, this also erases the cached outputs of their calls, and then lists
/// what remains and why. Records that still wait in a gateway's journal or in a spool reach the
/// ledger without their contents. Ledger entries and their proofs stay valid. A backup loses the erased
/// bytes in its next run. The exit status is 0 only if the erasure is complete, also when it is repeated. If
/// a legal hold or a missing tenant key prevents a part, the rest is still erased. After a failure
/// halfway, it lists what is erased for certain.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor erase loan-17 --reason gdpr-17 --approver dpo
  candor erase --person customer-58213 --reason gdpr-17 --approver dpo")]
pub(crate) struct Arguments {
    /// Decision ID, or a subject. For a fingerprint, the most recent output is erased.
    #[arg(required_unless_present = "person")]
    subject: Option<String>,
    /// Erase every decision about this person, named by the identifier that was recorded.
    #[arg(long, value_name = "ID", conflicts_with_all = ["subject", "role"])]
    person: Option<String>,
    /// Erase only the contents with this role. A role that the case never had is refused. Repeatable. Default: all contents.
    #[arg(long)]
    role: Vec<String>,
    /// Reason, such as `gdpr-17`. It stays in the ledger permanently.
    #[arg(long)]
    reason: String,
    /// Approver. It stays in the ledger permanently.
    #[arg(long)]
    approver: String,
    #[command(flatten)]
    lost: LostKeys,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let erasure = session::block_on(erase(args))?;
    output.print(to_json(&erasure), || to_text(&erasure, args))?;

    if let Some(error) = erasure.error() {
        return LostKeys::explain(Err(error)).context(format!("{} The cause", erasure.summary()));
    }
    ensure!(
        erasure.status() == ErasureStatus::Complete,
        erasure.summary()
    );
    Ok(ExitCode::SUCCESS)
}

async fn erase(args: &Arguments) -> anyhow::Result<Erasure> {
    let client = args.connection.client()?.with_lost_keys(&args.lost.ids);

    let subject;
    let target = if let Some(person) = &args.person {
        ErasureTarget::Person(person)
    } else {
        // An id that looks like the beginning of a fingerprint must never erase that one's output.
        let text = args.subject.as_deref().unwrap_or_default();
        subject = match candor_records::parse_subject(text) {
            Ok(subject) => subject,
            Err(_) => client.subject(text).await?,
        };
        ErasureTarget::Subject(&subject, &args.role)
    };

    match client
        .run_erasure(target, &args.reason, &args.approver)
        .await
    {
        // It depends on the ledger, so it does not get the exit status of a usage error.
        Err(Error::Field(error)) if error.field == "roles" => bail!("--role {}", error.problem),
        result => Ok(result?),
    }
}

fn to_json(erasure: &Erasure) -> Value {
    let erased = erasure.erased.iter().map(|value| {
        json!({
            "what": value.description,
            "digest": TaggedDigest::sha3(value.digest).to_string(),
            "entry": recorded_json(&value.recorded),
        })
    });
    let remaining = erasure.remaining.iter().map(|item| {
        json!({
            "subject": item.subject.to_string(),
            "reason": item.reason.as_str(),
            "description": item.description,
        })
    });
    let gaps = erasure.not_covered.iter().map(|gap| {
        json!({
            "reason": gap.as_str(),
            "description": gap.to_string(),
        })
    });
    json!({
        "status": erasure.status().as_str(),
        "summary": erasure.summary(),
        "erased": erased.collect::<Vec<_>>(),
        "remaining": remaining.collect::<Vec<_>>(),
        "not_covered": gaps.collect::<Vec<_>>(),
        "unattributed_contents": erasure.unattributed_contents,
    })
}

fn to_text(erasure: &Erasure, args: &Arguments) -> String {
    let mut text = Lines::default();
    if erasure.status() == ErasureStatus::Complete && erasure.erased.is_empty() {
        text.push(erasure.summary());
    }
    for value in &erasure.erased {
        text.push(format_args!("erased     {}", value.description));
    }
    if args.person.is_none()
        && let Some(last) = erasure.erased.last()
    {
        text.push(recorded_text(&last.recorded));
    }

    for item in &erasure.remaining {
        text.push(format_args!("remains    {item}"));
    }
    if let Some(notice) = erasure.unattributed_notice() {
        text.push(format_args!("remains    {notice}"));
    }
    text.push("remains    anything in a backup, until its next run");
    for gap in &erasure.not_covered {
        text.push(format_args!("not covered: {gap}"));
    }
    text.into_text()
}
