//! Remembers where a directory is backed up.
//!
//! A copy that wrote to the same backup would make it unusable for the original. So the location is
//! kept in `data`, which a restore lacks, and holds only for the directory that it was given to.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use candor_services::anchor::Destination;
use candor_services::backup::Location;
use candor_services::files::read_text;
use candor_storage::file;
use serde::{Deserialize, Serialize};

use super::layout::BACKUP;

#[derive(Deserialize, Serialize)]
struct Remembered {
    location: String,
    /// The result of [`directory_identity`].
    directory: String,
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

/// Remembers a given location, or recalls the last one.
pub(super) fn destination(given: Option<String>) -> anyhow::Result<Destination> {
    if let Some(location) = given {
        let remembered = Remembered {
            location,
            directory: directory_identity()?,
        };
        file::replace(Path::new(BACKUP), toml::to_string(&remembered)?)
            .with_context(|| format!("cannot write `{BACKUP}`"))?;
        return Ok(Destination::Given(remembered.location));
    }

    if !Path::new(BACKUP).try_exists()? {
        return Ok(Destination::None);
    }
    Ok(match recall() {
        Ok(location) => Destination::Remembered(location),
        Err(error) => Destination::Unusable(format!("nothing is backed up: {error:#}")),
    })
}

fn recall() -> anyhow::Result<String> {
    let remembered: Remembered = toml::from_str(&read_text(Path::new(BACKUP))?)
        .with_context(|| format!("cannot read `{BACKUP}`"))?;
    let location = remembered.location;
    ensure!(
        remembered.directory == directory_identity()?,
        "this directory was moved or copied. Only if the original is gone, pass \
         `--backup {location}` to `candor serve` again"
    );

    // A disk that is not mounted must not get a new backup in its place.
    let create = false;
    Location::open(&location, None, create)?;
    Ok(location)
}

/// A copy has another path, or on another machine most likely another inode.
fn directory_identity() -> anyhow::Result<String> {
    let path = std::env::current_dir()?;
    Ok(format!(
        "{}, inode {}",
        path.display(),
        path.metadata()?.ino()
    ))
}
