//! Verifies the entries about one subject, page by page, newest first.

use std::sync::Arc;

use candor_ledger::entry::{Entry, Subject};
use candor_proto::audit_v1::{ListLifecycleResponse, Proof};

use super::entry::verify_entry;
use crate::error::VerificationError;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};
use crate::response::recorded::Recorded;
use crate::response::trail::TrailEntry;

/// The part of a lifecycle that has been read so far.
#[derive(Clone, Debug)]
pub(crate) struct LifecycleReader {
    tenant: String,
    subject: Subject,
    /// Newest first.
    entries: Vec<TrailEntry>,
    /// The checkpoint for all proofs, taken from the first page.
    checkpoint: Option<Arc<VerifiedCheckpoint>>,
}

impl LifecycleReader {
    pub(crate) fn new(tenant: &str, subject: Subject) -> Self {
        Self {
            tenant: tenant.to_owned(),
            subject,
            entries: Vec::new(),
            checkpoint: None,
        }
    }

    /// The checkpoint of the pages read so far.
    pub(crate) fn checkpoint(&self) -> Option<&Arc<VerifiedCheckpoint>> {
        self.checkpoint.as_ref()
    }

    /// The entries read so far, newest first.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().map(|event| &event.entry)
    }

    /// Verifies and adds a page, given the page's verified checkpoint.
    pub(crate) fn page(
        mut self,
        page: &ListLifecycleResponse,
        checkpoint: Option<Arc<VerifiedCheckpoint>>,
    ) -> Result<Self, VerificationError> {
        check_equal("the subject", &self.subject.to_string(), &page.subject)?;
        if !self.entries.is_empty()
            && checkpoint.as_ref().map(|checkpoint| checkpoint.size()) != self.size()
        {
            return Err(Unproven::Missing("one checkpoint for all pages").into());
        }

        self.checkpoint = checkpoint;
        for proof in &page.entries {
            let entry = self.entry(proof)?;
            self.entries.push(entry);
        }
        Ok(self)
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

    fn entry(&self, proof: &Proof) -> Result<TrailEntry, VerificationError> {
        let Recorded {
            entry,
            line,
            sealed,
            ..
        } = verify_entry(Some(proof), self.checkpoint.as_ref())?;
        let covers = |checkpoint: &Arc<VerifiedCheckpoint>| checkpoint.size().covers(entry.seq);
        if sealed.is_none() && self.checkpoint.as_ref().is_some_and(covers) {
            return Err(Unproven::Missing("the path of a sealed entry").into());
        }

        check_equal("the entry's tenant", &self.tenant, &entry.tenant)?;
        check_equal("the entry's subject", &self.subject, &entry.subject)?;
        if let Some(newer) = self.entries.last() {
            check_adjacent(&newer.entry, &entry)?;
        }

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
