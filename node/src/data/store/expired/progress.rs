//! How far the removal of lines from the files has come. If its file is missing or damaged, every
//! file with stubs is examined again.
//!
//! ```text
//! expired/progress   "CANDOREP" | u32 format = 1 | u32 length of the body | body | SHA3-256 of all before
//! body               varint finished size | count x varint first entry                 pending files
//!                    | count x (varint first entry | varint length | sentence)         unreached objects
//! ```

use std::collections::BTreeMap;

use candor_ledger::codec::Writer;
use candor_ledger::ids::TreeSize;

use super::super::framed::{self, FrameError};

pub(super) const PATH: &str = "expired/progress";
const MAGIC: [u8; 8] = *b"CANDOREP";
const FORMAT: u32 = 1;

/// An entry file or archived object that may have the lines of a released expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingFile {
    pub(crate) first: u64,
    /// Changes whenever the file is added again, so that work that began earlier does not count.
    pub(crate) epoch: u64,
}

/// Files are named by their first entry.
#[derive(Debug, Default)]
pub(in crate::data::store) struct Progress {
    /// Every removal below this size is finished, apart from `unreached`.
    pub(in crate::data::store) finished: TreeSize,
    pub(in crate::data::store) pending: BTreeMap<u64, PendingFile>,
    /// Why pending files could not be rewritten. This is not stored.
    pub(in crate::data::store) obstacles: BTreeMap<u64, String>,
    /// Why the archive keeps the lines of objects.
    pub(in crate::data::store) unreached: BTreeMap<u64, String>,
    epoch: u64,
}

impl Progress {
    pub(in crate::data::store) fn add_pending(&mut self, files: impl IntoIterator<Item = u64>) {
        self.epoch += 1;
        let epoch = self.epoch;
        for first in files {
            self.pending.insert(first, PendingFile { first, epoch });
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut body = Writer::default();
        body.varint(self.finished.0);

        body.varint_count(self.pending.len());
        for first in self.pending.keys() {
            body.varint(*first);
        }

        body.varint_count(self.unreached.len());
        for (first, sentence) in &self.unreached {
            body.varint(*first).varint_bytes(sentence.as_bytes());
        }
        framed::encode(MAGIC, FORMAT, &body.finish())
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FrameError> {
        let mut body = framed::decode(bytes, MAGIC, FORMAT)?;
        let mut progress = Self {
            finished: TreeSize(body.varint()?),
            ..Self::default()
        };
        for _ in 0..body.varint()? {
            progress.add_pending([body.varint()?]);
        }

        for _ in 0..body.varint()? {
            let first = body.varint()?;
            progress.unreached.insert(first, body.varint_text()?);
            // Its lock may have ended, or the operator may have granted a permission.
            progress.add_pending([first]);
        }
        body.finish()?;
        Ok(progress)
    }
}
