//! Looks up protected attributes. They are held in memory for one analysis and never stored.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use candor_client::Client;
use candor_ledger::canonical::{self, Object};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::privacy::ERASABLE_FIELDS_ROLE;
use candor_records::view::{value_at, value_text};
use futures::{StreamExt as _, TryStreamExt as _};

/// Each read adds two permanent entries to the ledger.
const READS_MAX: usize = 20_000;

/// After this many reads without a match, the attribute's name is probably mistyped.
const PROBES: usize = 100;

/// A read waits for the next checkpoint, so many are needed to fill one.
const CONCURRENT_READS: usize = 256;

/// Returns the attribute by decision ID.
pub(super) fn from_file(
    path: &Path,
    id_column: &str,
    attribute: &str,
) -> anyhow::Result<HashMap<String, String>> {
    let (mut groups, mut conflict) = (HashMap::new(), None);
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
        let (path, id) = (path.display(), escaped(&id));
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
) -> anyhow::Result<BTreeMap<Seq, String>> {
    ensure!(
        records.len() <= READS_MAX,
        "this would read the contents of {} decisions, more than the limit of {READS_MAX}: select \
         a model or a shorter period, or take the groups from a file",
        records.len()
    );
    let (mut groups, mut names, mut count) = (BTreeMap::new(), BTreeSet::new(), 0);
    let reads = futures::stream::iter(records).map(|seq| erasable_fields(client, seq));
    let mut reads = reads.buffer_unordered(CONCURRENT_READS);
    while let Some((seq, fields)) = reads.try_next().await? {
        count += 1;
        match value_at(&fields, attribute) {
            Some(value) => drop(groups.insert(seq, value_text(value).into_owned())),
            None => names.extend(fields.iter().map(|(name, _)| escaped(name).to_string())),
        }
        if groups.is_empty() && count == PROBES {
            break;
        }
    }
    ensure!(
        !groups.is_empty() || names.is_empty(),
        "the newest {count} decisions have no field `{}`; their erasable fields are: {}",
        escaped(attribute),
        Vec::from_iter(names).join(", ")
    );
    Ok(groups)
}

async fn erasable_fields(client: &Client, seq: Seq) -> anyhow::Result<(Seq, Object)> {
    let fields = match client.read_content(seq, ERASABLE_FIELDS_ROLE).await {
        // The record has no erasable fields, or they were erased after the snapshot.
        Err(error) if error.code() == "INVALID_FIELD" => None,
        content => {
            let content = content.with_context(|| format!("cannot read entry {seq}"))?;
            canonical::parse(&content.value).ok()
        }
    };
    let fields = fields.and_then(|fields| fields.as_object().cloned());
    Ok((seq, fields.unwrap_or_default()))
}
