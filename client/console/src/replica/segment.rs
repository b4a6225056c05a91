//! Reads one verified segment, and keeps what is derived from it.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::{Body, Entry, tenant};
use candor_ledger::ids::TreeSize;
use candor_ledger::internal::search_names;
use candor_ledger::tree::{Frontier, NodeHash};
use datafusion::arrow::array::{BooleanArray, RecordBatch, StringArray};
use datafusion::arrow::compute::kernels::cmp::eq;
use datafusion::arrow::compute::{concat_batches, filter_record_batch};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReaderBuilder, RowSelection};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::columns::Columns;
use super::derived::{Derived, segment_file_name};
use super::filter::{Filter, KeyColumn};
use super::generation::Generation;
use super::outline::Outline;
use super::rows::raw_entries;

/// Consecutive entries: a file, or the tail.
pub(crate) struct Segment {
    pub(crate) seqs: Range<u64>,
    pub(crate) outline: Outline,
    rows: Rows,
    /// The retracted records, in order. [`Self::read`] leaves them out.
    pub(super) retracted: Vec<u64>,
    /// The records that repeat another observer's call, in order. Only counts leave them out.
    pub(crate) copies: Arc<Vec<u64>>,
    pub(super) derived: Arc<Derived>,
}

#[derive(Clone)]
enum Rows {
    File(Arc<SegmentFile>),
    Tail(RecordBatch),
}

struct SegmentFile {
    path: PathBuf,
    digest: [u8; 32],
    /// The ledger's tree at the end of the segment.
    tree: Frontier,
    last_leaf: NodeHash,
    is_corrupt: AtomicBool,
    generation: Generation,
}

/// The result of reading a whole file, and comparing its columns with its entries.
#[derive(Deserialize, Serialize)]
pub(super) struct VerifiedFile {
    pub(super) digest: [u8; 32],
    /// The frontier of the tree at the end of the segment.
    pub(super) tree: Vec<[u8; 32]>,
    pub(super) last_leaf: [u8; 32],
    pub(super) outline: Outline,
}

/// File metadata that changes on every write. It uses `ctime`, which programs cannot set.
#[derive(Deserialize, PartialEq, Serialize)]
struct FileStamp {
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

impl Segment {
    pub(super) fn file(
        path: PathBuf,
        seqs: Range<u64>,
        verified: VerifiedFile,
        derived: &Arc<Derived>,
    ) -> anyhow::Result<Self> {
        let nodes = verified.tree.into_iter().map(NodeHash).collect();
        let file = SegmentFile {
            path,
            digest: verified.digest,
            tree: Frontier::from_nodes(TreeSize(seqs.end), nodes)?,
            last_leaf: NodeHash(verified.last_leaf),
            is_corrupt: AtomicBool::new(false),
            generation: Generation::read(&derived.replica),
        };
        Ok(Self {
            seqs,
            outline: verified.outline,
            rows: Rows::File(Arc::new(file)),
            retracted: Vec::new(),
            copies: Arc::default(),
            derived: Arc::clone(derived),
        })
    }

    pub(super) fn tail(first: u64, rows: RecordBatch, derived: &Arc<Derived>) -> Self {
        let len = u64::try_from(rows.num_rows()).unwrap_or(u64::MAX);
        Self {
            seqs: first..first + len,
            outline: Outline::from_rows(&rows, &derived.tenant),
            rows: Rows::Tail(rows),
            retracted: Vec::new(),
            copies: Arc::default(),
            derived: Arc::clone(derived),
        }
    }

    /// Returns the same entries, of which these records are retracted.
    pub(super) fn with_retracted(&self, retracted: &[u64]) -> anyhow::Result<Self> {
        let mut segment = Self {
            seqs: self.seqs.clone(),
            outline: self.outline.clone(),
            rows: self.rows.clone(),
            retracted: retracted.to_vec(),
            copies: Arc::clone(&self.copies),
            derived: Arc::clone(&self.derived),
        };

        let (activity, unnumbered) = segment.derive("standing", &(), || {
            let rows = segment.read(&["kind", "occurred", "source_seq", "time"])?;
            let outline = Outline::from_rows(&rows.0, &self.derived.tenant);
            Ok((outline.activity, outline.unnumbered))
        })?;
        segment.outline.activity = activity;
        segment.outline.unnumbered = unnumbered;
        Ok(segment)
    }

    /// Returns the same entries, of which these records are copies.
    pub(super) fn with_copies(&self, copies: Arc<Vec<u64>>) -> Self {
        Self {
            retracted: self.retracted.clone(),
            copies,
            ..self.with_derived(&self.derived)
        }
    }

    pub(crate) fn is_retracted(&self, seq: u64) -> bool {
        self.retracted.binary_search(&seq).is_ok()
    }

    pub(crate) fn is_copy(&self, seq: u64) -> bool {
        self.copies.binary_search(&seq).is_ok()
    }

    /// Returns the same entries, to be read for the tenant of these derived files.
    pub(super) fn with_derived(&self, derived: &Arc<Derived>) -> Self {
        Self {
            seqs: self.seqs.clone(),
            outline: self.outline.clone(),
            rows: self.rows.clone(),
            retracted: Vec::new(),
            copies: Arc::default(),
            derived: Arc::clone(derived),
        }
    }

    fn as_file(&self) -> Option<&SegmentFile> {
        match &self.rows {
            Rows::File(file) => Some(file),
            Rows::Tail(_) => None,
        }
    }

    /// Returns `None` for the tail, which has no file.
    pub(crate) fn path(&self) -> Option<&Path> {
        Some(&self.as_file()?.path)
    }

    pub(crate) fn digest(&self) -> Option<[u8; 32]> {
        Some(self.as_file()?.digest)
    }

    pub(super) fn tree(&self) -> Option<&Frontier> {
        Some(&self.as_file()?.tree)
    }

    /// Returns whether the last check of the file has failed.
    pub(super) fn is_corrupt(&self) -> bool {
        self.as_file()
            .is_some_and(|file| file.is_corrupt.load(Ordering::Relaxed))
    }

    /// Returns whether an expiry may have replaced the file since it was loaded.
    pub(super) fn is_outdated(&self) -> bool {
        self.as_file()
            .is_some_and(|file| file.generation != Generation::read(&self.derived.replica))
    }

    /// Verifies that the file is the one that was verified. It is read only if its metadata has
    /// changed.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        self.check_file(!self.is_corrupt())
    }

    /// Like [`Self::check`], and reads the file in any case, to detect disk faults.
    pub(super) fn recheck(&self) -> anyhow::Result<()> {
        self.check_file(false)
    }

    /// Compares the file with its digest, and remembers the result. With `trusts_stamp`, a file
    /// whose stamp is unchanged is not read.
    fn check_file(&self, trusts_stamp: bool) -> anyhow::Result<()> {
        let Some(file) = self.as_file() else {
            return Ok(());
        };

        let name = segment_file_name(self.seqs.start, "stamp");
        let check = || {
            // Take the stamp before reading, so that a concurrent write invalidates it.
            let stamp = FileStamp::read(&file.path)?;
            let is_known = stamp.is_some() && self.derived.read(&name, &file.digest) == stamp;
            if !(trusts_stamp && is_known) {
                let digest = sha256_parts(&[&fs::read(&file.path)?]);
                ensure!(digest == file.digest, "it has changed");
            }
            if !is_known && let Some(stamp) = stamp {
                self.derived.write(&name, &file.digest, &stamp);
            }
            Ok(())
        };

        let result = check().with_context(|| corruption_message(&file.path));
        ensure!(
            result.is_ok() || !self.is_outdated(),
            "expired cases are being removed from the console's copy: try again in a moment"
        );
        file.is_corrupt.store(result.is_err(), Ordering::Relaxed);
        result
    }

    /// Returns the stored value with this name and basis, or computes and stores it. For the tail,
    /// it is always computed. A retraction makes it outdated.
    pub(crate) fn derive<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        basis: &impl Serialize,
        compute: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let Some(file) = self.as_file() else {
            return compute();
        };

        let name = segment_file_name(self.seqs.start, name);
        let basis = (file.digest, basis, &self.retracted);
        if let Some(value) = self.derived.read(&name, &basis) {
            return Ok(value);
        }

        let value = compute()?;
        self.derived.write(&name, &basis, &value);
        Ok(value)
    }

    /// Returns `seq` and these columns, of the entries of the replica's tenant that are not retracted.
    pub(crate) fn read(&self, columns: &[&str]) -> anyhow::Result<Columns> {
        let rows = self.read_with_retracted(columns)?;
        if self.retracted.is_empty() {
            return Ok(rows);
        }

        let is_in_force = |seq| Some(self.retracted.binary_search(seq).is_err());
        let mask: BooleanArray = rows.seqs().iter().map(is_in_force).collect();
        Ok(Columns(filter_record_batch(&rows.0, &mask)?))
    }

    /// Like [`Self::read`], with the retracted records.
    pub(crate) fn read_with_retracted(&self, columns: &[&str]) -> anyhow::Result<Columns> {
        let rows = self.read_rows(&[columns, &["seq", "tenant"]].concat(), None)?;
        let tenant = StringArray::new_scalar(&self.derived.tenant);
        let is_own = eq(rows.column("tenant"), &tenant)?;
        Ok(Columns(filter_record_batch(&rows.0, &is_own)?))
    }

    /// Returns all columns of all entries.
    pub(crate) fn all_rows(&self) -> anyhow::Result<RecordBatch> {
        let names: Vec<_> = super::rows::columns().map(|(name, ..)| name).collect();
        Ok(self.read_rows(&names, None)?.0)
    }

    /// Calls `visit` with the line of each of the tenant's records of these kinds that is not
    /// retracted, in order.
    pub(crate) fn each_line(
        &self,
        kinds: &[&str],
        mut visit: impl FnMut(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !self.outline.may_have_kind(kinds) {
            return Ok(());
        }

        let rows = self.read(&["kind"])?;
        let row_kinds = rows.texts("kind");
        let seqs: Vec<_> = rows
            .seqs()
            .iter()
            .enumerate()
            .filter(|(row, _)| {
                row_kinds
                    .get(*row)
                    .is_some_and(|kind| kinds.contains(&kind))
            })
            .map(|(_, seq)| *seq)
            .collect();

        self.lines_at(&seqs)?
            .texts("line")
            .values()
            .try_for_each(&mut visit)
    }

    /// Returns `seq` and `line` of these entries, which are in order.
    pub(crate) fn lines_at(&self, seqs: &[u64]) -> anyhow::Result<Columns> {
        self.read_rows(&["seq", "line"], Some(seqs))
    }

    /// Returns the leaf hash of an entry. Through the hash chain, it identifies all earlier ones.
    pub(crate) fn leaf_at(&self, seq: u64) -> anyhow::Result<NodeHash> {
        if let Some(file) = self.as_file()
            && seq + 1 == self.seqs.end
        {
            return Ok(file.last_leaf);
        }

        let rows = self.read_rows(&["line", "hidden"], Some(&[seq]))?;
        let row = raw_entries(&rows.0)?.pop();
        Ok(row.context("the segment lacks an entry")?.leaf())
    }

    /// Reads some columns of the entries `seqs`, or of all if it is `None`, whatever their tenant.
    pub(super) fn read_rows(
        &self,
        columns: &[&str],
        seqs: Option<&[u64]>,
    ) -> anyhow::Result<Columns> {
        let position = |seq: u64| usize::try_from(seq - self.seqs.start).unwrap_or(usize::MAX);
        let len = position(self.seqs.end);
        let selection = seqs.map(|seqs| {
            let ranges = seqs.iter().map(|seq| position(*seq)..position(*seq) + 1);
            RowSelection::from_consecutive_ranges(ranges, len)
        });

        match &self.rows {
            Rows::Tail(rows) => Ok(Columns(select(rows, columns, selection)?)),
            Rows::File(file) => {
                self.check()?;
                let mut reader = open_parquet(&file.path)?.with_batch_size(len);
                let mask = ProjectionMask::columns(reader.parquet_schema(), columns.to_vec());
                if let Some(selection) = selection {
                    reader = reader.with_row_selection(selection);
                }

                let mut reader = reader.with_projection(mask).build()?;
                // The batch size is that of the segment, so there is at most one batch.
                let rows = match reader.next() {
                    Some(batch) => batch?,
                    None => select(
                        &RecordBatch::new_empty(super::rows::schema()),
                        columns,
                        None,
                    )?,
                };
                Ok(Columns(rows))
            }
        }
    }

    fn id_filter(&self) -> anyhow::Result<Filter> {
        let mut ids = Vec::new();
        for line in self.read_rows(&["line"], None)?.texts("line").values() {
            if let Body::RecordAdd(add) = Entry::parse(line.as_bytes())?.body {
                ids.extend(search_names::ids(&add.record).map(|(_, id)| id.into_owned()));
            }
        }
        Ok(Filter::from_values(ids.iter().map(String::as_str)))
    }

    /// Returns a filter of all tenants' entries.
    pub(crate) fn filter(&self, key_column: KeyColumn) -> anyhow::Result<Filter> {
        let column = key_column.column();
        self.derive(&format!("{column}-filter"), &(), || {
            if let KeyColumn::Id = key_column {
                return self.id_filter();
            }

            let mut further_persons = Vec::new();
            if let KeyColumn::Person = key_column {
                let rows = self.read_rows(&["line"], None)?;
                let lines = rows.texts("line").values();
                for line in lines.filter(|line| line.contains(tenant::PERSONS_FIELD)) {
                    further_persons.extend(tenant::persons(&Entry::parse(line.as_bytes())?));
                }
            }

            let rows = self.read_rows(&[column], None)?;
            let further_persons = further_persons.iter().map(String::as_str);
            Ok(Filter::from_values(
                rows.texts(column).values().chain(further_persons),
            ))
        })
    }
}

impl FileStamp {
    /// Returns `None` within a second of a change, because another change could have the same
    /// timestamp.
    fn read(file: &Path) -> io::Result<Option<Self>> {
        let meta = fs::metadata(file)?;
        let now = SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .map_or(0, |now| i64::try_from(now.as_secs()).unwrap_or(0));
        let stamp = Self {
            inode: meta.ino(),
            bytes: meta.len(),
            changed: (meta.ctime(), meta.ctime_nsec()),
        };
        Ok((meta.ctime() + 1 < now).then_some(stamp))
    }
}

/// Picks columns and rows from a batch in memory. Without a `selection`, it keeps all rows.
fn select(
    rows: &RecordBatch,
    columns: &[&str],
    selection: Option<RowSelection>,
) -> anyhow::Result<RecordBatch> {
    let positions = columns.iter().map(|name| rows.schema_ref().index_of(name));
    let rows = rows.project(&positions.collect::<Result<Vec<_>, _>>()?)?;
    let Some(selection) = selection else {
        return Ok(rows);
    };

    let mut slices = Vec::new();
    let mut offset = 0;
    for run in selection.iter() {
        if !run.skip {
            slices.push(rows.slice(offset, run.row_count));
        }
        offset += run.row_count;
    }
    Ok(concat_batches(&rows.schema(), &slices)?)
}

pub(super) fn open_parquet(path: &Path) -> anyhow::Result<ParquetRecordBatchReaderBuilder<File>> {
    Ok(ParquetRecordBatchReaderBuilder::try_new(File::open(path)?)?)
}

pub(super) fn corruption_message(path: &Path) -> String {
    let path = path.display();
    format!("`{path}` is corrupt: delete it and all later segments to fetch them again")
}
