//! On-disk storage of the replica: Parquet segments with a fixed number of entries each.
//!
//! ```text
//! segments/<first entry, 12 digits>.parquet    the entries, in order
//! segments/<first entry, 12 digits>.sha256     the segment's digest, written first
//! segments/tail.parquet                        the newer entries, for other programs only
//! removed                                      the number of pruned entries and their tree frontier
//! ```
//!
//! Segments are written atomically, and their bytes are deterministic. An interrupted process
//! therefore resumes after the last segment.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use anyhow::{Context as _, bail};
use candor_ledger::digest::sha256_parts;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::{Frontier, NodeHash, leaf_hash};
use candor_storage::file;
use datafusion::arrow::array::{AsArray as _, RecordBatch};
use datafusion::arrow::datatypes::Schema;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::arrow::{ArrowWriter, ProjectionMask};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;

use crate::replica::rows::{Row, first_of, schema, table};

const TAIL_FILE: &str = "tail.parquet";

/// A directory of segments.
pub(crate) struct Store {
    folder: PathBuf,
    /// The number of entries per segment.
    pub(crate) entries: u64,
    /// The digests of the segments whose columns were verified against their entries.
    compared: Mutex<BTreeSet<String>>,
    /// The segments whose digest was verified, by first entry.
    verified: Mutex<BTreeMap<u64, Stamp>>,
}

/// An entry as a segment has it, not parsed.
#[derive(Clone, Copy)]
pub(crate) enum Stored<'b> {
    Line(&'b str),
    Hidden(NodeHash),
}

/// File metadata that changes on every write. It uses `ctime`, which programs cannot set.
#[derive(PartialEq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

impl Stamp {
    /// Returns `None` within a second of a change, because another change could have the same
    /// timestamp.
    fn of(file: &Path) -> io::Result<Option<Self>> {
        let meta = fs::metadata(file)?;
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.map_or(0, |now| i64::try_from(now.as_secs()).unwrap_or(0));
        let stamp = Self {
            inode: meta.ino(),
            bytes: meta.len(),
            changed: (meta.ctime(), meta.ctime_nsec()),
        };
        Ok((meta.ctime() + 1 < now).then_some(stamp))
    }
}

impl Store {
    /// Opens or creates a store. An existing store keeps its segment size, and must belong to
    /// `ledger`.
    pub(crate) fn open(folder: &Path, ledger: &str, entries: u64) -> anyhow::Result<Self> {
        let display_path = folder.display();
        if folder.to_string_lossy().contains(['*', '?', '[']) {
            bail!("invalid directory `{display_path}`: the path must not contain `*`, `?` or `[`");
        }
        fs::create_dir_all(folder).with_context(|| format!("`{display_path}`"))?;
        let name = folder.join("ledger");
        match fs::read_to_string(&name) {
            Ok(existing) if existing.trim() == ledger => {}
            Ok(existing) => bail!(
                "`{display_path}` holds a replica of `{}`, not of `{ledger}`: choose another --folder",
                existing.trim()
            ),
            Err(_) => {
                file::replace(&name, ledger.as_bytes())
                    .with_context(|| format!("`{display_path}`"))?;
            }
        }
        let folder = folder.join("segments");
        fs::create_dir_all(&folder).with_context(|| format!("`{}`", folder.display()))?;
        let mut store = Self {
            folder,
            entries,
            compared: Mutex::default(),
            verified: Mutex::default(),
        };
        let first = store.path(store.start().0, "parquet");
        if first.is_file() {
            let file = open_parquet(&first).with_context(|| corrupt(&first))?;
            let rows = file.metadata().file_metadata().num_rows();
            store.entries = u64::try_from(rows)?.max(1);
        }
        store.remove_leftovers()?;
        store.remove_incompatible()?;
        Ok(store)
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the first entry that was not pruned.
    pub(crate) fn start(&self) -> Seq {
        Seq(self.removed().size().0)
    }

    /// Returns the first entry that is not in a segment.
    pub(crate) fn end(&self) -> Seq {
        let mut end = self.start().0;
        while self.path(end, "parquet").is_file() {
            end += self.entries;
        }
        Seq(end)
    }

    /// Returns the paths of the segments with the entries before `end`.
    pub(crate) fn files(&self, end: Seq) -> Vec<String> {
        let files = self
            .segment_starts(end)
            .map(|first| self.path(first, "parquet"));
        files.map(|file| file.display().to_string()).collect()
    }

    /// Adds the next segment.
    pub(crate) fn add(&self, first: Seq, rows: &RecordBatch) -> anyhow::Result<()> {
        let file = self.path(first.0, "parquet");
        let write = || {
            let bytes = encode(rows)?;
            // Readers of the directory may miss entries for a moment, but never see them twice.
            remove_if_present(&self.folder.join(TAIL_FILE))?;
            // Write the digest first, so that a segment never exists without it.
            let digest = hex::encode(sha256_parts(&[&bytes]));
            file::replace(&self.path(first.0, "sha256"), digest.as_bytes())?;
            file::replace(&file, &bytes)?;
            anyhow::Ok(())
        };
        write().with_context(|| format!("cannot write `{}`", file.display()))
    }

    /// Replaces the file with the entries after the last segment. The console never reads it.
    pub(crate) fn write_tail(&self, first: Seq, rows: &RecordBatch) -> anyhow::Result<()> {
        let file = self.folder.join(TAIL_FILE);
        let write = || {
            file::replace(&file, encode(rows)?)?;
            // Another process may have completed this segment in the meantime.
            if self.path(first.0, "parquet").is_file() {
                remove_if_present(&file)?;
            }
            anyhow::Ok(())
        };
        write().with_context(|| format!("cannot write `{}`", file.display()))
    }

    /// Verifies the digest of each segment before `end`, skipping those unmodified since their last
    /// check.
    pub(crate) fn check_digests(&self, end: Seq) -> anyhow::Result<()> {
        self.check_files(end, true)
    }

    /// Verifies the digests of all segments before `end`, even unmodified ones, to detect disk
    /// faults.
    pub(crate) fn recheck_digests(&self, end: Seq) -> anyhow::Result<()> {
        self.check_files(end, false)
    }

    fn check_files(&self, end: Seq, trusts_stamps: bool) -> anyhow::Result<()> {
        let (remaining, corruption) = (Mutex::new(self.segment_starts(end)), Mutex::new(None));
        let next = || remaining.lock().ok()?.next();
        let work = || {
            while let Some(first) = next() {
                if let Err(error) = self.check_digest(first, trusts_stamps)
                    // Another process may have pruned it in the meantime.
                    && first >= self.start().0
                    && let Ok(mut corruption) = corruption.lock()
                {
                    *corruption = Some(error);
                }
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(work);
            work();
        });
        match corruption.into_inner().ok().flatten() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Returns the end of the last segment that has only entries before `seq`, if there is one.
    pub(crate) fn segment_end_before(&self, seq: Seq) -> Option<Seq> {
        let last = self.segment_starts(Seq(seq.0.min(self.end().0))).last()?;
        Some(Seq(last + self.entries))
    }

    /// Removes the segments before `until`, saving their tree frontier so that the rest stays
    /// verifiable.
    pub(crate) fn remove(&self, until: Seq) -> anyhow::Result<()> {
        let (start, tree) = (self.start(), self.tree(until)?);
        let nodes = tree.nodes().iter().map(|node| hex::encode(node.0));
        let lines: Vec<_> = [until.to_string()].into_iter().chain(nodes).collect();
        let name = self.removed_path();
        file::replace(&name, lines.join("\n").as_bytes())
            .with_context(|| format!("cannot write `{}`", name.display()))?;
        for first in (start.0..until.0).step_by(usize::try_from(self.entries)?) {
            self.delete(first)?;
        }
        Ok(())
    }

    /// Returns the tenant's first stored entry, if any.
    pub(crate) fn first_entry_of(&self, tenant: &str) -> anyhow::Result<Option<Seq>> {
        for first in self.segment_starts(self.end()) {
            let file = File::open(self.path(first, "parquet"))?;
            let rows = ParquetRecordBatchReaderBuilder::try_new(file)?;
            let columns = ProjectionMask::columns(rows.parquet_schema(), ["seq", "tenant"]);
            for batch in rows.with_projection(columns).build()? {
                if let Some(seq) = first_of(&batch?, tenant) {
                    return Ok(Some(seq));
                }
            }
        }
        Ok(None)
    }

    /// Computes the Merkle tree over the entries before `end`.
    pub(crate) fn tree(&self, end: Seq) -> anyhow::Result<Frontier> {
        let mut tree = self.removed();
        for first in self.segment_starts(end) {
            let path = self.path(first, "parquet");
            self.push_leaves(first, &mut tree)
                .with_context(|| corrupt(&path))?;
        }
        Ok(tree)
    }

    /// Adds a segment's entries to the tree, and verifies that its other columns are derived from
    /// them.
    fn push_leaves(&self, first: u64, tree: &mut Frontier) -> anyhow::Result<()> {
        let digest = fs::read_to_string(self.path(first, "sha256"))?;
        let compared = || self.compared.lock().unwrap_or_else(PoisonError::into_inner);
        let is_compared = compared().contains(&digest);
        let mut next = Seq(first);
        for batch in open_parquet(&self.path(first, "parquet"))?.build()? {
            let batch = batch?;
            let rows = stored_in(&batch)?;
            if !is_compared && table(next, &parse(&rows)?)?.columns() != batch.columns() {
                bail!("its columns do not match its entries");
            }
            for row in &rows {
                tree.push(match row {
                    Stored::Line(line) => leaf_hash(line.as_bytes()),
                    Stored::Hidden(hash) => *hash,
                });
            }
            next.0 += u64::try_from(rows.len())?;
        }
        compared().insert(digest);
        Ok(())
    }

    /// Calls `visit` with each entry before `end`, until it returns `false`.
    pub(crate) fn each(
        &self,
        end: Seq,
        mut visit: impl FnMut(Stored<'_>) -> bool,
    ) -> anyhow::Result<()> {
        for first in self.segment_starts(end) {
            let file = open_parquet(&self.path(first, "parquet"))?;
            let projection = ProjectionMask::columns(file.parquet_schema(), ["line", "hidden"]);
            for batch in file.with_projection(projection).build()? {
                if !stored_in(&batch?)?.into_iter().all(&mut visit) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Returns the first entry of each segment before `end`.
    fn segment_starts(&self, end: Seq) -> impl Iterator<Item = u64> + use<> {
        let (start, entries) = (self.start().0, self.entries);
        let segments = end.0.saturating_sub(start) / entries;
        (0..segments).map(move |segment| start + segment * entries)
    }

    /// Returns the tree frontier of the pruned entries. If its file is missing, all entries are
    /// fetched again.
    pub(crate) fn removed(&self) -> Frontier {
        let read = || {
            let text = fs::read_to_string(self.removed_path()).ok()?;
            let mut lines = text.lines();
            let size = TreeSize(lines.next()?.parse().ok()?);
            let nodes = lines.map(|line| hex::decode_to_array(line).ok().map(NodeHash));
            Frontier::from_nodes(size, nodes.collect::<Option<Vec<_>>>()?).ok()
        };
        read().unwrap_or_default()
    }

    fn removed_path(&self) -> PathBuf {
        self.folder.with_file_name("removed")
    }

    /// Deletes the segments left behind by an interrupted pruning.
    fn remove_leftovers(&self) -> anyhow::Result<()> {
        let start = self.start().0;
        for file in fs::read_dir(&self.folder)? {
            let name = file?.file_name();
            let first = name
                .to_string_lossy()
                .get(..12)
                .and_then(|first| first.parse().ok());
            if let Some(first) = first.filter(|first| *first < start) {
                self.delete(first)?;
            }
        }
        Ok(())
    }

    /// Deletes the first segment with different columns and all later ones, so that they are
    /// fetched again.
    fn remove_incompatible(&self) -> anyhow::Result<()> {
        let segment_starts: Vec<_> = self.segment_starts(self.end()).collect();
        let is_incompatible = |first: &u64| {
            let file = open_parquet(&self.path(*first, "parquet"));
            file.is_ok_and(|file| column_names(file.schema()) != column_names(&schema()))
        };
        let Some(from) = segment_starts.iter().position(is_incompatible) else {
            return Ok(());
        };
        let folder = self.folder.display();
        eprintln!(
            "`{folder}` has segments written by another version: fetching their entries again"
        );
        // Delete from the end, so that the remaining segments never have a gap.
        let other = segment_starts.iter().skip(from).rev();
        other.copied().try_for_each(|first| self.delete(first))
    }

    fn delete(&self, first: u64) -> anyhow::Result<()> {
        for extension in ["parquet", "sha256"] {
            let path = self.path(first, extension);
            remove_if_present(&path).with_context(|| format!("`{}`", path.display()))?;
        }
        Ok(())
    }

    fn check_digest(&self, first: u64, trusts_stamps: bool) -> anyhow::Result<()> {
        let file = self.path(first, "parquet");
        let unreadable = || format!("`{}`", file.display());
        // Take the stamp before reading, so that a concurrent write invalidates it.
        let stamp = Stamp::of(&file).with_context(unreadable)?;
        if trusts_stamps && stamp.is_some() && self.verified().get(&first) == stamp.as_ref() {
            return Ok(());
        }
        let bytes = fs::read(&file).with_context(unreadable)?;
        let written = fs::read_to_string(self.path(first, "sha256")).unwrap_or_default();
        if written.trim() != hex::encode(sha256_parts(&[&bytes])) {
            self.verified().remove(&first);
            bail!(corrupt(&file));
        }
        if let Some(stamp) = stamp {
            self.verified().insert(first, stamp);
        }
        Ok(())
    }

    fn verified(&self) -> MutexGuard<'_, BTreeMap<u64, Stamp>> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, first: u64, extension: &str) -> PathBuf {
        self.folder.join(format!("{first:012}.{extension}"))
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn column_names(schema: &Schema) -> Vec<&String> {
    schema.fields().iter().map(|field| field.name()).collect()
}

fn corrupt(path: &Path) -> String {
    let path = path.display();
    format!("`{path}` is corrupt: delete it and all later segments to fetch them again")
}

pub(crate) fn encode(rows: &RecordBatch) -> anyhow::Result<Vec<u8>> {
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(3)?))
        .set_created_by("candor-console".to_owned())
        .build();
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties))?;
    writer.write(rows)?;
    Ok(writer.into_inner()?)
}

fn open_parquet(path: &Path) -> anyhow::Result<ParquetRecordBatchReaderBuilder<File>> {
    Ok(ParquetRecordBatchReaderBuilder::try_new(File::open(path)?)?)
}

fn parse(rows: &[Stored<'_>]) -> anyhow::Result<Vec<Row>> {
    let rows = rows.iter().map(|row| match *row {
        Stored::Line(line) => Row::disclosed(line.to_owned()),
        Stored::Hidden(hash) => Ok(Row::Hidden(hash)),
    });
    rows.collect()
}

fn stored_in(batch: &RecordBatch) -> anyhow::Result<Vec<Stored<'_>>> {
    let column = |name: &str| batch.column_by_name(name)?.as_string_opt::<i32>();
    let (lines, hidden) = column("line")
        .zip(column("hidden"))
        .context("the `line` or `hidden` column is missing")?;
    let rows = lines.iter().zip(hidden.iter());
    let rows = rows.map(|(line, hidden)| match (line, hidden) {
        (Some(line), _) => Ok(Stored::Line(line)),
        (None, Some(hidden)) => Ok(Stored::Hidden(NodeHash(hex::decode_to_array(hidden)?))),
        (None, None) => bail!("a row has neither an entry nor a hash"),
    });
    rows.collect()
}
