//! The spellings of names and labels. The tables have them as the ledger stores them.

use std::sync::Arc;

use candor_records::record::names;
use candor_records::value::label::Label;
use datafusion::arrow::array::{ArrayRef, AsArray as _, RecordBatch, StringViewArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};

/// The columns of the console's own results that have stored names.
pub(crate) const NAME_COLUMNS: [&str; 6] = [
    "approver",
    "model",
    "model_version",
    "reason",
    "reviewer",
    "stated_by",
];

/// Returns the SQL functions `as_typed`, `as_stored` and `label`.
pub(super) fn functions() -> [ScalarUDF; 3] {
    [
        as_typed(),
        text_function("as_stored", names::name),
        text_function("label", |text| Label::new(text).key().into_owned()),
    ]
}

pub(super) fn as_typed() -> ScalarUDF {
    text_function("as_typed", typed)
}

/// Returns one of the console's own results with its names as they were typed.
pub(crate) fn with_typed_names(batch: &RecordBatch) -> Result<RecordBatch> {
    let mut columns = batch.columns().to_vec();
    for (field, column) in batch.schema_ref().fields().iter().zip(&mut columns) {
        if NAME_COLUMNS.contains(&field.name().as_str()) {
            *column = cast(&map_texts(column, typed)?, field.data_type())?;
        }
    }
    Ok(RecordBatch::try_new(batch.schema(), columns)?)
}

fn typed(stored: &str) -> String {
    names::display(stored).into_owned()
}

fn text_function(name: &'static str, convert: fn(&str) -> String) -> ScalarUDF {
    let evaluate = Arc::new(move |arguments: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(arguments)?;
        let [texts] = arrays.as_slice() else {
            return exec_err!("expected `{name}(text)`");
        };
        Ok(ColumnarValue::Array(map_texts(texts, convert)?))
    });
    let text = DataType::Utf8View;
    create_udf(
        name,
        vec![text.clone()],
        text,
        Volatility::Immutable,
        evaluate,
    )
}

fn map_texts(column: &ArrayRef, convert: fn(&str) -> String) -> Result<ArrayRef> {
    let texts = cast(column, &DataType::Utf8View)?;
    let converted: StringViewArray = texts
        .as_string_view()
        .iter()
        .map(|text| text.map(convert))
        .collect();
    Ok(Arc::new(converted))
}
