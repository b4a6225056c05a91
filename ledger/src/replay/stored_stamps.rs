//! Reads the time stamps that a ledger stores. A `candor.timestamp` record has only the digests of
//! the stamped checkpoint and of its tokens, so the auditor fetches those contents.

use std::fmt;

use candor_verify::anchoring::{TimestampVerifier, VerifiedTimestamp};
use candor_verify::digest::sha3_256;
use candor_verify::entry::{Body, Entry, reserved};
use candor_verify::ids::Seq;
use candor_verify::policy::Policy;

use super::Replay;

/// Returns a content of a reserved record, by its entry, role and digest. It need not be trusted.
type ReadContent<'p> = Box<dyn FnMut(Seq, &str, &[u8; 32]) -> Option<Vec<u8>> + 'p>;

pub(super) struct StoredStamps<'p> {
    read_content: ReadContent<'p>,
    verify: TimestampVerifier,
    /// The number of records of which a content could not be read.
    unread: u64,
}

impl<'p> Replay<'p> {
    /// Counts the time stamps that the ledger stores, if the policy has an authority. Call this
    /// before the first entry.
    pub(crate) fn read_timestamps(
        &mut self,
        verify: TimestampVerifier,
        read_content: impl FnMut(Seq, &str, &[u8; 32]) -> Option<Vec<u8>> + 'p,
    ) {
        if !self.policy.timestamp_authorities().is_empty() {
            self.stored_stamps = Some(StoredStamps {
                read_content: Box::new(read_content),
                verify,
                unread: 0,
            });
        }
    }
}

impl StoredStamps<'_> {
    /// Returns the valid time stamps in an entry, each after the note that it stamps. Any other
    /// content is ignored: the record is permanent, and must not fail every later audit.
    pub(super) fn read(
        &mut self,
        entry: &Entry,
        policy: &Policy,
    ) -> Vec<(Vec<u8>, VerifiedTimestamp)> {
        let Body::RecordAdd(record) = &entry.body else {
            return Vec::new();
        };
        if reserved::kind_of(entry) != Some(reserved::TIMESTAMP) {
            return Vec::new();
        }

        let mut note = Vec::new();
        let mut tokens = Vec::new();
        let mut is_whole = true;
        for (role, content) in &record.content {
            let bytes = (self.read_content)(entry.seq, role, &content.digest);
            match bytes.filter(|bytes| sha3_256(bytes) == content.digest) {
                Some(bytes) if role == reserved::STAMPED_ROLE => note = bytes,
                Some(bytes) => tokens.push(bytes),
                None => is_whole = false,
            }
        }
        self.unread += u64::from(!is_whole);

        let authorities = policy.timestamp_authorities();
        tokens
            .iter()
            .filter_map(|token| (self.verify)(token, &note, authorities).ok())
            .map(|timestamp| (note.clone(), timestamp))
            .collect()
    }

    pub(super) fn caveat(&self) -> Option<String> {
        let unread = self.unread;
        (unread > 0).then(|| {
            format!(
                "stored time stamps that could not be read, and do not count: {unread}; a node's \
                 `grpc` URL has them all"
            )
        })
    }
}

impl fmt::Debug for StoredStamps<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StoredStamps")
    }
}
