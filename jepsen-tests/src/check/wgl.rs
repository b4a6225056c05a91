//! L8: the history is linearizable.
//!
//! It uses only the history, not sequence numbers or the ledger, so unlike `ledger_order` it does
//! not trust the cluster's order. Each key is searched separately ([`search`]) with the model of a
//! result. Where a result may have expired, both states are tracked.
//!
//! The check is sound but incomplete: a result may expire arbitrarily early (`ttl` checks that) and
//! may have any successor. A key that exceeds the plan's state budget is unknown.

use std::collections::{BTreeMap, BTreeSet};

use super::describe::{brief, operation};
use super::model::{ResultModel, agrees, is_about_successor};
use super::search::{Call, LongestPrefix, Search, search};
use super::{CheckResult, Findings, Run};
use crate::history::{F, Invocation, OpResult, Operation, Outcome, merge_retries};

/// The checker's name in results.
pub(super) const NAME: &str = "wgl";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    for (key, calls) in by_key(run.all()) {
        findings.count_item();
        match search(&calls, start(), step, run.plan.states_max) {
            Search::Linearizable(_) => {}
            Search::Violated(prefix) => {
                findings.violated(counterexample(run, &key, &calls, &prefix));
            }
            Search::Exhausted => findings.inconclusive(format!(
                "key `{}`: {} operations need more than {} states",
                brief(&key),
                calls.len(),
                run.plan.states_max
            )),
        }
    }
    findings.finish(NAME, "keys")
}

/// One operation as input to the search.
#[derive(Clone, Debug)]
pub struct SearchOp {
    /// The function and arguments.
    pub invocation: Invocation,
    /// The result, or `None` if the outcome is unknown.
    pub result: Option<OpResult>,
    /// `:index` of the invocation.
    pub index: u64,
}

/// The states that a key may be in.
pub type ModelStates = BTreeSet<ModelState>;

/// One state of the model.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ModelState(ResultModel);

/// Returns the initial states.
pub fn start() -> ModelStates {
    BTreeSet::from([ModelState(ResultModel::default())])
}

/// Applies an operation to all states. Returns `None` if its result is impossible in each.
pub fn step(models: &ModelStates, op: &SearchOp) -> Option<ModelStates> {
    let successor_error = op.result.as_ref().and_then(is_about_successor);
    let mut next = ModelStates::new();
    for ModelState(model) in models {
        // The result may have expired since the last operation.
        for model in model.expired().iter().chain([model]) {
            let (expected, after) = model.decide(&op.invocation, successor_error);
            if op
                .result
                .as_ref()
                .is_none_or(|result| agrees(&expected, result))
            {
                next.insert(ModelState(after));
            }
        }
    }
    (!next.is_empty()).then_some(next)
}

/// Groups the operations by key, as input to the search.
pub fn by_key(all: &[Operation]) -> BTreeMap<String, Vec<Call<SearchOp>>> {
    let mut keys: BTreeMap<String, Vec<Call<SearchOp>>> = BTreeMap::new();
    for operation in merge_retries(all) {
        if let (Some(key), Some(call)) = (operation.invocation.key(), call(&operation)) {
            keys.entry(key.to_owned()).or_default().push(call);
        }
    }
    keys
}

/// Converts an operation. Omits failures, and unknown operations that have no observable effect.
fn call(operation: &Operation) -> Option<Call<SearchOp>> {
    let result = match &operation.outcome {
        Outcome::Failed(_) => return None,
        Outcome::Ok(response) => Some(response.result.clone()),
        Outcome::Unknown(_) if matches!(operation.invocation.f(), F::Get | F::Attest) => {
            return None;
        }
        Outcome::Unknown(_) => None,
    };

    // A call without a result may take effect at any later time, so it counts as open.
    let completed = result.as_ref().and(operation.completed_ns);
    Some(Call {
        invoked: operation.invoked_ns,
        completed,
        op: SearchOp {
            invocation: operation.invocation.clone(),
            result,
            index: operation.index,
        },
    })
}

/// Describes the longest linearizable prefix and the operations that could not follow it.
fn counterexample(
    run: &Run,
    key: &str,
    calls: &[Call<SearchOp>],
    prefix: &LongestPrefix<ModelStates>,
) -> String {
    const EXAMPLES_MAX: usize = 4;
    let format_call = |call: &Call<SearchOp>| {
        let result = run.all().iter().find(|item| item.index == call.op.index);
        result.map(operation).unwrap_or_default()
    };

    let placed: BTreeSet<usize> = prefix.placed.iter().copied().collect();
    let unplaced: Vec<&Call<SearchOp>> = calls
        .iter()
        .enumerate()
        .filter(|(index, _)| !placed.contains(index))
        .map(|(_, call)| call)
        .collect();

    // Only a call that began before the first remaining completion could have come next.
    let first_completion = unplaced.iter().filter_map(|call| call.completed).min();
    let next: Vec<String> = unplaced
        .iter()
        .filter(|call| Some(call.invoked) <= first_completion)
        .take(EXAMPLES_MAX)
        .map(|call| format_call(call))
        .collect();

    let before = prefix.placed.iter().rev().take(EXAMPLES_MAX).rev();
    let before: Vec<String> = before
        .filter_map(|at| calls.get(*at))
        .map(format_call)
        .collect();
    let states: Vec<String> = prefix
        .state
        .iter()
        .map(|ModelState(model)| model.describe())
        .collect();

    format!(
        "key `{}`: its {} operations are not linearizable. The longest prefix has {}, \
             ending with [{}]; the state is then {}; none of these can follow: [{}]",
        brief(key),
        calls.len(),
        placed.len(),
        before.join("; "),
        states.join(" or "),
        next.join("; ")
    )
}
