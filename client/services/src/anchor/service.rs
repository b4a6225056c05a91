//! Starts the configured tasks and the metrics listener.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use candor_client::Client;
use candor_ledger::entry::reserved;
use candor_macros::compiled_once;
use candor_storage::file;
use futures::future::{BoxFuture, FusedFuture as _, FutureExt as _};
use prometheus_client::registry::Registry;
use tokio::task::JoinSet;

use super::backup::Backup;
use super::config::Config;
use super::directory::DirectoryBackup;
use super::indexing::IndexTask;
use super::listener;
use super::metrics::Metrics;
use super::parties::Parties;
use super::task;

/// Runs the tasks of a configuration file until `stop` completes or, with `once`, each of them one time.
pub async fn run_file(
    path: &Path,
    once: bool,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    run(Config::read(path)?, once, None, stop).await
}

/// Like [`run_file`], for the server of a ledger's directory.
pub async fn run_directory(
    path: &Path,
    directory: &DirectoryBackup,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    run(Config::read(path)?, false, Some(directory), stop).await
}

/// Like [`run_file`], and backs up to the location `to` with the client configuration `client`,
/// unless the file's `[backup]` has its own.
pub async fn run_file_with_default_backup(
    path: &Path,
    to: String,
    client: PathBuf,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let mut config = Config::read(path)?;
    let backup = config.backup.get_or_insert_default();
    if backup.to.is_empty() {
        backup.to = to;
    }
    backup.client.get_or_insert(client);
    run(config, false, None, stop).await
}

async fn run(
    mut config: Config,
    once: bool,
    directory: Option<&DirectoryBackup>,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let client = Client::from_config(&config.client)?;
    ensure!(
        client.tenant() == reserved::TENANT || !config.anchors(),
        "`{}` has the tenant `{}`: `candor ops anchor` needs the tenant `{}`, and a token of it with \
         the rights `anchor,audit-all`",
        config.client.display(),
        client.tenant(),
        reserved::TENANT
    );

    let _lock = lock(&config.state)?;
    let mut registry = Registry::default();
    let index = config.index.as_ref().filter(|index| index.enabled);
    let index = index
        .map(|index| {
            IndexTask::open(
                client.clone(),
                &config.state,
                &index.settings,
                &mut registry,
            )
        })
        .transpose()?;

    let mut stop = std::pin::pin!(stop.fuse());
    if let Some(directory) = directory {
        tokio::select! {
            () = directory.gate.opened() => {}
            () = &mut stop => {}
        }
        if !directory.gate.is_open() {
            return Ok(());
        }
        directory.configure(&mut config);
    }

    let backup = start_backup(&config, directory)?;
    let last_run = index.as_ref().map(IndexTask::last_run);
    let metrics = Metrics::register(&mut registry);
    let parties = Arc::new(Parties::new(
        client.clone(),
        backup.clone(),
        metrics.clone(),
    ));
    let tasks = build_tasks(&config, index, &parties, once, metrics)?;

    let stop = Box::pin(async {
        if !stop.is_terminated() {
            stop.await;
        }
        if let Some(directory) = directory {
            // A closed ledger then proves completeness without a write.
            if let Some(run) = last_run {
                run.await;
            }
            parties.last_round().await;
            directory.gate.close().await;
        }
    });
    let watched = directory.zip(backup.clone());
    let stop = async {
        match watched {
            Some((directory, backup)) => Box::pin(directory.watch(&backup, &client, stop)).await,
            None => stop.await,
        }
    };
    let work = async {
        if !once {
            return run_forever(tasks, &config, backup, registry).await;
        }
        if let Some(backup) = &backup {
            backup.first_generation().await?;
        }
        run_once(tasks).await
    };
    let outcome = tokio::select! {
        outcome = work => outcome,
        () = stop => if once { Err(anyhow::anyhow!("interrupted")) } else { Ok(()) },
    };

    client.flush()?;
    outcome
}

/// Returns the tasks in the order for a single run: the head then covers the new index run.
/// Each yields whether it succeeded.
fn build_tasks(
    config: &Config,
    index: Option<IndexTask>,
    parties: &Arc<Parties>,
    once: bool,
    metrics: Metrics,
) -> anyhow::Result<Vec<BoxFuture<'static, bool>>> {
    let mut tasks = Vec::new();
    if let Some((task, index)) = index.zip(config.index.as_ref()) {
        tasks.push(task::run(task, index.interval, once, metrics));
    }

    let timers = parties.configure(config, once)?;
    if once {
        tasks.extend(timers);
    } else {
        let parties = Arc::clone(parties);
        let (path, text) = config.source.clone();
        tasks.push(async move { match parties.run(timers, &path, text).await {} }.boxed());
    }
    Ok(tasks)
}

async fn run_once(tasks: Vec<BoxFuture<'static, bool>>) -> anyhow::Result<()> {
    let count = tasks.len();
    let mut failed = 0;
    for task in tasks {
        let succeeded = task.await;
        if !succeeded {
            failed += 1;
        }
    }

    ensure!(
        failed == 0,
        "{failed} of {count} tasks failed: see the warnings above"
    );
    Ok(())
}

#[compiled_once]
async fn run_forever(
    tasks: Vec<BoxFuture<'static, bool>>,
    config: &Config,
    backup: Option<Backup>,
    mut registry: Registry,
) -> anyhow::Result<()> {
    let mut running = JoinSet::new();
    if let Some(backup) = backup.clone() {
        running.spawn(backup.monitor(&mut registry).map(|()| false));
    }
    if let Some(address) = config.listen {
        let served = listener::bind(address, config, registry, backup).await?;
        running.spawn(served.map(|()| false));
    }

    for task in tasks {
        running.spawn(task);
    }
    tracing::info!("anchor started");

    // None of them ends except by a panic. Exiting lets a supervisor start them all again.
    running.join_next().await.transpose()?;
    bail!("a task ended unexpectedly")
}

/// Creates the state directory, and locks it for as long as the returned file is open.
fn lock(state: &Path) -> anyhow::Result<File> {
    let name = state.display();
    let lock = fs::create_dir_all(state).and_then(|()| file::lock(&state.join("lock")));
    lock.with_context(|| format!("cannot write to the state directory `{name}`"))?
        .with_context(|| {
            format!("another `candor ops anchor` uses `{name}`: stop it, or choose another `state`")
        })
}

fn start_backup(
    config: &Config,
    directory: Option<&DirectoryBackup>,
) -> anyhow::Result<Option<Backup>> {
    config.require_backup_location()?;
    let resumes = directory.is_some_and(|directory| directory.resumes);
    let owner = directory.map(|directory| Arc::clone(&directory.owner));
    let Some(backup) = &config.backup else {
        return Ok(None);
    };
    Backup::start(config, backup, resumes, owner).map(Some)
}
