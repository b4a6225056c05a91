//! Candor beside etcd, three processes each on this machine.

mod cluster;
mod raw_client;
mod systems;

pub(super) use systems::pids;

use std::path::PathBuf;

use crate::harness::Setup;
use clap::Args;

use super::rounds::Measure;

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    measure: Measure,
    /// Bytes of a value.
    #[arg(long, default_value_t = 1_024)]
    value_bytes: usize,
    /// The etcd program; without it Candor runs alone.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Ask only what has this in its name, such as `64 at once`; and etcd.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let program = std::env::current_exe()?;
    let plain = Setup::new(&program).usual_timers().found().await?;
    let secured = Setup::new(&program)
        .usual_timers()
        .secured()
        .found()
        .await?;
    let etcd = cluster::Etcd::start(&arguments.etcd).await?;
    let most = arguments.measure.clients.iter().copied().max();
    let value = vec![b'x'; arguments.value_bytes];
    let mut systems =
        systems::all(&plain, &secured, etcd.as_ref(), most.unwrap_or(1), &value).await?;
    systems.retain(|system| system.is_measure || system.name.contains(&arguments.only));
    arguments.measure.run(&systems).await
}
