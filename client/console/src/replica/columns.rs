//! Typed access to the columns of verified rows.

use candor_ledger::time::Micros;
use datafusion::arrow::array::{
    Array as _, ArrayRef, AsArray as _, Float64Array, RecordBatch, StringArray,
};
use datafusion::arrow::datatypes::{Float64Type, TimestampMicrosecondType, UInt64Type};

/// Some columns of some entries.
pub(crate) struct Columns(pub(super) RecordBatch);

/// A column of text.
#[derive(Clone, Copy)]
pub(crate) struct Texts<'c>(&'c StringArray);

impl Columns {
    pub(crate) fn len(&self) -> usize {
        self.0.num_rows()
    }

    pub(crate) fn column(&self, name: &str) -> &ArrayRef {
        let column = self.0.column_by_name(name);
        column.expect("invariant: the caller has read this column")
    }

    pub(crate) fn texts(&self, name: &str) -> Texts<'_> {
        Texts(self.column(name).as_string())
    }

    pub(crate) fn floats(&self, name: &str) -> impl Fn(usize) -> Option<f64> + use<'_> {
        let column: &Float64Array = self.column(name).as_primitive::<Float64Type>();
        move |row| column.is_valid(row).then(|| column.value(row))
    }

    pub(crate) fn times(&self, name: &str) -> impl Fn(usize) -> Option<Micros> + use<'_> {
        let column = self.column(name).as_primitive::<TimestampMicrosecondType>();
        move |row| {
            column
                .is_valid(row)
                .then(|| column.value(row))
                .map(|time| Micros(time.unsigned_abs()))
        }
    }

    /// Returns `LEAST(occurred, time)`, by which pages and reports go.
    pub(crate) fn occurred(&self) -> impl Fn(usize) -> Option<Micros> + use<'_> {
        let stated = self.times("occurred");
        let recorded = self.times("time");
        move |row| stated(row).into_iter().chain(recorded(row)).min()
    }

    pub(crate) fn seqs(&self) -> &[u64] {
        self.column("seq").as_primitive::<UInt64Type>().values()
    }
}

impl<'c> Texts<'c> {
    pub(crate) fn get(self, row: usize) -> Option<&'c str> {
        self.0.is_valid(row).then(|| self.0.value(row))
    }

    /// Returns the values that are not null.
    pub(crate) fn values(self) -> impl Iterator<Item = &'c str> {
        self.0.iter().flatten()
    }
}
