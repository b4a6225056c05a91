//! The checkpoints and values in the data directory of a node that is stopped.

use std::path::Path;

use anyhow::Context as _;
use candor_ledger::ids::TreeSize;
use candor_node::data::store::ReadOnlyStore;
use candor_node::env::real::RealEnv;
use candor_node::env::{Disk, Env};

use super::checkpoints::ParsedCheckpoint;
use super::encoding::ValueName;

type RealDisk = <RealEnv as Env>::Disk;

/// A node's store, which is only read.
pub(super) struct NodeCopy {
    store: ReadOnlyStore<RealDisk>,
    _lock: <RealDisk as Disk>::Lock,
}

impl NodeCopy {
    pub(super) fn open(folder: &Path) -> anyhow::Result<Self> {
        let env = RealEnv::open(folder)?;
        let lock = env
            .disk()
            .lock("lock")
            .context("its node must be stopped")?;
        Ok(Self {
            store: ReadOnlyStore::open(env.disk().clone())?,
            _lock: lock,
        })
    }

    /// Returns the intact checkpoints that cover more than `size` entries.
    pub(super) fn checkpoints(&self, size: u64) -> impl Iterator<Item = ParsedCheckpoint> {
        let mut sizes = self.store.checkpoints();
        sizes.retain(|stored| *stored > TreeSize(size));
        sizes.into_iter().filter_map(move |stored| {
            let note = self.store.checkpoint(stored).ok()??;
            ParsedCheckpoint::parse(note.into()).ok()
        })
    }

    /// Returns a value, unless it is missing, damaged or archived.
    pub(super) fn value(&self, (tenant, digest): &ValueName) -> Option<Vec<u8>> {
        self.store.value(tenant, digest).ok()?
    }
}
