//! Prints a verdict: its summary, or with `--verbose` all its details.

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::export::check::{Bound, ExportReport};
use candor_ledger::internal::expiry::Expiry;
use candor_ledger::internal::quoted;
use candor_ledger::replay::LedgerReport;
use candor_ledger::verify::{Finding, Outcome};
use candor_records::judge::timeline::seconds;
use candor_report::summary::{Age, Basis, LINE_CHARS_MAX, StatedQuestion, Summary};
use candor_report::{Ending, Lateness};
use candor_runtime::now;
use serde_json::{Value, json};

use crate::args::{ExportArgs, Output, VerdictArgs, add_unmet};
use crate::report::TextReport;
use crate::{expiry, read, texts};

/// Whether the rules were kept, after a replay.
pub(crate) const LEDGER_RULES: &str =
    "Yes, the ledger's own. Whether its cases kept theirs takes a report";

impl VerdictArgs {
    /// Applies `--max-age` and `--until`.
    pub(crate) fn require_age(self, age: &Age, findings: &mut Vec<Finding>, outcome: &mut Outcome) {
        let too_old = self.max_age.and_then(|max_age| age.require(max_age, now()));
        let too_early = self.until.and_then(|until| age.require_after(until));
        add_unmet(too_old.into_iter().chain(too_early), findings, outcome);
    }

    /// Prints a verdict, and returns its exit status.
    pub(crate) fn print(
        self,
        summary: &Summary,
        output: Output,
        details: impl FnOnce() -> String,
        json: impl FnOnce() -> Value,
    ) -> u8 {
        read::print(&match output {
            Output::Json => format!("{:#}\n", add_to_json(json(), summary)),
            Output::Text => self.text(summary, details),
        });
        summary.outcome.exit_code()
    }

    /// Renders a verdict as text.
    pub(crate) fn text(self, summary: &Summary, details: impl FnOnce() -> String) -> String {
        let mut page = TextReport::default();
        if self.verbose {
            if let Some((label, warning)) = summary.leading_line() {
                page.line(label, warning);
            }
            page.text.push_str(&details());
            if let Some(contents) = summary.contents() {
                texts::write(&mut page, contents);
            }
            page.gap();
            page.line("question", &summary.question);
            page.line("answer", summary.answer_on_file());
            if summary.outcome == Outcome::Proved {
                if let Some((label, text)) = summary.line_on_cases() {
                    page.line(label, text);
                }
                let endings: Vec<_> = summary.endings().iter().map(Ending::describe).collect();
                page.list("ending", &endings);
                if let Some(covers) = &summary.covers {
                    page.line("covers", covers);
                }
                page.line("age", summary.age.describe(now()));
                page.list("not covered", &summary.limits());
            }
            page.list("warning", &summary.all_warnings());
        } else {
            for (label, text) in summary.lines(now(), "--verbose") {
                let labels = std::iter::once(label).chain(std::iter::repeat(""));
                for (label, part) in labels.zip(texts::wrap(&text, LINE_CHARS_MAX, 0)) {
                    page.line(label, part.trim_end());
                }
            }
        }

        page.outcome_line(summary.outcome);
        page.text
    }
}

/// Adds the keys of the summary. None depends on the local clock, so a report can be reproduced.
pub(crate) fn add_to_json(mut report: Value, summary: &Summary) -> Value {
    let age = (summary.outcome != Outcome::Tampered).then(|| {
        let as_of = summary.age.as_of().map(|time| time.to_string());
        json!({ "as_of": as_of, "witnesses": summary.age.witnesses() })
    });
    let question =
        json!({ "text": summary.question, "chosen_by_file": summary.unstated.is_some() });

    if let Some(report) = report.as_object_mut() {
        report.insert("question".to_owned(), question);
        report.insert(
            "endings".to_owned(),
            summary.endings().iter().map(Ending::to_json).collect(),
        );
        report.insert("extract".to_owned(), summary.is_extract.into());
        report.insert("answer".to_owned(), summary.full_answer().into());
        let causes = if summary.outcome == Outcome::Proved {
            &[]
        } else {
            summary.causes.as_slice()
        };
        report.insert("causes".to_owned(), causes.into());
        report.insert("not_covered".to_owned(), summary.limits().into());
        report.insert("contents".to_owned(), json!(summary.contents()));
        report.insert("age".to_owned(), age.into());
        report.insert("warnings".to_owned(), summary.all_warnings().into());
    }
    report
}

/// Returns the age of an export: that of its last entry whose time is known.
pub(crate) fn export_age(report: &ExportReport, outside: &OutsideReport) -> Age {
    let notes = report.checkpoint.as_slice();
    let mut last = report.last;
    // If the hidden last entry is the checkpoint's seal, the checkpoint states its time.
    if last.is_none() && report.size.last() == Some(report.to) {
        last = notes.first().and_then(|note| note.sealed);
    }
    Age::new(last.or(report.first), notes, outside)
}

pub(crate) fn for_export(
    report: &ExportReport,
    outside: &OutsideReport,
    args: &ExportArgs,
    lateness: Lateness,
) -> Summary {
    let bound = |word: &str, bound: Option<Bound>| match bound {
        Some(Bound::Seq(seq)) => format!(" {word} entry {seq}"),
        Some(Bound::Time(time)) => format!(" {word} {}", seconds(time)),
        None => String::new(),
    };
    let range = bound("from", args.from) + &bound("to", args.to);
    let mut query = StatedQuestion::of_subject(None, args.tenant.as_deref());
    if !range.is_empty() {
        query.about = Some(format!("the range{range}"));
    }
    query.flags = Some("a range to `candor-audit export`");

    let exported = format!("entries {} to {}", report.from, report.to);
    let about = query.describe(&exported, &report.tenant);
    let question = format!("Is this an export of {about}, unchanged and without gaps?");

    let dates = match (report.first, report.last) {
        (Some(first), Some(last)) => format!(", dated {} to {}", seconds(first), seconds(last)),
        _ => String::new(),
    };
    // A hash cannot show whose entry it stands for, so an honest export looks like a censored one.
    let answer = match report.hidden {
        0 => format!("Yes: {exported} are in place{dates}"),
        hidden => format!(
            "Unchanged, but gaps are not ruled out: {exported} are in place{dates}, but {hidden} of \
             them only as hashes, which could hide any record. A report proves that none is missing"
        ),
    };

    let remarks = (&*report.findings, &*report.caveats);
    let notes = report.checkpoint.as_slice();
    let basis = Basis::new(report.outcome, remarks, notes, outside).with_lateness(lateness);
    let mut summary = Summary::new(question, answer, export_age(report, outside), basis);
    summary.unstated = query.warning(&report.tenant);
    if report.hidden > 0 && report.tenant.is_empty() {
        summary.limit("whether the expired entries were due");
    } else if report.hidden > 0 {
        summary.limit("whether the hashes stand only for other tenants' entries");
    }
    summary.limit("entries outside this range");
    summary
}

pub(crate) fn for_ledger(
    report: &LedgerReport,
    outside: &OutsideReport,
    age: Age,
    expiries: &[Expiry],
) -> Summary {
    let origin = match &report.origin {
        Some(origin) => format!(" {}", quoted(origin)),
        None => String::new(),
    };
    let question = format!("Is the whole ledger{origin} unchanged, and does it follow the rules?");

    let last = report.size.0.saturating_sub(report.unsealed + 1);
    let answer = match expiry::describe(expiries) {
        Some(expired) => format!("Yes: of entries 0 to {last}, none is missing but {expired}"),
        None => format!("Yes: entries 0 to {last} were all replayed, and none is missing"),
    };

    let remarks = (&*report.findings, &*report.caveats);
    let basis = Basis::new(report.outcome, remarks, report.newest.as_slice(), outside);
    let mut summary = Summary::new(question, answer, age, basis);
    LEDGER_RULES.clone_into(&mut summary.rules);
    summary.limit(if outside.known.is_empty() {
        "later entries, if this is an old copy (pass --since)"
    } else {
        "later entries"
    });
    summary
}
