//! Looks up protected attributes. They are held in memory for one analysis and never stored.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, bail, ensure};
use candor_client::internal::ClientExt as _;
use candor_client::internal::find::{Access, Wanted};
use candor_client::{Client, ErrorCode};
use candor_ledger::canonical::Object;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::internal::batch_read::RECORDS_MAX;
use candor_records::record::privacy::ERASABLE_FIELDS_ROLE;
use candor_records::record::view::{value_at, value_text};
use candor_records::value::json::parse_erasable_fields;

/// The most decisions whose contents one analysis reads.
pub(super) const READS_MAX: usize = 20_000;

/// After this many reads without a match, the attribute's name is probably mistyped.
const PROBES: usize = 100;

/// The number of decisions whose contents an analysis has read, and needs to read.
#[derive(Default)]
pub(crate) struct ReadProgress {
    pub(crate) read: AtomicUsize,
    pub(crate) needed: AtomicUsize,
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
    let read = || {
        candor_records::import::file::read_columns(File::open(path)?, [id_column, attribute], add)
    };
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
    let (probes, rest) = records.split_at(records.len().min(PROBES));
    for batch in [probes].into_iter().chain(rest.chunks(RECORDS_MAX)) {
        if count >= PROBES && groups.is_empty() {
            break;
        }

        for (seq, fields) in erasable_fields(client, batch).await? {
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

async fn erasable_fields(client: &Client, records: &[Seq]) -> anyhow::Result<Vec<(Seq, Object)>> {
    let wanted: Vec<_> = records
        .iter()
        .map(|seq| Wanted::at(*seq, ERASABLE_FIELDS_ROLE))
        .collect();
    let mut reader = client.content_reader();
    reader.prefetch(Access::Search, &wanted).await?;

    let mut all = Vec::new();
    for seq in records {
        let fields = match reader
            .read(*seq, ERASABLE_FIELDS_ROLE)
            .await
            .and_then(|stored| stored.whole())
        {
            // The record has no erasable fields, or they were erased after the snapshot.
            Err(error) if error.error_code() == Some(ErrorCode::InvalidField) => None,
            content => parse_erasable_fields(
                &content
                    .with_context(|| format!("cannot read entry {seq}"))?
                    .value,
            ),
        };
        all.push((
            *seq,
            fields
                .and_then(|fields| fields.as_object().cloned())
                .unwrap_or_default(),
        ));
    }
    Ok(all)
}
