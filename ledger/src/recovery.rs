//! Recoveries: restores from a backup, and continuations of one surviving node.
//!
//! A recovered node replaces the members before it does anything else, under an actor of its own.
//! Every reader may see those entries, and evidence carries them. So audits, reports, the console
//! and the followers all find recoveries here.

use core::fmt;

use candor_verify::checkpoint::Checkpoint;
use candor_verify::entry::{Body, Entry, MemberChange};
use candor_verify::ids::{NodeId, Seq, TreeSize};
use candor_verify::note::Note;
use candor_verify::policy::Policy;
use candor_verify::receipt::Receipt;
use candor_verify::time::Micros;

/// The actor of the entries that a recovery records.
pub const ACTOR: &str = "recovery";
/// The actor of the changes of members in a copy that was restored for practice.
pub const DRILL_ACTOR: &str = "recovery-drill";

/// The changes of one recovery follow each other at once.
const CHANGES_WITHIN_MS: u64 = 60_000;

/// One recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovery {
    /// Its first change of members.
    pub seq: Seq,
    /// The time of that change.
    pub time: Micros,
    /// Whether a new node started from a backup. Otherwise a member survived.
    pub is_restore: bool,
    /// Whether this ledger is a copy that was restored for practice.
    pub is_drill: bool,
    /// The members that it removed.
    pub removed: Vec<NodeId>,
    /// The time of the last seal that survived, if the reader saw the seals.
    pub intact_until: Option<Micros>,
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let event = if self.is_drill {
            "restored from a backup as a drill"
        } else if self.is_restore {
            "restored from a backup"
        } else {
            "recovered from one surviving node"
        };
        write!(
            f,
            "the ledger was {event} at {} (entry {}): ",
            self.time, self.seq
        )?;

        match self.intact_until {
            Some(time) => write!(f, "what was recorded between {time} and then may be lost"),
            None => f.write_str("what was recorded last before then may be lost"),
        }
    }
}

/// Finds the recoveries among a ledger's own entries.
#[derive(Clone, Debug, Default)]
pub struct Recoveries {
    found: Vec<Recovery>,
    /// Whether the last recovery may have further changes.
    is_open: bool,
    /// The times of the last two seals, the older first.
    seals: [Option<Micros>; 2],
}

impl Recoveries {
    /// Returns the recoveries in the receipts of changes of members, which are in ledger order.
    pub fn in_receipts(changes: &[Receipt]) -> Vec<Recovery> {
        let mut recoveries = Self::default();
        for change in changes {
            if let Ok(entry) = Entry::parse(&change.entry)
                && matches!(entry.body, Body::Member(_))
            {
                recoveries.push(&entry);
            }
        }
        recoveries.found
    }

    /// Takes the next entry.
    pub fn push(&mut self, entry: &Entry) {
        match &entry.body {
            Body::Seal(_) => {
                let [_, last] = self.seals;
                self.seals = [last, Some(entry.time)];
            }
            Body::Member(change) if is_by_recovery(entry) => self.push_change(entry, change),
            Body::Member(_) => self.is_open = false,
            _ => (),
        }
    }

    /// Returns the recoveries so far, oldest first.
    pub fn found(&self) -> &[Recovery] {
        &self.found
    }

    fn push_change(&mut self, entry: &Entry, change: &MemberChange) {
        let is_recent = |last: &Recovery| entry.time <= last.time.plus_millis(CHANGES_WITHIN_MS);
        if !(self.is_open && self.found.last().is_some_and(is_recent)) {
            self.found.push(Recovery {
                seq: entry.seq,
                time: entry.time,
                is_restore: false,
                is_drill: entry.actor == DRILL_ACTOR,
                removed: Vec::new(),
                intact_until: self.seal_before_outage(entry.time),
            });
        }
        let Some(recovery) = self.found.last_mut() else {
            return;
        };

        self.is_open = true;
        match change {
            MemberChange::Join(_) => recovery.is_restore = true,
            MemberChange::Leave(node) => {
                recovery.removed.push(*node);
                // After the new node has joined, only the last of the old members leaves.
                self.is_open = !recovery.is_restore;
            }
        }
    }

    /// The recovered node may have sealed once already. The outage is then the longer of the two gaps.
    fn seal_before_outage(&self, now: Micros) -> Option<Micros> {
        match self.seals {
            [Some(older), Some(last)]
                if now.0.saturating_sub(last.0) < last.0.saturating_sub(older.0) =>
            {
                Some(older)
            }
            [_, last] => last,
        }
    }
}

/// Returns whether a recovery recorded this entry.
pub fn is_by_recovery(entry: &Entry) -> bool {
    entry.actor == ACTOR || entry.actor == DRILL_ACTOR
}

/// Returns the sizes at which a policy's `former` lines end, in ascending order.
pub fn former_ends(policy: &Policy) -> Vec<TreeSize> {
    let end = |line: &str| {
        line.strip_prefix("former ")?
            .split(' ')
            .next()?
            .parse()
            .ok()
    };
    let text = policy.to_text();
    text.lines().filter_map(end).map(TreeSize).collect()
}

/// Returns the size from which a checkpoint's history was given up, if it was.
///
/// That is so if former members signed it beyond the end of their line: the policy's owner has
/// then accepted a recovery that continues from there.
pub fn abandoned_from(policy: &Policy, note: &Note) -> Option<TreeSize> {
    let size = Checkpoint::parse(&note.text).ok()?.size;
    let policy = policy.without_witnessed();
    let accepts = |policy: Policy| policy.check(note).accepted().is_some();
    if accepts(policy.clone()) || policy.former_at(size).is_some_and(accepts) {
        return None;
    }

    former_ends(&policy)
        .into_iter()
        .rfind(|end| *end < size && policy.former_at(*end).is_some_and(accepts))
}
