//! Limits how many new subjects a principal may create.
//!
//! Every lookup of an unknown fingerprint creates a permanent subject, so without a limit one
//! client could fill the disks of all nodes with guesses. The leader enforces an hourly limit from
//! its configuration. It is not a ledger rule, because a rule would have to count everything that a
//! principal ever created, and would permanently block a service that reached the limit. A rejected
//! request leaves no entry and gets no result.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::principal::Principal;

const HOUR: Duration = Duration::from_hours(1);

/// The number of subjects that each principal has created in its current hour. A new leader starts
/// from zero, so a leader change resets the quota.
#[derive(Default)]
pub(crate) struct NewSubjects {
    /// Keyed by tenant and actor, so the number of tokens bounds its size.
    windows: Mutex<BTreeMap<(String, String), HourlyCount>>,
}

struct HourlyCount {
    start: Instant,
    created: u64,
}

impl NewSubjects {
    /// Returns how long the principal must wait before creating another subject, or `None` if it
    /// need not wait.
    pub(crate) fn time_to_wait(
        &self,
        principal: &Principal,
        max: u64,
        now: Instant,
    ) -> Option<Duration> {
        let windows = self.windows.lock();
        let window = windows.get(&key(principal))?;
        let remaining = HOUR.checked_sub(now.saturating_duration_since(window.start))?;
        (window.created >= max && !remaining.is_zero()).then_some(remaining)
    }

    /// Counts one new subject.
    pub(crate) fn count(&self, principal: &Principal, now: Instant) {
        let mut windows = self.windows.lock();
        let empty = HourlyCount {
            start: now,
            created: 0,
        };
        let window = windows.entry(key(principal)).or_insert(empty);

        if now.saturating_duration_since(window.start) >= HOUR {
            window.start = now;
            window.created = 0;
        }
        window.created = window.created.saturating_add(1);
    }
}

fn key(principal: &Principal) -> (String, String) {
    (principal.tenant.clone(), principal.actor.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_principal_at_its_limit_waits_for_the_hour_to_end() {
        let named =
            |actor: &str| Principal::forwarded("acme".to_owned(), actor.to_owned(), Vec::new());
        let subjects = NewSubjects::default();
        let limited = named("one");
        let other = named("other");
        let start = Instant::now();
        let at = |minutes| start + Duration::from_mins(minutes);
        for minute in 0..3 {
            assert_eq!(subjects.time_to_wait(&limited, 3, at(minute)), None);
            subjects.count(&limited, at(minute));
        }

        assert_eq!(
            subjects.time_to_wait(&limited, 3, at(10)),
            Some(Duration::from_mins(50))
        );
        assert_eq!(subjects.time_to_wait(&limited, 4, at(10)), None);
        assert_eq!(subjects.time_to_wait(&other, 3, at(10)), None);
        assert_eq!(subjects.time_to_wait(&limited, 3, at(60)), None);
        subjects.count(&limited, at(61));
        assert_eq!(subjects.time_to_wait(&limited, 3, at(62)), None);
        assert_eq!(
            subjects.time_to_wait(&limited, 1, at(62)),
            Some(Duration::from_mins(59))
        );
    }
}
