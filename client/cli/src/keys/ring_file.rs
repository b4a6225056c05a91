//! Changes a key ring's file so that no interruption loses a secret.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use candor_client::{KeyRing, TenantKey};
use candor_storage::file::{self, AtomicWrite};

use super::wrapping::Wrapping;
use crate::common::secrets::fill_random;

/// A ring's file, which no other command changes while this exists.
pub(super) struct RingFile {
    /// The path as configured.
    name: PathBuf,
    /// The path without symbolic links, which a write would replace.
    path: PathBuf,
    wrapping: Wrapping,
    _lock: File,
}

pub(super) fn read_ring(path: &Path, wrapping: &Wrapping) -> anyhow::Result<KeyRing> {
    KeyRing::parse_secret_text(&wrapping.read(path)?)
        .with_context(|| format!("`{}`", path.display()))
}

impl RingFile {
    pub(super) fn lock(name: &Path, wrapping: Wrapping) -> anyhow::Result<Self> {
        let cannot_change = || format!("cannot change `{}`", name.display());
        let path = name.canonicalize().with_context(cannot_change)?;
        let lock = file::lock(&path.with_added_extension("lock")).with_context(cannot_change)?;
        Ok(Self {
            _lock: lock
                .context("another command is changing it")
                .with_context(cannot_change)?,
            name: name.to_owned(),
            path,
            wrapping,
        })
    }

    pub(super) fn name(&self) -> impl std::fmt::Display {
        self.name.display()
    }

    pub(super) fn read(&self) -> anyhow::Result<KeyRing> {
        read_ring(&self.path, &self.wrapping)
    }

    /// Replaces the ring with one that has all its keys. The file keeps its owner and mode.
    pub(super) fn write(&self, ring: &KeyRing) -> anyhow::Result<()> {
        let old = self.read()?;
        let name = self.name();
        let is_preserved = |id: &String| ring.key(id).is_some() && ring.check(id) == old.check(id);
        ensure!(
            old.ids().iter().all(is_preserved),
            "`{name}` has changed in the meantime: run the command again"
        );

        let bytes = self.wrapping.encode(&ring.to_secret_text())?;
        let write = || {
            let metadata = fs::metadata(&self.path)?;
            AtomicWrite::new(&self.path).like(&metadata).write(&*bytes)
        };
        write().with_context(|| format!("cannot write `{name}`"))
    }

    /// Returns the key that a rotation is to bring in: that of an interrupted one, or a new one. It
    /// is on disk until [`Self::forget_next_key`].
    pub(super) fn next_key(&self, tenant: &str) -> anyhow::Result<Arc<TenantKey>> {
        let path = self.next_path();
        if !path.try_exists()? {
            let key = TenantKey::generate(tenant, &mut fill_random)?;
            self.wrapping.create(&path, &key.to_secret_text())?;
        }

        let key = TenantKey::parse_secret_text(&self.wrapping.read(&path)?)
            .with_context(|| format!("`{}`", path.display()))?;
        Ok(Arc::new(key))
    }

    pub(super) fn forget_next_key(&self) -> anyhow::Result<()> {
        let path = self.next_path();
        fs::remove_file(&path)
            .and_then(|()| file::sync_parent(&path))
            .with_context(|| format!("cannot remove `{}`", path.display()))
    }

    fn next_path(&self) -> PathBuf {
        self.path.with_added_extension("next")
    }
}
