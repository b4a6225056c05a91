//! Compares the ledger's clock with the watcher's own, and with the cosignatures that it stores.
//!
//! A wrong clock is no proof of misbehaviour, because it may be the watcher's. The watcher goes on
//! cosigning: its dated cosignature is the evidence that shows the difference to auditors.

use std::sync::Arc;

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::Entry;
use candor_ledger::policy::Policy;
use candor_ledger::verify::Finding;
use candor_ledger::verify::clock::{ClockCheck, add_new, ahead, stored_head};

use super::keys::Keys;
use super::metrics::Metrics;
use crate::summary::now;

/// The contradictions of the ledger's clock that this process has seen.
pub(super) struct Clock {
    /// The trust policy, with the watcher among its witnesses.
    policy: Policy,
    stored: ClockCheck,
    /// The first finding of each kind.
    pub(super) findings: Vec<Finding>,
    metrics: Arc<Metrics>,
}

impl Clock {
    pub(super) fn new(policy: &Policy, own: Option<&Keys>, metrics: Arc<Metrics>) -> Self {
        let mut policy = policy.clone();
        let keys = own.into_iter().flat_map(|it| [&it.witness, &it.checker]);
        for (key, name) in keys.zip(["this-witness", "this-checker"]) {
            let line = format!("witness {name} {}", key.verifier_key());
            // This fails if the policy lists the key already.
            policy = policy.with_lines(&line).unwrap_or(policy);
        }

        Self {
            policy,
            stored: ClockCheck::default(),
            findings: Vec::new(),
            metrics,
        }
    }

    /// Takes a replayed entry.
    pub(super) fn push(&mut self, entry: &Entry) {
        if let Some(head) = stored_head(entry, &self.policy) {
            let dated = (entry.seq, entry.time);
            self.stored.push_stored(&self.policy, dated, &head);
            let findings = self.stored.clone().finish(&mut OutsideReport::default());
            self.report(findings);
        }
    }

    /// Takes a checkpoint that the watcher has verified.
    pub(super) fn push_checkpoint(&mut self, checkpoint: &Checkpoint) {
        let seal = checkpoint.size.last().map(|seq| (seq, checkpoint.sealed));
        self.report(seal.and_then(|seal| ahead(seal, "this watcher", now())));
    }

    fn report(&mut self, findings: impl IntoIterator<Item = Finding>) {
        let known = self.findings.len();
        add_new(&mut self.findings, findings);
        for finding in self.findings.iter().skip(known) {
            eprintln!("candor-audit: WRONG CLOCK: {finding} [{}]", finding.code);
            self.metrics.clock_contradicted.set(1);
        }
    }
}
