//! Decides whether a record that a mandate requires arrived in time.

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use super::judgement::Answer::{self, No, NotEvidenced};
use super::reading::Reading;
use super::{deadline, is_not_after, seconds, with_allowance};
use crate::record::schema::{RecordKind, field};
use crate::record::view::Record;

/// A record that a mandate requires for a use.
pub(super) struct DueRecord<'a> {
    pub(super) model_use: Record<'a>,
    /// The time allowed after the use. `None` if there is no deadline.
    pub(super) hours: Option<u32>,
    /// The case's records of the required kind, or those of them that decide the answer.
    pub(super) found: Vec<Record<'a>>,
}

/// The reason why a requirement is not met.
pub(super) struct Shortfall {
    pub(super) answer: Answer,
    /// The sentence, after the name of what is required.
    pub(super) reason: String,
    pub(super) cites: Option<Seq>,
    /// The time at which the answer becomes "no".
    pub(super) deadline: Option<Micros>,
    /// No valid record has arrived, not even a late one.
    pub(super) is_absent: bool,
}

impl DueRecord<'_> {
    /// Returns why the requirement is not met at the time `as_of`, or `None` if it is met.
    pub(super) fn shortfall(&self, reading: Reading, as_of: Micros) -> Option<Shortfall> {
        let found = || self.found.iter().copied();
        let valid = || found().filter(|record| is_in_order(*record, self.model_use, reading));
        let first = valid().min_by_key(|record| record.occurred());
        let cites = first
            .or_else(|| found().next())
            .map(|record| record.entry.seq);

        let shortfall = |answer, reason, deadline| Shortfall {
            answer,
            reason,
            cites,
            deadline,
            is_absent: first.is_none(),
        };
        let describe_absence = |state| {
            if cites.is_some() {
                "the one recorded precedes the decision"
            } else {
                state
            }
        };

        let Some(hours) = self.hours else {
            if first.is_some() {
                return None;
            }
            let reason = format!(
                "is required, and {}",
                describe_absence("none is recorded yet")
            );
            return Some(shortfall(NotEvidenced, reason, None));
        };

        let due = deadline(self.model_use.occurred(), hours);
        let is_v1 = reading == Reading::V1;
        let limit = if is_v1 { due } else { with_allowance(due) };
        let is_believed = is_v1 || reading.believes(self.model_use);
        let states_time = |record: Record<'_>| record.has(field::OCCURRED);
        let is_met = |record: Record<'_>| {
            let is_stated_in_time = record.occurred() <= due;
            (is_believed && is_stated_in_time)
                || (record.entry.time <= limit && (is_stated_in_time || !states_time(record)))
        };
        if valid().any(is_met) {
            return None;
        }

        let is_pending = first.is_none() && as_of <= limit;
        let (answer, state) = match first {
            // In an imported history, the time of recording says nothing about the event.
            Some(record) if is_believed && self.model_use.is_late() && !states_time(record) => {
                (NotEvidenced, "the one recorded states no time".to_owned())
            }
            Some(record) if record.occurred() <= due => {
                let recorded = seconds(record.entry.time);
                (No, format!("it was recorded later, {recorded}"))
            }
            Some(_) => (No, "it came later".to_owned()),
            None if is_pending => (
                NotEvidenced,
                describe_absence("none is recorded yet").to_owned(),
            ),
            None => (No, describe_absence("none is recorded").to_owned()),
        };
        let reason = format!("is required by {}; {state}", seconds(due));
        Some(shortfall(answer, reason, is_pending.then_some(limit)))
    }
}

/// A review cannot precede its decision, in the ledger or in time. An outcome cannot in time.
pub(super) fn is_in_order(record: Record<'_>, model_use: Record<'_>, reading: Reading) -> bool {
    let follows = || is_not_after(model_use.occurred(), record.occurred());
    match record.kind() {
        _ if reading == Reading::V1 => true,
        Some(RecordKind::Review) => record.entry.seq > model_use.entry.seq && follows(),
        Some(RecordKind::Outcome) => follows(),
        _ => true,
    }
}
