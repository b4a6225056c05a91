//! Remembers where a directory is backed up.
//!
//! A copy of its files would write to the same branch. So the location holds only for the directory
//! that it was given to.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use candor_services::anchor::{self, Destination};
use candor_services::backup::{DirectoryId, Location};
use candor_services::files::read_text;
use candor_storage::{file, mount};
use serde::{Deserialize, Serialize};

use super::layout::{ANCHOR_CONFIG, BACKUP};

#[derive(Deserialize, Serialize)]
struct Remembered {
    location: String,
    /// Where its disk is mounted, unless it is a bucket.
    mount_point: Option<PathBuf>,
    directory: DirectoryId,
}

/// Checks a backup's location, and returns it in a form that needs no working directory.
pub(super) fn open(location: &str) -> anyhow::Result<String> {
    if location.contains("://") {
        Location::open(location, None, false)?;
        return Ok(location.to_owned());
    }

    let path = std::path::absolute(location)?;
    file::create_private_directory(&path).with_context(|| format!("cannot create `{location}`"))?;
    let path = path.to_str().context("the backup's path is not UTF-8")?;
    Ok(path.to_owned())
}

/// Like [`open`]. A service gives its location at every start, also while the disk is not mounted,
/// and nothing may then be created in its place.
pub(super) fn open_for(directory: &Path, location: &str) -> anyhow::Result<String> {
    if let Ok(Some(last)) = read(directory)
        && Path::new(&last.location) == std::path::absolute(location)?
        && last
            .mount_point
            .is_some_and(|point| mount::require(&point).is_err())
    {
        return Ok(last.location);
    }
    open(location)
}

/// Returns where the directory at this path is backed up, even if an older copy has taken its place.
pub fn backup_location(directory: &Path) -> anyhow::Result<Option<String>> {
    if let Some(own) = anchor::backup_location(&directory.join(ANCHOR_CONFIG))? {
        return Ok(Some(own));
    }

    let path = directory.canonicalize()?;
    let remembered = read(directory)?.filter(|remembered| remembered.directory.path == path);
    Ok(remembered.map(|remembered| remembered.location))
}

/// Remembers a given location, or recalls the last one.
pub(super) fn destination(given: Option<String>) -> anyhow::Result<Destination> {
    // A service gives its location at every start, also when the disk is missing.
    if let Ok(Some(last)) = read(Path::new("."))
        && given.as_ref().is_none_or(|given| *given == last.location)
        && let Some(Err(error)) = last.mount_point.as_deref().map(mount::require)
    {
        return Ok(Destination::Unusable(format!(
            "nothing is backed up, because {error}: mount the disk. If it is gone \
             for good, delete the ledger's `{BACKUP}`, and pass `--backup` again"
        )));
    }

    let Some(location) = given else {
        return Ok(recall().unwrap_or_else(|error| {
            Destination::Unusable(format!("nothing is backed up: {error:#}"))
        }));
    };

    let remembered = Remembered {
        mount_point: mount::point_of(Path::new(&location)).ok(),
        location,
        directory: DirectoryId::of(Path::new("."))?,
    };
    file::replace(Path::new(BACKUP), toml::to_string(&remembered)?)
        .with_context(|| format!("cannot write `{BACKUP}`"))?;
    Ok(Destination::Given(remembered.location))
}

/// Lets a server wait for a missing disk, which at boot may be mounted a little later.
pub(super) fn await_disk(destination: Destination) -> Destination {
    let here = Path::new(".");
    if matches!(destination, Destination::Unusable(_))
        && let Ok(Some(last)) = read(here)
        && DirectoryId::of(here).is_ok_and(|own| own == last.directory)
    {
        return Destination::Awaited(last.location, require_disk);
    }
    destination
}

fn require_disk() -> anyhow::Result<()> {
    match destination(None)? {
        Destination::Unusable(reason) => bail!(reason),
        _ => Ok(()),
    }
}

fn recall() -> anyhow::Result<Destination> {
    let here = Path::new(".");
    let Some(Remembered {
        location,
        directory,
        ..
    }) = read(here)?
    else {
        return Ok(Destination::None);
    };
    ensure!(
        directory == DirectoryId::of(here)?,
        "this directory was moved or copied. Only if the original is gone, pass \
         `--backup {location}` to `candor serve` again"
    );

    // A disk that is not mounted must not get a new backup in its place.
    let create = false;
    Location::open(&location, None, create)?;
    Ok(Destination::Remembered(location))
}

fn read(directory: &Path) -> anyhow::Result<Option<Remembered>> {
    let path = directory.join(BACKUP);
    if !path.try_exists()? {
        return Ok(None);
    }
    toml::from_str(&read_text(&path)?)
        .map(Some)
        .with_context(|| format!("cannot read `{BACKUP}`"))
}
