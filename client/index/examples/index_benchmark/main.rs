//! Measures the index on a synthetic ledger. Its files go to the temporary directory.
//!
//! ```text
//! index_benchmark memory ENTRIES RUNS    time, disk and peak memory of builder and checker
//! ```

use anyhow::bail;

mod entries;
mod memory;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [mode, count, runs] if mode == "memory" => memory::run(count.parse()?, runs.parse()?),
        _ => bail!("usage: index_benchmark memory ENTRIES RUNS"),
    }
}
