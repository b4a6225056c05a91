//! The proof of a tenant's whole register, and of how many entries it does not account for.
//!
//! A group's guards enclose its leaves, so their positions in a run count them. The group
//! [`By::KeyedPerson`] has all keyed persons, and [`By::NamedKey`] those whose entry names a
//! registered key. The difference may be under any key.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;

use super::leaf::{Group, Leaf};
use super::listing::{gap, not_shown, refuted, run_at};
use super::name::{By, Name};
use super::run::{Run, RunProof, Slice, SliceError, shows_rules_4};
use crate::audit::verify::{Fault, Finding};
use crate::entry::Entry;
use crate::entry::tenant::{self, Register};
use crate::format::ids::Seq;

/// A tenant's register as the index lists it, given that the runs are correct.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProvedRegister {
    /// The keys and settings.
    pub register: Register,
    /// The number of entries with a keyed person. An entry counts once for each of its persons.
    pub keyed: u64,
    /// The number of those that name no registered key.
    pub without_key: u64,
    /// The last entry accounted for.
    pub to: Seq,
}

impl ProvedRegister {
    /// Returns the bounds of the slices that each run needs: the register's name, and the two
    /// guards of each group that is counted.
    pub fn bounds(tenant: &str) -> [RangeInclusive<Leaf>; 5] {
        let name = Name::decision(tenant::DECISION);
        let keyed = Group::of(tenant, By::KeyedPerson);
        let named = Group::of(tenant, By::NamedKey);
        [
            Leaf::bounds(tenant, &name, &(Seq(0)..=Seq(u64::MAX))),
            keyed.first_guard()..=keyed.first_guard(),
            keyed.last_guard()..=keyed.last_guard(),
            named.first_guard()..=named.first_guard(),
            named.last_guard()..=named.last_guard(),
        ]
    }

    /// Returns the entries that the proofs refer to. Nothing is verified.
    pub fn entries(tenant: &str, runs: &[RunProof]) -> Vec<Seq> {
        let [bounds, ..] = Self::bounds(tenant);
        let slices = runs.iter().filter_map(|run| run.slices.first());
        let leaves = slices.flat_map(|slice| &slice.leaves);
        let listed = leaves.filter(|leaf| bounds.contains(leaf));
        let records = runs.iter().map(|run| run.record);
        records.chain(listed.map(|leaf| leaf.seq())).collect()
    }

    /// Checks proofs that must reach from entry 0 to at least `last`, against entries that a
    /// checkpoint commits to. Returns `None` without a run of rules 4, because earlier rules did not
    /// check the register.
    ///
    /// # Errors
    /// The first proof that does not hold.
    pub fn check(
        tenant: &str,
        runs: &[RunProof],
        entries: &BTreeMap<Seq, Entry>,
        last: Seq,
    ) -> Result<Option<Self>, Box<Finding>> {
        let mut proved = Self::default();
        let mut listed = Vec::new();
        let mut next = Seq(0);
        for proof in runs {
            let run = run_at(entries, proof.record)?;
            if run.from != next {
                return Err(gap(next));
            }
            listed.extend(proved.add_run(tenant, &run, proof)?);
            next = Seq(run.to.0 + 1);
        }

        if !runs.is_empty() && next <= last {
            return Err(gap(next));
        }

        let find_entry = |seq: &Seq| entries.get(seq).ok_or_else(|| not_shown(*seq));
        let own: Vec<_> = listed.iter().map(find_entry).collect::<Result<_, _>>()?;
        proved.register = Register::of(own.into_iter().filter(|entry| entry.tenant == tenant));

        let mut covered = entries.range(..next).map(|(_, entry)| entry);
        let is_omitted = |entry: &&Entry| {
            entry.tenant == tenant && tenant::is_register(entry) && !listed.contains(&entry.seq)
        };
        if let Some(entry) = covered.find(is_omitted) {
            let problem = "the index omits this entry of the tenant's register";
            return Err(Finding::tampered("index-false", entry.seq, problem).into());
        }

        let mut records = runs.iter().filter_map(|run| entries.get(&run.record));
        Ok(records.any(shows_rules_4).then_some(proved))
    }

    /// Counts a run's keyed persons, and returns the entries under the register's name.
    fn add_run(
        &mut self,
        tenant: &str,
        run: &Run,
        proof: &RunProof,
    ) -> Result<Vec<Seq>, Box<Finding>> {
        let record = proof.record;
        let [
            register_slice,
            keyed_first,
            keyed_last,
            named_first,
            named_last,
        ] = proof.slices.as_slice()
        else {
            let problem = "the proof of the register needs five slices of each run";
            return Err(Finding::at(Fault::NotUnderstood, "not-readable", record, problem).into());
        };

        let refuted = |error| Box::new(refuted(record, &"the tenant's register", error));
        let count = |by, slices| count(run, Group::of(tenant, by), slices).map_err(refuted);
        let keyed = count(By::KeyedPerson, (keyed_first, keyed_last))?;
        let named = count(By::NamedKey, (named_first, named_last))?;
        let without_key = keyed.checked_sub(named).ok_or_else(|| {
            let problem = "the run has more persons under a named key than keyed persons";
            Finding::tampered("index-false", record, problem)
        })?;

        self.keyed = self.keyed.saturating_add(keyed);
        self.without_key = self.without_key.saturating_add(without_key);
        self.to = run.to;

        let [bounds, ..] = Self::bounds(tenant);
        let leaves = register_slice.verify(run, &bounds).map_err(refuted)?;
        Ok(leaves.iter().map(|leaf| leaf.seq()).collect())
    }
}

/// Returns the number of leaves between a group's guards, from one slice around each.
fn count(run: &Run, group: Group, (first, last): (&Slice, &Slice)) -> Result<u64, SliceError> {
    let start = first.positions(run, group.first_guard())?.end;
    let end = last.positions(run, group.last_guard())?.start;
    end.checked_sub(start).ok_or(SliceError::OutOfOrder)
}
