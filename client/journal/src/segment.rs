//! Sends the records of one file to the ledger, holding one round of them in memory.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use crate::dead_letter::DeadLetter;
use crate::file::{Event, Lines, decode};
use crate::journaled::{Origin, PendingBatch};
use crate::kept::Placement;
use crate::resolver::resolve;
use crate::sender::{ROUND_RECORDS, Sender};

/// A round ends once it has this many stored bytes.
const ROUND_BYTES: usize = 4 << 20;

/// The result of an attempt to send a file.
#[derive(Default)]
pub(crate) struct Attempt {
    /// The numbers whose records are now in the ledger.
    pub(crate) recorded: BTreeSet<u64>,
    pub(crate) placement: Placement,
    /// True if the file has damaged lines, which compacting or removing it would destroy.
    pub(crate) is_damaged: bool,
    /// The batches that a resolver holds back.
    pub(crate) waiting: Vec<PendingBatch>,
    /// The reason why the other records are still pending.
    pub(crate) error: Option<String>,
}

impl Attempt {
    /// Whether the file has lines that must not be read again.
    pub(crate) fn needs_compaction(&self) -> bool {
        self.is_damaged || !self.recorded.is_empty()
    }

    /// Resolves the batches, and sends those that need not wait.
    pub(crate) async fn send_round(
        &mut self,
        mut batches: Vec<PendingBatch>,
        sender: &mut Sender,
        is_in_sync: bool,
        mut on_rejected: impl FnMut(u64, DeadLetter),
    ) {
        match resolve(&mut sender.resolvers, &mut batches, is_in_sync).await {
            Ok(waiting) => self.waiting.extend(waiting),
            Err(error) => {
                self.error = Some(sender.note_failure(&error));
                return;
            }
        }

        let round = sender.send(&batches, is_in_sync).await;
        for (number, letter) in round.dead_letters {
            on_rejected(number, letter);
        }
        self.recorded.extend(round.recorded);
        self.placement.extend(round.placement);
        self.error = round.error;
    }
}

/// Sends a file's records in order, and passes each dead letter to `on_rejected` with the number of
/// its batch. `is_in_sync` means that none of them was sent before.
pub(crate) async fn send(
    path: &Path,
    sender: &mut Sender,
    is_in_sync: bool,
    mut on_rejected: impl FnMut(u64, DeadLetter),
) -> io::Result<Attempt> {
    let mut lines = Lines::open(path)?;
    let mut attempt = Attempt::default();
    loop {
        let batches = read_round(&mut lines, &mut attempt.is_damaged)?;
        if batches.is_empty() {
            return Ok(attempt);
        }

        attempt
            .send_round(batches, sender, is_in_sync, &mut on_rejected)
            .await;
        if attempt.error.is_some() {
            if attempt.needs_compaction() {
                attempt.is_damaged |= has_damage(&mut lines)?;
            }
            return Ok(attempt);
        }
    }
}

/// Returns whether any of the remaining lines is damaged.
fn has_damage(lines: &mut Lines) -> io::Result<bool> {
    while let Some(line) = lines.read()? {
        if decode::<Event>(line).is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads the batches of the next round. Sets `is_damaged` if it skips a damaged line.
pub(crate) fn read_round(
    lines: &mut Lines,
    is_damaged: &mut bool,
) -> io::Result<Vec<PendingBatch>> {
    let mut batches = Vec::new();
    let mut count = 0;
    let mut bytes = 0;
    while count < ROUND_RECORDS && bytes < ROUND_BYTES {
        let Some(line) = lines.read()? else { break };
        let Some((since, event)) = decode::<Event>(line) else {
            *is_damaged = true;
            continue;
        };

        let (number, origin, schema, records) = match event {
            Event::Finished(number, records) => (number, Origin::Call, None, records),
            Event::Ingested(number, records) => (number, Origin::Redelivered, None, records),
            Event::Spooled(number, spooled) => {
                let origin = if spooled.deduplicate {
                    Origin::Redelivered
                } else {
                    Origin::Program
                };
                (number, origin, Some(spooled.schema), vec![spooled.record])
            }
            Event::Header(..) | Event::Started(..) | Event::Recorded(_) => continue,
        };

        count += records.len();
        // The round holds the contents uncompressed.
        let contents = records.iter().flat_map(|record| &record.contents);
        bytes += line.len().max(
            contents
                .map(|(_, _, value)| crate::content::len(value))
                .sum(),
        );
        batches.push(PendingBatch {
            number,
            origin,
            since,
            schema,
            records: records.into_iter().map(Into::into).collect(),
        });
    }
    Ok(batches)
}
