//! Fetches the lines of given entries, without reading the others.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray as _, BooleanArray};
use datafusion::arrow::datatypes::{DataType, UInt64Type};
use datafusion::logical_expr::{ColumnarValue, Expr, Volatility, create_udf};
use datafusion::prelude::{col, lit};

use super::Tables;

impl Tables {
    /// Returns the lines of these entries, by sequence number.
    pub(crate) async fn lines_at(
        &self,
        mut seqs: Vec<u64>,
    ) -> anyhow::Result<HashMap<u64, String>> {
        seqs.sort_unstable();
        let mut lines = HashMap::with_capacity(seqs.len());
        let (Some(&first), Some(&last)) = (seqs.first(), seqs.last()) else {
            return Ok(lines);
        };
        let context = self.context.clone();
        let statement = async move {
            let range = col("seq").between(lit(first), lit(last));
            let entries = context.table("ledger").await?;
            let entries = entries.filter(range.and(is_among(seqs)))?;
            entries.select_columns(&["seq", "line"])
        };
        let add = |[seq, line]: [Option<&str>; 2]| {
            let line = line.unwrap_or_default().to_owned();
            lines.insert(seq.unwrap_or_default().parse()?, line);
            Ok(())
        };
        self.each_row_of(statement, add).await?;
        Ok(lines)
    }
}

/// Returns the condition `seq IN (...)`. As a list of literals, it would take long to plan.
fn is_among(sorted: Vec<u64>) -> Expr {
    let evaluate = move |arguments: &[ColumnarValue]| {
        let arrays = ColumnarValue::values_to_arrays(arguments)?;
        let seqs = arrays
            .iter()
            .flat_map(|seqs| seqs.as_primitive::<UInt64Type>().values());
        let found: Vec<_> = seqs.map(|seq| sorted.binary_search(seq).is_ok()).collect();
        Ok(ColumnarValue::Array(Arc::new(BooleanArray::from(found))))
    };
    let (inputs, output) = (vec![DataType::UInt64], DataType::Boolean);
    let function = create_udf(
        "is_among",
        inputs,
        output,
        Volatility::Immutable,
        Arc::new(evaluate),
    );
    function.call(vec![col("seq")])
}
