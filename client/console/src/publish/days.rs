//! Divides a tenant's entries into the runs that each become one merged file.

use std::ops::Range;

use candor_ledger::time::Micros;

use crate::replica::Snapshot;

const DAY_MICROS: u64 = 24 * 60 * 60 * 1_000_000;

/// The tenant's entries of one day in one block. They are adjacent, as ledger time never goes back.
pub(super) struct Run {
    pub(super) day: String,
    /// The block's first sequence number.
    pub(super) block: u64,
    pub(super) seqs: Range<u64>,
}

/// Returns the runs from the entry `from` on: those that have ended, and the one that can grow.
pub(super) fn split(
    snapshot: &Snapshot,
    from: u64,
    block_entries: u64,
) -> anyhow::Result<(Vec<Run>, Option<Run>)> {
    let key = |time: Micros, seq: u64| (time.0 / DAY_MICROS, seq / block_entries);
    let mut runs: Vec<Run> = Vec::new();
    let mut last_key = None;

    for part in snapshot.parts().filter(|part| part.seqs.end > from) {
        let rows = part.read_with_retracted(&["time"])?;
        let time_of = rows.times("time");
        for (row, &seq) in rows.seqs().iter().enumerate() {
            if seq < from {
                continue;
            }

            let time = time_of(row).unwrap_or_default();
            match runs.last_mut() {
                Some(run) if last_key == Some(key(time, seq)) => run.seqs.end = seq + 1,
                _ => runs.push(Run {
                    day: day(time),
                    block: seq - seq % block_entries,
                    seqs: seq..seq + 1,
                }),
            }
            last_key = Some(key(time, seq));
        }
    }

    // No later entry can be recorded before the checkpoint's time.
    let next_key = key(snapshot.checkpoint.sealed(), snapshot.tail.seqs.end);
    let open = if last_key == Some(next_key) {
        runs.pop()
    } else {
        None
    };
    Ok((runs, open))
}

/// Formats the day of a time, in UTC.
pub(super) fn day(time: Micros) -> String {
    time.to_string().chars().take("YYYY-MM-DD".len()).collect()
}
