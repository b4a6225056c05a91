//! Turns failed checks and retention runs into findings. Only a person closes one: that the next
//! attempt succeeded does not explain the failure.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::judge::findings::{Cause, Kind, Step};
use candor_runtime::now;
use candor_storage::file;

use super::store::Facts;
use super::{DIRECTORY, steps};
use crate::counts::pluralize;
use crate::replica::{Snapshot, format_time};
use crate::retention::early::EarlyErasures;
use crate::retention::{DAY_MICROS, schedule};

/// An older failure is not raised, because the step that closed it may have been pruned.
const AGE_MAX_MICROS: u64 = 30 * DAY_MICROS;

const ERROR_CHARS_MAX: usize = 1_000;

/// Stores a command's failure, for `serve` to raise as a finding, and passes its result on.
pub(crate) fn record_failure<T>(
    folder: &Path,
    kind: Kind,
    result: anyhow::Result<T>,
) -> anyhow::Result<T> {
    if let Err(error) = &result {
        let path = failure_path(folder, kind);
        let written = std::fs::create_dir_all(file::parent(&path))
            .and_then(|()| file::replace(&path, format!("{}\n{error:#}", now().0)));
        if let Err(error) = written {
            tracing::warn!("cannot write `{}`: {error}", path.display());
        }
    }
    result
}

fn failure_path(folder: &Path, kind: Kind) -> PathBuf {
    folder.join(DIRECTORY).join(kind.name())
}

/// Returns the recent failures that are on record in the console's directory. A run that is
/// unfinished and older than `console_started` was interrupted.
pub(super) fn stored(folder: &Path, console_started: Micros) -> Vec<Facts> {
    let is_recent = |time: Micros| now().0.saturating_sub(time.0) < AGE_MAX_MICROS;

    let mut failures = Vec::new();
    for kind in [Kind::CheckFailed, Kind::RetentionFailed] {
        if let Some((time, error)) = failed_command(folder, kind)
            && is_recent(time)
        {
            failures.push(facts(kind, "command", time, &error));
        }
    }
    if let Some((time, error)) = failed_run(folder, console_started)
        && is_recent(time)
    {
        failures.push(facts(Kind::RetentionFailed, "serve", time, &error));
    }
    failures
}

/// Reads the time and the error that [`record_failure`] stored.
fn failed_command(folder: &Path, kind: Kind) -> Option<(Micros, String)> {
    let text = std::fs::read_to_string(failure_path(folder, kind)).ok()?;
    let (time, error) = text.split_once('\n')?;
    Some((Micros(time.parse().ok()?), error.to_owned()))
}

/// Returns the start and the error of the newest retention run that failed or was interrupted.
fn failed_run(folder: &Path, console_started: Micros) -> Option<(Micros, String)> {
    let runs = match schedule::ScheduleState::read(folder) {
        Ok(state) => state.runs,
        Err(error) => return Some((console_started, format!("{error:#}"))),
    };

    runs.into_iter().find_map(|run| {
        let is_interrupted = !run.is_finished && run.started < console_started;
        let interruption = is_interrupted.then(|| "the console stopped during the run".to_owned());
        Some((run.started, run.error.or(interruption)?))
    })
}

/// Describes a failure. Each `reporter`, `command` or `serve`, has a finding of its own.
pub(super) fn facts(kind: Kind, reporter: &str, time: Micros, error: &str) -> Facts {
    let at = format_time(time);
    let summary = match kind {
        Kind::CheckFailed => {
            format!("A check of the ledger, or of the console's copy, failed at {at}.")
        }
        _ => format!("A retention run failed at {at}, so contents may be kept too long."),
    };

    Facts {
        details: vec![error.chars().take(ERROR_CHARS_MAX).collect()],
        basis: format!("t{}", time.0),
        ..Facts::new(kind, &[reporter], summary)
    }
}

/// Returns the failed checks and retention runs of a period. The console's directory has the latest
/// ones, and the ledger all that somebody has acted on.
pub(crate) fn failures_within(
    period: &RangeInclusive<Micros>,
    snapshot: &Snapshot,
    folder: &Path,
) -> anyhow::Result<Vec<Facts>> {
    let time_in = |basis: &str| {
        let time = Micros(basis.strip_prefix('t')?.parse().ok()?);
        period.contains(&time).then_some(time)
    };
    let acted_on = |step: Step| {
        if ![Kind::CheckFailed, Kind::RetentionFailed].contains(&step.kind) {
            return None;
        }
        let time = time_in(&step.basis)?;
        Some(Facts {
            id: step.finding,
            ..facts(step.kind, "", time, "")
        })
    };

    let steps = tokio::task::block_in_place(|| steps::since(snapshot, 0))?;
    let mut failures = BTreeMap::new();
    for failure in steps
        .into_iter()
        .filter_map(acted_on)
        .chain(stored(folder, Micros(0)))
    {
        if let Some(time) = time_in(&failure.basis) {
            failures.insert((time, failure.id.clone()), failure);
        }
    }
    Ok(failures.into_values().collect())
}

/// Describes the erasures within the minimum period of one rule. A further one opens it again.
pub(crate) fn early_erasures(rule: &str, erasures: &EarlyErasures) -> Facts {
    let EarlyErasures {
        count,
        first,
        newest,
    } = *erasures;
    Facts {
        details: vec![
            format!("{}, from entry {first} to entry {newest}", pluralize(count, "erasure")),
            "Each entry has its author and reason. If a law required them, close this finding with a note".to_owned(),
        ],
        ..early_erasure_facts(rule, Seq(newest))
    }
}

/// Like [`early_erasures`], for those up to an entry, and without details.
pub(crate) fn early_erasure_facts(rule: &str, newest: Seq) -> Facts {
    let summary = format!("Contents were erased within the minimum period of the rule `{rule}`.");
    Facts {
        basis: Cause::basis(newest),
        ..Facts::new(Kind::RetentionFailed, &["minimum", rule], summary)
    }
}
