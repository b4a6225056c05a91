//! Remembers which segments have nothing to erase, so that a run need not read them again.
//!
//! A mark can only keep a segment from being examined. It never makes a content due.

use std::collections::BTreeMap;

use candor_ledger::entry::tenant;
use serde::{Deserialize, Serialize};

use super::Rules;
use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::segment::Segment;
use crate::sql::seq_condition;

const FILE: &str = "retention";

/// The words with which a condition can depend on the time, or on another case's entries.
const UNSTABLE_WORDS: [&str; 8] = [
    "current_", "from", "local", "now", "rand", "select", "today", "uuid",
];

#[derive(Default, Deserialize, Serialize)]
pub(super) struct Marks {
    /// The digest of the rules, and the first entry that the marks do not take into account.
    rules: String,
    end: u64,
    /// By the segment's first entry, with its digest.
    segments: BTreeMap<u64, ([u8; 32], Mark)>,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Serialize)]
pub(super) enum Mark {
    /// No record has contents left. That is final.
    Erased,
    /// Nothing is due before this time, unless the rules change or one of the cases gets an entry.
    NotDueBefore(u64),
}

/// Conditions on `entries` that leave out only erased records, and their erasures.
pub(super) struct Unerased {
    pub(super) records: String,
    pub(super) erasures: String,
}

impl Marks {
    pub(super) fn load(snapshot: &Snapshot) -> Self {
        let mut marks: Self = snapshot.derived.read(FILE, &()).unwrap_or_default();
        marks.segments.retain(|first, _| *first >= snapshot.first.0);
        marks
    }

    /// Two runs may overwrite each other's marks. Each set is consistent in itself.
    pub(super) fn save(&self, snapshot: &Snapshot) {
        snapshot.derived.write(FILE, &(), self);
    }

    pub(super) fn get(&self, part: &Segment) -> Option<Mark> {
        let (digest, mark) = self.segments.get(&part.seqs.start)?;
        (part.digest() == Some(*digest)).then_some(*mark)
    }

    /// The tail gets no mark.
    pub(super) fn set(&mut self, part: &Segment, mark: Mark) {
        if let Some(digest) = part.digest() {
            self.segments.insert(part.seqs.start, (digest, mark));
        }
    }

    pub(super) fn unerased(&self, snapshot: &Snapshot) -> Unerased {
        let parts = snapshot.parts();
        let parts = parts.filter(|part| self.get(part) != Some(Mark::Erased));
        let seqs: Vec<_> = parts.map(|part| part.seqs.clone()).collect();
        let first = seqs.first().map_or(0, |seqs| seqs.start);
        Unerased {
            records: seq_condition(seqs),
            erasures: format!("seq >= {first}"),
        }
    }

    /// Drops the marks that these rules or the snapshot's new entries may have outdated.
    pub(super) fn update(&mut self, rules: &Rules, snapshot: &Snapshot) -> anyhow::Result<()> {
        let digest = rules.digest()?;
        if digest != self.rules || has_unstable_condition(rules) {
            self.segments.retain(|_, (_, mark)| *mark == Mark::Erased);
        }

        let end = self.end;
        if self
            .segments
            .values()
            .any(|(_, mark)| *mark != Mark::Erased)
        {
            for part in snapshot.parts().filter(|part| part.seqs.end > end) {
                self.drop_touched_by(part, snapshot)?;
            }
        }

        self.rules = digest;
        self.end = snapshot.tail.seqs.end;
        Ok(())
    }

    fn drop_touched_by(&mut self, part: &Segment, snapshot: &Snapshot) -> anyhow::Result<()> {
        let rows = part.read_with_retracted(&["subject"])?;
        let subjects = rows.texts("subject");
        let first_new = rows.seqs().partition_point(|seq| *seq < self.end);
        let touched =
            Filter::from_values((first_new..rows.len()).filter_map(|row| subjects.get(row)));

        for older in snapshot.parts_with(KeyColumn::Subject, &touched, self.end)? {
            if !matches!(self.get(&older), Some(Mark::NotDueBefore(_))) {
                continue;
            }

            // A subject without contents, such as that of these runs, can be in every segment.
            let with_contents = older.derive("contents-filter", &(), || {
                let subjects = subjects_with_contents(&older)?;
                Ok(Filter::from_values(subjects.iter().map(String::as_str)))
            })?;
            if with_contents.intersects(&touched) {
                self.segments.remove(&older.seqs.start);
            }
        }
        Ok(())
    }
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
