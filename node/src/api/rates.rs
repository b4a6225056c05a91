//! Per-principal rate limiting.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::principal::Principal;

/// The burst size, as a duration at the full rate.
const BURST: Duration = Duration::from_secs(1);

/// A rate limiter that uses the generic cell rate algorithm (GCRA).
#[derive(Default)]
pub(crate) struct RateLimiter {
    /// The theoretical arrival time of each tenant and actor. The token file bounds its size.
    arrival_times: Mutex<BTreeMap<(String, String), Instant>>,
}

impl RateLimiter {
    /// Counts a call.
    ///
    /// # Errors
    /// The time to wait, if the principal is over its rate.
    pub(crate) fn admit_call(
        &self,
        principal: &Principal,
        rate: NonZeroU32,
        now: Instant,
    ) -> Result<(), Duration> {
        let interval = BURST / rate.get();
        let name = (principal.tenant.clone(), principal.actor.clone());
        let mut arrival_times = self.arrival_times.lock();
        let arrival_time = arrival_times.entry(name).or_insert(now);

        let next = (*arrival_time).max(now) + interval;
        let ahead = next.saturating_duration_since(now);
        if ahead > BURST {
            return Err(ahead.saturating_sub(BURST));
        }
        *arrival_time = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_of_one_second_is_allowed_and_further_calls_must_wait() {
        let named =
            |actor: &str| Principal::forwarded("acme".to_owned(), actor.to_owned(), Vec::new());
        let rates = RateLimiter::default();
        let limited = named("one");
        let other = named("other");
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let four = NonZeroU32::MIN.saturating_add(3);
        let call = |principal, ms| rates.admit_call(principal, four, at(ms));
        for _ in 0..4 {
            assert_eq!(call(&limited, 0), Ok(()));
        }

        assert_eq!(call(&limited, 0), Err(Duration::from_millis(250)));
        assert_eq!(call(&other, 0), Ok(()));
        assert_eq!(call(&limited, 250), Ok(()));
        assert_eq!(call(&limited, 300), Err(Duration::from_millis(200)));
        assert_eq!(call(&limited, 9_000), Ok(()));
    }
}
