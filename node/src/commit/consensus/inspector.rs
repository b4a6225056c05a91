//! Raft on one node as it is at a moment, log and all: for a simulator, which holds the protocol's
//! invariants against every node at once.

use std::fmt;
use std::io;

use candor_ledger::digest::sha3_256;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftMetrics;

use super::codec::{self, Reply};
use super::observer::status;
use super::types::{LogPos, Status, TypeConfig};
use crate::data::wal::Wal;
use crate::env::Disk;

/// Shows one life of a node's consensus. It keeps nothing of it running.
pub struct Glass(Box<dyn Fn(u64) -> Look + Send + Sync>);

/// One moment.
#[derive(Debug)]
pub struct Look {
    /// What the node says of itself.
    pub status: Status,
    /// The term and the node that it votes for, the newest it was asked about.
    pub vote: (u64, u64),
    /// The newest entry that is on its own disk, with all before it.
    pub durable: Option<u64>,
    /// The entries of its log from the one asked for on, each with a digest of its bytes; the
    /// disk's word where they cannot be read.
    pub log: io::Result<Vec<(LogPos, [u8; 32])>>,
}

impl Glass {
    pub(super) fn new<R: Reply, D: Disk>(
        metrics: WatchReceiverOf<TypeConfig<R>, RaftMetrics<TypeConfig<R>>>,
        wal: Wal<D>,
    ) -> Self {
        Self(Box::new(move |from| {
            let metrics = metrics.borrow_watched().clone();
            let kept = |(_, bytes): (u64, bytes::Bytes)| {
                let digest = sha3_256(&bytes);
                let entry = codec::decode_entry(bytes);
                let entry = entry.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
                Ok((LogPos::from(entry.log_id), digest))
            };
            let log = wal.read(from..u64::MAX, u64::MAX);
            let elected = metrics.vote.leader_id;
            Look {
                vote: (elected.term, elected.node_id),
                status: status(&metrics),
                durable: wal.durable_index(),
                log: log.and_then(|log| log.into_iter().map(kept).collect()),
            }
        }))
    }

    /// This moment, with the log from this index on.
    pub fn look(&self, from: u64) -> Look {
        (self.0)(from)
    }
}

impl fmt::Debug for Glass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Glass")
    }
}
