//! The first two pages of a report on a period or a case, for a reader who does not know Candor.
//!
//! Every list here has a limit, so that they fit on two sheets of A4 whatever the number of cases.

use std::collections::BTreeSet;

use candor_ledger::entry::Entry;
use candor_records::findings::Action;
use candor_records::mandate::{Document, Mandate, Question, Rating, document_title};
use candor_records::view::{Record, Revision, value_text};

use super::exceptions::{Response, Violation, described, is_failed_test};
use super::gaps::{self, REASON_CHARS_MAX};
use super::html::{Html, NOT_VERIFIED, Text, cell};
use super::words::{breach, clipped, counted, day, days, number, ranked, readable, some_of};
use crate::bundle::{Completeness, Remark, Topic};
use crate::cases::{Case, ModelName, Selection};

/// The number of model versions, results, violations or terms that are listed one by one.
const ITEMS_MAX: usize = 3;

const NAME_CHARS_MAX: usize = 60;

/// The actions with which a reviewer departs from the model's result.
const CHANGES: [&str; 4] = ["not_use", "override", "reverse", "stop"];

pub(super) fn write(page: &mut Html, selection: &Selection<'_>, violations: &[Violation<'_>]) {
    let gaps = [gaps::of_report(selection), gaps::of_cases(selection)].concat();
    page.line("<div class=\"front\">");
    let introduction = format!(
        "This report is drawn from a tamper-evident log of automated decisions (account \"{}\"), as \
         it stood on {}. A case is one decision with its records. Each is checked against the terms \
         on which the operator approved the model.",
        selection.bundle.tenant,
        day(selection.as_of)
    );
    page.text("p class=\"quiet\"", &introduction);
    headline(page, selection, violations, !gaps.is_empty());
    section(page, "The system", |page| system(page, selection));
    section(page, "What was decided", |page| decided(page, selection));

    let title = "What went wrong, and what was done about it";
    section(page, title, |page| wrong(page, selection, violations));
    if selection.bundle.scope.is_period() {
        let title = format!("Fairness and drift {NOT_VERIFIED}");
        section(page, &title, |page| tests(page, selection));
    }

    let title = format!("What the laws ask {NOT_VERIFIED}");
    section(page, &title, |page| laws(page, selection));
    section(page, "What is not evidenced", |page| {
        let always = "The log cannot show a decision that was never recorded, or that what a record \
             says is true.";
        page.list(&[gaps, vec![always.to_owned()]].concat());
    });
    how_to_check(page, selection);
    page.line("</div>");
}

/// `title` is markup.
fn section(page: &mut Html, title: &str, add: impl FnOnce(&mut Html)) {
    page.line(format_args!("<section>\n<h2>{title}</h2>"));
    add(page);
    page.line("</section>");
}

fn remarks<'b>(selection: &Selection<'b>, topic: Topic) -> Vec<&'b Remark> {
    let all = selection.bundle.unverified.remarks.iter();
    all.filter(|remark| remark.topic == topic).collect()
}

/// The headline is green only if nothing below it is unmet or unknown.
fn headline(page: &mut Html, selection: &Selection<'_>, wrong: &[Violation<'_>], has_gaps: bool) {
    let all = counted(selection.standing().count(), "case");
    let open = wrong.iter().filter(|it| it.response.closed_by.is_none());
    let mut text = vec![match (wrong.len(), open.count()) {
        (0, _) => format!("No violation is recorded in {all}."),
        (wrong, open) => format!(
            "{} of {all} broke the terms on which the model was approved. Still open: {}.",
            number(wrong),
            number(open)
        ),
    }];
    let hidden = selection.cases.iter();
    let hidden = hidden
        .filter(|it| !it.retracted_violations.is_empty())
        .count();
    let retracted = counted(hidden, "case");
    let retracted = format!("Records that showed a violation were retracted in {retracted}.");
    text.extend((hidden > 0).then_some(retracted));

    let has_failed = |topic| remarks(selection, topic).into_iter().any(is_failed_test);
    let is_unfair = has_failed(Topic::Fairness);
    let has_drifted = has_failed(Topic::Drift);
    text.extend(is_unfair.then(|| "A test of fairness failed.".to_owned()));
    text.extend(has_drifted.then(|| "The model's results drifted.".to_owned()));
    let is_untested = |topic| remarks(selection, topic).is_empty();
    let is_open = has_gaps
        || selection.governed() != Rating::Yes
        || selection
            .bundle
            .unverified
            .remarks
            .iter()
            .any(|it| it.is_met != Some(true))
        || (selection.bundle.scope.is_period()
            && (is_untested(Topic::Fairness) || is_untested(Topic::Drift)));
    text.extend(is_open.then(|| "Not everything is evidenced: see below.".to_owned()));

    let class = if !wrong.is_empty() || is_unfair {
        "no"
    } else if is_open || selection.retractions().is_some() {
        "not_evidenced"
    } else {
        "yes"
    };
    page.text(&format!("p class=\"headline {class}\""), &text.join(" "));
}

fn system(page: &mut Html, selection: &Selection<'_>) {
    let models = |case: &Case<'_>| {
        case.standing()
            .filter_map(ModelName::of)
            .collect::<BTreeSet<_>>()
    };
    let models = ranked(selection.standing().flat_map(models));
    let rows = models.iter().take(ITEMS_MAX).map(|(model, cases)| {
        let events = selection
            .lifecycles
            .iter()
            .filter(|(it, _)| model.covers(it));
        let events: Vec<_> = events.flat_map(|(_, entries)| entries).copied().collect();
        let version = model.version.as_deref().unwrap_or("not recorded");
        let name = [&*model.name, version].map(|it| clipped(it, NAME_CHARS_MAX));
        let [approval, documents] = [approval(&events), documents(&events)].map(|it| cell(&it));
        vec![
            cell(&name.join(", version ")),
            number(*cases),
            approval,
            documents,
        ]
    });
    if models.is_empty() {
        return page.text("p", "No record names a model.");
    }

    page.table(
        "Models",
        &["Model", "Cases", "Approved", "Documents on record"],
        rows,
    );
    if let Some(more @ 1..) = models.len().checked_sub(ITEMS_MAX) {
        let more = counted(more, "further model version");
        page.text("p class=\"quiet\"", &format!("The annex has {more}."));
    }

    let approvals = selection.approvals(Revision::V2);
    let records = selection.standing().filter_map(Case::main_record);
    let newest = records.max_by_key(|record| record.occurred());
    let mandate = newest.and_then(|record| approvals.mandate_of(record));
    let limits = mandate.map(|(_, it)| Mandate::limits_in_words(it));
    let limits = limits.unwrap_or_default();
    if !limits.is_empty() {
        page.text(
            "p",
            "The approval that applied to the most recent case sets these limits:",
        );
        let shown = limits.iter().take(ITEMS_MAX);
        let mut shown: Vec<_> = shown.map(|it| clipped(it, REASON_CHARS_MAX)).collect();
        shown.extend((limits.len() > ITEMS_MAX).then(|| "The annex has the others.".to_owned()));
        page.list(&shown);
    }
}

fn approval(events: &[&Entry]) -> String {
    let records = events.iter().filter_map(|entry| Record::of(entry));
    let approvals = records.filter(|it| it.is("model"));
    let approvals = approvals.filter(|it| it.text("event") == Some("deployment_approved"));
    let Some(latest) = approvals.max_by_key(|record| record.occurred()) else {
        return "No approval is recorded".to_owned();
    };

    let logged = latest
        .is_late()
        .then(|| format!(" (logged {})", day(latest.entry.time)));
    let day = day(latest.occurred());
    let actor = &latest.entry.actor;
    format!("{day}, by {actor}{}", logged.unwrap_or_default())
}

fn documents(events: &[&Entry]) -> String {
    let documents = events.iter().filter_map(|entry| Document::of(entry));
    let titles = documents.map(|it| clipped(&document_title(it.kind), NAME_CHARS_MAX));
    match Vec::from_iter(titles.collect::<BTreeSet<_>>()).as_slice() {
        [] => "None".to_owned(),
        titles => some_of(titles, ITEMS_MAX),
    }
}

fn decided(page: &mut Html, selection: &Selection<'_>) {
    let records: Vec<_> = selection.standing().filter_map(Case::main_record).collect();
    if records.is_empty() {
        return page.text("p", "No case counts in this report.");
    }

    let values = |field: &str| {
        let values = records.iter().filter_map(|record| record.field(field));
        let counts = ranked(values.map(|value| clipped(&value_text(value), NAME_CHARS_MAX)));
        let counts = counts
            .iter()
            .map(|(value, n)| format!("{value} ({})", number(*n)));
        some_of(&counts.collect::<Vec<_>>(), ITEMS_MAX)
    };
    let with_review = |is_counted: fn(Record<'_>) -> bool| {
        let has = |case: &&Case<'_>| case.standing().any(|it| it.is("review") && is_counted(it));
        selection.standing().filter(has).count()
    };
    let is_change = |it: Record<'_>| it.text("action").is_some_and(|it| CHANGES.contains(&it));
    let reviews = match with_review(|_| true) {
        0 => "None is recorded.".to_owned(),
        reviewed => format!(
            "Recorded for {}. In {}, the reviewer changed or stopped the result.",
            counted(reviewed, "case"),
            number(with_review(is_change))
        ),
    };
    let dates = days(records.iter().map(|record| record.occurred()));
    let facts = [
        ("Cases", format!("{}, dated {dates}", number(records.len()))),
        ("Category", values("category")),
        ("Purpose", values("purpose")),
        ("The model's results", values("prediction")),
        ("Human review", reviews),
    ];
    let facts = facts.iter().filter(|(_, value)| !value.is_empty());
    page.facts(facts.map(|(label, value)| (*label, &**value)));
}

fn wrong(page: &mut Html, selection: &Selection<'_>, violations: &[Violation<'_>]) {
    let one_by_one = violations.iter().map(|it| {
        let sentences = described(it.findings.iter().copied());
        let first = sentences
            .first()
            .map(|it| clipped(&readable(it), 2 * REASON_CHARS_MAX));
        let more = (sentences.len() > 1).then_some(" The exceptions list more.");
        let when = it.case.main_record().map(|record| day(record.occurred()));
        let id = clipped(it.case.id, NAME_CHARS_MAX);
        vec![
            format!("{}<br>{}", Text(&id), when.unwrap_or_default()),
            cell(&(first.unwrap_or_default() + more.unwrap_or_default())),
            cell(&it.response.text),
        ]
    });
    let by_kind = Question::ALL
        .into_iter()
        .filter_map(|it| kind_of_violation(violations, it));
    let columns = |first| [first, "What went wrong", "What was done"];
    match violations.len() {
        0 => page.text("p", "No violation is recorded."),
        1..=ITEMS_MAX => page.table("What went wrong", &columns("Case"), one_by_one),
        _ => page.table("What went wrong", &columns("Cases"), by_kind),
    }

    let retracted = selection.cases.iter().filter(|it| !it.retracted.is_empty());
    if let records @ 1.. = retracted.clone().map(|case| case.retracted.len()).sum() {
        let violating = retracted
            .clone()
            .filter(|it| !it.retracted_violations.is_empty());
        let text = format!(
            "The operator retracted {} of {} as wrongly imported, and no figure above counts them. \
             Cases in which they showed a violation: {}.",
            counted(records, "record"),
            counted(retracted.count(), "case"),
            number(violating.count())
        );
        page.text("p class=\"notice\"", &text);
    }
}

/// Sums up the cases that answer one question with "no".
fn kind_of_violation(violations: &[Violation<'_>], question: Question) -> Option<Vec<String>> {
    let own = violations.iter().filter_map(|violation| {
        let finding = violation
            .findings
            .iter()
            .find(|it| it.question == question)?;
        Some((violation, *finding))
    });
    let own: Vec<_> = own.collect();
    let (example, finding) = own.first()?;
    let id = clipped(example.case.id, NAME_CHARS_MAX);
    let reason = clipped(&readable(&finding.reason), REASON_CHARS_MAX);
    let states = [
        ("Resolved", Some(Action::Resolve)),
        ("Accepted as a risk", Some(Action::Accept)),
        ("Still open", None),
    ];
    let states = states.into_iter().filter_map(|(label, action)| {
        let count = own
            .iter()
            .filter(|(it, _)| it.response.closed_by == action)
            .count();
        (count > 0).then(|| format!("{label}: {}.", number(count)))
    });
    Some(vec![
        number(own.len()),
        cell(&format!(
            "{}. For example, in case {id}: {reason}.",
            breach(question)
        )),
        states.collect::<Vec<_>>().join(" "),
    ])
}

fn tests(page: &mut Html, selection: &Selection<'_>) {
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
        let all = remarks(selection, topic);
        let count = |is_met| all.iter().filter(|it| it.is_met == is_met).count();
        let [passed, failed, open] = [Some(true), Some(false), None].map(count);
        let answer = match (passed, failed, open) {
            (0, 0, 0) => "Not evidenced: no test covers this period.".to_owned(),
            (_, 0, 0) => format!("Yes, in {}.", counted(passed, "test")),
            (_, 0, _) => format!("Not evidenced in {open} of {}.", counted(all.len(), "test")),
            _ => format!("No, in {failed} of {}.", counted(all.len(), "test")),
        };
        let worst = all
            .iter()
            .max_by_key(|it| it.is_met.map_or(1, |met| if met { 0 } else { 2 }));
        let example = worst.map(|it| {
            let response = is_failed_test(it).then(|| Response::to(it, selection).text);
            let text = clipped(&readable(&it.text), 2 * REASON_CHARS_MAX);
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

fn laws(page: &mut Html, selection: &Selection<'_>) {
    let laws = remarks(selection, Topic::Law);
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
pub(super) fn how_to_check(page: &mut Html, selection: &Selection<'_>) {
    let bundle = selection.bundle;
    let scope = &selection.bundle.scope;
    let quoted = |text: &str| format!("'{}'", text.replace('\'', "'\\''"));
    let subject = Some(scope.to_subject()).filter(|_| scope.person.is_none());
    let subject = subject.map(|it| format!(" --subject={}", quoted(&it)));
    let command = format!(
        "candor-audit verify FILE --trust POLICY --tenant={}{}",
        quoted(&bundle.tenant),
        subject.unwrap_or_default()
    );
    section(page, "How to check this file", |page| {
        page.line(format_args!(
            "<ol>
<li>Use the HTML file as you received it. A printout or a PDF cannot be checked.</li>
<li>From a source that you trust, get the log's public keys (its trust policy) and a verifier of \
Candor, the software that keeps the log.</li>
<li>Open <code>candor-verify.html</code> in a browser and drop both files on it, or run:
<p class=\"command\"><code>{}</code></p></li>
</ol>
<p>The answer &quot;proved&quot; means that no case is missing, and that neither the records nor \
these pages were changed. It does not mean that all was well. Parts marked &quot;Not verified&quot; \
are the operator's own statements.</p>",
            Text(&command)
        ));
        if matches!(bundle.completeness, Completeness::Missing(_)) {
            let remark = "Without a proof of completeness, the best answer for this file is \
                 \"policy not met\". The verifier still says whether anything was changed.";
            page.text("p", remark);
        }
    });
}
