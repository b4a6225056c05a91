//! The SQL function `retracted(seq)`, which tells whether an imported record was retracted.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray as _, BooleanArray};
use datafusion::arrow::datatypes::{DataType, UInt64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarUDF, Volatility, create_udf};

/// `retracted` is in order.
pub(super) fn function(retracted: Arc<[u64]>) -> ScalarUDF {
    let inputs = vec![DataType::UInt64];
    let output = DataType::Boolean;
    let evaluate = Arc::new(move |arguments: &[ColumnarValue]| evaluate(&retracted, arguments));
    create_udf("retracted", inputs, output, Volatility::Immutable, evaluate)
}

fn evaluate(retracted: &[u64], arguments: &[ColumnarValue]) -> Result<ColumnarValue> {
    let arrays = ColumnarValue::values_to_arrays(arguments)?;
    let [seqs] = arrays.as_slice() else {
        return exec_err!("expected `retracted(seq)`");
    };

    let seqs = seqs.as_primitive::<UInt64Type>().iter();
    let matches: BooleanArray = seqs
        .map(|seq| Some(retracted.binary_search(&seq?).is_ok()))
        .collect();
    Ok(ColumnarValue::Array(Arc::new(matches)))
}
