//! Remembers what runs have found in each segment, so that one with nothing due is not read again.
//!
//! That can only keep a segment from being examined. It never makes a content due.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_ledger::entry::tenant;
use candor_ledger::time::Micros;
use serde::{Deserialize, Serialize};

use super::{Rules, periods};
use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::segment::Segment;
use crate::sql::seq_condition;

const FILE: &str = "retention";

/// Changes with the records that a rule matches.
const VERSION: u32 = 2;

/// The words with which a condition can depend on the time, or on another case's entries.
const UNSTABLE_WORDS: [&str; 8] = [
    "current_", "from", "local", "now", "rand", "select", "today", "uuid",
];

#[derive(Default, Deserialize, Serialize)]
pub(super) struct ExaminedSegments {
    /// The digest of the rules.
    rules: String,
    /// The first entry that is not taken into account, and the leaf hash of the one before.
    end: u64,
    leaf: Option<[u8; 32]>,
    /// By the segment's first entry.
    segments: BTreeMap<u64, Contents>,
}

/// The state of a segment's contents.
#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
pub(super) enum Contents {
    /// No record has any left.
    Erased,
    /// Nothing is due before this time, unless the rules change or one of the cases gets an entry.
    NotDueBefore(u64),
}

/// Conditions on `entries` that leave out only erased records, and their erasures.
pub(super) struct Unerased {
    pub(super) records: String,
    pub(super) erasures: String,
}

impl ExaminedSegments {
    /// Returns what was stored, if it rests on this snapshot's entries. A restore can lose
    /// erasures, and bring their contents back.
    pub(super) fn load(snapshot: &Snapshot) -> anyhow::Result<Self> {
        let mut examined: Self = snapshot.derived.read(FILE, &VERSION).unwrap_or_default();
        if examined.leaf.is_none() || examined.leaf != leaf_before(snapshot, examined.end)? {
            return Ok(Self::default());
        }

        examined.segments = examined.segments.split_off(&snapshot.first.0);
        Ok(examined)
    }

    /// Two runs may overwrite each other's file. Each is consistent in itself.
    pub(super) fn save(&self, snapshot: &Snapshot) {
        snapshot.derived.write(FILE, &VERSION, self);
    }

    fn get(&self, part: &Segment) -> Option<Contents> {
        self.segments.get(&part.seqs.start).copied()
    }

    /// The tail is not remembered, because it grows.
    pub(super) fn set(&mut self, part: &Segment, contents: Contents) {
        if part.path().is_some() {
            self.segments.insert(part.seqs.start, contents);
        }
    }

    pub(super) fn unerased(&self, snapshot: &Snapshot) -> Unerased {
        let parts = snapshot.parts();
        let parts = parts.filter(|part| self.get(part) != Some(Contents::Erased));
        let seqs: Vec<_> = parts.map(|part| part.seqs.clone()).collect();
        let first = seqs.first().map_or(0, |seqs| seqs.start);
        Unerased {
            records: seq_condition(seqs),
            erasures: format!("seq >= {first}"),
        }
    }

    /// Returns the parts that may have a record which is due by a time, in order.
    pub(super) fn possibly_due(
        &mut self,
        rules: &Rules,
        snapshot: &Snapshot,
        by: Micros,
    ) -> anyhow::Result<Vec<Arc<Segment>>> {
        self.forget_outdated(rules, snapshot)?;

        let mut parts = Vec::new();
        for part in snapshot.parts() {
            let may_be_due = match self.get(part) {
                Some(Contents::Erased) => false,
                Some(Contents::NotDueBefore(time)) => time <= by.0,
                None => periods::may_be_due(&rules.rule, &part.outline, by.0)?,
            };
            if may_be_due {
                parts.push(Arc::clone(part));
            }
        }
        Ok(parts)
    }

    /// Forgets the times that these rules or the snapshot's new entries may have changed.
    fn forget_outdated(&mut self, rules: &Rules, snapshot: &Snapshot) -> anyhow::Result<()> {
        let digest = rules.digest()?;
        if digest != self.rules || has_unstable_condition(rules) {
            self.segments
                .retain(|_, contents| *contents == Contents::Erased);
        }

        if self
            .segments
            .values()
            .any(|contents| *contents != Contents::Erased)
        {
            let touched = subjects_from(snapshot, self.end)?;
            for older in snapshot.parts_with(KeyColumn::Subject, &touched, self.end)? {
                // A subject without contents, such as that of these runs, can be in every segment.
                if matches!(self.get(&older), Some(Contents::NotDueBefore(_)))
                    && contents_filter(&older)?.intersects(&touched)
                {
                    self.segments.remove(&older.seqs.start);
                }
            }
        }

        self.rules = digest;
        self.end = snapshot.tail.seqs.end;
        self.leaf = leaf_before(snapshot, self.end)?;
        Ok(())
    }
}

/// Returns the leaf hash of the entry before `end`, if the snapshot has that entry.
fn leaf_before(snapshot: &Snapshot, end: u64) -> anyhow::Result<Option<[u8; 32]>> {
    let last = end.saturating_sub(1);
    let part = snapshot.parts().rfind(|part| part.seqs.contains(&last));
    part.map(|part| Ok(part.leaf_at(last)?.0)).transpose()
}

/// Returns a filter of the subjects of the entries from `first` on.
fn subjects_from(snapshot: &Snapshot, first: u64) -> anyhow::Result<Filter> {
    let mut filters = Vec::new();
    for part in snapshot.parts().filter(|part| part.seqs.end > first) {
        let rows = part.read_with_retracted(&["subject"])?;
        let subjects = rows.texts("subject");
        let new = rows.seqs().partition_point(|seq| *seq < first)..rows.len();
        filters.push(Filter::from_values(new.filter_map(|row| subjects.get(row))));
    }
    Ok(Filter::union(filters))
}

/// Returns the stored filter of [`subjects_with_contents`].
pub(super) fn contents_filter(part: &Segment) -> anyhow::Result<Filter> {
    part.derive("contents-filter", &(), || {
        let subjects = subjects_with_contents(part)?;
        Ok(Filter::from_values(subjects.iter().map(String::as_str)))
    })
}

/// A word in a text or in a name counts too, which only costs time.
fn has_unstable_condition(rules: &Rules) -> bool {
    let mut conditions = rules.rule.iter().filter_map(|rule| rule.condition.as_ref());
    conditions.any(|condition| {
        let condition = condition.to_lowercase();
        UNSTABLE_WORDS.iter().any(|word| condition.contains(word))
    })
}

/// Returns the subject of each record in a segment that has, or had, contents.
pub(super) fn subjects_with_contents(part: &Segment) -> anyhow::Result<Vec<String>> {
    if !part.outline.may_have("content", |_| true) {
        return Ok(Vec::new());
    }

    let rows = part.read_with_retracted(&["content", "kind", "subject"])?;
    let contents = rows.texts("content");
    let kinds = rows.texts("kind");
    let subjects = rows.texts("subject");

    let has_contents = |row: &usize| {
        contents.get(*row).is_some() && kinds.get(*row).is_some_and(|kind| kind != tenant::KIND)
    };
    let with_contents = (0..rows.len()).filter(has_contents);
    let subjects = with_contents.filter_map(|row| subjects.get(row));
    Ok(subjects.map(str::to_owned).collect())
}
