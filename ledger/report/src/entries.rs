//! Checks a bundle's entries against its checkpoint, whoever vouches for that.

use std::collections::BTreeMap;

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::Entry;
use candor_ledger::evidence::Evidence;
use candor_ledger::export::parse_hidden;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::index::ProvedRegister;
use candor_ledger::internal::entries::unreadable as unreadable_entry;
use candor_ledger::note::Note;
use candor_ledger::tree::{Frontier, leaf_hash, verify_consistency};
use candor_ledger::verify::{Fault, Finding};

use crate::bundle::{Bundle, RunSlices, Span};
use crate::listing::Listing;
use crate::{Failure, not_shown, unreadable};

/// The entries that a checkpoint commits to, each at its position.
pub(crate) struct Entries {
    pub(crate) checkpoint: Checkpoint,
    pub(crate) by_seq: BTreeMap<Seq, Entry>,
    /// The tenant's register, if the bundle proves it. Its entries are then not in `by_seq`.
    pub(crate) register: Option<ProvedRegister>,
    /// The excerpts of the index, if the proof of completeness has that form.
    pub(crate) listing: Option<Listing>,
}

impl Entries {
    pub(crate) fn from_bundle(bundle: &Bundle) -> Result<Self, Failure> {
        let note = Note::parse(bundle.note.as_bytes()).ok();
        let checkpoint = note.and_then(|note| Checkpoint::parse(&note.text).ok());
        let mut entries = Self {
            checkpoint: checkpoint.ok_or_else(|| unreadable("the checkpoint is malformed"))?,
            by_seq: BTreeMap::new(),
            register: None,
            listing: None,
        };

        for span in &bundle.spans {
            entries.check_committed(span)?;
            let lines = span.lines.iter().map(String::as_bytes).zip(span.from..);
            for (line, seq) in lines.filter(|(line, _)| parse_hidden(line).is_none()) {
                entries.by_seq.insert(Seq(seq), parse(line, Seq(seq))?);
            }
        }

        entries.listing = Listing::of(bundle, &entries.by_seq)?;
        if !bundle.register.is_empty() {
            entries.take_register(bundle)?;
        }
        Ok(entries)
    }

    /// Verifies the register, and drops the entries that serve only as its proof.
    fn take_register(&mut self, bundle: &Bundle) -> Result<(), Failure> {
        if bundle.scope.person.is_none() {
            return Err(unreadable("only a report on a person has a register"));
        }

        let runs = bundle
            .register
            .iter()
            .map(RunSlices::unpack)
            .collect::<Result<Vec<_>, _>>()?;
        let tenant = &bundle.tenant;
        self.register = ProvedRegister::check(tenant, &runs, &self.by_seq, Seq(bundle.last))?;

        let listed = ProvedRegister::entries(tenant, &runs);
        self.by_seq.retain(|seq, entry| {
            let is_for_register = entry.tenant == *tenant && listed.contains(seq);
            !is_for_register || bundle.scope.is_own(entry) == Some(true)
        });
        Ok(())
    }

    /// Returns an entry that the proof needs.
    pub(crate) fn require(&self, seq: Seq) -> Result<&Entry, Failure> {
        self.by_seq.get(&seq).ok_or_else(|| not_shown(seq))
    }

    fn check_committed(&self, span: &Span) -> Result<(), Failure> {
        let refuted = |error: String| {
            let place = format!("the entries from {}", span.from);
            let problem = format!("they do not match the checkpoint: {error}");
            Finding::new(Fault::Tampered, "range-not-committed", place, problem)
        };

        let mut tree = Frontier::from_nodes(TreeSize(span.from), span.frontier.hashes()?)
            .map_err(|error| refuted(error.to_string()))?;
        for line in span.lines.iter().map(String::as_bytes) {
            tree.push(parse_hidden(line).unwrap_or_else(|| leaf_hash(line)));
        }

        let Checkpoint { size, root, .. } = &self.checkpoint;
        let path = span.path.hashes()?;
        verify_consistency(tree.size(), &tree.root(), *size, root, &path)
            .map_err(|error| Box::new(refuted(error.to_string())))
    }
}

fn parse(line: &[u8], seq: Seq) -> Result<Entry, Failure> {
    let entry = Entry::parse(line).map_err(|error| unreadable_entry(seq, &error))?;
    if entry.seq != seq {
        let problem = "the entry's `seq` does not match its position in the tree";
        let finding = Finding::tampered("entry-seq", seq, problem);
        return Err(Box::new(finding.diff(seq, entry.seq)));
    }
    Ok(entry)
}

/// Returns the entries about the subject of evidence, oldest first.
pub(crate) fn own_entries(evidence: &Evidence) -> Vec<Entry> {
    evidence
        .entries
        .iter()
        .filter_map(|source| Entry::parse(source.line.as_bytes()).ok())
        .filter(|entry| {
            entry.tenant == evidence.tenant && entry.subject.to_string() == evidence.subject
        })
        .collect()
}
