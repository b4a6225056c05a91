//! `candor-audit mandates`.

use std::collections::BTreeMap;

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::export::check::ExportReport;
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles;
use candor_ledger::time::Micros;
use candor_records::judge::mandate::{
    Approvals, Finding, Judgement, Rating, judge, rests_on_retraction, retracted_violations,
};
use candor_records::record::view::Revision;
use serde_json::{Value, json};

use crate::args::{MandatesArgs, Output};
use crate::report::{self, TextReport, count};
use crate::{COULD_NOT_CHECK, CommandResult, export, read};

/// The exit status "policy not met".
const VIOLATED: u8 = 4;

/// The maximum number of findings in text output. JSON output is not limited.
const LISTED_MAX: usize = 50;

/// The records of one tenant.
#[derive(Default)]
struct Tenant {
    approvals: Approvals,
    cases: BTreeMap<String, Vec<Entry>>,
}

struct Case {
    tenant: String,
    id: String,
    judgement: Judgement,
}

/// The verdicts on an export.
#[derive(Default)]
struct Verdicts {
    cases: Vec<Case>,
    /// The cases of which nothing is left to judge, and whose retracted records were a violation.
    retracted: Vec<Case>,
    /// The cases that have only trials in shadow or staging, which are counted apart.
    trials: Vec<Case>,
    /// Whether a decider has retracted a whole case that was no violation, but not governed either.
    has_own_retraction: bool,
}

pub(crate) fn run(args: &MandatesArgs, output: Output) -> CommandResult {
    let mut tenants = BTreeMap::new();
    let checked = export::check(&args.export, &mut |line| collect_record(&mut tenants, line))?;
    let verdict = checked.to_text(&args.export);
    let export::CheckedExport {
        report: export,
        outside,
        id,
        trust,
        ..
    } = checked;
    let is_proved = export.outcome.exit_code() == 0;
    if !is_proved {
        tenants.clear();
    }

    let Verdicts {
        cases,
        retracted,
        trials,
        has_own_retraction,
    } = judge_all(tenants, &export, &args.approvers);
    let mut worst = cases.iter().map(|case| case.judgement.rating()).max();
    // A retraction is its writer's statement, so it cannot turn a violation into a yes.
    let is_yes_withheld = has_own_retraction && worst == Some(Rating::Yes);
    if !retracted.is_empty() || is_yes_withheld {
        worst = worst.max(Some(Rating::AsStated));
    }

    // Any entry that the export leaves out could be a withdrawal or a violation.
    let is_partial = export.from != Seq(0) || export.hidden > 0;
    let governed = match worst {
        Some(worst) if worst == Rating::No || !is_partial => worst,
        // There is no case, or the export is partial and shows no violation.
        _ => Rating::NotEvidenced,
    };

    let status = match governed {
        _ if !is_proved => export.outcome.exit_code(),
        Rating::Yes => 0,
        Rating::No => VIOLATED,
        _ => COULD_NOT_CHECK,
    };

    read::print(&match output {
        Output::Json => {
            let report = json!({
                "report": "candor.audit.mandates.v1",
                "export": report::export_json(&export, &outside, &id, &trust),
                "governed": governed.answer().name(),
                "as_stated": governed.is_as_stated(),
                "cases_as_stated": count_with_rating(&cases, Rating::AsStated),
                "partial": is_partial,
                "cases": cases.iter().map(Case::to_json).collect::<Vec<_>>(),
                "trials": trials.iter().map(Case::to_json).collect::<Vec<_>>(),
                "retracted_violations": retracted.iter().map(Case::to_json).collect::<Vec<_>>(),
            });
            format!("{report:#}\n")
        }
        Output::Text if is_proved => {
            // The export's outcome is not the command's.
            let verdict = verdict
                .strip_suffix(" (exit status 0)\n")
                .unwrap_or(&verdict);
            format!("{verdict}\n")
                + &render_text(
                    &cases,
                    &retracted,
                    &trials,
                    governed,
                    is_partial,
                    is_yes_withheld,
                )
        }
        Output::Text => verdict,
    });

    Ok(status)
}

/// Files a record or an erasure under its case, or else with its tenant's approvals.
fn collect_record(tenants: &mut BTreeMap<String, Tenant>, line: &[u8]) {
    // Any other line is the hash of a hidden entry, or is reported by the export's check.
    let Ok(entry) = Entry::parse(line) else {
        return;
    };
    if !matches!(entry.body, Body::RecordAdd(_) | Body::Erase(_)) {
        return;
    }

    let tenant = tenants.entry(entry.tenant.clone()).or_default();
    match &entry.subject {
        subject if roles::is_subject(subject) => tenant.approvals.add(&entry),
        Subject::Decision(id) => tenant.cases.entry(id.clone()).or_default().push(entry),
        _ => tenant.approvals.add(&entry),
    }
}

fn judge_all(
    tenants: BTreeMap<String, Tenant>,
    export: &ExportReport,
    approvers: &[String],
) -> Verdicts {
    let mut verdicts = Verdicts::default();
    let revision = Revision::default();
    let as_of = export.last.unwrap_or_default();
    for (name, mut tenant) in tenants {
        if export.from != Seq(0) {
            tenant.approvals.set_partial();
        }

        for (id, entries) in tenant.cases {
            let entries: Vec<_> = entries.iter().collect();
            let mut judgement = judge(&entries, &tenant.approvals, approvers, as_of);
            let mut list = &mut verdicts.cases;
            if judgement.is_trial() {
                list = &mut verdicts.trials;
            }
            if judgement.findings.is_empty() {
                // As in `judge`, a review that was still due counts as missed.
                let end = Micros(u64::MAX);
                judgement.findings =
                    retracted_violations(&entries, &tenant.approvals, approvers, end);
                list = &mut verdicts.retracted;
                verdicts.has_own_retraction |= judgement.findings.is_empty()
                    && rests_on_retraction(revision, &entries, &tenant.approvals, approvers);
            }

            if !judgement.findings.is_empty() {
                let tenant = name.clone();
                list.push(Case {
                    tenant,
                    id,
                    judgement,
                });
            }
        }
    }
    verdicts
}

fn count_with_rating(cases: &[Case], rating: Rating) -> usize {
    cases
        .iter()
        .filter(|case| case.judgement.rating() == rating)
        .count()
}

fn render_text(
    cases: &[Case],
    retracted: &[Case],
    trials: &[Case],
    governed: Rating,
    is_partial: bool,
    is_yes_withheld: bool,
) -> String {
    let mut page = TextReport::default();
    page.gap();

    let mut unresolved: Vec<(&Case, &Finding)> = Vec::new();
    for case in cases {
        for finding in &case.judgement.findings {
            if !finding.is_satisfied() {
                unresolved.push((case, finding));
            }
        }
    }

    unresolved.sort_by_key(|(_, finding)| (std::cmp::Reverse(finding.rating()), finding.entry));
    for (case, finding) in unresolved.iter().take(LISTED_MAX) {
        let id = escaped(&case.id);
        let question = finding.question;
        let answer = finding.answer;
        page.line("case", format_args!("{id}: {question} {answer}, {finding}"));
    }

    if unresolved.len() > LISTED_MAX {
        let more = unresolved.len() - LISTED_MAX;
        page.line(
            "",
            format_args!("and {more} more (use --output json to list all)"),
        );
    }
    if let Some(first) = retracted.first() {
        let total = count(retracted.len().try_into().unwrap_or(u64::MAX), "case");
        let first = escaped(&first.id);
        let caveat = format_args!(
            "the records of {total} with a violation were retracted, such as {first} (use --output json to list all)"
        );
        page.line("caveat", caveat);
    }

    if !trials.is_empty() {
        let total = count(trials.len().try_into().unwrap_or(u64::MAX), "case");
        let broken = count_with_rating(trials, Rating::No);
        let caveat = format_args!(
            "the verdict leaves out {total} from shadow or staging, {broken} with a violation (use --output json to list all)"
        );
        page.line("caveat", caveat);
    }

    if is_yes_withheld {
        let caveat = "decisions were retracted that were not shown to be governed";
        page.line("caveat", caveat);
    }
    if is_partial {
        let caveat = "the export leaves out entries, which could withdraw an approval: ask for \
                      one from entry 0, made with the right `audit-all`";
        page.line("caveat", caveat);
    }

    let yes = count_with_rating(cases, Rating::Yes);
    let stated = count_with_rating(cases, Rating::AsStated);
    let open = count_with_rating(cases, Rating::NotEvidenced);
    let no = count_with_rating(cases, Rating::No);
    let total = count(cases.len().try_into().unwrap_or(u64::MAX), "case");
    page.line(
        "governed",
        format_args!(
            "{governed}. Of {total}: {yes} yes, {stated} as stated afterwards, {open} not \
             evidenced, {no} no"
        ),
    );
    page.text
}

impl Case {
    fn to_json(&self) -> Value {
        let judgement = self.judgement.to_json();
        json!({ "tenant": self.tenant, "decision": self.id, "judgement": judgement })
    }
}
