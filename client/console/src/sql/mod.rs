//! The SQL engine, which queries the replica's segments and its in-memory tail.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_ledger::entry::Entry;
use candor_macros::compiled_once;
use datafusion::arrow::array::{Array as _, AsArray as _, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::prelude::SessionContext;
use futures::TryStreamExt as _;
use tokio::sync::{Mutex, OnceCell, Semaphore};

pub(crate) mod cache_uses;
pub(crate) mod field;
pub(crate) mod guard;
pub(crate) mod isolated;
mod judged;
mod marked;
pub(crate) mod names;
pub(crate) mod output;
pub(crate) mod persons;
mod predicates;
mod reads;
#[cfg(test)]
mod reference;
mod results;
pub(crate) mod saved;
mod segments;
mod session;
#[cfg(test)]
mod tests;
pub(crate) mod window;

use crate::governance::{Summaries, UnknownWord};
use crate::replica::Snapshot;
use isolated::Workers;
pub(crate) use segments::seq_condition;
use session::{Entries, Statement};
use window::Part;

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

/// The definitions of the views `sdk_cache` and `all_calls`.
pub(crate) const SDK_CACHE_SQL: &str = include_str!("sdk_cache.sql");
pub(crate) const ALL_CALLS_SQL: &str = include_str!("all_calls.sql");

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
    workers: Arc<Workers>,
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
    reviews_loaded: OnceCell<BTreeSet<UnknownWord>>,
    unapproved_loaded: OnceCell<()>,
    expired_loaded: OnceCell<()>,
    /// Keeps two queries from registering the same view.
    registering: Mutex<()>,
    /// A trait object, because the compiler would otherwise walk through all of the engine's types
    /// for each future that holds the tables, to prove that it is `Send`.
    context: Box<dyn Borrow<SessionContext> + Send + Sync>,
    limits: Limits,
    permits: Arc<Semaphore>,
    workers: Arc<Workers>,
}

impl Engine {
    pub(crate) fn new(limits: Limits) -> anyhow::Result<Self> {
        Ok(Self {
            summaries: Arc::default(),
            runtime: session::runtime(limits.memory_bytes)?,
            limits,
            permits: Arc::new(Semaphore::new(CONCURRENT_QUERIES)),
            workers: Arc::new(Workers::new()),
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
            workers: Arc::clone(&self.workers),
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
        let entries = Entries::of(snapshot)?;
        let context = session::open(&self.runtime, entries, tenant, scope).await?;
        Ok(Tables {
            snapshot: snapshot.clone(),
            tenant: tenant.map(str::to_owned),
            summaries: Arc::clone(&self.summaries),
            reviews_loaded: OnceCell::new(),
            unapproved_loaded: OnceCell::new(),
            expired_loaded: OnceCell::new(),
            registering: Mutex::default(),
            context: Box::new(context),
            limits: self.limits,
            permits: Arc::clone(&self.permits),
            workers: Arc::clone(&self.workers),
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

    /// Runs one of the console's own queries, returning at most `max_rows` rows. What people type
    /// goes to [`Self::query_isolated`].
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
        let statement = session::statement(self.context(), sql, params);
        self.collect(Part::first(max_rows).of(statement)).await
    }

    /// Runs a statement within the limits.
    #[compiled_once]
    async fn collect(&self, statement: Statement) -> anyhow::Result<Vec<RecordBatch>> {
        let execution = async {
            let _permit = self.permits.acquire().await?;
            session::collect(statement, self.limits.memory_bytes, |batch| {
                Ok(batch.clone())
            })
            .await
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
        let mut result = session::start(session::statement(self.context(), sql, params)).await?;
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
