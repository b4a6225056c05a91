//! The expiries of a ledger, as far as its files are concerned.
//!
//! | an expiry is | when | reads give |
//! | --- | --- | --- |
//! | removed | its removal is applied | lines |
//! | released | the state has forgotten its lines, and both markers have a checkpoint of its removal | stubs |
//! | finished | no file and no segment of the Raft log has its lines | stubs |
//!
//! A release is durable before any stub is served or stored, and is never undone. So whatever a crash
//! leaves in the files, no reader gets a line again.

mod progress;
mod record;
mod sums;
mod traces;
mod view;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use candor_ledger::ids::TreeSize;
use parking_lot::{Mutex, RwLock};

pub(crate) use self::progress::PendingFile;
use self::progress::Progress;
pub(super) use self::record::Record;
pub(super) use self::sums::StubSums;
pub(crate) use self::traces::ExpiryTraces;
pub(super) use self::view::{ExpiryView, fit, stub_of};
use super::{StoreError, names};
use crate::env::{Disk, MODE_PUBLIC};

/// The expiries of one ledger, shared by all of its handles.
#[derive(Default)]
pub(super) struct Expiries {
    view: RwLock<Arc<ExpiryView>>,
    /// Also held while the view changes, so that no file of a released expiry is missing from it.
    pub(super) progress: Mutex<Progress>,
    /// Held while the progress is written.
    storing: Mutex<()>,
    /// The state has forgotten the removals below this size.
    pub(super) releasable: AtomicU64,
    /// Set while a snapshot or a backup is appended, whose stubs come before their removals.
    pub(super) is_importing: AtomicBool,
}

/// Returns whether a data directory has ever had a removal.
pub(crate) fn has_expiries<D: Disk>(disk: &D) -> io::Result<bool> {
    Ok(disk.stat(names::EXPIRED)?.is_some())
}

impl Expiries {
    /// Loads the expiries of a ledger that is durable up to `size`.
    pub(super) fn load<D: Disk>(disk: &D, size: TreeSize) -> Result<Self, StoreError> {
        if !has_expiries(disk)? {
            return Ok(Self::default());
        }

        let stored = disk.read(progress::PATH).ok().flatten();
        let stored = stored.and_then(|bytes| Progress::decode(&bytes).ok());
        let expiries = Self {
            progress: Mutex::new(stored.unwrap_or_default()),
            ..Self::default()
        };
        for removal in Record::list(disk, size)? {
            expiries.publish(Record::load(disk, removal)?);
        }

        // The previous process may have died before a release was durable.
        disk.sync_dir(names::EXPIRED)?;
        Ok(expiries)
    }

    pub(super) fn view(&self) -> Arc<ExpiryView> {
        Arc::clone(&self.view.read())
    }

    pub(super) fn is_importing(&self) -> bool {
        self.is_importing.load(Ordering::Acquire)
    }

    /// Durably adds an expiry, or releases it if the record has its sums.
    pub(super) fn put<D: Disk>(&self, disk: &D, record: Record) -> io::Result<()> {
        record.store(disk)?;
        self.publish(record);
        Ok(())
    }

    fn publish(&self, record: Record) {
        let mut progress = self.progress.lock();
        if let Some(sums) = &record.sums
            && !progress.finished.covers(record.removal)
        {
            progress.add_pending(sums.files_from(0));
        }
        self.change_view(|view| view.insert(record));
    }

    pub(super) fn change_view(&self, change: impl FnOnce(&mut ExpiryView)) {
        let mut view = self.view.write();
        change(Arc::make_mut(&mut view));
    }

    /// Durably notes that a file must be examined again.
    pub(super) fn examine_again<D: Disk>(&self, disk: &D, first: u64) -> io::Result<()> {
        self.progress.lock().add_pending([first]);
        self.store_progress(disk)
    }

    pub(super) fn store_progress<D: Disk>(&self, disk: &D) -> io::Result<()> {
        let _in_order = self.storing.lock();
        let bytes = self.progress.lock().encode();
        disk.write_durable(progress::PATH, &bytes, MODE_PUBLIC)
    }
}
