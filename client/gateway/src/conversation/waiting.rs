//! The calls whose records wait for an earlier call, and the times at which they give up.

use std::collections::HashMap;
use std::time::Duration;

use candor_ledger::time::Micros;
use candor_runtime::now;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::choice::{Choice, TRANSIT};

/// A delay from which the ledger is taken to have been unavailable.
const STALL: Duration = Duration::from_secs(4);

/// The time that the other gateways get to resume after that.
const RECOVERY: Duration = Duration::from_secs(4);

/// The most stalls that prolong one wait, so that a slow ledger cannot do so forever.
const STALLS_MAX: u32 = 2;

/// The time for which a late arrival shows that another gateway is still catching up.
const CATCH_UP: Duration = Duration::from_secs(3);

pub(super) struct WaitingCalls {
    by_id: HashMap<String, Wait>,
    /// The time at which a call that was missing arrived, and at which its successor was journaled.
    arrivals: Vec<(Instant, Micros)>,
    stopping: CancellationToken,
}

struct Wait {
    case: String,
    journaled: Micros,
    first_try: Instant,
    last_try: Instant,
    /// The time from which the patience counts.
    start: Instant,
    patience: Duration,
    stalls: u32,
    is_missing: bool,
}

impl WaitingCalls {
    pub(super) fn new(stopping: CancellationToken) -> Self {
        Self {
            by_id: HashMap::new(),
            arrivals: Vec::new(),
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

        // After an outage, the gateways take turns to add the steps of a run.
        let is_catching_up = |(time, journaled): &(Instant, Micros)| {
            *journaled <= wait.journaled && time.elapsed() < CATCH_UP
        };
        wait.start.elapsed() >= wait.patience
            && !(wait.is_missing && self.arrivals.iter().any(is_catching_up))
    }

    /// Returns whether a call must wait before `choice` is final. It gives up only if the choice
    /// `is_current`, which also shows that the other gateways can write.
    pub(super) fn must_wait(
        &mut self,
        id: &str,
        case: &str,
        journaled: Micros,
        choice: &Choice,
        is_current: bool,
    ) -> bool {
        let time = Instant::now();
        let is_late = Duration::from_micros(now().0.saturating_sub(journaled.0)) > STALL;
        let wait = self.by_id.entry(id.to_owned()).or_insert_with(|| Wait {
            case: case.to_owned(),
            journaled,
            first_try: time,
            last_try: time,
            start: if is_late { time + RECOVERY } else { time },
            patience: Duration::ZERO,
            stalls: 0,
            is_missing: false,
        });

        if wait.last_try.elapsed() > STALL && wait.stalls < STALLS_MAX {
            wait.stalls += 1;
            wait.start = time + RECOVERY;
        }
        if wait.is_missing && !choice.is_missing {
            // An arrival for an older call says all that those for newer ones did.
            self.arrivals
                .retain(|(time, other)| *other < journaled && time.elapsed() < CATCH_UP);
            self.arrivals.push((time, journaled));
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
