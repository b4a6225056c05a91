//! The schedule of retention runs and their history, stored in the console's directory.
//!
//! The ledger records who changed the schedule, but does not control it: any token that can append
//! could write such a record.

use std::path::Path;

use anyhow::Context as _;
use candor_ledger::time::Micros;
use candor_storage::file;
use serde::{Deserialize, Serialize};

use super::DAY_MICROS;

const FILE: &str = "retention-schedule.json";

/// The number of runs that the history keeps.
const RUNS_MAX: usize = 10;

const HOUR_MICROS: u64 = DAY_MICROS / 24;

#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct ScheduleState {
    /// `None` while the schedule is off.
    pub(crate) schedule: Option<Schedule>,
    /// The latest runs, newest first.
    pub(crate) runs: Vec<Run>,
}

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Schedule {
    pub(crate) every_days: u8,
    /// The hour of the day, in UTC.
    pub(crate) hour: u8,
    pub(crate) approver: String,
    /// The actor of the console's own token, with which scheduled runs erase.
    pub(crate) acts_as: String,
    pub(crate) enabled_by: String,
    #[serde(with = "rfc3339")]
    pub(crate) enabled_at: Micros,
    /// The ledger entry that records `enabled_by`.
    pub(crate) entry: u64,
    #[serde(with = "rfc3339")]
    pub(crate) next: Micros,
}

#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct Run {
    #[serde(with = "rfc3339")]
    pub(crate) started: Micros,
    pub(crate) is_scheduled: bool,
    /// Empty if the run failed before the ledger recorded it.
    pub(crate) actor: String,
    /// False while it runs, and for good if the console stopped meanwhile.
    pub(crate) is_finished: bool,
    pub(crate) erased: usize,
    pub(crate) held: usize,
    /// The records that keep a content for a later turn.
    #[serde(default)]
    pub(crate) needed: usize,
    pub(crate) error: Option<String>,
}

impl ScheduleState {
    pub(crate) fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(FILE);
        let read = || match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            bytes => anyhow::Ok(serde_json::from_slice(&bytes?)?),
        };
        read().with_context(|| format!("cannot read `{}`", path.display()))
    }

    pub(crate) fn write(&self, folder: &Path) -> anyhow::Result<()> {
        let path = folder.join(FILE);
        file::replace(&path, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("cannot write `{}`", path.display()))
    }

    /// Adds a run that starts. Until it succeeds, the schedule repeats it in an hour.
    pub(crate) fn start(&mut self, run: &Run) {
        if run.is_scheduled
            && let Some(schedule) = &mut self.schedule
        {
            schedule.next = Micros(run.started.0 + HOUR_MICROS);
        }
        self.runs.insert(0, run.clone());
        self.runs.truncate(RUNS_MAX);
    }

    /// Stores the result of the run that started last.
    pub(crate) fn finish(&mut self, run: &Run) {
        if run.is_scheduled
            && run.error.is_none()
            && let Some(schedule) = &mut self.schedule
        {
            let later_days = u64::from(schedule.every_days.saturating_sub(1)) * DAY_MICROS;
            schedule.next = next_hour(Micros(run.started.0 + later_days), schedule.hour);
        }
        if let Some(last) = self.runs.first_mut() {
            last.clone_from(run);
        }
    }
}

/// Returns the first time after `time` at which this hour of the day begins.
pub(crate) fn next_hour(time: Micros, hour: u8) -> Micros {
    let today = time.0 - time.0 % DAY_MICROS + u64::from(hour) * HOUR_MICROS;
    Micros(if today > time.0 {
        today
    } else {
        today + DAY_MICROS
    })
}

mod rfc3339 {
    use candor_ledger::time::Micros;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
    pub(super) fn serialize<S: Serializer>(
        time: &Micros,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(time)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Micros, D::Error> {
        Micros::parse_typed(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}
