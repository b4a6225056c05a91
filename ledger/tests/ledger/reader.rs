//! Reads an export in the same way as the auditor's tool.

use candor_ledger::export::check::{ExpectedExport, ExportCheck, ExportReport};
use candor_ledger::export::{DIGESTED_FILES, ENTRIES_FILE, EXPORT_FILE, Export};
use candor_ledger::policy::Policy;
use candor_ledger::verify::{Fault, Finding};

use candor_test_support::pack::Folder;

/// Returns `None` if the files cannot be read as an export.
pub(crate) fn check(
    folder: &Folder,
    policy: &Policy,
    question: &ExpectedExport,
) -> Option<ExportReport> {
    let export = Export::parse(&folder[EXPORT_FILE]).ok()?;
    let mut check = ExportCheck::new(export, policy);
    for name in DIGESTED_FILES {
        check.push_file(name, &folder[name]);
    }

    let mut lines = folder[ENTRIES_FILE].split(|byte| *byte == b'\n').peekable();
    while let Some(line) = lines.next() {
        let is_last = lines.peek().is_none();
        if is_last && !line.is_empty() {
            let fault = Fault::Tampered;
            let code = "entry-malformed";
            check.report(Finding::new(
                fault,
                code,
                ENTRIES_FILE,
                "its last line does not end",
            ));
        }

        if is_last || !check.push_line(line) {
            break;
        }
    }
    Some(check.finish(question))
}
