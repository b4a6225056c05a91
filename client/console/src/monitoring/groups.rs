//! Looks up protected attributes. They are held in memory for one analysis and never stored.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, Error, ErrorCode};
use candor_ledger::canonical::Object;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::json::parse_erasable_fields;
use candor_records::privacy::ERASABLE_FIELDS_ROLE;
use candor_records::view::{value_at, value_text};
use futures::future::join_all;

/// Each read adds two permanent entries to the ledger.
pub(super) const READS_MAX: usize = 20_000;

/// After this many reads without a match, the attribute's name is probably mistyped.
const PROBES: usize = 100;

/// The least reads at once. A read waits for the next checkpoint, so many are needed to fill one.
const BATCH_SIZE_MIN: usize = 16;

/// On a busy cluster, more reads at once would all wait past the client's timeout.
const BATCH_SIZE_MAX: usize = 512;

/// Batches grow while they take half of this time, and shrink when they take longer.
const BATCH_TIME: Duration = Duration::from_secs(3);

/// The number of batches in a row that may fail entirely.
const FAILED_BATCHES_MAX: u32 = 5;

/// The number of decisions whose contents an analysis has read, and needs to read.
#[derive(Default)]
pub(crate) struct ReadProgress {
    pub(crate) read: AtomicUsize,
    pub(crate) needed: AtomicUsize,
}

/// Reads erasable fields in batches whose size adapts to the cluster's speed.
struct FieldReader<'c> {
    client: &'c Client,
    unread: VecDeque<Seq>,
    batch_size: usize,
}

/// Returns the attribute by decision ID.
pub(super) fn from_file(
    path: &Path,
    id_column: &str,
    attribute: &str,
) -> anyhow::Result<HashMap<String, String>> {
    let mut groups = HashMap::new();
    let mut conflict = None;
    let add = |row: [Option<String>; 2]| {
        if let [Some(id), Some(group)] = row
            && let Some(former) = groups.insert(id.clone(), group.clone())
            && former != group
        {
            conflict = Some(id);
        }
    };
    let read =
        || candor_records::file::read_columns(File::open(path)?, [id_column, attribute], add);
    read().with_context(|| format!("cannot read `{}`", path.display()))?;

    if let Some(id) = conflict {
        let path = path.display();
        let id = escaped(&id);
        bail!("`{path}` has several values of `{attribute}` for the decision `{id}`");
    }
    Ok(groups)
}

/// Returns the attribute by entry, from the records' erasable fields. The ledger records each read
/// under the client's actor.
pub(super) async fn from_contents(
    client: &Client,
    records: Vec<Seq>,
    attribute: &str,
    progress: &ReadProgress,
) -> anyhow::Result<BTreeMap<Seq, String>> {
    let mut groups = BTreeMap::new();
    let mut field_names = BTreeSet::new();
    let mut count = 0;
    progress.needed.store(records.len(), Ordering::Relaxed);
    let mut reader = FieldReader {
        client,
        unread: records.into(),
        batch_size: BATCH_SIZE_MIN,
    };

    while !reader.unread.is_empty() && (count < PROBES || !groups.is_empty()) {
        for (seq, fields) in reader.next_batch().await? {
            count += 1;
            match value_at(&fields, attribute) {
                Some(value) => {
                    groups.insert(seq, value_text(value).into_owned());
                }
                None => {
                    field_names.extend(fields.iter().map(|(name, _)| escaped(name).to_string()));
                }
            }
        }
        progress.read.store(count, Ordering::Relaxed);
    }

    ensure!(
        !groups.is_empty() || field_names.is_empty(),
        "the newest {count} decisions have no field `{}`; their erasable fields are: {}",
        escaped(attribute),
        Vec::from_iter(field_names).join(", ")
    );
    Ok(groups)
}

impl FieldReader<'_> {
    /// Returns the fields of at least one record. Reads that time out are repeated, because giving
    /// up would waste all earlier ones, which are in the ledger for good.
    async fn next_batch(&mut self) -> anyhow::Result<Vec<(Seq, Object)>> {
        let mut records = Vec::new();
        let mut failed_batches = 0;
        while records.is_empty() {
            let batch: Vec<_> = self
                .unread
                .drain(..self.batch_size.min(self.unread.len()))
                .collect();
            let started = Instant::now();
            let results =
                join_all(batch.iter().map(|seq| erasable_fields(self.client, *seq))).await;
            for (seq, result) in batch.into_iter().zip(results) {
                match result {
                    Ok(fields) => records.push((seq, fields)),
                    Err(error) if error.is_transient() && failed_batches < FAILED_BATCHES_MAX => {
                        self.unread.push_back(seq);
                    }
                    Err(error) => return Err(error).context(format!("cannot read entry {seq}")),
                }
            }

            if started.elapsed() > BATCH_TIME {
                self.batch_size = (self.batch_size / 2).max(BATCH_SIZE_MIN);
            } else if started.elapsed() < BATCH_TIME / 2 && !records.is_empty() {
                self.batch_size = (self.batch_size * 2).min(BATCH_SIZE_MAX);
            }

            if records.is_empty() {
                failed_batches += 1;
                tokio::time::sleep(BATCH_TIME).await;
            }
        }
        Ok(records)
    }
}

async fn erasable_fields(client: &Client, seq: Seq) -> Result<Object, Error> {
    let fields = match client.read_content(seq, ERASABLE_FIELDS_ROLE).await {
        // The record has no erasable fields, or they were erased after the snapshot.
        Err(error) if error.error_code() == Some(ErrorCode::InvalidField) => None,
        content => parse_erasable_fields(&content?.value),
    };
    let fields = fields.and_then(|fields| fields.as_object().cloned());
    Ok(fields.unwrap_or_default())
}
