//! `candor-jepsen compare-etcd`: compares Candor with etcd, three processes each on this machine.

mod cluster;
mod raw_client;
mod systems;

pub(super) use systems::pids;

use std::path::PathBuf;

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
    /// Measure only etcd and the rows whose name contains this text, such as `64 at once`.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
}

pub(crate) async fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let program = std::env::current_exe()?;
    let plain = Setup::new(&program).default_timers().bootstrap().await?;
    let secured = Setup::new(&program)
        .default_timers()
        .tls()
        .bootstrap()
        .await?;
    let etcd = cluster::Etcd::start(&arguments.etcd).await?;
    let max = arguments.measure.clients.iter().copied().max();
    let value = vec![b'x'; arguments.value_bytes];
    let mut systems =
        systems::all(&plain, &secured, etcd.as_ref(), max.unwrap_or(1), &value).await?;
    systems.retain(|system| system.is_baseline || system.name.contains(&arguments.only));
    arguments.measure.run(&systems).await
}
