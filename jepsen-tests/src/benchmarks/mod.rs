//! The benchmarks behind `docs/internals/benchmarks.md`, one subcommand per module.
//!
//! They print measurements of the current machine and never assert on timing.

mod etcd;
mod growth;
mod ledger;
mod rounds;
mod startup;
mod state;
mod throughput;

use candor_client::FingerprintFields;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use clap::Subcommand;

use crate::block_on;

/// A benchmark and its arguments.
#[derive(Subcommand)]
pub enum Benchmark {
    /// Measure verified gets and sealed sets on a new or running cluster
    Bench(throughput::Arguments),
    /// Compare Candor with etcd under the same load
    CompareEtcd(etcd::Arguments),
    /// Measure memory, Raft log size, restart time and latency as a cluster grows
    ///
    /// Grows three nodes to many subjects under sustained load. Fails if memory or the Raft log
    /// exceed their bounds, or an acknowledged entry is lost.
    Growth(growth::Arguments),
    /// Measure a node's startup time, memory and lifecycle latency by number of subjects
    Startup(startup::Arguments),
    /// Measure the state store's memory, disk use, open time and latency by number of subjects
    State(state::Arguments),
    /// Generate a large signed ledger for benchmarking `candor-audit ledger`
    GenerateLedger(ledger::Arguments),
}

impl Benchmark {
    /// Runs the benchmark and prints its results.
    ///
    /// # Errors
    /// Fails if the setup fails or a response is wrong.
    pub fn run(&self) -> anyhow::Result<()> {
        match self {
            Self::Bench(arguments) => block_on(throughput::run(arguments)),
            Self::CompareEtcd(arguments) => block_on(etcd::run(arguments)),

            Self::Growth(arguments) => block_on(growth::run(arguments)),
            Self::Startup(arguments) => block_on(startup::run(arguments)),
            Self::State(arguments) => state::run(arguments),
            Self::GenerateLedger(arguments) => ledger::run(arguments),
        }
    }
}

/// Scatters consecutive numbers (Fibonacci hashing), to spread lookups over all existing results.
fn scatter(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Returns the fingerprint fields of result `number` in the key space `lane`.
fn fields(lane: &str, number: impl std::fmt::Display) -> FingerprintFields {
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
