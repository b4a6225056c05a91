//! Prints a verdict: its summary, or with `--verbose` all its details.

use std::time::SystemTime;

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::export::check::{Bound, ExportReport};
use candor_ledger::replay::LedgerReport;
use candor_ledger::time::Micros;
use candor_ledger::verify::{Finding, Outcome, quoted};
use candor_records::timeline::seconds;
use candor_report::summary::{Age, Asked, Basis, Summary};
use serde_json::{Value, json};

use crate::args::{ExportArgs, Output, VerdictArgs};
use crate::read;
use crate::report::TextReport;

/// Returns the local time.
pub(crate) fn now() -> Micros {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Micros(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
}

impl VerdictArgs {
    /// Applies `--max-age`. It overrides success, but not a more severe outcome.
    pub(crate) fn require_age(self, age: &Age, findings: &mut Vec<Finding>, outcome: &mut Outcome) {
        let unmet = self.max_age.and_then(|max| age.require(max, now()));
        if let Some(finding) = unmet.filter(|_| *outcome != Outcome::Tampered) {
            findings.push(finding);
            if *outcome == Outcome::Proved {
                *outcome = Outcome::PolicyNotMet;
            }
        }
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
            page.text = details();
            page.gap();
            page.line("question", &summary.question);
            if summary.outcome == Outcome::Proved {
                page.line("answer", &summary.answer);
                if let Some(covers) = &summary.covers {
                    page.line("covers", covers);
                }
                page.line("age", summary.age.describe(now()));
                page.list("not covered", &summary.limits());
            }
            page.list("warning", &summary.all_warnings());
        } else {
            for (label, text) in summary.lines(now(), "--verbose") {
                page.line(label, text);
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
        report.insert("age".to_owned(), age.into());
        report.insert("warnings".to_owned(), summary.all_warnings().into());
    }
    report
}

/// Returns the age of an export: that of its last entry whose time is known.
pub(crate) fn age_of_export(report: &ExportReport, outside: &OutsideReport) -> Age {
    let notes = report.checkpoint.as_slice();
    let is_to_the_end = report.size.last() == Some(report.to);
    let sealed = notes.first().filter(|_| is_to_the_end);
    let last = report.last.or(sealed.and_then(|note| note.sealed));
    Age::new(last.or(report.first), notes, outside)
}

pub(crate) fn of_export(
    report: &ExportReport,
    outside: &OutsideReport,
    args: &ExportArgs,
) -> Summary {
    let bound = |word: &str, bound: Option<Bound>| match bound {
        Some(Bound::Seq(seq)) => format!(" {word} entry {seq}"),
        Some(Bound::Time(time)) => format!(" {word} {}", seconds(time)),
        None => String::new(),
    };
    let range = bound("from", args.from) + &bound("to", args.to);
    let mut asked = Asked::of_subject(None, args.tenant.as_deref());
    asked.about = (!range.is_empty()).then(|| format!("the range{range}"));
    asked.flags = Some("a range to `candor audit export`");

    let own = format!("entries {} to {}", report.from, report.to);
    let about = asked.describe(&own, &report.tenant);
    let question = format!("Is this an export of {about}, unchanged and without gaps?");
    let dates = report.first.zip(report.last);
    let dates =
        dates.map(|(first, last)| format!(", dated {} to {}", seconds(first), seconds(last)));
    let hashed = match report.hidden {
        0 => String::new(),
        hidden => format!(", {hidden} of them only as hashes"),
    };
    let answer = format!(
        "Yes: {own} are in place{hashed}{}",
        dates.unwrap_or_default()
    );
    let remarks = (&*report.findings, &*report.caveats);
    let notes = report.checkpoint.as_slice();
    let basis = Basis::new(report.outcome, remarks, notes, outside);
    let mut summary = Summary::new(question, answer, age_of_export(report, outside), basis);
    summary.unstated = asked.warning(&report.tenant);
    if report.hidden > 0 {
        summary.limit("whether the hashes stand only for other tenants' entries");
    }
    summary.limit("entries outside this range");
    summary
}

pub(crate) fn of_ledger(report: &LedgerReport, outside: &OutsideReport, age: Age) -> Summary {
    let origin = report
        .origin
        .as_deref()
        .map(|it| format!(" {}", quoted(it)));
    let origin = origin.unwrap_or_default();
    let question = format!("Is the whole ledger{origin} unchanged, and does it follow the rules?");
    let last = report.size.0.saturating_sub(report.unsealed + 1);
    let answer = format!("Yes: entries 0 to {last} were all replayed, and none is missing");
    let remarks = (&*report.findings, &*report.caveats);
    let basis = Basis::new(report.outcome, remarks, report.newest.as_slice(), outside);
    let mut summary = Summary::new(question, answer, age, basis);
    summary.limit(if outside.known.is_empty() {
        "later entries, if this is an old copy (pass --since)"
    } else {
        "later entries"
    });
    summary
}
