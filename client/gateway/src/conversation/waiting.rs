//! The calls whose records wait for an earlier call, and the times at which they give up.

use std::collections::HashMap;
use std::time::Duration;

use candor_ledger::time::Micros;
use candor_runtime::now;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::choice::{Choice, TRANSIT};
use super::clues::Clues;
use super::index::Summary;

/// A delay from which the ledger is taken to have been unavailable.
const STALL: Duration = Duration::from_secs(4);

/// The time that the other gateways get to resume after that.
const RECOVERY: Duration = Duration::from_secs(4);

/// The most stalls that prolong one wait, so that a slow ledger cannot do so forever.
const STALLS_MAX: u32 = 2;

/// The longest wait, however much the other gateways are still catching up.
const WAIT_MAX: Duration = Duration::from_mins(2);

pub(super) struct WaitingCalls {
    by_id: HashMap<String, Wait>,
    /// The calls whose previous turn has just arrived late, by their [`Wait::party`].
    arrivals: HashMap<String, Vec<Arrival>>,
    stopping: CancellationToken,
}

struct Arrival {
    journaled: Micros,
    patience: Duration,
}

struct Wait {
    /// Stands for the caller and the persons.
    party: String,
    case: String,
    journaled: Micros,
    first_try: Instant,
    last_try: Instant,
    /// The time from which the patience counts.
    start: Instant,
    patience: Duration,
    /// The last time at which an earlier turn of the party arrived late.
    last_arrival: Option<Instant>,
    stalls: u32,
    is_missing: bool,
}

impl WaitingCalls {
    pub(super) fn new(stopping: CancellationToken) -> Self {
        Self {
            by_id: HashMap::new(),
            arrivals: HashMap::new(),
            stopping,
        }
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    /// Returns the provisional cases in which a call waits, and when the first was journaled.
    pub(super) fn cases(&self) -> HashMap<String, Micros> {
        let mut cases = HashMap::new();
        for wait in self.by_id.values() {
            let first = cases.entry(wait.case.clone()).or_insert(wait.journaled);
            *first = wait.journaled.min(*first);
        }
        cases
    }

    /// Whether a call has waited long enough.
    pub(super) fn is_due(&self, id: &str) -> bool {
        let Some(wait) = self.by_id.get(id) else {
            return false;
        };
        if self.stopping.is_cancelled() {
            return wait.first_try.elapsed() >= TRANSIT;
        }

        let start = match wait.last_arrival {
            Some(arrival) if wait.is_missing => arrival.max(wait.start),
            _ => wait.start,
        };
        start.elapsed() >= wait.patience || wait.first_try.elapsed() >= WAIT_MAX
    }

    /// Restarts the waits that may be for later turns than those which have arrived. After an
    /// outage, the gateways take turns to add the steps of a run.
    pub(super) fn apply_arrivals(&mut self) {
        let arrivals = std::mem::take(&mut self.arrivals);
        for wait in self.by_id.values_mut() {
            let mut earlier = arrivals.get(&wait.party).into_iter().flatten();
            if earlier.any(|arrival| {
                arrival.journaled < wait.journaled && arrival.patience <= wait.patience
            }) {
                wait.last_arrival = Some(Instant::now());
            }
        }
    }

    /// Returns whether a call must wait before `choice` is final. It gives up only if the choice
    /// `is_current`, which also shows that the other gateways can write.
    pub(super) fn must_wait(
        &mut self,
        id: &str,
        (call, clues): (&Summary, &Clues),
        journaled: Micros,
        choice: &Choice,
        is_current: bool,
    ) -> bool {
        let time = Instant::now();
        let is_late = Duration::from_micros(now().0.saturating_sub(journaled.0)) > STALL;
        let wait = self.by_id.entry(id.to_owned()).or_insert_with(|| Wait {
            party: format!("{} {}", clues.caller, call.persons.join(" ")),
            case: call.case.clone(),
            journaled,
            first_try: time,
            last_try: time,
            start: if is_late { time + RECOVERY } else { time },
            patience: Duration::ZERO,
            last_arrival: None,
            stalls: 0,
            is_missing: false,
        });

        if wait.last_try.elapsed() > STALL && wait.stalls < STALLS_MAX {
            wait.stalls += 1;
            wait.start = time + RECOVERY;
        }
        if wait.is_missing && !choice.is_missing && wait.first_try.elapsed() > TRANSIT {
            let arrival = Arrival {
                journaled,
                patience: wait.patience,
            };
            self.arrivals
                .entry(wait.party.clone())
                .or_default()
                .push(arrival);
        }

        wait.last_try = time;
        wait.patience = choice.patience;
        wait.is_missing = choice.is_missing;

        let is_final = choice.patience.is_zero() || (is_current && self.is_due(id));
        if is_final {
            self.by_id.remove(id);
        }
        !is_final
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_arrival_prolongs_only_the_waits_that_may_be_for_later_turns() {
        let mut waiting = WaitingCalls::new(CancellationToken::new());
        let mut must_wait = |number: u64, caller: &str, patience_s: u64| {
            let clues = Clues {
                caller: caller.to_owned(),
                ..Clues::default()
            };
            let choice = Choice {
                patience: Duration::from_secs(patience_s),
                is_missing: patience_s > 0,
                ..Choice::default()
            };
            let journaled = Micros(u64::MAX / 2 + number);
            waiting.apply_arrivals();
            waiting.must_wait(
                &number.to_string(),
                (&Summary::default(), &clues),
                journaled,
                &choice,
                true,
            )
        };

        for (number, caller, patience_s) in [(1, "a", 3), (2, "a", 3), (3, "a", 2), (4, "b", 3)] {
            assert!(must_wait(number, caller, patience_s));
        }
        tokio::time::advance(Duration::from_secs(3)).await;
        assert!(!must_wait(1, "a", 0));
        assert!(must_wait(2, "a", 3));
        assert!(!must_wait(3, "a", 2));
        assert!(!must_wait(4, "b", 3));

        tokio::time::advance(Duration::from_secs(3)).await;
        assert!(!must_wait(2, "a", 3));
    }
}
