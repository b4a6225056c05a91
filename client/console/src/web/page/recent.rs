//! Keeps the pages that have no stored totals from reading all history.

use std::collections::BTreeMap;

use candor_ledger::time::Micros;

use crate::replica::Snapshot;
use crate::replica::segment::Segment;
use crate::sql::seq_condition;

/// A page reads about this many entries unless the user asks for more.
pub(in crate::web) const RECENT_ENTRIES: u64 = 65_000;

/// The newest record of each kind, model and version.
type NewestUses = BTreeMap<[Option<String>; 3], u64>;

/// The newest segments of some sort.
pub(in crate::web) struct Recent {
    /// An SQL condition on `seq`.
    pub(in crate::web) condition: String,
    pub(in crate::web) is_all: bool,
}

impl Recent {
    /// Selects the newest segments with a record whose kind, model and version pass a test.
    pub(in crate::web) fn with(
        snapshot: &Snapshot,
        test: impl Fn([&str; 3]) -> bool,
    ) -> anyhow::Result<Self> {
        let mut ranges = Vec::new();
        let mut entries = 0;
        let mut is_all = true;
        for part in snapshot.parts().rev() {
            if !newest_uses(part)?.keys().any(|names| {
                test(
                    names
                        .each_ref()
                        .map(|name| name.as_deref().unwrap_or_default()),
                )
            }) {
                continue;
            }
            if entries >= RECENT_ENTRIES {
                is_all = false;
                break;
            }
            entries += part.seqs.end - part.seqs.start;
            ranges.push(part.seqs.clone());
        }
        Ok(Self {
            condition: seq_condition(ranges.into_iter().rev()),
            is_all,
        })
    }
}

/// Returns the time from which the newest events begin, unless all are few enough.
pub(in crate::web) fn start(snapshot: &Snapshot) -> Option<Micros> {
    let mut ends: Vec<_> = snapshot
        .parts()
        .filter_map(|part| Some((part.outline.activity?.last, part.seqs.end - part.seqs.start)))
        .collect();
    ends.sort_unstable();

    let mut entries = 0;
    while entries < RECENT_ENTRIES {
        entries += ends.pop()?.1;
    }
    ends.pop().map(|(time, _)| Micros(time))
}

/// Returns an SQL condition that keeps at least the newest record of each kind, model and version.
pub(in crate::web) fn newest_of_each_model(snapshot: &Snapshot) -> anyhow::Result<String> {
    let mut newest = NewestUses::new();
    for part in snapshot.parts() {
        newest.append(&mut newest_uses(part)?);
    }
    let mut seqs: Vec<_> = newest.into_values().collect();
    seqs.sort_unstable();
    Ok(seq_condition(seqs.into_iter().map(|seq| seq..seq + 1)))
}

pub(in crate::web) fn newest_uses(part: &Segment) -> anyhow::Result<NewestUses> {
    const COLUMNS: [&str; 3] = ["kind", "model", "model_version"];

    part.derive("uses", &(), || {
        let rows = part.read(&COLUMNS)?;
        let columns = COLUMNS.map(|name| rows.texts(name));
        let mut newest = BTreeMap::new();
        for (row, seq) in rows.seqs().iter().enumerate() {
            newest.insert(columns.map(|column| column.get(row)), *seq);
        }
        Ok(newest
            .into_iter()
            .map(|(names, seq)| (names.map(|name| name.map(str::to_owned)), seq))
            .collect())
    })
}
