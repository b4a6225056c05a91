//! `candor restore`: from a backup to a directory that is in use again.
//!
//! The ledger is built and audited in a subdirectory, so a failure until then changes nothing. No
//! server starts while that exists, and the command can be repeated.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use candor_admin::doctor::damage_remedy;
use candor_client::Client;
use candor_client::internal::{DirectoryLock, LedgerDirectory, SourceExt as _};
use candor_ledger::policy::Policy;
use candor_macros::compiled_once;
use candor_node::process;
use candor_services::backup::keys::{Files, RecoveryKey};
use candor_services::backup::{self, Branch, Branches, DirectoryId, Location, Progress};
use candor_services::files::read_text;
use candor_services::recovery;
use candor_storage::file::{self, AtomicWrite};

use super::node::{self, Node};
use super::writing::{self, Mode};
use super::{configs, credentials, handover, host, keys, layout, locks, paths};

/// The arguments of `candor restore`.
pub struct RestoreOptions {
    /// Empty to rebuild a damaged directory, with its own backup if it has one.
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
    /// Where it is backed up.
    pub location: Option<String>,
    /// Whether the directory's own records were used too.
    pub is_rebuilt: bool,
}

/// Restores a directory. Like a server, it takes over its process.
#[compiled_once(not_send)]
pub async fn restore(options: &RestoreOptions, progress: Progress<'_>) -> anyhow::Result<Restored> {
    let location = find_backup(options)?;
    let branches = match &location {
        Some(location) => Some(Branches::read(&Location::open(location, None, false)?).await?),
        None => None,
    };
    let branch = match &branches {
        Some(branches) => Some(choose_branch(branches, options).await?),
        None => None,
    };
    let source = branch.map(|branch| &branch.location);

    let mut sets = match (&options.key, source) {
        (Some(key), Some(source)) => key.open(source).await?,
        (Some(_), None) => bail!("the directory has no backup, so leave `--key` out"),
        (None, _) if options.directory.join(layout::POLICY).exists() => Vec::new(),
        (None, _) => bail!("pass the ledger's recovery key with `--key FILE`"),
    };
    if !options.is_drill {
        for branch in branches.iter().flat_map(Branches::candidates) {
            require_original_gone(&branch.location, &options.directory).await?;
        }
    }

    let damaged = enter(options, location.as_deref()).await?;
    let was_closed = !Path::new(layout::UNFINISHED).exists();
    if sets.is_empty() {
        sets.push(keys::read_files()?);
    }
    let sources = (source, damaged.as_deref());
    let (files, mut restored) = build_with_any(sets, sources, options, progress).await?;
    install(&files, damaged.as_deref())?;

    // A directory that takes its own place is no copy for practice.
    let size = restored.backup.entries.to_string();
    let practice_from = if damaged.is_some() { "" } else { &size };
    file::replace(Path::new(layout::RESTORED), practice_from)?;

    let is_complete = restored.lost_entries == 0 && restored.lost_values == 0 && was_closed;
    let mut recovery = None;
    node::run_during(async |node| {
        recovery = update_policy(node).await?;
        if damaged.is_some() && !is_complete {
            restored
                .warnings
                .push(super::set_aside::keep(&set_aside())?);
        }
        fs::remove_dir_all(layout::RESTORING)?;

        let given = if options.is_drill {
            None
        } else {
            location.clone()
        };
        let destination = super::backup::destination(given)?;
        writing::decide(node).await?;
        writing::with_anchor(node, destination, Mode::Restore, async { Ok(()) }).await
    })
    .await?;

    if let Err(error) = Client::from_config(Path::new(layout::CLIENT_CONFIG)) {
        restored.warnings.push(format!(
            "the backup has no files from outside the directory: {error}"
        ));
    }
    let listed = branches.as_ref().zip(branch);
    Ok(Restored {
        backup: restored,
        branch: branch.map(|branch| branch.name.clone()).unwrap_or_default(),
        branches: listed.and_then(|(branches, branch)| branches.describe(branch)),
        recovery,
        backup_problem: fs::read_to_string(LedgerDirectory::BACKUP_PROBLEM).ok(),
        location,
        is_rebuilt: damaged.is_some(),
    })
}

/// Returns the backup's location in a form that needs no working directory.
fn find_backup(options: &RestoreOptions) -> anyhow::Result<Option<String>> {
    if !options.location.is_empty() {
        Location::open(&options.location, None, false)?;
        return super::backup::open(&options.location).map(Some);
    }

    let directory = &options.directory;
    ensure!(
        directory.join(layout::POLICY).exists() && !options.is_drill,
        "name the backup too: `candor restore LOCATION DIR`"
    );
    // Its own branch would otherwise become the successor of the ledger that has replaced it.
    if let Ok(rival) = fs::read_to_string(directory.join(LedgerDirectory::RIVAL)) {
        bail!(rival);
    }
    super::backup::backup_location(directory)
}

async fn choose_branch<'a>(
    branches: &'a Branches,
    options: &RestoreOptions,
) -> anyhow::Result<&'a Branch> {
    let own_policy = read_text(&options.directory.join(layout::POLICY)).ok();
    let own_policy = own_policy.and_then(|text| Policy::parse(&text).ok());
    let branch = match (&options.branch, own_policy) {
        (Some(name), _) => branches.named(name)?,
        (None, Some(policy)) if options.location.is_empty() => branches.of_policy(&policy),
        (None, _) => branches.in_use().await?,
    };

    // A directory that has its records can do without a backup that is unusable.
    if !options.directory.join(layout::NODE_DATA).exists() {
        backup::list(branch.location.storage()).await?;
    }
    Ok(branch)
}

/// Whoever restores beside the original has most likely forgotten `--drill`.
async fn require_original_gone(branch: &Location, target: &Path) -> anyhow::Result<()> {
    if let Some(original) = DirectoryId::of_branch(branch).await?
        && original.has_records()
        && !DirectoryId::of(target).is_ok_and(|target| original.is(&target))
    {
        bail!(
            "the ledger is still in `{}`. To practise, add `--drill`. If it is damaged, {}",
            original.path.display(),
            damage_remedy(&original.path)
        );
    }
    Ok(())
}

/// Locks and enters the directory. Returns its node's data, if that is damaged, and so is to be used
/// beside the backup. A sound directory is refused, unless its backup has all of it.
async fn enter(
    options: &RestoreOptions,
    location: Option<&str>,
) -> anyhow::Result<Option<PathBuf>> {
    let directory = Arc::new(LedgerDirectory::open(&options.directory)?);
    ensure!(
        locks::hold_until_exit(&directory, DirectoryLock::Server, locks::BRIEFLY).await?,
        "it is in use: stop `candor serve`, and the programs that have it open"
    );
    std::env::set_current_dir(directory.path())?;
    locks::exit_when_moved(directory);
    handover::refuse_if_moved()?;

    if set_aside().exists() {
        return Ok(Some(set_aside()));
    }
    let is_damaged = options.location.is_empty() || Path::new(layout::DAMAGED).exists();
    let has_records = Path::new(layout::NODE_DATA).exists();
    if has_records && is_damaged && !options.is_drill {
        return Ok(Some(layout::NODE_DATA.into()));
    }

    let ahead = fs::read_to_string(layout::BEHIND).ok();
    let is_behind = ahead.is_some() && ahead.as_deref().map(Path::new) == location.map(Path::new);
    ensure!(
        !has_records || (is_behind && !options.is_drill) || Path::new(layout::RESTORING).exists(),
        "it has records already: name a new directory. If they are damaged, {}",
        host::remedy()
    );
    Ok(None)
}

/// A branch of the backup and the data of a damaged node, of which at least one is given.
type Sources<'a> = (Option<&'a Location>, Option<&'a Path>);

/// An older set of keys fits if the machine was lost during a change of them.
async fn build_with_any(
    sets: Vec<Files>,
    sources: Sources<'_>,
    options: &RestoreOptions,
    progress: Progress<'_>,
) -> anyhow::Result<(Files, backup::Restored)> {
    let was_interrupted = Path::new(layout::RESTORING).exists();
    let mut first_error = None;
    for files in sets {
        match Box::pin(build(&files, sources, options.is_drill, progress)).await {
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

/// Where a damaged node's data waits until the restore is complete.
fn set_aside() -> PathBuf {
    Path::new(layout::RESTORING).join("damaged")
}

async fn build(
    files: &Files,
    (branch, damaged): Sources<'_>,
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
    let folder = staging.join(layout::NODE_DATA);
    let restored =
        backup::restore_remains(branch, damaged, &policy, &folder, is_drill, progress).await?;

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
    // A damaged policy still has the name, unless that is what is damaged.
    let is_same = match Policy::parse(&text) {
        Ok(own) => origin(&own) == origin(restored),
        Err(_) => origin(restored).is_some_and(|origin| text.contains(&origin)),
    };
    ensure!(
        is_same,
        "it has the keys of another ledger: name a new directory"
    );
    Ok(())
}

/// Moves the built ledger into place.
fn install(files: &Files, damaged: Option<&Path>) -> anyhow::Result<()> {
    if let Some(damaged) = damaged {
        fs::rename(damaged, set_aside())?;
        paths::remove_derived()?;
    }
    if !Path::new(layout::GITIGNORE).exists() {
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
        layout::FENCED,
        LedgerDirectory::RIVAL,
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
