//! Verifies the entries about one subject, page by page, newest first.

use std::sync::Arc;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_proto::audit_v1::{ListLifecycleResponse, Proof};

use super::entry::verify_entry;
use crate::error::VerificationError;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};
use crate::response::recorded::Recorded;
use crate::response::trail::TrailEntry;

/// The most entries that are accepted on a node's word alone. It could invent them without end.
const UNSEALED_MAX: usize = 500_000;

/// A verified page, newest first.
pub(crate) struct Page {
    entries: Vec<TrailEntry>,
    checkpoint: Option<Arc<VerifiedCheckpoint>>,
}

/// The part of a lifecycle that has been read so far.
#[derive(Debug)]
pub(crate) struct LifecycleReader {
    tenant: String,
    subject: Subject,
    /// Newest first.
    entries: Vec<TrailEntry>,
    /// The checkpoint for all proofs, taken from the first page.
    checkpoint: Option<Arc<VerifiedCheckpoint>>,
    /// Whether the node is to get the newest entry sealed first.
    pub(crate) wants_seal: bool,
}

impl LifecycleReader {
    pub(crate) fn new(tenant: &str, subject: Subject) -> Self {
        Self {
            tenant: tenant.to_owned(),
            subject,
            entries: Vec::new(),
            checkpoint: None,
            wants_seal: true,
        }
    }

    /// The checkpoint of the pages read so far.
    pub(crate) fn checkpoint(&self) -> Option<&Arc<VerifiedCheckpoint>> {
        self.checkpoint.as_ref()
    }

    /// Returns whether the entries read so far reach back to this one.
    pub(crate) fn has_reached(&self, seq: Seq) -> bool {
        let oldest = self.entries.last();
        oldest.is_some_and(|event| event.entry.seq <= seq)
    }

    /// Verifies the next page, given its verified checkpoint.
    pub(crate) fn verify(
        &self,
        page: &ListLifecycleResponse,
        checkpoint: Option<Arc<VerifiedCheckpoint>>,
    ) -> Result<Page, VerificationError> {
        check_equal("the subject", &self.subject.to_string(), &page.subject)?;
        if !self.entries.is_empty()
            && checkpoint.as_ref().map(|checkpoint| checkpoint.size()) != self.size()
        {
            return Err(Unproven::Missing("one checkpoint for all pages").into());
        }
        if page.entries.is_empty() && !page.next_page_token.is_empty() {
            return Err(Unproven::Missing("an entry on each page").into());
        }

        let mut entries: Vec<TrailEntry> = Vec::with_capacity(page.entries.len());
        for proof in &page.entries {
            let event = self.entry(proof, checkpoint.as_ref())?;
            if let Some(newer) = entries.last().or(self.entries.last()) {
                check_adjacent(&newer.entry, &event.entry)?;
            }
            if event.path.is_none() && self.entries.len() >= UNSEALED_MAX {
                return Err(Unproven::Missing("a checkpoint for so many entries").into());
            }
            entries.push(event);
        }
        Ok(Page {
            entries,
            checkpoint,
        })
    }

    pub(crate) fn push(&mut self, page: Page) {
        self.entries.extend(page.entries);
        self.checkpoint = page.checkpoint;
    }

    /// Returns the entries from `oldest` on, newest first.
    pub(crate) fn into_entries_since(mut self, oldest: Seq) -> Vec<TrailEntry> {
        self.entries.retain(|event| event.entry.seq >= oldest);
        self.entries
    }

    /// Returns all entries, oldest first, and the checkpoint that they were verified against.
    ///
    /// # Errors
    /// Fails if the subject's first event is missing.
    pub(crate) fn finish(
        self,
    ) -> Result<(Vec<TrailEntry>, Option<Arc<VerifiedCheckpoint>>), Unproven> {
        if let Some(oldest) = self.entries.last()
            && (oldest.entry.n != 1 || oldest.entry.subject_prev.is_some())
        {
            let n = oldest.entry.n;
            return Err(Unproven::differs("the number of the first event", 1, n));
        }

        let mut entries = self.entries;
        entries.reverse();
        Ok((entries, self.checkpoint))
    }

    fn size(&self) -> Option<candor_ledger::ids::TreeSize> {
        self.checkpoint.as_ref().map(|checkpoint| checkpoint.size())
    }

    fn entry(
        &self,
        proof: &Proof,
        checkpoint: Option<&Arc<VerifiedCheckpoint>>,
    ) -> Result<TrailEntry, VerificationError> {
        let Recorded {
            entry,
            line,
            sealed,
            ..
        } = verify_entry(Some(proof), checkpoint)?;
        let covers = |checkpoint: &Arc<VerifiedCheckpoint>| checkpoint.size().covers(entry.seq);
        if sealed.is_none() && checkpoint.is_some_and(covers) {
            return Err(Unproven::Missing("the path of a sealed entry").into());
        }

        check_equal("the entry's tenant", &self.tenant, &entry.tenant)?;
        check_equal("the entry's subject", &self.subject, &entry.subject)?;

        let path = sealed.map(|sealed| sealed.path);
        Ok(TrailEntry { entry, line, path })
    }
}

/// Checks that `older` is the immediate predecessor of `newer`.
fn check_adjacent(newer: &Entry, older: &Entry) -> Result<(), Unproven> {
    let claimed = newer
        .subject_prev
        .map(|seq| seq.to_string())
        .unwrap_or_default();
    check_equal("the previous event", claimed, older.seq.to_string())?;
    let n = newer.n.saturating_sub(1);
    check_equal("the number of the previous event", n, older.n)?;

    if older.seq < newer.seq && older.time <= newer.time {
        Ok(())
    } else {
        let seq = older.seq;
        Err(Unproven::differs("the order of events", "ascending", seq))
    }
}
