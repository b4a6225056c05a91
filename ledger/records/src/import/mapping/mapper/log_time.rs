//! Takes a row's time from a column with a name that is usual in logs, such as `ts`.
//!
//! This is a step of its own after the mapping, so that the record of 0.3.0, which had no time, can
//! still be computed and recognised in the ledger.

use candor_ledger::escape::escaped;

use super::Mapper;
use super::ambiguous::permanent_note;
use super::build::assumption_note;
use crate::import::mapping::MappedRow;
use crate::import::mapping::convert::convert;
use crate::record::fields::{FieldType, fold_name};

const BEGINNINGS: [&str; 15] = [
    "",
    "call",
    "created",
    "creation",
    "event",
    "generated",
    "log",
    "logged",
    "record",
    "recorded",
    "request",
    "requested",
    "run",
    "start",
    "started",
];
const ENDINGS: [&str; 9] = [
    "at",
    "date",
    "datetime",
    "dt",
    "on",
    "time",
    "timestamp",
    "ts",
    "zeitstempel",
];
/// These may stand before or after the name.
const FORMATS: [&str; 6] = ["epoch", "iso", "local", "ms", "unix", "utc"];

pub(super) fn is_log_time(column: &str) -> bool {
    let folded = fold_name(column);
    let mut name = folded.as_str();
    for format in FORMATS {
        name = name.trim_start_matches(format).trim_end_matches(format);
    }

    match name {
        "created" => true,
        // That of a contract or a job.
        "startdate" | "startdt" => false,
        _ => BEGINNINGS
            .iter()
            .filter_map(|beginning| name.strip_prefix(beginning))
            .any(|ending| ENDINGS.contains(&ending)),
    }
}

impl Mapper {
    pub(super) fn fill_log_time(&self, row: &mut MappedRow) -> Result<(), String> {
        let Some(column) = self.log_time_column() else {
            return Ok(());
        };
        let Some(record) = row.records.first_mut() else {
            return Ok(());
        };
        let name = escaped(column);
        let undated =
            |cause: &str| format!("rows are dated by their import where column `{name}` {cause}");

        let source = record
            .sources
            .iter_mut()
            .find(|source| source.column.as_deref() == Some(column));
        let Some(source) = source else {
            row.notes.push(undated("is empty"));
            return Ok(());
        };
        let Some(value) = record.fields.erasable.get(&source.field) else {
            return Ok(());
        };
        let converted = match convert(
            &FieldType::Time,
            value,
            &self.column_format("occurred", column),
        ) {
            Ok(converted) => converted,
            // Earlier releases took such a row without asking.
            Err(error) if self.may_be_written_for_0_1() => {
                row.notes.push(undated(&error));
                return Ok(());
            }
            Err(error) => return Err(format!("column `{name}` {error}")),
        };

        record.fields.erasable.remove(&source.field);
        "occurred".clone_into(&mut source.field);
        record
            .fields
            .permanent
            .insert(source.field.clone(), converted.value);
        row.notes.push(permanent_note("occurred", column));
        if converted.is_assumed {
            row.notes.extend(assumption_note(self, "occurred", column));
        }
        Ok(())
    }
}
