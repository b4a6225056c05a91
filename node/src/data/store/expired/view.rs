//! What readers know about the expiries at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{ExpiredSet, Stub};

use super::record::Record;
use super::sums::StubSums;

/// Take it after reading a file, which may have been rewritten just before the read.
#[derive(Clone, Default)]
pub(in crate::data::store) struct ExpiryView {
    /// The positions of all expiries, released or not.
    pub(in crate::data::store) removed: Arc<ExpiredSet>,
    /// By declaration.
    pub(in crate::data::store) unreleased: BTreeMap<Seq, Arc<Record>>,
    /// The removals of the others.
    pub(in crate::data::store) released: BTreeSet<Seq>,
    /// The sums of the released stubs.
    pub(in crate::data::store) sums: StubSums,
    /// Stubs from a peer that take the place of damaged ones, by position.
    pub(in crate::data::store) corrections: BTreeMap<u64, Stub>,
}

impl ExpiryView {
    /// Adds an expiry, or releases one that it has.
    pub(super) fn insert(&mut self, record: Record) {
        if !self.unreleased.contains_key(&record.declaration) {
            Arc::make_mut(&mut self.removed).insert(record.declaration, &record.positions);
        }

        if let Some(sums) = &record.sums {
            self.sums.extend(sums);
            self.unreleased.remove(&record.declaration);
            self.released.insert(record.removal);
        } else {
            self.unreleased.insert(record.declaration, Arc::new(record));
        }
    }

    /// Returns the declaration of a position that is released.
    pub(in crate::data::store) fn released_under(&self, seq: u64) -> Option<Seq> {
        let declaration = self.removed.expiry_of(Seq(seq))?;
        (!self.unreleased.contains_key(&declaration)).then_some(declaration)
    }

    /// Returns the released runs within a range, each with its declaration.
    pub(in crate::data::store) fn released_in(&self, range: Range<u64>) -> Vec<(Range<u64>, Seq)> {
        let runs = self.removed.runs_in(range);
        runs.filter(|(_, declaration)| !self.unreleased.contains_key(declaration))
            .collect()
    }

    /// Returns the stub that takes the place of a stored line, if its position is released.
    pub(in crate::data::store) fn stub(&self, seq: u64, line: &[u8]) -> Option<Stub> {
        let declaration = self.released_under(seq)?;
        let corrected = self.corrections.get(&seq).cloned();
        corrected.or_else(|| stub_of(line, declaration))
    }

    /// Returns whether a line is a stub that no released expiry accounts for.
    pub(in crate::data::store) fn is_foreign(&self, seq: u64, line: &[u8]) -> bool {
        Stub::parse(line).is_some_and(|stub| self.released_under(seq) != Some(stub.expiry))
    }

    /// Returns whether a line must not be stored as it is, because it is not its position's stub.
    pub(in crate::data::store) fn is_outdated(&self, seq: u64, line: &[u8]) -> bool {
        let stub = self.stub(seq, line);
        stub.is_some() && stub != Stub::parse(line)
    }
}

/// Returns the stub of a line that expires under a declaration, or that is such a stub already.
pub(in crate::data::store) fn stub_of(line: &[u8], declaration: Seq) -> Option<Stub> {
    match Stub::parse(line) {
        Some(stub) => (stub.expiry == declaration).then_some(stub),
        None => Some(Stub::of(&Entry::parse(line).ok()?, line, declaration)),
    }
}

/// Encodes a stub that fills a line of `len` bytes.
pub(in crate::data::store) fn fit(stub: &Stub, len: usize) -> Option<Vec<u8>> {
    let bare = stub.encode();
    if bare.len() == len {
        return Some(bare);
    }
    stub.encode_padded(len)
}
