//! Reads what was written after a backup: from its own tail, a node's data directory, an export, a
//! feed's file or a newer backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::Entry;
use candor_ledger::export::{
    CHECKPOINT_FILE, ENTRIES_FILE, EXPORT_FILE, Export, GENESIS_FILE, parse_hidden,
};
use candor_ledger::internal::expiry::{ExpiredSet, ExpiryRecord, Stub};
use candor_ledger::internal::without_bom;
use candor_ledger::note::NOTE_LEN_MAX;
use candor_ledger::text;
use candor_node::cluster::redo::Redo;
use candor_node::data::store::ENTRIES_PER_FILE;
use candor_node::env::offline::{entry_files, open_entry_file};
use candor_storage::Storage;
use serde::Deserialize;

use super::checkpoints::{CheckpointReader, ParsedCheckpoint};
use super::damage::catch_damage;
use super::encoding::ValueName;
use super::expiry::parse_entry;
use super::location::{EntryReader, Location};
use super::manifest::Manifest;
use super::node_copy::NodeCopy;
use super::published::{ManifestState, TAIL};
use super::surviving::Surviving;
use super::tail;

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
    Feed(PathBuf),
    /// A saved checkpoint, which can prove the last entries of another source.
    Checkpoint(ParsedCheckpoint),
}

/// The keys that tell the lines of a feed apart.
#[derive(Deserialize)]
struct FeedLine {
    seq: Option<u64>,
    checkpoint: Option<String>,
    stub: Option<String>,
}

impl EntrySource {
    /// Opens a directory or bucket and detects which kind of source it is. A newer backup may refer
    /// to the same archive as the one that is `restored`.
    pub(super) async fn open(name: &str, restored: &Location) -> anyhow::Result<Self> {
        let folder = Path::new(name);
        let kind = if folder.is_file() {
            let feed = || SourceKind::Feed(folder.to_owned());
            read_checkpoint(folder).map_or_else(feed, SourceKind::Checkpoint)
        } else if folder.join("cosigned").is_dir() {
            let checkpoint = read_checkpoint(&folder.join("checkpoint"));
            let no_checkpoint = || format!("the watcher's directory `{name}` has no checkpoint");
            SourceKind::Checkpoint(checkpoint.with_context(no_checkpoint)?)
        } else if folder.join(EXPORT_FILE).exists() {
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
                bail!("`{name}` is not a node's data directory, an export, a feed or a backup");
            }
            let manifest = published.require(&location.storage)?;
            SourceKind::Backup(Box::new((location, manifest)))
        };

        let name = name.to_owned();
        Ok(Self { name, kind })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Says that [`Self::node`] has failed.
    pub(super) fn describe_unused(&self, error: &anyhow::Error) -> String {
        let name = &self.name;
        format!("the checkpoints and contents in `{name}` are not used: {error:#}")
    }

    /// Returns the source as a backup, if it is one.
    pub(super) fn backup(&self) -> Option<&(Location, Manifest)> {
        match &self.kind {
            SourceKind::Backup(backup) => Some(backup),
            _ => None,
        }
    }

    /// Opens the source as a node's store, if it is one.
    pub(super) fn node(&self) -> anyhow::Result<Option<NodeCopy>> {
        let folder = Path::new(&self.name);
        if !folder.join("ledger/entries").is_dir() {
            return Ok(None);
        }
        NodeCopy::open(folder).map(Some)
    }
}

fn read_checkpoint(path: &Path) -> Option<ParsedCheckpoint> {
    let mut bytes = Vec::new();
    let mut start = File::open(path).ok()?.take(NOTE_LEN_MAX.try_into().ok()?);
    start.read_to_end(&mut bytes).ok()?;
    ParsedCheckpoint::parse(text::read(&bytes).ok()?.into()).ok()
}

/// Counts the entries that a node has archived.
fn archived_entries(folder: &Path) -> anyhow::Result<u64> {
    let indexes = folder.join("ledger/archived");
    let mut entries = 0;
    if indexes.is_dir() {
        for file in fs::read_dir(indexes)? {
            // An empty one is a notice for earlier auditors.
            let file = file?;
            let path = file.path();
            let is_index = path
                .extension()
                .is_some_and(|extension| extension == "index");
            if is_index && file.metadata()?.len() > 0 {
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
    /// The erasures of which only a stub is left. Without their subjects, they cannot be repeated.
    expired_erasures: BTreeMap<u64, ValueName>,
    /// The positions of the records that read as removals.
    removals: BTreeSet<u64>,
    pub(super) surviving: Surviving,
}

/// The read position in one source.
struct ReadPosition {
    seq: u64,
    /// The hash of the previous entry, if known.
    prev: Option<ChainHash>,
}

impl LaterEntries {
    pub(super) fn after(
        genesis: Vec<u8>,
        head: ChainHash,
        backup_size: u64,
        scratch: &Path,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            genesis,
            head,
            backup_size,
            size: None,
            seen: Vec::new(),
            to_reapply: BTreeMap::new(),
            expired_erasures: BTreeMap::new(),
            removals: BTreeSet::new(),
            surviving: Surviving::after(backup_size, head, scratch)?,
        })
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
                        !is_archived || *from <= self.surviving.size(),
                        "its entries {} to {} are newer than the backup and archived: unpack them \
                         into a copy of the directory, as docs/operate/archive.md describes",
                        self.surviving.size(),
                        from - 1
                    );

                    if let Some(receipt) = genesis {
                        let receipt = text::read(&fs::read(receipt)?)?;
                        self.require_genesis(
                            receipt.lines().next().unwrap_or_default().as_bytes(),
                        )?;
                    }

                    let export = Path::new(&source.name).join(CHECKPOINT_FILE);
                    if let Some(checkpoint) = read_checkpoint(&export) {
                        self.surviving.offer_checkpoint(&checkpoint)?;
                    }

                    cursor.seq = *from;
                    paths
                        .iter()
                        .try_for_each(|path| self.read_file(path, &mut cursor))
                }
                SourceKind::Backup(backup) => {
                    let (location, manifest) = &**backup;
                    let Manifest { entries, size, .. } = manifest;
                    let unknown = ExpiredSet::default();
                    // The genesis entry identifies the ledger. Other entries of the restored backup
                    // need no reading.
                    for range in [0..1, self.backup_size.min(*size)..*size] {
                        cursor.seq = range.start;
                        let mut reader =
                            EntryReader::new(location, entries, range).expiring(&unknown);
                        while let Some(lines) = reader.next().await? {
                            for line in lines {
                                self.push_entry(&line, &mut cursor)?;
                            }
                        }
                    }

                    let mut reader = CheckpointReader::after(location, manifest, self.backup_size);
                    while let Some(checkpoint) = reader.next_upto(*size).await? {
                        self.surviving.offer_checkpoint(&checkpoint)?;
                    }
                    self.read_tail(location, *size).await.map(drop)
                }
                SourceKind::Feed(path) => self.read_feed(path, &mut cursor),
                SourceKind::Checkpoint(checkpoint) => {
                    cursor.seq = checkpoint.size;
                    self.surviving.offer_checkpoint(checkpoint)
                }
            }
        };

        read.await
            .with_context(|| format!("cannot use `{}`", source.name))?;
        self.size = self.size.max(Some(cursor.seq));
        Ok(())
    }

    /// Reads the tail of a backup whose newest generation has `size` entries. Returns a warning for
    /// each segment that cannot be used, and if deleted ones cannot be listed.
    pub(super) async fn read_tail(
        &mut self,
        location: &Location,
        size: u64,
    ) -> anyhow::Result<Vec<String>> {
        let continuation = tail::after(&location.storage, size).await?;
        let mut warnings = Vec::new();
        if let Some(error) = continuation.unknown {
            let place = location.storage.describe(TAIL);
            warnings.push(format!(
                "cannot list the old versions in {place}, so the newest entries are missing if \
                 files were deleted there: {error:#}"
            ));
        }

        for first in continuation.firsts {
            let segment = match catch_damage(tail::load_after(location, first, size).await)? {
                Ok(Some(segment)) => segment,
                Ok(None) => continue,
                Err(damage) => {
                    warnings.push(format!("{damage}, and is not used"));
                    continue;
                }
            };

            if let Err(error) = self.push_audited(first, &segment.lines().collect::<Vec<_>>()) {
                let name = location.storage.describe(&tail::name(first));
                warnings.push(format!("{name} is not used: {error:#}"));
                continue;
            }
            for checkpoint in &segment.checkpoints {
                self.surviving.offer_checkpoint(checkpoint)?;
            }
        }
        Ok(warnings)
    }

    /// A feed may repeat or skip entries, and a crash may have torn a line.
    fn read_feed(&mut self, path: &Path, cursor: &mut ReadPosition) -> anyhow::Result<()> {
        let mut is_feed = false;
        for line in BufReader::new(File::open(path)?).split(b'\n') {
            let line = line?;
            let line = without_bom(&line).trim_ascii_end();
            let Ok(FeedLine {
                seq,
                checkpoint,
                stub,
            }) = serde_json::from_slice(line)
            else {
                continue;
            };

            if let Some(note) = checkpoint {
                let checkpoint = ParsedCheckpoint::parse(note.into())?;
                self.surviving.offer_checkpoint(&checkpoint)?;
            } else if let Some(seq) = seq {
                is_feed = true;
                self.size = self.size.max(seq.checked_add(1));
                if seq != cursor.seq {
                    *cursor = ReadPosition { seq, prev: None };
                }
                if let Some(stub) = stub {
                    self.push_entry(stub.as_bytes(), cursor)?;
                } else if !line.starts_with(b"{\"leaf\"") {
                    self.push_entry(line, cursor)?;
                }
            }
        }

        ensure!(is_feed, "it is neither a feed's file nor a checkpoint");
        Ok(())
    }

    /// Adds entries of a later generation or of a tail, from the sequence number `seq` on.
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
            let trimmed = without_bom(&line).trim_ascii_end();
            // A node that crashed may have left its last entry partially written.
            let is_torn = !line.ends_with(b"\n") && parse_entry(trimmed).is_err();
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
            self.require_genesis(line)?;
        }
        if seq < self.backup_size || parse_hidden(line).is_some() {
            cursor.prev = None;
            return Ok(());
        }

        if let Some(stub) = Stub::parse(line) {
            cursor.prev = Some(stub.chain);
            self.note_seen(seq);
            self.surviving.offer_stub(seq, &stub)?;
            if let Some(name) = stub.erased {
                self.expired_erasures.insert(seq, name);
            }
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

        self.note_seen(seq);
        if matches!(ExpiryRecord::of(&entry), Some(ExpiryRecord::Removal(_))) {
            self.removals.insert(seq);
        }
        if Redo::repeats(&entry) {
            self.to_reapply
                .insert(seq, String::from_utf8(line.to_vec())?);
        }
        self.surviving.offer_entry(&entry, line)
    }

    fn note_seen(&mut self, seq: u64) {
        match self.seen.last_mut() {
            Some((_, end)) if *end == seq => *end += 1,
            _ => self.seen.push((seq, seq + 1)),
        }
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

    /// Notes that the ledger had at least this size.
    pub(super) fn note_size(&mut self, size: u64) {
        self.size = self.size.max(Some(size));
    }

    /// Returns whether a source has entries after those that follow the backup without a gap.
    pub(super) fn has_gap(&self) -> bool {
        self.size > Some(self.surviving.size())
    }

    /// Returns whether a removal is among the entries that continue the backup.
    pub(super) fn has_surviving_removal(&self) -> bool {
        let first = self.removals.first();
        first.is_some_and(|seq| *seq < self.surviving.size())
    }

    /// Returns whether a removal is among the entries that are not restored.
    pub(super) fn has_lost_removal(&self) -> bool {
        let last = self.removals.last();
        last.is_some_and(|seq| *seq >= self.surviving.size())
    }

    /// Returns the values whose erasures are neither restored nor repeated.
    pub(super) fn unrepeated_erasures(&self) -> impl Iterator<Item = &ValueName> {
        let lost = self.expired_erasures.range(self.surviving.size()..);
        lost.map(|(_, name)| name)
    }

    /// Returns the operations to repeat from the entries that are not restored themselves.
    pub(super) fn redo(&self) -> Redo {
        let lost = self.to_reapply.range(self.surviving.size()..);
        Redo {
            backup_size: self.backup_size,
            later_size: self.size,
            entries: lost.map(|(_, line)| line.clone()).collect(),
        }
    }
}
