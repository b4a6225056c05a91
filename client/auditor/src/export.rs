//! `candor-audit export`.

use std::fs;
use std::io;
use std::path::Path;

use candor_ledger::digest::sha3_256;
use candor_ledger::export::check::{ExportCheck, ExportQuestion, ExportReport};
use candor_ledger::export::{
    CHECKPOINT_FILE, DIGESTED_FILES, ENTRIES_FILE, EXPORT_FILE, EXPORT_LEN_MAX, Export,
    GENESIS_FILE, MEMBERS_FILE,
};
use candor_ledger::note::NOTE_LEN_MAX;
use candor_ledger::policy::POLICY_LEN_MAX;
use candor_ledger::receipt::{RECEIPT_LEN_MAX, Receipt};
use candor_ledger::shown::shown;
use candor_ledger::text::{self, TextError};
use candor_ledger::verify::{Fault, Finding, Outcome, Verdict};

use crate::Done;
use crate::args::{ExportArgs, Output, Requirement};
use crate::directory::{Line, Lines};
use crate::progress::Progress;
use crate::read::{self, CouldNotRead};
use crate::report;
use crate::trust::TrustSummary;

/// Room for 2,000 receipts.
const MEMBERS_LEN_MAX: usize = 64 << 20;

pub(crate) fn run(args: &ExportArgs, output: Output) -> Done {
    let (policy, trust) = TrustSummary::read(&args.trust)?;
    let path = args.dir.join(EXPORT_FILE);
    let description = as_sent(&path, EXPORT_LEN_MAX, |bytes| Export::parse(bytes).is_ok())?;
    let export = Export::parse(&description).map_err(|error| CouldNotRead::new(&path, error))?;
    let digests = export.files.clone();
    let mut check = ExportCheck::new(export, &policy);
    if lies_in(&args.trust.policy, &args.dir) {
        let problem =
            "the trust policy lies in the export, so its maker chose the keys: bring your own";
        let (code, place) = ("policy-of-the-export", "--trust");
        check.report(Finding::new(Fault::PolicyNotMet, code, place, problem));
    }
    check.follow(&membership_changes(&args.dir.join(MEMBERS_FILE))?);
    for name in DIGESTED_FILES {
        let is_sent = |bytes: &[u8]| digests.get(name) == Some(&sha3_256(bytes));
        check.push_file(
            name,
            &as_sent(&args.dir.join(name), len_max(name), is_sent)?,
        );
    }
    remark_strangers(&args.dir, &mut check)?;
    read_lines(&args.dir.join(ENTRIES_FILE), &mut check)?;
    let mut report = check.finish(&question(args));
    if args.require == Some(Requirement::Complete) {
        require_complete(&mut report);
    }
    let id = hex::encode(sha3_256(&description));
    read::print(&match output {
        Output::Json => format!("{:#}\n", report::export_json(&report, &id, &trust)),
        Output::Text => report::export_text(&report, &id, &trust),
    });
    Ok(report.outcome.exit_code())
}

/// An export of a cluster whose members never changed has no such file.
fn membership_changes(path: &Path) -> Result<Vec<Receipt>, CouldNotRead> {
    if !path.exists() {
        return Ok(Vec::new());
    }
    let texts: Vec<String> = serde_json::from_str(&read::text(path, MEMBERS_LEN_MAX)?)
        .map_err(|error| CouldNotRead::new(path, error))?;
    let parse = |text: &String| Receipt::parse(text.as_bytes());
    let receipts: Result<_, _> = texts.iter().map(parse).collect();
    receipts.map_err(|error| CouldNotRead::new(path, error))
}

/// A file as its maker wrote it, if no more happened to it than that an editor or a transfer changed marks
/// and line ends; as it is otherwise.
fn as_sent(
    path: &Path,
    len_max: usize,
    is_sent: impl Fn(&[u8]) -> bool,
) -> Result<Vec<u8>, CouldNotRead> {
    let bytes = read::file(path, len_max)?;
    match text::read(&bytes) {
        _ if is_sent(&bytes) => Ok(bytes),
        Ok(text) if is_sent(text.as_bytes()) => Ok(text.into()),
        Err(error @ TextError::Utf16) => Err(CouldNotRead::new(path, error)),
        _ => Ok(bytes),
    }
}

fn read_lines(path: &Path, check: &mut ExportCheck<'_>) -> Result<(), CouldNotRead> {
    let failed = |error: io::Error| CouldNotRead::new(path, error);
    let progress = Progress::new(fs::metadata(path).map_err(failed)?.len());
    let mut lines = Lines::open(path).map_err(failed)?;
    let (mut line, mut is_first) = (Vec::new(), true);
    loop {
        let read = lines.read(&mut line).map_err(failed)?;
        // Nothing that an editor or a transfer puts around a line can be part of an entry.
        let text = text::read(&line);
        if is_first && text == Err(TextError::Utf16) {
            return Err(CouldNotRead::new(path, TextError::Utf16));
        }
        is_first = false;
        let entry = text
            .as_ref()
            .map_or(&*line, |text| text.trim_end().as_bytes());
        let goes_on = match read {
            Line::Entry | Line::Torn if entry.is_empty() => true,
            Line::Entry => check.push_line(entry),
            Line::Torn if entry.ends_with(b"}") => check.push_line(entry),
            Line::End => false,
            Line::Torn | Line::TooLong => {
                let problem = "its last line does not end, or is longer than an entry can be";
                let (fault, code) = (Fault::Tampered, "entry-malformed");
                check.report(Finding::new(fault, code, ENTRIES_FILE, problem));
                false
            }
        };
        if !goes_on {
            break;
        }
        progress.advance(u64::try_from(line.len()).unwrap_or(0) + 1);
    }
    progress.finish();
    Ok(())
}

fn question(args: &ExportArgs) -> ExportQuestion {
    ExportQuestion {
        origin: args.origin.clone(),
        tenant: args.tenant.clone(),
        from: args.from,
        to: args.to,
    }
}

/// A requirement that is not met replaces success and nothing graver.
fn require_complete(report: &mut ExportReport) {
    let complete = report.tests.complete.verdict;
    if complete == Verdict::Proved {
        return;
    }
    let problem = format!("completeness was required and is {}", complete.in_words());
    let (fault, code) = (Fault::PolicyNotMet, "not-complete");
    let finding = Finding::new(fault, code, "the three tests", problem);
    report.findings.push(finding);
    report.outcome = Outcome::of(&report.findings);
}

fn len_max(name: &str) -> usize {
    match name {
        CHECKPOINT_FILE => NOTE_LEN_MAX,
        GENESIS_FILE => RECEIPT_LEN_MAX,
        _ => POLICY_LEN_MAX,
    }
}

fn remark_strangers(dir: &Path, check: &mut ExportCheck<'_>) -> Result<(), CouldNotRead> {
    let failed = |error: io::Error| CouldNotRead::new(dir, error);
    let mut strangers = Vec::new();
    for found in fs::read_dir(dir).map_err(failed)? {
        let name = found.map_err(failed)?.file_name();
        let name = name.to_string_lossy();
        let is_ours = [EXPORT_FILE, ENTRIES_FILE, MEMBERS_FILE].contains(&&*name)
            || DIGESTED_FILES.contains(&&*name);
        if !is_ours {
            strangers.push(shown(&name).to_string());
        }
    }
    if !strangers.is_empty() {
        strangers.sort();
        let names = strangers.join(", ");
        check.remark(format!(
            "what is no part of an export was not looked at: {names}"
        ));
    }
    Ok(())
}

/// Whether a file lies in a folder, whatever both are called.
fn lies_in(file: &Path, dir: &Path) -> bool {
    match (file.canonicalize(), dir.canonicalize()) {
        (Ok(file), Ok(dir)) => file.starts_with(dir),
        _ => false,
    }
}
