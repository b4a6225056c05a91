//! The view `record_reads`, which expands each access to the records that it covers.

use std::sync::Arc;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::internal::{batch_read, is_end, is_export};
use datafusion::arrow::array::{ArrayRef, AsArray as _, ListArray, StringArray, UInt64Array};
use datafusion::arrow::datatypes::{DataType, UInt64Type};
use datafusion::common::exec_err;
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};

pub(super) const VIEW: &str = include_str!("reads.sql");

/// The entries of a column of lines.
type Entries<'e> = &'e mut dyn Iterator<Item = Option<Entry>>;

/// Returns the functions that the view calls.
pub(super) fn functions() -> [ScalarUDF; 3] {
    let list = DataType::new_list(DataType::UInt64, true);
    [
        function("read_how", DataType::Utf8, |entries| {
            let values = entries.map(|entry| batch_read::how(&entry?));
            Arc::new(values.collect::<StringArray>())
        }),
        function("read_positions", list, |entries| {
            let lists = entries.map(|entry| Some(named_records(&entry?).into_iter().map(Some)));
            Arc::new(ListArray::from_iter_primitive::<UInt64Type, _, _>(lists))
        }),
        function("read_up_to", DataType::UInt64, |entries| {
            let values = entries.map(|entry| covered_up_to(&entry?));
            Arc::new(values.collect::<UInt64Array>())
        }),
    ]
}

fn function(name: &str, output: DataType, compute: fn(Entries<'_>) -> ArrayRef) -> ScalarUDF {
    let evaluate = move |arguments: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(arguments)?;
        let [lines] = arrays.as_slice() else {
            return exec_err!("expected one argument, `line`");
        };

        let lines = lines.as_string_view().iter();
        let mut entries = lines.map(|line| Entry::parse(line?.as_bytes()).ok());
        Ok(ColumnarValue::Array(compute(&mut entries)))
    };

    let inputs = vec![DataType::Utf8View];
    create_udf(
        name,
        inputs,
        output,
        Volatility::Immutable,
        Arc::new(evaluate),
    )
}

/// Returns the records that an entry names as read.
fn named_records(entry: &Entry) -> Vec<u64> {
    match &entry.body {
        Body::RecordRead(read) if !is_end(entry) => vec![read.seq.0],
        _ => batch_read::positions(entry)
            .iter()
            .map(|seq| seq.0)
            .collect(),
    }
}

/// Returns the position up to which a view or an export stands for all records of its subject.
fn covered_up_to(entry: &Entry) -> Option<u64> {
    let Body::RecordRead(read) = &entry.body else {
        return None;
    };
    if is_export(entry) {
        return Some(entry.seq.0);
    }
    batch_read::is_view(&entry.request_id?.to_string()).then_some(read.seq.0)
}
