//! The accuracy of a model, for a report's first page.

use std::collections::BTreeSet;

use candor_ledger::canonical::Value;
use candor_records::schema::field;
use candor_records::view::{Record, value_text};

use super::words::{ITEMS_MAX, NAME_CHARS_MAX, counted, join_first, number, truncate};
use crate::cases::{Case, Selection};

/// Compares the model's results with the true ones, and adds its latest evaluation.
pub(super) fn describe(selection: &Selection<'_>, cases: &[&Case<'_>]) -> String {
    let mut text = describe_outcomes(cases);
    if let Some(evaluation) = describe_evaluation(selection) {
        text = format!("{text}\n{evaluation}");
    }
    text
}

fn describe_outcomes(cases: &[&Case<'_>]) -> String {
    let pairs: Vec<_> = cases
        .iter()
        .filter_map(|case| case.folded.prediction().zip(case.folded.truth()))
        .collect();
    if pairs.is_empty() {
        return "Not measured: no outcome states the true result.".to_owned();
    }

    // Results such as "approved" say nothing about true results such as "repaid".
    let known = counted(pairs.len(), "case");
    let results: BTreeSet<_> = cases
        .iter()
        .filter_map(|case| case.folded.prediction())
        .collect();
    if !pairs.iter().any(|(_, truth)| results.contains(truth)) {
        return format!(
            "Not measured: the true result is known for {known}, but has none of the values that \
             the model gave."
        );
    }

    let right = pairs.iter().filter(|(result, truth)| result == truth);
    let right = right.count();
    // Rounding down keeps one error from reading as 100%.
    let permille = right * 1_000 / pairs.len();
    format!(
        "{}.{}%: the model was right in {} of {known} with a known true result.",
        permille / 10,
        permille % 10,
        number(right),
    )
}

fn describe_evaluation(selection: &Selection<'_>) -> Option<String> {
    let events = selection.lifecycles.iter().flat_map(|(model, entries)| {
        let records = entries.iter().filter_map(|entry| Record::of(entry));
        records.filter_map(move |record| {
            let items = record.get(field::EVALUATIONS)?;
            (!items.is_empty()).then_some((model, record, items))
        })
    });
    let (model, record, items) = events.max_by_key(|(_, record, _)| record.entry.seq)?;

    let short = |text: &str| truncate(&selection.bundle.display_name(text), NAME_CHARS_MAX);
    let describe = |item: &Value| {
        let item = item.as_object()?;
        let metric = short(item.get("metric")?.as_str()?);
        let value = short(&value_text(item.get("value")?));
        let has_failed = item.get("passed").and_then(Value::as_bool) == Some(false);
        let mark = if has_failed { " (failed)" } else { "" };
        Some(format!("{metric} {value}{mark}"))
    };
    let results: Vec<_> = items.iter().filter_map(describe).collect();
    (!results.is_empty()).then(|| {
        format!(
            "The latest evaluation, of {} version {} by {}, states: {}.",
            short(&model.name),
            short(&model.version),
            short(&record.entry.actor),
            join_first(&results, ITEMS_MAX)
        )
    })
}
