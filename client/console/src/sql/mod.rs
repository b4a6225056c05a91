//! Questions in SQL, over the segments and the newest entries.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use datafusion::arrow::array::{Array as _, AsArray as _, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, Fields, Int64Type, Schema, SchemaRef,
};
use datafusion::common::{ParamValues, ScalarValue};
use datafusion::datasource::MemTable;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::prelude::{
    ParquetReadOptions, SQLOptions, SessionConfig, SessionContext, col, lit,
};
use futures::TryStreamExt as _;
use tokio::sync::Semaphore;

pub(crate) mod output;
pub(crate) mod saved;

use crate::replica::Seen;
use crate::replica::rows::schema;

/// Tables beside `entries`, each with the records of a kind.
const KINDS: [(&str, &str); 8] = [
    ("agents", "agent"),
    ("calls", "inference"),
    ("decisions", "decision"),
    ("holds", "hold"),
    ("lifecycle", "model"),
    ("outcomes", "outcome"),
    ("reviews", "review"),
    ("tools", "tool"),
];

/// Questions that are answered at once; the others wait for their turn.
const AT_ONCE: usize = 4;

/// What a question may take.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) memory_bytes: usize,
    pub(crate) time: Duration,
}

/// What all questions share: their memory, and what is known of the files.
pub(crate) struct Engine {
    runtime: Arc<RuntimeEnv>,
    limits: Limits,
    turns: Arc<Semaphore>,
}

/// The part of the entries that a report is about.
pub(crate) struct Part {
    /// A condition on `ledger`, which has all entries.
    pub(crate) condition: String,
    /// What its `$names` stand for.
    pub(crate) with: Vec<(String, String)>,
}

/// The tables at one moment, ready to be asked.
pub(crate) struct Tables {
    context: SessionContext,
    limits: Limits,
    turns: Arc<Semaphore>,
}

impl Engine {
    pub(crate) fn new(limits: Limits) -> anyhow::Result<Self> {
        let runtime = RuntimeEnvBuilder::new().with_memory_limit(limits.memory_bytes, 1.0);
        Ok(Self {
            runtime: runtime.build_arc()?,
            limits,
            turns: Arc::new(Semaphore::new(AT_ONCE)),
        })
    }

    /// The tables, if need be with the entries of one tenant or one part alone. What happened to models is in all of
    /// them.
    pub(crate) async fn tables(
        &self,
        seen: &Seen,
        tenant: Option<&str>,
        part: Option<Part>,
    ) -> anyhow::Result<Tables> {
        let config = SessionConfig::new().with_information_schema(true);
        let context = SessionContext::new_with_config_rt(config, Arc::clone(&self.runtime));
        let schema = viewed();
        let newest = seen.newest.iter().map(|batch| {
            let columns = batch.columns().iter().zip(schema.fields());
            let columns = columns.map(|(column, field)| cast(column, field.data_type()));
            RecordBatch::try_new(Arc::clone(&schema), columns.collect::<Result<_, _>>()?)
        });
        let newest = newest.collect::<Result<_, _>>()?;
        let newest = MemTable::try_new(Arc::clone(&schema), vec![newest])?;
        let mut entries = context.read_table(Arc::new(newest))?;
        if !seen.segments.is_empty() {
            let options = ParquetReadOptions::default().schema(&schema);
            let segments = context.read_parquet(seen.segments.clone(), options).await?;
            entries = segments.union(entries)?;
        }
        if let Some(tenant) = tenant {
            entries = entries.filter(col("tenant").eq(lit(tenant)))?;
        }
        let all = entries.clone();
        if let Some(part) = part {
            context.register_table("ledger", all.clone().into_view())?;
            let sql = format!("SELECT * FROM ledger WHERE {}", part.condition);
            entries = context
                .sql(&sql)
                .await?
                .with_param_values(values(part.with))?;
        }
        for (name, kind) in KINDS {
            let from = if name == "lifecycle" { &all } else { &entries };
            let records = from.clone().filter(col("kind").eq(lit(kind)))?;
            context.register_table(name, records.into_view())?;
        }
        // Whether its beginning was removed, without which nobody can tell what is missing there, and how new it is.
        let first = format!(
            "SELECT {} AS first_entry, CAST('{}' AS TIMESTAMPTZ) AS sealed",
            seen.first,
            seen.under.sealed()
        );
        context.register_table("copy", context.sql(&first).await?.into_view())?;
        context.register_table("entries", entries.into_view())?;
        // No limit on memory holds for what they make.
        for function in ["lpad", "repeat", "rpad"] {
            context.deregister_udf(function);
        }
        Ok(Tables {
            context,
            limits: self.limits,
            turns: Arc::clone(&self.turns),
        })
    }
}

impl Tables {
    /// Answers one question, with so many rows at `most`; it can change nothing.
    pub(crate) async fn ask(
        &self,
        sql: &str,
        with: Vec<(String, String)>,
        most: Option<usize>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let only_reads = SQLOptions::new()
            .with_allow_ddl(false)
            .with_allow_dml(false)
            .with_allow_statements(false);
        let asked = async {
            let _one = self.turns.acquire().await?;
            let mut plan = self.context.sql_with_options(sql, only_reads).await?;
            if !with.is_empty() {
                plan = plan.with_param_values(values(with))?;
            }
            let is_plain = !matches!(
                plan.logical_plan(),
                LogicalPlan::Analyze(_) | LogicalPlan::Explain(_) | LogicalPlan::Show(_)
            );
            if is_plain && most.is_some() {
                plan = plan.limit(0, most)?;
            }
            // A table without rows has a heading too.
            let empty = RecordBatch::new_empty(Arc::clone(plan.schema().inner()));
            let (mut found, mut bytes) = (Vec::new(), 0);
            let mut answer = plan.execute_stream().await?;
            while let Some(batch) = answer.try_next().await? {
                bytes += batch.get_array_memory_size();
                if bytes > self.limits.memory_bytes {
                    let most = self.limits.memory_bytes >> 20;
                    bail!("the answer takes more than {most} MiB: ask for less of it");
                }
                found.push(batch);
            }
            if found.is_empty() {
                found.push(empty);
            }
            Ok(found)
        };
        let answer = tokio::time::timeout(self.limits.time, asked).await;
        answer.with_context(|| format!("it takes longer than {:?}", self.limits.time))?
    }
}

fn values(with: Vec<(String, String)>) -> ParamValues {
    let with = with.into_iter();
    let with = with.map(|(name, value)| (name, ScalarValue::from(value)));
    ParamValues::from(with.collect::<Vec<_>>())
}

/// The columns with texts that point into what was read, instead of copies.
fn viewed() -> SchemaRef {
    let viewed = |field: &FieldRef| match field.data_type() {
        DataType::Utf8 => Arc::new(Field::clone(field).with_data_type(DataType::Utf8View)),
        _ => Arc::clone(field),
    };
    let fields: Fields = schema().fields().iter().map(viewed).collect();
    Arc::new(Schema::new(fields))
}

/// A whole number of an answer with one row.
pub(crate) fn number(answer: &[RecordBatch], name: &str) -> anyhow::Result<Option<i64>> {
    let rows = answer.iter().find(|batch| batch.num_rows() > 0);
    let rows = rows.context("the question gives no row")?;
    let column = rows.column_by_name(name);
    let column = column.with_context(|| format!("the question gives no `{name}`"))?;
    let column = cast(column, &DataType::Int64)?;
    ensure!(column.len() == 1, "the question gives more than one row");
    Ok(column.as_primitive::<Int64Type>().iter().next().flatten())
}
