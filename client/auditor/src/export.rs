//! `candor-audit export`.

use std::path::Path;
use std::{fs, io};

use candor_ledger::anchoring::{OutsideProofs, OutsideReport};
use candor_ledger::digest::sha3_256;
use candor_ledger::escape::escaped;
use candor_ledger::export::check::{ExpectedExport, ExportCheck, ExportReport};
use candor_ledger::export::{
    CHECKPOINT_FILE, DIGESTED_FILES, ENTRIES_FILE, EXPORT_FILE, EXPORT_LEN_MAX, Export,
    GENESIS_FILE, MEMBERS_FILE, OUTSIDE_FILE,
};
use candor_ledger::internal::recovery::Recoveries;
use candor_ledger::note::NOTE_LEN_MAX;
use candor_ledger::policy::POLICY_LEN_MAX;
use candor_ledger::receipt::{RECEIPT_LEN_MAX, Receipt};
use candor_ledger::text::{self, TextError};
use candor_ledger::verify::{Fault, Finding, Outcome, Verdict};

use candor_report::Lateness;

use crate::args::{ExportArgs, Output, Requirement, find_undated};
use crate::directory::{LineReader, LineStatus};
use crate::progress::Progress;
use crate::read::{self, ReadError};
use crate::trust::TrustSummary;
use crate::{CommandResult, report, saved_heads, summary};

/// Large enough for 2,000 receipts.
const MEMBERS_LEN_MAX: usize = 64 << 20;

/// The result of checking an export directory.
pub(crate) struct CheckedExport {
    pub(crate) report: ExportReport,
    pub(crate) outside: OutsideReport,
    /// The digest of `export.json`, in hex.
    pub(crate) id: String,
    pub(crate) trust: TrustSummary,
    pub(crate) lateness: Lateness,
}

impl CheckedExport {
    /// Renders the verdict as text.
    pub(crate) fn to_text(&self, args: &ExportArgs) -> String {
        let summary = summary::for_export(&self.report, &self.outside, args, self.lateness);
        let details = || report::export_details(&self.report, &self.outside, &self.id, &self.trust);
        args.verdict.text(&summary, details)
    }
}

pub(crate) fn run(args: &ExportArgs, output: Output) -> CommandResult {
    let CheckedExport {
        report,
        outside,
        id,
        trust,
        lateness,
    } = check(args, &mut |_| ())?;
    let summary = summary::for_export(&report, &outside, args, lateness);
    let details = || report::export_details(&report, &outside, &id, &trust);
    let json = || report::export_json(&report, &outside, &id, &trust);
    Ok(args.verdict.print(&summary, output, details, json))
}

/// Checks an export directory. `on_line` receives each line that is checked.
pub(crate) fn check(
    args: &ExportArgs,
    on_line: &mut dyn FnMut(&[u8]),
) -> Result<CheckedExport, ReadError> {
    let (policy, trust) = TrustSummary::read(&args.trust)?;
    let path = args.dir.join(EXPORT_FILE);
    let description = read_original(&path, EXPORT_LEN_MAX, |bytes| Export::parse(bytes).is_ok())?;
    let export = Export::parse(&description).map_err(|error| ReadError::new(&path, error))?;
    let digests = export.files.clone();

    let mut check = ExportCheck::new(export, &policy);
    if is_inside(&args.trust.policy, &args.dir) {
        let message = "the trust policy is inside the export, so the exporter chose the keys: use \
                 your own policy";
        check.report(Finding::new(
            Fault::PolicyNotMet,
            "policy-of-the-export",
            "--trust",
            message,
        ));
    }

    let changes = membership_changes(&args.dir.join(MEMBERS_FILE))?;
    check.follow(&changes);
    for recovery in Recoveries::in_receipts(&changes) {
        check.remark(recovery.to_string());
    }

    let proofs = outside_proofs(&args.dir.join(OUTSIDE_FILE))?;
    check.outside(proofs, saved_heads::options(&args.since)?);
    for name in DIGESTED_FILES {
        let is_original = |bytes: &[u8]| digests.get(name) == Some(&sha3_256(bytes));
        check.push_file(
            name,
            &read_original(&args.dir.join(name), len_max(name), is_original)?,
        );
    }

    remark_on_unknown_files(&args.dir, &mut check)?;
    let mut lateness = Lateness::default();
    read_lines(&args.dir.join(ENTRIES_FILE), &mut check, &mut |line| {
        lateness.add_line(line);
        on_line(line);
    })?;
    let (mut report, outside) = check.finish_with_outside(&expectations(args));
    if args.require.contains(&Requirement::Contents) {
        return Err(ReadError::new(
            &args.dir,
            "an export has no contents: ask for evidence or a report",
        ));
    }
    if args.require.contains(&Requirement::Issued) {
        return Err(ReadError::new(
            &args.dir,
            "an export has no receipt: ask for a report",
        ));
    }
    if args.require.contains(&Requirement::Dated)
        && let Some(finding) = find_undated(&outside)
    {
        report.findings.push(finding);
        report.outcome = Outcome::of(&report.findings);
    }
    if args.require.contains(&Requirement::Complete) {
        require_complete(&mut report);
    }

    let age = summary::export_age(&report, &outside);
    args.verdict
        .require_age(&age, &mut report.findings, &mut report.outcome);
    Ok(CheckedExport {
        report,
        outside,
        id: hex::encode(sha3_256(&description)),
        trust,
        lateness,
    })
}

/// Reads the witnessed heads, time stamps and links. The file is absent if there are none.
pub(crate) fn outside_proofs(path: &Path) -> Result<OutsideProofs, ReadError> {
    if !path.exists() {
        return Ok(OutsideProofs::default());
    }

    let text = read::text(path, MEMBERS_LEN_MAX)?;
    OutsideProofs::parse(text.as_bytes()).map_err(|error| ReadError::new(path, error))
}

/// Reads the receipts of changes. The file is absent if members and keys never changed.
fn membership_changes(path: &Path) -> Result<Vec<Receipt>, ReadError> {
    if !path.exists() {
        return Ok(Vec::new());
    }

    let texts: Vec<String> = serde_json::from_str(&read::text(path, MEMBERS_LEN_MAX)?)
        .map_err(|error| ReadError::new(path, error))?;
    texts
        .iter()
        .map(|text| Receipt::parse(text.as_bytes()).map_err(|error| ReadError::new(path, error)))
        .collect()
}

/// Reads a file as the exporter wrote it, undoing changes to the byte order mark and line endings
/// made by an editor or a file transfer. Returns the bytes unchanged if that does not restore the
/// original.
fn read_original(
    path: &Path,
    len_max: usize,
    is_original: impl Fn(&[u8]) -> bool,
) -> Result<Vec<u8>, ReadError> {
    let bytes = read::file(path, len_max)?;
    if is_original(&bytes) {
        return Ok(bytes);
    }

    match text::read(&bytes) {
        Ok(text) if is_original(text.as_bytes()) => Ok(text.into()),
        Err(error @ TextError::Utf16) => Err(ReadError::new(path, error)),
        _ => Ok(bytes),
    }
}

/// Passes each entry to `on_line` and to the check, until the file ends or the check stops.
fn read_lines(
    path: &Path,
    check: &mut ExportCheck<'_>,
    on_line: &mut dyn FnMut(&[u8]),
) -> Result<(), ReadError> {
    let read_error = |error: io::Error| ReadError::new(path, error);
    let progress = Progress::new(fs::metadata(path).map_err(read_error)?.len());

    let mut lines = LineReader::open(path).map_err(read_error)?;
    let mut line = Vec::new();
    let mut is_first = true;
    loop {
        let status = lines.read(&mut line).map_err(read_error)?;
        // A byte order mark or trailing whitespace is never part of an entry, so it is stripped.
        let text = text::read(&line);
        if is_first && text == Err(TextError::Utf16) {
            return Err(ReadError::new(path, TextError::Utf16));
        }

        is_first = false;
        let entry = match &text {
            Ok(text) => text.trim_end().as_bytes(),
            Err(_) => line.as_slice(),
        };

        let mut push = || {
            on_line(entry);
            check.push_line(entry)
        };
        let should_continue = match status {
            LineStatus::Entry | LineStatus::Torn if entry.is_empty() => true,
            LineStatus::Entry => push(),
            LineStatus::Torn if entry.ends_with(b"}") => push(),
            LineStatus::End => false,
            LineStatus::Torn | LineStatus::TooLong => {
                let message =
                    "the last line is truncated, or a line exceeds the maximum entry size";
                check.report(Finding::new(
                    Fault::Tampered,
                    "entry-malformed",
                    ENTRIES_FILE,
                    message,
                ));
                false
            }
        };
        if !should_continue {
            break;
        }
        progress.advance(u64::try_from(line.len()).unwrap_or(0) + 1);
    }
    progress.finish();
    Ok(())
}

fn expectations(args: &ExportArgs) -> ExpectedExport {
    ExpectedExport {
        origin: args.origin.clone(),
        tenant: args.tenant.clone(),
        from: args.from,
        to: args.to,
    }
}

/// Adds a finding if completeness is not proved. It overrides success, but not a more severe
/// outcome.
fn require_complete(report: &mut ExportReport) {
    let complete = report.tests.complete.verdict;
    if complete == Verdict::Proved {
        return;
    }

    let message = format!("completeness was required but is {}", complete.in_words());
    let finding = Finding::new(
        Fault::PolicyNotMet,
        "not-complete",
        "the three tests",
        message,
    );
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

fn remark_on_unknown_files(dir: &Path, check: &mut ExportCheck<'_>) -> Result<(), ReadError> {
    let read_error = |error: io::Error| ReadError::new(dir, error);
    let mut unknown_files = Vec::new();
    for entry in fs::read_dir(dir).map_err(read_error)? {
        let name = entry.map_err(read_error)?.file_name();
        let name = name.to_string_lossy();
        let is_expected = [EXPORT_FILE, ENTRIES_FILE, MEMBERS_FILE, OUTSIDE_FILE].contains(&&*name)
            || DIGESTED_FILES.contains(&&*name);
        if !is_expected {
            unknown_files.push(escaped(&name).to_string());
        }
    }

    if !unknown_files.is_empty() {
        unknown_files.sort();
        let names = unknown_files.join(", ");
        check.remark(format!(
            "ignored files that are not part of an export: {names}"
        ));
    }
    Ok(())
}

/// Returns whether `file` is inside `dir`, after resolving both paths.
pub(crate) fn is_inside(file: &Path, dir: &Path) -> bool {
    match (file.canonicalize(), dir.canonicalize()) {
        (Ok(file), Ok(dir)) => file.starts_with(dir),
        _ => false,
    }
}
