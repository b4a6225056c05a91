//! The first two pages of a report on a period or a case, for a reader who does not know Candor.
//!
//! Every list here has a limit, so that they fit on two sheets of A4 whatever the number of cases.
//! From layout 5 on, `overview` arranges these sections.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_records::judge::mandate::{Document, Mandate, Question, document_title};
use candor_records::record::layout::Layout;
use candor_records::record::schema::{ModelEvent, RecordKind, field};
use candor_records::record::view::Record;

use super::case_names::case_name;
use super::exceptions::{Response, Violation, describe_findings, is_failed_test};
use super::gaps::{self, REASON_CHARS_MAX};
use super::html::{Html, Text, cell};
use super::sections::required_flag;
use super::words::{
    ITEMS_MAX, NAME_CHARS_MAX, breach, counted, day, join_first, number, readable, truncate,
};
use super::{decisions, headline, measures, totals};
use crate::bundle::{Completeness, Topic};
use crate::cases::{Case, ModelName, Selection, approver_list};

pub(super) fn write(page: &mut Html, selection: &Selection<'_>, violations: &[Violation<'_>]) {
    let gaps = [gaps::in_report(selection), gaps::in_cases(selection)].concat();
    page.line("<div class=\"front\">");
    write_issuer(page, selection);
    let introduction = format!(
        "This report is drawn from a tamper-evident log of automated decisions (account \"{}\"), as \
         it stood on {}. A case is one decision with its records. Each is checked against the terms \
         on which the operator approved the model.",
        selection.bundle.tenant,
        day(selection.local(selection.as_of))
    );
    page.text("p class=\"quiet\"", &introduction);

    headline::write(page, selection, !gaps.is_empty());
    section(page, "The system", |page| write_models(page, selection));
    section(page, "What was decided", |page| {
        decisions::write(page, selection);
    });

    if let Some(events) = &selection.totals {
        section(page, "Is anything left out?", |page| {
            totals::write(page, selection, events);
        });
    }

    let title = "What went wrong, and what was done about it";
    section(page, title, |page| {
        write_violations(page, selection, violations);
    });
    if selection.bundle.scope.is_period() {
        let title = format!("Fairness and drift {}", page.stated());
        section(page, &title, |page| {
            write_fairness_and_drift(page, selection);
        });
    }

    let title = format!("What the laws ask {}", page.stated());
    section(page, &title, |page| write_laws(page, selection));
    section(page, "What is not evidenced", |page| {
        let always = "The log cannot show a decision that was never recorded, or that what a record \
             says is true.";
        page.list(&[gaps, vec![always.to_owned()]].concat());
    });
    write_how_to_check(page, selection);
    page.line("</div>");
}

/// Says who the report is from, if it states that.
pub(super) fn write_issuer(page: &mut Html, selection: &Selection<'_>) {
    let Some(issuer) = &selection.bundle.unverified.issuer else {
        return;
    };

    let zone = issuer
        .zone
        .as_ref()
        .map_or("UTC", |zone| zone.name.as_str());
    let issued_by = if page.layout >= Layout::V6 {
        "Issued by the operator of the log:"
    } else {
        "Issued by"
    };
    let parts = [
        (issued_by, issuer.organisation.as_deref()),
        ("Prepared by", issuer.author.as_deref()),
        ("Contact:", issuer.contact.as_deref()),
        ("Time zone of the dates:", Some(zone)),
    ];
    let sentences = parts.into_iter().filter_map(|(label, value)| {
        let value = truncate(value?.trim_end_matches('.'), REASON_CHARS_MAX);
        Some(format!("{label} {value}."))
    });
    let text = sentences.collect::<Vec<_>>().join(" ");
    page.line(format_args!("<p>{} {}</p>", Text(&text), page.stated()));
}

/// Adds a section whose body `add` writes. `title` is markup.
pub(super) fn section(page: &mut Html, title: &str, add: impl FnOnce(&mut Html)) {
    page.line(format_args!("<section>\n<h2>{title}</h2>"));
    add(page);
    page.line("</section>");
}

pub(super) fn write_models(page: &mut Html, selection: &Selection<'_>) {
    let models = &selection.figures.cases_by_model;
    if models.is_empty() {
        return page.text("p", "No record names a model.");
    }

    let rows = models.iter().take(ITEMS_MAX).map(|(model, cases)| {
        let model = ModelName::from_key(model);
        let events: Vec<_> = selection
            .lifecycles
            .iter()
            .filter(|(version, _)| model.covers(version))
            .flat_map(|(_, entries)| entries)
            .copied()
            .collect();
        let name = truncate(&selection.bundle.display_name(&model.name), NAME_CHARS_MAX);
        let version = model.version.as_deref().unwrap_or("not recorded");
        let version = truncate(&selection.bundle.display_name(version), NAME_CHARS_MAX);
        vec![
            cell(&format!("{name}, version {version}")),
            number(*cases),
            cell(&describe_approval(selection, &events)),
            cell(&describe_documents(selection, &events)),
        ]
    });
    // From layout 5 on, the first page lists each approval with its own cases.
    let approved = if selection.bundle.layout() >= Layout::V5 {
        "Last approved"
    } else {
        "Approved"
    };
    page.table(
        "Models",
        &["Model", "Cases", approved, "Documents on record"],
        rows,
    );
    if let Some(more @ 1..) = models.len().checked_sub(ITEMS_MAX) {
        let more = counted(more, "further model version");
        page.text("p class=\"quiet\"", &format!("The annex has {more}."));
    }

    if selection.bundle.layout() >= Layout::V5 {
        return;
    }
    if selection.bundle.layout() >= Layout::V4 {
        return list_limits(page, selection);
    }

    let approvals = selection.approvals(selection.bundle.layout());
    let records = selection.unretracted_cases().filter_map(Case::main_record);
    let newest = records.max_by_key(|record| record.occurred());
    let mandate = newest.and_then(|record| approvals.mandate_of(record));
    let limits = mandate
        .map(|(_, mandate)| Mandate::limits_in_words(mandate))
        .unwrap_or_default();
    if !limits.is_empty() {
        page.text(
            "p",
            "The approval that applied to the most recent case sets these limits:",
        );
        page.list(&shorten_limits(&limits));
    }
}

/// Lists each model's limits, by the approval of its most recent case.
fn list_limits(page: &mut Html, selection: &Selection<'_>) {
    let mut records: Vec<_> = selection
        .unretracted_cases()
        .filter(|case| !case.folded.is_trial())
        .filter_map(Case::main_record)
        .filter(|record| !record.is_unanswered())
        .collect();
    records.sort_by_key(|record| record.occurred());
    let mut newest = BTreeMap::new();
    for record in records {
        if let Some(model) = record.get(field::MODEL) {
            newest.insert(model, record);
        }
    }

    let approvals = selection.approvals(selection.bundle.layout());
    let mut items = Vec::new();
    for (model, record) in newest {
        let Some((_, mandate)) = approvals.mandate_of(record) else {
            continue;
        };
        let mut limits = mandate.limits_in_words();
        limits.extend(mandate.tools_in_words());
        if limits.is_empty() {
            limits.push("No limit on results or tools.".to_owned());
        }

        let model = truncate(&selection.bundle.display_name(model), NAME_CHARS_MAX);
        items.extend(limits.iter().map(|limit| format!("{model}: {limit}")));
    }

    if !items.is_empty() {
        page.text(
            "p",
            "The approval of each model's most recent case sets these limits:",
        );
        page.list(&shorten_limits(&items));
    }
}

fn shorten_limits(limits: &[String]) -> Vec<String> {
    let mut items: Vec<_> = limits
        .iter()
        .take(ITEMS_MAX)
        .map(|limit| truncate(limit, REASON_CHARS_MAX))
        .collect();
    if limits.len() > ITEMS_MAX {
        items.push("The annex has the others.".to_owned());
    }
    items
}

pub(super) fn describe_approval(selection: &Selection<'_>, events: &[&Entry]) -> String {
    let approvals = events
        .iter()
        .filter_map(|entry| Record::of(entry))
        .filter(|record| record.is_a(RecordKind::Model))
        .filter(|record| record.get(field::MODEL_EVENT) == Some(ModelEvent::DeploymentApproved));
    let known = selection.approvals(selection.bundle.layout());
    let approvers = approver_list(selection.bundle.approvers.as_ref());
    let counts = |record: &Record<'_>| {
        selection.bundle.layout() < Layout::V4
            || known.accepts(&record.entry.actor, record.entry.seq, &approvers)
    };
    // One that waits for a second approver leaves the earlier one in force.
    let is_in_force = |record: &Record<'_>| match &record.entry.subject {
        Subject::Model(model) if selection.bundle.layout() >= Layout::V5 => {
            !known.is_void(model, record.entry.seq)
        }
        _ => true,
    };
    let rank = |record: &Record<'_>| (counts(record), is_in_force(record), record.occurred());
    let Some(latest) = approvals.max_by_key(rank) else {
        return "No approval is recorded".to_owned();
    };

    let approved = day(selection.local(latest.occurred()));
    let mut actors = vec![latest.entry.actor.clone()];
    if let Subject::Model(model) = &latest.entry.subject
        && selection.bundle.layout() >= Layout::V5
    {
        let signed = known.signatures(model, latest.entry.seq, &approvers).actors;
        if signed.len() > 1 {
            actors = signed;
        }
    }

    let approval = format!("{approved}, by {}", actors.join(" and "));
    if !counts(&latest) {
        format!("{approval}, who was not named as an approver")
    } else if latest.is_late() {
        let logged = day(selection.local(latest.entry.time));
        format!("{approval} (logged {logged})")
    } else {
        approval
    }
}

fn describe_documents(selection: &Selection<'_>, events: &[&Entry]) -> String {
    let title = |document: Document<'_>| {
        let title = truncate(&document_title(document.kind), NAME_CHARS_MAX);
        let is_erased = selection.bundle.layout() >= Layout::V5
            && document.erased_in(events.iter().copied()).is_some();
        if is_erased {
            return format!("{title} (erased)");
        }
        title
    };
    let documents = events.iter().filter_map(|entry| Document::of(entry));
    let titles = documents.map(title);
    match Vec::from_iter(titles.collect::<BTreeSet<_>>()).as_slice() {
        [] => "None".to_owned(),
        titles => join_first(titles, ITEMS_MAX),
    }
}

pub(super) fn write_violations(
    page: &mut Html,
    selection: &Selection<'_>,
    violations: &[Violation<'_>],
) {
    let by_case = violations.iter().map(|violation| {
        let sentences = describe_findings(violation.findings.iter().copied());
        let mut description = sentences
            .first()
            .map(|sentence| truncate(&readable(sentence), 2 * REASON_CHARS_MAX))
            .unwrap_or_default();
        if sentences.len() > 1 {
            description.push_str(" The exceptions list more.");
        }

        let when = violation
            .case
            .main_record()
            .map(|record| day(selection.local(record.occurred())));
        let id = case_name(violation.case);
        vec![
            format!("{}<br>{}", Text(&id), when.unwrap_or_default()),
            cell(&description),
            cell(&violation.response.text),
        ]
    });

    let by_question = Question::ALL
        .into_iter()
        .filter_map(|question| question_row(selection, violations, question));
    let columns = |first| [first, "What went wrong", "What was done"];
    match selection.figures.violations.all {
        0 if selection.expired_rating().is_some() => {
            page.text("p", "No violation is recorded in the cases that remain.");
        }
        0 if selection.bundle.unapproved_cache_uses() > 0 => {
            page.text(
                "p",
                "No violation is recorded in a case. See the calls outside them, below.",
            );
        }
        0 if !selection.figures.trials.violations.is_empty() => {
            page.text("p", "No violation is recorded in real use.");
        }
        0 => page.text("p", "No violation is recorded."),
        1..=ITEMS_MAX => page.table("What went wrong", &columns("Case"), by_case),
        _ => page.table("What went wrong", &columns("Cases"), by_question),
    }

    let retracted = &selection.figures.retractions;
    if retracted.records > 0 {
        let added = if retracted.not_imported == 0 {
            "imported"
        } else {
            "recorded"
        };
        let exception = if selection.bundle.layout() >= Layout::V7 {
            ", unless a decider ignored a review"
        } else {
            ""
        };
        let text = format!(
            "The operator retracted {} of {} as wrongly {added}, and no figure above counts them{exception}. \
             Cases in which they showed a violation: {}.",
            counted(retracted.records, "record"),
            counted(retracted.cases, "case"),
            number(retracted.with_violation)
        );
        page.text("p class=\"notice\"", &text);
    }
}

/// Describes the first few cases whose reasons differ in more than their numbers.
fn examples_of(violations: &[Violation<'_>], question: Question) -> Vec<String> {
    let mut kinds = BTreeSet::new();
    let mut examples = Vec::new();
    for violation in violations {
        let mut findings = violation.findings.iter();
        let Some(finding) = findings.find(|finding| finding.question == question) else {
            continue;
        };

        let kind = finding.reason.replace(char::is_numeric, "");
        if examples.len() < ITEMS_MAX && kinds.insert(kind) {
            let id = case_name(violation.case);
            let reason = truncate(&readable(&finding.reason), REASON_CHARS_MAX);
            examples.push(format!("case {id}: {reason}"));
        }
    }
    examples
}

/// Sums up the cases that answer one question with "no".
fn question_row(
    selection: &Selection<'_>,
    violations: &[Violation<'_>],
    question: Question,
) -> Option<Vec<String>> {
    let counts = selection.figures.question(question)?.violations;
    let mut examples = examples_of(violations, question);
    if examples.is_empty() {
        return None;
    }
    if selection.bundle.layout() < Layout::V5 {
        examples.truncate(1);
    }

    let states = [
        ("Resolved", counts.resolved),
        ("Accepted as a risk", counts.accepted),
        ("Still open", counts.open),
    ];
    let states = states
        .into_iter()
        .filter(|(_, count)| *count > 0)
        .map(|(label, count)| format!("{label}: {}.", number(count)));
    Some(vec![
        number(counts.all),
        cell(&format!(
            "{}. For example, in {}.",
            breach(question),
            examples.join(". In ")
        )),
        states.collect::<Vec<_>>().join(" "),
    ])
}

pub(super) fn write_fairness_and_drift(page: &mut Html, selection: &Selection<'_>) {
    let topics = [
        (
            "Fairness",
            Topic::Fairness,
            "Do groups of people get a favourable result at similar rates?",
        ),
        (
            "Drift",
            Topic::Drift,
            "Do the results still resemble those on which the model was tested?",
        ),
    ];
    let facts = topics.map(|(label, topic, question)| {
        let tests = measures::on(selection, topic);
        let count = |is_met| {
            tests
                .iter()
                .filter(|remark| remark.is_met == is_met)
                .count()
        };
        let passed = count(Some(true));
        let failed = count(Some(false));
        let unsettled = count(None);
        let answer = match (passed, failed, unsettled) {
            (0, 0, 0) if selection.bundle.layout() >= Layout::V5 => {
                "No saved test covers these cases. One that was run without saving it leaves no \
                 record."
                    .to_owned()
            }
            (0, 0, 0) if selection.bundle.layout() >= Layout::V4 => {
                "Not tested: no test is set up for these cases.".to_owned()
            }
            (0, 0, 0) => "Not evidenced: no test covers this period.".to_owned(),
            (_, 0, 0) => format!("Yes, in {}.", counted(passed, "test")),
            (_, 0, _) if selection.bundle.layout() >= Layout::V5 => format!(
                "No test failed, but the data do not settle {unsettled} of {}.",
                counted(tests.len(), "test")
            ),
            (_, 0, _) => format!(
                "Not evidenced in {unsettled} of {}.",
                counted(tests.len(), "test")
            ),
            _ => format!("No, in {failed} of {}.", counted(tests.len(), "test")),
        };

        let worst = tests.iter().max_by_key(|remark| match remark.is_met {
            Some(true) => 0,
            None => 1,
            Some(false) => 2,
        });
        let example = worst.map(|remark| {
            let response =
                is_failed_test(remark).then(|| Response::for_remark(remark, selection).text);
            let text = truncate(&readable(&remark.text), 2 * REASON_CHARS_MAX);
            format!("\n{text} {}", response.unwrap_or_default())
        });
        (
            label,
            format!("{question} {answer}{}", example.unwrap_or_default()),
        )
    });
    page.facts(
        facts
            .iter()
            .map(|(label, value)| (*label, value.trim_end())),
    );
}

pub(super) fn write_laws(page: &mut Html, selection: &Selection<'_>) {
    let remarks = selection.bundle.unverified.remarks.iter();
    let laws: Vec<_> = remarks
        .filter(|remark| remark.topic == Topic::Law)
        .collect();
    if laws.is_empty() {
        return page.text("p", "No law was selected for this report.");
    }
    page.facts(laws.iter().map(|law| (&*law.title, &*law.text)));
    page.text(
        "p class=\"quiet\"",
        "This covers logging alone, and does not say that a law applies or is complied with. The \
         annex has each requirement.",
    );
}

/// Tells the reader how to verify the file.
pub(super) fn write_how_to_check(page: &mut Html, selection: &Selection<'_>) {
    let bundle = selection.bundle;
    let scope = &selection.bundle.scope;
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "'\\''"));
    let mut command = format!(
        "candor-audit verify FILE --trust POLICY{} --tenant={}",
        required_flag(bundle),
        quoted(&bundle.tenant)
    );
    // A report that ends early is no answer for somebody who states the whole period.
    let is_current = bundle.layout() >= Layout::V4;
    let answers_scope = !(is_current && selection.ends_early());
    if scope.person.is_none() && answers_scope {
        command = format!("{command} --subject={}", quoted(&scope.to_subject()));
    }

    let meaning = if is_current {
        "the records, their contents and these pages are unchanged, not that all was well. That no \
         case is missing is the operator's word, unless your policy names an outside checker"
    } else if selection.adds_up() {
        "no case is missing, and that neither the records nor these pages were changed. It does \
         not mean that all was well"
    } else {
        "neither the records nor these pages were changed. It does not mean that all was well, or \
         that every case is here"
    };
    let source = if page.layout >= Layout::V6 {
        " The verifier is one file of each release of Candor, which is open source, and runs offline. \
         The operator can supply both; a copy of your own is safer."
    } else if is_current {
        " The verifier is one file of each release of Candor, which is open source, and runs offline. \
         The sender can supply both; a copy of your own is safer."
    } else {
        ""
    };
    let instruction = if bundle.has_case_file() {
        "Keep its case file beside it, with the same name and the ending <code>.cases</code>, and run:"
    } else if bundle.layout() >= Layout::V5 {
        "Open <code>candor-verify.html</code> in a browser, drop both files on it and require the \
         receipt, or run:"
    } else {
        "Open <code>candor-verify.html</code> in a browser and drop both files on it, or run:"
    };
    let stated = format!(
        "Parts marked &quot;Stated by {}&quot; are unchanged too, but rest on the operator's word.",
        Text(&page.operator)
    );
    let statements = if page.has_receipt && page.layout >= Layout::V6 {
        &stated
    } else if page.has_receipt {
        "Parts marked &quot;Stated by the issuer&quot; are unchanged too, but rest on the issuer's word."
    } else if bundle.layout() >= Layout::V5 {
        "This file has no receipt, so that command refuses it: ask for a new report. Without \
         <code>--require issued</code>, it checks only the records."
    } else {
        "Parts marked &quot;Not verified&quot; are the operator's own statements."
    };
    section(page, "How to check this file", |page| {
        page.line(format_args!(
            "<ol>
<li>Use the HTML file as you received it. A printout or a PDF cannot be checked.</li>
<li>From a source that you trust, get the log's public keys (its trust policy) and a verifier of \
Candor, the software that keeps the log.{source}</li>
<li>{instruction}
<p class=\"command\"><code>{}</code></p></li>
</ol>
<p>The answer &quot;proved&quot; means that {meaning}. {statements}</p>",
            Text(&command)
        ));
        let falls_short = if is_current {
            !bundle.has_best_proof() || !selection.adds_up()
        } else {
            matches!(bundle.completeness, Completeness::Missing(_))
        };
        if falls_short {
            let remark = "Without a proof of completeness, the best answer for this file is \
                 \"policy not met\". The verifier still says whether anything was changed.";
            page.text("p", remark);
        }
    });
}
