//! The schedule of retention runs and their history, stored in the console's directory.
//!
//! Once the settings have a schedule, the one here only mirrors it, with this console's next run.
//! The records of tasks never control it: any token that can append could write one.

use std::path::Path;

use anyhow::Context as _;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::time::Micros;
use candor_records::judge::settings;
use candor_records::record::schema::RecordKind;
use candor_storage::file;
use serde::{Deserialize, Serialize};

use super::DAY_MICROS;
use crate::replica::Snapshot;

const FILE: &str = "retention-schedule.json";

/// The number of runs that the history keeps.
const RUNS_MAX: usize = 10;

const HOUR_MICROS: u64 = DAY_MICROS / 24;

/// How long a scheduled run keeps other consoles from starting theirs. It is less than the hour after
/// which they try again.
const EXCLUSIVE_MS: u64 = 50 * 60_000;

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
    /// What it has declared and removed, in sentences, if expiry is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expiry: Option<String>,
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

    /// Returns the ledger's form of the schedule.
    pub(crate) fn to_setting(&self) -> settings::Schedule {
        let convert = |schedule: &Schedule| settings::Schedule {
            every_days: schedule.every_days,
            hour: schedule.hour,
            approver: Some(schedule.approver.clone()),
        };
        self.schedule.as_ref().map(convert).unwrap_or_default()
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

/// Returns whether the actor of the scheduled run in `claim` has started another shortly before.
/// Of two consoles, the one whose record comes second then waits.
pub(crate) fn follows_another_run(snapshot: &Snapshot, claim: &Entry) -> anyhow::Result<bool> {
    let mut is_found = false;
    let mut has_older = false;
    for part in snapshot.parts().rev() {
        part.each_line(&[RecordKind::ConsoleTask.name()], |line| {
            let entry = Entry::parse(line.as_bytes())?;
            if entry.time.plus_millis(EXCLUSIVE_MS) < claim.time {
                has_older = true;
            } else if entry.seq < claim.seq && entry.actor == claim.actor {
                is_found |= is_scheduled_run(&entry);
            }
            Ok(())
        })?;
        if is_found || has_older {
            break;
        }
    }
    Ok(is_found)
}

fn is_scheduled_run(entry: &Entry) -> bool {
    matches!(&entry.body, Body::RecordAdd(add) if add.record.get("scheduled") == Some(&true.into()))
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
