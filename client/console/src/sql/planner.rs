//! Plans statements on threads of their own.
//!
//! Planning never yields, so on the runtime's threads it would outlast any timeout and delay other
//! pages. Once nobody waits for a plan, its thread stops at the next optimizer rule.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use anyhow::{Context as _, anyhow};
use candor_macros::compiled_once;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result, plan_err};
use datafusion::execution::{SendableRecordBatchStream, SessionState};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::physical_plan::execute_stream;
use datafusion::prelude::DataFrame;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::guard::STACK_BYTES;

/// A future that builds a query.
pub(super) type Statement = BoxFuture<'static, Result<DataFrame>>;

/// Limits the planning threads, including those that have not noticed a timeout yet.
static THREADS: Semaphore = Semaphore::const_new(16);

thread_local! {
    /// On a planning thread, a reference that is alive while the caller waits.
    static CALLER: RefCell<Option<Weak<()>>> = const { RefCell::new(None) };
}

/// An optimizer rule that fails if the caller has gone.
#[derive(Debug)]
struct StopIfAbandoned;

impl OptimizerRule for StopIfAbandoned {
    fn name(&self) -> &'static str {
        "stop_if_abandoned"
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let has_gone = |caller: &Weak<()>| caller.strong_count() == 0;
        if CALLER.with_borrow(|caller| caller.as_ref().is_some_and(has_gone)) {
            return plan_err!("the query was cancelled");
        }
        Ok(Transformed::no(plan))
    }
}

/// Returns the standard optimizer rules, with a chance to stop before each.
pub(super) fn rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let stop: Arc<dyn OptimizerRule + Send + Sync> = Arc::new(StopIfAbandoned);
    Optimizer::new()
        .rules
        .into_iter()
        .flat_map(|rule| [Arc::clone(&stop), rule])
        .collect()
}

/// Plans the query that `statement` builds, and starts it.
#[compiled_once]
pub(super) async fn start(statement: Statement) -> anyhow::Result<SendableRecordBatchStream> {
    let permit = THREADS.acquire().await?;

    // This is dropped with the future, which tells the thread that nobody waits.
    let waiting = Arc::new(());
    let runtime = Handle::current();
    let caller = Arc::downgrade(&waiting);
    let (sender, planned) = oneshot::channel();

    let plan = async move {
        let (mut state, plan) = statement.await?.into_parts();
        let plan = state.optimize(&plan)?;
        filter_while_reading(&mut state, &plan)?;
        let plan = state
            .query_planner()
            .create_physical_plan(&plan, &state)
            .await?;
        Result::<_>::Ok((plan, state.task_ctx()))
    };

    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(move || {
        let _permit = permit;
        CALLER.set(Some(caller));
        drop(sender.send(runtime.block_on(plan)));
    })?;

    let planned = planned.await.context("the query could not be planned")?;
    let (plan, context) = planned.map_err(|error| without_source(&error))?;
    Ok(execute_stream(plan, context)?)
}

/// Drops the error's source, which its own text repeats.
fn without_source(error: &DataFusionError) -> anyhow::Error {
    match error.find_root() {
        DataFusionError::SQL(syntax, _) => anyhow!("{syntax}"),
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
