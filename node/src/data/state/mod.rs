//! The state: the records derived from the ledger's entries, which the rules read.
//!
//! The ledger is the source of truth, and the state is the result of replaying it (INV-5). The
//! state does not fit in memory, because every distinct prompt is a subject. So it has three
//! layers, which a read checks in order:
//!
//! ```text
//! write buffer   changes since the last batch, and batches being flushed   bounded: apply waits
//! caches         recent records; Bloom filter of keys; queue fronts        bounded: evicted
//! store          the state as of the last flushed batch                    on disk
//! ```
//!
//! The secondary indexes, by which searches find entries and values, are in the same store, and are
//! flushed together with the state. But apply does not make their keys: it queues its entries in
//! the index buffer, which takes the write buffer's place for them.
//!
//! A flush batch is taken when a marker is drafted. Once that marker is durable, the batch is
//! written in the background, together with a [`Claim`] of the store's resulting contents. At a high
//! write rate, the batches of several markers are held back and written as one. Their keys leave
//! the write buffer only after the store holds all of them, so a reader never sees half a batch.
//!
//! ```text
//! apply:           decide -> append -> LiveState::apply ... Ledger::draft_marker + take_batch
//! marker thread:   MarkerWriter::write(draft) -> SharedState::flush(batch, durable marker)
//! ```
//!
//! Startup compares the claim's size and chain head with the ledger. All records are compared with
//! the claim's digest and the indexes' checksum: at startup if the store is small or not atomic, and
//! otherwise by a [`StoreScan`] in the background. After any mismatch, panic or read error, the node
//! stops reading the store, deletes it, and rebuilds the state from the first entry.

mod adapter;
mod batch;
mod cached_store;
mod check;
mod checksums;
mod claim;
mod copy;
mod directory;
mod filter;
mod fjall;
mod index_buffer;
mod limits;
mod live;
mod memory;
mod open;
mod packing;
mod replay;
mod rewrite;
mod sled;
mod store;

mod verify;
mod windows;
mod write_buffer;

use crate::config::{StateEngine, StateSection};
use crate::env::Disk;

pub use self::batch::FlushBatch;
pub use self::claim::Claim;
pub(crate) use self::directory::stored_bytes;
pub(crate) use self::fjall::FjallEngine;
pub(crate) use self::index_buffer::{UnindexedEntries, upgrades_with_expiry};
pub use self::limits::MemoryLimits;
pub use self::live::LiveState;
pub(crate) use self::memory::MemoryEngine;
pub(crate) use self::open::Rebuild;
pub use self::open::{StateError, StateOrigin, open};
pub(crate) use self::rewrite::StoreRewrite;
pub(crate) use self::sled::SledEngine;
pub use self::store::{Change, Engine, Pair, RawPairs, SharedBytes, StateStore, StateStoreError};
pub(crate) use self::verify::StoreScan;

/// Returns the configured engine for a node's directory, and the state's memory limits. A simulated
/// disk gets the in-memory engine.
pub fn engine_in<D: Disk>(disk: &D, config: &StateSection) -> (Box<dyn Engine>, MemoryLimits) {
    let limits = MemoryLimits::of(config.memory_bytes);
    let engine: Option<Box<dyn Engine>> = match config.engine {
        StateEngine::Fjall => boxed(FjallEngine::new(disk, limits.store_bytes)),
        StateEngine::Sled => boxed(SledEngine::new(disk, limits.store_bytes)),
    };
    (engine.unwrap_or_else(|| Box::new(MemoryEngine)), limits)
}

fn boxed<E: Engine>(engine: Option<E>) -> Option<Box<dyn Engine>> {
    engine.map(|engine| -> Box<dyn Engine> { Box::new(engine) })
}

#[cfg(test)]
mod tests;
