//! The stubs and removals among entries that a node takes from elsewhere, and does not apply.

use std::collections::BTreeMap;

use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{ExpiredSet, ExpiryRecord, Positions, REMOVAL_KIND, Stub};
use memchr::memmem::Finder;

use super::record::{read_positions, write_positions};

/// What consecutive entries say about expiry. Nothing of it is verified yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExpiryTraces {
    /// The positions of the stubs, by the declaration that they name.
    pub(in crate::data::store) stubs: BTreeMap<Seq, Positions>,
    /// The declaration of each record that reads as a removal.
    pub(in crate::data::store) removals: BTreeMap<Seq, Seq>,
    /// The entries that set a version of the rules. Before version 5, a removal ends nothing.
    pub(in crate::data::store) rules: BTreeMap<Seq, u32>,
}

impl ExpiryTraces {
    /// Takes the next lines, which begin at position `first`.
    pub(crate) fn push(&mut self, first: u64, lines: &[impl AsRef<[u8]>]) {
        // Parse only the candidates. A record's fields can contain the same text.
        let finders = [REMOVAL_KIND, "ledger.rules", "ledger.genesis"].map(Finder::new);
        for (seq, line) in (first..).map(Seq).zip(lines) {
            let line = line.as_ref();
            if let Some(stub) = Stub::parse(line) {
                self.stubs.entry(stub.expiry).or_default().push(seq);
            } else if finders.iter().any(|finder| finder.find(line).is_some())
                && let Ok(entry) = Entry::parse(line)
            {
                self.push_entry(seq, &entry);
            }
        }
    }

    fn push_entry(&mut self, seq: Seq, entry: &Entry) {
        if let Some(ExpiryRecord::Removal(removal)) = ExpiryRecord::of(entry) {
            self.removals.insert(seq, removal.declaration);
        }

        let rules = match &entry.body {
            Body::Genesis(genesis) => genesis.rules,
            Body::Rules(change) => change.rules,
            _ => return,
        };
        self.rules.insert(seq, rules);
    }

    /// Adds the traces of the entries that follow.
    pub(crate) fn extend(&mut self, later: &Self) {
        for (declaration, positions) in &later.stubs {
            let stubs = self.stubs.entry(*declaration).or_default();
            for run in positions.runs() {
                stubs.push_run(run.clone());
            }
        }
        self.removals.extend(&later.removals);
        self.rules.extend(&later.rules);
    }

    /// Returns a declaration that stubs name, and that neither these entries nor `known` remove.
    pub(crate) fn unaccounted(&self, known: &ExpiredSet) -> Option<Seq> {
        let mut removed: Vec<&Seq> = self.removals.values().chain(known.declarations()).collect();
        removed.sort_unstable();

        let mut named = self.stubs.keys();
        let unaccounted = named.find(|declaration| removed.binary_search(declaration).is_err());
        unaccounted.copied()
    }

    pub(in crate::data::store) fn write(&self, out: &mut Writer) {
        out.varint_count(self.stubs.len());
        for (declaration, positions) in &self.stubs {
            write_positions(out.varint(declaration.0), positions);
        }

        out.varint_count(self.removals.len());
        for (removal, declaration) in &self.removals {
            out.varint(removal.0).varint(declaration.0);
        }

        out.varint_count(self.rules.len());
        for (seq, rules) in &self.rules {
            out.varint(seq.0).u32(*rules);
        }
    }

    pub(in crate::data::store) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut traces = Self::default();
        for _ in 0..input.varint()? {
            let declaration = Seq(input.varint()?);
            traces.stubs.insert(declaration, read_positions(input)?);
        }

        for _ in 0..input.varint()? {
            let removal = Seq(input.varint()?);
            traces.removals.insert(removal, Seq(input.varint()?));
        }

        for _ in 0..input.varint()? {
            let seq = Seq(input.varint()?);
            traces.rules.insert(seq, input.u32()?);
        }
        Ok(traces)
    }
}
