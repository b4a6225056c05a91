//! The parties that stand behind a verdict.

use candor_ledger::anchoring::{Attested, CLOCK_TOLERANCE_MS, OutsideReport};
use candor_ledger::escape::escaped;
use candor_ledger::ids::TreeSize;
use candor_ledger::internal::clock::interval;
use candor_ledger::policy::Caveat;
use candor_records::judge::timeline::seconds;

use super::layout::join_first;
use crate::lateness::Lateness;

/// Names those who vouch, and says when they saw the records.
pub(super) fn describe(outside: &OutsideReport, lateness: Lateness) -> String {
    match when(outside, lateness) {
        Some(when) => format!("{}; {when}", parties(outside)),
        None => parties(outside),
    }
}

/// Names those who vouch, and how far each of them does.
pub(super) fn parties(outside: &OutsideReport) -> String {
    let extent = |size: TreeSize| {
        if size < outside.needed {
            format!(", but only before entry {size}")
        } else {
            String::new()
        }
    };
    let name = |party: &Attested| escaped(&party.name).to_string();

    let mut others = Vec::new();
    if let Some(size) = outside.witnessed {
        let covers = |witness: &&Attested| witness.size >= size.min(outside.needed);
        let names = join_first(outside.witnesses.iter().filter(covers).map(name));
        others.push(format!("witnessed by {names}{}", extent(size)));
    }

    for (verb, list) in [
        ("checked in full by", &outside.checkers),
        ("time-stamped by", &outside.timestamps),
        ("consistent with", &outside.known),
    ] {
        if let Some(furthest) = list.iter().max_by_key(|party| party.size) {
            others.push(format!(
                "{verb} {}{}",
                name(furthest),
                extent(furthest.size)
            ));
        }
    }

    if others.is_empty() {
        return "no outsider: the operator alone could have made this ledger".to_owned();
    }

    let others = others.join("; ");
    if outside.witnessed.is_none() && !outside.witnesses.is_empty() {
        format!("the operator, without enough witnesses; {others}")
    } else {
        format!("the operator; {others}")
    }
}

/// Says by when outsiders had seen the records, and how long after their events.
fn when(outside: &OutsideReport, lateness: Lateness) -> Option<String> {
    let seen = outside.records_seen?;
    let records = match seen.before {
        Some(seq) => format!("the records before entry {seq}"),
        None => "the records".to_owned(),
    };
    let gap = outside.clock_gap.as_ref();
    let unseen_micros = gap.map_or(0, |gap| gap.seen.0.saturating_sub(gap.dated.0));
    let delay = match (lateness.describe(unseen_micros), gap) {
        (Some(delay), _) => format!("up to {delay} after its event"),
        (None, Some(gap)) => format!(
            "up to {} after it was recorded",
            interval(gap.dated, gap.seen)
        ),
        (None, None) => format!(
            "within {} min of being recorded",
            CLOCK_TOLERANCE_MS / 60_000
        ),
    };
    let by = seconds(seen.by);
    Some(format!(
        "an outsider had seen {records} by {by}, each {delay}"
    ))
}

/// Rewords a reason of a checkpoint's verdict, or returns `None` to leave it out.
///
/// A checkpoint counts only its own signature lines, whereas witnesses usually cosign a separate
/// head. Its reasons would then seem to deny the outside evidence that is reported beside them.
pub fn reworded(reason: &str) -> Option<String> {
    let is_about_outsiders = reason == Caveat::NotWitnessed.to_string();
    (!is_about_outsiders).then(|| reason.replace(" and 0 outside witnesses cosigned", " cosigned"))
}
