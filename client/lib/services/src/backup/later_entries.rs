//! Reads the entries written after a backup, from a node's data directory, an export or a newer
//! backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::BufRead as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::export::{ENTRIES_FILE, EXPORT_FILE, Export, GENESIS_FILE, parse_hidden};
use candor_ledger::text;
use candor_node::cluster::redo::Redo;
use candor_node::data::store::ENTRIES_PER_FILE;
use candor_node::env::offline::{entry_files, open_entry_file};
use candor_storage::Storage;

use super::encoding::ValueName;
use super::location::{EntryReader, Location};
use super::manifest::Manifest;
use super::published::ManifestState;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// A source of entries that are newer than the backup.
pub(super) struct EntrySource {
    name: String,
    kind: SourceKind,
}

enum SourceKind {
    /// Entry files in order. The first file starts at sequence number `from`.
    Files {
        paths: Vec<PathBuf>,
        from: u64,
        genesis: Option<PathBuf>,
        /// Whether the entries before `from` are in a node's archive.
        is_archived: bool,
    },
    Backup(Box<(Location, Manifest)>),
}

impl EntrySource {
    /// Opens a directory or bucket and detects which kind of source it is. A newer backup may refer
    /// to the same archive as the one that is `restored`.
    pub(super) async fn open(name: &str, restored: &Location) -> anyhow::Result<Self> {
        let folder = Path::new(name);
        let kind = if folder.join(EXPORT_FILE).exists() {
            let description = text::read(&fs::read(folder.join(EXPORT_FILE))?)?;
            SourceKind::Files {
                paths: vec![folder.join(ENTRIES_FILE)],
                from: Export::parse(description.as_bytes())?.from.0,
                genesis: Some(folder.join(GENESIS_FILE)),
                is_archived: false,
            }
        } else if let Ok(mut paths) = entry_files(&folder.join("ledger")) {
            let from = archived_entries(folder)?;
            let first_local = folder.join(format!("ledger/entries/{from:012}.jsonl"));
            paths.retain(|path| *path >= first_local);
            SourceKind::Files {
                paths,
                from,
                genesis: None,
                is_archived: from > 0,
            }
        } else {
            let archive = restored.archive.as_ref().map(Storage::location);
            let location = Location::open(name, archive, false)?;
            let published = ManifestState::find(&location.storage).await?;
            if published.manifest.is_none() && published.damaged.is_empty() {
                bail!("`{name}` is not a node's data directory, an export or a backup");
            }
            let manifest = published.require(&location.storage)?;
            SourceKind::Backup(Box::new((location, manifest)))
        };

        let name = name.to_owned();
        Ok(Self { name, kind })
    }
}

/// Counts the entries that a node has archived.
fn archived_entries(folder: &Path) -> anyhow::Result<u64> {
    let indexes = folder.join("ledger/archived");
    let mut entries = 0;
    if indexes.is_dir() {
        for file in fs::read_dir(indexes)? {
            if file?
                .path()
                .extension()
                .is_some_and(|extension| extension == "index")
            {
                entries += ENTRIES_PER_FILE;
            }
        }
    }
    Ok(entries)
}

/// The entries that the sources add to a backup.
pub(super) struct LaterEntries {
    /// The backup's first entry and the hash of its last entry.
    genesis: Vec<u8>,
    head: ChainHash,
    backup_size: u64,
    /// One past the highest sequence number in any source.
    size: Option<u64>,
    /// The ranges of later sequence numbers whose entries were read.
    seen: Vec<(u64, u64)>,
    to_reapply: BTreeMap<u64, String>,
    pub(super) erased: BTreeSet<ValueName>,
}

/// The read position in one source.
struct ReadPosition {
    seq: u64,
    /// The hash of the previous entry, if known.
    prev: Option<ChainHash>,
}

impl LaterEntries {
    pub(super) fn after(genesis: Vec<u8>, head: ChainHash, backup_size: u64) -> Self {
        Self {
            genesis,
            head,
            backup_size,
            size: None,
            seen: Vec::new(),
            to_reapply: BTreeMap::new(),
            erased: BTreeSet::new(),
        }
    }

    /// Reads a source, which must belong to the same ledger and continue the backup's hash chain.
    pub(super) async fn read(&mut self, source: &EntrySource) -> anyhow::Result<()> {
        let mut cursor = ReadPosition { seq: 0, prev: None };
        let read = async {
            match &source.kind {
                SourceKind::Files {
                    paths,
                    from,
                    genesis,
                    is_archived,
                } => {
                    // Otherwise the hash chain shows that it is the same ledger.
                    ensure!(
                        !is_archived || *from <= self.backup_size,
                        "its entries {} to {} are newer than the backup and archived: unpack them \
                         into a copy of the directory, as docs/operate/archive.md describes",
                        self.backup_size,
                        from - 1
                    );

                    if let Some(receipt) = genesis {
                        let receipt = text::read(&fs::read(receipt)?)?;
                        self.require_genesis(
                            receipt.lines().next().unwrap_or_default().as_bytes(),
                        )?;
                    }

                    cursor.seq = *from;
                    paths
                        .iter()
                        .try_for_each(|path| self.read_file(path, &mut cursor))
                }
                SourceKind::Backup(backup) => {
                    let (location, Manifest { entries, size, .. }) = &**backup;
                    // The genesis entry identifies the ledger. Other entries of the restored backup
                    // need no reading.
                    for range in [0..1, self.backup_size.min(*size)..*size] {
                        cursor.seq = range.start;
                        let mut reader = EntryReader::new(location, entries, range);
                        while let Some(lines) = reader.next().await? {
                            for line in lines {
                                self.push_entry(&line, &mut cursor)?;
                            }
                        }
                    }
                    Ok(())
                }
            }
        };

        read.await
            .with_context(|| format!("cannot use `{}`", source.name))?;
        self.size = self.size.max(Some(cursor.seq));
        Ok(())
    }

    /// Adds entries of a later generation, from the sequence number `seq` on.
    pub(super) fn push_audited(&mut self, seq: u64, lines: &[Bytes]) -> anyhow::Result<()> {
        let mut cursor = ReadPosition { seq, prev: None };
        for line in lines {
            self.push_entry(line, &mut cursor)?;
        }
        self.size = self.size.max(Some(cursor.seq));
        Ok(())
    }

    fn read_file(&mut self, path: &Path, cursor: &mut ReadPosition) -> anyhow::Result<()> {
        let mut file = open_entry_file(path)?;
        let mut line = Vec::new();
        while file.read_until(b'\n', &mut line)? > 0 {
            let trimmed = line
                .strip_prefix(UTF8_BOM)
                .unwrap_or(&line)
                .trim_ascii_end();
            // A node that crashed may have left its last entry partially written.
            let is_torn = !line.ends_with(b"\n") && Entry::parse(trimmed).is_err();
            if !is_torn && !trimmed.is_empty() {
                self.push_entry(trimmed, cursor)?;
            }
            line.clear();
        }
        Ok(())
    }

    fn push_entry(&mut self, line: &[u8], cursor: &mut ReadPosition) -> anyhow::Result<()> {
        let seq = cursor.seq;
        cursor.seq += 1;
        if seq == 0 {
            return self.require_genesis(line);
        }
        if seq < self.backup_size || parse_hidden(line).is_some() {
            cursor.prev = None;
            return Ok(());
        }

        let entry = Entry::parse(line).with_context(|| format!("entry {seq} is corrupt"))?;
        let previous = if seq == self.backup_size {
            Some(self.head)
        } else {
            cursor.prev
        };
        cursor.prev = Some(ChainHash::of(line));
        ensure!(
            entry.seq.0 == seq && previous.is_none_or(|hash| hash == entry.prev),
            "entry {seq} does not continue the hash chain: the source is corrupt or has a \
                 different history"
        );

        match self.seen.last_mut() {
            Some((_, end)) if *end == seq => *end += 1,
            _ => self.seen.push((seq, seq + 1)),
        }

        if Redo::repeats(&entry) {
            self.to_reapply
                .insert(seq, String::from_utf8(line.to_vec())?);
        }
        if let Body::Erase(erase) = entry.body {
            self.erased.insert((entry.tenant, erase.digest));
        }
        Ok(())
    }

    fn require_genesis(&self, line: &[u8]) -> anyhow::Result<()> {
        ensure!(
            line == self.genesis,
            "it belongs to a different ledger than the backup"
        );
        Ok(())
    }

    /// Counts the later entries that no source contains: an export may start later or hide other
    /// tenants' entries.
    pub(super) fn unseen(&self) -> u64 {
        let mut ranges = self.seen.clone();
        ranges.sort_unstable();

        let mut next = self.backup_size;
        let mut unseen = 0;
        for (start, end) in ranges {
            unseen += start.saturating_sub(next);
            next = next.max(end);
        }
        unseen + self.size.unwrap_or(0).saturating_sub(next)
    }

    pub(super) fn redo(&self) -> Redo {
        Redo {
            backup_size: self.backup_size,
            later_size: self.size,
            entries: self.to_reapply.values().cloned().collect(),
        }
    }
}
