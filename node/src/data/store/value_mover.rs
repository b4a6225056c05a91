//! Moves closed packs to the archive, and verifies the objects there.
//!
//! | step | after a crash |
//! | --- | --- |
//! | encrypt each value with a new key, and create the object | the pack is still in use, and the object's keys are gone |
//! | read the object back | the same |
//! | give both markers the format that earlier releases refuse | the same |
//! | write the key table, which is the commit point | startup deletes the pack |
//! | delete the pack | the same |

use bytes::Bytes;
use zeroize::Zeroizing;

use super::lengths::{bytes_of, usize_of};
use super::locks::locked;
use super::value_reader::alarm_key;
use super::values::{ArchivedPack, Frame, LocalPack, ObjectId, Part, Row};
use super::{LedgerReader, StoreError, marker, names};
use crate::env::Disk;

/// The number of bytes downloaded at once.
const RANGE_BYTES: u64 = 8 << 20;
/// The number of values between two chances for the lane's other tasks.
const YIELD_EVERY: usize = 256;

/// Fills a buffer with cryptographically secure random bytes.
pub(crate) type Random<'a> = &'a (dyn Fn(&mut [u8]) + Send + Sync);

/// Moves one ledger's packs. There is at most one, and it blocks its thread.
pub(crate) struct ValueMover<D: Disk>(LedgerReader<D>);

impl<D: Disk> ValueMover<D> {
    pub(crate) fn new(reader: LedgerReader<D>) -> Self {
        Self(reader)
    }

    pub(crate) fn local_packs(&self) -> Vec<LocalPack> {
        self.0.0.values.packs.local()
    }

    pub(crate) fn archived_packs(&self) -> Vec<ArchivedPack> {
        self.0.0.values.packs.archived()
    }

    /// Makes new values go to a new pack.
    pub(crate) fn close(&self, pack: &LocalPack) -> Result<(), StoreError> {
        let files = &*self.0.0;
        let mut writer = locked(&files.packs);
        Ok(writer.close(&files.values, &files.dirty, &pack.tenant, pack.number)?)
    }

    /// Returns whether both markers have a later pack, so that no restart changes this one's length.
    pub(crate) fn is_final(&self, pack: &LocalPack) -> Result<bool, StoreError> {
        let _no_marker = locked(&self.0.0.repairing);
        let newest = marker::newest_pack_in_both(&self.0.0.disk, &pack.tenant)?;
        Ok(newest > Some(pack.number))
    }

    /// Looks for the objects that were missing, in case they have been restored.
    pub(crate) async fn recheck_missing(&self) {
        let alarms = self.0.archive_status().damaged;
        let packs = self.archived_packs().into_iter();
        for pack in packs.filter(|pack| alarms.contains_key(&alarm_key(pack.id))) {
            drop(self.0.download_values(pack.id, 0..1).await);
        }
    }

    /// Checks that the archive is the one that this node has used. An empty mount point or a wrong
    /// prefix must not receive the next pack.
    async fn probe(&self) -> Result<(), StoreError> {
        let packs = self.archived_packs();
        let mut found = Ok(());
        for pack in [packs.last(), packs.first()].into_iter().flatten() {
            found = self.0.download_values(pack.id, 0..1).await.map(drop);
            if found.is_ok() {
                break;
            }
        }
        found
    }

    /// Moves a final pack, and returns its object's name. Cancel-safe.
    ///
    /// # Errors
    /// After [`StoreError::NotRepaired`], the process must end.
    pub(crate) async fn move_pack(
        &self,
        pack: &LocalPack,
        random: Random<'_>,
    ) -> Result<String, StoreError> {
        self.probe().await?;
        let files = &*self.0.0;
        locked(&files.packs).begin_move(&pack.tenant, pack.number);
        let encrypted = self.0.report_damage(self.encrypt(pack, random).await);
        if let Err(StoreError::Damaged { .. }) = encrypted {
            // What can still be read of it must not be deleted.
            files.values.packs.pin(&pack.tenant, pack.number);
        }

        let (object, rows) = encrypted?;
        let mut id = ObjectId::NONE;
        if !rows.is_empty() {
            random(&mut id.0);
            self.upload(id, object.into()).await?;
        }

        self.lock_out_earlier_releases(&pack.tenant)?;
        locked(&files.packs).finish_move(&files.values, id, rows)?;
        Ok(id.object())
    }

    async fn encrypt(
        &self,
        pack: &LocalPack,
        random: Random<'_>,
    ) -> Result<(Vec<u8>, Vec<Row>), StoreError> {
        let values = &self.0.0.values;
        let mut object = Vec::new();
        let mut rows = Vec::new();
        for frames in values
            .frames(&pack.tenant, pack.number)?
            .chunks(YIELD_EVERY)
        {
            for (slot, hash) in frames {
                match values.frame(&pack.tenant, hash, *slot, Part::Whole)? {
                    Frame::Local(value) => {
                        let mut key = Zeroizing::new([0; 32]);
                        random(&mut *key);
                        rows.push(Row::seal(&mut object, (*slot, hash), &value, key));
                    }
                    Frame::Damaged(file) => {
                        let offset = slot.position().1;
                        return Err(StoreError::damaged(file, offset, "a value", "other bytes"));
                    }
                    Frame::Other | Frame::Archived(..) => {}
                }
            }
            tokio::task::yield_now().await;
        }
        Ok((object, rows))
    }

    /// Creates an object, and checks that it reads back unchanged.
    async fn upload(&self, id: ObjectId, object: Bytes) -> Result<(), StoreError> {
        let archived = &self.0.0.archived;
        let name = id.object();
        let remote = archived.remote()?;
        archived.observe(remote, remote.objects.create(&name, object.clone()).await)?;
        let mut start = 0;
        for expected in object.chunks(usize_of(RANGE_BYTES)) {
            let range = start..start + bytes_of(expected);
            start = range.end;
            if archived.download_object(&name, range).await?.as_deref() != Some(expected) {
                return Err(self.0.damaged_object(id, "does not read back").into());
            }
        }
        Ok(archived.observe(remote, remote.objects.sync(&name).await)?)
    }

    /// An earlier release would not find the keys, and so would leave erased values readable.
    fn lock_out_earlier_releases(&self, tenant: &str) -> Result<(), StoreError> {
        let disk = &self.0.0.disk;
        let _no_marker = locked(&self.0.0.repairing);
        disk.create_dir_all(&names::keys_dir(tenant))?;
        disk.sync_dir(names::VALUE_KEYS)?;
        disk.sync_dir("")?;
        marker::upgrade(disk)
    }

    /// Downloads an object and decrypts each of its values. Cancel-safe.
    pub(crate) async fn verify(&self, pack: &ArchivedPack) -> Result<(), StoreError> {
        let table = pack.id.table(&pack.tenant, pack.number);
        let mut start = 0;
        let mut bytes = Bytes::new();
        let mut verified = Ok(());
        let mut end = 0;
        for row in self.0.0.values.packs.rows(&table)? {
            let range = row.range();
            if range.end > end {
                (start, end) = (range.start, range.end.max(range.start + RANGE_BYTES));
                bytes = self.0.download_values(pack.id, start..end).await?;
            }
            let sealed = bytes.get(usize_of(range.start - start)..usize_of(range.end - start));
            // Go on after damage, so that one pass of the verifier replaces all of it.
            let opened = self.0.open_row(pack, &row, sealed.unwrap_or_default());
            verified = verified.and(opened.map(drop));
        }
        verified
    }
}
