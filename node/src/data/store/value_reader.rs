//! Reads values, from their packs or from the archive.

use bytes::Bytes;
use candor_ledger::digest::sha3_256;
use futures::StreamExt as _;

use super::archived::DOWNLOADS_MAX;
use super::values::{ArchivedPack, ObjectId, Row, StoredValue};
use super::{ArchiveError, LedgerReader, StoreError};
use crate::env::Disk;

impl<D: Disk> LedgerReader<D> {
    /// Reads a value by its SHA3-256; `None` if it is not stored.
    ///
    /// # Errors
    /// [`StoreError::ValueDamaged`] if it no longer matches its hash. The value is then missing
    /// until it is stored again. [`StoreError::Archive`] if it has moved to the archive.
    pub fn value(&self, tenant: &str, hash: &[u8; 32]) -> Result<Option<Vec<u8>>, StoreError> {
        match self.report_damage(self.files.values.read(tenant, hash))? {
            None => Ok(None),
            Some(StoredValue::Local(value)) => Ok(Some(value)),
            Some(StoredValue::Archived(..)) => {
                Err(self.unavailable_error("this read cannot wait for it"))
            }
        }
    }

    /// Like [`LedgerReader::value`], but waits for the archive. Cancel-safe.
    pub(crate) async fn fetch_value(
        &self,
        tenant: &str,
        hash: &[u8; 32],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let (pack, row) = match self.report_damage(self.files.values.read(tenant, hash))? {
            None => return Ok(None),
            Some(StoredValue::Local(value)) => return Ok(Some(value)),
            Some(StoredValue::Archived(pack, row)) => (pack, row),
        };

        // Boxed, so that the callers' futures stay small.
        let ciphertext = Box::pin(self.download_values(pack.id, row.range())).await?;
        let value = self.open_row(&pack, &row, &ciphertext)?;

        // A row holds only the start of the hash, and an erasure may have overtaken the download.
        let is_wanted = sha3_256(&value) == *hash && !self.files.values.is_erased(tenant, hash);
        Ok(is_wanted.then_some(value))
    }

    /// Reads a value to serve to an authorized caller. Recently served values come from memory.
    ///
    /// # Errors
    /// As [`LedgerReader::value`].
    pub(crate) fn served_value(
        &self,
        tenant: &str,
        hash: &[u8; 32],
    ) -> Result<Option<Bytes>, StoreError> {
        let read = || self.value(tenant, hash);
        self.files.values.serve(tenant, hash, read)
    }

    /// Like [`LedgerReader::served_value`], but waits for the archive. Cancel-safe.
    pub(crate) async fn fetch_served_value(
        &self,
        tenant: &str,
        hash: &[u8; 32],
    ) -> Result<Option<Bytes>, StoreError> {
        match self.served_value(tenant, hash) {
            Err(StoreError::Archive(_)) => {}
            local => return local,
        }

        let fetched = Box::pin(self.fetch_value(tenant, hash)).await;
        self.files.values.serve(tenant, hash, || fetched)
    }

    /// Reads as many of the named values as fit in `bytes_max`, and at least one. A missing, damaged
    /// or archived value is `None`, and the caller must fetch it elsewhere.
    pub fn values<'a>(
        &self,
        names: impl Iterator<Item = (&'a str, [u8; 32])>,
        bytes_max: usize,
    ) -> Vec<Option<Vec<u8>>> {
        let mut page = ValuePage::new(bytes_max);
        for (tenant, hash) in names {
            if !page.add(self.value(tenant, &hash).unwrap_or_default()) {
                break;
            }
        }
        page.values
    }

    /// Like [`LedgerReader::values`], but waits for the archive. Cancel-safe.
    ///
    /// # Errors
    /// If the archive does not deliver a value, which the caller must not take for a lost one.
    pub(crate) async fn fetch_values(
        &self,
        names: Vec<(String, [u8; 32])>,
        bytes_max: usize,
    ) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let fetch = |(tenant, hash): (String, [u8; 32])| async move {
            self.fetch_value(&tenant, &hash).await
        };
        let mut values = futures::stream::iter(names)
            .map(fetch)
            .buffered(DOWNLOADS_MAX);

        let mut page = ValuePage::new(bytes_max);
        while let Some(value) = values.next().await {
            if !page.add(none_if_damaged(value)?) {
                break;
            }
        }
        Ok(page.values)
    }

    /// Returns whether a value is stored, locally or in the archive, without reading it.
    pub fn has_value(&self, tenant: &str, hash: &[u8; 32]) -> bool {
        self.files.values.has(tenant, hash)
    }

    /// Reads a range of an archived pack's object, and raises or clears its alarm.
    pub(super) async fn download_values(
        &self,
        id: ObjectId,
        range: std::ops::Range<u64>,
    ) -> Result<Bytes, StoreError> {
        let archived = &self.files.archived;
        if self.archive_location().is_none() {
            return Err(
                self.unavailable_error("values are archived, but `archive.location` is not set")
            );
        }

        if let Some(bytes) = archived.download_object(&id.object(), range).await? {
            archived.health.lock().damaged.remove(&alarm_key(id));
            return Ok(bytes);
        }

        let error = self.damaged_object(id, "is missing");
        archived.raise_alarm(alarm_key(id), &error);
        Err(error.into())
    }

    /// Decrypts an archived value. If the object was changed, the value counts as damaged on this
    /// node, and the verifier fetches it from a peer, which has an object of its own.
    pub(super) fn open_row(
        &self,
        pack: &ArchivedPack,
        row: &Row,
        ciphertext: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        let value = row.open(ciphertext).ok_or_else(|| {
            let slot = row.slot(pack.number);
            self.files.values.set_damaged(&pack.tenant, slot);
            let object = pack.id.object();
            let offset = row.range().start;
            StoreError::damaged(object, offset, "an encrypted value", "other bytes")
        });
        self.report_damage(value)
    }

    pub(super) fn damaged_object(&self, id: ObjectId, problem: &str) -> ArchiveError {
        let location = self.archive_location().unwrap_or_default();
        ArchiveError::Damaged {
            object: format!("{}/{}", location.trim_end_matches('/'), id.object()),
            // The object holds values, so it has no range of entries.
            first: 0,
            last: 0,
            problem: problem.to_owned(),
        }
    }

    fn unavailable_error(&self, problem: &str) -> StoreError {
        StoreError::Archive(ArchiveError::Unavailable {
            location: self.archive_location().unwrap_or_default().to_owned(),
            problem: problem.to_owned(),
        })
    }
}

/// Turns a failure of this node's own files into `None`. A failure of the archive stays an error.
pub(crate) fn none_if_damaged<T>(
    read: Result<Option<T>, StoreError>,
) -> Result<Option<T>, StoreError> {
    match read {
        Err(error @ StoreError::Archive(_)) => Err(error),
        other => Ok(other.unwrap_or_default()),
    }
}

/// Returns an object's key among the archive's alarms. It is above every entry file's.
pub(super) fn alarm_key(id: ObjectId) -> u64 {
    u64::from_le_bytes(id.0.first_chunk().copied().unwrap_or_default()) | 1 << 63
}

/// The values of one response.
struct ValuePage {
    values: Vec<Option<Vec<u8>>>,
    bytes: usize,
    bytes_max: usize,
}

impl ValuePage {
    fn new(bytes_max: usize) -> Self {
        Self {
            values: Vec::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Adds a value; `false` if it does not fit. The first always does.
    fn add(&mut self, value: Option<Vec<u8>>) -> bool {
        let len = value.as_ref().map_or(0, Vec::len);
        self.bytes = self.bytes.saturating_add(len);
        let fits = self.values.is_empty() || self.bytes <= self.bytes_max;
        if fits {
            self.values.push(value);
        }
        fits
    }
}
