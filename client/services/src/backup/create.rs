//! Creates or updates a backup.
//!
//! Checkpoints are copied first, until there is no newer one. The last of them fixes where the
//! backup ends, and at that point the cluster still retains every checkpoint that an auditor will
//! need. Next come the entries, which are audited as they arrive, and the outputs they refer to.
//! The manifest is written last.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use candor_client::{Config, Environment, Source, TlsFiles};
use candor_ledger::digest::sha3_256;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_storage::Storage;

use super::Summary;
use super::manifest::{
    File, MANIFEST, Manifest, UNFINISHED_MANIFEST, ValueName, encode_notes, encode_values, values,
};
use super::verify::{BackupAudit, NotProved, tree_size_of};
use crate::clock::{now, require_past};

/// Size at which a file is written out. An interrupted run loses at most this much work.
const FILE_BYTES: usize = 32 << 20;
/// Timeout of one request, for which a node reads 8 MiB from disk.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Attempts to fetch entries from a node that may lag behind the checkpoint.
const FETCH_ATTEMPTS: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The result of [`create`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Created {
    /// The backup after this run.
    pub backup: Summary,
    /// The number of entries that this run added.
    pub new_entries: u64,
    /// The number of outputs that this run added.
    pub new_outputs: u64,
    /// The reason why the backup's age could not be checked.
    pub warning: Option<String>,
}

/// Brings the backup in `storage` up to the cluster's latest checkpoint.
pub async fn create(
    settings: &Config,
    tls: Option<TlsFiles>,
    storage: &Storage,
    progress: impl Fn(u64, u64) + Sync,
) -> anyhow::Result<Created> {
    let environment = match tls {
        Some(files) => Environment::real().with_tls(files)?,
        None => Environment::real(),
    };
    let (uris, token) = (&settings.endpoints, settings.token.as_deref());
    let source = Source::with_endpoints(environment, uris, token, CALL_TIMEOUT)?;
    let policy = Policy::parse(&settings.policy)?;
    let started = now();

    let completed = Manifest::load(storage, MANIFEST).await?;
    if let Some(completed) = &completed {
        remove_obsolete(storage, completed).await?;
    }
    let mut run = BackupRun {
        source,
        storage,
        manifest: starting_manifest(storage, completed.as_ref()).await?,
        new_values: 0,
    };
    run.copy_checkpoints().await?;
    let mut audit = BackupAudit::new(&policy, storage, &run.manifest, &progress);
    audit.stored(storage, &run.manifest, |_| Ok(())).await?;
    let before = completed.map_or(0, |completed| completed.size);
    let audited = async {
        run.copy_entries(&mut audit).await?;
        run.purge_erased(audit.erased()).await?;
        audit.require_checkpoint_of(started);
        audit.finish().await
    };
    let report = match audited.await {
        Ok(report) => report,
        Err(error) => {
            if error.is::<NotProved>() {
                // The next run must not resume from data that may have caused the failure.
                storage.remove(UNFINISHED_MANIFEST).await?;
            }
            return Err(error);
        }
    };
    run.manifest.store(storage, MANIFEST).await?;
    storage.remove(UNFINISHED_MANIFEST).await?;
    remove_obsolete(storage, &run.manifest).await?;
    let backup = Summary::of(&run.manifest, &report);
    let new_entries = backup.entries - before;
    Ok(Created {
        backup,
        new_entries,
        new_outputs: run.new_values,
        warning: check_future(backup.sealed, new_entries)?,
    })
}

/// A checkpoint from the future passes for recent however long the cluster has stalled. Only new
/// entries then show that it has not. Returns a warning if there are some, and fails otherwise.
fn check_future(sealed: Option<Micros>, new_entries: u64) -> anyhow::Result<Option<String>> {
    match sealed.map(require_past) {
        Some(Err(ahead)) if new_entries == 0 => {
            bail!(
                "the backup is intact, but nothing was new and the cluster may have stalled: {ahead}"
            )
        }
        Some(Err(ahead)) => Ok(Some(format!("the backup's age is unknown: {ahead}"))),
        _ => Ok(None),
    }
}

/// Returns the manifest to start from: that of an interrupted run, else that of the existing
/// backup, else an empty one.
async fn starting_manifest(
    storage: &Storage,
    completed: Option<&Manifest>,
) -> anyhow::Result<Manifest> {
    let unfinished = Manifest::load(storage, UNFINISHED_MANIFEST).await?;
    // A manifest with fewer erasures than the backup lists files that have since been removed.
    let is_further = |unfinished: &Manifest| {
        completed.is_none_or(|completed| {
            unfinished.sealed >= completed.sealed && unfinished.erased >= completed.erased
        })
    };
    let further = unfinished.filter(is_further);
    Ok(further.or_else(|| completed.cloned()).unwrap_or_default())
}

/// Removes the files that contain erased outputs and that the latest backup no longer uses.
async fn remove_obsolete(storage: &Storage, completed: &Manifest) -> anyhow::Result<()> {
    for name in &completed.obsolete {
        storage.remove(name).await?;
    }
    Ok(())
}

struct BackupRun<'a> {
    source: Source,
    storage: &'a Storage,
    manifest: Manifest,
    new_values: u64,
}

impl BackupRun<'_> {
    /// Copies every checkpoint that is newer than the backup's.
    async fn copy_checkpoints(&mut self) -> anyhow::Result<()> {
        let (mut pending, mut bytes) = (Vec::new(), 0);
        let (mut first, mut newest) = (self.manifest.sealed, self.manifest.sealed);
        loop {
            let page = self.source.notes(TreeSize(newest)).await?;
            for note in &page {
                let size = tree_size_of(note)?;
                if size <= newest {
                    bail!("a node returned checkpoints out of order");
                }
                newest = size;
                bytes += note.len();
            }
            let is_last = page.is_empty();
            pending.extend(page);
            if !pending.is_empty() && (is_last || bytes >= FILE_BYTES) {
                let name = format!("checkpoints/{first:012}");
                let file = File::store(self.storage, name, encode_notes(&pending)).await?;
                self.manifest.checkpoints.push(file);
                self.manifest.sealed = newest;
                self.manifest
                    .store(self.storage, UNFINISHED_MANIFEST)
                    .await?;
                (first, bytes) = (newest, 0);
                pending.clear();
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Copies every entry that the latest checkpoint covers, with its output.
    async fn copy_entries(&mut self, audit: &mut BackupAudit<'_>) -> anyhow::Result<()> {
        let (mut lines, mut names, mut bytes) = (Vec::new(), self.manifest.missing()?, 0);
        self.manifest.missing.clear();
        while audit.size() < self.manifest.sealed {
            for line in self.entries(audit.size()).await? {
                if audit.size() == self.manifest.sealed {
                    break;
                }
                for value in audit.entry(&line).await? {
                    bytes += usize::try_from(value.len)?;
                    names.push(value.name);
                }
                lines.extend_from_slice(&line);
                lines.push(b'\n');
                // Checked per entry, because the outputs of one page can add up to gigabytes.
                if bytes + lines.len() >= FILE_BYTES {
                    let full = (std::mem::take(&mut lines), std::mem::take(&mut names));
                    self.store(audit.size(), full.0, full.1).await?;
                    bytes = 0;
                }
            }
        }
        self.store(audit.size(), lines, names).await
    }

    /// Fetches a non-empty page of entries that starts at `from`.
    async fn entries(&self, from: u64) -> anyhow::Result<Vec<Bytes>> {
        for _ in 0..FETCH_ATTEMPTS {
            let page = self.source.entries(Seq(from)).await?;
            if !page.is_empty() {
                return Ok(page);
            }
            self.source.turn();
            tokio::time::sleep(RETRY_DELAY).await;
        }
        bail!("no node has entry {from}, although a checkpoint covers it")
    }

    /// Stores the entries up to `size`, and their outputs.
    async fn store(
        &mut self,
        size: u64,
        lines: Vec<u8>,
        names: Vec<ValueName>,
    ) -> anyhow::Result<()> {
        let (values, missing) = self.values(names).await?;
        let missing = missing.into_iter().map(Into::into);
        self.manifest.missing.extend(missing);
        if !values.is_empty() {
            let name = format!("values/{:012}", self.manifest.values.len());
            let file = File::store(self.storage, name, encode_values(&values)).await?;
            self.manifest.values.push(file);
            self.new_values += u64::try_from(values.len())?;
        }
        if !lines.is_empty() {
            let name = format!("entries/{:012}", self.manifest.size);
            let file = File::store(self.storage, name, lines).await?;
            self.manifest.entries.push(file);
            self.manifest.size = size;
        }
        self.manifest.store(self.storage, UNFINISHED_MANIFEST).await
    }

    /// Rewrites the files that contain values erased since the files were written.
    async fn purge_erased(&mut self, erased: &BTreeSet<ValueName>) -> anyhow::Result<()> {
        let count = u64::try_from(erased.len())?;
        if count == self.manifest.erased {
            return Ok(());
        }
        let is_retained = |name: &ValueName| !erased.contains(name);
        for file in &mut self.manifest.values {
            let bytes = file.load(self.storage).await?;
            let stored = values(&bytes)?;
            let retained = stored
                .iter()
                .filter(|(tenant, value)| is_retained(&(tenant.clone(), sha3_256(value))));
            let retained = retained.map(|(tenant, value)| (tenant.clone(), bytes.slice_ref(value)));
            let retained: Vec<_> = retained.collect();
            if retained.len() < stored.len() {
                let (number, _) = file.name.split_once('.').unwrap_or((&file.name, ""));
                let name = format!("{number}.{count}");
                let rewritten = File::store(self.storage, name, encode_values(&retained)).await?;
                self.manifest
                    .obsolete
                    .push(std::mem::replace(file, rewritten).name);
            }
        }
        let missing = self.manifest.missing()?.into_iter().filter(is_retained);
        self.manifest.missing = missing.map(Into::into).collect();
        self.manifest.erased = count;
        self.manifest.store(self.storage, UNFINISHED_MANIFEST).await
    }

    /// Fetches outputs. Returns them with their tenants, and the names of those that no node has.
    async fn values(
        &self,
        mut names: Vec<ValueName>,
    ) -> anyhow::Result<(Vec<(String, Bytes)>, Vec<ValueName>)> {
        let mut fetched = Vec::new();
        for _ in 0..self.source.nodes() {
            let mut missing = Vec::new();
            let mut remaining = names.as_slice();
            while !remaining.is_empty() {
                let page = self.source.values(remaining).await?;
                let (requested, rest) = remaining
                    .split_at_checked(page.len())
                    .filter(|(requested, _)| !requested.is_empty())
                    .context("a node returned different outputs than were requested")?;
                for (name, value) in requested.iter().zip(page) {
                    match value.filter(|value| sha3_256(value) == name.1) {
                        Some(value) => fetched.push((name.0.clone(), value)),
                        None => missing.push(name.clone()),
                    }
                }
                remaining = rest;
            }
            names = missing;
            if names.is_empty() {
                break;
            }
            self.source.turn();
        }
        Ok((fetched, names))
    }
}
