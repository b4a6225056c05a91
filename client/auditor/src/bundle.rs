//! `candor-audit verify` on a report of the console.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;

use candor_ledger::entry::Entry;
use candor_ledger::escape::escaped;
use candor_ledger::policy::Policy;
use candor_ledger::verify::{Fault, Judgement, Outcome};
use candor_records::judge::mandate::{Answer, Rating};
use candor_report::case_file::{CASE_FILE_EXTENSION, CaseTally};
use candor_report::strays::EventTotals;
use candor_report::summary::{self, Age};
use candor_report::{
    Bundle, CaseSummary, Expected, REPORT_LEN_MAX, Verification, verify_with_cases,
};
use serde_json::{Value, json};

use crate::args::{Output, Requirement, VerifyArgs};
use crate::progress::Progress;
use crate::read::ReadError;
use crate::records::{RecordCheck, Records};
use crate::report::{self, TextReport};
use crate::trust::TrustSummary;
use crate::{CommandResult, complete, saved_heads};

pub(crate) fn run(
    args: &VerifyArgs,
    page: &str,
    policy: &Policy,
    trust: &TrustSummary,
    output: Output,
) -> CommandResult {
    let unreadable = |problem| ReadError::new(&args.evidence, problem);
    let bundle = Bundle::parse(page).map_err(unreadable)?;

    let mut expected = Expected::default();
    expected.index = args.index.expected(&bundle.tenant, None)?;
    expected.index.origin.clone_from(&args.origin);
    expected.index.tenant.clone_from(&args.tenant);
    expected.approvers.clone_from(&args.approvers);
    expected.require_complete = args.requires(Requirement::Complete);
    expected.require_issued = args.requires(Requirement::Issued);
    expected.index.allow_unchecked = args.allows_unchecked();
    expected
        .add_subject(args.subject.as_deref().unwrap_or_default())
        .map_err(|problem| ReadError::new("--subject".as_ref(), problem))?;
    complete::replay_if_requested(args, &bundle.note, policy, &mut expected.index)?;

    let options = saved_heads::options(&args.since)?;
    let case_file = args.evidence.with_extension(CASE_FILE_EXTENSION);
    let cases = read_cases(&bundle, &case_file)
        .map_err(|error| ReadError::new(&case_file, error.to_string()))?;
    let mut verified =
        verify_with_cases(page, &bundle, cases.as_ref(), policy, &expected, &options)
            .map_err(unreadable)?;
    let report = &mut verified.report;
    args.require_contents(verified.contents.counts, report);
    args.require_dated(&verified.outside, report);
    let age = Age::new(verified.as_of, &report.notes, &verified.outside);
    args.verdict
        .require_age(&age, &mut report.findings, &mut report.outcome);

    let mut records = Records::new(output);
    for entry in verified.cases.iter().flat_map(|case| &case.entries) {
        if let Some(checked) = RecordCheck::from_entry(entry) {
            records.add(entry.seq, checked);
        }
    }

    let query = args
        .index
        .query(args.subject.as_deref(), args.tenant.as_deref());
    let mut summary = summary::of_report(&verified, &query);
    summary.warnings.extend(records.warnings());
    let findings = verified.report.findings.iter();
    let grave: Vec<_> = findings
        .filter(|finding| finding.fault >= Fault::NotUnderstood)
        .collect();
    // Without its receipt, the data may be as edited as the page.
    let mut codes = verified.report.findings.iter().map(|finding| finding.code);
    let has_intact_data = codes.all(|code| code != "not-issued");
    if has_intact_data && matches!(grave.as_slice(), [only] if only.code == "text-changed") {
        summary.no_answer = "None: do not rely on this page. Its data is intact, so `--restore-page \
             FILE` writes the page that belongs to it: verify and read that";
        if let Some(path) = &args.restore_page {
            restore_page(&bundle, path).map_err(|error| ReadError::new(path, error))?;
            summary.no_answer = "None: do not rely on this page. Verify and read the restored one";
        }
    }

    let details = || details(&verified, trust, &records);
    let json = || to_json(&verified, trust, &records);
    Ok(args.verdict.print(&summary, output, details, json))
}

fn restore_page(bundle: &Bundle, path: &Path) -> io::Result<()> {
    let page = bundle
        .render()
        .map_err(|finding| io::Error::other(finding.to_string()))?;
    File::create_new(path)?.write_all(page.as_bytes())
}

/// Reads a report's case file, if it has one, with one line in memory.
fn read_cases(bundle: &Bundle, path: &Path) -> io::Result<Option<CaseTally>> {
    if !bundle.has_case_file() || !path.try_exists()? {
        return Ok(None);
    }

    let file = File::open(path)?;
    let progress = Progress::new(file.metadata()?.len());
    let mut reader = BufReader::new(file);
    let line_len_max = u64::try_from(REPORT_LEN_MAX).unwrap_or(u64::MAX);
    let mut tally = CaseTally::new(bundle);
    loop {
        let mut line = Vec::new();
        let len = reader
            .by_ref()
            .take(line_len_max)
            .read_until(b'\n', &mut line)?;
        if len == 0 || tally.add(line).is_err() {
            break;
        }
        progress.advance(u64::try_from(len).unwrap_or_default());
    }
    progress.finish();
    Ok(Some(tally))
}

fn details(verified: &Verification, trust: &TrustSummary, records: &Records) -> String {
    let mut page = TextReport::default();
    let report = &verified.report;
    let scope = verified.nameless_scope.as_ref().unwrap_or(&report.subject);
    page.line("report", escaped(scope));
    page.line("", &verified.id);
    for (statement, judgement) in &verified.statements {
        page.judgement("claim", statement, judgement);
    }

    for (index, item) in verified.not_proved.iter().enumerate() {
        let label = if index == 0 { "limits" } else { "" };
        page.line(label, format_args!("- {item}"));
    }
    page.gap();
    page.outside(&verified.outside);

    page.line("log", escaped(&report.origin));
    page.trust(trust);
    for note in &report.notes {
        page.note(note);
    }

    page.tests(&report.tests, report.outcome);
    page.findings(&report.findings);
    page.text.push_str(&records.to_text());
    page.caveats(&report.caveats);
    page.text
}

fn to_json(verified: &Verification, trust: &TrustSummary, records: &Records) -> Value {
    let report = &verified.report;
    let claim = |(statement, judgement): &(String, Judgement)| {
        json!({
            "statement": statement,
            "verdict": judgement.verdict.as_str(),
            "reasons": judgement.reasons,
        })
    };
    let case = |case: &CaseSummary| {
        json!({
            "decision": case.id,
            "entries": case.entries.iter().map(|entry| entry.seq.0).collect::<Vec<_>>(),
            "governed": case.governed.map(Answer::name),
            "governed_today": case.rating.map(|rating| rating.answer().name()),
            "as_stated": case.rating.is_some_and(Rating::is_as_stated),
        })
    };

    // As in the text, a report that is not proved gives no answer.
    let is_proved = report.outcome == Outcome::Proved;
    let rating = if is_proved { verified.rating } else { None };

    let receipt = |entry: &Entry| json!({ "entry": entry.seq.0, "actor": entry.actor, "time": entry.time.to_string() });

    json!({
        "report": "candor.audit.report.v1",
        "outcome": report.outcome.as_str(),
        "exit_code": report.outcome.exit_code(),
        "id": verified.id,
        "issued": verified.issued.as_ref().map(receipt),
        "first_issued": verified.first_issued.as_ref().map(receipt),
        "origin": report.origin,
        "tenant": report.tenant,
        "scope": report.subject,
        "until": verified.as_of.map(|time| time.to_string()),
        "size": report.size.0,
        "claims": verified.statements.iter().map(claim).collect::<Vec<_>>(),
        "not_proved": verified.not_proved,
        "coverage": verified.coverage.as_ref().map(candor_report::coverage_json),
        "governed": rating.map(|rating| rating.answer().name()),
        "expired": verified.expired.as_ref().map(candor_report::Expired::to_json),
        "events": verified.events.as_ref().map(EventTotals::to_json),
        "case_count": verified.case_count,
        "cases": verified.cases.iter().map(case).collect::<Vec<_>>(),
        "trust": trust.to_json(),
        "outside": report::outside_json(&verified.outside),
        "checkpoints": report.notes.iter().map(report::note_json).collect::<Vec<_>>(),
        "tests": report::tests_json(&report.tests),
        "records": records.to_json(),
        "findings": report.findings.iter().map(report::finding_json).collect::<Vec<_>>(),
        "caveats": report.caveats,
    })
}
