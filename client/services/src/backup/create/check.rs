//! Finds the damaged files of a backup: each must exist with its length, and a share of them is read.

use std::collections::{BTreeMap, BTreeSet};

use super::{DueCheck, Run};
use crate::backup::damage::{DamagedFile, catch_damage};
use crate::backup::location::Location;
use crate::backup::manifest::File;
use crate::backup::published::FOLDERS;

/// Each run reads this much, however large the backup is.
const SHARE_BYTES: u64 = 64 << 20;

impl Run<'_> {
    /// Adds the damaged files to `self.damaged`. The least recently verified are read first.
    pub(super) async fn check_files(&mut self, suspects: &BTreeSet<String>) -> anyhow::Result<()> {
        let location = self.context.location;
        let run = self.manifest.number;
        let is_large = self.manifest.is_checked_in_shares();
        let listing = Listing::fetch(location).await?;
        if listing.own.is_none() {
            let warning = "the location cannot list its files, so old ones are not removed";
            self.warnings.push(warning.to_owned());
        }

        // Without the archive, its files are about to be copied.
        let is_reachable = |file: &&mut File| location.storage_for(file).is_ok();
        let mut files: Vec<_> = self.manifest.files().filter(is_reachable).collect();
        files.sort_by_key(|file| file.checked);

        let budget_bytes = match self.due {
            DueCheck::Nothing => SHARE_BYTES,
            _ if is_large => SHARE_BYTES,
            // The verification that follows can only find damage, not repair it.
            DueCheck::Verification | DueCheck::Rehearsal => u64::MAX,
        };

        for file in files {
            let storage = location.storage_for(file)?;
            let damage = match listing.len(location, file).await? {
                None => DamagedFile::missing(storage, &file.name),
                Some(len) => {
                    let is_suspect = file.len != Some(len) || suspects.contains(&file.name);
                    if !is_suspect && self.bytes_verified >= budget_bytes {
                        continue;
                    }

                    self.bytes_verified += len;
                    let Err(damage) = catch_damage(location.load_current(file).await)? else {
                        file.len = Some(len);
                        file.checked = run;
                        continue;
                    };
                    damage
                }
            };

            // An old version has everything, also the values that the nodes have dropped since.
            let folder = file
                .name
                .split_once('/')
                .map(|(folder, _)| folder.to_owned());
            match (catch_damage(location.load(file).await)?, folder) {
                (Ok(contents), Some(folder)) if !file.archived => {
                    *file = location.store(&folder, run, contents.into()).await?;
                    self.put_back.push(damage);
                }
                _ => self.damaged.push(damage),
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
