//! Reads of entries that may be archived, and the status of the storage tiers.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::Seq;
use candor_proto::AlarmCode;
use candor_proto::cluster_v1::{ArchiveStatus, StorageStatus};

use super::call::Call;
use super::health::Alarm;
use super::{Api, convert};
use crate::data::store::{ArchiveError, StoreError};
use crate::env::Env;
use crate::error::ApiError;

/// The time before its deadline at which a paged read of archived entries ends its page.
const PAGE_MARGIN: Duration = Duration::from_secs(1);
/// The longest wait for an archive that is known to be unreachable.
const OUTAGE_WAIT: Duration = Duration::from_secs(1);

impl<E: Env> Api<E> {
    /// Reads one entry, from the archive if necessary.
    pub(super) async fn read_entry(&self, call: &Call, seq: Seq) -> Result<Bytes, ApiError> {
        let reader = &self.ledger.reader;
        let read = self.read_until(call, || reader.entry(seq));
        Ok(read.await?.into())
    }

    /// Returns the declaration under which an entry has expired. Its line may still be readable, but
    /// no longer by its tenant.
    pub(super) fn expiry_of(&self, seq: Seq) -> Option<Seq> {
        self.ledger.reader.expired().expiry_of(seq)
    }

    /// Reads the first entries of a range, from the archive if necessary.
    pub(super) async fn read_entries(
        &self,
        call: &Call,
        range: Range<Seq>,
        bytes_max: u64,
    ) -> Result<Vec<Vec<u8>>, ApiError> {
        let read = || self.ledger.reader.entries(range.clone(), bytes_max);
        self.read_until(call, read).await
    }

    /// Returns whether a page should end before this entry. Scattered archived entries take one
    /// download each, so a full page of them might never meet the deadline.
    pub(super) fn is_too_late_for(&self, call: &Call, seq: Seq) -> bool {
        self.ledger.reader.archived_size().covers(seq)
            && self.cluster.env.monotonic() + PAGE_MARGIN >= call.deadline
    }

    /// Runs `read`. If it needs the archive, waits for the download until the deadline.
    async fn read_until<T>(
        &self,
        call: &Call,
        read: impl Fn() -> Result<T, StoreError>,
    ) -> Result<T, ApiError> {
        let reader = &self.ledger.reader;
        match read() {
            Err(StoreError::Archive(_)) => {}
            local => return Ok(local?),
        }

        Ok(self.fetch_in_time(call, reader.fetching(read)).await?)
    }

    /// Awaits a read that may need the archive, until the deadline. The caller then learns that the
    /// archive is slow, and not only that its call timed out.
    pub(super) async fn fetch_in_time<T>(
        &self,
        call: &Call,
        fetch: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let mut fetch = std::pin::pin!(fetch);
        let soon = self.cluster.env.monotonic() + OUTAGE_WAIT;
        if let Ok(fetched) = tokio::time::timeout_at(soon.min(call.deadline), &mut fetch).await {
            return fetched;
        }
        if self.ledger.reader.archive_status().is_unreachable {
            return Err(self.archive_timeout());
        }

        let fetched = tokio::time::timeout_at(call.deadline, fetch).await;
        fetched.map_err(|_| self.archive_timeout())?
    }

    pub(super) fn archive_timeout(&self) -> StoreError {
        let location = self.ledger.reader.archive_location().unwrap_or_default();
        StoreError::Archive(ArchiveError::Unavailable {
            location: location.to_owned(),
            problem: "no response in time".to_owned(),
        })
    }

    pub(super) fn storage_status(&self) -> StorageStatus {
        let reader = &self.ledger.reader;
        let status = reader.archive_status();
        let [local_entry_bytes, tree_bytes, value_bytes] = reader.local_bytes();
        let is_used = status.location.is_some() || status.entries > 0;
        StorageStatus {
            local_entries: reader.size().0.saturating_sub(status.entries),
            local_entry_bytes,
            tree_bytes,
            value_bytes,
            archive: is_used.then(|| ArchiveStatus {
                location: status.location.unwrap_or_default(),
                after_s: self.archive_after_s,
                entries: status.entries,
                objects: status.objects,
                bytes: status.bytes,
                index_bytes: status.index_bytes,
                last_time: status.last_time.map(convert::timestamp),
                locked: status.locked,
                unavailable: status.unavailable.unwrap_or_default(),
                damaged: status.damaged.into_values().take(DAMAGED_MAX).collect(),
            }),
        }
    }

    /// Returns the archive's alarms. None of them makes the node unready.
    pub(super) fn archive_alarms(&self) -> Vec<Alarm> {
        let status = self.ledger.reader.archive_status();
        let mut alarms = Vec::new();
        if let Some(message) = status.unavailable {
            alarms.push(Alarm::new(AlarmCode::ArchiveUnavailable, message));
        }

        let omitted = status.damaged.len().saturating_sub(ALARMS_MAX);
        for message in status.damaged.into_values().take(ALARMS_MAX) {
            alarms.push(Alarm::new(AlarmCode::ArchiveDamaged, message));
        }
        if omitted > 0 {
            let message = format!("{omitted} more archived objects are damaged");
            alarms.push(Alarm::new(AlarmCode::ArchiveDamaged, message));
        }
        alarms
    }
}

/// The number of damaged objects that a status lists, and that get an alarm of their own.
const DAMAGED_MAX: usize = 1_000;
const ALARMS_MAX: usize = 8;
