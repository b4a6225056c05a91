//! The summary that identifies a copy of the state.

use std::fmt;

use candor_ledger::digest::ChainHash;
use candor_ledger::ids::TreeSize;
use candor_ledger::rules::{RECORD_VERSION, StateDigest};

/// The version of the encoding, and of the names under which entries are indexed. A store with
/// another version is rebuilt from the ledger.
const VERSION: u8 = 7;

/// Identifies a set of records by their digest and by the ledger prefix that they derive from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The number of ledger entries applied.
    pub size: TreeSize,
    /// The ledger's chain head at that size.
    pub head: ChainHash,
    /// The digest of all records but the secondary indexes.
    pub digest: StateDigest,
}

impl Claim {
    /// Encodes the claim: u8 version, u8 record version, u64 little-endian size, 32-byte head,
    /// 32-byte digest.
    pub(super) fn to_bytes(self) -> Vec<u8> {
        let size = self.size.0.to_le_bytes();
        let versions = [VERSION, RECORD_VERSION];
        [&versions[..], &size, &self.head.0, &self.digest.0].concat()
    }

    /// Decodes the output of [`Claim::to_bytes`].
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (versions, rest) = bytes.split_first_chunk::<2>()?;
        let (size, rest) = rest.split_first_chunk::<8>()?;
        let (head, digest) = rest.split_first_chunk::<32>()?;
        if *versions != [VERSION, RECORD_VERSION] {
            return None;
        }

        Some(Self {
            size: TreeSize(u64::from_le_bytes(*size)),
            head: ChainHash(*head),
            digest: StateDigest(digest.try_into().ok()?),
        })
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = hex::encode(self.digest.0);
        write!(
            f,
            "size `{}`, head `{}`, digest `{digest}`",
            self.size, self.head
        )
    }
}
