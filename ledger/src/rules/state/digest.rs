//! The digest by which a node checks its state.

use candor_verify::digest::sha3_256_parts;

/// The digest of a set of records, independent of order and of how they came to be:
///
/// ```text
/// sum over all records, modulo 2^256, of SHA3-256( u32 length of key || key || record )
/// ```
///
/// with big-endian numbers. It finds states that differ by a fault. A sum of hashes does not
/// withstand somebody who may choose millions of records, so nothing but a node's own state rests
/// on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateDigest(pub [u8; 32]);

/// Accumulates the [`StateDigest`] of many records.
#[derive(Debug, Default)]
pub struct StateHasher(StateDigest);

impl StateDigest {
    /// Takes a record in.
    pub fn add(&mut self, key: &[u8], record: &[u8]) {
        self.add_all(Self(record_hash(key, record)));
    }

    /// Takes in all records of another digest.
    pub fn add_all(&mut self, other: Self) {
        let mut carry = 0;
        for (sum, byte) in self.0.iter_mut().zip(other.0).rev() {
            let [high, low] = (u16::from(*sum) + u16::from(byte) + carry).to_be_bytes();
            (carry, *sum) = (u16::from(high), low);
        }
    }

    /// Takes changes in, each a key with its record before and after.
    pub fn change_all<'r>(
        &mut self,
        changes: impl IntoIterator<Item = (&'r [u8], [Option<&'r [u8]>; 2])>,
    ) {
        for (key, [before, after]) in changes {
            if let Some(record) = before {
                self.subtract(key, record);
            }
            if let Some(record) = after {
                self.add(key, record);
            }
        }
    }

    /// Takes a record out that was taken in.
    pub fn subtract(&mut self, key: &[u8], record: &[u8]) {
        let mut borrow = false;
        for (sum, byte) in self.0.iter_mut().zip(record_hash(key, record)).rev() {
            let (less, below) = sum.overflowing_sub(byte);
            let (less, below_too) = less.overflowing_sub(u8::from(borrow));
            (borrow, *sum) = (below || below_too, less);
        }
    }
}

impl StateHasher {
    /// Takes a record in.
    pub fn add(&mut self, key: &[u8], record: &[u8]) {
        self.0.add(key, record);
    }

    /// The digest of all records so far.
    pub fn digest(&mut self) -> StateDigest {
        self.0
    }
}

fn record_hash(key: &[u8], record: &[u8]) -> [u8; 32] {
    let len = u32::try_from(key.len()).expect("invariant: keys are short");
    sha3_256_parts(&[&len.to_be_bytes(), key, record])
}
