//! The age of a verdict.
//!
//! The operator can postdate a checkpoint, and can have an old one cosigned again as long as the
//! witnesses know no newer one. The earlier of the two times is safe from both. A time stamp does
//! not count, because an authority stamps an outdated checkpoint as readily as a current one.

use std::time::Duration;

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::escape::escaped;
use candor_ledger::internal::clock::{interval, is_well_before};
use candor_ledger::time::Micros;
use candor_ledger::verify::{Fault, Finding, NoteReport};
use candor_records::judge::timeline::seconds;

/// The time by which a file may be dated ahead of the reader's clock.
pub const FUTURE_TOLERANCE_MS: u64 = 60_000;

/// The times that say how recent a file is.
#[derive(Clone, Debug, Default)]
pub struct Age {
    /// The time up to which the answer reaches, by the ledger's clock.
    dated: Option<Micros>,
    /// The time of the newest checkpoint, which may be later.
    sealed: Option<Micros>,
    /// The witnesses, and the latest time at which they knew no newer ledger.
    confirmed: Option<(String, Micros)>,
}

impl Age {
    /// Returns the age of an answer that reaches up to `dated` by the ledger's clock.
    pub fn new(dated: Option<Micros>, notes: &[NoteReport], outside: &OutsideReport) -> Self {
        Self {
            dated,
            sealed: notes.iter().filter_map(|note| note.sealed).max(),
            confirmed: dated.and(Self::of_head(outside).confirmed),
        }
    }

    /// Returns the age of an answer that is as recent as its newest checkpoint.
    pub fn of_checkpoint(notes: &[NoteReport], outside: &OutsideReport) -> Self {
        let sealed = notes.iter().filter_map(|note| note.sealed).max();
        Self::new(sealed, notes, outside)
    }

    /// Returns the age of a head, which has no time but those of its cosignatures.
    pub fn of_head(outside: &OutsideReport) -> Self {
        let confirmed = outside.confirmed.as_ref();
        Self {
            confirmed: confirmed.and_then(|witnesses| {
                Some((escaped(&witnesses.name).to_string(), witnesses.time?))
            }),
            ..Self::default()
        }
    }

    /// Returns the time from which the age counts.
    pub fn as_of(&self) -> Option<Micros> {
        self.dated.into_iter().chain(self.confirmed_at()).min()
    }

    /// Returns the witnesses that keep the operator from moving that time forward.
    pub fn witnesses(&self) -> Option<&str> {
        self.confirmed.as_ref().map(|(names, _)| names.as_str())
    }

    /// Returns a finding unless the file is known to be at most `max_age` old.
    pub fn require(&self, max_age: Duration, now: Micros) -> Option<Finding> {
        let max_age_ms = u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX);
        let (code, problem) = match (self.in_future(now), self.as_of()) {
            (Some(_), _) => ("time-ahead", "its age is"),
            (None, None) => ("age-unknown", "its age is"),
            (None, Some(time)) if time.plus_millis(max_age_ms) < now => {
                ("too-old", "it is older than --max-age allows:")
            }
            _ => return None,
        };
        let problem = format!("{problem} {}", self.describe(now));
        Some(Finding::new(Fault::PolicyNotMet, code, "the file", problem))
    }

    /// Returns a finding unless the file is known to reach past this time.
    pub fn require_after(&self, until: Micros) -> Option<Finding> {
        let problem = format!("it is not known to reach past {}", seconds(until));
        let finding = Finding::new(
            Fault::OtherQuestion,
            "range-not-covered",
            "the file",
            problem,
        );
        (self.as_of() <= Some(until)).then_some(finding)
    }

    /// States the age, and whose word it is.
    pub fn describe(&self, now: Micros) -> String {
        if let Some(time) = self.in_future(now).map(seconds) {
            return format!("unknown: it is dated {time}, which is in the future by your clock");
        }
        let Some(as_of) = self.as_of() else {
            return "unknown: it does not show the time up to which it reaches".to_owned();
        };

        let source = match (self.dated, &self.confirmed) {
            (_, None) => "on the operator's word alone".to_owned(),
            (None, Some((names, _))) => format!("on the word of {names}"),
            (Some(dated), Some((names, time))) if is_well_before(*time, dated) => format!(
                "on the word of {names}; only the operator says {}",
                seconds(dated)
            ),
            (Some(dated), Some((names, time))) if is_well_before(dated, *time) => format!(
                "on the operator's word; {names} signed it {} later",
                interval(dated, *time)
            ),
            (Some(_), Some((names, _))) => format!("on the word of the operator and {names}"),
        };
        format!(
            "{}, as of {} {source}",
            interval(as_of, now),
            seconds(as_of)
        )
    }

    fn confirmed_at(&self) -> Option<Micros> {
        self.confirmed.as_ref().map(|(_, time)| *time)
    }

    /// Returns the file's latest time if it is too far ahead of `now`.
    fn in_future(&self, now: Micros) -> Option<Micros> {
        let latest = self.dated.max(self.sealed).max(self.confirmed_at());
        latest.filter(|time| *time > now.plus_millis(FUTURE_TOLERANCE_MS))
    }
}
