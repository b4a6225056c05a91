//! Keeps the files that the backup needs locked, in a bucket that locks each new object for a time.

use super::Run;
use crate::backup::published::{manifest_name, run_number};

impl Run<'_> {
    /// Gives every file the lock of the new manifest, once a third of the oldest file's is over.
    pub(super) async fn extend_locks(&mut self) -> anyhow::Result<()> {
        let storage = &self.context.location.storage;
        let newest = manifest_name(self.manifest.number);
        if !storage.has_versions() {
            return Ok(());
        }
        let Some(period) = storage.locked_for(&newest).await? else {
            return Ok(());
        };

        // The oldest comes last, so that its lock shows when all were last extended.
        let own = self.manifest.files().filter(|file| !file.archived);
        let mut names: Vec<_> = own.map(|file| file.name.as_str()).collect();
        names.sort_by_key(|name| std::cmp::Reverse(run_number(name)));
        let Some(oldest) = names.last() else {
            return Ok(());
        };

        let remaining = storage.locked_for(oldest).await?.unwrap_or_default();
        if remaining < period / 3 * 2 {
            storage.lock_like(&newest, &names).await?;
        }
        Ok(())
    }
}
