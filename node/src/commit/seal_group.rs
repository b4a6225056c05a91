//! Decides when the leader seals the operations proposed since the last seal.

use std::time::Duration;

use tokio::time::Instant;

use crate::commit::applied::ApplyStatus;
use crate::config::{SealingSection, WAITING_INTERVAL_MS};

/// The minimum time between two seals while all callers wait. It is about the time that signing
/// takes, and bounds an hour's checkpoints on a machine that signs faster.
const ALL_WAITING_INTERVAL_MS: u64 = 16;

/// The seals that may follow one another at the usual interval although no writer waits for them.
/// Occasional records so reach followers at once, and only a steady trickle is sealed seldom.
const UNAWAITED_BURST: u32 = 5;

/// The operations that the next seal will cover, tracked on the leader.
pub(super) struct SealGroup {
    settings: SealingSection,
    /// Operations proposed since the last closing command.
    operations: u64,
    /// How many of those have a caller waiting for the checkpoint.
    awaited: u64,
    /// The same count for the previous group.
    awaited_before: u64,
    /// Callers that have just received their checkpoint or are waiting for the next one.
    callers: u64,
    /// Whether the group is to be sealed even if it has no entry.
    is_requested: bool,
    /// Whether a call, such as a hit, waits for the checkpoint of an entry in the group.
    is_wanted: bool,
    /// Whether the group has an erasure or another operation that takes full effect once sealed.
    is_urgent: bool,
    /// How far the seals without a waiting writer were ahead of one for each long interval, as of
    /// `closed_at`.
    advance: Duration,
    closed_at: Instant,
    sealed_at: Instant,
}

impl SealGroup {
    pub(super) fn new(settings: SealingSection, now: Instant) -> Self {
        Self {
            settings,
            operations: 0,
            awaited: 0,
            awaited_before: 0,
            callers: 0,
            is_requested: false,
            is_wanted: false,
            is_urgent: false,
            advance: Duration::ZERO,
            closed_at: now,
            sealed_at: now,
        }
    }

    /// Resets the group when leadership changes.
    pub(super) fn restart(&mut self, now: Instant) {
        *self = Self::new(self.settings.clone(), now);
    }

    /// Counts one operation. `awaited` is whether its caller waits for the checkpoint.
    pub(super) fn add(&mut self, awaited: bool) {
        self.operations += 1;
        if awaited {
            self.awaited += 1;
        }
    }

    /// Makes the group due without delay, even if it is empty.
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Keeps the group from waiting for the long interval.
    pub(super) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    /// Records whether a call waits for the checkpoint of an entry in the group.
    pub(super) fn set_wanted(&mut self, is_wanted: bool) {
        self.is_wanted = is_wanted;
    }

    /// Returns whether no call is known to wait for the group's checkpoint.
    pub(super) fn awaits_nothing(&self) -> bool {
        self.awaited == 0 && !self.is_wanted
    }

    /// Returns how many more operations fit in the group.
    pub(super) fn remaining(&self) -> u64 {
        self.settings.group_limit.saturating_sub(self.operations)
    }

    /// Returns when to close the group, provided that no other seal is pending by then.
    pub(super) fn due_at(&self, applying: &ApplyStatus) -> Instant {
        if self.remaining() == 0 || self.is_requested {
            return self.closed_at;
        }

        let latest = self.closed_at + self.max_silence(applying);
        if self.operations == 0 && !applying.unsealed_entries() {
            return latest;
        }

        let earliest = self.closed_at + self.interval();
        earliest.max(self.callers_expected_by()).min(latest)
    }

    /// Records that a closing command was proposed. Later operations belong to the next group.
    pub(super) fn close(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.closed_at);
        self.advance = self.advance.saturating_sub(elapsed);
        if self.awaited == 0 {
            let long = self.long_interval();
            self.advance = (self.advance + long).min(long * UNAWAITED_BURST);
        }

        self.closed_at = now;
        self.operations = 0;
        self.is_urgent = false;
        self.is_requested = false;
        self.awaited_before = std::mem::take(&mut self.awaited);
    }

    /// Records that the previous group has its checkpoint.
    pub(super) fn sealed(&mut self, now: Instant) {
        self.sealed_at = now;
        self.callers = self.awaited_before.saturating_add(self.awaited);
    }

    /// Resets the counts after operations that created no entry, such as retried requests.
    pub(super) fn clear(&mut self) {
        self.operations = 0;
        self.awaited = 0;
    }

    /// Returns the minimum time between two seals, which is shorter if a caller is waiting.
    fn interval(&self) -> Duration {
        if self.awaits_nothing() {
            return self.unawaited_interval();
        }

        let awaited_ms = self.settings.awaited_ms();
        Duration::from_millis(
            if self.all_callers_wait() && awaited_ms <= WAITING_INTERVAL_MS {
                // An operator who raises the interval wants fewer checkpoints, so it is not shortened.
                awaited_ms.min(ALL_WAITING_INTERVAL_MS)
            } else {
                awaited_ms
            },
        )
    }

    fn unawaited_interval(&self) -> Duration {
        let usual = Duration::from_millis(self.settings.interval_ms);
        if self.is_urgent {
            return usual;
        }
        let allowance = self.long_interval() * (UNAWAITED_BURST - 1);
        usual.max(self.advance.saturating_sub(allowance))
    }

    fn long_interval(&self) -> Duration {
        Duration::from_millis(self.settings.unread_ms())
    }

    /// Returns whether every known caller is back and waits for this group. A delay would then add
    /// nothing to the group, and signing takes the processor from no other caller.
    fn all_callers_wait(&self) -> bool {
        self.awaited == self.operations && self.awaited >= self.callers.max(1)
    }

    /// Returns the time by which callers that send requests in sequence should have sent their next
    /// one. Closing just before that would catch only a few, and the rest would wait for two seals.
    fn callers_expected_by(&self) -> Instant {
        if self.awaited == 0 || self.awaited >= self.callers {
            return self.sealed_at;
        }

        // On a machine that signs slowly, callers also return slowly, and missing a seal costs more.
        let last_seal = self.sealed_at.saturating_duration_since(self.closed_at);
        let last_seal = last_seal.min(Duration::from_millis(self.settings.interval_ms));
        let interval = Duration::from_millis(self.settings.awaited_ms());
        self.sealed_at + interval.max(last_seal) / 2
    }

    /// Returns this node's `max_silence`, capped by the ledger's parameter, which readers enforce.
    fn max_silence(&self, applying: &ApplyStatus) -> Duration {
        let own = Duration::from_millis(self.settings.max_silence_ms);
        applying.max_silence.map_or(own, |limit| own.min(limit))
    }
}

#[cfg(test)]
mod tests;
