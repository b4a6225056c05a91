//! The copy of the ledger on disk: Parquet files of as many entries each, which other programs can read too.
//!
//! ```text
//! segments/<first entry, 12 digits>.parquet    the entries, in their order
//! segments/<first entry, 12 digits>.sha256     the digest of that file, written before it
//! removed                                      how many entries were removed from the beginning, and their tree
//! ```
//!
//! A file is there whole or not at all, and has the same bytes whoever writes it. So whatever is killed goes on where
//! the files end.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use candor_ledger::digest::sha256_parts;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::{Frontier, NodeHash};
use datafusion::arrow::array::{AsArray as _, RecordBatch};
use datafusion::arrow::datatypes::Schema;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::arrow::{ArrowWriter, ProjectionMask};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;

use crate::replica::rows::{Row, first_of, schema, table};

/// An older draft is nobody's.
const DRAFT_AGE_MAX: Duration = Duration::from_hours(1);

/// A folder of segments.
pub(crate) struct Store {
    folder: PathBuf,
    /// Of each file.
    pub(crate) entries: u64,
    /// The digests of files of which each column follows from its entries.
    compared: Mutex<BTreeSet<String>>,
    /// Files that had their digest, by their first entry.
    whole: Mutex<BTreeMap<u64, Stamp>>,
}

/// What a file has for as long as nobody writes to it. The time of change is the system's own: no program can set it.
#[derive(PartialEq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

impl Stamp {
    /// `None` within a second after a change: one more might have the same time.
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
    /// A folder keeps the number of `entries` with which it began, and the ledger that it is a copy of.
    pub(crate) fn open(folder: &Path, ledger: &str, entries: u64) -> anyhow::Result<Self> {
        let shown = folder.display();
        if folder.to_string_lossy().contains(['*', '?', '[']) {
            bail!("`{shown}`: files cannot be read where a folder's name has `*`, `?` or `[`");
        }
        fs::create_dir_all(folder).with_context(|| format!("`{shown}`"))?;
        let name = folder.join("ledger");
        match fs::read_to_string(&name) {
            Ok(own) if own.trim() == ledger => {}
            Ok(own) => bail!(
                "`{shown}` has a copy of `{}`, not of `{ledger}`: name another --folder",
                own.trim()
            ),
            Err(_) => {
                write_whole(&name, ledger.as_bytes()).with_context(|| format!("`{shown}`"))?;
            }
        }
        let folder = folder.join("segments");
        fs::create_dir_all(&folder).with_context(|| format!("`{}`", folder.display()))?;
        // Another program may remove the same ones.
        let _ = remove_drafts(&folder);
        let mut store = Self {
            folder,
            entries,
            compared: Mutex::default(),
            whole: Mutex::default(),
        };
        let first = store.path(store.start().0, "parquet");
        if first.is_file() {
            let file = opened(&first).with_context(|| damaged(&first))?;
            let rows = file.metadata().file_metadata().num_rows();
            store.entries = u64::try_from(rows)?.max(1);
        }
        store.remove_leftovers()?;
        store.remove_other_releases()?;
        Ok(store)
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The first entry that was not removed.
    pub(crate) fn start(&self) -> Seq {
        Seq(self.removed().size().0)
    }

    /// The first entry that is in no segment.
    pub(crate) fn end(&self) -> Seq {
        let mut end = self.start().0;
        while self.path(end, "parquet").is_file() {
            end += self.entries;
        }
        Seq(end)
    }

    /// The files with the entries before `end`.
    pub(crate) fn files(&self, end: Seq) -> Vec<String> {
        let files = self.firsts(end).map(|first| self.path(first, "parquet"));
        files.map(|file| file.display().to_string()).collect()
    }

    /// Adds the next segment.
    pub(crate) fn add(&self, first: Seq, rows: &RecordBatch) -> anyhow::Result<()> {
        let file = self.path(first.0, "parquet");
        let write = || {
            let bytes = encode(rows)?;
            // Whoever finds the segment finds its digest.
            let digest = hex::encode(sha256_parts(&[&bytes]));
            write_whole(&self.path(first.0, "sha256"), digest.as_bytes())?;
            write_whole(&file, &bytes)?;
            anyhow::Ok(())
        };
        write().with_context(|| format!("cannot write `{}`", file.display()))
    }

    /// Whether each file before `end` is as it was written. One that nobody wrote to since is not read again.
    pub(crate) fn check_digests(&self, end: Seq) -> anyhow::Result<()> {
        self.check_files(end, true)
    }

    /// The same, though nobody seems to have written to a file: disks fail too.
    pub(crate) fn read_again(&self, end: Seq) -> anyhow::Result<()> {
        self.check_files(end, false)
    }

    fn check_files(&self, end: Seq, trusts_stamps: bool) -> anyhow::Result<()> {
        let (left, damage) = (Mutex::new(self.firsts(end)), Mutex::new(None));
        let next = || left.lock().ok()?.next();
        let work = || {
            while let Some(first) = next() {
                if let Err(problem) = self.check_digest(first, trusts_stamps)
                    // Another program may have removed it meanwhile.
                    && first >= self.start().0
                    && let Ok(mut damage) = damage.lock()
                {
                    *damage = Some(problem);
                }
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(work);
            work();
        });
        match damage.into_inner().ok().flatten() {
            Some(problem) => Err(problem),
            None => Ok(()),
        }
    }

    /// Where the last file ends that has nothing from `seq` on; `None` where no file is so old.
    pub(crate) fn whole_before(&self, seq: Seq) -> Option<Seq> {
        let last = self.firsts(Seq(seq.0.min(self.end().0))).last()?;
        Some(Seq(last + self.entries))
    }

    /// Removes the segments before `until`. What is left can still be held against the ledger.
    pub(crate) fn remove(&self, until: Seq) -> anyhow::Result<()> {
        let (start, tree) = (self.start(), self.tree(until)?);
        let nodes = tree.nodes().iter().map(|node| hex::encode(node.0));
        let lines: Vec<_> = [until.to_string()].into_iter().chain(nodes).collect();
        let name = self.removed_path();
        write_whole(&name, lines.join("\n").as_bytes())
            .with_context(|| format!("cannot write `{}`", name.display()))?;
        for first in (start.0..until.0).step_by(usize::try_from(self.entries)?) {
            self.delete(first)?;
        }
        Ok(())
    }

    /// An entry of a tenant, if a segment has one.
    pub(crate) fn first_shown(&self, tenant: &str) -> anyhow::Result<Option<Seq>> {
        for first in self.firsts(self.end()) {
            let file = File::open(self.path(first, "parquet"))?;
            let rows = ParquetRecordBatchReaderBuilder::try_new(file)?;
            let columns = ProjectionMask::columns(rows.parquet_schema(), ["seq", "tenant"]);
            for batch in rows.with_projection(columns).build()? {
                if let Some(found) = first_of(&batch?, tenant) {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// The tree over the entries before `end`, from their bytes.
    pub(crate) fn tree(&self, end: Seq) -> anyhow::Result<Frontier> {
        let mut tree = self.removed();
        for first in self.firsts(end) {
            let path = self.path(first, "parquet");
            self.push_leaves(first, &mut tree)
                .with_context(|| damaged(&path))?;
        }
        Ok(tree)
    }

    /// Adds the entries of a segment to the tree. Its other columns, from which figures come, must follow from them.
    fn push_leaves(&self, first: u64, tree: &mut Frontier) -> anyhow::Result<()> {
        let digest = fs::read_to_string(self.path(first, "sha256"))?;
        let compared = || self.compared.lock().unwrap_or_else(PoisonError::into_inner);
        let is_compared = compared().contains(&digest);
        let mut next = Seq(first);
        for batch in opened(&self.path(first, "parquet"))?.build()? {
            let batch = batch?;
            let rows = rows_of(&batch)?;
            if !is_compared && table(next, &rows)?.columns() != batch.columns() {
                bail!("its columns do not say what its entries say");
            }
            for row in &rows {
                tree.push(row.leaf());
            }
            next.0 += u64::try_from(rows.len())?;
        }
        compared().insert(digest);
        Ok(())
    }

    /// Gives each entry before `end` to `take`, until that has enough.
    pub(crate) fn each(&self, end: Seq, mut take: impl FnMut(&Row) -> bool) -> anyhow::Result<()> {
        for first in self.firsts(end) {
            let file = opened(&self.path(first, "parquet"))?;
            let texts = ProjectionMask::columns(file.parquet_schema(), ["line", "hidden"]);
            for batch in file.with_projection(texts).build()? {
                if !rows_of(&batch?)?.iter().all(&mut take) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Where each segment before `end` begins.
    fn firsts(&self, end: Seq) -> impl Iterator<Item = u64> + use<> {
        let (start, entries) = (self.start().0, self.entries);
        let segments = end.0.saturating_sub(start) / entries;
        (0..segments).map(move |segment| start + segment * entries)
    }

    /// The tree over the entries that were removed. Without its file, all are fetched again.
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

    /// Files that were to be removed when the program was killed.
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

    /// Files with other columns, and all after them: their entries are fetched again.
    fn remove_other_releases(&self) -> anyhow::Result<()> {
        let firsts: Vec<_> = self.firsts(self.end()).collect();
        let is_other = |first: &u64| {
            let file = opened(&self.path(*first, "parquet"));
            file.is_ok_and(|file| names(file.schema()) != names(&schema()))
        };
        let Some(from) = firsts.iter().position(is_other) else {
            return Ok(());
        };
        let folder = self.folder.display();
        eprintln!("`{folder}` has files of another release: their entries are fetched again");
        // The last one first: what is left is whole at any moment.
        let other = firsts.iter().skip(from).rev();
        other.copied().try_for_each(|first| self.delete(first))
    }

    fn delete(&self, first: u64) -> anyhow::Result<()> {
        for kind in ["parquet", "sha256"] {
            let path = self.path(first, kind);
            match fs::remove_file(&path) {
                Err(problem) if problem.kind() != io::ErrorKind::NotFound => {
                    return Err(problem).with_context(|| format!("`{}`", path.display()));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_digest(&self, first: u64, trusts_stamps: bool) -> anyhow::Result<()> {
        let file = self.path(first, "parquet");
        let unreadable = || format!("`{}`", file.display());
        // Before its bytes: what is written meanwhile makes another stamp.
        let stamp = Stamp::of(&file).with_context(unreadable)?;
        if trusts_stamps && stamp.is_some() && self.whole().get(&first) == stamp.as_ref() {
            return Ok(());
        }
        let bytes = fs::read(&file).with_context(unreadable)?;
        let written = fs::read_to_string(self.path(first, "sha256")).unwrap_or_default();
        if written.trim() != hex::encode(sha256_parts(&[&bytes])) {
            self.whole().remove(&first);
            bail!(damaged(&file));
        }
        if let Some(stamp) = stamp {
            self.whole().insert(first, stamp);
        }
        Ok(())
    }

    fn whole(&self) -> MutexGuard<'_, BTreeMap<u64, Stamp>> {
        self.whole.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn path(&self, first: u64, kind: &str) -> PathBuf {
        self.folder.join(format!("{first:012}.{kind}"))
    }
}

fn names(schema: &Schema) -> Vec<&String> {
    schema.fields().iter().map(|field| field.name()).collect()
}

/// Whole or not at all. Several programs may keep the same copy, so each has a draft of its own.
pub(crate) fn write_whole(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let draft = path.with_extension(format!("draft-{:016x}", rand::random::<u64>()));
    let mut file = File::create(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// Removes the drafts of programs that were killed. None is in use for an hour.
fn remove_drafts(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let is_draft = entry.file_name().to_string_lossy().contains(".draft-");
        let age = entry.metadata()?.modified()?.elapsed().unwrap_or_default();
        if is_draft && age > DRAFT_AGE_MAX {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn damaged(path: &Path) -> String {
    let path = path.display();
    format!("`{path}` is damaged: delete it and all after it, and they are fetched again")
}

fn encode(rows: &RecordBatch) -> anyhow::Result<Vec<u8>> {
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(3)?))
        .set_created_by("candor-console".to_owned())
        .build();
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties))?;
    writer.write(rows)?;
    Ok(writer.into_inner()?)
}

fn opened(path: &Path) -> anyhow::Result<ParquetRecordBatchReaderBuilder<File>> {
    Ok(ParquetRecordBatchReaderBuilder::try_new(File::open(path)?)?)
}

/// The entries of a segment.
fn rows_of(batch: &RecordBatch) -> anyhow::Result<Vec<Row>> {
    let column = |name: &str| batch.column_by_name(name)?.as_string_opt::<i32>();
    let (lines, hidden) = column("line")
        .zip(column("hidden"))
        .context("it has no entries")?;
    let rows = lines.iter().zip(hidden.iter());
    let rows = rows.map(|(line, hidden)| match (line, hidden) {
        (Some(line), _) => Row::shown(line.to_owned()),
        (None, Some(hidden)) => Ok(Row::Hidden(NodeHash(hex::decode_to_array(hidden)?))),
        (None, None) => bail!("a row has no entry"),
    });
    rows.collect()
}
