//! The digest by which a node checks its state.

use crate::format::digest::sha3_256;
use crate::format::lanes::Messages;

/// Records that are hashed at a time: enough to keep all lanes busy, and few enough to stay in the
/// processor's cache.
const BATCH_RECORDS: usize = 256;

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

/// Makes the [`StateDigest`] of many records, sooner than [`StateDigest::add`] does one by one.
#[derive(Debug, Default)]
pub struct StateHasher {
    /// Of the records that do not wait.
    sum: StateDigest,
    waiting: Messages,
}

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

    /// Takes changes in, each a key with its record before and after; several records are hashed at a time.
    pub fn change_all<'r>(
        &mut self,
        changes: impl IntoIterator<Item = (&'r [u8], [Option<&'r [u8]>; 2])>,
    ) {
        let (mut gone, mut come) = (StateHasher::default(), StateHasher::default());
        for (key, [before, after]) in changes {
            if let Some(record) = before {
                gone.add(key, record);
            }
            if let Some(record) = after {
                come.add(key, record);
            }
        }
        self.subtract_all(gone.digest());
        self.add_all(come.digest());
    }

    /// Takes a record out that was taken in.
    pub fn subtract(&mut self, key: &[u8], record: &[u8]) {
        self.subtract_all(Self(record_hash(key, record)));
    }

    fn subtract_all(&mut self, other: Self) {
        let mut borrow = false;
        for (sum, byte) in self.0.iter_mut().zip(other.0).rev() {
            let (less, below) = sum.overflowing_sub(byte);
            let (less, below_too) = less.overflowing_sub(u8::from(borrow));
            (borrow, *sum) = (below || below_too, less);
        }
    }
}

impl StateHasher {
    /// Takes a record in.
    pub fn add(&mut self, key: &[u8], record: &[u8]) {
        self.waiting.push(|to| append_preimage(key, record, to));
        if self.waiting.len() == BATCH_RECORDS {
            self.hash_waiting();
        }
    }

    /// The digest of all records so far.
    pub fn digest(&mut self) -> StateDigest {
        self.hash_waiting();
        self.sum
    }

    fn hash_waiting(&mut self) {
        for hash in self.waiting.take_digests() {
            self.sum.add_all(StateDigest(hash));
        }
    }
}

fn record_hash(key: &[u8], record: &[u8]) -> [u8; 32] {
    let mut preimage = Vec::with_capacity(size_of::<u32>() + key.len() + record.len());
    append_preimage(key, record, &mut preimage);
    sha3_256(&preimage)
}

fn append_preimage(key: &[u8], record: &[u8], to: &mut Vec<u8>) {
    let len = u32::try_from(key.len()).expect("invariant: keys are short");
    for part in [&len.to_be_bytes(), key, record] {
        to.extend_from_slice(part);
    }
}
