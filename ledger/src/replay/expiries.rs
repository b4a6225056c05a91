//! Expiries in a full audit: stubs, the entries of a declaration, and the checkers that saw them.

use candor_verify::entry::Entry;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::policy::WitnessCosignature;
use candor_verify::tree::NodeHash;
use candor_verify::verify::{Fault, Finding};

use super::state::State;
use super::{Replay, rule_finding};
use crate::expiry::{Accounting, Declared, Expiring, Expiry, Stub, Totals};
use crate::rules::EvolveError;

/// The expiries of an audit in progress.
#[derive(Debug, Default)]
pub(super) struct Expiries {
    pub(super) accounting: Accounting,
    /// By the position of their removal.
    pub(super) removed: Vec<Expiry>,
    /// See [`Replay::accept_expiries_before`].
    accepted: TreeSize,
}

impl Replay<'_> {
    /// Returns the declaration that was just replayed, if its entries were no stubs. Supply them before
    /// the next entry, or the audit stops at its removal.
    pub(crate) fn wanted_expiry(&self) -> Option<&Declared> {
        if self.stopped.is_some() || matches!(self.state, State::LogOnly) {
            return None;
        }
        self.expiries.accounting.wanted(self.size())
    }

    /// Checks the [wanted](Replay::wanted_expiry) declaration against its entries, which the caller has
    /// verified against this ledger. Returns `false` if that could not be done, or stopped the audit.
    pub(crate) fn supply_expiry(&mut self, entries: Expiring) -> bool {
        let Some(seq) = self.wanted_expiry().map(|declared| declared.seq) else {
            return false;
        };

        let size = self.size();
        let accounting = &mut self.expiries.accounting;
        let supplied = match &self.state {
            State::Compact(state) => accounting.supply(&**state, size, entries),
            State::Plain(state) => accounting.supply(state, size, entries),
            State::LogOnly => Ok(false),
        };
        supplied.unwrap_or_else(|error| {
            self.stopped = Some(seq);
            self.findings.push(*rule_finding(seq, &error));
            false
        })
    }

    /// Returns the declaration at this position, if it can still be removed.
    pub(crate) fn open_declaration(&self, seq: Seq) -> Option<&Declared> {
        let open = self.expiries.accounting.open();
        open.map(|(declared, _)| declared)
            .find(|declared| declared.seq == seq)
    }

    /// Returns the accounting of the entries so far.
    pub(crate) fn accounting(&self) -> &Accounting {
        &self.expiries.accounting
    }

    /// Counts an entry from before a [resumed](Replay::resume) audit as a stub, so that the other
    /// entries of its expiry may come as stubs. Pass them in order, and before any new line.
    pub(crate) fn push_earlier_stub(
        &mut self,
        entry: &Entry,
        stub: &Stub,
    ) -> Result<(), EvolveError> {
        let accounting = &mut self.expiries.accounting;
        accounting.push_stub(entry.seq, entry.prev, stub)
    }

    /// Returns whether any tenant has turned expiry on.
    pub(crate) fn is_expiry_on(&self) -> bool {
        self.expiries.accounting.is_expiry_on()
    }

    /// Returns the expiries that were removed so far, oldest first.
    pub(crate) fn expiries(&self) -> &[Expiry] {
        &self.expiries.removed
    }

    /// Returns a stub whose removal no checkpoint so far covers, and the declaration that it names.
    /// That is tampering at the end of the audit, so a reader of a running log goes on while there is
    /// one.
    pub(crate) fn unaccounted_stub(&self) -> Option<(Seq, Seq)> {
        let unaccounted = self.expiries.accounting.unaccounted();
        if unaccounted.is_some() || self.newest.is_none() {
            return unaccounted;
        }

        // Whoever can change a file can also append records that nobody has signed.
        let sealed = self.sealed();
        let newest_first = self.expiries.removed.iter().rev();
        let mut unsealed = newest_first.take_while(|expiry| !sealed.covers(expiry.removed));
        unsealed.find_map(|expiry| Some((expiry.first_stub?, expiry.declared)))
    }

    /// Takes the operator's word for the expiries that were removed among the first `size` entries,
    /// although the policy has a checker. The report says so.
    pub(crate) fn accept_expiries_before(&mut self, size: TreeSize) {
        self.expiries.accepted = size;
    }

    pub(super) fn push_stub(
        &mut self,
        stub: &Stub,
        completed: &mut impl FnMut(u8, u64, NodeHash),
    ) -> Result<(), Box<Finding>> {
        let seq = Seq(self.size().0);
        let to_finding = |error: EvolveError| rule_finding(seq, &error);
        let applied = self.state.apply_stub(&mut self.log, stub);
        applied.map_err(to_finding)?;
        let accounted = self.expiries.accounting.push_stub(seq, self.head, stub);
        accounted.map_err(to_finding)?;

        self.tree.push_with(stub.leaf, completed);
        self.head = stub.chain;
        self.seal = None;
        self.outside.require_witnessing(self.tree.size());
        self.check_known_roots();
        Ok(())
    }

    /// Notes a head of this ledger. A checker cosigns one between a declaration and its removal only
    /// if it has checked the entries.
    pub(super) fn vouch_for_expiries(&mut self, size: TreeSize, signers: &[WitnessCosignature]) {
        let expiries = &mut self.expiries;
        if expiries.removed.is_empty() && expiries.accounting.open().next().is_none() {
            return;
        }

        let has_signed = |name: &str| signers.iter().any(|signer| signer.name == name);
        let mut witnesses = self.policy.witnesses().into_iter();
        if !witnesses.any(|witness| witness.is_checker && has_signed(&witness.name)) {
            return;
        }

        expiries.accounting.vouch(size);
        let newest_first = expiries.removed.iter_mut().rev();
        for expiry in newest_first.take_while(|expiry| !size.covers(expiry.removed)) {
            expiry.is_vouched |= size.covers(expiry.declared);
        }
    }

    /// Reports a stub without an expiry, what has expired, and on whose word.
    pub(super) fn finish_expiries(&mut self) {
        if self.stopped.is_none()
            && let Some((seq, declaration)) = self.unaccounted_stub()
        {
            let problem = format!(
                "the entry was removed without an expiry: its stub names entry {declaration}, \
                 which has no removal under a checkpoint"
            );
            let finding = Finding::tampered("stub-without-expiry", seq, problem);
            self.findings.push(finding);
        }

        let Expiries {
            removed, accepted, ..
        } = &self.expiries;
        if removed.is_empty() {
            return;
        }
        self.caveats
            .push(format!("expired: {}", describe(removed.iter())));

        // An audit without the tenants' rules only checks that a copy is authentic.
        let witnesses = self.policy.witnesses();
        let needs_checker = witnesses.iter().any(|witness| witness.is_checker)
            && !matches!(self.state, State::LogOnly);
        let (required, excused): (Vec<&Expiry>, Vec<&Expiry>) = removed
            .iter()
            .filter(|expiry| !expiry.is_checked && !expiry.is_vouched)
            .partition(|expiry| needs_checker && !accepted.covers(expiry.removed));

        if !excused.is_empty() {
            self.caveats.push(format!(
                "only the operator's word shows that these were due, and what they were: {}",
                describe(excused.into_iter())
            ));
        }
        if let Some(newest) = required.last() {
            let problem = format!(
                "no checker of the policy saw these before they expired: {}",
                describe(required.iter().copied())
            );
            let code = "expiry-not-vouched";
            let finding = Finding::at(Fault::PolicyNotMet, code, newest.removed, problem);
            self.findings.push(finding);
        }
    }
}

/// Returns a phrase such as "412 cases and 1 cached result, with 2000 entries".
fn describe<'e>(expiries: impl Iterator<Item = &'e Expiry>) -> String {
    let totals = expiries.map(|expiry| expiry.declaration.totals());
    let totals = totals.fold(Totals::default(), Totals::plus);
    let count = |number: u64, one: &str, several: &str| {
        format!("{number} {}", if number == 1 { one } else { several })
    };
    format!(
        "{} and {}, with {}",
        count(totals.cases, "case", "cases"),
        count(totals.results, "cached result", "cached results"),
        count(totals.entries, "entry", "entries"),
    )
}
