//! Decides when the server follows a step of the clock, and when a person must confirm the time.
//!
//! No other node can tell a wrong clock from a machine that was paused. So the server ignores a step
//! for a while: an error is usually corrected by then, and has left no mark. After that it dates its
//! records by the new time. But what is due by a much later time is destroyed only after
//! `candor cluster accept-clock`. The clock at a start is checked by the node, as in a cluster.

use std::fs;
use std::path::Path;
use std::time::Duration;

use candor_admin::doctor::{clock_remedy, has_retention_schedule};
use candor_client::internal::LedgerDirectory;
use candor_storage::file;
use tokio::time::Instant;

use super::warn;

const DAY_S: u64 = 86_400;

/// The time for which a step is ignored. Other programs get no cache hits meanwhile, so it is short
/// for the steps of a laptop's virtual machine.
const SMALL_STEP_WAIT: Duration = Duration::from_mins(2);
const LARGE_STEP_WAIT: Duration = Duration::from_mins(15);

/// Follows the clock of a running server.
#[derive(Default)]
pub(super) struct ClockWatch {
    stepped_at: Option<Instant>,
    /// Whether the present step is the reason for [`LedgerDirectory::CLOCK_UNCONFIRMED`].
    has_asked: bool,
}

impl ClockWatch {
    /// Call it every second.
    pub(super) fn tick(&mut self) {
        let marker = Path::new(LedgerDirectory::CLOCK_UNCONFIRMED);
        let Some(step_s) = candor_runtime::check_clock() else {
            if self.has_asked {
                drop(fs::remove_file(marker));
            }
            *self = Self::default();
            return;
        };

        let is_large = step_s.unsigned_abs() >= DAY_S;
        let wait = if is_large {
            LARGE_STEP_WAIT
        } else {
            SMALL_STEP_WAIT
        };
        let stepped_at = *self.stepped_at.get_or_insert_with(|| {
            warn(&format!(
                "the clock stepped by {step_s:+} s. For {} minutes, records are dated as if it had not",
                wait.as_secs() / 60
            ));
            self.has_asked = is_large && ask_for_confirmation(&format!("it stepped by {step_s:+} s"));
            Instant::now()
        });

        let is_confirmed = self.has_asked && !marker.exists();
        if is_confirmed || stepped_at.elapsed() > wait {
            candor_runtime::accept_clock();
            *self = Self::default();
        }
    }
}

/// Returns whether nobody had been asked yet.
fn ask_for_confirmation(reason: &str) -> bool {
    let marker = Path::new(LedgerDirectory::CLOCK_UNCONFIRMED);
    if marker.exists() {
        return false;
    }

    let directory = std::env::current_dir().unwrap_or_default();
    let message = format!(
        "scheduled retention and expiry wait until a person confirms the clock, because {reason}: {}",
        clock_remedy(&directory)
    );
    if has_retention_schedule(&directory) {
        warn(&message);
    }
    file::replace(marker, message).is_ok()
}
