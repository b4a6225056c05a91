//! The values of every subject, kept compactly in case it is put on hold later.
//!
//! An audit reads each entry once, so it must remember them: 44 bytes for each value, and about 50
//! for each subject that has any. They move to [`Holds`] with the subject's first `hold` record.

use std::collections::BTreeSet;

use super::table::{Full, Table};
use crate::fast::SubjectKey;
use crate::rules::state::{HoldFact, Holds};
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::Seq;
use candor_verify::internal::stubs::Positions;

#[derive(Clone, Debug, Default)]
pub(super) struct CompactHolds {
    /// All facts about the subjects in `tracked`.
    pub(super) holds: Holds,
    /// The subjects that have a `hold` record, by tenant number and [`SubjectKey`].
    tracked: BTreeSet<(u64, Fingerprint)>,
    /// The number of the newest link of every other subject.
    newest: Table,
    /// In ledger order.
    links: Vec<Link>,
}

/// An element of a subject's list of values. Links are numbered from 1, and 0 ends a list.
#[derive(Clone, Copy, Debug)]
struct Link {
    /// [`EXPIRED`] once the entry has.
    digest: [u8; 32],
    /// The entry's position, as bytes so that a link needs no padding.
    seq: [u8; 8],
    previous: u32,
}

/// No known value has this digest.
const EXPIRED: [u8; 32] = [0xff; 32];

impl Link {
    fn seq(&self) -> u64 {
        u64::from_le_bytes(self.seq)
    }
}

impl CompactHolds {
    /// Adds a fact of the tenant with this number.
    pub(super) fn add(&mut self, tenant: u64, fact: &HoldFact) -> Result<(), Full> {
        let subject = SubjectKey::new(&fact.subject);
        // The subject's first hold takes over the values that were recorded before it.
        if fact.action.is_some() && self.tracked.insert((tenant, subject.0)) {
            let mut next = self.newest_link(tenant, subject);
            while let Some(link) = self.link(next) {
                if link.digest != EXPIRED {
                    self.holds.add(&HoldFact {
                        seq: Seq(link.seq()),
                        action: None,
                        digests: vec![link.digest],
                        ..fact.clone()
                    });
                }
                next = link.previous;
            }
        }

        if self.tracked.contains(&(tenant, subject.0)) {
            self.holds.add(fact);
            return Ok(());
        }
        self.push(tenant, subject, fact.seq, &fact.digests)
    }

    /// Removes the facts of expired entries.
    pub(super) fn forget(&mut self, expired: &Positions) {
        self.holds.forget(expired);
        for run in expired.runs() {
            let first = self.links.partition_point(|link| link.seq() < run.start);
            let later = self.links.iter_mut().skip(first);
            for link in later.take_while(|link| link.seq() < run.end) {
                link.digest = EXPIRED;
            }
        }
    }

    /// Adds a subject's values for a fast path. Returns `false` if that takes [`Self::add`].
    pub(super) fn try_add(
        &mut self,
        tenant: u64,
        subject: SubjectKey,
        seq: Seq,
        digests: &[[u8; 32]],
    ) -> bool {
        if digests.is_empty() {
            return true;
        }
        !self.tracked.contains(&(tenant, subject.0))
            && self.push(tenant, subject, seq, digests).is_ok()
    }

    fn push(
        &mut self,
        tenant: u64,
        subject: SubjectKey,
        seq: Seq,
        digests: &[[u8; 32]],
    ) -> Result<(), Full> {
        let seq = seq.0.to_le_bytes();
        let mut previous = self.newest_link(tenant, subject);
        for digest in digests.iter().copied() {
            self.links.push(Link {
                digest,
                seq,
                previous,
            });
            previous = u32::try_from(self.links.len()).map_err(|_| Full)?;
        }
        self.newest.put(tenant, &subject.0, &previous.to_le_bytes())
    }

    /// Returns the number of the subject's newest link, or 0 if it has none.
    fn newest_link(&self, tenant: u64, subject: SubjectKey) -> u32 {
        self.newest
            .get(tenant, &subject.0)
            .and_then(<[u8]>::first_chunk)
            .map_or(0, |bytes| u32::from_le_bytes(*bytes))
    }

    fn link(&self, number: u32) -> Option<Link> {
        let at = usize::try_from(number.checked_sub(1)?).ok()?;
        self.links.get(at).copied()
    }
}
