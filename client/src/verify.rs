//! The checks that a response must pass.
//!
//! A response is only a claim. It is checked against three things that the server cannot influence:
//! the request, the trust policy, and the checkpoint stored from earlier responses. The functions
//! are pure: they take the time as an argument, and checkpoints that are already verified.
//!
//! - [`entry`]: an entry is included at the claimed position.
//! - [`own_entry`]: the entry that a request created matches the request.
//! - [`lookup`]: a hit's value is the one recorded under the requested fingerprint.
//! - [`change`]: a set, supersession or revocation had the claimed effect.
//! - [`point_in_time`]: the claimed state at a past moment follows from the earlier events.
//! - [`lifecycle`]: the entries about a subject have no gaps.

pub(crate) mod change;
pub(crate) mod entry;
pub(crate) mod lifecycle;
pub(crate) mod lookup;
pub(crate) mod own_entry;
pub(crate) mod point_in_time;

use std::time::Duration;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Entry;
use candor_ledger::time::Micros;

use crate::error::VerificationError;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;

/// The tolerated skew of this machine's clock.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// Converts a duration to whole microseconds, saturating.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Adds a duration to a time, saturating.
pub(crate) fn after(time: Micros, duration: Duration) -> Micros {
    Micros(time.0.saturating_add(micros(duration)))
}

/// Checks that the checkpoint was sealed at most `max_age` ago and not in the future.
pub(crate) fn check_freshness(
    checkpoint: &VerifiedCheckpoint,
    max_age: Duration,
    now: Micros,
) -> Result<(), VerificationError> {
    let received = checkpoint.size();
    let sealed = checkpoint.sealed();
    if sealed > after(now, CLOCK_TOLERANCE) {
        // If accepted, it would appear fresh for as long as it is ahead of the clock.
        let latest = format!("at most {now} plus {CLOCK_TOLERANCE:?}");
        return Err(Unproven::differs("the time of the seal", latest, sealed).into());
    }
    if after(sealed, max_age.saturating_add(CLOCK_TOLERANCE)) < now {
        return Err(VerificationError::TooOld { received, sealed });
    }
    Ok(())
}

/// Builds the error for an entry whose operation does not match the outcome.
pub(crate) fn unexpected_operation(want: &'static str, entry: &Entry) -> Unproven {
    Unproven::differs("the operation", want, entry.op())
}

/// Formats a digest as `sha3-256:<hex>`.
pub(crate) fn tagged(digest: &[u8; 32]) -> String {
    TaggedDigest::sha3(*digest).to_string()
}
