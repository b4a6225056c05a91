//! The proof of what has expired of a tenant. Runs that leave out expired entries count only with it.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;

use super::leaf::Leaf;
use super::listing::{gap, not_shown, refuted, run_at};
use super::name::Name;
use super::run::RunProof;
use crate::audit::verify::{Fault, Finding};
use crate::entry::Entry;
use crate::entry::expiry::{self, ExpiryRecord, Totals};
use crate::format::ids::Seq;

/// A tenant's expiries as the index lists them, given that the runs are correct.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProvedExpiries {
    /// Everything that has expired of the tenant.
    pub totals: Totals,
    /// Its declarations and removals, in order. Those from the newest removal on are shown.
    pub listed: Vec<Seq>,
}

impl ProvedExpiries {
    /// Returns the bounds of the slice that each run needs.
    pub fn bounds(tenant: &str) -> RangeInclusive<Leaf> {
        let name = Name::decision(expiry::DECISION);
        Leaf::bounds(tenant, &name, &(Seq(0)..=Seq(u64::MAX)))
    }

    /// Checks `proofs` against entries that a checkpoint commits to. `used` are the records of the
    /// file's other runs. Returns `None` if there is no proof, and none is needed.
    ///
    /// # Errors
    /// The first proof that is missing or does not hold.
    pub fn check(
        tenant: &str,
        proofs: &[RunProof],
        entries: &BTreeMap<Seq, Entry>,
        used: &[Seq],
    ) -> Result<Option<Self>, Box<Finding>> {
        let (listed, end) = verify_runs(tenant, proofs, entries)?;
        for record in used {
            let run = run_at(entries, *record)?;
            if run.expired > 0 && run.removal.unwrap_or(run.to) >= end {
                let problem = "this run leaves out expired entries, and the file does not prove \
                     what has expired";
                return Err(Finding::tampered("expiries-hidden", *record, problem).into());
            }
        }

        let mut totals = Totals::default();
        for seq in listed.iter().rev() {
            let entry = entries.get(seq).ok_or_else(|| not_shown(*seq))?;
            let Some(ExpiryRecord::Removal(removal)) = ExpiryRecord::of(entry) else {
                continue;
            };

            // An older run could show the start of a case whose end a newer one leaves out.
            if let Some(record) = used.iter().find(|record| *record < seq) {
                let problem = format!("this run is older than the removal at entry {seq}");
                return Err(Finding::tampered("index-outdated", *record, problem).into());
            }
            totals = removal.totals;
            break;
        }
        Ok((!proofs.is_empty()).then_some(Self { totals, listed }))
    }
}

/// Returns the entries that the runs list, and the position after the last run.
fn verify_runs(
    tenant: &str,
    proofs: &[RunProof],
    entries: &BTreeMap<Seq, Entry>,
) -> Result<(Vec<Seq>, Seq), Box<Finding>> {
    let bounds = ProvedExpiries::bounds(tenant);
    let mut listed = Vec::new();
    let mut next = Seq(0);
    for proof in proofs {
        let record = proof.record;
        let run = run_at(entries, record)?;
        if run.from != next {
            return Err(gap(next));
        }
        let [slice] = proof.slices.as_slice() else {
            let problem = "the proof of the expiries needs one slice of each run";
            return Err(Finding::at(Fault::NotUnderstood, "not-readable", record, problem).into());
        };

        let leaves = slice.verify(&run, &bounds);
        let leaves = leaves.map_err(|error| refuted(record, &"the tenant's expiries", error))?;
        listed.extend(leaves.iter().map(|leaf| leaf.seq()));
        next = Seq(run.to.0 + 1);
    }
    Ok((listed, next))
}
