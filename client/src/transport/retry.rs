//! Backoff and the retry budget.
//!
//! Backoff is exponential with full jitter, so that clients that failed together do not retry
//! together. A budget shared by all calls of a client bounds the load that retries add: once it is
//! spent, a cluster that is down gets only one attempt per call.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::environment::Environment;

/// Upper bound of the first delay.
const WAIT_FIRST: Duration = Duration::from_millis(25);

/// Upper bound of any delay: a third of a typical election, so that a new leader is found quickly.
const WAIT_MAX: Duration = Duration::from_millis(400);

/// The delays between the attempts of one call.
#[derive(Debug)]
pub(crate) struct Backoff(candor_runtime::Backoff);

impl Default for Backoff {
    fn default() -> Self {
        Self(candor_runtime::Backoff::new(WAIT_FIRST, WAIT_MAX))
    }
}

impl Backoff {
    /// Returns the next delay, which is at least `at_least`.
    pub(crate) fn next(&mut self, env: &Environment, at_least: Duration) -> Duration {
        let longest = self.0.next_delay().as_micros();
        let longest = u64::try_from(longest).expect("invariant: below a second");
        at_least + Duration::from_micros(env.random_below(longest))
    }
}

/// The retries remaining for all calls of a client.
#[derive(Debug)]
pub(crate) struct RetryBudget {
    /// The balance, in thousandths of a retry.
    balance: AtomicU64,
    max: u64,
}

/// The cost of one retry.
const RETRY_COST: u64 = 1_000;

/// The refund for a success: a fifth of a retry, so that sustained retries add at most 20% load.
const SUCCESS_REFUND: u64 = 200;

impl RetryBudget {
    /// Creates a full budget of `retries_max` retries.
    pub(crate) fn new(retries_max: u32) -> Self {
        let max = u64::from(retries_max) * RETRY_COST;
        Self {
            balance: AtomicU64::new(max),
            max,
        }
    }

    /// Spends one retry. Returns `false` if none is left.
    pub(crate) fn withdraw(&self) -> bool {
        let taken = self.change(|balance| balance.checked_sub(RETRY_COST));
        taken.is_ok()
    }

    /// Credits a successful call.
    pub(crate) fn deposit(&self) {
        let max = self.max;
        let _ = self.change(|balance| Some(balance.saturating_add(SUCCESS_REFUND).min(max)));
    }

    fn change(&self, change: impl Fn(u64) -> Option<u64>) -> Result<u64, u64> {
        self.balance
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_runs_out_without_successes_and_refills_slowly() {
        let budget = RetryBudget::new(3);
        budget.deposit();
        assert!((0..3).all(|_| budget.withdraw()));
        assert!(!budget.withdraw());
        for _ in 0..4 {
            budget.deposit();
            assert!(!budget.withdraw());
        }

        budget.deposit();
        assert!(budget.withdraw());
        assert!(!budget.withdraw());
    }

    #[test]
    fn delays_are_bounded_and_never_below_the_requested_minimum() {
        // The maximum jitter.
        let env = Environment::real().with_random(|bytes| bytes.fill(0xff));
        let least = Duration::from_millis(70);
        let mut backoff = Backoff::default();
        for _ in 0..100 {
            let wait = backoff.next(&env, least);
            assert!(wait >= least && wait <= least + WAIT_MAX, "{wait:?}");
        }
    }
}
