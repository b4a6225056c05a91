//! The summary of evidence, and of the files that carry it: receipts and timeline pages.

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::evidence::Evidence;
use candor_ledger::internal::{is_end, quoted, revocation};
use candor_ledger::verify::{Outcome, Report, Verdict};
use candor_records::case::lineage::is_turn;
use candor_records::judge::timeline::{Timeline, seconds};
use candor_records::record::view::Record;

use super::age::Age;
use super::layout::{RESULT_CHARS_MAX, cut, join_first};
use super::question::StatedQuestion;
use super::verdict::{Basis, Summary};
use crate::caveats;
use crate::contents::ShownResult;
use crate::ending::{Ending, count_missing};
use crate::entries::own_entries;
use crate::lateness::Lateness;

const EXTRACT: &str = "An extract, which does not show how it ended";

/// What a file of evidence shows.
#[derive(Clone, Copy)]
pub(crate) struct EvidenceView<'a> {
    /// Names the file, such as "this receipt".
    pub(crate) kind: &'a str,
    pub(crate) evidence: &'a Evidence,
    pub(crate) is_extract: bool,
    /// The results of a fingerprint.
    pub(crate) results: &'a [ShownResult],
}

/// Summarises the verdict on evidence.
pub(crate) fn of_evidence(
    view: EvidenceView<'_>,
    (report, outside): (&Report, &OutsideReport),
    age: Age,
    stated: &StatedQuestion,
) -> Summary {
    let own = own_entries(view.evidence);
    let entries: Vec<_> = own.iter().collect();
    let mut described = entries.clone();
    described.retain(|entry| !matches!(entry.body, Body::RecordRead(_)) && !is_end(entry));

    // The log has no ending that a part of it could misstate.
    let is_about_log = Subject::parse(&view.evidence.subject) == Ok(Subject::Ledger);
    let is_extract = view.is_extract && !is_about_log;
    let kind = view.kind;
    let about = stated.describe(&quoted(&report.subject), &report.tenant);
    let question = if is_extract {
        format!("Is the extract of {about} that {kind} shows in the ledger, unchanged?")
    } else {
        format!("Is what {kind} shows about {about} in the ledger, unchanged?")
    };

    let ending = Ending::new(&entries, None);
    let description = match describe_result(view.results, is_extract) {
        Some(description) => description,
        None if is_extract => Description {
            happened: describe_extract(&described, ending.as_ref()),
            details: describe_entries(&described, report),
        },
        None => Description {
            happened: describe_whole(&described, ending.as_ref()),
            details: describe_entries(&described, report),
        },
    };
    let happened = description
        .happened
        .map(|text| cut(&text, RESULT_CHARS_MAX));
    let mut clauses = Vec::from_iter(happened.clone());
    clauses.push(description.details.clone());
    let lead = if is_extract { EXTRACT } else { "Yes" };
    let answer = format!("{lead}: {}", clauses.join("; "));

    let basis = Basis::from_report(report, outside).with_lateness(Lateness::of(&own));
    let mut summary = Summary::new(question, answer, age, basis);
    summary.is_extract = is_extract;
    summary.details = vec![description.details.clone()];
    summary.headline = match (happened, entries.last()) {
        (Some(happened), _) if is_extract => format!("{EXTRACT}: {happened}"),
        (None, _) if is_extract => EXTRACT.to_owned(),
        (Some(happened), Some(last)) => format!("As of {}: {happened}", seconds(last.time)),
        _ => summary.details.pop().unwrap_or_default(),
    };

    let mut records = entries.iter().filter_map(|entry| Record::of(entry));
    summary.unstated = stated.warning_for(&report.tenant, records.any(is_turn));
    summary.revocations = describe_revocations(&entries).unwrap_or_default();
    if is_extract {
        summary.limit(caveats::OTHER_ENTRIES);
    } else {
        summary.limit(caveats::LATER_ENTRIES);
        summary.endings.extend(ending);
    }

    let missing = count_missing(&entries);
    if is_extract && missing > 0 && report.outcome == Outcome::Proved {
        let warning = format!("entries about it are missing before the last one shown: {missing}");
        summary.warnings.insert(0, warning);
    }
    if summary.causes.is_empty() {
        summary.causes = unproved_claims(report);
    }
    summary
}

/// What happened, if a few words can say it, and what else the file shows.
struct Description {
    happened: Option<String>,
    details: String,
}

/// Describes the newest result whose output is proved, or else the newest.
fn describe_result(results: &[ShownResult], is_extract: bool) -> Option<Description> {
    let proved = results.iter().rfind(|result| result.missing.is_none());
    let result = proved.or(results.last())?;
    let which = match results.len() {
        1 => String::new(),
        count => format!("{count} versions; number {} is ", result.version),
    };

    let origin = format!("{which}{}", escaped(&result.origin()));
    let ending = result.ending().map(|ending| escaped(&ending).to_string());
    Some(match (ending, is_extract) {
        // That it was still served when the extract stops says nothing.
        (None, true) => Description {
            happened: None,
            details: origin,
        },
        (Some(ending), true) => Description {
            happened: None,
            details: format!("{origin}; {ending}"),
        },
        (ending, false) => Description {
            happened: Some(ending.unwrap_or_else(|| format!("cached until {}", result.expires))),
            details: origin,
        },
    })
}

/// Says how a subject stands after these entries, of which none is a read.
pub(super) fn describe_whole(entries: &[&Entry], ending: Option<&Ending>) -> Option<String> {
    match (entries, ending) {
        ([only], None) => headline(only),
        ([only], Some(ending)) if ending.reversals.is_empty() => headline(only),
        (_, Some(ending)) => Some(escaped(&ending.text).to_string()),
        ([.., last], None) => Some(format!("last, {}", headline(last)?)),
        ([], None) => None,
    }
}

/// Says what single entries of an extract record, but not which result stands.
fn describe_extract(entries: &[&Entry], ending: Option<&Ending>) -> Option<String> {
    let reversal = ending.and_then(|ending| ending.reversals.last());
    let notable = match entries {
        [only] => only,
        _ => entries.iter().find(|entry| Some(&entry.seq) == reversal)?,
    };
    Some(format!("entry {} says {}", notable.seq, headline(notable)?))
}

/// Describes the entries, unless one of them is no revocation.
fn describe_revocations(entries: &[&Entry]) -> Option<Vec<String>> {
    let describe = |entry: &&Entry| {
        let reason = quoted(&cut(revocation::reason(entry)?, RESULT_CHARS_MAX));
        let time = seconds(entry.time);
        let seq = entry.seq;
        Some(format!(
            "its answer was revoked at {time}, in entry {seq}, as {reason}"
        ))
    };
    entries.iter().map(describe).collect()
}

fn describe_entries(entries: &[&Entry], report: &Report) -> String {
    let kind = |entry: &Entry| match &entry.body {
        Body::RecordAdd(body) => escaped(&body.kind).to_string(),
        _ => entry.op().to_string(),
    };
    match entries {
        [] => join_first(report.claims.iter().map(|claim| claim.statement.clone())),
        [entry] => {
            let time = seconds(entry.time);
            let actor = escaped(&entry.actor);
            let kind = kind(entry);
            let content = describe_body(entry);
            format!("1 entry, dated {time}, by {actor}: {kind}{content}")
        }
        [first, .., last] => format!(
            "{} entries, dated {} to {}: {}",
            entries.len(),
            seconds(first.time),
            seconds(last.time),
            join_first(entries.iter().copied().map(kind))
        ),
    }
}

/// Returns what a record says, in the words of a timeline.
fn headline(entry: &Entry) -> Option<String> {
    let mut timeline = Timeline::default();
    timeline.entries.push(entry);
    let chapters = timeline.chapters();
    Some(escaped(&chapters.first()?.steps.first()?.headline).to_string())
}

/// Returns an attestation's result.
fn describe_body(entry: &Entry) -> String {
    match &entry.body {
        Body::Verify(attestation) => format!(
            ", in which an auditor attests: {}",
            attestation.result.in_words()
        ),
        _ => String::new(),
    }
}

/// Explains a failure that has no finding.
fn unproved_claims(report: &Report) -> Vec<String> {
    if report.claims.is_empty() {
        return vec!["the file makes no claim".to_owned()];
    }

    let mut claims: Vec<_> = report.claims.iter().collect();
    claims.retain(|claim| claim.judgement.verdict != Verdict::Proved);
    claims.sort_by_key(|claim| claim.judgement.verdict != Verdict::Refuted);
    claims
        .into_iter()
        .map(|claim| {
            let verdict = claim.judgement.verdict.in_words();
            let reasons = claim.judgement.reasons.join("; ");
            format!("{reasons}, so this claim is {verdict}: {}", claim.statement)
        })
        .collect()
}
