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
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::lengths::{byte_len, to_usize};
use super::value_reader::alarm_key;
use super::values::{ArchivedPack, Frame, FramePart, LocalPack, ObjectId, Row};
use super::{ArchiveError, LedgerReader, StoreError, marker, names};
use crate::env::Disk;

/// The number of bytes downloaded at once.
const RANGE_BYTES: u64 = 8 << 20;
/// The number of values after which the mover yields to the other tasks of its thread.
const YIELD_EVERY: usize = 256;

/// Fills a buffer with cryptographically secure random bytes.
pub(crate) type Random<'a> = &'a (dyn Fn(&mut [u8]) + Send + Sync);

/// Moves one ledger's packs. There is at most one, and it blocks its thread.
pub(crate) struct ValueMover<D: Disk> {
    reader: LedgerReader<D>,
    /// The move that failed last. Its retry uses the same object, and so stores no second copy.
    pending: Mutex<Option<EncryptedPack>>,
}

#[derive(Clone)]
struct EncryptedPack {
    tenant: String,
    number: u32,
    id: ObjectId,
    object: Bytes,
    rows: Vec<Row>,
}

impl<D: Disk> ValueMover<D> {
    pub(crate) fn new(reader: LedgerReader<D>) -> Self {
        Self {
            reader,
            pending: Mutex::new(None),
        }
    }

    /// Returns whether the move of this pack has begun, and failed.
    pub(crate) fn is_pending(&self, pack: &LocalPack) -> bool {
        let is_same = |pending: &EncryptedPack| {
            pending.tenant == pack.tenant && pending.number == pack.number
        };
        self.pending.lock().as_ref().is_some_and(is_same)
    }

    pub(crate) fn local_packs(&self) -> Vec<LocalPack> {
        self.reader.files.values.packs.local()
    }

    pub(crate) fn archived_packs(&self) -> Vec<ArchivedPack> {
        self.reader.files.values.packs.archived()
    }

    /// Makes new values go to a new pack.
    pub(crate) fn close(&self, pack: &LocalPack) -> Result<(), StoreError> {
        let files = &*self.reader.files;
        let mut writer = files.packs.lock();
        Ok(writer.close(&files.values, &files.dirty, &pack.tenant, pack.number)?)
    }

    /// Returns whether both markers have a later pack, so that no restart changes this one's length.
    pub(crate) fn is_final(&self, pack: &LocalPack) -> Result<bool, StoreError> {
        let _no_marker = self.reader.files.repairing.lock();
        let newest = marker::newest_pack_in_both(&self.reader.files.disk, &pack.tenant)?;
        Ok(newest > Some(pack.number))
    }

    /// Looks for the objects that were missing, in case they have been restored.
    pub(crate) async fn recheck_missing(&self) {
        let alarms = self.reader.archive_status().damaged;
        let packs = self.archived_packs().into_iter();
        for pack in packs.filter(|pack| alarms.contains_key(&alarm_key(pack.id))) {
            // A successful download clears the alarm.
            drop(self.reader.download_values(pack.id, 0..1).await);
        }
    }

    /// Checks that the archive is the one that this node has used. An empty mount point or a wrong
    /// prefix must not receive the next pack.
    async fn probe(&self) -> Result<(), StoreError> {
        let packs = self.archived_packs();
        let mut found = Ok(());
        for pack in [packs.last(), packs.first()].into_iter().flatten() {
            found = self.reader.download_values(pack.id, 0..1).await.map(drop);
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

        let is_retry = self.is_pending(pack);
        let pending = self.pending.lock().clone();
        let EncryptedPack {
            id, object, rows, ..
        } = match pending {
            Some(pending) if is_retry => pending,
            _ => self.begin_move(pack, random).await?,
        };

        if !rows.is_empty() {
            let uploaded = self.upload(id, object, is_retry).await;
            if let Err(StoreError::Archive(ArchiveError::Damaged { .. })) = uploaded {
                // The name is taken by other bytes.
                *self.pending.lock() = None;
            }
            uploaded?;
        }

        self.lock_out_earlier_releases(&pack.tenant)?;
        *self.pending.lock() = None;
        let files = &*self.reader.files;
        files.packs.lock().finish_move(&files.values, id, rows)?;
        Ok(id.object())
    }

    /// Encrypts a pack. From here on, the writer notes which of its values are erased.
    async fn begin_move(
        &self,
        pack: &LocalPack,
        random: Random<'_>,
    ) -> Result<EncryptedPack, StoreError> {
        *self.pending.lock() = None;
        let files = &*self.reader.files;
        files.packs.lock().begin_move(&pack.tenant, pack.number);
        let encrypted = self.reader.report_damage(self.encrypt(pack, random).await);
        if let Err(StoreError::Damaged { .. }) = encrypted {
            // What can still be read of it must not be deleted.
            files.values.packs.pin(&pack.tenant, pack.number);
        }

        let (object, rows) = encrypted?;
        let mut id = ObjectId::NONE;
        if !rows.is_empty() {
            random(&mut id.0);
        }

        let encrypted = EncryptedPack {
            tenant: pack.tenant.clone(),
            number: pack.number,
            id,
            object: object.into(),
            rows,
        };
        *self.pending.lock() = Some(encrypted.clone());
        Ok(encrypted)
    }

    /// Encrypts each value of a pack with a new key, and returns the object and its key table.
    async fn encrypt(
        &self,
        pack: &LocalPack,
        random: Random<'_>,
    ) -> Result<(Vec<u8>, Vec<Row>), StoreError> {
        let values = &self.reader.files.values;
        let mut object = Vec::new();
        let mut rows = Vec::new();
        for frames in values
            .frames(&pack.tenant, pack.number)?
            .chunks(YIELD_EVERY)
        {
            for (slot, hash) in frames {
                match values.frame(&pack.tenant, hash, *slot, FramePart::Whole)? {
                    Frame::Local(value) => {
                        let mut key = Zeroizing::new([0; 32]);
                        random(&mut *key);
                        rows.push(Row::seal(&mut object, *slot, hash, &value, key));
                    }
                    Frame::Damaged(file) => {
                        let offset = slot.position().offset;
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
    async fn upload(&self, id: ObjectId, object: Bytes, is_retry: bool) -> Result<(), StoreError> {
        let archived = &self.reader.files.archived;
        let name = id.object();
        let remote = archived.remote()?;
        if !is_retry || archived.download_object(&name, 0..1).await?.is_none() {
            let created = remote.objects.create(&name, object.clone()).await;
            archived.track_availability(remote, created)?;
        }

        let mut start = 0;
        for expected in object.chunks(to_usize(RANGE_BYTES)) {
            let range = start..start + byte_len(expected);
            start = range.end;
            if archived.download_object(&name, range).await?.as_deref() != Some(expected) {
                return Err(self.reader.damaged_object(id, "does not read back").into());
            }
        }

        Ok(archived.track_availability(remote, remote.objects.sync(&name).await)?)
    }

    /// An earlier release would not find the keys, and so would leave erased values readable.
    fn lock_out_earlier_releases(&self, tenant: &str) -> Result<(), StoreError> {
        let disk = &self.reader.files.disk;
        let _no_marker = self.reader.files.repairing.lock();
        disk.create_dir_all(&names::keys_dir(tenant))?;
        disk.sync_dir(names::VALUE_KEYS)?;
        disk.sync_dir("")?;
        marker::upgrade(disk)
    }

    /// Downloads an object and decrypts each of its values. Cancel-safe.
    pub(crate) async fn verify(&self, pack: &ArchivedPack) -> Result<(), StoreError> {
        let table = pack.id.table(&pack.tenant, pack.number);

        // `bytes` holds the part of the object from `start` to `end`.
        let mut start = 0;
        let mut end = 0;
        let mut bytes = Bytes::new();
        let mut verified = Ok(());

        for row in self.reader.files.values.packs.rows(&table)? {
            let range = row.range();
            if range.end > end {
                start = range.start;
                end = range.end.max(range.start + RANGE_BYTES);
                bytes = self.reader.download_values(pack.id, start..end).await?;
            }

            let ciphertext = bytes.get(to_usize(range.start - start)..to_usize(range.end - start));
            // Go on after damage, so that one pass of the verifier replaces all of it.
            let opened = self
                .reader
                .open_row(pack, &row, ciphertext.unwrap_or_default());
            verified = verified.and(opened.map(drop));
        }
        verified
    }
}
