//! L5: checkpoints contradict neither each other nor the ledger.
//!
//! Covers every observed checkpoint, including those in receipts. Each size has only one text. Its
//! root and chain head match the final ledger at that size, as recomputed here; its last entry is a
//! seal with the same time and key set; and its origin is that of the genesis entry. All
//! checkpoints thus belong to one ledger and are mutually consistent. If a response gives only a
//! checkpoint's size, the ledger must have a seal there. Checkpoints that nobody observed are not
//! checked.

use std::collections::BTreeMap;

use candor_ledger::digest::sha3_256;

use super::describe;
use super::merkle::{Hash, Tree};
use super::note::{ParsedCheckpoint, ParsedReceipt};
use super::{CheckResult, Findings, Record, Run};

/// The checker's name in results.
pub(super) const NAME: &str = "checkpoints";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    let by_size = collect_by_size(run, &mut findings);

    let mut waiting = by_size.iter().peekable();
    let mut tree = Tree::default();
    for (size, record) in (1_u64..).zip(run.ledger()) {
        tree.push(record.leaf());
        while let Some((_, checkpoint)) =
            waiting.next_if(|(checkpoint_size, _)| **checkpoint_size == size)
        {
            compare(checkpoint, record, tree.root(), &mut findings);
            let genesis = run.ledger().first();
            let origin = genesis.and_then(|genesis| genesis.body_str("origin"));
            findings.require(origin == Some(&checkpoint.origin), || {
                format!("the checkpoint of size {size} belongs to another log than {origin:?}")
            });
        }
    }

    for (size, _) in waiting {
        findings.violated(format!(
            "a checkpoint of size {size} is larger than every ledger"
        ));
    }
    check_response_sizes(run, &mut findings);
    findings.finish(NAME, "checkpoints")
}

/// Collects the observed checkpoints by size, and reports conflicting ones.
fn collect_by_size(run: &Run, findings: &mut Findings) -> BTreeMap<u64, ParsedCheckpoint> {
    let mut by_size: BTreeMap<u64, ParsedCheckpoint> = BTreeMap::new();
    let observed = run
        .checkpoints
        .iter()
        .map(|observed| (format!("node {}", observed.node), observed.note.clone()));
    let issued = run.receipts.iter().filter_map(|issued| {
        let note = ParsedReceipt::read(&issued.receipt)?.note;
        Some((format!("the receipt of [{}]", issued.index), note))
    });

    for (source, note) in observed.chain(issued) {
        findings.count_item();
        let Some(checkpoint) = ParsedCheckpoint::read(&note) else {
            findings.violated(format!("the note from {source} is not a checkpoint"));
            continue;
        };

        let first = by_size
            .entry(checkpoint.size)
            .or_insert_with(|| checkpoint.clone());
        let same = first.text == checkpoint.text;
        findings.require(same, || {
            format!(
                "two texts of size {}, one from {source}: forked",
                checkpoint.size
            )
        });
    }
    by_size
}

/// Checks the checkpoint sizes in responses.
fn check_response_sizes(run: &Run, findings: &mut Findings) {
    for operation in run.all() {
        let Some(size) = operation.response().and_then(|response| response.size) else {
            continue;
        };

        let last = size.checked_sub(1).and_then(|at| usize::try_from(at).ok());
        let last = last.and_then(|at| run.ledger().get(at));
        findings.require(last.is_some_and(|last| last.op() == "ledger.seal"), || {
            let description = describe::operation(operation);
            format!("{description}: has a checkpoint of size {size}, where there is no seal")
        });
    }
}

fn compare(
    checkpoint: &ParsedCheckpoint,
    last: &Record,
    root: Option<Hash>,
    findings: &mut Findings,
) {
    let size = checkpoint.size;
    findings.require(Some(checkpoint.root) == root, || {
        format!("the checkpoint of size {size} does not match the ledger's root")
    });
    findings.require(checkpoint.chain == sha3_256(last.line.as_bytes()), || {
        format!("the checkpoint of size {size} does not match the ledger's chain head")
    });
    let keyset = format!("sha3-256:{}", hex::encode(checkpoint.keyset));
    findings.require(last.body_str("keyset") == Some(&keyset), || {
        format!("the checkpoint of size {size} names another key set than its seal")
    });

    let sealed = last.op() == "ledger.seal" && last.str("time") == Some(&checkpoint.sealed);
    findings.require(sealed, || {
        format!("the checkpoint of size {size} does not end with a seal of its time")
    });
}
