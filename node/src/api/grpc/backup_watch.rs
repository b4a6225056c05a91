//! What a node knows of the continuous backup, which reports to it.

use std::time::Duration;

use candor_proto::internal::backup_state::BackupState;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::env::{Disk, MODE_PUBLIC};

/// Exists once a continuous backup has reported, so that a restart does not forget it.
const MARKER: &str = "has-continuous-backup";
/// A backup that works reports every 30 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(70);

#[derive(Debug)]
pub(crate) struct BackupWatch(Mutex<Watch>);

#[derive(Debug)]
struct Watch {
    state: BackupState,
    /// The last report of the continuous backup, or else the node's start.
    heard_at: Instant,
}

impl BackupWatch {
    pub(crate) fn load(disk: &impl Disk, now: Instant) -> Self {
        let is_continuous = matches!(disk.stat(MARKER), Ok(Some(_)));
        let state = BackupState {
            // Until it reports, it is not known to hold anything.
            entries: is_continuous.then_some(0),
            is_continuous,
            second_writer: None,
        };
        Self(Mutex::new(Watch {
            state,
            heard_at: now,
        }))
    }

    pub(super) fn state(&self) -> BackupState {
        self.0.lock().state.clone()
    }

    pub(super) fn update(&self, report: BackupState, now: Instant) {
        let mut watch = self.0.lock();
        if report.is_continuous {
            watch.heard_at = now;
        }
        watch.state.update(report);
    }

    /// Writes the marker, unless it exists. The next report repeats an attempt that fails.
    pub(super) fn remember(disk: &impl Disk) {
        if matches!(disk.stat(MARKER), Ok(None))
            && let Err(error) = disk.write_durable(MARKER, b"", MODE_PUBLIC)
        {
            tracing::warn!(problem = %error, "cannot write `{MARKER}`");
        }
    }

    /// Describes a continuous backup that has stopped reporting.
    pub(super) fn silence(&self, now: Instant) -> Option<String> {
        let watch = self.0.lock();
        let silence = now.saturating_duration_since(watch.heard_at);
        (watch.state.is_continuous && silence > SILENCE_MAX).then(|| {
            format!(
                "the continuous backup has not reported for {} s, so it may lack the newest entries, \
                 or another cluster may have replaced this one",
                silence.as_secs()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::sim::SimDisk;

    #[test]
    fn a_node_that_knew_of_a_backup_misses_it_after_a_restart() {
        let disk = SimDisk::new();
        let start = Instant::now();
        let later = start + SILENCE_MAX * 2;
        assert_eq!(BackupWatch::load(&disk, start).silence(later), None);

        BackupWatch::remember(&disk);
        let watch = BackupWatch::load(&disk, start);
        assert_eq!(watch.state().entries, Some(0));
        assert_eq!(watch.silence(start + SILENCE_MAX), None);

        // A single run does not stand in for it.
        watch.update(BackupState::default(), later);
        assert!(watch.silence(later).is_some());
        watch.update(watch.state(), later);
        assert_eq!(watch.silence(later), None);
    }
}
