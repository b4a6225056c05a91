//! The entry with which evidence ends. A subject's entries are numbered, so one that is added for a
//! file proves that the file has all that came before.
//!
//! It is a read of nothing: a record would restart the subject's retention period.

use std::collections::BTreeSet;

use crate::entry::{Body, Entry};
use crate::format::digest::sha3_256;
use crate::format::ids::{Seq, TreeSize};

const DOMAIN: &[u8] = b"candor.evidence.end.v1\n";

/// The end of a case or a model version reads this entry, which has no contents.
pub const END_SEQ: Seq = Seq(0);

/// The end of a fingerprint looks it up at this size, at which nothing is cached.
pub const END_SIZE: TreeSize = TreeSize(1);

/// Returns whether an entry marks the end of evidence.
pub fn is_end(entry: &Entry) -> bool {
    match &entry.body {
        Body::RecordRead(read) => read.seq == END_SEQ,
        Body::ReadAsOf(read) => read.as_of == END_SIZE && read.time.is_none(),
        _ => false,
    }
}

/// Returns the digest by which an end names the parts of its file: the first entry of each case, and
/// each revocation.
pub fn parts_digest(parts: &BTreeSet<Seq>) -> [u8; 32] {
    let mut bytes = DOMAIN.to_vec();
    for seq in parts {
        bytes.extend(seq.0.to_be_bytes());
    }
    sha3_256(&bytes)
}
