//! Measures the index on a synthetic ledger. Its files go to the temporary directory.
//!
//! ```text
//! index_benchmark memory ENTRIES RUNS    time, disk and peak memory of builder and checker
//! index_benchmark proof ENTRIES RUNS     size and time of a person's evidence, and of absence
//! ```

use anyhow::bail;

mod entries;
mod memory;
mod proof;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [mode, count, runs] if mode == "memory" => memory::run(count.parse()?, runs.parse()?),
        [mode, count, runs] if mode == "proof" => proof::run(count.parse()?, runs.parse()?),
        _ => bail!("usage: index_benchmark memory|proof ENTRIES RUNS"),
    }
}
