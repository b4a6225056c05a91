//! `candor backup create`.
//!
//! Checkpoints come first, until there is no newer one: the last of them says where the backup ends, and
//! all that an auditor will ask for are still kept by then. Then the entries, which are audited as they
//! come, and the outputs that they name. The manifest comes last.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use candor_client::{Source, Surroundings};
use candor_ledger::digest::sha3_256;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::policy::Policy;
use candor_ledger::replay::LedgerReport;
use candor_ledger::time::Micros;

use super::manifest::{
    DONE, File, Manifest, UNFINISHED, ValueName, notes_file, values, values_file,
};
use super::storage::Place;
use super::verify::{Check, NotProved, size_of};
use crate::common::output::bar;
use crate::common::session::Connection;

/// A file is written when it has this much: what a run loses at most when it is cut off.
const FILE_BYTES: usize = 32 << 20;
/// One call; a node reads 8 MiB from its disk for it.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Whom a client asks may lack entries that another node has covered already.
const TRIES: u32 = 50;
const PAUSE: Duration = Duration::from_millis(200);

/// What a run has done.
pub(super) struct Created {
    pub(super) report: LedgerReport,
    pub(super) manifest: Manifest,
    pub(super) new_entries: u64,
    pub(super) new_values: u64,
}

/// Brings the backup at a place up to the cluster's newest checkpoint.
pub(super) async fn create(connection: &Connection, place: &Place) -> anyhow::Result<Created> {
    let settings = connection.settings()?;
    let surroundings = match connection.tls.files(Some(&connection.file()?))? {
        Some(files) => Surroundings::real().with_tls(files)?,
        None => Surroundings::real(),
    };
    let (uris, token) = (&settings.endpoints, settings.token.as_deref());
    let source = Source::among(surroundings, uris, token, CALL_TIMEOUT)?;
    let policy = Policy::parse(&settings.policy)?;
    let began = now();

    let done = Manifest::load(place, DONE).await?;
    if let Some(done) = &done {
        remove_former(place, done).await?;
    }
    let mut run = Run {
        source,
        place,
        manifest: begin(place, done.as_ref()).await?,
        new_values: 0,
    };
    run.take_checkpoints().await?;
    let progress = bar(run.manifest.sealed, "entries");
    let checkpoints = run.manifest.checkpoints.clone();
    let mut check = Check::new(&policy, place, checkpoints, &progress);
    check.stored(place, &run.manifest, |_| Ok(())).await?;
    let before = done.map_or(0, |done| done.size);
    let audited = async {
        run.take_entries(&mut check).await?;
        run.forget(check.erased()).await?;
        check.require_checkpoint_of(began);
        check.finish().await
    };
    let report = match audited.await {
        Ok(report) => report,
        Err(problem) => {
            if problem.is::<NotProved>() {
                // The next run shall not go on from what may be at fault.
                place.remove(UNFINISHED).await?;
            }
            return Err(problem);
        }
    };
    progress.finish_and_clear();
    run.manifest.store(place, DONE).await?;
    place.remove(UNFINISHED).await?;
    remove_former(place, &run.manifest).await?;
    Ok(Created {
        report,
        new_entries: run.manifest.size - before,
        new_values: run.new_values,
        manifest: run.manifest,
    })
}

/// What a run that was cut off has left, else the backup that is there, else nothing.
async fn begin(place: &Place, done: Option<&Manifest>) -> anyhow::Result<Manifest> {
    let unfinished = Manifest::load(place, UNFINISHED).await?;
    // One that knows fewer erasures than the backup names files that were removed since.
    let is_further = |left: &Manifest| {
        done.is_none_or(|done| left.sealed >= done.sealed && left.erased >= done.erased)
    };
    let further = unfinished.filter(is_further);
    Ok(further.or_else(|| done.cloned()).unwrap_or_default())
}

/// Files with outputs that were erased, which the newest backup does without.
async fn remove_former(place: &Place, done: &Manifest) -> anyhow::Result<()> {
    for name in &done.former {
        place.remove(name).await?;
    }
    Ok(())
}

fn now() -> Micros {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Micros(u64::try_from(now.unwrap_or_default().as_micros()).unwrap_or(u64::MAX))
}

struct Run<'a> {
    source: Source,
    place: &'a Place,
    manifest: Manifest,
    new_values: u64,
}

impl Run<'_> {
    /// Stores every newer checkpoint.
    async fn take_checkpoints(&mut self) -> anyhow::Result<()> {
        let (mut held, mut bytes) = (Vec::new(), 0);
        let (mut first, mut newest) = (self.manifest.sealed, self.manifest.sealed);
        loop {
            let page = self.source.notes(TreeSize(newest)).await?;
            for note in &page {
                let size = size_of(note)?;
                if size <= newest {
                    bail!("a node shows checkpoints out of order");
                }
                newest = size;
                bytes += note.len();
            }
            let is_last = page.is_empty();
            held.extend(page);
            if !held.is_empty() && (is_last || bytes >= FILE_BYTES) {
                let name = format!("checkpoints/{first:012}");
                let file = File::store(self.place, name, notes_file(&held)).await?;
                self.manifest.checkpoints.push(file);
                self.manifest.sealed = newest;
                self.manifest.store(self.place, UNFINISHED).await?;
                (first, bytes) = (newest, 0);
                held.clear();
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// Stores every entry that the newest checkpoint covers, with its output.
    async fn take_entries(&mut self, check: &mut Check<'_>) -> anyhow::Result<()> {
        let (mut lines, mut names, mut bytes) = (Vec::new(), self.manifest.missing()?, 0);
        self.manifest.missing.clear();
        while check.size() < self.manifest.sealed {
            for line in self.entries(check.size()).await? {
                if check.size() == self.manifest.sealed {
                    break;
                }
                for value in check.entry(&line).await? {
                    bytes += usize::try_from(value.len)?;
                    names.push(value.name);
                }
                lines.extend_from_slice(&line);
                lines.push(b'\n');
                // Not once a page: its outputs may be gigabytes.
                if bytes + lines.len() >= FILE_BYTES {
                    let full = (std::mem::take(&mut lines), std::mem::take(&mut names));
                    self.store(check.size(), full.0, full.1).await?;
                    bytes = 0;
                }
            }
        }
        self.store(check.size(), lines, names).await
    }

    /// Entries from this one on; there are some.
    async fn entries(&self, from: u64) -> anyhow::Result<Vec<Bytes>> {
        for _ in 0..TRIES {
            let page = self.source.entries(Seq(from)).await?;
            if !page.is_empty() {
                return Ok(page);
            }
            self.source.turn();
            tokio::time::sleep(PAUSE).await;
        }
        bail!("no node has entry {from}, though a checkpoint covers it")
    }

    /// Stores entries up to `size`, and outputs.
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
            let file = File::store(self.place, name, values_file(&values)).await?;
            self.manifest.values.push(file);
            self.new_values += u64::try_from(values.len())?;
        }
        if !lines.is_empty() {
            let name = format!("entries/{:012}", self.manifest.size);
            let file = File::store(self.place, name, lines).await?;
            self.manifest.entries.push(file);
            self.manifest.size = size;
        }
        self.manifest.store(self.place, UNFINISHED).await
    }

    /// Writes files anew that hold what was erased since they were written.
    async fn forget(&mut self, erased: &BTreeSet<ValueName>) -> anyhow::Result<()> {
        let count = u64::try_from(erased.len())?;
        if count == self.manifest.erased {
            return Ok(());
        }
        let is_kept = |name: &ValueName| !erased.contains(name);
        for file in &mut self.manifest.values {
            let bytes = file.load(self.place).await?;
            let held = values(&bytes)?;
            let kept = held
                .iter()
                .filter(|(tenant, value)| is_kept(&(tenant.clone(), sha3_256(value))));
            let kept = kept.map(|(tenant, value)| (tenant.clone(), bytes.slice_ref(value)));
            let kept: Vec<_> = kept.collect();
            if kept.len() < held.len() {
                let (number, _) = file.name.split_once('.').unwrap_or((&file.name, ""));
                let name = format!("{number}.{count}");
                let anew = File::store(self.place, name, values_file(&kept)).await?;
                self.manifest
                    .former
                    .push(std::mem::replace(file, anew).name);
            }
        }
        let missing = self.manifest.missing()?.into_iter().filter(is_kept);
        self.manifest.missing = missing.map(Into::into).collect();
        self.manifest.erased = count;
        self.manifest.store(self.place, UNFINISHED).await
    }

    /// Outputs with their tenants, and the names of those that no node holds.
    async fn values(
        &self,
        mut names: Vec<ValueName>,
    ) -> anyhow::Result<(Vec<(String, Bytes)>, Vec<ValueName>)> {
        let mut found = Vec::new();
        for _ in 0..self.source.nodes() {
            let mut missing = Vec::new();
            let mut left = names.as_slice();
            while !left.is_empty() {
                let page = self.source.values(left).await?;
                let (asked, rest) = left
                    .split_at_checked(page.len())
                    .filter(|(asked, _)| !asked.is_empty())
                    .context("a node answers with other outputs than asked for")?;
                for (name, value) in asked.iter().zip(page) {
                    match value.filter(|value| sha3_256(value) == name.1) {
                        Some(value) => found.push((name.0.clone(), value)),
                        None => missing.push(name.clone()),
                    }
                }
                left = rest;
            }
            names = missing;
            if names.is_empty() {
                break;
            }
            self.source.turn();
        }
        Ok((found, names))
    }
}
