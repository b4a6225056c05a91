//! `candor restore`: from a backup to a directory that is in use again.
//!
//! The ledger is built and audited in a subdirectory, so a failure until then changes nothing. No
//! server starts while that exists, and the command can be repeated.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, DirectoryLock, LedgerDirectory};
use candor_ledger::policy::Policy;
use candor_macros::compiled_once;
use candor_node::process;
use candor_services::backup::keys::{Files, RecoveryKey};
use candor_services::backup::{self, Branches, DirectoryId, Location, Progress, RestoreRequest};
use candor_services::files::read_text;
use candor_services::recovery;
use candor_storage::file::{self, AtomicWrite};

use super::node::{self, Node};
use super::writing::{self, Mode};
use super::{configs, credentials, handover, keys, layout, locks};

/// The arguments of `candor restore`.
pub struct RestoreOptions {
    pub location: String,
    pub directory: PathBuf,
    /// Without it, the directory must have the keys.
    pub key: Option<RecoveryKey>,
    pub branch: Option<String>,
    pub is_drill: bool,
}

/// The result of [`restore`].
pub struct Restored {
    pub backup: backup::Restored,
    pub branch: String,
    /// The list of the branches, if there are several.
    pub branches: Option<String>,
    /// The ID by which auditors accept this restore.
    pub recovery: Option<String>,
    /// Why the restored ledger is not backed up completely.
    pub backup_problem: Option<String>,
}

/// Restores a directory. Like a server, it takes over its process.
#[compiled_once(not_send)]
pub async fn restore(options: &RestoreOptions, progress: Progress<'_>) -> anyhow::Result<Restored> {
    Location::open(&options.location, None, false)?;
    let location = super::backup::open(&options.location)?;
    let branches = Branches::read(&Location::open(&location, None, false)?).await?;
    let branch = match &options.branch {
        Some(name) => branches.named(name)?,
        None => branches.in_use().await?,
    };
    backup::list(branch.location.storage()).await?;
    let mut sets = match &options.key {
        Some(key) => key.open(&branch.location).await?,
        None if options.directory.join(layout::POLICY).exists() => Vec::new(),
        None => bail!("pass the ledger's recovery key with `--key FILE`"),
    };
    if !options.is_drill {
        for branch in branches.all() {
            require_original_gone(&branch.location, &options.directory).await?;
        }
    }

    enter(options, &location).await?;
    if sets.is_empty() {
        sets.push(keys::read_files()?);
    }
    let (files, restored) = build_with_any(sets, &branch.location, options, progress).await?;
    install(&files)?;

    let mut recovery = None;
    node::run_during(async |node| {
        recovery = update_policy(node).await?;
        fs::remove_dir_all(layout::RESTORING)?;

        let destination = super::backup::destination((!options.is_drill).then_some(location))?;
        writing::decide(node).await?;
        writing::with_anchor(node, destination, Mode::Restore, async { Ok(()) }).await
    })
    .await?;

    let mut restored = Restored {
        backup: restored,
        branch: branch.name.clone(),
        branches: branches.describe(branch),
        recovery,
        backup_problem: fs::read_to_string(LedgerDirectory::BACKUP_PROBLEM).ok(),
    };
    if let Err(error) = Client::from_config(Path::new(layout::CLIENT_CONFIG)) {
        restored.backup.warnings.push(format!(
            "the backup has no files from outside the directory: {error}"
        ));
    }
    Ok(restored)
}

/// Two ledgers with the same keys would contradict each other, also before the same witnesses.
async fn require_original_gone(branch: &Location, target: &Path) -> anyhow::Result<()> {
    if let Some(original) = DirectoryId::of_branch(branch).await?
        && original.has_records()
        && DirectoryId::of(target).ok().as_ref() != Some(&original)
    {
        bail!(
            "the ledger is still in `{}`. To practise, add `--drill`. If it is damaged, move it away first",
            original.path.display()
        );
    }
    Ok(())
}

/// Locks and enters the directory, unless it has records that the backup may lack.
async fn enter(options: &RestoreOptions, location: &str) -> anyhow::Result<()> {
    let directory = Arc::new(LedgerDirectory::open(&options.directory)?);
    ensure!(
        locks::hold_until_exit(&directory, DirectoryLock::Server, locks::BRIEFLY).await?,
        "it is in use: stop `candor serve`, and the programs that have it open"
    );
    std::env::set_current_dir(directory.path())?;
    locks::exit_when_moved(directory);
    handover::refuse_if_moved()?;

    let is_behind = fs::read_to_string(layout::BEHIND)
        .is_ok_and(|ahead| Path::new(&ahead) == Path::new(location))
        && !options.is_drill;
    ensure!(
        !Path::new(layout::NODE_DATA).exists()
            || is_behind
            || Path::new(layout::RESTORING).exists(),
        "it has records already: name a new directory"
    );
    Ok(())
}

/// An older set of keys fits if the machine was lost during a change of them.
async fn build_with_any(
    sets: Vec<Files>,
    branch: &Location,
    options: &RestoreOptions,
    progress: Progress<'_>,
) -> anyhow::Result<(Files, backup::Restored)> {
    let was_interrupted = Path::new(layout::RESTORING).exists();
    let mut first_error = None;
    for files in sets {
        match Box::pin(build(&files, branch, options.is_drill, progress)).await {
            Ok(restored) => return Ok((files, restored)),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }

    if !was_interrupted {
        drop(fs::remove_dir_all(layout::RESTORING));
    }
    let error = first_error.context("the backup has no keys")?;
    Err(match options.key {
        Some(_) => error,
        None => error.context(
            "the directory's own keys did not restore it (if they are outdated, pass `--key FILE`)",
        ),
    })
}

fn staging() -> PathBuf {
    Path::new(layout::RESTORING).join("new")
}

async fn build(
    files: &Files,
    branch: &Location,
    is_drill: bool,
    progress: Progress<'_>,
) -> anyhow::Result<backup::Restored> {
    let staging = staging();
    if staging.exists() {
        fs::remove_dir_all(&staging)?;
    }
    for (name, bytes) in files {
        let path = staging.join(name);
        file::create_private_directory(file::parent(&path))?;
        AtomicWrite::new(&path).private().write(bytes)?;
    }

    let policy = Policy::parse(&read_text(&staging.join(layout::POLICY))?)?.without_witnessed();
    require_same_ledger(&policy)?;
    let request = RestoreRequest {
        folder: &staging.join(layout::NODE_DATA),
        generation: None,
        reapply_from: &[],
    };
    let restored = if is_drill {
        backup::restore_as_drill(branch, &policy, request, progress).await?
    } else {
        backup::restore(branch, &policy, request, progress).await?
    };

    let config = staging.join(layout::NODE_CONFIG);
    configs::keep_data_inside(&staging)?;
    let node_max = process::open_survivor(&config)?.into_node_max().await;
    configs::set_node_id(&config, node_max.0 + 1)?;
    process::open_survivor(&config)?.force_new_cluster().await?;
    Ok(restored)
}

/// The directory may have the only copy of another ledger's keys.
fn require_same_ledger(restored: &Policy) -> anyhow::Result<()> {
    let Ok(text) = read_text(Path::new(layout::POLICY)) else {
        return Ok(());
    };
    let origin = |policy: &Policy| {
        policy
            .keysets()
            .first()
            .map(|keys| keys.origin().to_owned())
    };
    ensure!(
        origin(&Policy::parse(&text)?) == origin(restored),
        "it has the keys of another ledger: name a new directory"
    );
    Ok(())
}

/// Moves the built ledger into place.
fn install(files: &Files) -> anyhow::Result<()> {
    if !Path::new(".gitignore").exists() {
        credentials::hide_from_git()?;
    }

    let staging = staging();
    for name in files
        .keys()
        .filter(|name| !name.starts_with(layout::NODE_DATA))
    {
        let path = Path::new(name);
        file::create_private_directory(file::parent(path))?;
        fs::rename(staging.join(name), path)?;
        file::sync_parent(path)?;
    }

    let data = Path::new(layout::NODE_DATA);
    if data.exists() {
        fs::remove_dir_all(data)?;
    }
    for name in [
        layout::BEHIND,
        layout::WRITER,
        layout::BACKUP,
        LedgerDirectory::BACKUP_PROBLEM,
    ] {
        drop(fs::remove_file(name));
    }
    file::create_private_directory(file::parent(data))?;
    fs::rename(staging.join(data), data)?;
    file::sync_parent(data)?;

    credentials::create_missing()?;
    configs::write()
}

/// Makes the directory's policy trust its new node, and returns the recovery's ID.
async fn update_policy(node: &Node) -> anyhow::Result<Option<String>> {
    let path = Path::new(layout::POLICY);
    let text = read_text(path)?;
    let trusted = Policy::parse(&text)?;
    let source = node.cluster.source()?;
    let followed = recovery::follow_cluster(&source, &trusted, &source.changes().await?).await?;
    let id = followed.newest_id();

    let mut policy = followed.policy;
    if let Some(name) = trusted.witnessed() {
        policy = policy.with_lines(&format!("witnessed {name}"))?;
    }
    file::replace(path, recovery::with_comments(&policy.to_text(), &text))?;
    Ok(id)
}
