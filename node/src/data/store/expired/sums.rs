//! Checksums of stubs. The tree proves only a stub's leaf, and not its chain hash or erased digest.

use std::collections::BTreeMap;

use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::digest::sha3_256_parts;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::Stub;

/// A running hash of stubs, by the first entry of their file and by their declaration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::data::store) struct StubSums(BTreeMap<(u64, Seq), [u8; 32]>);

impl StubSums {
    /// Adds the next stub of the file that starts at `first`.
    pub(in crate::data::store) fn push(&mut self, first: u64, seq: u64, stub: &Stub) {
        let sum = self.0.entry((first, stub.expiry)).or_default();
        *sum = sha3_256_parts(&[sum.as_slice(), &seq.to_be_bytes(), &stub.encode()]);
    }

    pub(super) fn extend(&mut self, other: &Self) {
        self.0.extend(&other.0);
    }

    /// Returns the files from `from` on, each once for each of its expiries.
    pub(in crate::data::store) fn files_from(&self, from: u64) -> impl Iterator<Item = u64> {
        let sums = self.0.range((from, Seq(0))..);
        sums.map(|((first, _), _)| *first)
    }

    /// Returns the declarations whose sums differ from those in `expected`.
    pub(in crate::data::store) fn differences(&self, expected: &Self) -> Vec<Seq> {
        let sums = self.0.iter();
        let wrong = sums.filter(|(key, sum)| expected.0.get(*key) != Some(*sum));
        wrong.map(|((_, declaration), _)| *declaration).collect()
    }

    pub(super) fn write(&self, out: &mut Writer) {
        out.count(self.0.len());
        for ((first, declaration), sum) in &self.0 {
            out.varint(*first).varint(declaration.0).raw(sum);
        }
    }

    pub(super) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut sums = BTreeMap::new();
        for _ in 0..input.u32()? {
            let first = input.varint()?;
            let declaration = Seq(input.varint()?);
            sums.insert((first, declaration), input.array()?);
        }
        Ok(Self(sums))
    }
}
