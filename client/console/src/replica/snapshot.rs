//! A consistent view of the replica, and lookups that skip the segments without a match.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use candor_client::VerifiedCheckpoint;
use candor_ledger::entry::{Entry, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::internal::recovery::Recovery;
use candor_records::judge::settings::Settings;
use candor_records::record::schema::RecordKind;
use tokio::task::block_in_place;

use super::derived::Derived;
use super::expiries::Expiries;
use super::filter::{Filter, KeyColumn};
use super::key_index;
use super::segment::Segment;
use super::seq_set::SeqSet;

/// The number of entries that are in memory at once while cases are read.
const BATCH_ENTRIES: usize = 30_000;

/// The replica at one checkpoint.
#[derive(Clone)]
pub(crate) struct Snapshot {
    /// The first entry. It is not 0 if older entries were pruned.
    pub(crate) first: Seq,
    /// The files, which all have the same number of entries.
    pub(crate) segments: Arc<[Arc<Segment>]>,
    pub(crate) tail: Arc<Segment>,
    /// The retracted records.
    pub(crate) retracted: Arc<SeqSet>,
    /// The records that repeat another observer's call.
    pub(crate) copies: Arc<SeqSet>,
    pub(crate) settings: Arc<Settings>,
    /// The parts have only the leaf hashes of the expired entries.
    pub(crate) expiries: Arc<Expiries>,
    /// The times that the ledger was restored or recovered.
    pub(crate) recoveries: Arc<[Recovery]>,
    pub(crate) checkpoint: Arc<VerifiedCheckpoint>,
    pub(crate) derived: Arc<Derived>,
}

/// By case or subject, its selected entries, in order.
pub(crate) type Cases = HashMap<String, Vec<u64>>;

/// Which entries to find, and by which key. The tenant's register is no case.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selection {
    /// Every entry, by case.
    All,
    /// Decisions, by case.
    Decisions,
    /// Records, by case. They decide its answers.
    Records,
    /// Records and erasures, by case. The reasons of its answers also name the erasures.
    Judged,
    /// Records and erasures, by subject.
    BySubject,
}

impl Snapshot {
    /// Describes the checkpoint that query results are based on.
    pub(crate) fn as_of(&self) -> String {
        super::as_of(&self.checkpoint, self.first)
    }

    /// Returns the console's directory.
    pub(crate) fn directory(&self) -> &Path {
        &self.derived.replica
    }

    pub(crate) fn tenant(&self) -> &str {
        &self.derived.tenant
    }

    /// Returns a snapshot in which to judge another tenant's cases. It marks no retractions.
    pub(crate) fn for_tenant(&self, tenant: &str) -> Self {
        let derived = Arc::new(self.derived.for_tenant(tenant));
        let convert = |part: &Arc<Segment>| Arc::new(part.with_derived(&derived));
        Self {
            first: self.first,
            segments: self.segments.iter().map(convert).collect(),
            tail: convert(&self.tail),
            retracted: Arc::default(),
            copies: Arc::default(),
            settings: Arc::default(),
            expiries: Arc::clone(&self.expiries),
            recoveries: Arc::clone(&self.recoveries),
            checkpoint: Arc::clone(&self.checkpoint),
            derived,
        }
    }

    /// Returns the files, and then the tail.
    pub(crate) fn parts(&self) -> impl DoubleEndedIterator<Item = &Arc<Segment>> {
        self.segments.iter().chain([&self.tail])
    }

    /// Returns the parts that start before `end` and may have one of these values, in order.
    pub(crate) fn parts_with(
        &self,
        column: KeyColumn,
        values: &Filter,
        end: u64,
    ) -> anyhow::Result<Vec<Arc<Segment>>> {
        let count = self.segments.partition_point(|part| part.seqs.start < end);
        let (earlier, _) = self.segments.split_at(count);
        let mut parts = key_index::find(earlier, column, values)?;
        if self.tail.seqs.start < end {
            parts.push(Arc::clone(&self.tail));
        }
        Ok(parts)
    }

    /// Finds the entries of these cases, up to but not including `end`.
    pub(crate) fn cases(&self, ids: Vec<String>, end: u64) -> anyhow::Result<Cases> {
        self.find(Selection::Judged, ids, end)
    }

    /// Finds the selected entries of these cases or subjects, up to but not including `end`.
    pub(crate) fn find(
        &self,
        selection: Selection,
        keys: Vec<String>,
        end: u64,
    ) -> anyhow::Result<Cases> {
        if keys.is_empty() {
            return Ok(Cases::new());
        }

        let filter = Filter::from_values(keys.iter().map(String::as_str));
        let mut cases: Cases = keys.into_iter().map(|key| (key, Vec::new())).collect();
        for part in self.parts_with(selection.key(), &filter, end)? {
            selection.each(&part, |key, seq| {
                if seq < end
                    && let Some(seqs) = cases.get_mut(key)
                {
                    seqs.push(seq);
                }
            })?;
        }
        Ok(cases)
    }

    /// Reads the entries of each case in turn, with one batch of them in memory.
    pub(crate) fn read_cases<'c>(
        &'c self,
        mut cases: &'c [(String, Vec<u64>)],
    ) -> impl Iterator<Item = anyhow::Result<(&'c str, Vec<Entry>)>> {
        let mut lines = HashMap::new();
        std::iter::from_fn(move || {
            let ((id, seqs), rest) = cases.split_first()?;
            let unread = std::mem::replace(&mut cases, rest);
            let mut read = || {
                if seqs.first().is_some_and(|seq| !lines.contains_key(seq)) {
                    lines.clear();
                    lines = block_in_place(|| self.lines_at(first_batch(unread)))?;
                }
                Ok((id.as_str(), parse_entries(seqs, &lines)?))
            };
            Some(read())
        })
    }

    /// Returns the lines of these entries, by sequence number.
    pub(crate) fn lines_at(&self, mut seqs: Vec<u64>) -> anyhow::Result<HashMap<u64, String>> {
        seqs.sort_unstable();

        let mut lines = HashMap::with_capacity(seqs.len());
        let mut rest = seqs.as_slice();
        for part in self.parts() {
            let (in_part, later) = rest.split_at(rest.partition_point(|seq| *seq < part.seqs.end));
            rest = later;
            if !in_part.is_empty() {
                let rows = part.lines_at(in_part)?;
                let texts = rows.texts("line");
                let line = |(row, seq): (usize, &u64)| Some((*seq, texts.get(row)?.to_owned()));
                lines.extend(rows.seqs().iter().enumerate().filter_map(line));
            }
        }
        Ok(lines)
    }
}

impl Selection {
    /// Calls `visit` with the key and the sequence number of each selected entry of a part.
    pub(crate) fn each(
        self,
        part: &Segment,
        mut visit: impl FnMut(&str, u64),
    ) -> anyhow::Result<()> {
        let column = self.key().column();
        let rows = part.read_with_retracted(&[column, "kind", "op"])?;
        let keys = rows.texts(column);
        let kinds = rows.texts("kind");
        let operations = rows.texts("op");

        for (row, seq) in rows.seqs().iter().enumerate() {
            let is_record = kinds.get(row).is_some_and(|kind| kind != tenant::KIND);
            let is_selected = match self {
                Self::All => true,
                Self::Decisions => kinds.get(row) == Some(RecordKind::Decision.name()),
                Self::Records => is_record,
                Self::Judged | Self::BySubject => {
                    is_record || operations.get(row) == Some("value.erase")
                }
            };
            if is_selected && let Some(key) = keys.get(row) {
                visit(key, *seq);
            }
        }
        Ok(())
    }

    fn key(self) -> KeyColumn {
        match self {
            Self::All | Self::Decisions | Self::Records | Self::Judged => KeyColumn::Decision,
            Self::BySubject => KeyColumn::Subject,
        }
    }
}

/// Returns the entries of the first cases that together have about [`BATCH_ENTRIES`].
fn first_batch(cases: &[(String, Vec<u64>)]) -> Vec<u64> {
    let mut batch = Vec::new();
    for (_, seqs) in cases {
        batch.extend(seqs);
        if batch.len() >= BATCH_ENTRIES {
            break;
        }
    }
    batch
}

/// Parses a case's entries, in the ledger's order.
pub(crate) fn parse_entries(
    seqs: &[u64],
    lines: &HashMap<u64, String>,
) -> anyhow::Result<Vec<Entry>> {
    let parse = |seq| {
        let line = lines
            .get(seq)
            .with_context(|| format!("entry {seq} is not in the replica"))?;
        Ok(Entry::parse(line.as_bytes())?)
    };
    seqs.iter().map(parse).collect()
}
