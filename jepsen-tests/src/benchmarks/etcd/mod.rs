//! `candor-jepsen compare-etcd`: compares Candor with etcd, three processes each on this machine.

mod cluster;
mod records;
mod systems;
mod watched;

use std::path::{Path, PathBuf};

use crate::harness::Setup;
use clap::Args;

use super::rounds::Sizing;

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    measure: Sizing,
    /// Value size in bytes.
    #[arg(long, default_value_t = 1_024)]
    value_bytes: usize,
    /// The etcd program. If it is not found, only Candor is measured.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Measure only etcd and the rows whose name contains this text, such as `record`.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// Add this many records to the ledger first. The nodes then postpone the verification of their
    /// files, because each measurement waits for idle servers.
    #[arg(
        long,
        value_name = "RECORDS",
        default_value_t = 0,
        conflicts_with = "watched"
    )]
    fill: u64,
    /// Instead of etcd, compare with a second cluster that has `candor ops anchor` with the index, and
    /// `candor-audit watch`, running beside it.
    #[arg(long)]
    watched: bool,
    /// The directory with `candor` and `candor-audit`. Default: this program's.
    #[arg(long, value_name = "DIR", requires = "watched")]
    programs: Option<PathBuf>,
    /// The interval of heads and of index runs. It is short, so that their work falls into the
    /// measurements.
    #[arg(long, value_name = "DURATION", default_value = "1s")]
    anchor_interval: String,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let program = std::env::current_exe()?;
    let mut plain = Setup::new(&program).default_timers();
    if arguments.fill > 0 {
        plain = plain.sections("\n[verifier]\npause_s = 86400\n");
    }

    let plain = plain.bootstrap().await?;
    let value = vec![b'x'; arguments.value_bytes];

    if arguments.watched {
        let programs = arguments.programs.as_deref().or(program.parent());
        let programs = programs.unwrap_or(Path::new("."));
        let interval = &arguments.anchor_interval;
        let setup = Setup::new(&program).default_timers();
        let mut watched = watched::Watched::start(setup, programs, interval).await?;
        watched.confirm_work().await?;

        let mut pairs = systems::pairs(&plain, &watched, &value).await?;
        pairs.retain(|[alone, _]| alone.name.contains(&arguments.only));
        arguments.measure.run(pairs.as_flattened()).await?;

        let size = watched.confirm_work().await?;
        println!("the watcher replayed {size} entries, recomputed their index and cosigned them");
        return Ok(());
    }

    let records = records::Records::new(&plain)?;
    records.fill(arguments.fill).await?;

    let secured = Setup::new(&program)
        .default_timers()
        .tls()
        .bootstrap()
        .await?;
    let etcd = cluster::Etcd::start(&arguments.etcd).await?;

    let mut systems = systems::all(&plain, &secured, etcd.as_ref(), &records, &value).await?;
    systems.retain(|system| system.is_baseline || system.name.contains(&arguments.only));
    arguments.measure.run(&systems).await
}
