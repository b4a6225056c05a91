//! Remembers the verified entries of long cases, so that a view fetches only the newer ones.
//!
//! Of the reads of contents, only the last of each actor and sort is kept. No page shows more.

use std::collections::BTreeSet;

use candor_client::internal::ClientExt as _;
use candor_client::{AuditTrail, Client, Error, Story};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::internal::batch_read;
use parking_lot::Mutex;

use crate::long_cases::LongCases;

/// The number of entries from which a trail is kept. A shorter one takes a single call.
const KEPT_FROM: u64 = 500;

/// The number of entries in all trails, which have a few kilobytes each.
const ENTRIES_MAX: usize = 50_000;

#[derive(Default)]
pub(in crate::web) struct Trails(Mutex<LongCases<AuditTrail, ENTRIES_MAX>>);

impl Trails {
    /// Returns a story to be shown, which may lack reads and gives no evidence. The user's token
    /// always fetches the newest entry, so the nodes still decide who may see the case.
    pub(super) async fn story(&self, client: &Client, subject: &Subject) -> Result<Story, Error> {
        let earlier = self.0.lock().take(&subject.to_string());
        let story = match earlier {
            Some((trail, _)) => client.story_after(trail).await?,
            None => Box::pin(client.story(subject, false)).await?,
        };
        self.keep(&story.trail);
        Ok(story)
    }

    fn keep(&self, trail: &AuditTrail) {
        let mut sealed = trail.entries.iter().filter(|event| event.path.is_some());
        let Some(last) = sealed.next_back().filter(|last| last.entry.n >= KEPT_FROM) else {
            return;
        };

        // The next view continues from the last entry, so that stays even if it is a read.
        let mut readers = BTreeSet::new();
        let mut shown: Vec<_> = sealed
            .rev()
            .filter(|event| {
                !matches!(event.entry.body, Body::RecordRead(_))
                    || readers.insert((&event.entry.actor, batch_read::how(&event.entry)))
            })
            .collect();
        shown.reverse();
        let kept = AuditTrail {
            origin: trail.origin.clone(),
            tenant: trail.tenant.clone(),
            subject: trail.subject.clone(),
            entries: shown.into_iter().chain([last]).cloned().collect(),
            checkpoint: None,
        };
        let len = kept.entries.len();
        self.0.lock().keep(trail.subject.to_string(), kept, len);
    }
}

/// Returns the number of reads that a trail lacks.
pub(super) fn omitted_reads(trail: &AuditTrail) -> u64 {
    let total = trail.entries.last().map_or(0, |last| last.entry.n);
    total.saturating_sub(trail.entries.len().try_into().unwrap_or(u64::MAX))
}
