//! Keeps filling the fields that release 0.1.0 filled from columns such as `result` and `score`.
//!
//! This is a step of its own after the mapping, so that the record of 0.2.0, which lacked these
//! fields, can still be computed and recognised in the ledger.

use candor_ledger::escape::escaped;

use super::ambiguous::{COMMON_WORDS, erasable_note, map_option, permanent_note};
use super::build::replace_value;
use super::{Assignment, Mapper};
use crate::import::mapping::convert::convert;
use crate::import::mapping::vocabulary::{Vocabulary, is_time_of_decision};
use crate::import::mapping::{Columns, MappedRecord, Source};
use crate::record::fields::{self, fold_name};

/// The aliases that 0.1.0 documented, and that 0.2.0 did not apply to every row.
const FORMER_ALIASES: [&str; 7] = [
    "answer",
    "policyid",
    "probability",
    "result",
    "score",
    "trace",
    "version",
];

impl Mapper {
    /// Whether the import's options may have been written for 0.1.0, which had no id prefixes.
    pub(super) fn may_be_written_for_0_1(&self) -> bool {
        self.mapping.id_prefix.is_none()
    }

    /// Returns the assignments of 0.1.0 that the mapping of this row may leave out.
    pub(super) fn former_assignments(&self, columns: &Columns) -> Vec<Assignment> {
        // This spelling shows that a table was written for Candor, as it does for JSON.
        let is_native = columns.iter().any(|(name, _)| name == "decisionId");
        let is_candidate = |column: &str| match fold_name(column).as_str() {
            // These change how the whole record is read.
            "capture" | "contents" | "kind" => false,
            name => FORMER_ALIASES.contains(&name) || (is_native && COMMON_WORDS.contains(&name)),
        };
        let is_affected =
            |(name, _): &(String, _)| is_candidate(name) || is_time_of_decision(&fold_name(name));
        if !self.may_be_written_for_0_1() || !columns.iter().any(is_affected) {
            return Vec::new();
        }

        let mut assignments = self.take_assignments(
            Vocabulary::Former,
            &mut columns.clone(),
            None,
            &mut Vec::new(),
        );
        // The time is still open if a column such as `decision_time` turns out to hold none.
        assignments.retain(|assignment| {
            assignment.is_automatic
                && (assignment.field == "occurred"
                    || assignment.column.as_deref().is_some_and(is_candidate))
        });
        assignments
    }

    /// Fills a field as 0.1.0 did, unless another column has filled it or the value does not fit.
    pub(super) fn fill_former_field(
        &self,
        record: &mut MappedRecord,
        mut assignment: Assignment,
        notes: &mut Vec<String>,
    ) {
        replace_value(self, &mut assignment);
        let Assignment {
            field,
            column: Some(column),
            value,
            ..
        } = assignment
        else {
            return;
        };
        let is_score = fold_name(&column) == "score";
        if is_filled_from_column(record, &field) || (is_score && self.is_declared_absent("score")) {
            return;
        }

        let Some(field_type) = fields::type_of(&record.kind, &field) else {
            return;
        };
        let Ok(converted) = convert(field_type, &value, &self.column_format(&field, &column))
        else {
            return;
        };
        // Any other value could violate the schema, and fail a row that 0.2.0 accepted.
        let value = converted.value;
        if value == "" || !(value.is_string() || value.is_number() || field == "prediction") {
            return;
        }

        let Some(position) = record
            .sources
            .iter()
            .position(|source| source.column.as_ref() == Some(&column))
        else {
            return;
        };
        if is_score && is_filled_from_column(record, "score") {
            record.is_confidence_copied = !record.fields.permanent.contains_key(&field);
            notes.push(format!(
                "column `{}` is also stored as `confidence`; `--without confidence` turns that off",
                escaped(&column)
            ));
        } else {
            let source = record.sources.remove(position);
            record.fields.erasable.remove(&source.field);

            let outdated = erasable_note(&field, &column);
            notes.retain(|note| *note != outdated);
            notes.push(permanent_note(&field, &column));
            if fold_name(&column) == "probability" {
                notes.push(format!("a confidence says how likely the prediction is right; if `{}` is that of one class, pass `{}`", escaped(&column), map_option("score", &column)));
            }
        }

        // The column takes the place of a default value.
        record
            .sources
            .retain(|source| source.field != field || source.column.is_some());
        record.fields.permanent.insert(field.clone(), value);
        record.sources.push(Source {
            column: Some(column),
            field,
        });
    }
}

fn is_filled_from_column(record: &MappedRecord, field: &str) -> bool {
    let has_column = record
        .sources
        .iter()
        .any(|source| source.field == field && source.column.is_some());
    // A model event has its model and version in its subject, and so in neither set of fields.
    has_column
        && (record.fields.permanent.contains_key(field)
            || !record.fields.erasable.contains_key(field))
}
