//! The results of applying commands, and read access to the ledger that they produce.

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::checkpoint::{Checkpoint, CosignerPublic};
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{LogState, Outcome};
use candor_ledger::time::Micros;
use tokio::sync::watch;

use crate::data::shared_state::SharedState;
use crate::data::store::{LedgerReader, StoreError};
use crate::env::Disk;

/// The result of a command, returned to its proposer once this node has applied it.
#[derive(Debug)]
pub enum Applied {
    /// The results of a batch.
    Batch(BatchApplied),
    /// A checkpoint was accepted or ignored (for example, because its size was already sealed).
    Checkpoint,
    /// The Raft entry held no command: it was a blank or membership entry.
    Nothing,
}

/// The results of a batch.
#[derive(Debug)]
pub struct BatchApplied {
    /// One result per item, in order.
    pub items: Vec<ItemApplied>,
    /// The ledger size to seal, if the command closed its seal group.
    pub seal: Option<TreeSize>,
}

/// The result of one batch item.
#[derive(Clone, Debug)]
pub struct ItemApplied {
    /// The outcome that the rules decided.
    pub outcome: Outcome,
    /// The ledger entry that the outcome refers to, if this item created it.
    pub line: Option<(Seq, Bytes)>,
    /// The ledger time at which the item was applied.
    pub ledger_time: Micros,
}

/// The progress of apply on this node. The API and the sealer wait for changes to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApplyStatus {
    /// The number of entries applied.
    pub size: TreeSize,
    /// The ledger size that the newest accepted checkpoint covers.
    pub sealed: TreeSize,
    /// The time at which that checkpoint was sealed.
    pub sealed_time: Micros,
    /// The newest `ledger.seal` entry.
    pub last_seal: Option<Seq>,
    /// The time of the newest entry.
    pub time: Micros,
    /// The longest interval between seals that the ledger's parameters allow; `None` before
    /// genesis.
    pub max_silence: Option<Duration>,
    /// The time at which a tick next has work to do; immediately after a model was superseded.
    pub next_work: Option<Micros>,
    /// The version of the rules in force; 0 before genesis.
    pub rules: u32,
    /// The last applied Raft index.
    pub index: u64,
    /// Entries appended since the process started.
    pub appended: u64,
    /// Checkpoints accepted since the process started.
    pub checkpoints: u64,
}

impl ApplyStatus {
    /// Returns the sealed size that is still waiting for its checkpoint. There is at most one.
    pub(crate) fn waiting_seal(&self) -> Option<TreeSize> {
        let size = self.last_seal?.size_including()?;
        (size > self.sealed).then_some(size)
    }

    /// Returns whether any entry follows the last seal.
    pub(crate) fn unsealed_entries(&self) -> bool {
        let closed = self
            .last_seal
            .and_then(Seq::size_including)
            .unwrap_or_default();
        self.size > closed
    }
}

/// Read access to this node's replica of the ledger.
pub struct Replica<D: Disk> {
    /// The ledger files.
    pub reader: LedgerReader<D>,
    /// The state derived from the ledger.
    pub state: SharedState,
    /// The progress of apply, which covers both.
    pub applying: watch::Receiver<ApplyStatus>,
}

impl<D: Disk> Clone for Replica<D> {
    fn clone(&self) -> Self {
        Self {
            reader: self.reader.clone(),
            state: self.state.clone(),
            applying: self.applying.clone(),
        }
    }
}

/// Computes the checkpoint for `size`; `None` unless the entry that ends at `size` is a seal.
///
/// Every node computes it from its own files, and equal ledgers give equal text (INV-3).
pub fn checkpoint_at<D: Disk>(
    reader: &LedgerReader<D>,
    size: TreeSize,
) -> Result<Option<Checkpoint>, StoreError> {
    let Some(last) = size.last() else {
        return Ok(None);
    };
    if size > reader.size() {
        return Ok(None);
    }

    let line = reader.entry(last)?;
    let Ok(entry) = Entry::parse(&line) else {
        return Ok(None);
    };
    let Body::Seal(seal) = &entry.body else {
        return Ok(None);
    };

    let first_line = reader.entry(Seq(0))?;
    let Ok(Body::Genesis(genesis)) = Entry::parse(&first_line).map(|first| first.body) else {
        return Ok(None);
    };

    Ok(Some(Checkpoint {
        origin: genesis.origin,
        size,
        root: reader.root_at(size)?,
        chain: ChainHash::of(&line),
        keyset: seal.keyset,
        sealed: entry.time,
    }))
}

/// Returns the public keys of the members whose cosignatures count.
pub fn cosigners(log: &LogState) -> Vec<CosignerPublic> {
    log.members
        .iter()
        .map(|member| CosignerPublic::new(&log.origin, member.node, member.cosigner))
        .collect()
}
