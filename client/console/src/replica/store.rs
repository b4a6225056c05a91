//! On-disk storage of the replica: Parquet segments with a fixed number of entries each.
//!
//! ```text
//! segments/<first entry, 12 digits>.parquet    the entries, in order
//! segments/<first entry, 12 digits>.sha256     the segment's digest, written first
//! segments/tail.parquet                        the newer entries, for other programs only
//! generation                                   changes whenever an expiry rewrites segments
//! removed                                      the number of pruned entries and their tree frontier
//! ```
//!
//! Segments are written atomically, and their bytes are deterministic. An interrupted process
//! therefore resumes after the last segment. A segment is read in full once. The result is a derived
//! file, which is all that a later start reads of it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use candor_ledger::digest::sha256_parts;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::{Frontier, NodeHash};
use candor_storage::file;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;

mod rewrite;

use super::derived::{Derived, Key, segment_file_name};
use super::files::{remove_if_present, remove_numbered};
use super::outline::Outline;
use super::partitions::Partitions;
use super::rows::{RawEntry, raw_entries, schema, table};
use super::segment::{Segment, VerifiedFile, corruption_message, open_parquet};

const TAIL_FILE: &str = "tail.parquet";
const ZSTD_LEVEL: i32 = 3;

/// A directory of segments.
pub(crate) struct SegmentStore {
    folder: PathBuf,
    /// The number of entries per segment.
    pub(crate) entries: u64,
    pub(super) derived: Arc<Derived>,
    partitions: Partitions,
    /// Whether the partitions were missing at the start, so that every segment needs its link.
    lacks_links: bool,
    /// The digest of the column names.
    layout: [u8; 32],
}

/// The files are corrupt, or not those of the ledger.
#[derive(Debug)]
pub(crate) struct ReplicaMismatch(pub(super) String);

impl std::fmt::Display for ReplicaMismatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ReplicaMismatch {}

/// Returns the identity of a replicated ledger.
pub(super) fn ledger(origin: &str, tenant: &str) -> String {
    format!("{origin} of {tenant}")
}

impl SegmentStore {
    /// Opens or creates a store. An existing store keeps its segment size, and must belong to this
    /// origin and tenant.
    pub(crate) fn open(
        folder: &Path,
        (origin, tenant): (&str, &str),
        key: &Key,
        entries: u64,
    ) -> anyhow::Result<Self> {
        claim(folder, &ledger(origin, tenant))?;
        let segments = folder.join("segments");
        let partitions = Partitions::new(folder);
        fs::create_dir_all(&segments).with_context(|| format!("`{}`", segments.display()))?;

        let mut store = Self {
            folder: segments,
            entries,
            derived: Arc::new(Derived::open(folder, key, origin, tenant)),
            lacks_links: !partitions.exist(),
            partitions,
            layout: sha256_parts(&[column_names(&schema()).join(",").as_bytes()]),
        };

        let start = store.start().0;
        let first = store.path(start, "parquet");
        if first.is_file() {
            let file = open_parquet(&first).with_context(|| corruption_message(&first))?;
            let rows = file.metadata().file_metadata().num_rows();
            store.entries = u64::try_from(rows)?.max(1);
        }

        if start > 0 {
            // A pruning may have been interrupted.
            store.delete_before(start)?;
        }
        Ok(store)
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the first entry that was not pruned.
    pub(crate) fn start(&self) -> Seq {
        Seq(self.removed().size().0)
    }

    /// Returns the tree at the end of these segments.
    pub(super) fn tree_after(&self, segments: &[Arc<Segment>]) -> Frontier {
        segments
            .last()
            .and_then(|last| last.tree().cloned())
            .unwrap_or_else(|| self.removed())
    }

    /// Makes a list of segments match the directory, which other processes and the operator change
    /// too. The caller must compare the resulting tree with the ledger.
    pub(super) fn sync(&self, segments: &mut Vec<Arc<Segment>>) -> anyhow::Result<()> {
        let start = self.start().0;
        segments.retain(|segment| segment.seqs.start >= start);

        let is_gone = |segment: &Arc<Segment>| !segment.path().is_some_and(Path::is_file);
        let is_corrupt_and_gone = |segment: &Arc<Segment>| segment.is_corrupt() && is_gone(segment);
        if segments
            .first()
            .is_some_and(|segment| segment.seqs.start != start)
        {
            segments.clear();
        } else if segments.last().is_some_and(is_gone) || segments.iter().any(is_corrupt_and_gone) {
            segments.truncate(segments.iter().position(is_gone).unwrap_or(segments.len()));
        }

        while let Some(segment) = self.load(&self.tree_after(segments))? {
            segments.push(Arc::new(segment));
        }
        Ok(())
    }

    /// Returns the segment that follows a tree, if its file exists.
    fn load(&self, before: &Frontier) -> anyhow::Result<Option<Segment>> {
        let first = before.size().0;
        let path = self.path(first, "parquet");
        if !path.is_file() {
            return Ok(None);
        }

        let stored_digest = fs::read_to_string(self.path(first, "sha256")).unwrap_or_default();
        let verified: Option<VerifiedFile> = self
            .derived
            .read(&segment_file_name(first, "verified"), &self.basis(before));
        if let Some(verified) =
            verified.filter(|verified| hex::encode(verified.digest) == stored_digest.trim())
        {
            if self.lacks_links {
                self.partitions.link(&path, verified.outline.recorded);
            }
            return self.segment(first, verified).map(Some);
        }

        let has_other_columns = |file: &Schema| column_names(file) != column_names(&schema());
        if open_parquet(&path).is_ok_and(|file| has_other_columns(file.schema())) {
            let folder = self.folder.display();
            tracing::info!(
                "`{folder}` has segments written by another version: fetching their entries again"
            );
            self.remove_from(first)?;
            return Ok(None);
        }

        let verified = self.verify(before)?;
        tracing::info!("verified {} stored entries", first + self.entries);
        self.register(before, verified).map(Some)
    }

    /// Removes the segments from the entry `first` on.
    pub(super) fn remove_from(&self, first: u64) -> anyhow::Result<()> {
        self.partitions.remove(|other| other >= first)?;
        remove_numbered(&self.folder, |other| other >= first)
    }

    /// Adds the segment that follows a tree.
    pub(super) fn add(&self, before: &Frontier, rows: &RecordBatch) -> anyhow::Result<Segment> {
        let first = before.size().0;
        let file = self.path(first, "parquet");
        let write = || {
            let bytes = encode(rows)?;
            // Readers of the directory may miss entries for a moment, but never see them twice.
            self.remove_tail()?;
            // Write the digest first, so that a segment never exists without it.
            let digest = sha256_parts(&[&bytes]);
            file::replace(&self.path(first, "sha256"), hex::encode(digest))?;
            file::replace(&file, &bytes)?;
            anyhow::Ok(digest)
        };

        let digest = write().with_context(|| format!("cannot write `{}`", file.display()))?;
        self.register(before, self.describe(before, rows, digest)?)
    }

    /// Links a segment, and then records that it was verified.
    fn register(&self, before: &Frontier, verified: VerifiedFile) -> anyhow::Result<Segment> {
        let first = before.size().0;
        let path = self.path(first, "parquet");
        self.partitions.link(&path, verified.outline.recorded);

        let name = segment_file_name(first, "verified");
        self.derived.write(&name, &self.basis(before), &verified);
        self.segment(first, verified)
    }

    fn segment(&self, first: u64, verified: VerifiedFile) -> anyhow::Result<Segment> {
        let path = self.path(first, "parquet");
        let seqs = first..first + self.entries;
        Segment::file(path, seqs, verified, &self.derived)
    }

    /// Returns the basis of the derived file that marks the segment after a tree as verified. It
    /// chains the segments, so that the last tree vouches for all of them.
    fn basis(&self, before: &Frontier) -> ([u8; 32], u64, Vec<[u8; 32]>) {
        (self.layout, self.entries, frontier_nodes(before))
    }

    /// Reads the segment that follows a tree, and verifies its digest and that its other columns
    /// are derived from its entries.
    pub(super) fn verify(&self, before: &Frontier) -> Result<VerifiedFile, ReplicaMismatch> {
        let first = before.size().0;
        let path = self.path(first, "parquet");
        let verify = || {
            let bytes = fs::read(&path)?;
            let digest = sha256_parts(&[&bytes]);
            let stored_digest = fs::read_to_string(self.path(first, "sha256")).unwrap_or_default();
            ensure!(
                stored_digest.trim() == hex::encode(digest),
                "it has changed"
            );

            let file = ParquetRecordBatchReaderBuilder::try_new(axum::body::Bytes::from(bytes))?;
            let entries = usize::try_from(self.entries)?;
            let mut batches = file.with_batch_size(entries).build()?;
            let batch = batches.next().context("it is empty")??;

            let rows: anyhow::Result<Vec<_>> =
                raw_entries(&batch)?.iter().map(RawEntry::parse).collect();
            let expected = table(Seq(first), &rows?)?;
            let is_derived = expected.columns() == batch.columns()
                && column_names(expected.schema_ref()) == column_names(batch.schema_ref());
            ensure!(is_derived, "its columns do not match its entries");

            let is_full = batch.num_rows() == entries && batches.next().is_none();
            ensure!(is_full, "it does not have {entries} entries");
            self.describe(before, &batch, digest)
        };
        verify()
            .map_err(|error| ReplicaMismatch(format!("{}: {error:#}", corruption_message(&path))))
    }

    /// Computes the tree and the outline of the rows that follow a tree.
    fn describe(
        &self,
        before: &Frontier,
        rows: &RecordBatch,
        digest: [u8; 32],
    ) -> anyhow::Result<VerifiedFile> {
        let mut tree = before.clone();
        let mut last_leaf = [0; 32];
        for leaf in raw_entries(rows)?.iter().map(RawEntry::leaf) {
            tree.push(leaf);
            last_leaf = leaf.0;
        }

        Ok(VerifiedFile {
            digest,
            tree: frontier_nodes(&tree),
            last_leaf,
            outline: Outline::from_rows(rows, &self.derived.tenant),
        })
    }

    /// Reads a segment's file again, and repairs its link.
    pub(super) fn recheck(&self, segment: &Segment) -> anyhow::Result<()> {
        if let Some(path) = segment.path().filter(|path| path.is_file())
            && !segment.is_outdated()
        {
            self.partitions.link(path, segment.outline.recorded);
        }
        segment.recheck()
    }

    /// Replaces the file with the entries after the last segment. The console never reads it.
    pub(super) fn write_tail(&self, tail: &Segment) -> anyhow::Result<()> {
        let file = self.folder.join(TAIL_FILE);
        let write = || {
            file::replace(&file, encode(&tail.all_rows()?)?)?;
            self.partitions.link(&file, None);
            // Another process may have completed this segment in the meantime.
            if self.path(tail.seqs.start, "parquet").is_file() {
                self.remove_tail()?;
            }
            anyhow::Ok(())
        };
        write().with_context(|| format!("cannot write `{}`", file.display()))
    }

    fn remove_tail(&self) -> std::io::Result<()> {
        let file = self.folder.join(TAIL_FILE);
        self.partitions.unlink(&file, None)?;
        remove_if_present(&file)
    }

    /// Removes the segments with the entries of a tree, saving its frontier so that the rest stays
    /// verifiable.
    pub(super) fn remove(&self, tree: &Frontier) -> anyhow::Result<()> {
        let until = tree.size().0;
        let nodes = tree.nodes().iter().map(|node| hex::encode(node.0));
        let lines: Vec<_> = [until.to_string()].into_iter().chain(nodes).collect();

        let path = self.removed_path();
        file::replace(&path, lines.join("\n").as_bytes())
            .with_context(|| format!("cannot write `{}`", path.display()))?;
        self.delete_before(until)
    }

    fn delete_before(&self, until: u64) -> anyhow::Result<()> {
        self.partitions.remove(|first| first < until)?;
        self.derived.remove_before(until)?;
        remove_numbered(&self.folder, |first| first < until)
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

    fn path(&self, first: u64, extension: &str) -> PathBuf {
        self.folder.join(segment_file_name(first, extension))
    }
}

/// Creates the directory for a ledger, or verifies that it belongs to that ledger.
fn claim(folder: &Path, ledger: &str) -> anyhow::Result<()> {
    let display_path = folder.display();
    if folder.to_string_lossy().contains(['*', '?', '[']) {
        bail!("invalid directory `{display_path}`: the path must not contain `*`, `?` or `[`");
    }

    fs::create_dir_all(folder).with_context(|| format!("`{display_path}`"))?;
    let path = folder.join("ledger");
    match fs::read_to_string(&path) {
        Ok(existing) if existing.trim() == ledger => Ok(()),
        Ok(existing) => bail!(
            "`{display_path}` holds a replica of `{}`, not of `{ledger}`: choose another --folder",
            existing.trim()
        ),
        Err(_) => file::replace(&path, ledger).with_context(|| format!("`{display_path}`")),
    }
}

fn frontier_nodes(tree: &Frontier) -> Vec<[u8; 32]> {
    tree.nodes().iter().map(|node| node.0).collect()
}

fn column_names(schema: &Schema) -> Vec<&str> {
    schema
        .fields()
        .iter()
        .map(|field| field.name().as_str())
        .collect()
}

/// Encodes rows as a Parquet file.
pub(crate) fn encode(rows: &RecordBatch) -> anyhow::Result<Vec<u8>> {
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?))
        .set_created_by("candor-console".to_owned())
        .build();
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), Some(properties))?;
    writer.write(rows)?;
    Ok(writer.into_inner()?)
}
