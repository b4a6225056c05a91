//! Read-only inspection of one node's Raft state and log, so that a simulator can check the
//! protocol's invariants across all nodes.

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

/// Inspects one run of a node's consensus, without keeping it running.
pub struct Inspector(Box<dyn Fn(u64) -> Inspection + Send + Sync>);

/// A node's Raft state at one moment.
#[derive(Debug)]
pub struct Inspection {
    /// The node's status.
    pub status: Status,
    /// The term and candidate of the node's latest vote.
    pub vote: (u64, u64),
    /// The highest index up to which the node's log is durable.
    pub durable: Option<u64>,
    /// The log entries from the requested index on, each with a digest of its bytes, or the error
    /// from reading them.
    pub log: io::Result<Vec<(LogPos, [u8; 32])>>,
}

impl Inspector {
    pub(super) fn new<R: Reply, D: Disk>(
        metrics: WatchReceiverOf<TypeConfig<R>, RaftMetrics<TypeConfig<R>>>,
        wal: Wal<D>,
    ) -> Self {
        Self(Box::new(move |from| {
            let metrics = metrics.borrow_watched().clone();
            let summarize = |(_, bytes): (u64, bytes::Bytes)| {
                let digest = sha3_256(&bytes);
                let entry = codec::decode_entry(bytes)
                    .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                Ok((LogPos::from(entry.log_id), digest))
            };

            let log = wal.read(from..u64::MAX, u64::MAX);
            let elected = metrics.vote.leader_id;
            Inspection {
                vote: (elected.term, elected.node_id),
                status: status(&metrics),
                durable: wal.durable_index(),
                log: log.and_then(|log| log.into_iter().map(summarize).collect()),
            }
        }))
    }

    /// Returns the current state, with the log from index `from` on.
    pub fn inspect(&self, from: u64) -> Inspection {
        (self.0)(from)
    }
}

impl fmt::Debug for Inspector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Inspector")
    }
}
