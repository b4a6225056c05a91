//! Reads and writes the files of a backup, each checked against its digest.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Mutex;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use candor_ledger::digest::sha3_256;
use candor_ledger::internal::expiry::ExpiredSet;
use candor_runtime::locked;
use candor_storage::Storage;
use flate2::bufread::MultiGzDecoder;

use super::damage::{Contradiction, DamagedFile, catch_damage};
use super::encoding::{Value, encode_prefixes, encode_values, lines};
use super::expiry::{is_stub, stored_line};
use super::manifest::{EntryFile, File, ValueFile};
use super::published::{DIGESTS, VALUES};

/// The size up to which an archived object is unpacked. A larger one is not referred to.
const UNPACKED_MAX: u64 = 1 << 30;

/// Where a backup is.
#[derive(Debug)]
pub struct Location {
    pub storage: Storage,
    /// The nodes' archive, if the backup refers to its objects in place of copies.
    pub archive: Option<Storage>,
    /// The directory for the state of a full audit, if one was chosen.
    pub scratch: Option<PathBuf>,
    from_versions: Mutex<BTreeMap<String, DamagedFile>>,
    /// Whether this is one branch, so that the others no longer matter.
    pub is_branch: bool,
}

impl Location {
    /// Opens a directory or bucket. If `create` is set, a missing directory is created.
    pub fn open(name: &str, archive: Option<&str>, create: bool) -> anyhow::Result<Self> {
        let archive = archive.map(|archive| Storage::open(archive, false));
        Ok(Self {
            archive: archive.transpose()?,
            storage: Storage::open(name, create)?,
            scratch: None,
            from_versions: Mutex::default(),
            is_branch: false,
        })
    }

    /// Keeps the state of full audits in this directory. By default only that of a large ledger is
    /// on disk, in the system's directory for temporary files.
    #[must_use]
    pub fn with_scratch(self, scratch: Option<PathBuf>) -> Self {
        Self { scratch, ..self }
    }

    /// Opens the branch in a folder, or with `None` the first one.
    pub fn branch(&self, folder: Option<&str>, create: bool) -> anyhow::Result<Self> {
        self.storage.require_present()?;

        let root = self.storage.location();
        let name = match folder {
            Some(folder) => format!("{}/{folder}", root.trim_end_matches('/')),
            None => root.to_owned(),
        };

        let archive = self.archive.as_ref().map(Storage::location);
        Ok(Self {
            scratch: self.scratch.clone(),
            is_branch: true,
            ..Self::open(&name, archive, create)?
        })
    }

    /// Returns the backup's own files.
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// Returns the number of bytes that were read so far, and the number written.
    pub fn traffic(&self) -> (u64, u64) {
        let archive = self.archive.as_ref().map_or(0, Storage::bytes_read);
        let storage = &self.storage;
        (storage.bytes_read() + archive, storage.bytes_written())
    }

    /// Returns the storage that holds a file.
    pub fn storage_for(&self, file: &File) -> anyhow::Result<&Storage> {
        if !file.archived {
            return Ok(&self.storage);
        }
        self.archive.as_ref().context(
            "the backup refers to files in the nodes' archive: name it with `--archive LOCATION`",
        )
    }

    /// Reads a file and verifies its digest. An old version stands in for a damaged file.
    pub async fn load(&self, file: &File) -> anyhow::Result<Bytes> {
        if file.archived {
            return self.load_current(file).await;
        }
        self.read(&file.name, |stored| verified(file, stored)).await
    }

    /// Like [`Location::load`], without old versions.
    pub async fn load_current(&self, file: &File) -> anyhow::Result<Bytes> {
        let storage = self.storage_for(file)?;
        read_current(storage, &file.name, |stored| verified(file, stored)).await
    }

    /// Reads an archived file that differs from its digest, if it has stubs: the nodes rewrite it when
    /// entries expire. Only an audit can verify it.
    pub async fn load_rewritten(&self, file: &File) -> anyhow::Result<Option<Bytes>> {
        if !file.archived {
            return Ok(None);
        }
        let object = self.storage_for(file)?.read(&file.name).await?;
        let contents = object.and_then(|object| unpack(&object));
        Ok(contents.filter(|contents| lines(contents).any(|line| is_stub(&line))))
    }

    /// Reads one of the backup's own files, or else its newest version that `decode` accepts.
    pub async fn read<T>(
        &self,
        name: &str,
        decode: impl Fn(Bytes) -> Option<T>,
    ) -> anyhow::Result<T> {
        let damage = match catch_damage(read_current(&self.storage, name, &decode).await)? {
            Ok(contents) => return Ok(contents),
            Err(damage) => damage,
        };

        // A bucket without versioning need not permit this.
        let Ok(Some(contents)) = self.storage.find_version(name, decode).await else {
            return Err(damage.into());
        };
        locked(&self.from_versions).insert(name.to_owned(), damage);
        Ok(contents)
    }

    /// Lists a folder's files, with those that only a delete marker hides. Returns `None` if the
    /// location has no lists.
    pub async fn list_with_deleted(
        &self,
        folder: &str,
    ) -> anyhow::Result<Option<BTreeSet<String>>> {
        let Some(files) = self.storage.list(folder).await? else {
            return Ok(None);
        };

        let mut names: BTreeSet<_> = files.into_keys().collect();
        let add = |name| {
            names.insert(name);
            true
        };
        // A bucket without versioning need not permit this.
        drop(self.storage.visit_versioned(folder, add).await);
        Ok(Some(names))
    }

    /// Stops counting a file as damaged for having been read from an old version.
    pub fn forget_read_from_version(&self, name: &str) {
        locked(&self.from_versions).remove(name);
    }

    /// Returns the damaged files that were read from old versions since the last call.
    pub fn take_read_from_versions(&self) -> Vec<DamagedFile> {
        let read = std::mem::take(&mut *locked(&self.from_versions));
        read.into_values().collect()
    }

    /// Writes a file of values and that of their digests, unless there are none.
    pub async fn store_values(
        &self,
        run: u64,
        entries: &Range<u64>,
        values: &[Value],
    ) -> anyhow::Result<Option<ValueFile>> {
        if values.is_empty() {
            return Ok(None);
        }
        Ok(Some(ValueFile {
            entries: entries.clone(),
            file: self.store(VALUES, run, encode_values(values)).await?,
            digests: Some(self.store(DIGESTS, run, encode_prefixes(values)).await?),
        }))
    }

    /// Writes a file durably, for the run with this number.
    pub async fn store(&self, folder: &str, run: u64, contents: Vec<u8>) -> anyhow::Result<File> {
        let sha3_256 = digest(&contents);
        let file = File {
            name: format!("{folder}/{run:012}-{}", sha3_256.split_at(32).0),
            sha3_256,
            len: Some(contents.len().try_into()?),
            checked: run,
            archived: false,
        };
        self.storage.write(&file.name, contents.into()).await?;
        Ok(file)
    }
}

async fn read_current<T>(
    storage: &Storage,
    name: &str,
    decode: impl Fn(Bytes) -> Option<T>,
) -> anyhow::Result<T> {
    let stored = storage.read(name).await?;
    let stored = stored.ok_or_else(|| DamagedFile::missing(storage, name))?;
    Ok(decode(stored).ok_or_else(|| DamagedFile::corrupt(storage, name))?)
}

/// Returns the contents of a stored file, if they have its digest.
fn verified(file: &File, stored: Bytes) -> Option<Bytes> {
    let contents = if file.archived {
        unpack(&stored)?
    } else {
        stored
    };
    (digest(&contents) == file.sha3_256).then_some(contents)
}

pub fn digest(contents: &[u8]) -> String {
    hex::encode(sha3_256(contents))
}

/// Decompresses an archived object, or returns `None` if it is invalid or too large.
pub fn unpack(object: &[u8]) -> Option<Bytes> {
    let mut contents = Vec::new();
    let mut decoder = MultiGzDecoder::new(object).take(UNPACKED_MAX);
    decoder.read_to_end(&mut contents).ok()?;
    (decoder.limit() > 0).then(|| contents.into())
}

/// Reads a range of a backup's entries, file by file.
pub struct EntryReader<'a> {
    location: &'a Location,
    files: std::vec::IntoIter<EntryFile>,
    remaining: Range<u64>,
    expired: Option<&'a ExpiredSet>,
}

impl<'a> EntryReader<'a> {
    pub fn new(location: &'a Location, files: &[EntryFile], range: Range<u64>) -> Self {
        let files = files
            .iter()
            .filter(|stored| overlap(&stored.entries, &range));
        Self {
            location,
            files: files.cloned().collect::<Vec<_>>().into_iter(),
            remaining: range,
            expired: None,
        }
    }

    /// Gives stubs for these entries, and accepts the archived files that the nodes have rewritten.
    #[must_use]
    pub fn expiring(mut self, expired: &'a ExpiredSet) -> Self {
        self.expired = Some(expired);
        self
    }

    /// Returns the next entries, or `None` at the end of the range.
    pub async fn next(&mut self) -> anyhow::Result<Option<Vec<Bytes>>> {
        let Range { start, end } = self.remaining;
        if start >= end {
            return Ok(None);
        }

        let next = self.files.find(|next| next.entries.contains(&start));
        let EntryFile { entries, file } = next.ok_or_else(|| {
            Contradiction(format!(
                "the backup has {start} entries, but its manifest lists {end}"
            ))
        })?;

        let contents = self.load(&file).await?;
        let mut lines: Vec<_> = lines(&contents).collect();
        let found = lines.len();
        let listed = entries.end - entries.start;
        ensure!(
            u64::try_from(found)? == listed,
            Contradiction(format!(
                "{} has {found} entries, but its manifest lists {listed}",
                self.location.storage_for(&file)?.describe(&file.name)
            ))
        );

        self.remaining.start = entries.end;
        lines.truncate(usize::try_from(end.min(entries.end) - entries.start)?);
        let mut lines = lines.split_off((start - entries.start).try_into()?);

        if let Some(expired) = self.expired {
            for (seq, line) in (start..).zip(&mut lines) {
                *line = stored_line(expired, seq, std::mem::take(line));
            }
        }
        Ok(Some(lines))
    }

    async fn load(&self, file: &File) -> anyhow::Result<Bytes> {
        let damage = match catch_damage(self.location.load(file).await)? {
            Ok(contents) => return Ok(contents),
            Err(damage) => damage,
        };

        let contents = self.location.load_rewritten(file).await?.ok_or(damage)?;
        ensure!(
            self.expired.is_some(),
            "{} has changed since the last run, as it does when entries expire: run `candor backup \
             create`, which audits it",
            self.location.storage_for(file)?.describe(&file.name)
        );
        Ok(contents)
    }
}

pub fn overlap(a: &Range<u64>, b: &Range<u64>) -> bool {
    a.start < b.end && b.start < a.end
}
