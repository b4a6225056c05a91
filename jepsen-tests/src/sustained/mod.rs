//! Long-running load with resource sampling, shared by the catch-up test and the growth benchmark.

mod load;
mod reconcile;
mod run;
mod samples;

pub use load::{Counts, GetMix, Intensity, new_name};
pub use reconcile::Reconciliation;
pub(crate) use reconcile::count;
pub use run::LoadPlan;
pub(crate) use run::{Run, lead};
pub use samples::Summary;
pub(crate) use samples::folder_bytes;

/// Converts bytes to whole MiB.
pub fn mib(bytes: u64) -> u64 {
    bytes >> 20
}

/// Prints a table row per node with the size of its Raft log and its memory use.
pub fn print_usage(nodes: &[(u64, Summary, Summary)]) {
    let format = |summary: &Summary| {
        format!(
            "{} / {} / {} MiB",
            mib(summary.min),
            mib(summary.median),
            mib(summary.max)
        )
    };

    for (node, log, memory) in nodes {
        let log = format(log);
        let memory = format(memory);
        println!("| node {node}: Raft log on disk, memory; min / median / max | {log}, {memory} |");
    }
}
