//! Crash recovery: finds the marker, verifies the data that it covers, and truncates the rest.
//!
//! The checks run before the truncation and change nothing, so a rejected directory is left as it
//! was. The truncation is not synced: until the next marker, each start repeats it.
//!
//! Missing or short files are rejected. Corrupted bytes are not, because peers have copies: they
//! are reported as damage, as if a reader had found them, and the verifier repairs them.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::hashes_of;
use candor_ledger::tree::{Frontier, NodeHash, inclusion_path, leaf_hash, verify_inclusion};
use parking_lot::{Mutex, RwLock};

use super::archived::ArchiveTier;
use super::checkpoints::Checkpoints;
use super::compressed::CompressedFiles;
use super::dirty::DirtyTracker;
use super::entries::{EntryFiles, EntryWriter, OFFSET_BYTES};
use super::expired::Expiries;
use super::files::{LedgerFiles, PublishedTip};
use super::marker::{self, Slots};
use super::reader::path_error;
use super::registry::{Damage, DamageRegistry};
use super::thinning::Thinner;
use super::tree::{self, RecentNodes, TreeFiles, TreeWriter};
use super::truncate::truncate_dir;
use super::values::{PackWriter, Values, recover_erasure};
use super::{Layout, Ledger, Marker, MarkerWriter, StoreError, format, names, redo, tails};
use crate::env::Disk;

/// The number of newest entry files whose last line a start reads. The older ones are only listed,
/// and the verifier reads them.
const READ_FILES_MAX: u64 = 16;

/// The directories that every ledger has.
const DATA_DIRS: [&str; 4] = [
    names::ENTRIES,
    names::TREE,
    names::CHECKPOINTS,
    names::VALUES,
];

/// The result of [`Ledger::open`].
pub struct OpenedLedger<D: Disk> {
    /// The ledger at exactly the marker's size.
    pub ledger: Ledger<D>,
    /// Writes the next markers.
    pub markers: MarkerWriter<D>,
    /// The marker that the files were truncated to.
    pub marker: Marker,
    /// The reason why the other marker slot was unreadable. The marker used may then be the older
    /// one.
    pub slot_lost: Option<String>,
    /// The files that recovery rewrote: a repair had been interrupted, or a tail block differed
    /// from the marker's copy because of a torn write or corruption.
    pub restored: Vec<String>,
    /// The packs that could not be indexed completely. The values after the damage are missing
    /// until a peer sends them.
    pub values_damaged: Vec<StoreError>,
}

impl<D: Disk> Ledger<D> {
    /// Opens the ledger in a node's directory, and truncates it to its newest readable marker.
    ///
    /// A directory without a marker or entries becomes an empty ledger with a durable marker.
    /// Opening verifies the files' lengths, the first and last entries, and the tree's frontier; the
    /// rest is verified when it is read. Entries and nodes that do not match the marker are
    /// reported as damage.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] names the first file that is shorter than the marker requires;
    /// nothing has been changed then. [`StoreError::MarkerLost`] if no slot is readable, or both
    /// are missing although there are entries.
    pub fn open(disk: D) -> Result<OpenedLedger<D>, StoreError> {
        Self::open_with(disk, Layout::default())
    }

    /// Like [`Ledger::open`], with custom file sizes.
    pub fn open_with(disk: D, layout: Layout) -> Result<OpenedLedger<D>, StoreError> {
        create_dirs(&disk)?;
        let slots = match marker::read(&disk)? {
            Some(slots) => slots,
            None => initialize(&disk)?,
        };
        let Slots {
            newest: mut marker,
            older_applied,
            lost,
        } = slots;

        // Restore the tails last: they may cover blocks that were next to the repair and have grown
        // since.
        let mut restored: Vec<String> = redo::replay(&disk)?.into_iter().collect();
        restored.extend(tails::restore(&disk, &marker.tails)?);

        let files = open_files(&disk, layout, &marker)?;
        let check = StartupCheck {
            files: &files,
            marker: &marker,
            layout,
        };
        let lines_end = check.verify_entries()?;
        let frontier = check.verify_tree()?;
        check.tolerate_damage(check.verify_genesis())?;

        // An older marker may reference checkpoints that a newer, now unreadable marker dropped.
        if lost.is_none() {
            check.verify_checkpoints()?;
        }

        if files.is_compact {
            format::lock_out_earlier_releases(&disk)?;
            recover_erasure(&disk)?;
        }

        files.archived.recover(&disk)?;
        truncate_to_marker(&files, layout, &marker, lines_end)?;
        finish_replacement(&files, &mut marker, lines_end)?;
        if files.compressed.holds(0) {
            files.warn_earlier_auditors()?;
        }

        // Nobody has counted the unused bytes of a directory that was plain, so all may be.
        let unused = marker.unused.as_ref().unwrap_or(&marker.packs);
        let values_damaged = files.values.recover(&disk, &marker.packs, unused)?;
        for damage in &values_damaged {
            files.registry.report(damage);
        }

        let files = Arc::new(files);
        let ledger = Ledger {
            entries: EntryWriter::new(
                disk.clone(),
                layout.entries_per_file,
                marker.size.0,
                lines_end,
            ),
            tree: TreeWriter::new(disk, layout.entries_per_file, frontier),
            files: Arc::clone(&files),
            thinner: Thinner::default(),
            stopped: false,
            import: None,
        };
        Ok(OpenedLedger {
            ledger,
            markers: MarkerWriter::new(files, marker.clone(), lines_end, older_applied),
            marker,
            slot_lost: lost,
            restored,
            values_damaged,
        })
    }
}

fn create_dirs<D: Disk>(disk: &D) -> Result<(), StoreError> {
    for dir in DATA_DIRS {
        disk.create_dir_all(dir)?;
    }
    disk.sync_dir("ledger")?;
    Ok(disk.sync_dir("")?)
}

/// Initializes an empty ledger. Both slots are written before the first entry, so a directory with
/// data but no slots has lost them.
fn initialize<D: Disk>(disk: &D) -> Result<Slots, StoreError> {
    for dir in DATA_DIRS {
        if !disk.list(dir)?.is_empty() {
            let why = format!("no marker exists, but `{dir}` is not empty");
            return Err(StoreError::MarkerLost { why });
        }
    }

    marker::write(disk, &Marker::empty(1))?;
    marker::write(disk, &Marker::empty(2))?;
    Ok(Slots {
        newest: Marker::empty(2),
        older_applied: None,
        lost: None,
    })
}

fn open_files<D: Disk>(
    disk: &D,
    layout: Layout,
    marker: &Marker,
) -> Result<LedgerFiles<D>, StoreError> {
    let published = PublishedTip {
        size: marker.size.0,
        head: marker.head,
        root: marker.root,
        recent: RecentNodes::default(),
    };
    let is_compact = format::is_compact(disk, marker)?;
    let packs = PackWriter::new(disk.clone(), layout.pack_bytes_max, is_compact);
    Ok(LedgerFiles {
        is_compact,
        published: RwLock::new(published),
        entries: EntryFiles::new(disk.clone(), layout.entries_per_file),
        compressed: CompressedFiles::list(disk, layout.entries_per_file, marker.size.0)?,
        archived: ArchiveTier::list(disk, layout.entries_per_file, marker.size.0)?,
        expiries: Expiries::load(disk, marker.size)?,
        tree: TreeFiles::new(disk.clone(), layout.entries_per_file),
        checkpoints: Checkpoints::new(&marker.checkpoints),
        values: Values::new(disk, layout.entries_per_file),
        packs: Mutex::new(packs),
        dirty: DirtyTracker::default(),
        registry: DamageRegistry::new(),
        repairing: Mutex::default(),
        appending: Mutex::default(),
        disk: disk.clone(),
    })
}

/// Completes the replacement of an entry file by one with stubs, if the previous process died during
/// it (`expiry/rewriter.rs`).
fn finish_replacement<D: Disk>(
    files: &LedgerFiles<D>,
    marker: &mut Marker,
    lines_end: u64,
) -> Result<(), StoreError> {
    if files.expiries.view().released.is_empty() {
        return Ok(());
    }
    files.disk.sync_dir(names::ENTRIES)?;

    // A tail that cannot be read has been reported as damage.
    if let Ok(tails) = tails::capture(files, marker.size.0, lines_end)
        && tails.len() > marker.tails.len()
    {
        marker.tails = tails;
        marker::write(&files.disk, marker)?;
    }
    Ok(())
}

/// The cheap startup checks: every file that the marker references exists, is long enough, and ends
/// as the marker says.
struct StartupCheck<'a, D: Disk> {
    files: &'a LedgerFiles<D>,
    marker: &'a Marker,
    layout: Layout,
}

impl<D: Disk> StartupCheck<'_, D> {
    /// Reports damage that does not prevent startup, and returns `None` for it.
    fn tolerate_damage<T>(&self, checked: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
        match checked {
            Ok(value) => Ok(Some(value)),
            Err(error) if Damage::from_error(&error).is_some() => {
                self.files.registry.report(&error);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Checks all local entry files, and the last entry against the chain head. Returns the end offset of
    /// the last line in the last file.
    fn verify_entries(&self) -> Result<u64, StoreError> {
        let size = self.marker.size.0;
        let per_file = self.layout.entries_per_file;
        let lengths = lengths(&self.files.disk, names::ENTRIES)?;
        let archived = self.files.archived.size();

        for first in (archived..size).step_by(usize::try_from(per_file).unwrap_or(usize::MAX)) {
            // A compressed file is verified when it is read.
            if self.files.compressed.holds(first) {
                continue;
            }

            let count = per_file.min(size - first);
            let last = first + count - 1;
            let full = count == per_file;
            check_len(
                &lengths,
                &names::offsets(first),
                first,
                count * OFFSET_BYTES,
                full,
            )?;
            // The lines file must not be empty. Its exact length is checked below, if it is recent.
            check_len(&lengths, &names::lines(first), last, 1, false)?;
            if (size - first) / per_file >= READ_FILES_MAX {
                continue;
            }

            let Some(span) = self.tolerate_damage(self.files.entries.span(last))? else {
                continue;
            };
            if let Err(short) = check_len(&lengths, &names::lines(first), last, span.end, full) {
                // The file is too short, unless the offset itself is damaged.
                let line = self.files.unchecked_run(last, last + 1, 0);
                if self.tolerate_damage(line)?.is_some() {
                    return Err(short);
                }
            }
        }

        self.tolerate_damage(self.verify_last_entry())?;
        self.lines_end()
    }

    fn verify_last_entry(&self) -> Result<(), StoreError> {
        let Some(last) = self.marker.size.last() else {
            return Ok(());
        };

        let entry = self.files.unchecked_run(last.0, last.0 + 1, 0)?.concat();
        let (_, head) = hashes_of(&entry);
        if head == self.marker.head {
            return Ok(());
        }

        let file = names::lines(self.files.entries.file_start(last.0));
        let expected = format!("an entry with hash `{}`", self.marker.head);
        Err(StoreError::damaged(
            file,
            last.0,
            expected,
            format!("`{head}`"),
        ))
    }

    /// Returns the offset of the next line in its file: the end of the marker's tail or, if the
    /// file ends on a block boundary, the last stored offset.
    fn lines_end(&self) -> Result<u64, StoreError> {
        let size = self.marker.size;
        let Some(last) = size.last() else {
            return Ok(0);
        };
        if size.0.is_multiple_of(self.layout.entries_per_file) {
            // The next entry starts a new file.
            return Ok(0);
        }

        let lines = names::lines(self.files.entries.file_start(last.0));
        let tail = self.marker.tails.iter().find(|tail| tail.file == lines);
        match tail {
            Some(tail) => Ok(tail.end()),
            None => Ok(self.files.entries.span(last.0)?.end),
        }
    }

    /// Checks the files of all tree levels, and the frontier against the root.
    fn verify_tree(&self) -> Result<Frontier, StoreError> {
        let size = self.marker.size.0;
        let lengths = lengths(&self.files.disk, names::TREE)?;
        for file in tree::files(size, self.layout.entries_per_file) {
            let seq = file.first << file.level;
            check_len(&lengths, &file.name(), seq, file.bytes(), file.full)?;
        }

        // The frontier has one node for each set bit of the size.
        let mut nodes = Vec::new();
        let frontier_levels = (0..tree::levels(size))
            .rev()
            .filter(|level| size >> level & 1 == 1);
        for level in frontier_levels {
            let index = (size >> level) - 1;
            let stored = self.files.tree.read_node(level, index)?;
            let recomputed = self.tolerate_damage(self.files.recompute_node(level, index))?;
            if recomputed.is_some_and(|recomputed| recomputed != stored) {
                self.files
                    .registry
                    .report(&self.files.diagnose_node(level, index));
            }
            nodes.push(stored);
        }

        match Frontier::from_nodes(self.marker.size, nodes) {
            Ok(frontier) if frontier.root() == self.marker.root => Ok(frontier),
            other => Err(self.root_mismatch(other.ok().map(|frontier| frontier.root()))),
        }
    }

    /// Verifies the first entry against the root. Every checkpoint takes its origin from that
    /// entry, and its path runs through full files, for which the marker has no tail.
    fn verify_genesis(&self) -> Result<(), StoreError> {
        let first = Seq(0);
        let size = self.marker.size;
        if !size.covers(first) {
            return Ok(());
        }

        let entry = self.files.read_verified_run(0, 1, 0)?.concat();
        let path = inclusion_path(self.files, first, size).map_err(path_error)?;
        let verified = verify_inclusion(&leaf_hash(&entry), first, size, &path, &self.marker.root);
        verified.map_err(|_| self.root_mismatch(None))
    }

    /// Returns the error for a tree whose checked nodes match their children, but whose root is
    /// wrong.
    fn root_mismatch(&self, found: Option<NodeHash>) -> StoreError {
        let last = self.marker.size.0.saturating_sub(1);
        let expected = format!("nodes with root `{}`", self.marker.root);
        let found = found.map_or("a different tree".to_owned(), |root| format!("`{root}`"));
        StoreError::damaged(names::TREE, last, expected, found)
    }

    /// Checks that every retained checkpoint has a file. Its contents are verified when it is read.
    fn verify_checkpoints(&self) -> Result<(), StoreError> {
        let lengths = lengths(&self.files.disk, names::CHECKPOINTS)?;
        for size in self.marker.checkpoints.by_size.keys() {
            check_len(&lengths, &names::checkpoint(*size), *size, 1, false)?;
        }
        Ok(())
    }
}

/// Returns the lengths of a directory's files, by path.
fn lengths<D: Disk>(disk: &D, dir: &str) -> Result<BTreeMap<String, u64>, StoreError> {
    let listing = disk.list(dir)?.into_iter();
    Ok(listing
        .map(|entry| (format!("{dir}/{}", entry.name), entry.len))
        .collect())
}

/// Checks that a file has at least `bytes` bytes, or exactly that many if it is `full`.
fn check_len(
    lengths: &BTreeMap<String, u64>,
    file: &str,
    seq: u64,
    bytes: u64,
    full: bool,
) -> Result<(), StoreError> {
    let found = match lengths.get(file) {
        Some(len) if *len == bytes || (*len > bytes && !full) => return Ok(()),
        Some(len) => format!("`{len}`"),
        None => "no such file".to_owned(),
    };
    let expected = format!("`{bytes}` bytes");
    Err(StoreError::damaged(file, seq, expected, found))
}

/// Removes every file under `ledger/` that the marker does not reference or that was
/// compressed or archived, and truncates the others to the marker's lengths.
fn truncate_to_marker<D: Disk>(
    files: &LedgerFiles<D>,
    layout: Layout,
    marker: &Marker,
    lines_end: u64,
) -> Result<(), StoreError> {
    let disk = &files.disk;
    let archived = files.archived.size();
    let size = marker.size.0;
    let per_file = layout.entries_per_file;
    let mut entries = BTreeMap::new();
    if archived > 0 {
        // It now holds a notice for earlier releases.
        entries.insert(names::lines(0), None);
    }

    for first in (archived..size).step_by(usize::try_from(per_file).unwrap_or(usize::MAX)) {
        if files.compressed.holds(first) {
            entries.insert(names::compressed(first), None);
            continue;
        }

        let full = size - first >= per_file;
        // A full lines file keeps whatever length it has.
        let lines_len = if full { None } else { Some(lines_end) };
        let count = per_file.min(size - first);
        entries.insert(names::lines(first), lines_len);
        entries.insert(names::offsets(first), Some(count * OFFSET_BYTES));
    }

    truncate_dir(disk, names::ENTRIES, &entries)?;

    let nodes = tree::files(size, per_file).map(|file| (file.name(), Some(file.bytes())));
    truncate_dir(disk, names::TREE, &nodes.collect())?;

    let checkpoints = marker.checkpoints.by_size.keys();
    let retained = checkpoints.map(|size| (names::checkpoint(*size), None));
    Ok(truncate_dir(disk, names::CHECKPOINTS, &retained.collect())?)
}
