//! The SQL function `is_imported(line)`, which tells whether an import added a record.

use std::sync::Arc;

use candor_ledger::entry::Entry;
use candor_records::retraction;
use candor_records::schema::field;
use candor_records::view::Record;
use datafusion::arrow::array::{AsArray as _, BooleanArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};

pub(super) fn function() -> ScalarUDF {
    let inputs = vec![DataType::Utf8View];
    let output = DataType::Boolean;
    let volatility = Volatility::Immutable;
    create_udf(
        "is_imported",
        inputs,
        output,
        volatility,
        Arc::new(evaluate),
    )
}

fn evaluate(arguments: &[ColumnarValue]) -> Result<ColumnarValue> {
    let arrays = ColumnarValue::values_to_arrays(arguments)?;
    let [lines] = arrays.as_slice() else {
        return exec_err!("expected one argument, `line`");
    };

    let lines = lines.as_string_view().iter();
    let matches: BooleanArray = lines.map(|line| line.map(is_imported)).collect();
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
