//! `candor erase`.

use std::process::ExitCode;

use anyhow::bail;
use candor_client::{Client, Erasure, Gap, RemainingReason};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use clap::Args;
use serde_json::json;

use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::output::{Lines, Output};
use crate::common::session::{self, Connection, LostKeys};

const JOURNAL_NOTE: &str =
    "Records that still wait in a journal will arrive without their contents";

/// Permanently erase the contents of a decision or a person, or a cached output, from all nodes.
///
/// For a decision or a person, this also erases the cached outputs of their calls, and then lists
/// what remains and why. Records that still wait in a gateway's journal or in a spool reach the
/// ledger without their contents. Ledger entries and their proofs stay valid. Older backups still contain
/// the erased bytes. The exit status is 1 if a legal hold prevents any of it, or if the client lacks a
/// key that the tenant has registered; everything else is erased even then.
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
    /// Erase only the contents with this role. Repeatable. Default: all contents.
    #[arg(long)]
    role: Vec<String>,
    /// Reason as a single word, such as `gdpr-17`. It stays in the ledger permanently.
    #[arg(long)]
    reason: String,
    /// Approver as a single word. It stays in the ledger permanently.
    #[arg(long)]
    approver: String,
    #[command(flatten)]
    lost: LostKeys,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let erasure = session::block_on(async {
        let client = args.connection.client()?.with_lost_keys(&args.lost.ids);
        match (&args.person, &args.subject) {
            (Some(person), _) => erase_person(&client, person, args).await,
            (None, subject) => {
                erase_subject(&client, subject.as_deref().unwrap_or_default(), args).await
            }
        }
    })?;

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
    let fields = json!({
        "erased": erased.collect::<Vec<_>>(),
        "remaining": remaining.collect::<Vec<_>>(),
        "not_covered": gaps.collect::<Vec<_>>(),
    });

    output.print(fields, || {
        let mut text = Lines::default();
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
        text.push("remains    anything in a backup, until its next run");
        for gap in &erasure.not_covered {
            text.push(format_args!("not covered: {gap}"));
        }
        text.into_text()
    })?;

    LostKeys::explain(Gap::ensure_no_missing_key(&erasure.not_covered).map_err(Into::into))?;
    Ok(if erasure.is_blocked() {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

async fn erase_person(client: &Client, person: &str, args: &Arguments) -> anyhow::Result<Erasure> {
    let erasure = client
        .erase_person_partly(person, &args.reason, &args.approver)
        .await?;

    if erasure.erased.is_empty() && erasure.remaining.is_empty() {
        LostKeys::explain(Gap::ensure_no_missing_key(&erasure.not_covered).map_err(Into::into))?;
        let gaps: Vec<_> = erasure
            .not_covered
            .iter()
            .map(|gap| format!(". Not covered: {gap}"))
            .collect();
        bail!(
            "found nothing to erase about `{}`: the identifier must be the recorded one. {JOURNAL_NOTE}{}",
            escaped(person),
            gaps.concat()
        );
    }
    Ok(erasure)
}

async fn erase_subject(client: &Client, text: &str, args: &Arguments) -> anyhow::Result<Erasure> {
    // An id that looks like the beginning of a fingerprint must never erase that fingerprint's output.
    let subject = match candor_records::parse_subject(text) {
        Ok(subject) => subject,
        Err(_) => client.subject(text).await?,
    };

    let erasure = client
        .erase_subject(&subject, &args.role, &args.reason, &args.approver)
        .await?;
    if !erasure.erased.is_empty() {
        return Ok(erasure);
    }

    match erasure
        .remaining
        .iter()
        .find(|item| item.reason == RemainingReason::LegalHold)
    {
        Some(hold) => bail!(
            "{hold}, so nothing was erased; to lift a hold, run \
             `candor record add DECISION --kind hold --field action=lift --field approver=NAME`"
        ),
        None if !args.role.is_empty() => bail!(
            "`{subject}` has nothing left to erase under the role `{}`, but other contents may \
             remain. Erasable fields are in the role `texts`; omit --role to erase everything",
            escaped(&args.role.join("` or `"))
        ),
        None if matches!(subject, Subject::Decision(_)) => {
            bail!("`{subject}` has nothing left to erase. {JOURNAL_NOTE}")
        }
        None => bail!("`{subject}` has nothing left to erase"),
    }
}
