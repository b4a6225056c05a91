//! The tables and functions that a query sees, in the console and in a worker alike.

use std::sync::Arc;

use anyhow::{anyhow, ensure};
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, SchemaRef};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, JoinType, ParamValues, Result, ScalarValue};
use datafusion::datasource::MemTable;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::{SendableRecordBatchStream, SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::execute_stream;
use datafusion::prelude::{DataFrame, SQLOptions, SessionConfig, SessionContext, col, lit};
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::segments::{FindFiles, Segments, matching_files};
use super::{
    ALL_CALLS_SQL, SDK_CACHE_SQL, Scope, VIEWS, field, marked, names, persons, predicates, reads,
};
use crate::replica::Snapshot;
use crate::replica::rows::schema;
use crate::replica::seq_set::SeqSet;

/// The table with the `seq` of each entry in a [`Scope`].
const SCOPE_TABLE: &str = "report_scope";

/// The table with the models whose rows of `sdk_cache` pass a page's filter.
const FILTER_TABLE: &str = "page_filter";

pub(super) const TOO_LARGE: &str =
    "the query needs more memory than it may use: check its joins, or select fewer rows";

const READS: &str = "record_reads";
const SDK_CACHE: &str = "sdk_cache";
const ALL_CALLS: &str = "all_calls";

/// A future that builds a query.
pub(super) type Statement = BoxFuture<'static, Result<DataFrame>>;

/// The entries of a snapshot.
pub(super) struct Entries {
    pub(super) bounds: Bounds,
    /// The rows that are in no file, [with views](with_views).
    pub(super) tail: Vec<RecordBatch>,
    pub(super) find_files: FindFiles,
    pub(super) retracted: Arc<SeqSet>,
    pub(super) copies: Arc<SeqSet>,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Bounds {
    first: u64,
    /// The time of the checkpoint.
    sealed: u64,
    has_files: bool,
}

impl Bounds {
    pub(super) fn of(snapshot: &Snapshot) -> Self {
        Self {
            first: snapshot.first.0,
            sealed: snapshot.checkpoint.sealed().0,
            has_files: !snapshot.segments.is_empty(),
        }
    }
}

impl Entries {
    pub(super) fn of(snapshot: &Snapshot) -> anyhow::Result<Self> {
        let segments = Arc::clone(&snapshot.segments);
        Ok(Self {
            bounds: Bounds::of(snapshot),
            tail: vec![with_views(&snapshot.tail.all_rows()?)?],
            find_files: Arc::new(move |predicate| matching_files(&segments, &predicate)),
            retracted: Arc::clone(&snapshot.retracted),
            copies: Arc::clone(&snapshot.copies),
        })
    }

    fn table(&self, context: &SessionContext) -> anyhow::Result<DataFrame> {
        let schema = view_schema();
        let tail = MemTable::try_new(Arc::clone(&schema), vec![self.tail.clone()])?;
        let tail = context.read_table(Arc::new(tail))?;
        if !self.bounds.has_files {
            return Ok(tail);
        }

        let find_files = Arc::clone(&self.find_files);
        let files = context.read_table(Arc::new(Segments { find_files, schema }))?;
        Ok(files.union(tail)?)
    }
}

pub(super) fn runtime(memory_bytes: usize) -> anyhow::Result<Arc<RuntimeEnv>> {
    let runtime = RuntimeEnvBuilder::new().with_memory_limit(memory_bytes, 1.0);
    Ok(runtime.build_arc()?)
}

/// Registers the tables, optionally restricted to a tenant and a scope. The scope does not apply to
/// `lifecycle`.
#[compiled_once]
pub(super) async fn open(
    runtime: &Arc<RuntimeEnv>,
    all: Entries,
    tenant: Option<&str>,
    scope: Option<Scope>,
) -> anyhow::Result<SessionContext> {
    let state = SessionStateBuilder::new()
        .with_config(SessionConfig::new().with_information_schema(true))
        .with_runtime_env(Arc::clone(runtime))
        .with_default_features();
    let context = SessionContext::new_with_state(state.build());
    context.register_udf(field::function());
    let params = scope.iter().flat_map(|scope| &scope.params);
    let mut chosen = params.filter(|(_, value)| !value.is_empty());
    let has_environment = chosen.any(|(name, _)| name == "environment");
    for function in predicates::functions(has_environment) {
        context.register_udf(function);
    }
    context.register_udf(persons::function());
    for function in names::functions() {
        context.register_udf(function);
    }

    let retracted = marked::function("retracted", Arc::clone(&all.retracted));
    let is_retracted = retracted.call(vec![col("seq")]);
    context.register_udf(retracted);

    let copies = marked::function("is_copy", Arc::clone(&all.copies));
    let is_copy = copies.call(vec![col("seq")]);
    context.register_udf(copies);

    let mut entries = all.table(&context)?;
    if let Some(tenant) = tenant {
        entries = entries.filter(col("tenant").eq(lit(tenant)))?;
    }

    let unscoped = entries.clone();
    context.register_table("ledger", unscoped.clone().into_view())?;
    if let Some(scope) = scope {
        register_filter(&context, &scope)?;

        // Evaluate the condition once, and not in each of a report's queries.
        let within = scope.within.as_deref().unwrap_or("TRUE");
        let condition = &scope.condition;
        let sql = format!("SELECT seq FROM ledger WHERE {within} AND ({condition})");
        let seqs = context
            .sql(&sql)
            .await?
            .with_param_values(param_values(scope.params))?;
        context.register_table(SCOPE_TABLE, seqs.cache().await?.into_view())?;
        let sql = format!(
            "SELECT * FROM ledger WHERE {within} AND seq IN (SELECT seq FROM {SCOPE_TABLE})"
        );
        entries = context.sql(&sql).await?;
    }

    for (name, kind, _) in VIEWS {
        let from = if name == "lifecycle" {
            &unscoped
        } else {
            &entries
        };
        let mut records = from.clone().filter(col("kind").eq(lit(kind)))?;
        if !all.retracted.is_empty() {
            records = records.filter(!is_retracted.clone())?;
        }
        if !all.copies.is_empty() {
            records = records.filter(!is_copy.clone())?;
        }
        context.register_table(name, records.into_view())?;
    }

    // Queries need the first entry to tell pruned data from missing data, and the time of the
    // checkpoint.
    let sql = format!(
        "SELECT {} AS first_entry, CAST('{}' AS TIMESTAMPTZ) AS sealed",
        all.bounds.first,
        Micros(all.bounds.sealed)
    );
    context.register_table("copy", context.sql(&sql).await?.into_view())?;
    context.register_table("entries", entries.into_view())?;

    Ok(context)
}

/// A page's filter goes by columns that the cache's entries lack. They have no environment either.
fn register_filter(context: &SessionContext, scope: &Scope) -> anyhow::Result<()> {
    let param = |wanted| scope.params.iter().find(|(name, _)| name == wanted);
    let Some(((_, model), (_, environment))) = param("model").zip(param("environment")) else {
        return Ok(());
    };

    let mut models = Vec::new();
    if environment.is_empty() {
        models = vec![model.clone(), candor_records::record::names::name(model)];
    }
    let models: ArrayRef = Arc::new(StringArray::from(models));
    context.register_batch(
        FILTER_TABLE,
        RecordBatch::try_from_iter([("model", models)])?,
    )?;
    Ok(())
}

/// Returns whether the tables are restricted to a report's cases.
pub(super) fn is_of_report(context: &SessionContext) -> anyhow::Result<bool> {
    Ok(context.table_exist(SCOPE_TABLE)? && !context.table_exist(FILTER_TABLE)?)
}

/// Returns whether a statement, in lower case, needs the view `sdk_cache` and it is not there yet.
pub(super) fn lacks_sdk_cache(context: &SessionContext, sql: &str) -> anyhow::Result<bool> {
    let is_named = sql.contains(SDK_CACHE) || sql.contains(ALL_CALLS);
    Ok(is_named && !context.table_exist(SDK_CACHE)?)
}

/// Registers the views that take long to plan, if a statement names them. `sdk_cache` reads every
/// hit, unless it is known to have no rows.
#[compiled_once]
pub(super) async fn register_views_for(
    context: &SessionContext,
    sql: &str,
    may_have_sdk_cache: bool,
) -> anyhow::Result<()> {
    let sql = sql.to_ascii_lowercase();
    if sql.contains(READS) && !context.table_exist(READS)? {
        for function in reads::functions() {
            context.register_udf(function);
        }
        let view = context.sql(reads::VIEW).await?;
        register_in_scope(context, READS, view, "record_seq").await?;
    }
    if lacks_sdk_cache(context, &sql)? {
        let mut view = context.sql(SDK_CACHE_SQL).await?;
        if !may_have_sdk_cache {
            let schema = Arc::new(view.schema().as_arrow().clone());
            view = context.read_batch(RecordBatch::new_empty(schema))?;
        } else if context.table_exist(FILTER_TABLE)? {
            let chosen = context.table(FILTER_TABLE).await?;
            view = view.join(chosen, JoinType::LeftSemi, &["model"], &["model"], None)?;
        }
        context.register_table(SDK_CACHE, view.into_view())?;
    }
    if sql.contains(ALL_CALLS) && !context.table_exist(ALL_CALLS)? {
        let view = context.sql(ALL_CALLS_SQL).await?;
        context.register_table(ALL_CALLS, view.into_view())?;
    }
    Ok(())
}

/// Registers a table without the rows whose entry, in the column `seq`, is outside the scope.
pub(super) async fn register_in_scope(
    context: &SessionContext,
    name: &str,
    table: DataFrame,
    seq: &str,
) -> anyhow::Result<()> {
    context.register_table(name, in_scope(context, table, seq).await?.into_view())?;
    Ok(())
}

pub(super) async fn in_scope(
    context: &SessionContext,
    table: DataFrame,
    seq: &str,
) -> anyhow::Result<DataFrame> {
    if !context.table_exist(SCOPE_TABLE)? {
        return Ok(table);
    }
    let scope = context.table(SCOPE_TABLE).await?;
    Ok(table.join(scope, JoinType::LeftSemi, &[seq], &["seq"], None)?)
}

/// Returns a future that parses a read-only statement.
pub(super) fn statement(
    context: &SessionContext,
    sql: &str,
    params: Vec<(String, String)>,
) -> Statement {
    let context = context.clone();
    let sql = sql.to_owned();
    Box::pin(async move {
        let read_only = SQLOptions::new()
            .with_allow_ddl(false)
            .with_allow_dml(false)
            .with_allow_statements(false);
        let plan = context.sql_with_options(&sql, read_only).await?;
        if params.is_empty() {
            return Ok(plan);
        }
        plan.with_param_values(param_values(params))
    })
}

/// Plans the query that `statement` builds, and starts it.
#[compiled_once]
pub(super) async fn start(statement: Statement) -> anyhow::Result<SendableRecordBatchStream> {
    let start = async move {
        let (mut state, plan) = statement.await?.into_parts();
        let plan = state.optimize(&plan)?;
        filter_while_reading(&mut state, &plan)?;
        let planner = state.query_planner();
        let plan = planner.create_physical_plan(&plan, &state).await?;
        execute_stream(plan, state.task_ctx())
    };
    start.await.map_err(|error| without_source(&error))
}

/// Runs a query, and returns at least one batch. Each is converted before it counts.
pub(super) async fn collect(
    statement: Statement,
    bytes_max: usize,
    convert: impl Fn(&RecordBatch) -> anyhow::Result<RecordBatch>,
) -> anyhow::Result<Vec<RecordBatch>> {
    let mut result = start(statement).await?;
    let mut batches = Vec::new();
    let mut bytes = 0;
    while let Some(batch) = result
        .try_next()
        .await
        .map_err(|error| without_source(&error))?
    {
        let batch = convert(&batch)?;
        bytes += batch.get_array_memory_size();
        ensure!(
            bytes <= bytes_max,
            "the result exceeds {} MiB: select fewer rows or columns",
            bytes_max >> 20
        );
        batches.push(batch);
    }

    // An empty result still needs its schema, for the header.
    if batches.is_empty() {
        batches.push(convert(&RecordBatch::new_empty(result.schema()))?);
    }
    Ok(batches)
}

/// Drops the error's source, which its own text repeats.
fn without_source(error: &DataFusionError) -> anyhow::Error {
    match error.find_root() {
        DataFusionError::SQL(syntax, _) => anyhow!("{syntax}"),
        DataFusionError::ResourcesExhausted(_) => anyhow!(TOO_LARGE),
        _ => anyhow!("{error}"),
    }
}

/// Makes a query that needs `line` apply its filters first, and decompress only the pages that have
/// a match. That column is most of a segment. For the narrow columns, a plain scan is faster.
fn filter_while_reading(state: &mut SessionState, plan: &LogicalPlan) -> Result<()> {
    let mut needs_lines = false;
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            needs_lines |= scan
                .projected_schema
                .has_column_with_unqualified_name("line");
        }
        Ok(TreeNodeRecursion::Continue)
    })?;

    let parquet = &mut state.config_mut().options_mut().execution.parquet;
    parquet.pushdown_filters = needs_lines;
    parquet.reorder_filters = needs_lines;
    Ok(())
}

fn param_values(params: Vec<(String, String)>) -> ParamValues {
    let params = params
        .into_iter()
        .map(|(name, value)| (name, ScalarValue::from(value)));
    ParamValues::from(params.collect::<Vec<_>>())
}

/// Returns the schema with string views, which avoid copying the data that was read.
fn view_schema() -> SchemaRef {
    let to_view = |field: &FieldRef| match field.data_type() {
        DataType::Utf8 => Arc::new(Field::clone(field).with_data_type(DataType::Utf8View)),
        _ => Arc::clone(field),
    };
    let fields: Fields = schema().fields().iter().map(to_view).collect();
    Arc::new(Schema::new(fields))
}

/// Converts rows of the replica to that schema.
pub(super) fn with_views(rows: &RecordBatch) -> anyhow::Result<RecordBatch> {
    let schema = view_schema();
    let columns = rows.columns().iter().zip(schema.fields());
    let columns = columns.map(|(column, field)| cast(column, field.data_type()));
    let columns = columns.collect::<Result<_, _>>()?;
    Ok(RecordBatch::try_new(schema, columns)?)
}
