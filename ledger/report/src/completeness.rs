//! Derives from the index which entries a complete report must have.
//!
//! For a case or a person, those are the entries under its names. For a period, excerpts of the index
//! list the matching events, and then show that each of their cases has no later entry.
//!
//! Earlier layouts, and ledgers that began before rules 4, have slices instead. These list all of the
//! tenant's decision entries by a hash of their case. Entries from before rules 4 have no leaves for events. Nothing occurs after it was recorded, so
//! those older than the period are outside it. The case of every other one must be in the file, so
//! that the verifier can date it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use candor_ledger::ids::Seq;
use candor_ledger::index::{By, Group, LEAF_LEN, Leaf, Name, Selector, starts_rules_4};
use candor_ledger::internal::ProvedExpiries;
use candor_ledger::rules::roles;
use candor_ledger::verify::Finding;
use candor_records::record::layout::Layout;

use crate::bundle::{Completeness, RunSlices};
use crate::cases::Selection;
use crate::expired::Expired;
use crate::listing::{Listing, covering_runs, refutation};
use crate::strays::EventTotals;
use crate::{Failure, unreadable};

/// Returns the entries that the index requires, given that its runs are correct.
pub(crate) fn required(selection: &Selection<'_>) -> Result<BTreeSet<Seq>, Failure> {
    let mut required = required_by_scope(selection)?;
    required.extend(required_by_expiries(selection)?);
    Ok(required)
}

/// Checks the proof of the tenant's expiries. A period needs the counts of those since its first
/// month, and the record before them, whose time rules out the rest.
fn required_by_expiries(selection: &Selection<'_>) -> Result<Vec<Seq>, Failure> {
    let bundle = selection.bundle;
    let entries = &selection.entries.by_seq;
    if !bundle.expiries.is_empty() {
        covering_runs(bundle, &bundle.expiries, entries)?;
    }

    let proofs = bundle.expiries.iter().map(RunSlices::unpack);
    let proofs = proofs.collect::<Result<Vec<_>, _>>()?;
    let used = bundle.index_records();
    let mut listed = match ProvedExpiries::check(&bundle.tenant, &proofs, entries, &used)? {
        Some(proved) if bundle.scope.is_period() => proved.listed,
        _ => return Ok(Vec::new()),
    };

    let since = Expired::declared_since(&bundle.scope);
    let is_earlier = |seq: &Seq| entries.get(seq).is_some_and(|entry| entry.time < since);
    let first = listed.iter().rposition(is_earlier).unwrap_or(0);
    Ok(listed.split_off(first))
}

pub(crate) fn required_by_scope(selection: &Selection<'_>) -> Result<BTreeSet<Seq>, Failure> {
    let bundle = selection.bundle;
    let Completeness::Index { before, runs } = &bundle.completeness else {
        return Ok(BTreeSet::new());
    };

    if let Some(listing) = &selection.entries.listing
        && bundle.scope.is_period()
    {
        return required_by_excerpts(selection, listing);
    }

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

    if bundle.layout() >= Layout::V3 {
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

/// Returns the period's events, the entries of their cases and models, and the roles.
fn required_by_excerpts(
    selection: &Selection<'_>,
    listing: &Listing,
) -> Result<BTreeSet<Seq>, Failure> {
    let bundle = selection.bundle;
    let tenant = &bundle.tenant;
    if bundle.events_after != Some(0) || !starts_rules_4(selection.entries.require(Seq(0))?) {
        let problem = "the proof relies on rules 4, which this entry does not start";
        return Err(Box::new(Finding::tampered("index-gap", Seq(0), problem)));
    }

    let events = bundle.scope.selector().bounds(tenant, &selection.period);
    let mut required = BTreeSet::new();
    if !bundle.has_case_file() {
        required.extend(listing.entries(&events, Seq(0))?);
    }
    listing.count(&all_events(selection))?;

    let listed_under = |name: &Name, from| {
        let bounds = Leaf::bounds(tenant, name, &(from..=Seq(bundle.last)));
        listing.entries(&bounds, from)
    };
    for case in &selection.cases {
        // Each entry names the one before it, so the index only has to rule out later ones.
        required.extend(case.entries.iter().filter_map(|entry| entry.subject_prev));
        if let Some(newest) = case.entries.last() {
            required.extend(listed_under(&Name::decision(case.id), newest.seq)?);
        }

        // A case file is complete by the number of its events. So each must be one that the index
        // counts, and not an expired one in the place of another.
        if bundle.has_case_file()
            && let Some(first) = selection.events_of(case).next()
        {
            let listed = listed_under(&Name::decision(case.id), first)?;
            if let Some(seq) = selection
                .events_of(case)
                .find(|seq| listed.binary_search(seq).is_err())
            {
                return Err(Finding::tampered(
                    "entry-unrelated",
                    seq,
                    "the index does not list this event",
                )
                .into());
            }
        }
    }

    required.extend(listed_under(&Name::decision(roles::DECISION), Seq(0))?);
    for model in selection.models().union(&selection.interpreted_models()) {
        let name = Name::lifecycle(&model.name, model.version.as_deref());
        required.extend(listed_under(&name, Seq(0))?);
    }
    Ok(required)
}

/// Counts the events of a report's period. Returns `None` for another scope or an older layout.
pub(crate) fn totals(selection: &Selection<'_>) -> Option<EventTotals> {
    let bundle = selection.bundle;
    if bundle.layout() < Layout::V3 || !bundle.scope.is_period() {
        return None;
    }

    // If the excerpts do not give the number, `required` has a finding.
    let listing = selection.entries.listing.as_ref();
    let proved = listing.and_then(|listing| listing.count(&all_events(selection)).ok());
    let stated = bundle.unverified.events.as_ref();
    Some(EventTotals::new(selection.figures.events, stated, proved))
}

/// Returns the bounds of the period's events, whatever their model and category.
fn all_events(selection: &Selection<'_>) -> RangeInclusive<Leaf> {
    Selector::new(None, None, None).bounds(&selection.bundle.tenant, &selection.period)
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
    let covering = covering_runs(bundle, runs, &selection.entries.by_seq)?;
    for (proof, run) in runs.iter().zip(covering) {
        let record = Seq(proof.record);
        if proof.slices.len() != bounds.len() {
            return Err(unreadable("the index's slices do not fit the scope"));
        }

        for (position, (slice, bounds)) in proof.slices.iter().zip(&bounds).enumerate() {
            let slice = slice.unpack()?;
            let leaves = slice.verify(&run, bounds);
            let leaves = leaves.map_err(|error| refutation(record, error))?;
            if names.get(position).is_some_and(Name::is_wildcard) && !leaves.is_empty() {
                let problem = "the report says that the tenant has no keyed pseudonym, but it has";
                return Err(Finding::tampered("keyed-pseudonyms", record, problem).into());
            }

            // The last guard of a group has the greatest position.
            let is_entry =
                |leaf: &&Leaf| leaf.seq() <= last && **leaf != leaf.group().first_guard();
            listed.extend(leaves.iter().filter(is_entry));
        }
    }

    listed.sort_unstable();
    Ok(listed)
}

/// Returns the entries that the sorted `leaves` list within `bounds`.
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
