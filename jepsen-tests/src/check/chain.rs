//! L2, L3: each node has one gap-free hash chain, and all have the same one. A removed node has a
//! prefix of it. L21: exactly the entries that a removal ends are stubs.
//!
//! Reads the nodes' files without the product's parser. It does not check that the entries are
//! correct (`ledger_order`) or signed (`signatures`).

use std::collections::BTreeMap;

use serde_json::Value;

use super::record::Record;
use super::{CheckResult, Findings, Run};

/// The checker's name in results.
pub(super) const NAME: &str = "chain";

const FIRST_PREV: &str =
    "sha3-256:0000000000000000000000000000000000000000000000000000000000000000";

/// Checks a run.
pub(super) fn check(run: &Run) -> CheckResult {
    let mut findings = Findings::default();
    for (node, chain) in &run.chains {
        if chain.is_empty() {
            findings.violated(format!("node {node} has no entries"));
        }
        check_links(*node, chain, &mut findings);
        check_stubs(*node, chain, &mut findings);
        compare(run, *node, chain, &mut findings);
        check_length(run, *node, chain, &mut findings);
    }

    for (node, chain) in &run.left {
        compare(run, *node, chain, &mut findings);
    }
    findings.finish(NAME, "entries of all nodes")
}

/// Checks each entry's position, link, time and ordinal within its lifecycle.
fn check_links(node: u64, chain: &[Record], findings: &mut Findings) {
    let mut prev = FIRST_PREV.to_owned();
    let mut time_us = 0;
    // The ordinal and the sequence number of each lifecycle's latest entry.
    let mut last_by_lifecycle: BTreeMap<(&str, &str), (u64, u64)> = BTreeMap::new();

    for (seq, record) in (0_u64..).zip(chain) {
        findings.count_item();
        if record.expiry().is_some() {
            prev = record.digest();
            continue;
        }

        let here = || format!("node {node}, entry {seq}");
        findings.require(record.seq() == Some(seq), || {
            format!("{}: has the sequence number {:?}", here(), record.seq())
        });
        findings.require((record.op() == "ledger.genesis") == (seq == 0), || {
            format!("{}: the genesis entry is misplaced or missing", here())
        });
        findings.require(record.str("prev") == Some(&prev), || {
            format!("{}: `prev` is not the hash of the previous entry", here())
        });

        let time = record.time_us();
        findings.require(time >= Some(time_us), || {
            format!("{}: time is missing or goes back", here())
        });

        let Some(lifecycle) = record.lifecycle() else {
            findings.violated(format!("{}: no tenant or no subject", here()));
            return;
        };

        let last = last_by_lifecycle.get(&lifecycle).copied();
        let n = last.map_or(1, |(n, _)| n + 1);
        let linked = record.int("n") == Some(n)
            && record.int_or_null("subject_prev") == Some(last.map(|(_, seq)| seq));
        findings.require(linked, || {
            format!(
                "{}: is not event {n} of `{}` after {last:?}",
                here(),
                lifecycle.1
            )
        });

        last_by_lifecycle.insert(lifecycle, (n, seq));
        time_us = time.unwrap_or(time_us);
        prev = record.digest();
    }
}

/// Checks that each removed entry is a stub that names its declaration, and that no other is a stub.
fn check_stubs(node: u64, chain: &[Record], findings: &mut Findings) {
    let field = |seq: u64, kind: &str, key: &str| {
        let record = chain.get(usize::try_from(seq).ok()?)?;
        record.record_field(kind, key)
    };

    let mut expired = BTreeMap::new();
    for record in chain {
        let declaration = record.record_field("candor.expiry.removal", "declaration");
        let Some(declaration) = declaration.and_then(Value::as_u64) else {
            continue;
        };
        for list in positions(field(declaration, "candor.expiry.declaration", "lists")) {
            let listed = positions(field(list, "candor.expiry.list", "positions"));
            expired.extend(listed.into_iter().map(|seq| (seq, declaration)));
        }
    }

    for (seq, record) in (0_u64..).zip(chain) {
        let expected = expired.get(&seq).copied();
        let found = record.expiry();
        findings.require(found == expected, || {
            format!("node {node}, entry {seq}: expired under {found:?}, and not under {expected:?}")
        });
    }
}

/// Expands `[gap, length, ..]`.
fn positions(runs: Option<&Value>) -> Vec<u64> {
    let numbers = runs.and_then(Value::as_array).into_iter().flatten();
    let numbers: Vec<_> = numbers.filter_map(Value::as_u64).collect();

    let mut positions = Vec::new();
    let mut end = 0_u64;
    for [gap, length] in numbers.as_chunks::<2>().0 {
        let start = end + gap;
        end = start + length;
        positions.extend(start..end);
    }
    positions
}

/// Compares a chain with the longest one. Stubs may differ in their padding.
fn compare(run: &Run, node: u64, chain: &[Record], findings: &mut Findings) {
    let ledger = run.ledger();
    let differs = chain.iter().zip(ledger).position(|(record, reference)| {
        record.line != reference.line && record.leaf() != reference.leaf()
    });
    if let Some(seq) = differs {
        findings.violated(format!(
            "entry {seq} of node {node} differs from that of another node: forked"
        ));
    }
}

/// The nodes were settled at the end, so no chain may be shorter than the longest.
fn check_length(run: &Run, node: u64, chain: &[Record], findings: &mut Findings) {
    let length = chain.len();
    let longest = run.ledger().len();
    findings.require(length == longest, || {
        format!("node {node} ends after {length} entries, another after {longest}")
    });
}
