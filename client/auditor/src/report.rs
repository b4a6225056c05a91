//! Renders reports as JSON, and their details as text for `--verbose`.
//!
//! The details are the outside evidence, the log, the trusted keys and their source, the range, what
//! was checked, and the verdicts. All text from a ledger or an evidence file is escaped.

use std::fmt::{self, Write as _};

use candor_ledger::anchoring::{Attested, OutsideReport};
use candor_ledger::escape::escaped;
use candor_ledger::export::check::ExportReport;
use candor_ledger::ids::Seq;
use candor_ledger::replay::LedgerReport;
use candor_ledger::time::Micros;
use candor_ledger::verify::{Finding, Judgement, NoteReport, Outcome, Report, Tests, Verdict};
use candor_report::summary::reworded;
use serde_json::{Value, json};

use crate::trust::TrustSummary;

/// The maximum number of findings in text output. JSON output is not limited.
const FINDINGS_SHOWN_MAX: usize = 20;

/// The width of the label column in text output.
const LABEL_WIDTH: usize = 14;

/// Renders the details of the report on an evidence file.
pub(crate) fn evidence_details(
    report: &Report,
    outside: &OutsideReport,
    trust: &TrustSummary,
    records: &str,
) -> String {
    let mut page = TextReport::default();
    page.outside(outside);
    page.line("log", escaped(&report.origin));
    page.line("subject", describe_subject(&report.tenant, &report.subject));
    page.line("as of", format_args!("size {}", report.size));
    page.trust(trust);
    for note in &report.notes {
        page.note(note);
    }

    page.gap();
    for claim in &report.claims {
        page.judgement("claim", &claim.statement, &claim.judgement);
    }

    page.tests(&report.tests, report.outcome);
    page.findings(&report.findings);
    page.text.push_str(records);
    page.caveats(&report.caveats);
    page.text
}

/// Renders the report on an evidence file as JSON.
pub(crate) fn evidence_json(
    report: &Report,
    outside: &OutsideReport,
    trust: &TrustSummary,
    records: &Value,
) -> Value {
    let claims = report.claims.iter().map(|claim| {
        json!({
            "type": claim.claim.kind(),
            "statement": claim.statement,
            "verdict": claim.judgement.verdict.as_str(),
            "reasons": claim.judgement.reasons,
        })
    });

    json!({
        "report": "candor.audit.evidence.v1",
        "outcome": report.outcome.as_str(),
        "exit_code": report.outcome.exit_code(),
        "origin": report.origin,
        "tenant": report.tenant,
        "subject": report.subject,
        "size": report.size.0,
        "trust": trust.to_json(),
        "outside": outside_json(outside),
        "checkpoints": report.notes.iter().map(note_json).collect::<Vec<_>>(),
        "claims": claims.collect::<Vec<_>>(),
        "tests": tests_json(&report.tests),
        "records": records,
        "findings": report.findings.iter().map(finding_json).collect::<Vec<_>>(),
        "caveats": report.caveats,
    })
}

/// Renders the details of the report on a ledger.
pub(crate) fn ledger_details(
    report: &LedgerReport,
    outside: &OutsideReport,
    trust: &TrustSummary,
    compared: &str,
    records: &str,
) -> String {
    let mut page = TextReport::default();
    page.outside(outside);
    page.line(
        "log",
        escaped(report.origin.as_deref().unwrap_or("unknown")),
    );
    match report.size.last() {
        Some(last) => page.line(
            "range",
            match report.seals {
                0 => format!("entries 0 to {last}"),
                _ => format!("entries 0 to {last}, all replayed"),
            },
        ),
        None => page.line("range", "no entries"),
    }

    page.trust(trust);
    page.line(
        "checked",
        format_args!(
            "{compared}, {}, {}",
            count(report.seals, "seal"),
            count(report.checkpoints, "retained checkpoint")
        ),
    );
    page.line(
        "root",
        format_args!("{} at size {}", report.root, report.size),
    );
    if let Some(newest) = &report.newest {
        page.note(newest);
    }

    page.tests(&report.tests, report.outcome);
    page.findings(&report.findings);
    page.text.push_str(records);
    page.caveats(&report.caveats);
    page.text
}

/// Renders the report on a ledger as JSON.
pub(crate) fn ledger_json(
    report: &LedgerReport,
    outside: &OutsideReport,
    trust: &TrustSummary,
    records: &Value,
) -> Value {
    json!({
        "report": "candor.audit.ledger.v1",
        "outcome": report.outcome.as_str(),
        "exit_code": report.outcome.exit_code(),
        "origin": report.origin,
        "size": report.size.0,
        "root": report.root.to_string(),
        "head": report.head.to_string(),
        "time": report.time.map(|time| time.to_string()),
        "trust": trust.to_json(),
        "outside": outside_json(outside),
        "newest_checkpoint": report.newest.as_ref().map(note_json),
        "checkpoints": report.checkpoints,
        "seals": report.seals,
        "unsealed": report.unsealed,
        "stopped": report.stopped.map(|Seq(seq)| seq),
        "tests": tests_json(&report.tests),
        "records": records,
        "findings": report.findings.iter().map(finding_json).collect::<Vec<_>>(),
        "caveats": report.caveats,
    })
}

/// Renders the details of the report on an export.
pub(crate) fn export_details(
    report: &ExportReport,
    outside: &OutsideReport,
    id: &str,
    trust: &TrustSummary,
) -> String {
    let mut page = TextReport::default();
    page.outside(outside);
    page.line("log", escaped(&report.origin));
    page.line("export", format_args!("sha3-256:{id}"));
    let from = report.from;
    let to = report.to;
    page.line(
        "range",
        format_args!("entries {from} to {to} as of size {}", report.size),
    );

    let when = |time: Option<Micros>| match time {
        Some(time) => format!("at {time}"),
        None => "hidden".to_owned(),
    };
    let first = when(report.first);
    let last = when(report.last);
    page.line("", format_args!("first entry {first}, last entry {last}"));

    page.line(
        "disclosed",
        match report.hidden {
            0 => format!("all {}", format_entry_count(report.shown)),
            hidden if report.tenant.is_empty() => format!(
                "{}; {hidden} expired ones as hashes only",
                format_entry_count(report.shown)
            ),
            hidden => format!(
                "{} of tenant {} and of the log itself; {hidden} others as hashes only",
                format_entry_count(report.shown),
                escaped(&report.tenant)
            ),
        },
    );

    page.trust(trust);
    if let Some(checkpoint) = &report.checkpoint {
        page.note(checkpoint);
    }

    page.tests(&report.tests, report.outcome);
    page.findings(&report.findings);
    page.caveats(&report.caveats);
    page.text
}

/// Renders the report on an export as JSON.
pub(crate) fn export_json(
    report: &ExportReport,
    outside: &OutsideReport,
    id: &str,
    trust: &TrustSummary,
) -> Value {
    json!({
        "report": "candor.audit.export.v1",
        "outcome": report.outcome.as_str(),
        "exit_code": report.outcome.exit_code(),
        "export": format!("sha3-256:{id}"),
        "origin": report.origin,
        "tenant": report.tenant,
        "from": report.from.0,
        "to": report.to.0,
        "size": report.size.0,
        "first_time": report.first.map(|time| time.to_string()),
        "last_time": report.last.map(|time| time.to_string()),
        "shown": report.shown,
        "hidden": report.hidden,
        "trust": trust.to_json(),
        "outside": outside_json(outside),
        "checkpoint": report.checkpoint.as_ref().map(note_json),
        "tests": tests_json(&report.tests),
        "findings": report.findings.iter().map(finding_json).collect::<Vec<_>>(),
        "caveats": report.caveats,
    })
}

fn format_entry_count(number: u64) -> String {
    match number {
        1 => "1 entry".to_owned(),
        number => format!("{number} entries"),
    }
}

/// Formats a number with a singular or plural noun.
pub(crate) fn count(number: u64, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// A buffer of labelled lines.
#[derive(Default)]
pub(crate) struct TextReport {
    pub(crate) text: String,
}

impl TextReport {
    pub(crate) fn line(&mut self, label: &str, content: impl fmt::Display) {
        writeln!(self.text, "{label:LABEL_WIDTH$}{content}")
            .expect("invariant: writing to a string cannot fail");
    }

    /// Prints a blank line.
    pub(crate) fn gap(&mut self) {
        self.text.push('\n');
    }

    /// Prints the first lines of a verdict: how far it holds against the operator.
    pub(crate) fn outside(&mut self, outside: &OutsideReport) {
        let mut lines = outside.summary();
        if let Some(seen) = outside.records_seen {
            let before = seen.before.map(|seq| format!(" before entry {seq}"));
            let before = before.unwrap_or_default();
            lines.push(format!(
                "an outsider had seen the records{before} by {}",
                seen.by
            ));
        }
        if let Some(gap) = &outside.clock_gap {
            lines.push(format!(
                "entry {} is dated {}; its first outside time is {}, by {}",
                gap.seq,
                gap.dated,
                gap.seen,
                escaped(&gap.source)
            ));
        }
        self.list("assurance", &lines);
    }

    pub(crate) fn trust(&mut self, trust: &TrustSummary) {
        for (label, line) in trust.lines() {
            self.line(label, line);
        }
    }

    /// Prints the verdict on a checkpoint's signed note.
    pub(crate) fn note(&mut self, note: &NoteReport) {
        let size = note.size.map_or("?".to_owned(), |size| size.to_string());
        let sealed = note
            .sealed
            .map_or(String::new(), |time| format!(", sealed {time}"));
        let verdict = note.judgement.verdict.in_words();
        self.line(
            "checkpoint",
            format_args!("size {size}{sealed} ({}): {verdict}", escaped(&note.place)),
        );
        for reason in note
            .judgement
            .reasons
            .iter()
            .filter_map(|text| reworded(text))
        {
            self.line("", reason);
        }

        let vouched: Vec<String> = note.vouched.iter().map(ToString::to_string).collect();
        if !vouched.is_empty() {
            self.line(
                "",
                format_args!("vouched for by nodes {}", vouched.join(", ")),
            );
        }

        self.names("witnessed by", &note.witnessed);
        self.names("ignored signatures from unknown keys:", &note.unknown);
        self.names("cosignatures dated before the seal:", &note.early);
    }

    pub(crate) fn judgement(&mut self, label: &str, statement: &str, judgement: &Judgement) {
        let verdict = judgement.verdict.in_words();
        self.line(label, format_args!("{verdict}: {statement}"));
        self.reasons(judgement);
    }

    fn reasons(&mut self, judgement: &Judgement) {
        for reason in judgement.reasons.iter().filter_map(|text| reworded(text)) {
            self.line("", format_args!("- {reason}"));
        }
    }

    /// Prints the verdicts on the three tests: tamper-evident, independently verifiable, complete.
    pub(crate) fn tests(&mut self, tests: &Tests, outcome: Outcome) {
        self.gap();
        for (name, judgement) in named_tests(tests) {
            let label = if name == TAMPER_EVIDENT { "tests" } else { "" };
            // A file can prove all its claims without claiming this.
            if outcome == Outcome::Proved && judgement.verdict == Verdict::NotProved {
                self.line(label, format_args!("not claimed: {name}"));
                self.reasons(judgement);
            } else {
                self.judgement(label, name, judgement);
            }
        }
    }

    pub(crate) fn findings(&mut self, findings: &[Finding]) {
        if findings.is_empty() {
            return;
        }

        self.gap();
        for finding in findings.iter().take(FINDINGS_SHOWN_MAX) {
            self.line(
                "finding",
                format_args!("{} [{}, {}]", finding, finding.fault, finding.code),
            );
        }

        let more = findings.len().saturating_sub(FINDINGS_SHOWN_MAX);
        if more > 0 {
            self.line(
                "",
                format_args!("and {more} more (use --output json to list all)"),
            );
        }
    }

    pub(crate) fn caveats(&mut self, caveats: &[String]) {
        self.gap();
        self.list("note", caveats);
    }

    /// Prints one line for each item, with the label before the first.
    pub(crate) fn list(&mut self, label: &str, items: &[String]) {
        for (index, item) in items.iter().enumerate() {
            self.line(if index == 0 { label } else { "" }, item);
        }
    }

    pub(crate) fn outcome(&mut self, outcome: Outcome) {
        self.gap();
        self.outcome_line(outcome);
    }

    pub(crate) fn outcome_line(&mut self, outcome: Outcome) {
        let word = outcome.as_str().to_uppercase();
        self.line(
            "outcome",
            format_args!("{word} (exit status {})", outcome.exit_code()),
        );
    }

    fn names(&mut self, label: &str, names: &[String]) {
        if !names.is_empty() {
            let names: Vec<String> = names.iter().map(|name| escaped(name).to_string()).collect();
            self.line("", format_args!("{label} {}", names.join(", ")));
        }
    }
}

pub(crate) fn outside_json(outside: &OutsideReport) -> Value {
    let attested = |attestation: &Attested| {
        let time = attestation.time.map(|time| time.to_string());
        json!({ "name": attestation.name, "size": attestation.size.0, "time": time })
    };
    let list = |list: &[Attested]| list.iter().map(attested).collect::<Vec<_>>();
    let silences = outside.silences.iter().map(|silence| {
        json!({
            "after": silence.after.0,
            "from": silence.from.to_string(),
            "to": silence.to.to_string(),
        })
    });
    let gap = outside.clock_gap.as_ref().map(|gap| {
        let dated = gap.dated.to_string();
        let seen = gap.seen.to_string();
        json!({ "seq": gap.seq.0, "dated": dated, "source": gap.source, "seen": seen })
    });
    let records_seen = outside
        .records_seen
        .map(|seen| json!({ "by": seen.by.to_string(), "before": seen.before.map(|seq| seq.0) }));

    json!({
        "summary": outside.summary(),
        "genesis_pinned": outside.genesis_pinned,
        "needed": outside.needed.0,
        "witnessed": outside.witnessed.map(|size| size.0),
        "witnesses": list(&outside.witnesses),
        "checkers": list(&outside.checkers),
        "timestamps": list(&outside.timestamps),
        "known": list(&outside.known),
        "no_later_than": outside.no_later_than.as_ref().map(attested),
        "records_seen": records_seen,
        "confirmed": outside.confirmed.as_ref().map(attested),
        "clock_gap": gap,
        "silences": silences.collect::<Vec<_>>(),
    })
}

pub(crate) fn tests_json(tests: &Tests) -> Value {
    let members = named_tests(tests).map(|(name, judgement)| {
        let key = name.replace([' ', '-'], "_");
        let verdict = judgement.verdict.as_str();
        (
            key,
            json!({ "verdict": verdict, "reasons": judgement.reasons }),
        )
    });
    Value::Object(members.into_iter().collect())
}

pub(crate) fn finding_json(finding: &Finding) -> Value {
    json!({
        "fault": finding.fault.to_string(),
        "code": finding.code,
        "seq": finding.seq.map(|Seq(seq)| seq),
        "place": finding.place,
        "problem": finding.problem,
        "expected": finding.expected,
        "found": finding.found,
    })
}

pub(crate) fn note_json(note: &NoteReport) -> Value {
    json!({
        "place": note.place,
        "verdict": note.judgement.verdict.as_str(),
        "reasons": note.judgement.reasons,
        "size": note.size.map(|size| size.0),
        "sealed": note.sealed.map(|time| time.to_string()),
        "keyset": note.keyset,
        "signatures": note.signatures.iter().map(|family| family.name()).collect::<Vec<_>>(),
        "vouched": note.vouched.iter().map(|node| node.0).collect::<Vec<_>>(),
        "witnessed": note.witnessed,
        "unknown": note.unknown,
        "early": note.early,
        "one_machine": note.one_machine,
        "distrusted": note.distrusted,
    })
}

const TAMPER_EVIDENT: &str = "tamper-evident";

fn named_tests(tests: &Tests) -> [(&'static str, &Judgement); 3] {
    [
        (TAMPER_EVIDENT, &tests.tamper_evident),
        ("independently verifiable", &tests.independently_verifiable),
        ("complete", &tests.complete),
    ]
}

fn describe_subject(tenant: &str, subject: &str) -> String {
    if tenant.is_empty() {
        return format!("{} (the log itself)", escaped(subject));
    }
    format!("{} of tenant {}", escaped(subject), escaped(tenant))
}
