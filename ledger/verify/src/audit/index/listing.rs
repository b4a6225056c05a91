//! Checks a file's entries and runs against one checkpoint, whoever vouches for it.

use core::fmt::Display;
use std::collections::{BTreeMap, BTreeSet};

use super::file::{IndexEntry, IndexEvidence};
use super::leaf::Leaf;
use super::name::{By, Name, names};
use super::run::{Run, RunProof, SliceError};
use crate::audit::verify::entries::{fingerprint_problem, unreadable};
use crate::audit::verify::{Fault, Finding};
use crate::entry::expiry::Totals;
use crate::entry::{Body, Entry};
use crate::format::ids::Seq;
use crate::format::time::Micros;
use crate::tree::{leaf_hash, verify_inclusion};
use crate::trust::checkpoint::Checkpoint;

/// What the runs list, given that they are correct.
#[derive(Default)]
pub(super) struct Listing {
    entries: BTreeMap<Seq, Entry>,
    /// The entries under each name.
    listed: BTreeMap<Name, BTreeSet<Seq>>,
    /// The time of the file's last entry, if a run ends there.
    pub(super) until: Option<Micros>,
    /// What has expired of the tenant, and so is under no name.
    pub(super) expired: Totals,
}

impl Listing {
    /// Returns the listing, or the first finding.
    pub(super) fn check(
        file: &IndexEvidence,
        checkpoint: &Checkpoint,
    ) -> Result<Self, Box<Finding>> {
        let mut listing = Self::default();
        for source in &file.entries {
            listing
                .entries
                .insert(source.index, verify_entry(source, checkpoint)?);
        }

        let mut next = file.from;
        for (at, proof) in file.runs.iter().enumerate() {
            let run = run_at(&listing.entries, proof.record)?;
            // The first run may start before the file's range. Each later one must start right
            // after its predecessor.
            if run.to < next || run.from > next || (at > 0 && run.from != next) {
                return Err(gap(next));
            }

            listing.add_run(file, &run, proof)?;
            listing.until = (run.to == file.to).then_some(run.until);
            next = Seq(run.to.0 + 1);
        }

        if next <= file.to {
            return Err(gap(next));
        }

        listing.compare_with_entries(file)?;
        Ok(listing)
    }

    pub(super) fn entries(&self) -> &BTreeMap<Seq, Entry> {
        &self.entries
    }

    /// Returns the entries under any of these names.
    pub(super) fn matches(&self, names: &[Name]) -> Vec<Seq> {
        let listed = names.iter().filter_map(|name| self.listed.get(name));
        Vec::from_iter(listed.flatten().copied().collect::<BTreeSet<_>>())
    }

    /// Returns the tenant's erasures of what these entries stored.
    pub(super) fn erasures(&self, tenant: &str, matches: &[Seq]) -> Vec<Seq> {
        let stored = |entry: &Entry| match &entry.body {
            Body::RecordAdd(add) => add.content.values().map(|content| content.digest).collect(),
            Body::Write(write) => vec![write.output_hash],
            _ => Vec::new(),
        };
        let matches = matches.iter().filter_map(|seq| self.entries.get(seq));
        let stored: BTreeSet<[u8; 32]> = matches.flat_map(stored).collect();

        let is_erasure = |entry: &&Entry| {
            entry.tenant == tenant
                && matches!(&entry.body, Body::Erase(erase) if stored.contains(&erase.digest))
        };
        self.entries
            .values()
            .filter(is_erasure)
            .map(|entry| entry.seq)
            .collect()
    }

    fn add_run(
        &mut self,
        file: &IndexEvidence,
        run: &Run,
        proof: &RunProof,
    ) -> Result<(), Box<Finding>> {
        for (name, slice) in file.names.iter().zip(&proof.slices) {
            let bounds = Leaf::bounds(&file.tenant, name, &(file.from..=file.to));
            let leaves = slice
                .verify(run, &bounds)
                .map_err(|error| refuted(proof.record, name, error))?;
            if name.is_wildcard() && !leaves.is_empty() {
                let problem = "the file says that the tenant has no keyed pseudonym, but it has";
                return Err(Box::new(Finding::tampered(
                    "keyed-pseudonyms",
                    proof.record,
                    problem,
                )));
            }

            let seqs = leaves.iter().map(|leaf| leaf.seq());
            if let Some(seq) = seqs.clone().find(|seq| !(run.from..=run.to).contains(seq)) {
                let problem = format!("the run lists entry {seq}, which is outside its range");
                return Err(false_index(proof.record, problem));
            }
            self.listed.entry(name.clone()).or_default().extend(seqs);
        }
        Ok(())
    }

    /// Requires that each listed entry is shown and has the name, and that no other one shown has.
    fn compare_with_entries(&self, file: &IndexEvidence) -> Result<(), Box<Finding>> {
        let mut listed = self.listed.values().flatten();
        if let Some(seq) = listed.find(|seq| !self.entries.contains_key(seq)) {
            return Err(not_shown(*seq));
        }

        for (seq, entry) in self.entries.range(file.from..=file.to) {
            let mut own = if entry.tenant == file.tenant {
                names(entry)
            } else {
                Vec::new()
            };
            let concealed = own.iter().map(|name| Leaf::conceal(&file.tenant, name));
            own.extend(concealed.collect::<Vec<_>>());

            for (name, listed) in &self.listed {
                let is_keyed = |own: &Name| name.is_wildcard() && own.by() == By::KeyedPerson;
                let has_name = own.iter().any(|own| own == name || is_keyed(own));
                let problem = match (has_name, listed.contains(seq)) {
                    (true, false) => format!("the index omits this entry under {name}"),
                    (false, true) => {
                        format!("the index lists this entry under {name}, which it does not have")
                    }
                    _ => continue,
                };
                return Err(false_index(*seq, problem));
            }
        }
        Ok(())
    }
}

pub(super) fn run_at(entries: &BTreeMap<Seq, Entry>, record: Seq) -> Result<Run, Box<Finding>> {
    let entry = entries.get(&record).ok_or_else(|| not_shown(record))?;
    match Run::of(entry) {
        Some(Ok(run)) => Ok(run),
        Some(Err(error)) => Err(false_index(record, error.to_string())),
        None => {
            let problem = "the file uses this entry as an index record, which it is not";
            Err(Finding::tampered("index-not-committed", record, problem).into())
        }
    }
}

/// Returns the finding for a slice of the run at `record` that does not prove `what`.
pub(super) fn refuted(record: Seq, what: &dyn Display, error: SliceError) -> Finding {
    let code = match error {
        SliceError::NotCommitted => "index-not-committed",
        SliceError::OutOfOrder => "index-false",
        SliceError::NotEnclosed => "index-not-enclosed",
    };
    Finding::tampered(code, record, format!("for {what}, {error}"))
}

fn verify_entry(source: &IndexEntry, checkpoint: &Checkpoint) -> Result<Entry, Box<Finding>> {
    let line = source.line.as_bytes();
    let index = source.index;
    let size = checkpoint.size;
    verify_inclusion(
        &leaf_hash(line),
        index,
        size,
        &source.path,
        &checkpoint.root,
    )
    .map_err(|error| {
        let problem = format!(
            "the entry does not match the checkpoint of size {size} at this position: {error}"
        );
        Finding::tampered("entry-not-committed", index, problem)
    })?;

    let entry = Entry::parse(line).map_err(|error| unreadable(index, &error))?;
    if entry.seq != index {
        let problem = "the entry's `seq` does not match its position in the tree";
        return Err(Box::new(
            Finding::tampered("entry-seq", index, problem).diff(index, entry.seq),
        ));
    }
    if let Some(finding) = fingerprint_problem(&entry) {
        return Err(Box::new(finding));
    }
    Ok(entry)
}

pub(super) fn gap(seq: Seq) -> Box<Finding> {
    let problem = "the file accounts for this entry, but its runs skip it or overlap before it";
    Box::new(Finding::at(Fault::Tampered, "index-gap", seq, problem))
}

pub(super) fn not_shown(seq: Seq) -> Box<Finding> {
    let problem = "the proof needs this entry, but the file does not show it";
    Box::new(Finding::tampered("entry-hidden", seq, problem))
}

fn false_index(seq: Seq, problem: String) -> Box<Finding> {
    Box::new(Finding::tampered("index-false", seq, problem))
}
