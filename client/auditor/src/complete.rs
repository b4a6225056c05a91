//! `candor-audit verify` on index evidence.

use std::ffi::OsString;
use std::path::Path;

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::Entry;
use candor_ledger::escape::escaped;
use candor_ledger::ids::TreeSize;
use candor_ledger::index::{ExpectedIndex, IndexEvidence, IndexReport, verify_index_evidence};
use candor_ledger::internal::ReplayExt as _;
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::replay::Replay;
use candor_ledger::verify::Outcome;
use candor_report::summary::{self, Age};
use clap::{Args as _, FromArgMatches as _};
use serde_json::{Value, json};

use crate::args::{LedgerArgs, Output, Requirement, VerifyArgs};
use crate::expiry::ExpiryAudit;
use crate::read::ReadError;
use crate::recompute::Recomputation;
use crate::records::{RecordCheck, Records};
use crate::report::{self, TextReport};
use crate::trust::TrustSummary;
use crate::{CommandResult, ledger, saved_heads};

/// The maximum number of entries in text output. JSON output is not limited.
const LISTED_MAX: usize = 50;

pub(crate) fn run(
    args: &VerifyArgs,
    bytes: &[u8],
    policy: &Policy,
    trust: &TrustSummary,
    output: Output,
) -> CommandResult {
    if args.requires(Requirement::Contents) {
        let problem = "a complete answer has no contents: ask for evidence or a report";
        return Err(ReadError::new(&args.evidence, problem));
    }

    let file =
        IndexEvidence::parse(bytes).map_err(|error| ReadError::new(&args.evidence, error))?;
    let mut expected = args.index.expected(&file.tenant, args.subject.as_deref())?;
    expected.origin.clone_from(&args.origin);
    expected.tenant.clone_from(&args.tenant);
    expected.allow_unchecked = args.allows_unchecked();
    replay_if_requested(args, &file.note, policy, &mut expected)?;

    let mut report = verify_index_evidence(
        &file,
        policy,
        &expected,
        &saved_heads::options(&args.since)?,
    );
    let verdict = &mut report.report;
    args.require_report(verdict);
    args.require_dated(&report.outside, verdict);
    let age = Age::new(report.until, &verdict.notes, &report.outside);
    args.verdict
        .require_age(&age, &mut verdict.findings, &mut verdict.outcome);

    let mut records = Records::new(output);
    let mut matches = Vec::new();
    let matching_seqs = report.matches.as_deref().unwrap_or_default();
    for source in &file.entries {
        let is_match = matching_seqs.binary_search(&source.index).is_ok();
        if (is_match || report.erasures.binary_search(&source.index).is_ok())
            && let Ok(entry) = Entry::parse(source.line.as_bytes())
        {
            if let Some(checked) = RecordCheck::from_entry(&entry) {
                records.add(entry.seq, checked);
            }
            if is_match {
                matches.push(entry);
            }
        }
    }

    let query = args
        .index
        .query(args.subject.as_deref(), args.tenant.as_deref());
    let mut summary = summary::of_index(&report, &matches, &query);
    summary.warnings.extend(records.warnings());
    let details = || details(&report, &matches, trust, &records);
    let json = || to_json(&report, &matches, trust, &records);
    Ok(args.verdict.print(&summary, output, details, json))
}

/// Returns the arguments of `candor-audit ledger SOURCE`, with its defaults.
pub(crate) fn ledger_args(args: &VerifyArgs, source: &Path) -> Result<LedgerArgs, ReadError> {
    // Parsing a command line gives clap's defaults. `--trust` is required, and replaced below.
    let mut words: Vec<OsString> = vec!["ledger".into(), "--trust=-".into(), "--".into()];
    words.push(source.into());
    let mut ledger = LedgerArgs::augment_args(clap::Command::new("ledger"))
        .try_get_matches_from(words)
        .and_then(|matches| LedgerArgs::from_arg_matches(&matches))
        .map_err(|error| ReadError::new(source, error))?;

    ledger.trust.clone_from(&args.trust);
    #[cfg(feature = "online")]
    {
        ledger.ca.clone_from(&args.index.ca);
        ledger.token_file.clone_from(&args.index.token_file);
    }
    Ok(ledger)
}

/// Replays the ledger in `--replay`, which must contain the file's checkpoint, and notes the result
/// in `expected`.
pub(crate) fn replay_if_requested(
    args: &VerifyArgs,
    note: &str,
    policy: &Policy,
    expected: &mut ExpectedIndex,
) -> Result<(), ReadError> {
    let Some(source) = &args.index.replay else {
        return Ok(());
    };

    let source = &ledger_args(args, source)?;
    let note = Note::parse(note.as_bytes()).ok();
    let Some(Checkpoint {
        origin, size, root, ..
    }) = note.and_then(|note| Checkpoint::parse(&note.text).ok())
    else {
        // The verdict on the file says why.
        return Ok(());
    };

    // Witnesses are required for the file's checkpoint, not for whatever the ledger has after it.
    let policy = policy.without_witnessed().without_retired_algorithms();
    let is_pinned = policy
        .pins()
        .iter()
        .any(|pin| pin.origin == origin && pin.size == size && pin.root == root);
    let policy = if is_pinned {
        policy
    } else {
        policy
            .with_lines(&format!("pin {origin} {size} {root}"))
            .map_err(|error| ReadError::new(&source.trust.policy, error))?
    };

    let mut expiries = ExpiryAudit::default();
    let (report, index) = loop {
        let mut replay = Replay::new(&policy);
        replay.ignore_clock();
        if let Some(size) = args.index.accept_expiries_before {
            replay.accept_expiries_before(TreeSize(size));
        }
        // Nothing is skipped: recomputing the index is the purpose of this replay.
        let index = Recomputation::attach(&mut replay, false);

        let mut records = Records::new(Output::Text);
        let audit = ledger::audit_source(source, replay, &mut records, &mut expiries)?;
        if !expiries.must_repeat {
            break (audit.report, index);
        }
    };

    if report.outcome == Outcome::Proved && report.origin == Some(origin) && report.size >= size {
        expected.replayed = Some((size, root));
        expected.unchecked = index.unchecked();
    }
    expected.replay_findings = report.findings;
    Ok(())
}

fn details(
    index: &IndexReport,
    matches: &[Entry],
    trust: &TrustSummary,
    records: &Records,
) -> String {
    let mut page = TextReport::default();
    let report = &index.report;
    page.judgement("claim", &index.statement, &report.tests.complete);
    page.outside(&index.outside);
    page.line("log", escaped(&report.origin));
    page.trust(trust);
    for note in &report.notes {
        page.note(note);
    }

    if !matches.is_empty() {
        page.gap();
    }
    for entry in matches.iter().take(LISTED_MAX) {
        let subject = entry.subject.to_string();
        let line = format!("{} {} {}", entry.time, entry.op(), escaped(&subject));
        page.line(&format!("entry {}", entry.seq), line);
    }

    if matches.len() > LISTED_MAX {
        let more = matches.len() - LISTED_MAX;
        page.line(
            "",
            format_args!("and {more} more (use --output json to list all)"),
        );
    }

    page.tests(&report.tests, report.outcome);
    page.findings(&report.findings);
    page.text.push_str(&records.to_text());
    page.caveats(&report.caveats);
    page.text
}

fn to_json(
    index: &IndexReport,
    matches: &[Entry],
    trust: &TrustSummary,
    records: &Records,
) -> Value {
    let report = &index.report;
    let names = index
        .names
        .iter()
        .map(|name| json!({ "by": name.by().as_str(), "name": name.text() }));
    let entry = |entry: &Entry| {
        json!({
            "seq": entry.seq.0,
            "time": entry.time.to_string(),
            "op": entry.op().as_str(),
            "subject": entry.subject.to_string(),
        })
    };

    json!({
        "report": "candor.audit.index.v1",
        "outcome": report.outcome.as_str(),
        "exit_code": report.outcome.exit_code(),
        "origin": report.origin,
        "tenant": report.tenant,
        "names": names.collect::<Vec<_>>(),
        "coverage": index.coverage.as_ref().map(candor_report::coverage_json),
        "statement": index.statement,
        "recomputed_by": index.recomputed_by,
        "expired": index.matches.is_some().then(|| candor_report::expired_json(index.expired)),
        "from": index.from.0,
        "to": index.to.0,
        "until": index.until.map(|time| time.to_string()),
        "size": report.size.0,
        "matches": index.matches.is_some().then(|| matches.iter().map(entry).collect::<Vec<_>>()),
        "trust": trust.to_json(),
        "outside": report::outside_json(&index.outside),
        "checkpoints": report.notes.iter().map(report::note_json).collect::<Vec<_>>(),
        "tests": report::tests_json(&report.tests),
        "records": records.to_json(),
        "findings": report.findings.iter().map(report::finding_json).collect::<Vec<_>>(),
        "caveats": report.caveats,
    })
}
