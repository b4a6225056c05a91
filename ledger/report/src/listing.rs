//! The runs of the index in a report, and what their excerpts list.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::index::{Leaf, Run, SliceError, VerifiedExcerpt};
use candor_ledger::verify::Finding;

use crate::bundle::{Bundle, Completeness, RunSlices};
use crate::{Failure, not_shown, unreadable};

/// The verified excerpts of the runs that cover a report's entries, with the positions of their
/// records.
pub(crate) struct Listing(Vec<(Seq, Run, VerifiedExcerpt)>);

impl Listing {
    /// Verifies a bundle's excerpts, if its proof has that form.
    pub(crate) fn of(
        bundle: &Bundle,
        entries: &BTreeMap<Seq, Entry>,
    ) -> Result<Option<Self>, Failure> {
        let proofs = match &bundle.completeness {
            Completeness::Index { runs, .. } if bundle.has_excerpts() => runs,
            _ => return Ok(None),
        };

        let mut verified = Vec::new();
        for (proof, run) in proofs.iter().zip(covering_runs(bundle, proofs, entries)?) {
            let record = Seq(proof.record);
            let (Some(packed), []) = (&proof.excerpt, proof.slices.as_slice()) else {
                return Err(unreadable("the index's proof has both slices and excerpts"));
            };
            let excerpt = packed.unpack()?.verify(&run);
            let excerpt = excerpt.map_err(|error| refutation(record, error))?;
            verified.push((record, run, excerpt));
        }
        Ok(Some(Self(verified)))
    }

    /// Returns the entries that have a leaf within the bounds, in the runs from the entry `from` on.
    pub(crate) fn entries(
        &self,
        bounds: &RangeInclusive<Leaf>,
        from: Seq,
    ) -> Result<Vec<Seq>, Failure> {
        let mut seqs = Vec::new();
        for (record, _, excerpt) in self.0.iter().filter(|(_, run, _)| run.to >= from) {
            let leaves = excerpt.within(bounds);
            let leaves = leaves.map_err(|error| refutation(*record, error))?;
            seqs.extend(leaves.iter().map(|leaf| leaf.seq()));
        }
        Ok(seqs)
    }

    /// Counts the leaves within the bounds.
    pub(crate) fn count(&self, bounds: &RangeInclusive<Leaf>) -> Result<usize, Failure> {
        let mut sum = 0_u64;
        for (record, _, excerpt) in &self.0 {
            let count = excerpt.count(bounds);
            sum = sum.saturating_add(count.map_err(|error| refutation(*record, error))?);
        }
        Ok(usize::try_from(sum).unwrap_or(usize::MAX))
    }
}

/// Returns the run of each proof, after checking that they cover exactly the report's entries.
pub(crate) fn covering_runs(
    bundle: &Bundle,
    proofs: &[RunSlices],
    entries: &BTreeMap<Seq, Entry>,
) -> Result<Vec<Run>, Failure> {
    let mut runs = Vec::new();
    let mut next = Seq(0);
    for proof in proofs {
        let record = Seq(proof.record);
        let entry = entries.get(&record).ok_or_else(|| not_shown(record))?;
        let Some(Ok(run)) = Run::of(entry) else {
            let problem = "this is no index record";
            return Err(Finding::tampered("index-not-committed", record, problem).into());
        };
        if run.from != next {
            return Err(gap(next));
        }

        next = Seq(run.to.0 + 1);
        runs.push(run);
    }

    // Ending within a run would drop the newest cases from a genuine report.
    if next.0.checked_sub(1) != Some(bundle.last) {
        return Err(gap(next.min(Seq(bundle.last))));
    }
    Ok(runs)
}

/// Returns the finding for leaves that do not prove what they should.
pub(crate) fn refutation(record: Seq, error: SliceError) -> Failure {
    let code = match error {
        SliceError::OutOfOrder => "index-false",
        SliceError::NotEnclosed => "index-not-enclosed",
        _ => "index-not-committed",
    };
    Box::new(Finding::tampered(code, record, error.to_string()))
}

fn gap(seq: Seq) -> Failure {
    let problem =
        "the index's runs must cover exactly the report's entries, and stop doing so here";
    Box::new(Finding::tampered("index-gap", seq, problem))
}
