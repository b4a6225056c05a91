//! Reads a journal's segments to find its name, its next number and its open calls.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::file::{Event, EventOutline, FIRST_INGEST_NUMBER, Lines, Size, byte_count, decode};

/// The number under which `calls.jsonl`, the only file of releases before 0.1.0, counts as a segment.
pub(super) const LEGACY_SEGMENT: u64 = 0;

/// A lower bound on the length of a line that assigns a call number.
const MIN_LINE_LEN: u64 = 12;

/// The placeholder for the fields of a call whose line is unreadable.
pub(super) const UNKNOWN: &str = "unknown: its line in the journal is damaged";

pub(super) fn segment_path(folder: &Path, number: u64) -> PathBuf {
    match number {
        LEGACY_SEGMENT => folder.join("calls.jsonl"),
        _ => folder.join(format!("calls-{number:012}.jsonl")),
    }
}

pub(super) fn segment_number(name: &str) -> Option<u64> {
    match name.strip_prefix("calls")?.strip_suffix(".jsonl")? {
        "" => Some(LEGACY_SEGMENT),
        rest => rest.strip_prefix('-')?.parse().ok(),
    }
}

/// The result of replaying one segment.
#[derive(Default)]
pub(super) struct SegmentSummary {
    pub(super) number: u64,
    pub(super) size: Size,
    pub(super) is_damaged: bool,
    /// Only one that was kept for the backup, and then put back, has none.
    pub(super) has_header: bool,
    /// The numbers that still have lines, although the ledger has their records.
    pub(super) recorded: BTreeSet<u64>,
}

/// The state that a journal's files describe.
pub(super) struct Replay {
    pub(super) name: Option<String>,
    /// The next call number.
    pub(super) next: u64,
    pub(super) open: BTreeMap<u64, String>,
    /// Oldest first.
    pub(super) segments: Vec<SegmentSummary>,
    /// The damaged bytes that do not yet account for a missing number.
    damaged_bytes: u64,
    /// The number of damaged lines since the last one that shows a call number.
    trailing_damaged: u64,
}

impl Replay {
    /// Replays all segments in `folder`.
    pub(super) fn scan(folder: &Path) -> io::Result<Self> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(folder)? {
            if let Some(number) = entry?.file_name().to_str().and_then(segment_number) {
                numbers.push(number);
            }
        }
        numbers.sort_unstable();

        let mut replay = Self {
            name: None,
            next: 1,
            open: BTreeMap::new(),
            segments: Vec::new(),
            damaged_bytes: 0,
            trailing_damaged: 0,
        };
        for number in numbers {
            replay.read_segment(folder, number)?;
        }

        // Damaged lines at the end may have assigned numbers, which must not be reused.
        for _ in 0..replay.trailing_damaged {
            replay.open.insert(replay.next, UNKNOWN.to_owned());
            replay.next += 1;
        }
        Ok(replay)
    }

    fn read_segment(&mut self, folder: &Path, number: u64) -> io::Result<()> {
        let mut lines = Lines::open(&segment_path(folder, number))?;
        let mut pending = BTreeSet::new();
        let mut segment = SegmentSummary::default();

        while let Some(line) = lines.read()? {
            segment.size.bytes += byte_count(line) + 1;

            // Without a checksum, only decoding the records shows whether they are intact.
            let is_intact = !line.starts_with(b"{") || decode::<Event>(line).is_some();
            let decoded = if is_intact {
                decode::<EventOutline>(line)
            } else {
                None
            };
            let Some((_, event)) = decoded else {
                segment.is_damaged = true;
                self.damaged_bytes += byte_count(line) + 1;
                self.trailing_damaged += 1;
                continue;
            };

            match &event {
                Event::Header(..) => segment.has_header = true,
                Event::Finished(batch, _) | Event::Ingested(batch, _) => {
                    pending.insert(*batch);
                }
                Event::Recorded(batches) => {
                    for batch in batches {
                        if pending.remove(batch) {
                            segment.recorded.insert(*batch);
                        }
                    }
                }
                _ => {}
            }
            self.apply(event);
        }

        segment.number = number;
        segment.size.batches = pending.len();
        self.segments.push(segment);
        Ok(())
    }

    fn apply(&mut self, event: EventOutline) {
        match event {
            Event::Header(name, next) => {
                // An earlier release, run on this folder, has started a numbering of its own.
                if self.name.as_ref().is_some_and(|known| *known != name) {
                    self.next = next;
                    self.open.clear();
                }
                self.advance(next, next);
                self.name = Some(name);
            }
            Event::Started(call, fields) => {
                self.advance(call, call.saturating_add(1));
                self.open.insert(call, fields);
            }
            Event::Finished(call, _) => {
                self.advance(call, call.saturating_add(1));
                self.open.remove(&call);
            }
            Event::Recorded(calls) => {
                for call in calls.into_iter().filter(|call| *call < FIRST_INGEST_NUMBER) {
                    self.next = self.next.max(call + 1);
                    self.open.remove(&call);
                }
            }
            Event::Ingested(number, _) if number < FIRST_INGEST_NUMBER => {
                self.advance(number, number + 1);
            }
            Event::Ingested(..) | Event::Spooled(..) => {}
        }
    }

    /// Moves on to the number `next`, and opens a placeholder for each unseen number below `seen`.
    /// Numbers are assigned in order, so such a number was on a damaged line.
    fn advance(&mut self, seen: u64, next: u64) {
        // Only as many numbers can be lost as fit into the damaged bytes.
        let gap = seen.saturating_sub(self.next);
        if gap <= self.damaged_bytes / MIN_LINE_LEN {
            self.damaged_bytes -= gap * MIN_LINE_LEN;
            let skipped = (self.next..seen).map(|call| (call, UNKNOWN.to_owned()));
            self.open.extend(skipped);
        }

        if seen >= self.next {
            self.trailing_damaged = 0;
        }
        self.next = self.next.max(next.min(FIRST_INGEST_NUMBER));
    }
}
