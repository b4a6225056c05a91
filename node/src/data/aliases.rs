//! Former method names, kept for compatibility. Each forwards to its current name.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use candor_ledger::entry::Subject;
use candor_ledger::ids::TreeSize;
use candor_ledger::rules::ViewError;
use tokio::time::Instant;

use crate::data::shared_state::SharedState;
use crate::data::state::{FlushBatch, LiveState, StateStoreError, StoreScan};
use crate::data::storage::StorageHealth;
use crate::data::store::{
    Chunk, Damage, InstallError, InstallTarget, Ledger, LedgerReader, MarkerWriter, Mismatch,
    OpenedLedger, Repairer, ScanCursor, StoreError,
};
use crate::data::wal::{Wal, WriteTimes};
use crate::env::Disk;

#[doc(hidden)]
impl SharedState {
    pub fn cut(&self) -> FlushBatch {
        self.take_batch()
    }

    pub fn keep(&self, batch: &FlushBatch, durable: TreeSize) -> Result<(), StateStoreError> {
        self.flush(batch, durable)
    }
}

#[doc(hidden)]
impl LiveState {
    pub fn cut(&mut self) -> FlushBatch {
        self.take_batch()
    }

    pub fn knows(&self, tenant: &str, subject: &Subject) -> Result<bool, ViewError> {
        self.has_subject(tenant, subject)
    }

    pub fn stored(&self) -> StoreScan {
        self.scan_store()
    }

    pub fn wants_cut(&self) -> bool {
        self.needs_flush()
    }
}

#[doc(hidden)]
impl StorageHealth {
    pub fn takes_more(&self) -> bool {
        self.accepts_writes()
    }
}

#[doc(hidden)]
impl<D: Disk> Ledger<D> {
    pub fn kept_checkpoints(&self) -> BTreeMap<u64, u32> {
        self.retained_checkpoints()
    }
}

#[doc(hidden)]
impl<D: Disk> LedgerReader<D> {
    pub fn checkpoints_for_good(&self) -> Vec<TreeSize> {
        self.permanent_checkpoints()
    }
}

#[doc(hidden)]
impl<D: Disk> OpenedLedger<D> {
    pub fn grow_to(
        self,
        target: &InstallTarget<'_>,
        entries: &mut dyn Iterator<Item = io::Result<Vec<u8>>>,
        note: &dyn Fn(TreeSize) -> io::Result<Option<String>>,
    ) -> Result<Self, InstallError> {
        self.install(target, entries, note)
    }
}

#[doc(hidden)]
impl<D: Disk> MarkerWriter<D> {
    pub fn again(&mut self) -> Result<(), StoreError> {
        self.rewrite()
    }
}

#[doc(hidden)]
impl<D: Disk> Repairer<D> {
    pub fn stretch<'a>(&self, from: &ScanCursor, entries: &'a [Vec<u8>]) -> Chunk<'a> {
        self.chunk(from, entries)
    }

    pub fn agrees(&self, chunk: &Chunk<'_>) -> Result<bool, StoreError> {
        self.matches(chunk)
    }

    pub fn note(&self, mismatch: &Mismatch) -> Option<Damage> {
        self.report(mismatch)
    }

    pub fn note_differing(&self, cursor: &ScanCursor, own: Option<&[Vec<u8>]>, until: TreeSize) {
        self.report_mismatches(cursor, own, until);
    }

    pub fn note_log(&self, file: &str, offset: u64, problem: &str) -> Option<Damage> {
        self.report_log_damage(file, offset, problem)
    }

    pub fn healed(&self, damages: &[Damage]) {
        self.clear_damage(damages);
    }
}

#[doc(hidden)]
impl<D: Disk> Wal<D> {
    pub fn kept_bytes(&self) -> io::Result<u64> {
        self.size_bytes()
    }

    pub async fn leave(&self, segment: u64) -> io::Result<()> {
        self.retire_segment(segment).await
    }

    pub fn left(&self) -> Option<u64> {
        self.retired_index()
    }
}

#[doc(hidden)]
impl WriteTimes {
    pub fn under_way(&self, now: Instant) -> Duration {
        self.in_progress(now)
    }

    pub fn slower(&self, threshold: Duration, now: Instant, window: Duration) -> usize {
        self.count_slower(threshold, now, window)
    }
}

#[cfg(test)]
mod tests {
    use crate::data::fold::Fold;
    use crate::data::state::State;
    use crate::data::storage::Storage;
    use crate::data::store::{Ledger, LedgerReader, MarkerWriter, Opened, Repairer};
    use crate::data::wal::{Wal, WriteTimes};
    use crate::env::sim::SimDisk;

    #[test]
    fn former_names_still_resolve() {
        type Repair = Repairer<SimDisk>;
        type Log = Wal<SimDisk>;
        let _ = (Fold::cut, Fold::keep, Storage::takes_more);
        let _ = (State::cut, State::knows, State::stored, State::wants_cut);
        let _ = Ledger::<SimDisk>::kept_checkpoints;
        let _ = LedgerReader::<SimDisk>::checkpoints_for_good;
        let _ = (Opened::<SimDisk>::grow_to, MarkerWriter::<SimDisk>::again);
        let _ = (Repair::stretch, Repair::agrees, Repair::healed);
        let _ = (Repair::note, Repair::note_differing, Repair::note_log);
        let _ = (Log::kept_bytes, Log::leave, Log::left);
        let _ = (WriteTimes::under_way, WriteTimes::slower);
    }
}
