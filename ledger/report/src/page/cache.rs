//! The sentences on revoked answers, and on calls that only the cache has recorded.

use candor_ledger::time::Micros;

use super::case_names::case_name;
use super::gaps::{REASON_CHARS_MAX, as_stated};
use super::html::Html;
use super::words::{ITEMS_MAX, NAME_CHARS_MAX, counted, day, join_first, number, truncate};
use crate::bundle::Bundle;
use crate::cache::{CacheUses, StatedRevocation};
use crate::cases::{Case, Selection};

/// Says how many of the report's answers were revoked, if any was.
pub(crate) fn count_revocations(bundle: &Bundle) -> Option<String> {
    match bundle.unverified.revocations.len() {
        0 => None,
        1 => Some("1 answer in this report was revoked".to_owned()),
        count => Some(format!(
            "{} answers in this report were revoked",
            number(count)
        )),
    }
}

/// Says how many calls outside any case had no approval, if any had none.
pub(crate) fn count_unapproved(bundle: &Bundle) -> Option<String> {
    match bundle.unapproved_cache_uses() {
        0 => None,
        count => Some(format!(
            "{} outside any case used a model without an approval",
            counted(count, "call")
        )),
    }
}

/// Describes each revocation, with the first of the cases that got its answer.
pub(super) fn revocations(selection: &Selection<'_>) -> Vec<String> {
    let describe = |revocation: &StatedRevocation| {
        let cases = selection.cases.iter();
        let cases = cases.filter(|case| revocation.calls.contains_key(case.id));
        let names: Vec<_> = cases.take(ITEMS_MAX).map(case_name).collect();
        let examples = match names.len() {
            0 => String::new(),
            all if all == revocation.cases => format!(" ({})", names.join(", ")),
            _ => format!(" (among them {})", names.join(", ")),
        };
        let what = format!(
            "An answer given in {}{examples}",
            counted(revocation.cases, "case")
        );
        describe_revocation(selection, &what, revocation)
    };
    let revocations = &selection.bundle.unverified.revocations;
    revocations.iter().map(describe).collect()
}

/// Writes a notice for each revoked answer of a case.
pub(super) fn write_notices(page: &mut Html, selection: &Selection<'_>, case: &Case<'_>) {
    for revocation in &selection.bundle.unverified.revocations {
        if let Some(calls) = revocation.calls.get(case.id) {
            let calls: Vec<_> = calls.iter().map(|seq| format!("entry {seq}")).collect();
            let what = format!("The answer in {}", join_first(&calls, ITEMS_MAX));
            let notice = describe_revocation(selection, &what, revocation);
            page.text("p class=\"notice\"", &notice);
        }
    }
}

fn describe_revocation(
    selection: &Selection<'_>,
    what: &str,
    revocation: &StatedRevocation,
) -> String {
    let text = format!(
        "{what} was revoked on {}, in entry {}, with the reason \"{}\".",
        day(selection.local(Micros(revocation.time).min(Micros::MAX))),
        revocation.entry,
        truncate(&revocation.reason, REASON_CHARS_MAX)
    );
    as_stated(selection.bundle, &text)
}

/// Describes the calls that belong to no case, by model version.
pub(super) fn uses(bundle: &Bundle) -> Vec<String> {
    let shown = |name| truncate(&bundle.display_name(name), NAME_CHARS_MAX);
    let mut sentences = Vec::new();
    for CacheUses {
        model,
        version,
        calls,
        hits,
        unapproved,
    } in &bundle.unverified.cache_uses
    {
        let approval = match unapproved {
            0 => "Only their approval was checked.".to_owned(),
            count => format!("No approval was in force for {} of them.", number(*count)),
        };
        let text = format!(
            "{}, version {}, also answered {} outside any case, with {}. {approval}",
            shown(model),
            shown(version),
            counted(*calls, "call"),
            counted(*hits, "cache hit")
        );
        sentences.push(as_stated(bundle, &text));
    }
    sentences
}
