//! Validates the values of a configuration.

use super::{Config, ConfigError, network};

impl Config {
    #[expect(clippy::too_many_lines, reason = "a table of keys and their ranges")]
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let require = |ok: bool, key, found: String, want| {
            if ok {
                Ok(())
            } else {
                Err(ConfigError::Range { key, found, want })
            }
        };

        network::check(self)?;
        self.log.check()?;
        self.archive.check()?;
        self.keys.check()?;

        let sealing = &self.sealing;
        let limits = &self.limits;
        let raft = &self.raft;
        require(
            self.node.id > 0,
            "node.id",
            self.node.id.to_string(),
            "expected 1 or more",
        )?;

        for (key, value, min, max, want) in [
            (
                "sealing.interval_ms",
                sealing.interval_ms,
                1,
                3_600_000,
                "expected 1 to 3600000",
            ),
            (
                "sealing.interval_when_waiting_ms",
                sealing.awaited_ms(),
                1,
                3_600_000,
                "expected 1 to 3600000",
            ),
            (
                "sealing.group_limit",
                sealing.group_limit,
                1,
                100_000,
                "expected 1 to 100000",
            ),
            (
                "sealing.max_silence_ms",
                sealing.max_silence_ms,
                1_000,
                86_400_000,
                "expected 1000 to 86400000",
            ),
            (
                "limits.command_bytes",
                limits.command_bytes,
                9 << 20,
                15 << 20,
                "expected 9 to 15 MiB, to fit one value of 8 MiB and to fit in a peer message",
            ),
            (
                "limits.queue_bytes",
                limits.queue_bytes,
                limits.command_bytes,
                1 << 40,
                "expected at least `limits.command_bytes`",
            ),
            (
                "limits.deadline_max_ms",
                limits.deadline_max_ms,
                100,
                3_600_000,
                "expected 100 to 3600000",
            ),
            (
                "raft.heartbeat_ms",
                raft.heartbeat_ms,
                10,
                10_000,
                "expected 10 to 10000",
            ),
            (
                "raft.election_min_ms",
                raft.election_min_ms,
                raft.heartbeat_ms.saturating_mul(3),
                600_000,
                "expected at least three times `raft.heartbeat_ms`",
            ),
            (
                "raft.election_max_ms",
                raft.election_max_ms,
                raft.election_min_ms.saturating_add(1),
                600_000,
                "expected more than `raft.election_min_ms`",
            ),
            (
                "limits.slow_write_ms",
                limits.slow_write_ms,
                1,
                600_000,
                "expected 1 to 600000",
            ),
            (
                "limits.stalled_write_ms",
                limits.stalled_write_ms,
                limits.slow_write_ms,
                600_000,
                "expected `limits.slow_write_ms` to 600000",
            ),
            (
                "limits.clock_step_max_ms",
                limits.clock_step_max_ms,
                5_000,
                86_400_000,
                "expected 5000 to 86400000",
            ),
            (
                "raft.purge_bytes",
                raft.purge_bytes,
                1 << 16,
                1 << 40,
                "expected 64 KiB to 1 TiB",
            ),
            (
                "raft.catch_up_retention_bytes",
                raft.hold_bytes,
                raft.purge_bytes,
                1 << 50,
                "expected at least `raft.purge_bytes`",
            ),
        ] {
            require((min..=max).contains(&value), key, value.to_string(), want)?;
        }

        for (key, value) in [
            ("limits.queue_operations", limits.queue_operations),
            ("limits.command_operations", limits.command_operations),
            ("limits.commands_in_flight", limits.commands_in_flight),
        ] {
            require(
                (1..=1 << 20).contains(&value),
                key,
                value.to_string(),
                "expected 1 to 1048576",
            )?;
        }

        require(
            (16 << 20..=1 << 40).contains(&self.state.memory_bytes),
            "state.memory_bytes",
            self.state.memory_bytes.to_string(),
            "expected 16 MiB or more",
        )
    }
}
