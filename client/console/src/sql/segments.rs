//! The table of the segments. A scan opens and checks only the files that its filters can match.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result, ScalarValue, project_schema};
use datafusion::datasource::file_format::parquet::ParquetFormat;
use datafusion::datasource::listing::{
    ListingOptions, ListingTable, ListingTableConfig, ListingTableUrl,
};
use datafusion::logical_expr::{
    BinaryExpr, Expr, Operator, TableProviderFilterPushDown, TableType,
};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::empty::EmptyExec;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::key_index;
use crate::replica::outline::Span;
use crate::replica::segment::Segment;

/// The most ranges in a [`seq_condition`]. Planning a longer one costs more than it saves.
const RANGES_MAX: usize = 32;

/// Returns the files that may have a match.
pub(super) type FindFiles =
    Arc<dyn Fn(SegmentPredicate) -> anyhow::Result<Vec<PathBuf>> + Send + Sync>;

pub(super) struct Segments {
    pub(super) find_files: FindFiles,
    pub(super) schema: SchemaRef,
}

/// A condition that a segment must meet if any of its rows passes a filter.
#[derive(Deserialize, Serialize)]
pub(super) enum SegmentPredicate {
    All(Vec<Self>),
    Any(Vec<Self>),
    NotNull(String),
    OneOf(String, Vec<String>),
    OtherThan(String, String),
    /// With the first entry of each segment that may have one of the keys, once that is needed.
    Key(KeyColumn, Filter, #[serde(skip)] OnceCell<BTreeSet<u64>>),
    Within(RangeColumn, Span),
}

/// A value whose bounds each segment knows.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) enum RangeColumn {
    Seq,
    Recorded,
    Occurred,
}

impl fmt::Debug for Segments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("segments")
    }
}

/// Returns the files that may have a match, after checking each.
pub(super) fn matching_files(
    all: &[Arc<Segment>],
    predicate: &SegmentPredicate,
) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for segment in all {
        if let Some(path) = segment.path()
            && predicate.passes(segment, all)?
        {
            segment.check()?;
            files.push(path.to_owned());
        }
    }
    Ok(files)
}

#[async_trait]
impl TableProvider for Segments {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let predicates = filters.iter().map(SegmentPredicate::from_filter).collect();
        let files = block_in_place(|| (self.find_files)(SegmentPredicate::All(predicates)))
            .map_err(|error| DataFusionError::Execution(format!("{error:#}")))?;
        if files.is_empty() {
            let schema = project_schema(&self.schema, projection.map(<[_]>::to_vec).as_ref())?;
            return Ok(Arc::new(EmptyExec::new(schema)));
        }

        let url = |path: &PathBuf| ListingTableUrl::parse(path.display().to_string());
        let files = files.iter().map(url).collect::<Result<_>>()?;
        let format = ParquetFormat::new().with_options(state.default_table_options().parquet);
        let config = ListingTableConfig::new_with_multi_paths(files)
            .with_listing_options(ListingOptions::new(Arc::new(format)))
            .with_schema(self.schema());
        let statistics = state.runtime_env().cache_manager.get_file_statistic_cache();
        ListingTable::try_new(config)?
            .with_cache(statistics)
            .scan(state, projection, filters, limit)
            .await
    }
}

impl SegmentPredicate {
    /// Returns the test of a filter. Every segment passes that of an unknown one.
    fn from_filter(filter: &Expr) -> Self {
        Self::recognize(filter).unwrap_or(Self::All(Vec::new()))
    }

    /// Returns `None` for a filter that cannot rule out any segment.
    fn recognize(filter: &Expr) -> Option<Self> {
        match filter {
            Expr::Column(flag) => Some(Self::OneOf(flag.name.clone(), vec!["true".to_owned()])),
            Expr::IsNotNull(inner) => Some(Self::NotNull(column(inner)?.to_owned())),
            Expr::InList(list) if !list.negated => {
                let values = list.list.iter().map(Expr::as_literal);
                Self::one_of(&list.expr, &values.collect::<Option<Vec<_>>>()?)
            }
            Expr::ScalarFunction(call) if call.name() == "concerns" => {
                let [line, persons] = call.args.as_slice() else {
                    return None;
                };
                let persons = persons.as_literal()?.try_as_str()??.split(',');
                (column(line)? == "line").then(|| Self::key(KeyColumn::Person, persons))
            }
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
                Operator::And => Some(Self::All(vec![
                    Self::from_filter(left),
                    Self::from_filter(right),
                ])),
                Operator::Or => Some(Self::Any(vec![
                    Self::from_filter(left),
                    Self::from_filter(right),
                ])),
                _ => Self::comparison(left, *op, right.as_literal()?),
            },
            _ => None,
        }
    }

    /// Returns the test for `left op value`. A column without known bounds need only have a value.
    fn comparison(left: &Expr, op: Operator, value: &ScalarValue) -> Option<Self> {
        let bounded = |span: fn(u64) -> (u64, u64)| match as_range_value(left, value) {
            Some((range_column, value)) => {
                let (first, last) = span(value);
                Some(Self::Within(range_column, Span { first, last }))
            }
            None => Some(Self::NotNull(column(left)?.to_owned())),
        };

        match op {
            Operator::Eq => Self::one_of(left, &[value]),
            Operator::NotEq => Some(Self::OtherThan(
                column(left)?.to_owned(),
                value.try_as_str()??.to_owned(),
            )),
            Operator::Lt | Operator::LtEq => bounded(|value| (0, value)),
            Operator::Gt | Operator::GtEq => bounded(|value| (value, u64::MAX)),
            _ => None,
        }
    }

    /// Returns the test for `left IN (values)`.
    fn one_of(left: &Expr, values: &[&ScalarValue]) -> Option<Self> {
        let texts = values.iter().map(|value| value.try_as_str().flatten());
        let Some(texts) = texts.collect::<Option<Vec<_>>>() else {
            let equals = |value: &&ScalarValue| {
                let (range_column, value) = as_range_value(left, value)?;
                Some(Self::Within(range_column, Span::at(value)))
            };
            return Some(Self::Any(values.iter().map(equals).collect::<Option<_>>()?));
        };

        let name = column(left)?;
        let key_column = KeyColumn::ALL.into_iter().find(|key| key.column() == name);
        Some(match key_column {
            Some(key_column) => Self::key(key_column, texts),
            None => Self::OneOf(
                name.to_owned(),
                texts.into_iter().map(str::to_owned).collect(),
            ),
        })
    }

    fn key<'v>(column: KeyColumn, values: impl IntoIterator<Item = &'v str>) -> Self {
        Self::Key(column, Filter::from_values(values), OnceCell::new())
    }

    fn passes(&self, segment: &Segment, all: &[Arc<Segment>]) -> anyhow::Result<bool> {
        let outline = &segment.outline;
        Ok(match self {
            Self::All(predicates) => {
                for predicate in predicates {
                    if !predicate.passes(segment, all)? {
                        return Ok(false);
                    }
                }
                true
            }
            Self::Any(predicates) => {
                for predicate in predicates {
                    if predicate.passes(segment, all)? {
                        return Ok(true);
                    }
                }
                false
            }
            Self::NotNull(name) => outline.may_have(name, |_| true),
            Self::OneOf(name, values) => {
                outline.may_have(name, |actual| values.iter().any(|value| value == actual))
            }
            Self::OtherThan(name, value) => outline.may_have(name, |actual| actual != value),
            Self::Key(key_column, values, found) => {
                let starts = if let Some(starts) = found.get() {
                    starts
                } else {
                    let segments = key_index::find(all, *key_column, values)?;
                    found.get_or_init(|| segments.iter().map(|part| part.seqs.start).collect())
                };
                starts.contains(&segment.seqs.start)
            }
            Self::Within(range_column, span) => {
                let first = segment.seqs.start;
                let last = segment.seqs.end - 1;
                let bounds = match range_column {
                    RangeColumn::Seq => Some(Span { first, last }),
                    RangeColumn::Recorded => outline.recorded,
                    RangeColumn::Occurred => outline.occurred,
                };
                bounds.is_some_and(|bounds| bounds.overlaps(*span))
            }
        })
    }
}

/// Returns a condition with which a query reads little but these entries. The ranges are in order.
/// If they are many, it also holds in the smallest gaps between them.
pub(crate) fn seq_condition(ranges: impl IntoIterator<Item = Range<u64>>) -> String {
    let ranges: Vec<_> = ranges.into_iter().filter(|seqs| !seqs.is_empty()).collect();
    let pairs = ranges.iter().zip(ranges.iter().skip(1));
    let mut gaps: Vec<_> = pairs.map(|(left, right)| right.start - left.end).collect();
    gaps.sort_unstable();
    let closed = gaps.into_iter().nth_back(RANGES_MAX - 1).unwrap_or(0);

    let mut conditions = Vec::new();
    for joined in ranges.chunk_by(|left, right| right.start - left.end <= closed) {
        if let Some((first, last)) = joined.first().zip(joined.last()) {
            conditions.push(format!(
                "(seq >= {} AND seq <= {})",
                first.start,
                last.end - 1
            ));
        }
    }

    if conditions.is_empty() {
        return "FALSE".to_owned();
    }
    format!("({})", conditions.join(" OR "))
}

fn column(expression: &Expr) -> Option<&str> {
    Some(&expression.try_as_col()?.name)
}

/// Recognises `seq`, `time` and `LEAST(occurred, time)`, and converts a value to their unit.
/// Rounding down is safe, because no comparison is taken as strict.
fn as_range_value(expression: &Expr, value: &ScalarValue) -> Option<(RangeColumn, u64)> {
    let micros = match value {
        ScalarValue::UInt64(seq) if column(expression)? == "seq" => {
            return Some((RangeColumn::Seq, (*seq)?));
        }
        ScalarValue::TimestampMicrosecond(micros, _) => (*micros)?,
        ScalarValue::TimestampNanosecond(nanos, _) => (*nanos)? / 1_000,
        _ => return None,
    };

    let range_column = match without_cast(expression) {
        Expr::ScalarFunction(call) if call.name() == "least" => {
            let names: Vec<_> = call.args.iter().map(column).collect();
            if names != [Some("occurred"), Some("time")] {
                return None;
            }
            RangeColumn::Occurred
        }
        other if column(other)? == "time" => RangeColumn::Recorded,
        _ => return None,
    };
    Some((range_column, micros.try_into().ok()?))
}

/// Removes one cast. Between timestamps of the two units above, it keeps the instant.
fn without_cast(expression: &Expr) -> &Expr {
    match expression {
        Expr::Cast(cast) => &cast.expr,
        other => other,
    }
}
