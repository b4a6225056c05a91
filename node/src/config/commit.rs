//! The sections that tune the commit path: `[sealing]`, `[limits]` and `[raft]`.

use serde::Deserialize;

/// `[sealing]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct SealingSection {
    /// Minimum time between two seals. A seal takes 28 kB on every node, and all are kept for an
    /// hour: 10 GB at an interval of 10 ms, 2.5 GB at 40 ms, 0.4 GB at 250 ms. Ten seals per second
    /// use a tenth of a core.
    pub interval_ms: u64,
    /// Minimum time between two seals while a call is waiting for one. After a seal, the next
    /// group stays open for at least half of this time, for callers' follow-up requests. Defaults
    /// to 40, or to `interval_ms` if that is neither 250 nor 100. Unless it is above 40, the
    /// minimum is 16 ms while all callers are waiting.
    #[serde(rename = "interval_when_waiting_ms", alias = "awaited_ms")]
    pub awaited_ms: Option<u64>,
    /// A group is closed as soon as it has this many operations. With 1, every operation gets its
    /// own three signatures, at about 150 per second and core.
    pub group_limit: u64,
    /// Maximum time between two seals of an idle ledger, which prove that nothing is withheld. The
    /// ledger's own parameter applies if it is smaller.
    pub max_silence_ms: u64,
}

/// The default of `sealing.interval_ms`.
const INTERVAL_MS: u64 = 250;
/// The default that older configuration files spell out.
const OLD_INTERVAL_MS: u64 = 100;
/// The default of `sealing.interval_when_waiting_ms`.
pub(crate) const WAITING_INTERVAL_MS: u64 = 40;

/// With this time between two seals, a follower that polls every second is at most ten seconds
/// behind.
const UNREAD_INTERVAL_MS: u64 = 8_000;

impl SealingSection {
    /// Returns `sealing.interval_when_waiting_ms`, or its default.
    pub fn awaited_ms(&self) -> u64 {
        self.awaited_ms
            .unwrap_or(self.custom_interval_or(WAITING_INTERVAL_MS))
    }

    /// Returns the time between two seals while nobody waits for one or reads the new entries.
    pub(crate) fn unread_ms(&self) -> u64 {
        self.custom_interval_or(UNREAD_INTERVAL_MS)
    }

    /// An operator's own interval applies whoever is waiting.
    fn custom_interval_or(&self, default: u64) -> u64 {
        match self.interval_ms {
            INTERVAL_MS | OLD_INTERVAL_MS => default,
            custom => custom,
        }
    }
}

impl Default for SealingSection {
    fn default() -> Self {
        Self {
            interval_ms: INTERVAL_MS,
            awaited_ms: None,
            group_limit: 16_384,
            max_silence_ms: 60_000,
        }
    }
}

/// `[limits]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSection {
    /// Maximum number of operations waiting to be proposed. Further ones fail with `QUEUE_FULL`.
    pub queue_operations: usize,
    /// Maximum total size of the values and requests waiting to be proposed.
    pub queue_bytes: u64,
    /// Maximum number of operations in one command.
    pub command_operations: usize,
    /// Maximum size of one command. It always fits at least one value.
    pub command_bytes: u64,
    /// Maximum number of commands that are proposed but not yet applied.
    pub commands_in_flight: usize,
    /// Longest deadline that a client may request.
    pub deadline_max_ms: u64,
    /// Maximum number of new subjects per principal and hour. Further ones fail with
    /// `SUBJECT_LIMIT`. Calls that are already in flight can exceed it.
    pub subjects_per_hour: u64,
    /// With less free disk space than this, nothing new is proposed. With less than a quarter of
    /// it, no entries are stored. Data in flight at that point is written at most three times (Raft
    /// log, entry, value), so 128 MiB of queue and 36 MiB of commands need 492 MiB.
    pub disk_reserve_bytes: u64,
    /// A Raft log write counts as slow after this long. A leader transfers leadership if three of
    /// its last eight writes were slow.
    pub slow_write_ms: u64,
    /// A write counts as stalled after this long. Nothing new is proposed until it completes.
    pub stalled_write_ms: u64,
    /// Largest tolerated step of the wall clock. After a larger one, the node timestamps no entries
    /// until the clock is corrected or an operator accepts the step.
    pub clock_step_max_ms: u64,
}

impl Default for LimitsSection {
    fn default() -> Self {
        Self {
            queue_operations: 16_384,
            queue_bytes: 128 << 20,
            command_operations: 1_024,
            command_bytes: 9 << 20,
            commands_in_flight: 2,
            deadline_max_ms: 60_000,
            subjects_per_hour: 100_000_000,
            disk_reserve_bytes: 512 << 20,
            slow_write_ms: 500,
            stalled_write_ms: 5_000,
            clock_step_max_ms: 60_000,
        }
    }
}

/// `[raft]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct RaftSection {
    /// Interval between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Lower bound of the random election timeout. A follower starts an election after the leader
    /// has been silent for `election_max_ms` plus that timeout.
    pub election_min_ms: u64,
    /// Upper bound of the random election timeout, and the leader's lease. It must exceed two round
    /// trips between the nodes, because only one heartbeat is in flight.
    pub election_max_ms: u64,
    /// The log is purged each time it has grown by this many bytes, so it holds one to two times
    /// this size plus a segment of 64 MiB. A member that is further behind catches up from a
    /// snapshot.
    pub purge_bytes: u64,
    /// Maximum size of the log while it is retained for a member that is catching up from a
    /// snapshot.
    #[serde(rename = "catch_up_retention_bytes", alias = "hold_bytes")]
    pub hold_bytes: u64,
}

impl Default for RaftSection {
    fn default() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 400,
            election_max_ms: 800,
            purge_bytes: 256 << 20,
            hold_bytes: 8 << 30,
        }
    }
}
