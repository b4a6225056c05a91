//! The errors of the ledger store.

use std::io;

use candor_ledger::ids::{Seq, TreeSize};

/// An error reading or writing the ledger's files.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The requested entry or size is beyond the end of the ledger.
    #[error("`{asked}` is beyond the end of the ledger, which has `{size}` entries")]
    Beyond {
        /// The requested sequence number or size.
        asked: u64,
        /// The ledger size.
        size: TreeSize,
    },
    /// The entry cannot be stored as a line of an entry file.
    #[error("entry `{seq}` cannot be stored: {problem}")]
    BadEntry {
        /// The sequence number that it would have had.
        seq: Seq,
        /// The reason.
        problem: String,
    },
    /// The checkpoint is not newer than the newest one, or differs from the stored one.
    #[error("the checkpoint of size `{size}` cannot be stored: {problem}")]
    BadCheckpoint {
        /// The checkpoint's size.
        size: TreeSize,
        /// The reason.
        problem: String,
    },
    /// The value or its tenant is invalid.
    #[error("a value of tenant `{tenant}` cannot be stored: {problem}")]
    BadValue {
        /// The value's tenant.
        tenant: String,
        /// The reason.
        problem: String,
    },
    /// The marker draft is older than the durable marker.
    #[error("a marker at size `{offered}` cannot follow the durable marker at size `{durable}`")]
    BadMarker {
        /// Size of the draft.
        offered: TreeSize,
        /// Size of the newest durable marker.
        durable: TreeSize,
    },
    /// No consistency path exists between the requested sizes.
    #[error("no consistency path leads from size `{old}` to size `{new}`")]
    NoPath {
        /// The requested older size.
        old: TreeSize,
        /// The requested newer size.
        new: TreeSize,
    },
    /// The disk returned different data than was written. Nothing was repaired.
    #[error("`{file}` is damaged at `{seq}`: expected {expected}, found {found}")]
    Damaged {
        /// The file, relative to the node's directory.
        file: String,
        /// The affected entry. For a tree file it is the first entry that the node covers, for a
        /// checkpoint its size, and for a pack file the byte offset.
        seq: u64,
        /// The expected contents.
        expected: String,
        /// The actual contents.
        found: String,
    },
    /// A value no longer matches its hash. A peer may still have an intact copy.
    #[error(
        "the value `sha3-256:{}` of tenant `{tenant}` is damaged in `{file}` at byte `{offset}`",
        hex::encode(hash)
    )]
    ValueDamaged {
        /// The value's tenant.
        tenant: String,
        /// The value's SHA3-256.
        hash: [u8; 32],
        /// The pack file.
        file: String,
        /// The offset of the value's frame.
        offset: u64,
    },
    /// Neither marker slot is readable, so the durable state is unknown. The node must rejoin as a
    /// new node.
    #[error(
        "no marker can be read ({why}): add a new node with an empty directory, and remove this one"
    )]
    MarkerLost {
        /// The condition of each slot.
        why: String,
    },
    /// Another version of Candor wrote these files. Nothing was changed.
    #[error(
        "`{file}` has format version `{found}`, but this program reads version `{known}`: \
             start the version that wrote it, or join this node to the cluster with an empty \
             directory"
    )]
    FormatUnknown {
        /// The file.
        file: String,
        /// The file's format version.
        found: u32,
        /// The supported format version.
        known: u32,
    },
    /// Rewriting a damaged region failed, so its contents are unknown. The process must end.
    #[error("cannot repair `{file}`: {problem}")]
    NotRepaired {
        /// The file, relative to the node's directory.
        file: String,
        /// The I/O error.
        problem: io::Error,
    },
    /// Archived entries cannot be read. The local files are intact.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// A read or write failed. After a failed write, the process must end.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// An earlier write or fsync failed, so the files' contents are unknown until a restart.
    #[error("an earlier write to the ledger failed: restart the node to recover")]
    Stopped,
}

/// An error reading archived entries. It never means that this node's own files are damaged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The entry's block is not in memory, and the caller did not wait for it.
    #[error("entry {seq} is archived and has not been fetched yet")]
    NotLoaded {
        /// The entry.
        seq: u64,
        /// Whether the read continues after that entry.
        is_scan: bool,
    },
    /// The node has archived files, but no archive.
    #[error("the first {0} entries are archived, but `archive.location` is not set")]
    NotConfigured(u64),
    /// The archive failed or timed out.
    #[error("the archive `{location}` is unavailable: {problem}")]
    Unavailable {
        /// The configured location.
        location: String,
        /// The cause.
        problem: String,
    },
    /// An object is missing or does not hold the ledger's entries.
    #[error("the archived object `{object}` ({}) {problem}", describe_contents(*first, *last))]
    Damaged {
        /// The object, with its location.
        object: String,
        /// Its first entry.
        first: u64,
        /// Its last entry; 0 if it holds values.
        last: u64,
        /// What is wrong, as a predicate.
        problem: String,
    },
}

fn describe_contents(first: u64, last: u64) -> String {
    match last {
        0 => "contents and outputs".to_owned(),
        _ => format!("entries {first} to {last}"),
    }
}

impl StoreError {
    pub(crate) fn damaged(
        file: impl Into<String>,
        seq: u64,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> Self {
        Self::Damaged {
            file: file.into(),
            seq,
            expected: expected.into(),
            found: found.into(),
        }
    }
}
