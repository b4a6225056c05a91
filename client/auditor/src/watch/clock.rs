//! Compares the ledger's clock with the watcher's own, and with the cosignatures that it stores.
//!
//! A wrong clock is no proof of misbehaviour, because it may be the watcher's. The watcher goes on
//! cosigning: its dated cosignature is the evidence that shows the difference to auditors.

use std::sync::Arc;

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::Entry;
use candor_ledger::head::Head;
use candor_ledger::internal::clock::{ClockCheck, add_new, ahead, stored_head};
use candor_ledger::policy::Policy;
use candor_ledger::verify::Finding;
use candor_runtime::now;

use super::keys::WatcherKeys;
use super::metrics::Metrics;

/// The name of the watcher's checker key, unless the policy lists it.
const OWN_CHECKER: &str = "this-checker";

/// The contradictions of the ledger's clock that this process has seen.
pub(super) struct ClockMonitor {
    /// The trust policy, with the watcher among its witnesses.
    policy: Policy,
    stored: ClockCheck,
    /// The first finding of each kind.
    pub(super) findings: Vec<Finding>,
    metrics: Arc<Metrics>,
}

impl ClockMonitor {
    pub(super) fn new(
        policy: &Policy,
        own_keys: Option<&WatcherKeys>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let mut policy = policy.clone();
        if let Some(keys) = own_keys {
            for (name, key) in [
                ("this-witness", &keys.witness),
                (OWN_CHECKER, &keys.checker),
            ] {
                let line = format!("witness {name} {}", key.verifier_key());
                // This fails if the policy lists the key already.
                policy = policy.with_lines(&line).unwrap_or(policy);
            }
        }

        Self {
            policy,
            stored: ClockCheck::default(),
            findings: Vec::new(),
            metrics,
        }
    }

    /// If a replayed entry stores a cosigned head, compares its times with the ledger's clock.
    /// Returns that head if a checker has cosigned it that vouches for all index records.
    pub(super) fn push(&mut self, entry: &Entry) -> Option<Head> {
        let stored = stored_head(entry, &self.policy)?;
        let dated = (entry.seq, entry.time);
        self.stored.push_stored(&self.policy, dated, &stored);
        let findings = self.stored.clone().finish(&mut OutsideReport::default());
        self.report(findings);

        let has_signed = |name: &str| stored.cosignatures.iter().any(|signer| signer.name == name);
        let mut witnesses = self.policy.witnesses().into_iter();
        let is_vouched = has_signed(OWN_CHECKER)
            || witnesses.any(|witness| {
                let is_late = self.policy.checked_after(&witness.name).is_some();
                witness.is_checker && !is_late && has_signed(&witness.name)
            });
        is_vouched.then_some(stored.head)
    }

    /// Prepares for a replay from the first entry. The findings stay.
    pub(super) fn start_again(&mut self) {
        self.stored = ClockCheck::default();
    }

    /// Reports a verified checkpoint that is dated ahead of the watcher's own clock.
    pub(super) fn push_checkpoint(&mut self, checkpoint: &Checkpoint) {
        if let Some(seal_seq) = checkpoint.size.last() {
            self.report(ahead((seal_seq, checkpoint.sealed), "this watcher", now()));
        }
    }

    fn report(&mut self, findings: impl IntoIterator<Item = Finding>) {
        let already_reported = self.findings.len();
        add_new(&mut self.findings, findings);
        for finding in self.findings.iter().skip(already_reported) {
            eprintln!("candor-audit: WRONG CLOCK: {finding} [{}]", finding.code);
            self.metrics.clock_contradicted.set(1);
        }
    }
}
