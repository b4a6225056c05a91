//! `candor hold`: sets, lifts and lists legal holds.

use std::process::ExitCode;

use anyhow::ensure;
use candor_client::internal::ClientExt as _;
use candor_client::{Client, ErrorCode, HoldChange};
use candor_ledger::entry::{Body, Subject};
use candor_records::record::names::{self, display_subject};
use candor_records::record::schema::field;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::common::admin::table;
use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::output::{Lines, Output};
use crate::common::session::{self, Connection};

/// Set, lift and list legal holds, which keep a case from being erased.
#[derive(Subcommand)]
#[command(after_help = "\
Examples:
  candor hold set loan-17 --approver legal --reason matter-2026-114
  candor hold set --person customer-58213 --approver legal
  candor hold lift loan-17 --approver legal")]
pub(crate) enum Command {
    /// Keep all contents of a case, also later ones, from erasure and expiry.
    Set(ChangeArgs),
    /// End a hold. This erases nothing, and names the erasures that the hold has blocked.
    Lift(ChangeArgs),
    /// List the cases that are on hold, newest first.
    List {
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Args)]
pub(crate) struct ChangeArgs {
    /// ID of the case, or of its session. `model:NAME/VERSION` stands for a model's own records.
    #[arg(required_unless_present = "person")]
    case: Option<String>,
    /// In place of a case: all cases of this person, also later ones.
    #[arg(long, conflicts_with = "case")]
    person: Option<String>,
    /// Who has decided this. It is permanent.
    #[arg(long)]
    approver: String,
    /// A code for the reason, such as the number of a matter. It is permanent, so name no person.
    #[arg(long)]
    reason: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(command: &Command, output: Output) -> anyhow::Result<ExitCode> {
    session::block_on(async {
        let args = match command {
            Command::Set(args) | Command::Lift(args) => args,
            Command::List { connection } => return list(&connection.client()?, output).await,
        };
        let client = args.connection.client()?;
        if matches!(command, Command::Set(_)) {
            print_change("on hold", &set(&client, args).await?, output)
        } else {
            print_change("lifted", &lift(&client, args).await?, output)
        }
    })
}

async fn set(client: &Client, args: &ChangeArgs) -> anyhow::Result<HoldChange> {
    let reason = args.reason.as_deref();
    if let Some(person) = &args.person {
        return Ok(client
            .set_person_hold(person, &args.approver, reason)
            .await?);
    }

    let case = args.case.as_deref().unwrap_or_default();
    let subject = super::parse_subject(case)?;
    if !case.starts_with("decision:") {
        require_records(client, &subject).await?;
    }
    Ok(client.set_hold(&subject, &args.approver, reason).await?)
}

async fn lift(client: &Client, args: &ChangeArgs) -> anyhow::Result<HoldChange> {
    let reason = args.reason.as_deref();
    if let Some(person) = &args.person {
        return Ok(client
            .lift_person_hold(person, &args.approver, reason)
            .await?);
    }

    let subject = super::parse_subject(args.case.as_deref().unwrap_or_default())?;
    Ok(client.lift_hold(&subject, &args.approver, reason).await?)
}

/// A hold under a wrong ID looks like protection, and gives none.
async fn require_records(client: &Client, subject: &Subject) -> anyhow::Result<()> {
    let has_records = async || match subject {
        Subject::Decision(id) => client.cases(id).await.map(|set| !set.members().is_empty()),
        _ => client
            .auditlog(&subject.to_string())
            .await
            .map(|trail| !trail.entries.is_empty()),
    };
    let mut found = has_records().await;
    if matches!(found, Ok(false)) {
        for gap in client.flush_gateways().await? {
            eprintln!("warning: the search for this ID does not cover {gap}");
        }
        found = has_records().await;
    }

    // Any other failure, such as a token that may not read, is a warning of the hold.
    ensure!(
        found.unwrap_or_else(|error| error.error_code() != Some(ErrorCode::UnknownFingerprint)),
        "nothing was put on hold, because no case or session has this ID: look it up with \
         `candor record find ID`. To hold a case that has no records yet, write `decision:ID`"
    );
    Ok(())
}

async fn list(client: &Client, output: Output) -> anyhow::Result<ExitCode> {
    let mut rows = Vec::new();
    let mut holds = Vec::new();
    for hold in client.holds().await? {
        let Body::RecordAdd(add) = &hold.entry.body else {
            continue;
        };
        let subject = display_subject(&hold.entry.subject);
        let since = hold.entry.time.to_string();
        let approver = field::APPROVER.text().read(&add.record).map(names::display);
        let reason = field::REASON_CODE
            .text()
            .read(&add.record)
            .map(names::display);

        holds.push(json!({
            "subject": hold.entry.subject.to_string(),
            "seq": hold.seq().0,
            "since": since,
            "approver": approver,
            "reason": reason,
        }));
        rows.push([
            subject,
            since,
            approver.unwrap_or_default().into(),
            reason.unwrap_or_default().into(),
        ]);
    }

    output.print(json!({ "holds": holds }), || {
        if rows.is_empty() {
            return "nothing is on hold".to_owned();
        }
        table(["case", "since", "approver", "reason"], rows.into_iter())
    })
}

pub(super) fn print_change(
    label: &str,
    change: &HoldChange,
    output: Output,
) -> anyhow::Result<ExitCode> {
    for warning in &change.warnings {
        eprintln!("warning: {warning}");
    }

    let waiting = change.waiting.iter().map(|erasure| {
        json!({
            "seq": erasure.seq.0,
            "time": erasure.time.to_string(),
            "person": erasure.person,
            "roles": erasure.roles,
            "reason": erasure.reason,
            "approver": erasure.approver,
        })
    });
    let mut fields = recorded_json(&change.recorded);
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("waiting_erasures".to_owned(), waiting.collect());
        let others = change.cases.iter().map(ToString::to_string);
        fields.insert("other_cases".to_owned(), others.collect());
    }

    output.print(fields, || {
        let mut text = Lines::default();
        text.push(format_args!(
            "{label:<10} {}",
            change.recorded.entry.subject
        ));
        for case in &change.cases {
            text.push(format_args!("{label:<10} {case}"));
        }
        text.push(recorded_text(&change.recorded));
        for erasure in &change.waiting {
            text.push(format_args!("waiting    {erasure}"));
        }
        text.into_text()
    })
}
