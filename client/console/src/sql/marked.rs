//! The SQL functions `retracted(seq)` and `is_copy(seq)`, which look an entry up in a list.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray as _, BooleanArray};
use datafusion::arrow::datatypes::{DataType, UInt64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};

use crate::replica::seq_set::SeqSet;

pub(super) fn function(name: &str, marked: Arc<SeqSet>) -> ScalarUDF {
    let inputs = vec![DataType::UInt64];
    let output = DataType::Boolean;
    let evaluate = Arc::new(move |arguments: &[ColumnarValue]| evaluate(&marked, arguments));
    create_udf(name, inputs, output, Volatility::Immutable, evaluate)
}

fn evaluate(marked: &SeqSet, arguments: &[ColumnarValue]) -> Result<ColumnarValue> {
    let arrays = ColumnarValue::values_to_arrays(arguments)?;
    let [seqs] = arrays.as_slice() else {
        return exec_err!("expected one argument, `seq`");
    };

    let seqs = seqs.as_primitive::<UInt64Type>().iter();
    let matches: BooleanArray = seqs.map(|seq| Some(marked.contains(seq?))).collect();
    Ok(ColumnarValue::Array(Arc::new(matches)))
}
