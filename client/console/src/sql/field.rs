//! The SQL function `field(line, path)`, which returns any permanent field of a record as text.

use std::sync::Arc;

use candor_ledger::entry::{Body, Entry, Write};
use candor_records::record::view::{Record, value_text};
use datafusion::arrow::array::{AsArray as _, StringArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};

pub(super) fn function() -> ScalarUDF {
    let inputs = vec![DataType::Utf8View, DataType::Utf8View];
    let evaluate = Arc::new(evaluate);
    create_udf(
        "field",
        inputs,
        DataType::Utf8,
        Volatility::Immutable,
        evaluate,
    )
}

fn evaluate(arguments: &[ColumnarValue]) -> Result<ColumnarValue> {
    let arrays = ColumnarValue::values_to_arrays(arguments)?;
    let [lines, paths] = arrays.as_slice() else {
        return exec_err!("expected `field(line, path)`");
    };

    let rows = lines.as_string_view().iter().zip(paths.as_string_view());
    let values: StringArray = rows.map(|(line, path)| field(line?, path?)).collect();
    Ok(ColumnarValue::Array(Arc::new(values)))
}

/// Returns a field of the record in an entry's line as text, by its dotted path.
pub(crate) fn field(line: &str, path: &str) -> Option<String> {
    // Searching is much faster than parsing. A name that is not plain may be escaped in the line.
    let name = path.split('.').next()?;
    let is_plain = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_plain && !line.contains(name) {
        return None;
    }

    let entry = Entry::parse(line.as_bytes()).ok()?;
    if let Body::Write(write) = &entry.body {
        return write_field(write, path);
    }
    Some(value_text(Record::of(&entry)?.field(path)?).into_owned())
}

/// Returns a token count of a cached result, or a field of its fingerprint.
fn write_field(write: &Write, name: &str) -> Option<String> {
    match name {
        "input_tokens" => Some(write.told.input_tokens?.to_string()),
        "output_tokens" => Some(write.told.output_tokens?.to_string()),
        _ => {
            let mut fields = write.fields.fields().into_iter();
            let (_, value) = fields.find(|(other, _)| *other == name)?;
            Some(value.to_owned())
        }
    }
}
