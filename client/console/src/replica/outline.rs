//! The statistics of a segment that stay in memory, so that a query can skip its file.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::arrow::array::{Array as _, ArrayRef, AsArray as _, RecordBatch};
use serde::{Deserialize, Serialize};

use super::columns::Columns;

/// The columns that usually have few distinct values.
const LISTED: [&str; 8] = [
    "action",
    "kind",
    "model",
    "op",
    "overridden",
    "review_required",
    "status",
    "tenant",
];

/// The total length of a column's listed values.
const LISTED_BYTES_MAX: usize = 512;

/// The first and the last of some times, in microseconds.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Span {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Outline {
    /// The columns that are not entirely null, some with their distinct values.
    columns: BTreeMap<String, Option<Vec<String>>>,
    pub(crate) recorded: Option<Span>,
    pub(crate) occurred: Option<Span>,
    /// The first entry of the replica's tenant.
    pub(super) own_first: Option<u64>,
    /// When that tenant's decisions, calls and reviews occurred.
    pub(crate) activity: Option<Span>,
    /// The number of its decisions and calls that have no `source_seq`.
    pub(crate) unnumbered: u64,
}

impl Span {
    pub(crate) fn at(time: u64) -> Self {
        Self {
            first: time,
            last: time,
        }
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
        }
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    pub(crate) fn contains(self, other: Self) -> bool {
        self.first <= other.first && other.last <= self.last
    }

    /// Extends a span, which may be empty, to a time.
    pub(crate) fn include(span: &mut Option<Self>, time: u64) {
        let time = Self::at(time);
        *span = Some(span.map_or(time, |span| span.union(time)));
    }
}

impl Outline {
    pub(super) fn from_rows(rows: &RecordBatch, tenant: &str) -> Self {
        let mut outline = Self::default();
        for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
            if column.null_count() < column.len() {
                let is_listed = LISTED.contains(&field.name().as_str());
                let values = if is_listed { distinct(column) } else { None };
                outline.columns.insert(field.name().clone(), values);
            }
        }

        let rows = Columns(rows.clone());
        let recorded = rows.times("time");
        let occurred = rows.occurred();
        let tenants = rows.texts("tenant");
        let kinds = rows.texts("kind");
        let numbers = rows.column("source_seq");

        for (row, seq) in rows.seqs().iter().enumerate() {
            let Some((recorded, occurred)) = recorded(row).zip(occurred(row)) else {
                continue;
            };

            Span::include(&mut outline.recorded, recorded.0);
            Span::include(&mut outline.occurred, occurred.0);
            if tenants.get(row) != Some(tenant) {
                continue;
            }

            outline.own_first.get_or_insert(*seq);
            if let Some(kind @ ("decision" | "inference" | "review")) = kinds.get(row) {
                Span::include(&mut outline.activity, occurred.0);
                if kind != "review" && numbers.is_null(row) {
                    outline.unnumbered += 1;
                }
            }
        }
        outline
    }

    /// Returns whether the column may have a value that passes the test.
    pub(crate) fn may_have(&self, column: &str, test: impl Fn(&str) -> bool) -> bool {
        let passes = |values: &Vec<String>| values.iter().any(|value| test(value));
        self.columns
            .get(column)
            .is_some_and(|values| values.as_ref().is_none_or(passes))
    }

    /// Returns a column's distinct values, unless they are too many.
    pub(crate) fn values(&self, column: &str) -> Option<&[String]> {
        self.columns.get(column).map_or(Some(&[]), Option::as_deref)
    }

    pub(crate) fn may_have_kind(&self, kinds: &[&str]) -> bool {
        self.may_have("kind", |kind| kinds.contains(&kind))
    }
}

/// Returns the distinct values as text, unless they are too many.
fn distinct(column: &ArrayRef) -> Option<Vec<String>> {
    let mut values = BTreeSet::new();
    if let Some(flags) = column.as_boolean_opt() {
        let text = |flag| if flag { "true" } else { "false" };
        values.extend(flags.iter().flatten().map(text));
    } else {
        values.extend(column.as_string_opt::<i32>()?.iter().flatten());
    }

    let bytes: usize = values.iter().map(|value| value.len()).sum();
    (bytes <= LISTED_BYTES_MAX).then(|| values.into_iter().map(str::to_owned).collect())
}
