//! Finds gaps in the numbers that gateways and buffered SDKs give their records.
//!
//! It sums what the saved query `completeness` lists by source, from runs of consecutive numbers
//! that are stored for each segment.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::arrow::array::AsArray as _;
use datafusion::arrow::datatypes::UInt64Type;

use crate::replica::Snapshot;
use crate::replica::segment::Segment;

/// A newer record may have overtaken one that is still on its way.
const SETTLED_AFTER_MICROS: u64 = 10 * 60 * 1_000_000;

/// Among this many entries at the start of a pruned replica, numbers may be out of order.
const UNORDERED_ENTRIES: u64 = 10_000;

/// The first and the last number of each run.
type Runs = Vec<(u64, u64)>;

/// Runs by source, then by actor and by whether the outcome is unknown.
type Sources = BTreeMap<String, BTreeMap<(String, bool), Runs>>;

/// The sums over one source, or over all.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Numbering {
    pub(crate) numbered: u128,
    pub(crate) recorded: u128,
    pub(crate) without_outcome: u128,
    /// The actors that used a source's numbers, besides the first.
    pub(crate) other_actors: usize,
}

impl Numbering {
    pub(crate) fn of(snapshot: &Snapshot) -> anyhow::Result<Self> {
        let mut sums = Self::default();
        for own in Self::by_source(snapshot)?.into_values() {
            sums.numbered += own.numbered;
            sums.recorded += own.recorded;
            sums.without_outcome += own.without_outcome;
            sums.other_actors += own.other_actors;
        }
        Ok(sums)
    }

    pub(crate) fn by_source(snapshot: &Snapshot) -> anyhow::Result<BTreeMap<String, Self>> {
        let sealed = snapshot.checkpoint.sealed().0;
        let cutoff = sealed.saturating_sub(SETTLED_AFTER_MICROS);
        let first = snapshot.first.0;
        let [mut all, mut settled, mut unordered] = [const { Sources::new() }; 3];
        for part in snapshot.parts() {
            let recorded = part.outline.recorded;
            let Some(recorded) = recorded.filter(|_| is_numbered(part)) else {
                continue;
            };

            let own = stored(part)?;
            if recorded.last <= cutoff {
                add(&mut settled, own.clone());
            } else if recorded.first <= cutoff {
                add(&mut settled, read(part, |_, time| time <= cutoff)?);
            }

            let end = first + UNORDERED_ENTRIES;
            if first > 0 && part.seqs.start < end {
                add(
                    &mut unordered,
                    read(part, |seq, time| seq < end && time <= cutoff)?,
                );
            }
            add(&mut all, own);
        }

        let mut sums = BTreeMap::<_, Self>::new();
        for (source, runs) in &all {
            let Some((oldest, newest)) = bounds(&settled, source) else {
                continue;
            };
            let skipped = bounds(&unordered, source).map(|(_, last)| last.saturating_add(1));
            let start = skipped.unwrap_or(if first == 0 { 1 } else { oldest });
            sums.entry(source.clone())
                .or_default()
                .add(runs, (start, newest));
        }
        Ok(sums)
    }

    /// Adds one source's records within a run of expected numbers.
    fn add(&mut self, source: &BTreeMap<(String, bool), Runs>, expected: (u64, u64)) {
        let mut actors = BTreeSet::new();
        let mut recorded = Vec::new();
        let mut unknown = Vec::new();
        for ((actor, is_unknown), runs) in source {
            let cut = |run: &(u64, u64)| (run.0.max(expected.0), run.1.min(expected.1));
            for run in runs.iter().map(cut).filter(|run| run.0 <= run.1) {
                actors.insert(actor);
                recorded.push(run);
                unknown.extend(is_unknown.then_some(run));
            }
        }

        if let Some(others) = actors.len().checked_sub(1) {
            self.numbered += count(vec![expected]);
            self.recorded += count(recorded);
            self.without_outcome += count(unknown);
            self.other_actors += others;
        }
    }
}

fn is_numbered(segment: &Segment) -> bool {
    segment.outline.may_have("source_seq", |_| true)
}

/// Stores a segment's runs, unless they are stored already.
pub(crate) fn prepare(segment: &Segment) -> anyhow::Result<()> {
    if is_numbered(segment) {
        stored(segment)?;
    }
    Ok(())
}

fn stored(segment: &Segment) -> anyhow::Result<Sources> {
    segment.derive("numbers", &(), || read(segment, |_, _| true))
}

/// Returns the runs of the entries whose sequence number and time `accept` selects.
fn read(segment: &Segment, accept: impl Fn(u64, u64) -> bool) -> anyhow::Result<Sources> {
    let rows = segment.read(&["actor", "error_type", "source", "source_seq", "time"])?;
    let [actors, errors, names] = ["actor", "error_type", "source"].map(|name| rows.texts(name));
    let numbers = rows.column("source_seq").as_primitive::<UInt64Type>();
    let times = rows.times("time");
    let mut found = BTreeMap::<_, Runs>::new();
    for (row, (seq, number)) in rows.seqs().iter().zip(numbers).enumerate() {
        if let (Some(source), Some(number), Some(time)) = (names.get(row), number, times(row))
            && accept(*seq, time.0)
        {
            let is_unknown = errors.get(row) == Some("gateway-stopped");
            let key = (source, actors.get(row).unwrap_or_default(), is_unknown);
            found.entry(key).or_default().push((number, number));
        }
    }

    let mut sources = Sources::new();
    for ((source, actor, is_unknown), runs) in found {
        let own = sources.entry(source.to_owned()).or_default();
        own.insert((actor.to_owned(), is_unknown), joined(runs));
    }
    Ok(sources)
}

fn add(sources: &mut Sources, more: Sources) {
    for (source, more) in more {
        let own = sources.entry(source).or_default();
        for (key, runs) in more {
            own.entry(key).or_default().extend(runs);
        }
    }
}

/// Returns the lowest and the highest number of a source.
fn bounds(sources: &Sources, source: &str) -> Option<(u64, u64)> {
    let runs = sources.get(source)?.values().flatten().copied();
    runs.reduce(|all, run| (all.0.min(run.0), all.1.max(run.1)))
}

/// Joins the runs that overlap or touch.
fn joined(mut runs: Runs) -> Runs {
    runs.sort_unstable();
    runs.dedup_by(|next, kept| {
        let touches = next.0 <= kept.1.saturating_add(1);
        if touches {
            kept.1 = kept.1.max(next.1);
        }
        touches
    });
    runs
}

/// Counts the distinct numbers.
fn count(runs: Runs) -> u128 {
    let runs = joined(runs).into_iter();
    runs.map(|(first, last)| u128::from(last - first) + 1).sum()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]

    use std::time::Duration;

    use candor_ledger::ids::Seq;
    use serde_json::json;

    use super::Numbering;
    use crate::sql::saved;
    use crate::testing::{rows, tables, with_ledger};

    #[test]
    fn the_stored_runs_give_the_sums_of_the_saved_query() {
        with_ledger(async |ledger| {
            let expect = async |expected: &str| {
                let tables = tables(&ledger.replica().await).await;
                let sql = format!(
                    "SELECT concat_ws(' ', SUM(numbered), SUM(recorded), SUM(without_outcome), \
                     SUM(other_actors)) AS sums FROM (\n{}\n)",
                    saved::find("completeness").unwrap().sql
                );
                let listed = tables.query(&sql, Vec::new(), None).await.unwrap();
                assert_eq!(rows(&listed, "sums"), [expected]);

                let sums = Numbering::of(&tables.snapshot).unwrap();
                let found = format!(
                    "{} {} {} {}",
                    sums.numbered, sums.recorded, sums.without_outcome, sums.other_actors
                );
                assert_eq!(found, expected);
            };
            let add = |records| ledger.add_all(&json!({"id": "d", "source": "a"}), &records);
            add(json!([{"source_seq": 1}, {"source_seq": 2}, {"source_seq": 5}]));
            ledger.fill_segment();
            add(json!([
                {"source_seq": 2, "by": "other"},
                {"source_seq": 7, "error_type": "gateway-stopped"},
                {"source_seq": 3, "source": "b"},
                {"source_seq": 4, "tenant": "other"},
            ]));
            ledger.advance(Duration::from_hours(1));
            add(json!([{"source_seq": 6}, {"source_seq": 9}]));
            ledger.fill_segment();
            expect("10 6 1 1").await;
            ledger.advance(Duration::from_hours(1));
            expect("12 7 1 1").await;

            while ledger.end().0 < 64 + super::UNORDERED_ENTRIES {
                ledger.add(json!({"id": format!("f{}", ledger.end()), "kind": "outcome"}));
            }
            add(json!([{"source_seq": 11}, {"source_seq": 40, "source": "c"}]));
            ledger.advance(Duration::from_hours(1));
            ledger.replica().await.remove(Seq(64)).unwrap();
            expect("3 2 0 0").await;
        });
    }
}
