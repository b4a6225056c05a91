//! The backups of `--backup`: one at the start, and then one each hour.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use candor_client::{Config, Connection};
use candor_services::backup::{self, Location, Options, Retention};

use super::layout;

const INTERVAL: Duration = Duration::from_hours(1);
const RETRY_INTERVAL: Duration = Duration::from_mins(5);
const VERIFY_INTERVAL: Duration = Duration::from_hours(7 * 24);
const REHEARSE_INTERVAL: Duration = Duration::from_hours(30 * 24);

/// Backs up until the process ends. The next backup resumes one that is interrupted.
pub(super) fn start(location: Location) -> std::io::Result<()> {
    // An audit computes for long, so it gets a thread of its own.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    std::thread::spawn(move || runtime.block_on(run(location)));
    Ok(())
}

/// Recording goes on after a failure, which `candor doctor` reports as an old backup.
async fn run(location: Location) -> Infallible {
    loop {
        let pause = match Box::pin(create(&location)).await {
            Ok(()) => INTERVAL,
            Err(error) => {
                tracing::error!("the backup failed, and will be retried: {error:#}");
                RETRY_INTERVAL
            }
        };
        tokio::time::sleep(pause).await;
    }
}

async fn create(location: &Location) -> anyhow::Result<()> {
    let path = Path::new(layout::OPERATOR_CLIENT);
    let config = Config::read(path)?;
    let tls = Connection::read(path)?.tls;
    let options = Options {
        retention: Retention::DEFAULT,
        verify_every: Some(VERIFY_INTERVAL),
        rehearse_every: Some(REHEARSE_INTERVAL),
        // The system's temporary directory may be small, or in memory.
        scratch: Some(layout::DATA.into()),
        accept_retained: false,
    };

    let created = backup::create(&config, tls, location, &options, &|_, _| {}).await?;
    for warning in created.warnings {
        tracing::warn!("backup: {warning}");
    }
    Ok(())
}
