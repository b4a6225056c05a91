//! When the operations since the last seal get a seal of their own.

use std::time::Duration;

use tokio::time::Instant;

use crate::commit::applied::Applying;
use crate::config::SealingSection;

/// What the next seal will cover, on the leader.
pub(super) struct Group {
    settings: SealingSection,
    /// Operations proposed since the last closing command.
    operations: u64,
    /// Those of them whose callers wait for the checkpoint.
    awaited: u64,
    /// The same of the group before.
    awaited_before: u64,
    /// Callers who have just got their checkpoint, or wait for the next one.
    callers: u64,
    closed_at: Instant,
    sealed_at: Instant,
}

impl Group {
    pub(super) fn new(settings: SealingSection, now: Instant) -> Self {
        Self {
            settings,
            operations: 0,
            awaited: 0,
            awaited_before: 0,
            callers: 0,
            closed_at: now,
            sealed_at: now,
        }
    }

    /// This node leads from here on.
    pub(super) fn restart(&mut self, now: Instant) {
        *self = Self::new(self.settings.clone(), now);
    }

    /// One more operation, whose caller may wait for the checkpoint.
    pub(super) fn add(&mut self, awaited: bool) {
        self.operations += 1;
        self.awaited += u64::from(awaited);
    }

    /// Operations that it still has room for.
    pub(super) fn room(&self) -> u64 {
        self.settings.group_limit.saturating_sub(self.operations)
    }

    /// When to close it, if nothing else is being sealed by then.
    pub(super) fn due_at(&self, applying: &Applying) -> Instant {
        if self.room() == 0 {
            return self.closed_at;
        }
        let silent = self.closed_at + self.max_silence(applying);
        if self.operations == 0 && !applying.unsealed_entries() {
            return silent;
        }
        let interval = self.closed_at + self.interval();
        interval.max(self.back_by()).min(silent)
    }

    /// A closing command was proposed: what comes now belongs to the next group.
    pub(super) fn close(&mut self, now: Instant) {
        self.closed_at = now;
        self.operations = 0;
        self.awaited_before = std::mem::take(&mut self.awaited);
    }

    /// The group before has its checkpoint.
    pub(super) fn sealed(&mut self, now: Instant) {
        self.sealed_at = now;
        self.callers = self.awaited_before.saturating_add(self.awaited);
    }

    /// Requests that were sent again and such leave nothing to seal.
    pub(super) fn forget(&mut self) {
        (self.operations, self.awaited) = (0, 0);
    }

    /// Least time between two seals: gets are answered without one.
    fn interval(&self) -> Duration {
        let awaited_ms = (self.awaited > 0).then(|| self.settings.awaited_ms());
        Duration::from_millis(awaited_ms.unwrap_or(self.settings.interval_ms))
    }

    /// Until then callers who ask one thing after another should be back. Closed just before that,
    /// a group would hold a few of them, and the others would wait for two seals.
    fn back_by(&self) -> Instant {
        if self.awaited == 0 || self.awaited >= self.callers {
            return self.sealed_at;
        }
        self.sealed_at + Duration::from_millis(self.settings.awaited_ms()) / 2
    }

    /// This node's setting, and no longer than the ledger allows: its readers hold that against it.
    fn max_silence(&self, applying: &Applying) -> Duration {
        let own = Duration::from_millis(self.settings.max_silence_ms);
        applying.max_silence.map_or(own, |most| own.min(most))
    }
}

#[cfg(test)]
mod tests;
