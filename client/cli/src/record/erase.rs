//! `candor erase`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use anyhow::{Context as _, bail, ensure};
use candor_client::internal::CandidateReviewExt as _;
use candor_client::{
    Candidate, CandidateReview, Client, Erasure, ErasurePreview, ErasureStatus, ErasureTarget,
    Error, Gap, Remaining, RemainingReason,
};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::Fingerprint;
use clap::Args;
use serde_json::{Value, json};

use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::output::{self, Lines, Output};
use crate::common::session::{self, Connection, LostKeys};

/// Permanently erase the contents of a case or a person, or a cached output.
///
/// For a decision or a person, this also erases the cached outputs of their calls, and then lists
/// what remains and why. Records that still wait in a gateway's journal or in a spool reach the
/// ledger without their contents. Ledger entries and their proofs stay valid. A backup loses the erased
/// bytes in its next run. The exit status is 0 only if the erasure is complete, also when it is repeated. If
/// a legal hold or a missing tenant key prevents a part, the rest is still erased. After a failure
/// halfway, it lists what is erased for certain.
///
/// Calls that only may be the person's are listed as candidates, and kept. Read them, and repeat the
/// command with `--include` or `--exclude`. In a terminal, it shows a preview and asks first.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor erase loan-17 --reason gdpr-17 --approver dpo
  candor erase --person customer-58213 --dry-run
  candor erase --person customer-58213 --reason gdpr-17 --approver dpo")]
pub(crate) struct Arguments {
    /// Decision ID, or a subject. For a fingerprint, its outputs are erased, with their copies in the calls that got them.
    #[arg(required_unless_present = "person")]
    subject: Option<String>,
    /// Erase every decision about this person, named by the identifier that was recorded.
    #[arg(long, value_name = "ID", conflicts_with_all = ["subject", "role"])]
    person: Option<String>,
    /// Erase only the contents with this role. A role that the case never had is refused. Repeatable. Default: all contents.
    #[arg(long)]
    role: Vec<String>,
    /// Reason, such as `gdpr-17`. It stays in the ledger permanently.
    #[arg(long, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Approver. It stays in the ledger permanently.
    #[arg(long, required_unless_present = "dry_run")]
    approver: Option<String>,
    /// Also erase these candidates: their entry numbers with commas, or `all`.
    #[arg(long, value_name = "ENTRIES", value_delimiter = ',')]
    include: Vec<String>,
    /// Record that these candidates are somebody else's: their entry numbers, or `all` that are not included.
    #[arg(long, value_name = "ENTRIES", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Show what would be erased, and erase nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask in a terminal.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    lost: LostKeys,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let Some(erasure) = session::block_on(erase(args, output))? else {
        return Ok(ExitCode::SUCCESS);
    };
    output.print(to_json(&erasure), || to_text(&erasure, args))?;

    if let Some(error) = erasure.error() {
        return LostKeys::explain(Err(error)).context(format!("{} The cause", erasure.summary()));
    }
    ensure!(
        erasure.status() == ErasureStatus::Complete,
        erasure.summary()
    );
    if output == Output::Table && !erasure.erased.is_empty() {
        eprintln!("The erasure is complete. {}", erasure.summary());
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns `None` after a dry run.
async fn erase(args: &Arguments, output: Output) -> anyhow::Result<Option<Erasure>> {
    let review = CandidateReview::parse(&args.include, &args.exclude).map_err(Error::from)?;
    let client = args.connection.client()?.with_lost_keys(&args.lost.ids);

    let subject;
    let target = if let Some(person) = &args.person {
        ErasureTarget::Person(person)
    } else {
        // An id that looks like the beginning of a fingerprint must never erase that one's output.
        let text = args.subject.as_deref().unwrap_or_default();
        subject = match candor_records::parse_subject(text) {
            Ok(subject) => as_fingerprint(&client, text, subject).await?,
            Err(_) => client.subject(text).await?,
        };
        ErasureTarget::Subject(&subject, &args.role)
    };

    let asks = !args.yes
        && io::stdin().is_terminal()
        && io::stdout().is_terminal()
        && io::stderr().is_terminal();
    if args.dry_run || asks {
        let preview = explain_roles(client.preview_erasure(target, &review).await)?;
        if args.dry_run {
            output.print(preview_json(&preview), || preview_text(&preview))?;
            return Ok(None);
        }
        eprintln!("{}", preview_text(&preview).trim_end());
        output::confirm("Erase this for good?")?;
    }

    let reason = args.reason.as_deref().unwrap_or_default();
    let approver = args.approver.as_deref().unwrap_or_default();
    let erasure = client.run_reviewed_erasure(target, &review, reason, approver);
    Ok(Some(explain_roles(erasure.await)?))
}

/// A whole fingerprint without its prefix reads as a decision ID too. A case with that ID wins.
async fn as_fingerprint(client: &Client, text: &str, subject: Subject) -> Result<Subject, Error> {
    let (Subject::Decision(id), Ok(fingerprint)) = (&subject, Fingerprint::parse(text.trim()))
    else {
        return Ok(subject);
    };
    let is_cached = client.cases(id).await?.members().is_empty()
        && client.resolve(&fingerprint.to_hex()).await.is_ok();
    Ok(if is_cached {
        Subject::Fingerprint(fingerprint)
    } else {
        subject
    })
}

fn explain_roles<T>(result: Result<T, Error>) -> anyhow::Result<T> {
    match result {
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
    json!({
        "status": erasure.status().as_str(),
        "summary": erasure.summary(),
        "erased": erased.collect::<Vec<_>>(),
        "remaining": remaining_json(&erasure.remaining),
        "candidates": candidates_json(&erasure.candidates),
        "not_covered": gaps_json(&erasure.not_covered),
        "unattributed_contents": erasure.unattributed_contents,
    })
}

fn preview_json(preview: &ErasurePreview) -> Value {
    let erasable = preview.erasable.iter();
    let erasable =
        erasable.map(|(subject, what)| json!({ "subject": subject.to_string(), "what": what }));
    json!({
        "summary": preview.summary(),
        "erasable": erasable.collect::<Vec<_>>(),
        "losing_answers": preview.losing_answers.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "joint_records": preview.joint_records.iter().map(|(_, seq)| seq.0).collect::<Vec<_>>(),
        "branches": preview.branches,
        "remaining": remaining_json(&preview.remaining),
        "candidates": candidates_json(&preview.candidates),
        "not_covered": gaps_json(&preview.not_covered),
    })
}

fn remaining_json(remaining: &[Remaining]) -> Value {
    let to_json = |item: &Remaining| {
        json!({
            "subject": item.subject.to_string(),
            "reason": item.reason.as_str(),
            "description": item.description,
        })
    };
    remaining.iter().map(to_json).collect()
}

fn candidates_json(candidates: &[Candidate]) -> Value {
    let to_json = |candidate: &Candidate| {
        json!({
            "entry": candidate.entry.0,
            "subject": candidate.subject.to_string(),
            "entries": candidate.entries.iter().map(|seq| seq.0).collect::<Vec<_>>(),
            "reason": candidate.reason.as_str(),
            "description": candidate.description(),
            "passage": candidate.passage,
        })
    };
    candidates.iter().map(to_json).collect()
}

fn gaps_json(gaps: &[Gap]) -> Value {
    let to_json = |gap: &Gap| json!({ "reason": gap.as_str(), "description": gap.to_string() });
    gaps.iter().map(to_json).collect()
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

    push_remaining(&mut text, &erasure.remaining, &erasure.candidates);
    text.push("remains    anything in a backup, until its next run");
    push_open_points(&mut text, &erasure.not_covered, &erasure.candidates);
    text.into_text()
}

fn preview_text(preview: &ErasurePreview) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for (subject, _) in &preview.erasable {
        *counts.entry(subject.to_string()).or_default() += 1;
    }

    let mut text = Lines::default();
    text.push(preview.summary());
    for (subject, count) in counts {
        text.push(format_args!("to erase   {count} of {}", escaped(&subject)));
    }
    let mut remaining = preview.remaining.clone();
    remaining.retain(|item| item.reason != RemainingReason::Permanent);
    push_remaining(&mut text, &remaining, &preview.candidates);
    push_open_points(&mut text, &preview.not_covered, &preview.candidates);
    text.into_text()
}

/// Candidates remain too, but have lines of their own.
fn push_remaining(text: &mut Lines, remaining: &[Remaining], candidates: &[Candidate]) {
    for item in remaining {
        if candidates.is_empty() || item.reason != RemainingReason::Unattributed {
            text.push(format_args!("remains    {item}"));
        }
    }
}

fn push_open_points(text: &mut Lines, gaps: &[Gap], candidates: &[Candidate]) {
    for gap in gaps {
        text.push(format_args!("not covered: {gap}"));
    }
    for candidate in candidates {
        text.push(format_args!("candidate  {candidate}"));
        if let Some(passage) = &candidate.passage {
            text.push(format_args!("           \"{}\"", escaped(passage)));
        }
    }
    if let Some(Candidate { entry, .. }) = candidates.first() {
        text.push("Read each candidate with `candor record show CASE --contents`.");
        text.push(format_args!("Then add `--include {entry}` to erase one, or `--exclude {entry}` if it is somebody else's."));
    }
}
