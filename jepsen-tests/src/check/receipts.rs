//! L6: a receipt stays valid forever.
//!
//! Each receipt is checked against the final ledger: it is for the requested entry, that entry is
//! unchanged, and its path leads to its checkpoint's root. `checkpoints` checks that root against
//! the ledger, and `signatures` checks that it is signed. The verdict is unknown if a requested
//! receipt was not stored.

use std::collections::{BTreeMap, BTreeSet};

use super::describe;
use super::merkle::{leaf, root_of_path};
use super::note::{ParsedCheckpoint, ParsedReceipt};
use super::{CheckResult, Findings, IssuedReceipt, Run};
use crate::history::{F, Invocation, Operation, Response};

/// The checker's name in results.
pub(super) const NAME: &str = "receipts";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    let mut with_receipt: BTreeSet<u64> = BTreeSet::new();
    let by_index: BTreeMap<u64, &Operation> = run
        .all()
        .iter()
        .map(|operation| (operation.index, operation))
        .collect();

    for issued in &run.receipts {
        findings.count_item();
        with_receipt.insert(issued.index);
        let response = by_index
            .get(&issued.index)
            .and_then(|operation| operation.response());
        let Some(response) = response else {
            findings.inconclusive(format!(
                "the receipt of [{}]: that operation has no response",
                issued.index
            ));
            continue;
        };
        if let Some(violation) = violation(run, response, issued) {
            findings.violated(format!("the receipt of [{}]: {violation}", issued.index));
        }
    }

    for operation in run.all() {
        if let (Invocation::Receipt { seq }, Some(response)) =
            (&operation.invocation, operation.response())
        {
            let description = || describe::operation(operation);
            findings.require(*seq == response.seq, || {
                format!("{}: it received entry {}", description(), response.seq)
            });
        }

        let is_stored = operation.invocation.f() != F::Receipt
            || operation.response().is_none()
            || with_receipt.contains(&operation.index);
        if !is_stored {
            let description = describe::operation(operation);
            findings.inconclusive(format!("{description}: the receipt was not stored"));
        }
    }
    findings.finish(NAME, "receipts")
}

fn violation(run: &Run, response: &Response, issued: &IssuedReceipt) -> Option<String> {
    let Some(parsed) = ParsedReceipt::read(&issued.receipt) else {
        return Some("it cannot be read".to_owned());
    };
    let Some(checkpoint) = ParsedCheckpoint::read(&parsed.note) else {
        return Some("its checkpoint cannot be read".to_owned());
    };
    if response.seq != parsed.index {
        return Some(format!(
            "it is for entry {}, which was not requested",
            parsed.index
        ));
    }

    let leaf = leaf(parsed.entry.as_bytes());
    let root = root_of_path(leaf, parsed.index, checkpoint.size, &parsed.path);
    if root != Some(checkpoint.root) {
        return Some("its path does not lead to the root of its checkpoint".to_owned());
    }

    let final_entry = usize::try_from(parsed.index)
        .ok()
        .and_then(|at| run.ledger().get(at));
    match final_entry {
        None => Some(format!(
            "entry {} is not in the ledger any more",
            parsed.index
        )),
        Some(record) if record.line != parsed.entry => {
            Some(format!("entry {} of the ledger has changed", parsed.index))
        }
        Some(_) => None,
    }
}
