//! Prints the result of an import or of a dry run.

use std::process::ExitCode;

use candor_import::{DryRun, RowProblems, Summary};
use candor_ledger::escape::escaped;
use serde_json::{Value, json};

use crate::common::output::{Count, Lines, Output};

/// Rejected rows in text output.
const PRINTED_MAX: usize = 20;

const MORE: &str = "... and more: `--output json` lists them";

const CHANGE_OPTIONS: &str = "for changed rows, pass `--on-change skip` or `--on-change add`; if \
                              they are other decisions, pass `--id-prefix`";

pub(super) fn summary(summary: &Summary, output: Output) -> anyhow::Result<ExitCode> {
    let rate = summary.rows_per_second();
    let entries = summary
        .entries
        .map(|(first, last)| json!({ "first": first.0, "last": last.0 }));
    let fields = json!({
        "added": summary.added,
        "added_without_contents": summary.redacted,
        "already_there": summary.existing,
        "entries": entries,
        "rows_per_second": rate,
    });

    let counts = format!(
        "{} added, {} already present",
        Count(summary.added),
        Count(summary.existing)
    );
    let mut tail = vec![format!("; {rate} rows per second")];
    if summary.redacted > 0 {
        let count = Count(summary.redacted);
        tail.push(format!(
            "{count} added without contents, because an erasure covers them"
        ));
    }
    if summary.has_rejected_changes() {
        tail.push(CHANGE_OPTIONS.to_owned());
    }
    if let Some((first, last)) = summary.entries {
        tail.push(format!(
            "entries {first} to {last}; `candor record retract` undoes an import"
        ));
    }

    print(
        summary,
        output,
        fields,
        Lines::default(),
        &counts,
        &tail.join("\n"),
    )
}

pub(super) fn dry_run(result: &DryRun, output: Output) -> anyhow::Result<ExitCode> {
    let summary = &result.summary;
    let columns = result.samples.iter().map(|(destination, samples)| {
        json!({
            "column": destination.source.column,
            "kind": destination.kind,
            "field": destination.source.field,
            "stored": destination.storage.name(),
            "samples": samples,
        })
    });
    let fields = json!({
        "dry_run": true,
        "valid": summary.added,
        "columns": columns.collect::<Vec<_>>(),
    });

    let mut text = Lines::default();
    if !result.samples.is_empty() {
        text.push(column_table(result));
    }
    let head = format!(
        "dry run: {} rows, {} valid records",
        Count(summary.rows),
        Count(summary.added)
    );
    print(
        summary,
        output,
        fields,
        text,
        &head,
        "; nothing was imported",
    )
}

fn column_table(result: &DryRun) -> String {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["column", "kind", "field", "stored as", "samples"]);

    for (destination, samples) in &result.samples {
        let cells = [
            destination.source.column.as_deref().unwrap_or("(constant)"),
            &destination.kind,
            &destination.source.field,
            destination.storage.name(),
            &samples.join(" | "),
        ];
        table.add_row(cells.map(|cell| escaped(cell).to_string()));
    }
    table.trim_fmt()
}

/// Prints `text`, the rejected and changed rows, and their counts between `head` and `tail`. If
/// there are questions, they take the place of the rows and counts.
fn print(
    summary: &Summary,
    output: Output,
    mut fields: Value,
    mut text: Lines,
    head: &str,
    tail: &str,
) -> anyhow::Result<ExitCode> {
    let questions = summary.questions.iter().map(|(file, question)| {
        json!({
            "file": summary.files.get(*file),
            "problem": question.problem,
            "options": question.options,
        })
    });
    let common = [
        ("rows", json!(summary.rows)),
        ("skipped", json!(summary.skipped)),
        ("refused_count", json!(summary.rejected.count)),
        ("refused", problems_json(summary, &summary.rejected)),
        ("changed_count", json!(summary.changed.count)),
        ("changed", problems_json(summary, &summary.changed)),
        ("short_count", json!(summary.short.count)),
        ("short", problems_json(summary, &summary.short)),
        ("questions", questions.collect()),
        ("notes", json!(summary.notes)),
    ];
    if let Some(fields) = fields.as_object_mut() {
        fields.extend(common.map(|(name, value)| (name.to_owned(), value)));
    }

    output.print(fields, || {
        if summary.has_questions() {
            push_questions(summary, &mut text);
        } else {
            push_rows(summary, &mut text, head, tail);
        }
        text.into_text()
    })?;

    Ok(if summary.is_success() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn push_questions(summary: &Summary, text: &mut Lines) {
    for (file, question) in summary.questions.iter().take(PRINTED_MAX) {
        let name = summary
            .file_label(*file)
            .map(|name| format!("{name}: "))
            .unwrap_or_default();
        let problem = &question.problem;
        text.push(format_args!("{name}{problem}; pass one of"));
        for option in &question.options {
            text.push(format_args!("    {option}"));
        }
    }

    if summary.questions.len() > PRINTED_MAX {
        text.push(MORE);
    }
    text.push("nothing was imported");
}

fn push_rows(summary: &Summary, text: &mut Lines, head: &str, tail: &str) {
    for rows in [&summary.rejected, &summary.changed] {
        for (position, problem) in rows.listed.iter().take(PRINTED_MAX) {
            let location = summary.describe(*position);
            text.push(format_args!("{location}: {}", escaped(problem)));
        }
        if rows.listed.len() > PRINTED_MAX {
            text.push(MORE);
        }
    }

    let count = |rows, label| match rows {
        0 => String::new(),
        rows => format!(", {} {label}", Count(rows)),
    };
    text.push(format_args!(
        "{head}, {} rejected{}{}{tail}",
        Count(summary.rejected.count),
        count(summary.changed.count, "changed"),
        count(summary.skipped, "filtered out"),
    ));
}

fn problems_json(summary: &Summary, problems: &RowProblems) -> Value {
    problems
        .listed
        .iter()
        .map(|(position, problem)| {
            json!({
                "file": summary.files.get(position.file),
                "line": position.line,
                "problem": problem,
            })
        })
        .collect()
}
