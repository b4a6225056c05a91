//! The calls whose records wait for an earlier call, and the times at which they give up.

use std::collections::{HashMap, HashSet};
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

/// The most answers in [`WaitingCalls::examples`]. One that is forgotten is only waited for again.
const EXAMPLES_MAX: usize = 10_000;

pub(super) struct WaitingCalls {
    by_id: HashMap<String, Wait>,
    /// The calls whose previous turn has just arrived late, by their [`Wait::party`].
    arrivals: HashMap<String, Vec<Arrival>>,
    /// The answers whose call never came, such as the examples in a prompt. Each is waited for once.
    examples: HashSet<AnswerMarks>,
    stopping: CancellationToken,
}

/// A journaled call, which is offered again and again while it waits.
#[derive(Clone, Copy)]
pub(super) struct Offer<'a> {
    /// Tells it from the other calls that wait.
    pub(super) id: &'a str,
    pub(super) call: &'a Summary,
    pub(super) clues: &'a Clues,
    pub(super) journaled: Micros,
}

/// Stands for an answer to one caller, after one history.
#[derive(PartialEq, Eq, Hash)]
struct AnswerMarks {
    context: String,
    answer: String,
}

struct Arrival {
    journaled: Micros,
    timeout: Duration,
}

struct Wait {
    /// Stands for the caller and the persons.
    party: String,
    case: String,
    journaled: Micros,
    first_try: Instant,
    last_try: Instant,
    /// The time from which the timeout counts.
    start: Instant,
    timeout: Duration,
    /// The last time at which an earlier turn of the party arrived late.
    last_arrival: Option<Instant>,
    stalls: u32,
    is_missing: bool,
}

impl Offer<'_> {
    /// Returns the last answer in the history, unless the record of a tool depends on its call.
    fn last_answer(&self) -> Option<AnswerMarks> {
        let step = self.clues.steps.first()?;
        if step.has_results {
            return None;
        }
        Some(AnswerMarks {
            context: step.context.clone(),
            answer: step.answer.clone()?,
        })
    }
}

impl WaitingCalls {
    pub(super) fn new(stopping: CancellationToken) -> Self {
        Self {
            by_id: HashMap::new(),
            arrivals: HashMap::new(),
            examples: HashSet::new(),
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
        start.elapsed() >= wait.timeout || wait.first_try.elapsed() >= WAIT_MAX
    }

    /// Restarts the waits that may be for later turns than those which have arrived. After an
    /// outage, the gateways take turns to add the steps of a run.
    pub(super) fn apply_arrivals(&mut self) {
        let arrivals = std::mem::take(&mut self.arrivals);
        for wait in self.by_id.values_mut() {
            let mut earlier = arrivals.get(&wait.party).into_iter().flatten();
            if earlier.any(|arrival| {
                arrival.journaled < wait.journaled && arrival.timeout <= wait.timeout
            }) {
                wait.last_arrival = Some(Instant::now());
            }
        }
    }

    /// Returns whether a call must wait before `choice` is final. It gives up only if the choice
    /// `is_current`, which also shows that the other gateways can write.
    pub(super) fn must_wait(
        &mut self,
        offer: Offer<'_>,
        choice: &Choice,
        is_current: bool,
    ) -> bool {
        let missing = if choice.is_missing {
            offer.last_answer()
        } else {
            None
        };
        let is_example = missing
            .as_ref()
            .is_some_and(|answer| self.examples.contains(answer));

        self.note_attempt(offer, choice);
        let is_due = is_current && self.is_due(offer.id);
        if !choice.timeout.is_zero() && !is_example && !is_due {
            return true;
        }

        self.by_id.remove(offer.id);
        if is_due {
            if self.examples.len() >= EXAMPLES_MAX {
                self.examples.clear();
            }
            self.examples.extend(missing);
        }
        false
    }

    /// Starts a call's wait, or updates it.
    fn note_attempt(&mut self, offer: Offer<'_>, choice: &Choice) {
        let Offer {
            id,
            call,
            clues,
            journaled,
        } = offer;
        let time = Instant::now();
        let is_late = Duration::from_micros(now().0.saturating_sub(journaled.0)) > STALL;
        let wait = self.by_id.entry(id.to_owned()).or_insert_with(|| Wait {
            party: format!("{} {}", clues.caller, call.persons.join(" ")),
            case: call.case.clone(),
            journaled,
            first_try: time,
            last_try: time,
            start: if is_late { time + RECOVERY } else { time },
            timeout: Duration::ZERO,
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
                timeout: wait.timeout,
            };
            self.arrivals
                .entry(wait.party.clone())
                .or_default()
                .push(arrival);
        }

        wait.last_try = time;
        wait.timeout = choice.timeout;
        wait.is_missing = choice.is_missing;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conversation::clues::StepClue;

    #[tokio::test(start_paused = true)]
    async fn a_late_arrival_prolongs_only_the_waits_that_may_be_for_later_turns() {
        let mut waiting = WaitingCalls::new(CancellationToken::new());
        let mut must_wait = |number: u64, caller: &str, timeout_s: u64| {
            let clues = Clues {
                caller: caller.to_owned(),
                ..Clues::default()
            };
            let choice = Choice {
                timeout: Duration::from_secs(timeout_s),
                is_missing: timeout_s > 0,
                ..Choice::default()
            };
            let offer = Offer {
                id: &number.to_string(),
                call: &Summary::default(),
                clues: &clues,
                journaled: Micros(u64::MAX / 2 + number),
            };
            waiting.apply_arrivals();
            waiting.must_wait(offer, &choice, true)
        };

        for (number, caller, timeout_s) in [(1, "a", 3), (2, "a", 3), (3, "a", 2), (4, "b", 3)] {
            assert!(must_wait(number, caller, timeout_s));
        }
        tokio::time::advance(Duration::from_secs(3)).await;
        assert!(!must_wait(1, "a", 0));
        assert!(must_wait(2, "a", 3));
        assert!(!must_wait(3, "a", 2));
        assert!(!must_wait(4, "b", 3));

        tokio::time::advance(Duration::from_secs(3)).await;
        assert!(!must_wait(2, "a", 3));
    }

    #[tokio::test(start_paused = true)]
    async fn an_example_in_a_prompt_is_waited_for_only_once() {
        let mut waiting = WaitingCalls::new(CancellationToken::new());
        let mut must_wait = |id: &str, answer: &str| {
            let step = StepClue {
                answer: Some(answer.to_owned()),
                ..StepClue::default()
            };
            let clues = Clues {
                steps: vec![step],
                ..Clues::default()
            };
            let choice = Choice {
                timeout: TRANSIT,
                is_missing: true,
                ..Choice::default()
            };
            let offer = Offer {
                id,
                call: &Summary::default(),
                clues: &clues,
                journaled: Micros(u64::MAX / 2),
            };
            waiting.must_wait(offer, &choice, true)
        };

        assert!(must_wait("first", "example"));
        tokio::time::advance(TRANSIT).await;
        assert!(!must_wait("first", "example"));

        assert!(!must_wait("second", "example"));
        assert!(must_wait("third", "real"));
    }
}
