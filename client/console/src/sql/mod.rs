//! The SQL engine, which queries the replica's segments and its in-memory tail.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_ledger::entry::Entry;
use candor_macros::compiled_once;
use datafusion::arrow::array::{Array as _, AsArray as _, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, Fields, Int64Type, Schema, SchemaRef,
};
use datafusion::common::{ParamValues, ScalarValue};
use datafusion::datasource::MemTable;
use datafusion::execution::SessionStateBuilder;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::prelude::{DataFrame, SQLOptions, SessionConfig, SessionContext, col, lit};
use futures::TryStreamExt as _;
use tokio::sync::{Mutex, OnceCell, Semaphore};

pub(crate) mod field;
pub(crate) mod guard;
mod judged;
mod marked;
pub(crate) mod names;
pub(crate) mod output;
pub(crate) mod persons;
mod planner;
mod predicates;
mod reads;
#[cfg(test)]
mod reference;
mod results;
pub(crate) mod saved;
mod segments;
#[cfg(test)]
mod tests;
pub(crate) mod window;

use crate::governance::Summaries;
use crate::replica::Snapshot;
use crate::replica::rows::schema;
use planner::Statement;
use segments::Segments;
pub(crate) use segments::seq_condition;

/// The views of `entries`: name, record kind and description. They leave out retracted records
/// and copies.
pub(crate) const VIEWS: [(&str, &str, &str); 8] = [
    ("agents", "agent", "Agent runs."),
    ("calls", "inference", "Model calls."),
    ("decisions", "decision", "Decisions."),
    ("holds", "hold", "Legal holds being set or lifted."),
    ("lifecycle", "model", "Model lifecycle events."),
    ("outcomes", "outcome", "The consequences of decisions."),
    ("reviews", "review", "Human reviews."),
    ("tools", "tool", "Tool calls."),
];

/// The definition of the view `sdk_cache`.
pub(crate) const SDK_CACHE_SQL: &str = include_str!("sdk_cache.sql");

/// The table with the `seq` of each entry in a [`Scope`].
const SCOPE_TABLE: &str = "report_scope";

/// The number of queries that run concurrently. Others wait.
const CONCURRENT_QUERIES: usize = 4;

/// The resource limits of a query.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) memory_bytes: usize,
    pub(crate) time: Duration,
}

/// The state that all queries of one replica share: the memory pool, the file metadata cache and
/// the results of the cases.
pub(crate) struct Engine {
    pub(crate) summaries: Arc<Mutex<Summaries>>,
    runtime: Arc<RuntimeEnv>,
    limits: Limits,
    permits: Arc<Semaphore>,
}

/// The subset of entries that a report covers.
pub(crate) struct Scope {
    /// A condition on the `ledger` table, which has all entries.
    pub(crate) condition: String,
    /// The values of the condition's parameters.
    pub(crate) params: Vec<(String, String)>,
    /// A [`seq_condition`] that all of these entries meet. Queries then skip the other files.
    pub(crate) within: Option<String>,
}

/// The tables of one snapshot, ready for queries.
pub(crate) struct Tables {
    pub(crate) snapshot: Snapshot,
    /// `None` for all tenants.
    tenant: Option<String>,
    summaries: Arc<Mutex<Summaries>>,
    reviews_loaded: OnceCell<()>,
    unapproved_loaded: OnceCell<()>,
    expired_loaded: OnceCell<()>,
    reads_loaded: OnceCell<()>,
    sdk_cache_loaded: OnceCell<()>,
    /// A trait object, because the compiler would otherwise walk through all of the engine's types
    /// for each future that holds the tables, to prove that it is `Send`.
    context: Box<dyn Borrow<SessionContext> + Send + Sync>,
    limits: Limits,
    permits: Arc<Semaphore>,
}

impl Engine {
    pub(crate) fn new(limits: Limits) -> anyhow::Result<Self> {
        let runtime = RuntimeEnvBuilder::new().with_memory_limit(limits.memory_bytes, 1.0);
        Ok(Self {
            summaries: Arc::default(),
            runtime: runtime.build_arc()?,
            limits,
            permits: Arc::new(Semaphore::new(CONCURRENT_QUERIES)),
        })
    }

    /// Returns an engine that shares everything else with this one.
    pub(crate) fn with_time_limit(&self, time: Duration) -> Self {
        Self {
            summaries: Arc::clone(&self.summaries),
            runtime: Arc::clone(&self.runtime),
            limits: Limits {
                time,
                ..self.limits
            },
            permits: Arc::clone(&self.permits),
        }
    }

    /// Registers the tables, optionally restricted to a tenant and a scope. The scope does not
    /// apply to `lifecycle`.
    #[compiled_once]
    pub(crate) async fn tables(
        &self,
        snapshot: &Snapshot,
        tenant: Option<&str>,
        scope: Option<Scope>,
    ) -> anyhow::Result<Tables> {
        let state = SessionStateBuilder::new()
            .with_config(SessionConfig::new().with_information_schema(true))
            .with_runtime_env(Arc::clone(&self.runtime))
            .with_default_features()
            .with_optimizer_rules(planner::rules());
        let context = SessionContext::new_with_state(state.build());
        context.register_udf(field::function());
        for function in predicates::functions() {
            context.register_udf(function);
        }
        context.register_udf(persons::function());
        for function in names::functions() {
            context.register_udf(function);
        }

        let retracted = marked::function("retracted", Arc::clone(&snapshot.retracted));
        let is_retracted = retracted.call(vec![col("seq")]);
        context.register_udf(retracted);

        let copies = marked::function("is_copy", Arc::clone(&snapshot.copies));
        let is_copy = copies.call(vec![col("seq")]);
        context.register_udf(copies);

        let mut entries = all_entries(&context, snapshot)?;
        if let Some(tenant) = tenant {
            entries = entries.filter(col("tenant").eq(lit(tenant)))?;
        }

        let unscoped = entries.clone();
        context.register_table("ledger", unscoped.clone().into_view())?;
        if let Some(scope) = scope {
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
            if !snapshot.retracted.is_empty() {
                records = records.filter(!is_retracted.clone())?;
            }
            if !snapshot.copies.is_empty() {
                records = records.filter(!is_copy.clone())?;
            }
            context.register_table(name, records.into_view())?;
        }

        // Queries need the first entry to tell pruned data from missing data, and the time of the
        // checkpoint.
        let sql = format!(
            "SELECT {} AS first_entry, CAST('{}' AS TIMESTAMPTZ) AS sealed",
            snapshot.first,
            snapshot.checkpoint.sealed()
        );
        context.register_table("copy", context.sql(&sql).await?.into_view())?;
        context.register_table("entries", entries.into_view())?;

        // The output of these functions is not subject to the memory limit.
        for function in ["lpad", "repeat", "rpad"] {
            context.deregister_udf(function);
        }

        Ok(Tables {
            snapshot: snapshot.clone(),
            tenant: tenant.map(str::to_owned),
            summaries: Arc::clone(&self.summaries),
            reviews_loaded: OnceCell::new(),
            unapproved_loaded: OnceCell::new(),
            expired_loaded: OnceCell::new(),
            reads_loaded: OnceCell::new(),
            sdk_cache_loaded: OnceCell::new(),
            context: Box::new(context),
            limits: self.limits,
            permits: Arc::clone(&self.permits),
        })
    }
}

impl Tables {
    fn context(&self) -> &SessionContext {
        (*self.context).borrow()
    }

    /// Returns whether the replica lacks the ledger's first entries.
    pub(crate) fn is_pruned(&self) -> bool {
        self.snapshot.first.0 != 0
    }

    /// Runs a read-only query, returning at most `max_rows` rows.
    pub(crate) async fn query(
        &self,
        sql: &str,
        params: Vec<(String, String)>,
        max_rows: Option<usize>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        guard::check_complexity(sql)?;
        self.query_composed(sql, params, max_rows).await
    }

    /// Like [`Self::query`], for a long statement whose parts have passed it separately.
    #[compiled_once]
    pub(crate) async fn query_composed(
        &self,
        sql: &str,
        params: Vec<(String, String)>,
        max_rows: Option<usize>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        self.load_results_for(sql).await?;
        self.collect(self.statement(sql, params, max_rows)).await
    }

    /// Runs a statement within the limits.
    #[compiled_once]
    async fn collect(&self, statement: Statement) -> anyhow::Result<Vec<RecordBatch>> {
        let execution = async {
            let _permit = self.permits.acquire().await?;
            let mut result = planner::start(statement).await?;
            // An empty result still needs its schema, for the header.
            let empty = RecordBatch::new_empty(result.schema());

            let mut batches = Vec::new();
            let mut bytes = 0;
            while let Some(batch) = result.try_next().await? {
                bytes += batch.get_array_memory_size();
                if bytes > self.limits.memory_bytes {
                    let limit_mib = self.limits.memory_bytes >> 20;
                    bail!("the result exceeds {limit_mib} MiB: select fewer rows or columns");
                }
                batches.push(batch);
            }

            if batches.is_empty() {
                batches.push(empty);
            }
            Ok(batches)
        };

        tokio::time::timeout(self.limits.time, execution)
            .await
            .with_context(|| format!("the query timed out after {:?}", self.limits.time))?
    }

    /// Streams the rows of one of the console's own queries as text, without a time limit.
    pub(crate) async fn each_row<const N: usize>(
        &self,
        sql: &str,
        params: Vec<(String, String)>,
        mut visit: impl FnMut([Option<&str>; N]) -> anyhow::Result<()> + Send,
    ) -> anyhow::Result<()> {
        self.load_results_for(sql).await?;
        let _permit = self.permits.acquire().await?;
        let mut result = planner::start(self.statement(sql, params, None)).await?;
        while let Some(batch) = result.try_next().await? {
            let columns = batch
                .columns()
                .iter()
                .map(|column| cast(column, &DataType::Utf8View))
                .collect::<Result<Vec<_>, _>>()?;
            for row in 0..batch.num_rows() {
                visit(std::array::from_fn(|index| {
                    let column = columns.get(index)?.as_string_view();
                    column.is_valid(row).then(|| column.value(row))
                }))?;
            }
        }
        Ok(())
    }

    /// Streams the entries of a query that selects `line`.
    pub(crate) async fn each_entry(
        &self,
        sql: &str,
        params: Vec<(String, String)>,
        mut visit: impl FnMut(Entry) + Send,
    ) -> anyhow::Result<()> {
        let parse = |[line]: [Option<&str>; 1]| {
            visit(Entry::parse(line.unwrap_or_default().as_bytes())?);
            Ok(())
        };
        self.each_row(sql, params, parse).await
    }

    /// Adds a table that was computed outside SQL.
    pub(crate) fn register(&self, name: &str, rows: RecordBatch) -> anyhow::Result<()> {
        self.context().register_batch(name, rows)?;
        Ok(())
    }

    /// Like [`Self::register`], for a table that may exist already.
    pub(crate) fn replace(&self, name: &str, rows: RecordBatch) -> anyhow::Result<()> {
        self.context().deregister_table(name)?;
        self.register(name, rows)
    }

    /// Returns a future that parses a read-only statement, for [`planner::start`].
    fn statement(
        &self,
        sql: &str,
        params: Vec<(String, String)>,
        max_rows: Option<usize>,
    ) -> Statement {
        let context = self.context().clone();
        let sql = sql.to_owned();
        Box::pin(async move {
            let read_only = SQLOptions::new()
                .with_allow_ddl(false)
                .with_allow_dml(false)
                .with_allow_statements(false);
            let mut plan = context.sql_with_options(&sql, read_only).await?;
            if !params.is_empty() {
                plan = plan.with_param_values(param_values(params))?;
            }

            let can_limit = !matches!(
                plan.logical_plan(),
                LogicalPlan::Analyze(_) | LogicalPlan::Explain(_) | LogicalPlan::Show(_)
            );
            if can_limit && max_rows.is_some() {
                plan = plan.limit(0, max_rows)?;
            }
            Ok(plan)
        })
    }
}

/// Returns the entries of the files and of the tail.
fn all_entries(context: &SessionContext, snapshot: &Snapshot) -> anyhow::Result<DataFrame> {
    let schema = view_schema();
    let tail = snapshot.tail.all_rows()?;
    let columns = tail
        .columns()
        .iter()
        .zip(schema.fields())
        .map(|(column, field)| cast(column, field.data_type()));
    let tail = RecordBatch::try_new(Arc::clone(&schema), columns.collect::<Result<_, _>>()?)?;
    let tail = MemTable::try_new(Arc::clone(&schema), vec![vec![tail]])?;
    let tail = context.read_table(Arc::new(tail))?;
    if snapshot.segments.is_empty() {
        return Ok(tail);
    }

    let all = Arc::clone(&snapshot.segments);
    let files = context.read_table(Arc::new(Segments { all, schema }))?;
    Ok(files.union(tail)?)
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

/// Returns an integer column of a single-row result.
pub(crate) fn number(result: &[RecordBatch], name: &str) -> anyhow::Result<Option<i64>> {
    let rows = result.iter().find(|batch| batch.num_rows() > 0);
    let rows = rows.context("the query returned no rows")?;
    let column = rows.column_by_name(name);
    let column = column.with_context(|| format!("the query returned no column `{name}`"))?;
    let column = cast(column, &DataType::Int64)?;
    ensure!(column.len() == 1, "the query returned more than one row");
    Ok(column.as_primitive::<Int64Type>().iter().next().flatten())
}
