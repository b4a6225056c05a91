//! Chooses the heads and time stamps that date a file's records. With only the newest ones, last
//! year's record would look as if no outsider had seen it until today.
//!
//! A file has room for only so many. So its records are put into groups that are as short in time as
//! possible, and the file gets the earliest proofs over the last record of each group.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use candor_ledger::anchoring::{
    CLOCK_TOLERANCE_MS, HEADS_MAX, LinkedHead, LinkedTimestamp, OutsideProofs,
};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::clock::{Dated, EntryDate};
use candor_macros::compiled_once;
use candor_proto::{ErrorCode, record_v1 as wire};

use super::{
    AnchorOptions, StoredHead, TIMESTAMP_ROUNDS_MAX, keep_new_signers, parse_tree, witnessed_size,
};
use crate::client::Client;
use crate::error::Error;
use crate::transport::endpoint::NodeChannel;

/// The records of heads that are read for one entry, if its first ones lack a witness.
const RECORDS_MAX: usize = 8;

/// The most groups of records. Each time stamp takes about 30 KB of a file.
const GROUPS_MAX: usize = 32;

/// The entries that stand for a range whose records the caller does not know.
const SAMPLES_MAX: u64 = 128;

impl Client {
    /// Adds the earliest heads and time stamps over the records in `entries`.
    pub(super) async fn date_records(
        &self,
        proofs: &mut OutsideProofs,
        checkpoint: &Head,
        entries: &RangeInclusive<Seq>,
        options: &AnchorOptions,
    ) -> Result<(), Error> {
        let last = [*entries.end()];
        proofs.timestamps = self.earliest_timestamps(checkpoint, &last).await?;
        if proofs.is_empty() {
            return Ok(());
        }

        let dates = match &options.dates {
            Some(dates) => dates.clone(),
            None => self.sample_dates(entries).await?,
        };
        let records = dates.iter().filter(|date| date.is_record);
        let records: Vec<_> = records.map(|date| date.dated).collect();

        // Each group needs about as many proofs as the last entry, and the first record is one more.
        let parties = proofs.heads.len().max(proofs.timestamps.len()).max(1);
        let groups = (HEADS_MAX / parties).saturating_sub(3).clamp(1, GROUPS_MAX);
        let mut chosen = spread(&records, groups);

        for stamp in self.earliest_timestamps(checkpoint, &chosen).await? {
            if proofs.timestamps.len() < HEADS_MAX && !proofs.timestamps.contains(&stamp) {
                proofs.timestamps.push(stamp);
            }
        }
        if !options.is_embedded {
            chosen.push(*entries.end());
            self.add_earliest_heads(proofs, checkpoint, &chosen).await?;
        }
        Ok(())
    }

    /// Returns the dates of evenly spaced entries. If they are not all, each stands for the records
    /// near it, whatever it is itself.
    async fn sample_dates(&self, entries: &RangeInclusive<Seq>) -> Result<Vec<EntryDate>, Error> {
        let first = entries.start().0;
        let len = entries.end().0.saturating_sub(first);
        let samples = len.clamp(1, SAMPLES_MAX);

        let position = |sample| Seq(first + len.saturating_mul(sample) / samples);
        let mut dates = Vec::new();
        for seq in (0..=samples).map(position).collect::<BTreeSet<_>>() {
            match self.entry(seq).await {
                Ok(read) => {
                    let mut date = EntryDate::from(&read.entry);
                    date.is_record |= len > SAMPLES_MAX;
                    dates.push(date);
                }
                // It belongs to another tenant, or has expired.
                Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(dates)
    }

    /// Returns the earliest time stamps over these entries, which ascend.
    async fn earliest_timestamps(
        &self,
        checkpoint: &Head,
        entries: &[Seq],
    ) -> Result<Vec<LinkedTimestamp>, Error> {
        let mut rounds = BTreeSet::new();
        let mut covered = TreeSize(0);
        for seq in entries {
            if covered.covers(*seq) {
                continue;
            }

            let first = rounds.last().copied().unwrap_or(1);
            let (round, stamp) = self.find_timestamp(*seq, first).await?;
            let Some(stamp) = stamp else {
                // The entry is too new, and the newest stamp covers the most.
                rounds.extend(round.checked_sub(1).filter(|newest| *newest > 0));
                break;
            };
            rounds.insert(round);
            covered = stamp.size;
        }

        let mut linked = Vec::new();
        for round in rounds {
            linked.extend(self.tokens_from(round, checkpoint).await?);
        }
        Ok(linked)
    }

    /// Returns each authority's first token in or after a round.
    async fn tokens_from(
        &self,
        first: u64,
        checkpoint: &Head,
    ) -> Result<Vec<LinkedTimestamp>, Error> {
        let mut linked = Vec::new();
        let mut seen = BTreeSet::new();
        for round in first..first + TIMESTAMP_ROUNDS_MAX {
            let Some(stamp) = self.stored_timestamp(round).await? else {
                break;
            };

            for authority in stamp.authorities() {
                if !seen.insert(authority.to_owned()) {
                    continue;
                }

                let (note, token) = self.read_timestamp(&stamp, authority).await?;
                if let Some(tree) = parse_tree(&note) {
                    let path = self.link_trees(checkpoint, &tree).await?;
                    linked.push(LinkedTimestamp::new(note, token, path));
                }
            }

            if stamp.is_complete {
                break;
            }
        }
        Ok(linked)
    }

    /// Adds the earliest heads over these entries, which ascend, as far as a file has room.
    ///
    /// # Errors
    /// See [`Client::link_trees`].
    #[compiled_once]
    pub(crate) async fn add_earliest_heads(
        &self,
        proofs: &mut OutsideProofs,
        checkpoint: &Head,
        entries: &[Seq],
    ) -> Result<(), Error> {
        // Without a newest head, there is no earlier one either.
        if proofs.heads.is_empty() {
            return Ok(());
        }

        let mut covered = TreeSize(0);
        for seq in entries {
            if covered.covers(*seq) {
                continue;
            }

            let heads = self.earliest_heads(*seq).await?;
            covered = heads.first().map_or(covered, |stored| stored.head.size);
            for stored in heads {
                let path = self.link_trees(checkpoint, &stored.head).await?;
                let linked = LinkedHead::new(stored.note.encode(), path);
                if proofs.heads.len() < HEADS_MAX && !proofs.heads.contains(&linked) {
                    proofs.heads.push(linked);
                }
            }
        }
        Ok(())
    }

    async fn earliest_heads(&self, seq: Seq) -> Result<Vec<StoredHead>, Error> {
        let mut heads = Vec::new();
        let mut after = seq;
        for _ in 0..RECORDS_MAX {
            let Some(position) = self.find_head(after).await? else {
                break;
            };
            after = position;

            // A head that was on its way while the entry was added does not cover it.
            let stored = StoredHead::read(&self.entry(position).await?);
            heads.extend(stored.filter(|stored| stored.head.size.covers(seq)));
            if witnessed_size(&heads, self.policy(), false).covers(seq) {
                break;
            }
        }
        keep_new_signers(&mut heads);
        Ok(heads)
    }

    async fn find_head(&self, after: Seq) -> Result<Option<Seq>, Error> {
        let send = |channel: NodeChannel, _| {
            let request = channel.request(wire::FindHeadRequest { after: after.0 });
            async move { channel.issues().find_head(request).await }
        };
        let read =
            |_, _, response: wire::FindHeadResponse| async move { Ok(response.seq.map(Seq)) };

        self.inner.read(None, send, read).await
    }
}

/// Returns the first record, and the last of each of at most `groups_max` groups. Records ascend.
fn spread(records: &[Dated], groups_max: usize) -> Vec<Seq> {
    let mut width_ms = CLOCK_TOLERANCE_MS / 2;
    let mut ends = group_ends(records, width_ms);
    while ends.len() > groups_max {
        width_ms += width_ms / 4;
        ends = group_ends(records, width_ms);
    }

    let first = records.first().map(|(seq, _)| *seq);
    let mut chosen: Vec<_> = first.into_iter().chain(ends).collect();
    chosen.dedup();
    chosen
}

/// Returns the last record of each group, if a group lasts at most `width_ms`.
fn group_ends(mut records: &[Dated], width_ms: u64) -> Vec<Seq> {
    let mut ends = Vec::new();
    while let Some((_, start)) = records.first() {
        let end = start.plus_millis(width_ms);
        let len = records.partition_point(|(_, time)| *time <= end);
        let (group, later) = records.split_at(len.max(1));
        ends.extend(group.last().map(|(seq, _)| *seq));
        records = later;
    }
    ends
}

#[cfg(test)]
mod tests {
    use candor_ledger::time::Micros;

    use super::*;

    #[test]
    fn a_quiet_day_gets_its_own_proof_beside_busy_ones() {
        const DAY_MS: u64 = 86_400_000;
        let day = |first: u64, len: u64, day: u64| {
            let time = move |at| Micros::from_millis(day * DAY_MS + at * 8_000);
            (0..len).map(move |at| (Seq(first + at), time(at)))
        };
        let days = [
            day(0, 10_000, 0),
            day(10_000, 1, 2),
            day(10_001, 10_000, 200),
        ];
        let records: Vec<_> = days.into_iter().flatten().collect();

        let chosen = spread(&records, GROUPS_MAX);
        assert!((GROUPS_MAX / 2..=GROUPS_MAX + 1).contains(&chosen.len()));
        for seq in [0, 9_999, 10_000, 20_000] {
            assert!(chosen.contains(&Seq(seq)), "{seq}: {chosen:?}");
        }
        assert_eq!(spread(&records, 1), [Seq(0), Seq(20_000)]);
        assert_eq!(spread(&[], 1), []);
    }
}
