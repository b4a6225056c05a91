//! What is known of the ledger once commands are applied here.

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::checkpoint::{Checkpoint, CosignerPublic};
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry, Member};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{LogState, Outcome};
use candor_ledger::time::Micros;
use tokio::sync::watch;

use crate::data::shared_state::Fold;
use crate::data::store::{LedgerReader, StoreError};
use crate::env::Disk;

/// What a proposer learns of its command once it is applied here.
#[derive(Debug)]
pub enum Applied {
    /// A batch, item by item.
    Batch(BatchApplied),
    /// A checkpoint was taken, or ignored because its size was sealed already.
    Checkpoint,
    /// Nothing of ours: a blank or a membership entry.
    Nothing,
}

/// What a batch did.
#[derive(Debug)]
pub struct BatchApplied {
    /// One per item, in order.
    pub items: Vec<ItemApplied>,
    /// The size to be sealed, when the command closed its group.
    pub seal: Option<TreeSize>,
}

/// What one item did.
#[derive(Clone, Debug)]
pub struct ItemApplied {
    /// The rules' answer.
    pub outcome: Outcome,
    /// The entry that the answer is about, when it was made by this very item.
    pub line: Option<(Seq, Bytes)>,
    /// Ledger time when it was applied.
    pub ledger_time: Micros,
}

/// Where the ledger stands on this node; the waits of the API and of the sealer hang on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applying {
    /// Entries applied.
    pub size: TreeSize,
    /// Size under the newest checkpoint taken.
    pub sealed: TreeSize,
    /// When that checkpoint was sealed.
    pub sealed_time: Micros,
    /// The newest `ledger.seal`.
    pub last_seal: Option<Seq>,
    /// The newest entry's time.
    pub time: Micros,
    /// The ledger itself asks for a seal after so long without one; `None` before genesis.
    pub max_silence: Option<Duration>,
    /// When a tick next has work; at once after a model was superseded.
    pub next_work: Option<Micros>,
    /// Version of the rules in force; 0 before genesis.
    pub rules: u32,
    /// The Raft position applied.
    pub index: u64,
    /// Entries appended since the process started.
    pub appended: u64,
    /// Checkpoints taken since the process started.
    pub checkpoints: u64,
}

impl Applying {
    /// The size whose checkpoint is still awaited. There is at most one.
    pub fn waiting_seal(&self) -> Option<TreeSize> {
        let size = self.last_seal?.size_including()?;
        (size > self.sealed).then_some(size)
    }

    /// Whether an entry stands after the last seal.
    pub fn unsealed_entries(&self) -> bool {
        let closed = self
            .last_seal
            .and_then(Seq::size_including)
            .unwrap_or_default();
        self.size > closed
    }
}

/// This node's copy of the ledger, for everybody who reads it.
pub struct Replica<D: Disk> {
    /// Its files.
    pub reader: LedgerReader<D>,
    /// What they fold to.
    pub state: Fold,
    /// How far both are.
    pub applying: watch::Receiver<Applying>,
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

/// What the ledger says at a size that ends with a seal; `None` when it does not.
///
/// Every node computes it from its own files; equal ledgers give equal text (INV-3).
pub fn checkpoint_at<D: Disk>(
    reader: &LedgerReader<D>,
    size: TreeSize,
) -> Result<Option<Checkpoint>, StoreError> {
    let Some(last) = size.last().filter(|_| size <= reader.size()) else {
        return Ok(None);
    };
    let line = reader.entry(last)?;
    let Ok(entry) = Entry::parse(&line) else {
        return Ok(None);
    };
    let Body::Seal(seal) = &entry.body else {
        return Ok(None);
    };
    let genesis = reader.entry(Seq(0))?;
    let Some(origin) = Entry::parse(&genesis)
        .ok()
        .and_then(|first| match first.body {
            Body::Genesis(genesis) => Some(genesis.origin),
            _ => None,
        })
    else {
        return Ok(None);
    };
    Ok(Some(Checkpoint {
        origin,
        size,
        root: reader.root_at(size)?,
        chain: ChainHash::of(&line),
        keyset: seal.keyset,
        sealed: entry.time,
    }))
}

/// The members whose cosignatures count, as a verifier takes them.
pub fn cosigners(log: &LogState) -> Vec<CosignerPublic> {
    let member = |member: &Member| CosignerPublic::new(&log.origin, member.node, member.cosigner);
    log.members.iter().map(member).collect()
}
