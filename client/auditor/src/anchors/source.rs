//! Reads daily anchors from a directory, or from every version of the objects in a bucket.

use std::fs;
use std::path::Path;

use candor_ledger::note::NOTE_LEN_MAX;
use candor_ledger::time::Micros;

use super::day::Day;
use crate::read::{self, ReadError};

/// The file name extension of a day's checkpoint.
pub const CHECKPOINT_EXTENSION: &str = "checkpoint";
/// The file name extension of a token over it, after the name of the authority.
pub const TOKEN_EXTENSION: &str = "tst";

/// One version of a file. The versions of one name are adjacent, oldest first.
pub(super) struct AnchorFile {
    pub(super) name: String,
    pub(super) day: Day,
    pub(super) is_token: bool,
    /// The contents, or `None` for a bucket's delete marker.
    pub(super) bytes: Option<Vec<u8>>,
    /// The time of the upload by the bucket's clock.
    pub(super) uploaded: Option<Micros>,
}

pub(super) struct Listing {
    pub(super) files: Vec<AnchorFile>,
    /// States how far the location itself protects the files.
    pub(super) protection: &'static str,
}

/// Reads the files of the days that are `wanted`, and ignores all other names.
pub(super) fn read(location: &Path, wanted: impl Fn(Day) -> bool) -> Result<Listing, ReadError> {
    let classify = |name: &str| {
        let (day, extension) = name.split_once('.')?;
        let is_token = extension.rsplit('.').next() == Some(TOKEN_EXTENSION);
        let day = Day::parse(day).ok().filter(|day| wanted(*day))?;
        if !is_token && extension != CHECKPOINT_EXTENSION {
            return None;
        }

        Some(AnchorFile {
            name: name.to_owned(),
            day,
            is_token,
            bytes: None,
            uploaded: None,
        })
    };

    match location.to_str().filter(|text| text.contains("://")) {
        Some(address) => {
            read_bucket(address, classify).map_err(|error| ReadError::new(location, error))
        }
        None => read_directory(location, classify),
    }
}

fn read_directory(
    path: &Path,
    classify: impl Fn(&str) -> Option<AnchorFile>,
) -> Result<Listing, ReadError> {
    let read_error = |error: std::io::Error| ReadError::new(path, error);
    let mut files = Vec::new();
    for entry in fs::read_dir(path).map_err(read_error)? {
        let entry = entry.map_err(read_error)?;
        if let Some(mut file) = entry.file_name().to_str().and_then(&classify) {
            file.bytes = Some(if file.is_token {
                read::file(&entry.path(), NOTE_LEN_MAX)?
            } else {
                read::text(&entry.path(), NOTE_LEN_MAX)?.into()
            });
            files.push(file);
        }
    }

    files.sort_by(|left, right| left.name.cmp(&right.name));
    let protection = "a directory does not show when a file was written or replaced: its anchors \
         count only if the operator could not change them";
    Ok(Listing { files, protection })
}

#[cfg(not(feature = "s3"))]
fn read_bucket(_: &str, _: impl Fn(&str) -> Option<AnchorFile>) -> Result<Listing, String> {
    Err("cannot read from a bucket: this program was built without the `s3` feature".to_owned())
}

#[cfg(feature = "s3")]
fn read_bucket(
    address: &str,
    classify: impl Fn(&str) -> Option<AnchorFile>,
) -> Result<Listing, String> {
    use anyhow::ensure;
    use futures::{StreamExt as _, TryStreamExt as _, stream};

    const CONCURRENT_READS: usize = 16;

    let list = async {
        // Checksums are off, because they concern only uploads.
        let bucket = &candor_storage::Bucket::open(address, false)?;
        let anchors = bucket
            .versions()
            .await?
            .into_iter()
            .filter_map(|version| Some((classify(&version.name)?, version)));
        let reads = anchors.map(|(mut file, version)| async move {
            file.uploaded = Some(Micros::parse_typed(&version.uploaded)?);
            if let Some(len) = version.len {
                let is_small = usize::try_from(len).is_ok_and(|len| len <= NOTE_LEN_MAX);
                ensure!(
                    is_small,
                    "`{}` has {len} bytes, more than any anchor",
                    file.name
                );
                file.bytes = Some(bucket.read(&version).await?.into());
            }
            Ok(file)
        });
        let files = stream::iter(reads)
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;

        let protection = match bucket.is_locked().await {
            Ok(true) => {
                "the bucket locks new objects in compliance mode, and all their versions were checked"
            }
            Ok(false) => {
                "the bucket does not show a default retention in compliance mode: whoever may delete \
                 versions could have replaced anchors"
            }
            Err(_) => {
                "it is unknown whether the bucket locks its objects, because that request failed: \
                 it needs the permission `s3:GetBucketObjectLockConfiguration`"
            }
        };
        anyhow::Ok(Listing { files, protection })
    };

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    runtime.block_on(list).map_err(|error| format!("{error:#}"))
}
