//! L1, L12: at the end, every acknowledged operation is on all nodes, and every unknown one is on
//! all or none.
//!
//! It matches by request ID rather than position, so it is independent of `ledger_order`. An
//! operation is lost if it was acknowledged but is missing on some node, and recovered if it is
//! unknown but present. `wgl` checks whether it became visible in time.

use std::collections::{BTreeMap, BTreeSet};

use super::describe;
use super::{CheckResult, Findings, Record, Run};
use crate::history::Operation;

/// The checker's name in results.
pub(super) const NAME: &str = "set_full";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    let mut recovered = 0_u64;
    let mut lost_unknown = 0_u64;
    let node_contents = node_contents(run);

    for operation in run
        .all()
        .iter()
        .filter(|op| op.invocation.f().makes_entry())
    {
        let missing = missing(&node_contents, operation);
        let description = || describe::operation(operation);
        match (operation.response(), operation.request()) {
            (Some(_), _) => {
                findings.count_item();
                findings.require(missing.is_empty(), || {
                    format!("{} is lost on nodes {missing:?}", description())
                });
            }
            (None, Some(_)) if operation.is_unknown() => {
                let is_on_all_or_none = missing.is_empty() || missing.len() == node_contents.len();
                findings.require(is_on_all_or_none, || {
                    format!("{} is on some nodes and not on {missing:?}", description())
                });
                if missing.is_empty() {
                    recovered += 1;
                } else {
                    lost_unknown += 1;
                }
            }
            _ => {}
        }
    }

    let unit = format!("responses ({recovered} unknown were recorded, {lost_unknown} not)");
    findings.finish(NAME, &unit)
}

/// The request IDs and the length of one node's ledger.
struct NodeContents<'a> {
    ids: BTreeSet<&'a str>,
    len: u64,
}

fn node_contents<'a>(run: &'a Run) -> BTreeMap<u64, NodeContents<'a>> {
    let summarize = |(node, chain): (&u64, &'a Vec<Record>)| {
        let ids = chain.iter().filter_map(Record::request).collect();
        let len = u64::try_from(chain.len()).unwrap_or(u64::MAX);
        (*node, NodeContents { ids, len })
    };
    run.chains.iter().map(summarize).collect()
}

/// Returns the nodes that lack an operation's entry. Without an ID, those are the nodes whose
/// ledger is too short.
fn missing(nodes: &BTreeMap<u64, NodeContents<'_>>, operation: &Operation) -> Vec<u64> {
    let lacks = |contents: &NodeContents<'_>| match (operation.request(), operation.response()) {
        (Some(id), _) => !contents.ids.contains(id),
        (None, Some(response)) => response.seq >= contents.len,
        (None, None) => true,
    };
    let lacking = nodes.iter().filter(|(_, contents)| lacks(contents));
    lacking.map(|(node, _)| *node).collect()
}
