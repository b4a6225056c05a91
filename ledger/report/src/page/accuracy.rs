//! The accuracy of a model, for a report's first page.

use candor_ledger::canonical::Value;
use candor_ledger::entry::Model;
use candor_records::record::schema::field;
use candor_records::record::view::{Record, value_text};

use super::words::{ITEMS_MAX, NAME_CHARS_MAX, counted, join_first, number, truncate};
use crate::cases::Selection;
use crate::figures::Decisions;

/// Compares the model's results with the true ones, and adds its latest evaluations.
pub(super) fn describe(selection: &Selection<'_>) -> String {
    let mut lines = vec![describe_outcomes(&selection.figures.decisions)];
    lines.extend(describe_evaluations(selection));
    lines.join("\n")
}

fn describe_outcomes(decisions: &Decisions) -> String {
    if decisions.with_truth == 0 {
        return "Not measured: no outcome states the true result.".to_owned();
    }

    // Results such as "approved" say nothing about true results such as "repaid".
    let known = counted(decisions.with_truth, "case");
    if !decisions.has_comparable_truth {
        return format!(
            "Not measured: the true result is known for {known}, but has none of the values that \
             the model gave."
        );
    }

    let right = decisions.right;
    // Rounding down keeps one error from reading as 100%.
    let permille = right.saturating_mul(1_000) / decisions.with_truth;
    format!(
        "{}.{}%: the model was right in {} of {known} with a known true result.",
        permille / 10,
        permille % 10,
        number(right),
    )
}

/// Quotes the latest independent evaluation, and then any later one as a statement. That one may
/// admit a failure, so it is not left out.
fn describe_evaluations(selection: &Selection<'_>) -> Vec<String> {
    let mut evaluations = Vec::new();
    for (model, entries) in &selection.lifecycles {
        for record in entries.iter().filter_map(|entry| Record::of(entry)) {
            let text = describe_results(selection, model, record);
            evaluations.extend(text.map(|text| (record, text)));
        }
    }
    evaluations.sort_by_key(|(record, _)| record.entry.seq);

    let approvals = selection.approvals(selection.bundle.layout());
    let deciders: Vec<_> = selection
        .figures
        .deciders
        .iter()
        .map(String::as_str)
        .collect();
    let independent = evaluations
        .iter()
        .rfind(|(record, _)| approvals.is_independent_evaluation(*record, &deciders));

    let mut lines = Vec::new();
    if let Some((_, text)) = independent {
        lines.push(format!("The latest independent evaluation, {text}"));
    }
    if let Some((record, text)) = evaluations.last()
        && !approvals.is_independent_evaluation(*record, &deciders)
    {
        lines.push(format!(
            "Only as stated, because it is not independent: the latest evaluation, {text}"
        ));
    }
    lines
}

/// Returns the end of a sentence about an evaluation, if the record has results.
fn describe_results(
    selection: &Selection<'_>,
    model: &Model,
    record: Record<'_>,
) -> Option<String> {
    let items = record.get(field::EVALUATIONS)?;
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
            "of {} version {} by {}, states: {}.",
            short(&model.name),
            short(&model.version),
            short(&record.entry.actor),
            join_first(&results, ITEMS_MAX)
        )
    })
}
