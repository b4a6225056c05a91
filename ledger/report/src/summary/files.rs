//! The summaries of complete answers and reports.

use std::collections::BTreeMap;

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::index::{By, Coverage, IndexReport, Name};
use candor_ledger::internal::quoted;
use candor_ledger::verify::{Outcome, Report, Verdict};
use candor_records::judge::timeline::seconds;

use super::age::Age;
use super::evidence::describe_whole;
use super::layout::{RESULT_CHARS_MAX, cut, join_first};
use super::question::StatedQuestion;
use super::verdict::{Basis, Summary};
use crate::caveats::{self, OWN_REPLAY};
use crate::ending::Ending;
use crate::issuer::DEFAULT_ACTOR;
use crate::lateness::Lateness;
use crate::page;
use crate::strays::EventTotals;
use crate::verdict::{OUTDATED_COUNTS_SEPARATOR, Verification};

/// Summarises the verdict on a complete answer. `matches` are the entries under its names.
pub fn of_index(index: &IndexReport, matches: &[Entry], stated: &StatedQuestion) -> Summary {
    let report = &index.report;
    let chosen = describe_names(&index.names);
    let about = stated.describe(&chosen, &report.tenant);
    let is_unchecked = report.outcome == Outcome::Proved && index.recomputed_by.is_empty();
    let (question, lead) = if is_unchecked {
        (
            format!("Which entries does the operator's signed index list about {about}?"),
            "On the operator's word, tenant",
        )
    } else {
        (
            format!("Which entries does the ledger have about {about}?"),
            "Tenant",
        )
    };

    let count = match index.matches.as_ref().map_or(0, Vec::len) {
        0 => "no entry".to_owned(),
        1 => "exactly 1 entry".to_owned(),
        count => format!("exactly {count} entries"),
    };
    let is_partial = index.from > Seq(0) || index.until.is_none();
    let range = if is_partial {
        format!(" among entries {} to {}", index.from, index.to)
    } else {
        String::new()
    };

    let subjects = matches.iter().map(|entry| entry.subject.to_string());
    let subjects = join_first(subjects.map(|subject| escaped(&subject).to_string()));
    let answer = format!(
        "{lead} {} has {count} about {}{}{}{}{subjects}",
        quoted(&report.tenant),
        stated.about.as_ref().unwrap_or(&chosen),
        range,
        index.apart_from_expired(),
        if matches.is_empty() { "" } else { ": " },
    );

    let age = Age::new(index.until, &report.notes, &index.outside);
    let basis = Basis::from_report(report, &index.outside).with_lateness(Lateness::of(matches));
    let mut summary = Summary::new(question, answer, age, basis);
    summary.unstated = stated.warning(&report.tenant);
    summary.covers = index.coverage.as_ref().map(Coverage::summary);
    if is_unchecked {
        summary.limit(caveats::OPERATORS_LIST);
    }
    if is_partial {
        summary.limit("the rest of the ledger");
    }

    let is_by_case = index.names.iter().any(|name| name.by() == By::Decision);
    let has_cases = matches
        .iter()
        .any(|entry| matches!(entry.subject, Subject::Decision(_)));
    if has_cases && !is_by_case {
        summary.limit(caveats::UNNAMED_ENTRIES);
    }
    add_index_endings(&mut summary, index, matches, is_by_case && !is_partial);

    add_own_replay(&mut summary, report);
    summary
}

/// Summarises the verdict on a report.
pub fn of_report(verified: &Verification, stated: &StatedQuestion) -> Summary {
    let report = &verified.report;
    let outside = &verified.outside;
    let question = report_question(verified, stated);
    let age = Age::new(verified.as_of, &report.notes, outside);
    let on_file = answer_on_report(verified);
    let on_cases = answer_on_cases(verified);
    let mut summary = Summary::new(
        question,
        format!("{on_file}. {on_cases}"),
        age,
        Basis::from_report(report, outside).with_lateness(verified.lateness),
    )
    .with_contents(verified.contents.clone());
    summary.is_extract = verified.is_extract;
    summary.headline = report_headline(verified);
    summary.details = vec![describe_origin(verified), verified.rules.counts.clone()];
    summary.rules.clone_from(&verified.rules.verdict);
    summary.halves = Some((on_file, on_cases));
    summary.lacks_receipt = verified.issued.is_none() && report.outcome == Outcome::Proved;
    summary.unstated = stated.warning_for(&report.tenant, verified.has_keyed_scope);
    if report.outcome == Outcome::PolicyNotMet
        && report.tests.tamper_evident.verdict == Verdict::Proved
    {
        summary.no_answer = match verified.issued {
            Some(_) => {
                "Only in part: the file is genuine, but it does not answer the whole question"
            }
            None => {
                "Only in part: its records are genuine, but without a receipt anybody could have changed the rest"
            }
        };
    }

    // The answer already has the counts with which this warning ends.
    if let Some(warning) = &verified.outdated
        && let Some(without_counts) = warning.split(OUTDATED_COUNTS_SEPARATOR).next()
    {
        summary.warnings.insert(0, without_counts.to_owned());
    }
    if let Some(warning) = &verified.omitted_override {
        summary.warnings.insert(0, warning.clone());
    }

    if let Some(warning) = &verified.revocations {
        summary.warnings.insert(0, warning.clone());
    }

    if let partial @ 1.. = verified.partial_cases {
        let cases = page::count(partial, "case");
        summary.warnings.insert(
            0,
            format!("it has only an extract of {cases}, which may have ended otherwise"),
        );
    }
    if let Some(expired) = &verified.expired {
        summary.warnings.insert(0, expired.describe());
    }
    if verified.is_uncounted {
        summary.limit("records that are unlabelled, rejected or nearly match");
    }

    if verified.case_count == 1 {
        // The answer starts with it.
        summary.endings.clone_from(&verified.endings);
    } else {
        add_endings(&mut summary, verified.endings.clone());
    }
    for limit in &verified.not_proved {
        summary.limit(limit);
    }
    summary.covers = match (&verified.coverage, &verified.events) {
        _ if verified.nameless_scope.is_some() => None,
        (Some(coverage), _) => Some(coverage.summary()),
        (None, Some(totals)) if verified.issued.is_some() => Some(describe_events(totals)),
        (None, Some(totals)) => Some(describe_proved_events(totals)),
        (None, None) => None,
    };
    add_own_replay(&mut summary, report);
    summary
}

/// Returns the strongest question that the recipient's policy and the report's date allow.
fn report_question(verified: &Verification, stated: &StatedQuestion) -> String {
    let report = &verified.report;
    let scope = verified.nameless_scope.as_ref().unwrap_or(&report.subject);
    let about = stated.describe(&escaped(scope).to_string(), &report.tenant);
    let quality = match verified.unproved_list {
        Some(caveats::UNPROVED_LIST) => "genuine extract of a",
        Some(_) if verified.partial_cases > 0 => "genuine extract of a",
        Some(_) => "genuine",
        None => "genuine and complete",
    };

    match verified.as_of {
        Some(as_of) if verified.ends_early && report.outcome == Outcome::Proved => {
            format!(
                "Is this a {quality} report, up to {} only, on {about}?",
                seconds(as_of)
            )
        }
        _ => format!("Is this a {quality} report on {about}?"),
    }
}

fn answer_on_report(verified: &Verification) -> String {
    let mut lead = match &verified.issued {
        Some(entry) => format!("Yes, unchanged since {}", describe_issue(verified, entry)),
        None if verified.is_extract => "An extract, genuine as to its records".to_owned(),
        None => "Yes, as to its records".to_owned(),
    };
    if verified.ends_early {
        lead.push_str(", but its period had not ended");
    }
    if verified.case_count == 1
        && let Some(ending) = verified.endings.first()
    {
        lead = format!(
            "{lead}: {}",
            cut(&describe_result(ending), RESULT_CHARS_MAX)
        );
    }

    format!("{lead}. {}", count_cases(verified))
}

/// Says in a few words what happened in the report's cases.
fn report_headline(verified: &Verification) -> String {
    let count = page::count(verified.case_count, "case");
    if verified.is_extract {
        return format!("An extract of {count}, which does not show how any ended");
    }

    let endings = &verified.endings;
    let changed = endings.iter().filter(|ending| !ending.reversals.is_empty());
    let happened = match (describe_only_case(verified), changed.count()) {
        (Some(only), _) => cut(&only, RESULT_CHARS_MAX),
        (None, 0) => count,
        (None, changed) => format!("{count}, {changed} of them overridden or retracted"),
    };
    let revoked = match verified.revocations {
        Some(_) => "An answer in it was revoked. ",
        None => "",
    };
    let unfinished = if verified.ends_early {
        "; its period had not ended"
    } else {
        ""
    };
    let as_of = seconds(verified.as_of.unwrap_or_default());
    format!("{revoked}As of {as_of}: {happened}{unfinished}")
}

/// Says what happened in a report's case, if it has one, and all of that.
fn describe_only_case(verified: &Verification) -> Option<String> {
    let [only] = verified.cases.as_slice() else {
        return None;
    };
    if verified.case_count != 1 || verified.partial_cases > 0 {
        return None;
    }

    if let Some(ending) = verified.endings.first() {
        return Some(escaped(&ending.text).to_string());
    }
    let mut records: Vec<_> = only.entries.iter().collect();
    records.retain(|entry| matches!(entry.body, Body::RecordAdd(_)));
    describe_whole(&records, None)
}

/// Says who issued the report, and how many cases it has.
fn describe_origin(verified: &Verification) -> String {
    let count = count_cases(verified);
    match &verified.issued {
        Some(entry) => format!(
            "Unchanged since {}. {count}",
            describe_issue(verified, entry)
        ),
        None => count,
    }
}

fn count_cases(verified: &Verification) -> String {
    let cases = page::count(verified.case_count, "case");
    let count = match (verified.unproved_list, verified.case_count) {
        (Some(_), _) => format!("It lists {cases}"),
        (None, 1) => format!("There is exactly {cases}"),
        (None, _) => format!("There are exactly {cases}"),
    };
    let so_far = if verified.ends_early { " so far" } else { "" };
    format!("{count}{so_far}")
}

/// Says who had the ledger record the report, and when.
fn describe_issue(verified: &Verification, issued: &Entry) -> String {
    let operator = match &verified.organisation {
        Some(name) => format!("the operator, {},", quoted(name)),
        None => "the operator".to_owned(),
    };
    let when = |entry: &Entry| match entry.actor.as_str() {
        DEFAULT_ACTOR => format!("at {}", seconds(entry.time)),
        actor => format!("at {} as {}", seconds(entry.time), quoted(actor)),
    };

    match &verified.first_issued {
        Some(first) => format!(
            "{operator} renewed it {}, from the report issued {}",
            when(issued),
            when(first)
        ),
        None => format!("{operator} issued it {}", when(issued)),
    }
}

fn answer_on_cases(verified: &Verification) -> String {
    let so_far = if verified.ends_early { " so far" } else { "" };
    let rules = if verified.outdated.is_some() {
        " by today's rules"
    } else {
        ""
    };
    let governed = verified.governed.as_deref().unwrap_or_default();
    // The list of approvers and the count of other events are stated, and both bear on the answer.
    let proviso = match verified.issued {
        Some(_) => "",
        None => ", if what the file states is unchanged",
    };
    format!("Governed{so_far}{rules}? {governed}{proviso}")
}

/// States only those counts of a period's events that nobody can have changed.
fn describe_proved_events(totals: &EventTotals) -> String {
    let here = format!("This report has {}", page::count(totals.here, "event"));
    match totals.proved {
        Some(proved) => format!("{here}, and {proved} have a date in the period"),
        None => here,
    }
}

/// States how a period's events add up, and which of the counts are proved.
fn describe_events(totals: &EventTotals) -> String {
    let proved = match totals.proved {
        Some(proved) => format!(", and that {proved} have a date in the period"),
        None => String::new(),
    };
    format!(
        "{} Proved: those in this report{proved}. The rest is the operator's word",
        page::totals_sentence(totals)
    )
}

/// Adds how the cases and models among the matches ended, as far as the file proves that.
fn add_index_endings(
    summary: &mut Summary,
    index: &IndexReport,
    matches: &[Entry],
    has_whole_cases: bool,
) {
    let mut subjects = BTreeMap::<_, Vec<_>>::new();
    for entry in matches {
        subjects.entry(&entry.subject).or_default().push(entry);
    }

    // Another name than its own need not list a case's reviews.
    let all = subjects
        .values()
        .filter_map(|entries| Ending::new(entries, None));
    let (whole, partial): (Vec<_>, Vec<_>) = all.partition(|ending| match ending.subject {
        Subject::Model(_) => index.until.is_some() && ending.missing == 0,
        _ => has_whole_cases,
    });

    if let ([only], [], Some(until)) = (whole.as_slice(), partial.as_slice(), index.until) {
        let ending = cut(&escaped(&only.text).to_string(), RESULT_CHARS_MAX);
        summary.details = vec![summary.answer.clone()];
        summary.headline = format!("As of {}: {ending}", seconds(until));
    }
    add_endings(summary, whole);

    let mut changed = partial.iter().filter(|ending| !ending.reversals.is_empty());
    if let Some(first) = changed.next() {
        let others = match changed.count() {
            0 => String::new(),
            count => format!(", as have {count} more"),
        };
        let subject = quoted(&first.subject.to_string());
        summary.warnings.push(format!(
            "{subject} has a later change, such as a reviewer's override or a retraction{others}"
        ));
    }
}

/// Ends the answer with the only ending, or else with the first that was changed.
fn add_endings(summary: &mut Summary, endings: Vec<Ending>) {
    let notable: Vec<_> = endings
        .iter()
        .filter(|ending| endings.len() == 1 || !ending.reversals.is_empty())
        .collect();
    let sentence = match notable.as_slice() {
        [] => None,
        [only] => Some(only.describe()),
        [first, ..] => Some(format!(
            "{} have a later change, such as a reviewer's override or a retraction; {}",
            notable.len(),
            first.describe()
        )),
    };

    summary.ending = sentence;
    summary.endings = endings;
}

/// A list that no checker has recomputed rests on the reader's own replay.
fn add_own_replay(summary: &mut Summary, report: &Report) {
    let reasons = &report.tests.complete.reasons;
    if reasons.iter().any(|reason| reason.ends_with(OWN_REPLAY)) {
        summary
            .vouched
            .push_str("; your own replay confirms the list");
    }
}

/// Names what a file is about. A pseudonym means nothing to a reader.
fn describe_names(names: &[Name]) -> String {
    let describe = |name: &Name| {
        if name.is_person() {
            return "the person whom the file chose".to_owned();
        }
        name.to_string()
    };
    let mut names: Vec<_> = names.iter().map(describe).collect();
    names.dedup();
    names.join(" or ")
}

fn describe_result(ending: &Ending) -> String {
    format!("the result shown is \"{}\"", escaped(&ending.text))
}
