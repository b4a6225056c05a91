//! One command each: its arguments, and the figures of a run as `docs/internals/benchmarks.md` has them.

pub(crate) mod bench;
pub(crate) mod check;
pub(crate) mod full;
pub(crate) mod gateways;
pub(crate) mod grow;
mod laps;
pub(crate) mod ledger;
pub(crate) mod long;
pub(crate) mod mutants;
pub(crate) mod power;
pub(crate) mod race;
pub(crate) mod smoke;
pub(crate) mod start;
pub(crate) mod state;
pub(crate) mod upgrade;
pub(crate) mod volume;

use candor_client::FingerprintFields;
use candor_jepsen::long::Spread;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use clap::Args;

/// What random choices begin from.
#[derive(Args)]
pub(crate) struct Seed {
    /// Chooses the moments; random if absent, and printed.
    #[arg(long)]
    seed: Option<u64>,
}

impl Seed {
    pub(crate) fn choose(&self) -> u64 {
        self.seed.unwrap_or_else(rand::random)
    }
}

/// The conditions of a benchmark's result: one of a lane.
pub(crate) fn fields(lane: &str, number: impl std::fmt::Display) -> FingerprintFields {
    let prompt = TaggedDigest::sha3(sha3_256(format!("{lane}/{number}").as_bytes()));
    FingerprintFields {
        model_name: "bench".to_owned(),
        model_version: "1".to_owned(),
        prompt_hash: prompt.to_string(),
        temperature: "0".to_owned(),
        top_p: "1".to_owned(),
        system_prompt_hash: String::new(),
        hardware_class: "bench".to_owned(),
    }
}

pub(crate) fn mib(bytes: u64) -> u64 {
    bytes >> 20
}

/// A row for each node: its Raft log on disk, and its memory.
pub(crate) fn print_spreads(nodes: &[(u64, Spread, Spread)]) {
    for (node, log, memory) in nodes {
        let [log, memory] = [log, memory].map(|of| {
            let [min, median, max] = [of.min, of.median, of.max].map(mib);
            format!("{min} / {median} / {max} MiB")
        });
        println!("| node {node}: Raft log on disk, memory; min / median / max | {log}, {memory} |");
    }
}
