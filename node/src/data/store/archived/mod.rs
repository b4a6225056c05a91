//! The archive tier: complete entry files that have moved to a directory or a bucket.
//!
//! ```text
//! <archive>/<first seq>-<root>.jsonl.gz      the entry file, compressed      (object.rs)
//! ledger/archived/<first seq>-<root>.index   how to find and check its parts (index.rs)
//! ```
//!
//! `<root>` is the start of the tree's root at the end of the file. So all nodes of a cluster share
//! one object, and a different history never collides with it.
//!
//! The tree stays on the node, so no proof depends on the archive, and every fetched entry is checked
//! against its local leaf. Values move separately, and stay erasable (`value_mover.rs`).
//!
//! No ordinary read waits for the archive. If it needs a block that is not in memory, it fails with
//! [`ArchiveError::NotLoaded`]; a caller that can wait uses `LedgerReader::fetching`.
//! The entries that apply and the sealer read are also in the index, and never need the archive.

pub(super) mod index;
pub(super) mod object;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use candor_ledger::time::Micros;
use parking_lot::{Mutex, RwLock};

use self::index::ArchiveIndex;
pub(crate) use self::index::ArchivedOutput;
use super::lengths::{byte_len, to_u64};
use super::{ArchiveError, StoreError, names};
use crate::data::cache::Cache;
use crate::env::{Disk, MODE_PUBLIC, Objects};

/// The number of indexes held in memory, of about 15 kB each.
const INDEXES_MAX: usize = 256;
/// The maximum number of concurrent downloads for readers.
pub(super) const DOWNLOADS_MAX: usize = 16;

/// Replaces the first entry file once it is archived. An auditor of an earlier release takes this
/// for an entry of a newer version, and says so before it reports the archived entries as missing.
const NOTICE: &[u8] = b"{\"archived\":\"see ../archived\",\"v\":2}\n";

/// What a node has archived, and the health of its archive.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArchiveStatus {
    pub(crate) location: Option<String>,
    pub(crate) entries: u64,
    pub(crate) objects: u64,
    /// The size of the objects whose index has been read since startup.
    pub(crate) bytes: u64,
    pub(crate) index_bytes: u64,
    pub(crate) last_time: Option<Micros>,
    pub(crate) locked: Option<bool>,
    /// The error of the last request, or else of the last attempt to move a file.
    pub(crate) unavailable: Option<String>,
    /// Whether the last request failed.
    pub(crate) is_unreachable: bool,
    /// The errors of the damaged objects, by their first entry.
    pub(crate) damaged: BTreeMap<u64, String>,
    /// The bytes downloaded since startup.
    pub(crate) fetched_bytes: u64,
}

/// The archived files of one ledger. They are always its first ones.
pub(super) struct ArchiveTier {
    pub(super) per_file: u64,
    /// The number of archived entries. It grows before the local files are deleted.
    pub(super) size: AtomicU64,
    pub(super) files: RwLock<Vec<ArchivedFile>>,
    pub(super) indexes: Mutex<Cache<u64, Arc<ArchiveIndex>>>,
    pub(super) remote: OnceLock<Remote>,
    pub(super) moves_values: AtomicBool,
    pub(super) health: Mutex<ArchiveHealth>,
}

pub(super) struct ArchivedFile {
    /// The name of the object and of the index, without their extensions.
    pub(super) stem: String,
    pub(super) index_bytes: u64,
    /// Known once the index has been read.
    pub(super) summary: Option<ObjectSummary>,
}

#[derive(Clone, Copy)]
pub(super) struct ObjectSummary {
    len: u64,
    /// The time of the object's last entry.
    last_time: Micros,
}

/// The connection to the archive.
pub(super) struct Remote {
    pub(super) objects: Arc<dyn Objects>,
    /// The entries of recently fetched blocks, by their first entry.
    pub(super) blocks: Mutex<Cache<u64, Arc<Vec<Vec<u8>>>>>,
    /// Readers of neighbouring blocks take the same lock, so they share one download.
    pub(super) downloads: [futures::lock::Mutex<()>; DOWNLOADS_MAX],
}

#[derive(Default)]
pub(super) struct ArchiveHealth {
    pub(super) locked: Option<bool>,
    pub(super) unavailable: Option<String>,
    /// Unlike `unavailable`, a successful read does not clear it.
    pub(super) move_failure: Option<String>,
    pub(super) damaged: BTreeMap<u64, String>,
    pub(super) fetched_bytes: u64,
}

impl ArchiveTier {
    /// Lists the archived files of a ledger that is durable up to `size`. A file whose index is
    /// missing counts as local, so the startup checks report it.
    pub(super) fn list<D: Disk>(disk: &D, per_file: u64, size: u64) -> Result<Self, StoreError> {
        let mut files = Vec::new();
        if disk.stat(names::ARCHIVED)?.is_some() {
            for entry in disk.list(names::ARCHIVED)? {
                let first = to_u64(files.len()) * per_file;
                if let Some(stem) = entry.name.strip_suffix(names::INDEX_EXTENSION)
                    && entry.name != names::AUDITOR_NOTICE
                    && stem.starts_with(&format!("{first:012}-"))
                    && first + per_file < size
                {
                    files.push(ArchivedFile {
                        stem: stem.to_owned(),
                        index_bytes: entry.len,
                        summary: None,
                    });
                }
            }
        }

        Ok(Self {
            per_file,
            size: AtomicU64::new(to_u64(files.len()) * per_file),
            files: RwLock::new(files),
            indexes: Mutex::new(Cache::new(INDEXES_MAX)),
            remote: OnceLock::new(),
            moves_values: AtomicBool::new(false),
            health: Mutex::default(),
        })
    }

    /// Returns the number of archived entries.
    pub(super) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    pub(super) fn holds(&self, seq: u64) -> bool {
        seq < self.size()
    }

    /// Prepares the deletion of local files that a crash interrupted. The previous process may have
    /// died before an index was durable.
    ///
    /// Also removes the indexes of an interrupted install, which would otherwise take effect once
    /// the ledger has grown past their files.
    pub(super) fn recover<D: Disk>(&self, disk: &D) -> Result<(), StoreError> {
        if disk.stat(names::ARCHIVED)?.is_none() {
            return Ok(());
        }

        for entry in disk.list(names::ARCHIVED)? {
            let stem = entry.name.strip_suffix(names::INDEX_EXTENSION);
            let first = stem.and_then(|stem| stem.split_once('-')?.0.parse().ok());
            if first.is_some_and(|first| !self.holds(first)) && entry.name != names::AUDITOR_NOTICE
            {
                disk.remove_file(&format!("{}/{}", names::ARCHIVED, entry.name))?;
            }
        }

        disk.sync_dir(names::ARCHIVED)?;
        if self.size() > 0 {
            write_notice(disk)?;
        }
        Ok(())
    }

    /// Returns the name, without an extension, of the archived file that starts at `first`.
    pub(super) fn stem(&self, first: u64) -> String {
        let files = self.files.read();
        let file = files.get(self.number(first));
        file.expect("invariant: the file is archived").stem.clone()
    }

    /// Names the object of an archived file in a sentence.
    pub(super) fn describe(&self, first: u64) -> String {
        let path = self.object_path(&self.stem(first));
        format!("the archived object `{path}`")
    }

    fn object_path(&self, stem: &str) -> String {
        let remote = self.remote.get();
        let location = remote.map_or("", |remote| remote.objects.location());
        format!("{}/{}", location.trim_end_matches('/'), names::object(stem))
    }

    /// Returns the position in `files` of the file that starts at `first`.
    pub(super) fn number(&self, first: u64) -> usize {
        usize::try_from(first / self.per_file).unwrap_or(usize::MAX)
    }

    /// Returns the index of an archived file.
    pub(super) fn index<D: Disk>(
        &self,
        disk: &D,
        first: u64,
    ) -> Result<Arc<ArchiveIndex>, StoreError> {
        let cached = self.indexes.lock().get(&first);
        if let Some(index) = cached {
            return Ok(index);
        }

        let (index, _) = self.read_index(disk, first)?;
        let index = Arc::new(index);
        self.indexes.lock().insert(first, Arc::clone(&index), 1);
        Ok(index)
    }

    /// Reads an index from the disk, and returns it with the outputs that it lists.
    pub(super) fn read_index<D: Disk>(
        &self,
        disk: &D,
        first: u64,
    ) -> Result<(ArchiveIndex, Vec<ArchivedOutput>), StoreError> {
        let path = names::index(&self.stem(first));
        let bytes = disk.read(&path)?.unwrap_or_default();
        let (index, outputs) = index::decode(&path, first, &bytes)?;

        if let Some(file) = self.files.write().get_mut(self.number(first)) {
            file.summary = Some(ObjectSummary {
                len: index.object_len(),
                last_time: index.last_time,
            });
            file.index_bytes = byte_len(&bytes);
        }
        Ok((index, outputs))
    }

    pub(super) fn remote(&self) -> Result<&Remote, ArchiveError> {
        let remote = self.remote.get();
        remote.ok_or_else(|| ArchiveError::NotConfigured(self.size()))
    }

    /// Records whether the archive responded.
    pub(super) fn track_availability<T>(
        &self,
        remote: &Remote,
        result: std::io::Result<T>,
    ) -> Result<T, ArchiveError> {
        let result = result.map_err(|error| ArchiveError::Unavailable {
            location: remote.objects.location().to_owned(),
            problem: error.to_string(),
        });
        self.health.lock().unavailable = result.as_ref().err().map(ToString::to_string);
        result
    }

    /// Reads a range of an object; `None` if there is no such object.
    pub(super) async fn download(
        &self,
        stem: &str,
        range: std::ops::Range<u64>,
    ) -> Result<Option<bytes::Bytes>, ArchiveError> {
        self.download_object(&names::object(stem), range).await
    }

    /// Like [`ArchiveTier::download`], with the object's complete name.
    pub(super) async fn download_object(
        &self,
        name: &str,
        range: std::ops::Range<u64>,
    ) -> Result<Option<bytes::Bytes>, ArchiveError> {
        let remote = self.remote()?;
        let read = remote.objects.read(name, range).await;
        let bytes = self.track_availability(remote, read)?;
        self.health.lock().fetched_bytes += bytes.as_deref().map_or(0, byte_len);
        Ok(bytes)
    }

    /// Records that an object is damaged, and returns the error that names it.
    pub(super) fn report_damaged(
        &self,
        stem: &str,
        first: u64,
        problem: impl Into<String>,
    ) -> ArchiveError {
        let error = ArchiveError::Damaged {
            object: self.object_path(stem),
            first,
            last: first + self.per_file - 1,
            problem: problem.into(),
        };
        self.raise_alarm(first, &error);
        error
    }

    /// Raises the alarm for a damaged object.
    pub(super) fn raise_alarm(&self, key: u64, error: &ArchiveError) {
        let damaged = &mut self.health.lock().damaged;
        if damaged.insert(key, error.to_string()).is_none() {
            tracing::error!(problem = %error, "the archive is damaged");
        }
    }

    pub(super) fn status(&self) -> ArchiveStatus {
        let files = self.files.read();
        let health = self.health.lock();

        let remote = self.remote();
        let unavailable = match &remote {
            Err(not_configured) if !files.is_empty() => Some(not_configured.to_string()),
            _ => health.unavailable.clone(),
        };
        let is_unreachable = unavailable.is_some();
        let summaries = files.iter().filter_map(|file| file.summary);

        ArchiveStatus {
            location: remote
                .ok()
                .map(|remote| remote.objects.location().to_owned()),
            entries: to_u64(files.len()) * self.per_file,
            objects: to_u64(files.len()),
            bytes: summaries.map(|summary| summary.len).sum(),
            index_bytes: files.iter().map(|file| file.index_bytes).sum(),
            last_time: files.last().and_then(|file| Some(file.summary?.last_time)),
            locked: health.locked,
            unavailable: unavailable.or_else(|| health.move_failure.clone()),
            is_unreachable,
            damaged: health.damaged.clone(),
            fetched_bytes: health.fetched_bytes,
        }
    }
}

/// Replaces the first entry file with [`NOTICE`], unless that is done. Its index takes the place of
/// [`names::AUDITOR_NOTICE`], which the auditor of 4111a6b could mistake for that index.
pub(super) fn write_notice<D: Disk>(disk: &D) -> Result<(), StoreError> {
    let path = names::lines(0);
    if disk.stat(&path)?.map(|stat| stat.len) != Some(byte_len(NOTICE)) {
        disk.write_durable(&path, NOTICE, MODE_PUBLIC)?;
    }

    let empty = format!("{}/{}", names::ARCHIVED, names::AUDITOR_NOTICE);
    if disk.stat(&empty)?.is_some() {
        disk.remove_file(&empty)?;
        disk.sync_dir(names::ARCHIVED)?;
    }
    Ok(())
}
