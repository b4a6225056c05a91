//! A crash at every step of a history, and at every step of the recovery from it.

use std::fmt::Debug;
use std::ops::Range;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::{Crash, History, Pending, SECTOR_BYTES, SimDisk, Tear};

/// The point at which a history was interrupted.
#[derive(Clone, Debug)]
pub(crate) struct CrashPoint {
    /// The number of completed steps.
    pub(crate) step: usize,
    /// The kind of crash.
    pub(crate) end: End,
    /// A second crash, after this many steps of the recovery.
    pub(crate) second_crash: Option<(usize, Crash)>,
}

/// How a process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The machine crashed.
    Crash(Crash),
    /// Only the process crashed, so its writes are visible but not durable.
    Killed,
}

/// The sampling rates of a crash test. The cost of `check` differs between protocols.
#[derive(Clone, Debug)]
pub(crate) struct CrashSampling {
    /// For one in this many machine crashes, the recovery is crashed at its steps too.
    pub(crate) crash_interval: usize,
    /// The same for process crashes. Each of those is always followed by a machine crash at the end
    /// of the recovery.
    pub(crate) kill_interval: usize,
    /// At these steps of the history, the recovery is always crashed.
    pub(crate) exhaustive_steps: Range<usize>,
    /// Maximum number of writes to tear at each step: the last one, and others at random.
    pub(crate) torn: usize,
}

/// The approximate maximum number of recovery steps to crash at.
const RECOVERY_STEPS_MAX: usize = 40;

/// Calls `check` after every crash at each step of a history, and after crashes at the steps of
/// that recovery. Returns the number of states checked.
///
/// `check` recovers the disk, verifies it and returns what it found. After a completed recovery, no
/// crash may change that result, because a process acts on what it recovered, even if that was not
/// durable when its predecessor died.
pub(crate) async fn every_crash<T: Debug + PartialEq>(
    history: &History,
    sampling: CrashSampling,
    mut check: impl AsyncFnMut(&SimDisk, &CrashPoint) -> T,
) -> usize {
    let mut states = 0_usize;
    for step in 0..=history.len() {
        let before = history.disk_after(step);
        let ends = crashes(&before.pending(), step, sampling.torn);
        for end in ends.into_iter().map(End::Crash).chain([End::Killed]) {
            let disk = before.fork();
            match &end {
                End::Crash(crash) => disk.crash(crash),
                End::Killed => disk.kill(),
            }

            disk.record();
            let mut point = CrashPoint {
                step,
                end,
                second_crash: None,
            };
            let result = check(&disk, &point).await;
            states += 1;

            let is_sampled = match point.end {
                End::Killed => step.is_multiple_of(sampling.kill_interval),
                End::Crash(_) => states.is_multiple_of(sampling.crash_interval),
            };
            let recovery = disk.history().expect("invariant: it is being recorded");
            let mut recovery_steps = Vec::new();
            if is_sampled || sampling.exhaustive_steps.contains(&step) {
                let stride = recovery.len() / RECOVERY_STEPS_MAX + 1;
                recovery_steps.extend((0..recovery.len()).step_by(stride));
            }
            // After the last step, the recovered result must be durable.
            if point.end == End::Killed || !recovery_steps.is_empty() {
                recovery_steps.push(recovery.len());
            }

            for recovery_step in recovery_steps {
                let interrupted = recovery.disk_after(recovery_step);
                for crash in recovery_crashes(&interrupted.pending(), states + recovery_step) {
                    let disk = interrupted.fork();
                    disk.crash(&crash);
                    point.second_crash = Some((recovery_step, crash));
                    let second_result = check(&disk, &point).await;
                    assert!(
                        second_result == result || recovery_step < recovery.len(),
                        "{point:?}: {second_result:?}, and before the second crash {result:?}"
                    );
                    states += 1;
                }
            }
        }
    }
    states
}

/// Returns the crashes to try. For a few operations, that is every subset. For more, it is all,
/// none, names without contents, contents without names, and some random subsets. Torn writes are
/// added in both cases.
fn crashes(pending: &[Pending], seed: usize, torn: usize) -> Vec<Crash> {
    let count = pending.len();
    let mut crashes = vec![Crash::DropAll];
    if count <= 3 {
        let subset = |set: usize| {
            (0..count)
                .filter(|position| set >> position & 1 == 1)
                .collect()
        };
        crashes.extend((1..1 << count).map(|set| Crash::Subset(subset(set))));
    } else {
        crashes.extend([Crash::Prefix(count), Crash::Prefix(count - 1)]);
        let last = count - 1;
        crashes.push(Crash::Subset([last].into()));
        for names in [true, false] {
            let survives =
                |position: &usize| (pending.get(*position) == Some(&Pending::Name)) == names;
            crashes.push(Crash::Subset((0..count).filter(survives).collect()));
        }

        let seed = u64::try_from(seed).unwrap_or(0) * 16;
        crashes.extend((seed..seed + 3).map(Crash::Seeded));
    }

    let mut rng = Xoshiro256PlusPlus::seed_from_u64(u64::try_from(seed).unwrap_or(0));
    let writes = pending_writes(pending);
    for attempt in 0..torn.min(writes.len()) {
        let chosen = match attempt {
            0 => writes.len() - 1,
            _ => rng.random_range(0..writes.len()),
        };
        let write = writes.get(chosen).copied().unwrap_or_default();
        for tear in tears(write.offset, write.len) {
            crashes.push(Crash::Torn {
                kept: write.position,
                tear,
            });
        }
    }
    crashes
}

/// Returns the crashes to try during a recovery: the kinds that have exposed bugs in some protocol.
fn recovery_crashes(pending: &[Pending], seed: usize) -> Vec<Crash> {
    let count = pending.len();
    let mut crashes = vec![Crash::DropAll];
    if count > 0 {
        let seed = u64::try_from(seed).unwrap_or(0);
        crashes.extend([Crash::Prefix(count), Crash::Seeded(seed)]);
    }

    if let Some(write) = pending_writes(pending).last() {
        crashes.push(Crash::Torn {
            kept: write.position,
            tear: Tear::Garbage(write.len / 2),
        });
    }
    crashes
}

#[derive(Clone, Copy, Default)]
struct PendingWrite {
    /// Its position among the unsynced operations.
    position: usize,
    offset: usize,
    len: usize,
}

fn pending_writes(pending: &[Pending]) -> Vec<PendingWrite> {
    let mut writes = Vec::new();
    for (position, op) in pending.iter().enumerate() {
        if let Pending::Write { offset, len } = *op {
            writes.push(PendingWrite {
                position,
                offset,
                len,
            });
        }
    }
    writes
}

/// Returns tears in the first, a middle and the last sector of a write, and at their boundaries.
fn tears(offset: usize, len: usize) -> Vec<Tear> {
    // A write may start in the middle of a sector.
    let border = |sector: usize| (sector * SECTOR_BYTES).saturating_sub(offset).min(len);
    let first = offset / SECTOR_BYTES;
    let last = (offset + len.saturating_sub(1)) / SECTOR_BYTES;

    let mut tears = vec![Tear::Length];
    let mut sectors = vec![first, first.midpoint(last), last];
    sectors.dedup();
    for sector in sectors {
        let start = border(sector);
        let end = border(sector + 1);
        let inside = start + (end - start) / 3;
        let bit = 1_u64
            .checked_shl(u32::try_from(sector - first).unwrap_or(u64::BITS))
            .unwrap_or(0);
        tears.extend([
            Tear::Garbage(inside),
            Tear::Head(inside),
            Tear::Head(end),
            Tear::Sectors(bit),
            Tear::Sectors(!bit),
            Tear::Tail(inside),
        ]);
    }
    tears
}
