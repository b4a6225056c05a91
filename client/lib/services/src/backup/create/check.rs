//! Finds the damaged files of a backup: each must exist with its length, and a share of them is read.

use std::collections::{BTreeMap, BTreeSet};

use super::{DueCheck, Run};
use crate::backup::damage::{DamagedFile, catch_damage};
use crate::backup::location::Location;
use crate::backup::manifest::File;
use crate::backup::published::FOLDERS;

/// Each run reads this fraction of the backup, so that as many runs read all of it.
const SHARE: u64 = 20;
const SHARE_BYTES_MIN: u64 = 64 << 20;

impl Run<'_> {
    /// Adds the damaged files to `self.damaged`. The least recently verified are read first.
    pub(super) async fn check_files(&mut self, suspects: &BTreeSet<String>) -> anyhow::Result<()> {
        let location = self.context.location;
        let run = self.manifest.number;
        let listing = Listing::fetch(location).await?;
        if listing.own.is_none() {
            let warning = "the location cannot list its files, so old ones are not removed";
            self.warnings.push(warning.to_owned());
        }

        // Without the archive, its files are about to be copied.
        let is_reachable = |file: &&mut File| location.storage_for(file).is_ok();
        let mut files: Vec<_> = self.manifest.files().filter(is_reachable).collect();
        files.sort_by_key(|file| file.checked);

        let total: u64 = files.iter().filter_map(|file| file.len).sum();
        let budget_bytes = match self.due {
            DueCheck::Nothing => SHARE_BYTES_MIN.max(total / SHARE),
            // The verification that follows can only find damage, not repair it.
            DueCheck::Verification | DueCheck::Rehearsal => u64::MAX,
        };

        for file in files {
            let storage = location.storage_for(file)?;
            let Some(len) = listing.len(location, file).await? else {
                self.damaged.push(DamagedFile::missing(storage, &file.name));
                continue;
            };

            let is_suspect = file.len != Some(len) || suspects.contains(&file.name);
            if is_suspect || self.bytes_verified < budget_bytes {
                self.bytes_verified += len;
                match catch_damage(location.load(file).await)? {
                    Ok(_) => {
                        file.len = Some(len);
                        file.checked = run;
                    }
                    Err(damaged) => self.damaged.push(damaged),
                }
            }
        }
        Ok(())
    }
}

/// The lengths of the stored files, where the storage can list them.
struct Listing {
    own: Option<BTreeMap<String, u64>>,
    archived: Option<BTreeMap<String, u64>>,
}

impl Listing {
    async fn fetch(location: &Location) -> anyhow::Result<Self> {
        let mut own = Some(BTreeMap::new());
        for folder in FOLDERS {
            match (&mut own, location.storage.list(folder).await?) {
                (Some(own), Some(files)) => own.extend(files),
                _ => own = None,
            }
        }

        let archived = match &location.archive {
            Some(archive) => archive.list("").await?,
            None => None,
        };
        Ok(Self { own, archived })
    }

    /// Returns the stored length of a file, or `None` if it is missing.
    async fn len(&self, location: &Location, file: &File) -> anyhow::Result<Option<u64>> {
        let listed = if file.archived {
            &self.archived
        } else {
            &self.own
        };
        match listed {
            Some(files) => Ok(files.get(&file.name).copied()),
            None => location.storage_for(file)?.len(&file.name).await,
        }
    }
}
