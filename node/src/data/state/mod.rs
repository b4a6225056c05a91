//! The state: what the ledger's entries amount to, ready for the rules.
//!
//! The ledger is the only truth and the state is its fold (INV-5). It does not fit in memory: every
//! distinct prompt ever asked is a subject. So the live state is three layers, each asked before
//! the next:
//!
//! ```text
//! unkept   what changed since the last cut, and what the store is still taking in   bounded: apply waits
//! cache    records lately asked for; subjects surely never seen; fronts of queues   bounded: evicted
//! store    the persisted fold at the last cut that has arrived                      on disk
//! ```
//!
//! A cut is made where a marker is drafted and written once that marker is durable, beside apply
//! and with what the store then claims to hold ([`Claim`]). Its keys leave the first layer only
//! after the store has taken in all of it, so a reader never meets half a cut.
//!
//! ```text
//! apply:   decide -> append -> LiveState::apply ... Ledger::draft_marker + LiveState::cut
//! lane:    MarkerWriter::write(draft) -> Fold::keep(cut, durable marker)
//! ```
//!
//! The store is never believed. A start reads all of it, computes the digest anew and compares size
//! and chain head with the ledger; anything that disagrees, panics or cannot be read costs the
//! store, which is deleted, and a fold from the first entry. A running node that meets an error
//! there asks it nothing more, and folds again.

mod adapter;
mod cache;
mod cached_store;
mod check;
mod claim;
mod directory;
mod filter;
mod fjall;
mod limits;
mod live;
mod memory;
mod open;
mod sled;
mod store;
mod verify;
mod windows;
mod write_buffer;

use crate::config::{StateEngine, StateSection};
use crate::env::Disk;

pub use self::claim::Claim;
pub use self::fjall::FjallEngine;
pub use self::limits::MemoryLimits;
/// The older name of [`LiveState`].
#[doc(no_inline)]
pub use self::live::LiveState as State;
pub use self::live::{Cut, LiveState};
pub use self::memory::MemoryEngine;
pub use self::open::{Rebuild, StateError, StateOrigin, open};
pub use self::sled::SledEngine;
pub use self::store::{Change, Engine, Found, KeepError, Octets, Pair, StateStore};
pub use self::verify::StoredWalk;

/// The engine for a node's folder, and how much memory the state takes in all: in memory alone
/// where the folder is none of the operating system.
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
