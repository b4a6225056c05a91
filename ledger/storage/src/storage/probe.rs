//! Tries everything that a backup needs of its location, with one small file.

use std::fmt;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use candor_macros::compiled_once;

use super::Storage;

const FOLDER: &str = "probes";

/// What a location does with its files.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Probed {
    /// Whether it keeps old versions.
    pub has_versions: bool,
    /// For how long it locks a new file.
    pub lock: Option<Duration>,
}

impl fmt::Display for Probed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("files can be written, read and deleted; ")?;
        match self.lock {
            Some(lock) => {
                let hours = lock.as_secs().div_ceil(3_600);
                write!(f, "versions are kept, and locked for {hours} hours")
            }
            None if self.has_versions => f.write_str("versions are kept, but not locked"),
            None => f.write_str("no versions are kept"),
        }
    }
}

impl Storage {
    /// Writes, reads, replaces, lists, locks and deletes a file. A request that the location does
    /// not answer is a failure.
    #[compiled_once]
    pub async fn probe(&self) -> anyhow::Result<Probed> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        let file = format!("{FOLDER}/{}-{}", now.as_nanos(), std::process::id());

        let probed = self.probe_with(&file).await;
        if probed.is_err() {
            // The first error says more.
            drop(self.remove(&file).await);
        }
        probed.with_context(|| format!("`{}` fails the probe", self.name))
    }

    async fn probe_with(&self, file: &str) -> anyhow::Result<Probed> {
        let first = Bytes::from_static(b"first\n");
        let second = Bytes::from_static(b"second\n");
        self.create(file, first.clone()).await?;
        ensure!(
            !self.create(file, first).await?,
            "it ignores conditional writes, which keep two writers apart"
        );
        self.write(file, second.clone())
            .await
            .context("a file cannot be replaced: lock versions, and not the whole container")?;
        ensure!(
            self.read(file).await? == Some(second),
            "a file does not read back as it was written"
        );

        let listed = self.list(FOLDER).await?.unwrap_or_default();
        ensure!(listed.contains_key(file), "a new file is not listed");

        // Only this list shows the versions from before versioning was suspended.
        let lists_versions = self.visit_versioned(FOLDER, |_| false).await?;
        let lock = self.locked_for(file).await?;
        self.lock_like(file, &[file]).await?;

        if let Some(reason) = self.purge(file).await?
            && lock.is_none()
        {
            bail!("erased contents would remain: {reason}");
        }
        ensure!(
            self.len(file).await?.is_none(),
            "a deleted file is still there"
        );

        Ok(Probed {
            has_versions: lists_versions && self.has_versions(),
            lock,
        })
    }
}
