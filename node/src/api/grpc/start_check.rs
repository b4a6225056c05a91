//! Notices a start at which the clock was far ahead of the ledger.
//!
//! If all machines boot with the same wrong time, none can tell that from a long outage. The node
//! records as usual. But it keeps its doubt, also across restarts, and nothing is destroyed on a
//! schedule until a person has run `candor cluster accept-clock`.

use candor_ledger::entry::Entry;
use candor_ledger::time::Micros;
use parking_lot::Mutex;

use super::Api;
use super::as_of::first_remaining;
use crate::env::{Disk, Env, MODE_SECRET};
use crate::error::{ApiError, ErrorCode};

/// Exists while the clock is in doubt, and says why.
const UNCONFIRMED: &str = "clock-unconfirmed";
/// The time at which a person last confirmed the clock.
const CONFIRMED: &str = "clock-confirmed";

const DAY_MICROS: u64 = 86_400_000_000;
/// The entries are this far apart only after a long holiday, or by an error.
const PAUSE_DAYS_MAX: u64 = 14;

/// The outcome of the check.
#[derive(Debug)]
pub(crate) struct StartCheck(Mutex<State>);

#[derive(Debug)]
struct State {
    doubt: Option<String>,
    confirmed: Micros,
    /// Until the ledger has an entry of today, this node may only be behind the others.
    is_final: bool,
}

impl StartCheck {
    pub(crate) fn load(disk: &impl Disk) -> Self {
        let read = |name| {
            let bytes = disk.read(name).ok()??;
            Some(String::from_utf8_lossy(&bytes).into_owned())
        };
        let doubt = read(UNCONFIRMED);
        let confirmed = read(CONFIRMED).and_then(|text| Micros::parse(&text).ok());
        Self(Mutex::new(State {
            is_final: doubt.is_some(),
            doubt,
            confirmed: confirmed.unwrap_or_default(),
        }))
    }

    /// Returns why a person must confirm the clock, if one must.
    pub(super) fn doubt(&self) -> Option<String> {
        self.0.lock().doubt.clone()
    }
}

impl<E: Env> Api<E> {
    /// Returns why nothing may be destroyed on a schedule now, if the clock is in doubt.
    pub(super) fn clock_doubt(&self) -> Option<String> {
        self.check_start();

        // The nodes' clocks were corrected, and the caller's may still be wrong.
        let ahead_days = self.ledger_time_ahead_s() / 86_400;
        let is_ahead = ahead_days >= PAUSE_DAYS_MAX && self.cluster.env.gate().is_none();
        let ahead = is_ahead.then(|| {
            format!("scheduled retention and expiry wait, because ledger time is {ahead_days} days ahead of the nodes' clocks")
        });
        self.start_check.doubt().or(ahead)
    }

    /// Compares the first entry of the last day with the one before it, once there is such an entry.
    pub(crate) fn check_start(&self) {
        let mut state = self.start_check.0.lock();
        let applied = *self.ledger.applying.borrow();
        if state.is_final || applied.size.0 == 0 {
            return;
        }

        let now = self.cluster.env.wall();
        let yesterday = Micros(now.0.saturating_sub(DAY_MICROS));
        state.is_final = applied.time >= yesterday;
        let pause = if state.is_final {
            self.pause_around(yesterday, applied.size.0)
        } else {
            Some((applied.time, now))
        };

        let days = pause.map_or(0, |(before, after)| {
            after.0.saturating_sub(before.max(state.confirmed).0) / DAY_MICROS
        });
        state.doubt = (days >= PAUSE_DAYS_MAX).then(|| describe_pause(days));
        if state.is_final
            && let Some(doubt) = &state.doubt
        {
            tracing::info!("{doubt}");
            let disk = self.cluster.env.disk();
            if let Err(error) = disk.write_durable(UNCONFIRMED, doubt.as_bytes(), MODE_SECRET) {
                tracing::warn!(problem = %error, "cannot write `{UNCONFIRMED}`");
            }
        }
    }

    /// Notes that a person has confirmed the present time.
    pub(super) fn confirm_clock(&self) -> Result<(), ApiError> {
        let mut state = self.start_check.0.lock();
        let now = self.cluster.env.wall();
        let disk = self.cluster.env.disk();
        let save = || {
            disk.write_durable(CONFIRMED, now.to_string().as_bytes(), MODE_SECRET)?;
            if disk.stat(UNCONFIRMED)?.is_some() {
                disk.remove_file(UNCONFIRMED)?;
            }
            std::io::Result::Ok(())
        };
        save().map_err(|error| {
            let message = format!("cannot store the confirmation: {error}");
            ApiError::new(ErrorCode::Internal, message)
        })?;

        state.confirmed = now;
        state.doubt = None;
        Ok(())
    }

    /// Returns the times of the last entry before `time` and of the next. The newest is not before it.
    fn pause_around(&self, time: Micros, size: u64) -> Option<(Micros, Micros)> {
        let is_later = |seq| self.time_of(seq).is_some_and(|own| own >= time);

        // The search starts at the end, because old entries may be in the archive.
        let mut after = size - 1;
        let mut step = 1;
        let mut before = loop {
            let earlier = after.checked_sub(1)?.saturating_sub(step - 1);
            if !is_later(earlier) {
                break earlier;
            }
            after = earlier;
            step *= 2;
        };
        while after - before > 1 {
            let middle = before.midpoint(after);
            if is_later(middle) {
                after = middle;
            } else {
                before = middle;
            }
        }
        self.time_of(before).zip(self.time_of(after))
    }

    /// An expired entry has lost its time, and takes that of the next one that remains.
    fn time_of(&self, seq: u64) -> Option<Micros> {
        let reader = &self.ledger.reader;
        let line = reader.entry(first_remaining(&reader.expired(), seq)).ok()?;
        Some(Entry::parse(&line).ok()?.time)
    }
}

fn describe_pause(days: u64) -> String {
    format!(
        "scheduled retention and expiry wait until a person confirms the clock, because at a start, \
         it was {days} days ahead of the last entry: if the time is right, run `candor cluster \
         accept-clock`"
    )
}
