//! Finds gaps in the numbers that gateways and buffered SDKs give their records.
//!
//! Each *source*, such as one gateway, numbers its records 1, 2, 3 and so on. If the ledger has 1,
//! 2 and 5, then five records were numbered and three recorded. Each segment stores its numbers as
//! *runs* of consecutive ones, here `(1, 2)` and `(5, 5)`.
//!
//! Records can arrive out of order, so 3 and 4 count as missing only once 5 is *settled*: it was
//! recorded at least ten minutes before the newest checkpoint.
//!
//! The sums equal those of the saved query `completeness`, which reads every record.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::arrow::array::AsArray as _;
use datafusion::arrow::datatypes::UInt64Type;

use crate::replica::Snapshot;
use crate::replica::segment::Segment;

/// The age at which a record is settled. Until then, lower numbers may still be on their way.
const SETTLED_AFTER_MICROS: u64 = 10 * 60 * 1_000_000;

/// Among this many entries at the start of a pruned replica, numbers may be out of order.
const UNORDERED_ENTRIES: u64 = 10_000;

/// The first and the last number of each run.
type NumberRuns = Vec<(u64, u64)>;

/// Runs by source, then by actor and by whether the outcome is unknown.
type RunsBySource = BTreeMap<String, BTreeMap<(String, bool), NumberRuns>>;

/// The sums over one source, or over all.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Numbering {
    /// The numbers that should be in the ledger.
    pub(crate) numbered: u128,
    /// Those of them that are.
    pub(crate) recorded: u128,
    /// The recorded calls whose gateway stopped before it knew their outcome.
    pub(crate) without_outcome: u128,
    /// The actors that used a source's numbers, besides the first.
    pub(crate) other_actors: usize,
    /// The absent numbers whose records may have expired. `numbered` leaves them out.
    pub(crate) expired: u128,
}

impl Numbering {
    pub(crate) fn from_snapshot(snapshot: &Snapshot) -> anyhow::Result<Self> {
        let mut sums = Self::default();
        for source in Self::by_source(snapshot)?.into_values() {
            sums.numbered += source.numbered;
            sums.recorded += source.recorded;
            sums.without_outcome += source.without_outcome;
            sums.other_actors += source.other_actors;
            sums.expired += source.expired;
        }
        Ok(sums)
    }

    /// Returns [`Self::expired`] for each source that has such numbers.
    pub(crate) fn expired_by_source(snapshot: &Snapshot) -> anyhow::Result<BTreeMap<String, i64>> {
        let mut expired = BTreeMap::new();
        if snapshot.expiries.removed.is_empty() {
            return Ok(expired);
        }

        for (source, sums) in Self::by_source(snapshot)? {
            if sums.expired > 0 {
                expired.insert(source, i64::try_from(sums.expired).unwrap_or(i64::MAX));
            }
        }
        Ok(expired)
    }

    /// Sums each source's numbers, up to the highest one that is settled.
    pub(crate) fn by_source(snapshot: &Snapshot) -> anyhow::Result<BTreeMap<String, Self>> {
        let sealed = snapshot.checkpoint.sealed().0;
        let cutoff = sealed.saturating_sub(SETTLED_AFTER_MICROS);
        let first = snapshot.first.0;

        let mut all = RunsBySource::new();
        let mut settled = RunsBySource::new();
        let mut unordered = RunsBySource::new();
        let mut expirable = ExpirableNumbers::default();
        for part in snapshot.parts() {
            let has_expired = snapshot.expiries.has_any_since(part.seqs.clone(), 0);
            if has_expired {
                expirable.last_part = Some(part.seqs.start);
            }
            if !has_numbered_records(part) {
                continue;
            }
            let Some(recorded) = part.outline.recorded else {
                continue;
            };

            let runs = stored_runs(part)?;
            if recorded.last <= cutoff {
                merge(&mut settled, runs.clone());
            } else if recorded.first <= cutoff {
                merge(&mut settled, read_runs(part, |_, time| time <= cutoff)?);
            }

            let end = first + UNORDERED_ENTRIES;
            if first > 0 && part.seqs.start < end {
                merge(
                    &mut unordered,
                    read_runs(part, |seq, time| seq < end && time <= cutoff)?,
                );
            }
            expirable.add(part.seqs.start, &runs);
            merge(&mut all, runs);
        }

        let mut sums = BTreeMap::<_, Self>::new();
        for (source, runs) in &all {
            let Some((lowest, highest)) = bounds(&settled, source) else {
                continue;
            };

            // Sources count from 1, but a pruned replica has lost their first numbers.
            let after_unordered =
                bounds(&unordered, source).map(|(_, last)| last.saturating_add(1));
            let start = after_unordered.unwrap_or(if first == 0 { 1 } else { lowest });
            let expirable = expirable.runs.remove(source).unwrap_or_default();
            sums.entry(source.clone())
                .or_default()
                .add(runs, (start, highest), &expirable);
        }
        Ok(sums)
    }

    /// Adds one source's records within a run of expected numbers.
    fn add(
        &mut self,
        source: &BTreeMap<(String, bool), NumberRuns>,
        expected: (u64, u64),
        expirable: &[(u64, u64)],
    ) {
        let (expected_first, expected_last) = expected;
        let clip =
            |&(first, last): &(u64, u64)| (first.max(expected_first), last.min(expected_last));
        let mut actors = BTreeSet::new();
        let mut recorded = Vec::new();
        let mut unknown = Vec::new();
        for ((actor, is_unknown), runs) in source {
            for run in runs.iter().map(clip).filter(|(first, last)| first <= last) {
                actors.insert(actor);
                recorded.push(run);
                if *is_unknown {
                    unknown.push(run);
                }
            }
        }

        if let Some(others) = actors.len().checked_sub(1) {
            let mut explained = recorded.clone();
            explained.extend(
                expirable
                    .iter()
                    .map(clip)
                    .filter(|(first, last)| first <= last),
            );
            let recorded = count(recorded);
            let expired = count(explained) - recorded;

            self.expired += expired;
            self.numbered += count(vec![expected]) - expired;
            self.recorded += recorded;
            self.without_outcome += count(unknown);
            self.other_actors += others;
        }
    }
}

/// The numbers that expired entries may have had. An expiry does not list them, so these are all
/// the numbers that each source was using around a segment with expired entries.
#[derive(Default)]
struct ExpirableNumbers {
    runs: BTreeMap<String, NumberRuns>,
    /// The first entry of the latest part with expired entries.
    last_part: Option<u64>,
    /// By source, the latest part that has its numbers, and the highest of them.
    latest: BTreeMap<String, (u64, u64)>,
}

impl ExpirableNumbers {
    /// Adds the numbers of one segment. `part` is the position of its first entry.
    fn add(&mut self, part: u64, sources: &RunsBySource) {
        for source in sources.keys() {
            let Some((lowest, highest)) = bounds(sources, source) else {
                continue;
            };
            let earlier = self.latest.insert(source.clone(), (part, highest));
            let (earlier_part, earlier_highest) = earlier.unwrap_or_default();

            let first = lowest.min(earlier_highest.saturating_add(1));
            let run = match self.last_part {
                Some(last) if last == part => (first, highest),
                Some(last) if last >= earlier_part => (first, lowest),
                _ => continue,
            };
            self.runs.entry(source.clone()).or_default().push(run);
        }
    }
}

fn has_numbered_records(segment: &Segment) -> bool {
    segment.outline.may_have("source_seq", |_| true)
}

/// Stores a segment's runs, unless they are stored already.
pub(crate) fn prepare(segment: &Segment) -> anyhow::Result<()> {
    if has_numbered_records(segment) {
        stored_runs(segment)?;
    }
    Ok(())
}

fn stored_runs(segment: &Segment) -> anyhow::Result<RunsBySource> {
    segment.derive("numbers", &(), || read_runs(segment, |_, _| true))
}

/// Returns the runs of the entries whose sequence number and time `accept` selects.
fn read_runs(segment: &Segment, accept: impl Fn(u64, u64) -> bool) -> anyhow::Result<RunsBySource> {
    let rows =
        segment.read_with_retracted(&["actor", "error_type", "source", "source_seq", "time"])?;
    let actors = rows.texts("actor");
    let errors = rows.texts("error_type");
    let names = rows.texts("source");
    let numbers = rows.column("source_seq").as_primitive::<UInt64Type>();
    let times = rows.times("time");

    let mut runs_by_key = BTreeMap::<_, NumberRuns>::new();
    for (row, (seq, number)) in rows.seqs().iter().zip(numbers).enumerate() {
        if let (Some(source), Some(number), Some(time)) = (names.get(row), number, times(row))
            && accept(*seq, time.0)
        {
            let is_unknown = errors.get(row) == Some("gateway-stopped");
            let key = (source, actors.get(row).unwrap_or_default(), is_unknown);
            runs_by_key.entry(key).or_default().push((number, number));
        }
    }

    let mut sources = RunsBySource::new();
    for ((source, actor, is_unknown), runs) in runs_by_key {
        let by_actor = sources.entry(source.to_owned()).or_default();
        by_actor.insert((actor.to_owned(), is_unknown), join_runs(runs));
    }
    Ok(sources)
}

fn merge(sources: &mut RunsBySource, more: RunsBySource) {
    for (source, more) in more {
        let by_actor = sources.entry(source).or_default();
        for (key, runs) in more {
            by_actor.entry(key).or_default().extend(runs);
        }
    }
}

/// Returns the lowest and the highest number of a source.
fn bounds(sources: &RunsBySource, source: &str) -> Option<(u64, u64)> {
    sources
        .get(source)?
        .values()
        .flatten()
        .copied()
        .reduce(|(lowest, highest), (first, last)| (lowest.min(first), highest.max(last)))
}

/// Joins the runs that overlap or touch.
fn join_runs(mut runs: NumberRuns) -> NumberRuns {
    runs.sort_unstable();
    runs.dedup_by(|(next_first, next_last), (_, last)| {
        let touches = *next_first <= last.saturating_add(1);
        if touches {
            *last = (*last).max(*next_last);
        }
        touches
    });
    runs
}

/// Counts the distinct numbers.
fn count(runs: NumberRuns) -> u128 {
    join_runs(runs)
        .into_iter()
        .map(|(first, last)| u128::from(last - first) + 1)
        .sum()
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

                let sums = Numbering::from_snapshot(&tables.snapshot).unwrap();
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
