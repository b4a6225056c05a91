//! The SQL functions that answer a question about a record: `is_imported(line)`,
//! `is_unanswered(line)`, `is_trial(environment)` and `is_left_out(environment)`.

use std::sync::Arc;

use candor_ledger::entry::Entry;
use candor_records::record::retraction;
use candor_records::record::schema::{Status, field};
use candor_records::record::view::{Record, is_trial_environment};
use datafusion::arrow::array::{AsArray as _, BooleanArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};

type Predicate = fn(&str) -> bool;

/// `has_environment` says that the tables have only the records of one chosen environment.
pub(super) fn functions(has_environment: bool) -> [ScalarUDF; 4] {
    let is_left_out: Predicate = if has_environment {
        |_| false
    } else {
        is_trial_environment
    };
    [
        function("is_left_out", is_left_out),
        function("is_imported", is_imported),
        function("is_trial", is_trial_environment),
        function("is_unanswered", is_unanswered),
    ]
}

fn function(name: &str, predicate: Predicate) -> ScalarUDF {
    create_udf(
        name,
        vec![DataType::Utf8View],
        DataType::Boolean,
        Volatility::Immutable,
        Arc::new(move |arguments| evaluate(arguments, predicate)),
    )
}

fn evaluate(arguments: &[ColumnarValue], predicate: Predicate) -> Result<ColumnarValue> {
    let arrays = ColumnarValue::values_to_arrays(arguments)?;
    let [lines] = arrays.as_slice() else {
        return exec_err!("expected one argument");
    };

    let lines = lines.as_string_view().iter();
    let matches: BooleanArray = lines
        .map(|line| Some(line.is_some_and(predicate)))
        .collect();
    Ok(ColumnarValue::Array(Arc::new(matches)))
}

fn is_imported(line: &str) -> bool {
    // Searching is much faster than parsing.
    if !line.contains(field::SOURCE_ID.name()) {
        return false;
    }

    Entry::parse(line.as_bytes())
        .is_ok_and(|entry| Record::of(&entry).is_some_and(retraction::is_imported))
}

fn is_unanswered(line: &str) -> bool {
    if !line.contains(Status::Error.name()) && !line.contains(Status::Timeout.name()) {
        return false;
    }

    Entry::parse(line.as_bytes())
        .is_ok_and(|entry| Record::of(&entry).is_some_and(Record::is_unanswered))
}
