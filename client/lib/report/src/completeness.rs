//! Derives from the index which entries a complete report must have.
//!
//! For a case or a person, those are the entries under its names. For a period, the index lists the
//! matching events, and all of the tenant's decision entries by a hash of their case. Together they
//! give the entries of the cases in scope, and no other.
//!
//! Entries from before rules 4 have no leaves for events. Nothing occurs after it was recorded, so
//! those older than the period are outside it. The case of every other one must be in the file, so
//! that the verifier can date it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use candor_ledger::ids::Seq;
use candor_ledger::index::{By, Group, LEAF_LEN, Leaf, Name, Run, SliceError, starts_rules_4};
use candor_ledger::rules::roles;
use candor_ledger::verify::Finding;
use candor_records::view::Revision;

use crate::bundle::{Completeness, RunSlices};
use crate::cases::Selection;
use crate::{Failure, unreadable};

/// Returns the entries that the index requires, given that its runs are correct.
pub(crate) fn required(selection: &Selection<'_>) -> Result<BTreeSet<Seq>, Failure> {
    let bundle = selection.bundle;
    let Completeness::Index { before, runs } = &bundle.completeness else {
        return Ok(BTreeSet::new());
    };

    let leaves = verified_leaves(selection, runs)?;
    if !bundle.scope.is_period() {
        return Ok(leaves.iter().map(|leaf| leaf.seq()).collect());
    }

    let before = before.map(Seq);
    if let Some(seq) = before
        && selection.entries.require(seq)?.time >= *selection.period.start()
    {
        let problem = "the proof starts after this entry, which is not older than the period";
        return Err(Box::new(Finding::tampered("index-gap", seq, problem)));
    }

    let events_after = bundle.events_after.map(Seq);
    if let Some(seq) = events_after
        && !starts_rules_4(selection.entries.require(seq)?)
    {
        let problem = "the proof relies on rules 4, which this entry does not start";
        return Err(Box::new(Finding::tampered("index-gap", seq, problem)));
    }

    let leaves_in = |group| leaves.iter().filter(move |leaf| leaf.group() == group);
    let listed_under = |name: &Name| {
        let bounds = Leaf::bounds(&bundle.tenant, name, &(Seq(0)..=Seq(bundle.last)));
        within(&leaves, &bounds).collect::<BTreeSet<_>>()
    };

    let events: BTreeSet<_> = leaves_in(Group::of_events(&bundle.tenant))
        .map(|leaf| leaf.seq())
        .collect();
    let model_entries = bundle.scope.model_name().map(|name| listed_under(&name));
    let may_match = |seq: Seq| {
        let is_undated = Some(seq) > before && events_after.is_none_or(|start| seq < start);
        events.contains(&seq)
            || (is_undated && model_entries.iter().all(|entries| entries.contains(&seq)))
    };

    let decisions: Vec<_> = leaves_in(Group::of(&bundle.tenant, By::Decision))
        .copied()
        .collect();
    let mut required = BTreeSet::new();
    let mut decision_entries = BTreeSet::new();
    for case in decisions.chunk_by(|leaf, next| name_key(*leaf) == name_key(*next)) {
        let seqs = case.iter().map(|leaf| leaf.seq());
        if seqs.clone().any(may_match) {
            required.extend(seqs.clone());
        }
        decision_entries.extend(seqs);
    }

    if bundle.revision() >= Revision::V3 {
        required.append(&mut listed_under(&Name::decision(roles::DECISION)));
    }

    // A model's own events are among those that name it and no decision.
    for model in selection.models() {
        let name = match events_after {
            // The ledger began under rules 4, so its index lists a model's events by themselves.
            Some(Seq(0)) => Name::lifecycle(&model.name, model.version.as_deref()),
            _ => Name::model(&model.name, model.version.as_deref()),
        };
        required.extend(listed_under(&name).difference(&decision_entries));
    }
    Ok(required)
}

/// Verifies the runs, and returns their leaves for the entries up to the report's last, in order.
fn verified_leaves(selection: &Selection<'_>, runs: &[RunSlices]) -> Result<Vec<Leaf>, Failure> {
    let bundle = selection.bundle;
    let last = Seq(bundle.last);
    let events_after = bundle.events_after.map(Seq);
    let bounds = bundle
        .scope
        .bounds(&bundle.tenant, last, events_after, &selection.period);
    let names = bundle.scope.names();

    let mut listed = Vec::new();
    let mut next = Seq(0);
    for proof in runs {
        let record = Seq(proof.record);
        let refuted = |code, problem: &str| Box::new(Finding::tampered(code, record, problem));
        let run = Run::of(selection.entries.require(record)?)
            .and_then(Result::ok)
            .ok_or_else(|| refuted("index-not-committed", "this is no index record"))?;
        if run.from != next {
            return Err(gap(next));
        }
        if proof.slices.len() != bounds.len() {
            return Err(unreadable("the index's slices do not fit the scope"));
        }

        for (position, (slice, bounds)) in proof.slices.iter().zip(&bounds).enumerate() {
            let slice = slice.unpack()?;
            let leaves = slice.verify(&run, bounds);
            let leaves =
                leaves.map_err(|error| refuted(finding_code(error), &error.to_string()))?;
            if names.get(position).is_some_and(Name::is_wildcard) && !leaves.is_empty() {
                let problem = "the report says that the tenant has no keyed pseudonym, but it has";
                return Err(refuted("keyed-pseudonyms", problem));
            }

            // The last guard of a group has the greatest position.
            let is_entry =
                |leaf: &&Leaf| leaf.seq() <= last && **leaf != leaf.group().first_guard();
            listed.extend(leaves.iter().filter(is_entry));
        }
        next = Seq(run.to.0 + 1);
    }

    // Ending within a run would drop the newest cases from a genuine report.
    if next.0 != last.0 + 1 {
        return Err(gap(next.min(last)));
    }

    listed.sort_unstable();
    Ok(listed)
}

// § Returns the entries that the sorted `leaves` list within `bounds`.
fn within(leaves: &[Leaf], bounds: &RangeInclusive<Leaf>) -> impl Iterator<Item = Seq> {
    let first = leaves.partition_point(|leaf| leaf < bounds.start());
    leaves
        .iter()
        .skip(first)
        .take_while(|leaf| bounds.contains(leaf))
        .map(|leaf| leaf.seq())
}

/// Returns a leaf without its position, which identifies its name.
fn name_key(leaf: Leaf) -> Option<[u8; LEAF_LEN - 8]> {
    leaf.to_bytes().first_chunk().copied()
}

fn finding_code(error: SliceError) -> &'static str {
    match error {
        SliceError::OutOfOrder => "index-false",
        SliceError::NotEnclosed => "index-not-enclosed",
        _ => "index-not-committed",
    }
}

fn gap(seq: Seq) -> Failure {
    let problem =
        "the index's runs must cover exactly the report's entries, and stop doing so here";
    Box::new(Finding::tampered("index-gap", seq, problem))
}
