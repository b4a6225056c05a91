//! Tells an idle ledger from an active one.
//!
//! A ledger never stops growing: it is sealed every minute, followers' reads are recorded, and each
//! stored head is an entry itself. Anchoring those would keep an idle ledger busy for ever.

use std::ops::Range;
use std::sync::Arc;

use candor_ledger::entry::{Body, Entry, reserved};
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::schema::field;

use crate::client::Client;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::range::RangeItem;

/// The tenant of the access trail.
const TRAIL_TENANT: &str = "_cluster";

impl Client {
    /// Returns whether any of these entries needs a new head or time stamp: whether one is more than
    /// a seal, an anchor, or a follower's read. An entry that this principal may not read counts.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn has_activity(&self, entries: Range<Seq>) -> Result<bool, Error> {
        // Single reads, because reading a range would itself be recorded in the access trail.
        for seq in (entries.start.0..entries.end.0).rev() {
            match self.entry(Seq(seq)).await {
                Ok(read) if is_routine(&read.entry) => {}
                Ok(_) => return Ok(true),
                // This principal may not read the entry, so it may be anything.
                Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => {
                    return Ok(true);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Returns the last entry from `from` on that this principal may export and that a head will
    /// follow. Needs the right `audit` or `audit-all`.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn last_activity(
        &self,
        from: Seq,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> Result<Option<Seq>, Error> {
        /// Positions read at a time.
        const STEP: u64 = 1_000;

        let mut end = checkpoint.size().0;
        while from.0 < end {
            let start = end.saturating_sub(STEP).max(from.0);
            let mut range = self.range(Seq(start), Seq(end - 1), Arc::clone(checkpoint))?;
            let mut last = None;
            while let Some(page) = range.page().await? {
                if let Some(seq) = page.iter().rev().find_map(activity_in) {
                    last = Some(seq);
                }
            }

            if last.is_some() {
                return Ok(last);
            }
            end = start;
        }
        Ok(None)
    }
}

fn activity_in(item: &RangeItem) -> Option<Seq> {
    let RangeItem::Entry(line) = item else {
        return None;
    };
    let entry = Entry::parse(line).ok()?;
    if is_routine(&entry) {
        return None;
    }
    Some(entry.seq)
}

fn is_routine(entry: &Entry) -> bool {
    match &entry.body {
        Body::Seal(_) => true,
        Body::RecordAdd(record) if entry.tenant == TRAIL_TENANT => {
            field::CLUSTER_EVENT.read(&record.record) == Some("ledger_read")
        }
        // An index run counts as activity: it proves nothing until a checker has cosigned it.
        _ => reserved::kind_of(entry).is_some_and(|kind| kind != reserved::INDEX),
    }
}
