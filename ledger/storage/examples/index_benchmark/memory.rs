//! Measures the builder and the checker on one ledger.

use std::time::{Duration, Instant};

use candor_ledger::entry::Entry;
use candor_ledger::index::{Builder, Checker, IndexError};
use candor_storage::index::Directory;

use crate::entries::Entries;

struct TimedIndexes {
    builder: Builder,
    checker: Checker,
    building: Duration,
    checking: Duration,
}

impl TimedIndexes {
    fn push(&mut self, entry: &Entry) -> Result<(), IndexError> {
        timed(&mut self.building, || self.builder.push(entry))?;
        timed(&mut self.checking, || self.checker.push(entry))
    }
}

pub(crate) fn run(count: u64, runs: u64) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let mut indexes = TimedIndexes {
        builder: Builder::open(Directory::open(&dir.path().join("builder"))?)?,
        checker: Checker::open(Directory::open(&dir.path().join("checker"))?)?,
        building: Duration::ZERO,
        checking: Duration::ZERO,
    };

    let mut entries = Entries::new(count.div_ceil(10));
    for round in 1..=runs {
        while entries.size < count * round / runs {
            indexes.push(entries.next())?;
        }
        indexes.push(entries.seal())?;
        if let Some(run) = timed(&mut indexes.building, || indexes.builder.build())? {
            let record = entries.record_run(run.run());
            indexes.push(record)?;
            indexes.builder.commit(run, record.seq)?;
        }
    }

    let summary = indexes.checker.summary();
    println!(
        "{} entries, {} leaves, {} runs",
        entries.size, summary.leaves, summary.runs
    );
    for (name, time) in [("builder", indexes.building), ("checker", indexes.checking)] {
        let mut bytes = 0;
        for file in std::fs::read_dir(dir.path().join(name))? {
            bytes += file?.metadata()?.len();
        }
        println!("{name}: {time:.1?}, {} MiB on disk", bytes >> 20);
    }

    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    println!(
        "peak memory of both: {}",
        peak.map_or("only known on Linux", str::trim)
    );
    Ok(())
}

fn timed<T>(total: &mut Duration, work: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let result = work();
    *total += start.elapsed();
    result
}
