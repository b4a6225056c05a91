//! Remembers where a directory is backed up.
//!
//! A copy of its files would write to the same branch. So the location holds only for the directory
//! that it was given to.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use candor_macros::compiled_once;
use candor_services::anchor::{self, Destination};
use candor_services::backup::{DirectoryId, Location};
use candor_services::files::read_text;
use candor_storage::file;
use serde::{Deserialize, Serialize};

use super::layout::{ANCHOR_CONFIG, BACKUP, WRITER};

#[derive(Deserialize, Serialize)]
struct Remembered {
    location: String,
    /// Stored files have it, from before the anchor noted where a backup had been.
    #[serde(default, skip_serializing)]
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

    let own = DirectoryId::of(directory)?;
    let is_own = |last: &Remembered| last.directory.path == own.path || last.directory.is(&own);
    let remembered = read(directory)?.filter(is_own);
    Ok(remembered.map(|remembered| remembered.location))
}

/// Remembers a given location, or recalls the last one.
pub(super) fn destination(given: Option<String>) -> anyhow::Result<Destination> {
    let here = Path::new(".");
    if let Ok(Some(last)) = read(here)
        && last.mount_point.is_some()
    {
        anchor::backup_place(Path::new(ANCHOR_CONFIG), &last.location)?.mark_used()?;
    }

    let Some(location) = given else {
        return Ok(recall().unwrap_or_else(|error| {
            Destination::Unusable(format!("nothing is backed up: {error:#}"))
        }));
    };
    remember(here, location.clone())?;
    Ok(Destination::Given(location))
}

/// Describes the loss of a backup in a directory, as when its disk is not mounted. A bucket is left to
/// the anchor, because it may be slow.
#[compiled_once]
pub(super) async fn loss(location: &str) -> Option<String> {
    if location.contains("://") {
        return None;
    }
    let checked = async {
        let place = anchor::backup_place(Path::new(ANCHOR_CONFIG), location)?;
        place.require_backup(&place.open(None)?).await
    };
    checked.await.err().map(|error| error.to_string())
}

/// Gives the backup to a directory that was renamed, or chosen in place of its original.
pub(super) fn claim(directory: &Path) -> anyhow::Result<()> {
    let writer = fs::read(directory.join(WRITER)).unwrap_or_default();
    if let Ok(writer) = serde_json::from_slice::<DirectoryId>(&writer)
        && let Ok(Some(last)) = read(directory)
        && last.directory.is(&writer)
    {
        remember(directory, last.location)?;
    }
    Ok(())
}

fn remember(directory: &Path, location: String) -> anyhow::Result<()> {
    let remembered = Remembered {
        location,
        mount_point: None,
        directory: DirectoryId::of(directory)?,
    };
    file::replace(&directory.join(BACKUP), toml::to_string(&remembered)?)
        .with_context(|| format!("cannot write `{BACKUP}`"))
}

fn recall() -> anyhow::Result<Destination> {
    let here = Path::new(".");
    let Some(last) = read(here)? else {
        return Ok(Destination::None);
    };
    ensure!(
        last.directory.is(&DirectoryId::of(here)?),
        "this directory is a copy. Only if the original is gone, pass `--backup {}` to `candor serve`",
        last.location
    );
    Ok(Destination::Remembered(last.location))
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
