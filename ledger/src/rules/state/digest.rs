//! The digest by which a node checks its state.

use candor_verify::digest::sha3_256_parts;

/// The digest of a set of records, independent of their order and history:
///
/// ```text
/// sum over all records, modulo 2^256, of SHA3-256( u32 length of key || key || record )
/// ```
///
/// Numbers are big-endian. The digest detects accidental differences between states. A sum of
/// hashes does not resist an attacker who can choose millions of records, so it is used only for a
/// node's own state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateDigest(pub [u8; 32]);

/// Accumulates the [`StateDigest`] of many records.
#[derive(Debug, Default)]
pub struct StateHasher(StateDigest);

impl StateDigest {
    /// Adds a record.
    pub fn add(&mut self, key: &[u8], record: &[u8]) {
        self.add_all(Self(record_hash(key, record)));
    }

    /// Adds all records of another digest.
    pub fn add_all(&mut self, other: Self) {
        let mut carry = 0;
        for (sum, byte) in self.0.iter_mut().zip(other.0).rev() {
            let [high, low] = (u16::from(*sum) + u16::from(byte) + carry).to_be_bytes();
            *sum = low;
            carry = u16::from(high);
        }
    }

    /// Applies changes, each given as a key with its old and new record.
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

    /// Removes a record that was added earlier.
    pub fn subtract(&mut self, key: &[u8], record: &[u8]) {
        let mut borrow = false;
        for (sum, byte) in self.0.iter_mut().zip(record_hash(key, record)).rev() {
            (*sum, borrow) = sum.borrowing_sub(byte, borrow);
        }
    }
}

impl StateHasher {
    /// Adds a record.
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
