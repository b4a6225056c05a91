//! Runs a full audit of a ledger that is read from a backup's files or from a cluster.

use std::collections::{BTreeSet, VecDeque};

use anyhow::{Context as _, bail};
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::replay::{LedgerReport, Replay};
use candor_ledger::time::Micros;
use candor_ledger::verify::Outcome;
use candor_storage::Storage;

use super::manifest::{File, Manifest, ValueName, lines, notes, values};
use super::{Summary, load_manifest};

/// Allowance for clock skew and for the time it takes to seal a checkpoint.
const GRACE_MS: u64 = 60_000;

/// The result of [`verify`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Verified {
    /// The backup.
    pub backup: Summary,
    /// The number of outputs that match their entries.
    pub outputs: u64,
}

/// Audits a backup, and checks each stored output against its entry.
pub async fn verify(
    storage: &Storage,
    policy: &Policy,
    progress: impl Fn(u64, u64) + Sync,
) -> anyhow::Result<Verified> {
    let manifest = load_manifest(storage).await?;
    let mut audit = BackupAudit::new(policy, storage, &manifest, &progress);
    audit.stored(storage, &manifest, |_| Ok(())).await?;
    let outputs = audit.values(storage, &manifest, |_, _| Ok(())).await?;
    let backup = Summary::of(&manifest, &audit.finish().await?);
    Ok(Verified { backup, outputs })
}

/// The audit failed; the message lists the findings.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NotProved(String);

/// An audit in progress.
pub(super) struct BackupAudit<'a> {
    policy: &'a Policy,
    replay: Replay<'a>,
    notes: StoredNotes<'a>,
    /// The outputs and record contents that the entries refer to, excluding erased ones.
    referenced: BTreeSet<ValueName>,
    erased: BTreeSet<ValueName>,
    progress: &'a (dyn Fn(u64, u64) + Sync),
    /// The number of entries that the checkpoints cover.
    total: u64,
}

/// An output or record content that an entry refers to for the first time.
pub(super) struct NewValue {
    pub(super) name: ValueName,
    pub(super) len: u64,
}

impl<'a> BackupAudit<'a> {
    /// Starts an audit of a ledger whose checkpoints are already stored.
    pub(super) fn new(
        policy: &'a Policy,
        storage: &'a Storage,
        manifest: &Manifest,
        progress: &'a (dyn Fn(u64, u64) + Sync),
    ) -> Self {
        Self {
            policy,
            replay: Replay::new(policy),
            notes: StoredNotes {
                storage,
                files: manifest.checkpoints.clone().into(),
                read: VecDeque::new(),
            },
            referenced: BTreeSet::new(),
            erased: BTreeSet::new(),
            progress,
            total: manifest.sealed,
        }
    }

    /// Requires a checkpoint as recent as a live log would have at `time`. Otherwise a stalled node
    /// could serve an old checkpoint indefinitely.
    pub(super) fn require_checkpoint_of(&mut self, time: Micros) {
        if let Some(log) = self.replay.log() {
            let silence_ms = log.params.max_silence_ms.saturating_add(GRACE_MS);
            let since = time.0.saturating_sub(silence_ms.saturating_mul(1_000));
            self.replay.require_sealed_since(Micros(since));
        }
    }

    /// Returns the number of entries audited so far.
    pub(super) fn size(&self) -> u64 {
        self.replay.size().0
    }

    /// Audits the entries in a backup, and passes the contents of each file to `each`.
    pub(super) async fn stored(
        &mut self,
        storage: &Storage,
        manifest: &Manifest,
        mut each: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        for file in &manifest.entries {
            let bytes = file.load(storage).await?;
            for line in lines(&bytes) {
                self.entry(line).await?;
            }
            each(&bytes)?;
        }
        if self.size() != manifest.size {
            bail!(
                "the backup has {} entries, but its manifest lists {}",
                self.size(),
                manifest.size
            );
        }
        Ok(())
    }

    /// Returns the values erased by the entries so far. An older backup may still contain them.
    pub(super) fn erased(&self) -> &BTreeSet<ValueName> {
        &self.erased
    }

    /// Audits the next entry and any checkpoint that ends with it. Returns the outputs and contents
    /// that the entry refers to for the first time.
    pub(super) async fn entry(&mut self, line: &[u8]) -> anyhow::Result<Vec<NewValue>> {
        if !self.replay.push_entry(line, &mut |_, _, _| ()) {
            let fresh = Replay::new(self.policy);
            let report = std::mem::replace(&mut self.replay, fresh).finish();
            require_proved(report)?;
        }
        (self.progress)(self.size(), self.total);
        while let Some((size, note)) = self.notes.next_upto(self.size()).await? {
            let label = format!("the checkpoint of size {size}");
            self.replay.push_checkpoint(&label, &note);
        }
        let entry = Entry::parse(line)?;
        let referenced: Vec<([u8; 32], u64)> = match entry.body {
            Body::Write(write) => vec![(write.output_hash, write.output_len)],
            Body::RecordAdd(record) => {
                let contents = record.content.values();
                contents
                    .map(|content| (content.digest, content.len))
                    .collect()
            }
            Body::Erase(erase) => {
                let name = (entry.tenant, erase.digest);
                self.referenced.remove(&name);
                self.erased.insert(name);
                return Ok(Vec::new());
            }
            _ => Vec::new(),
        };
        let mut new = Vec::new();
        for (digest, len) in referenced {
            let name = (entry.tenant.clone(), digest);
            if !self.erased.contains(&name) && self.referenced.insert(name.clone()) {
                new.push(NewValue { name, len });
            }
        }
        Ok(new)
    }

    /// Audits all outputs in a backup, and passes each to `each`.
    pub(super) async fn values(
        &mut self,
        storage: &Storage,
        manifest: &Manifest,
        mut each: impl FnMut(&str, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<u64> {
        let mut count = 0;
        for file in &manifest.values {
            let bytes = file.load(storage).await?;
            for (tenant, value) in values(&bytes)? {
                let name = (tenant, sha3_256(value));
                if self.erased.contains(&name) {
                    continue;
                }
                each(&name.0, value)?;
                if !self.referenced.remove(&name) {
                    bail!(
                        "{} contains an output that no entry refers to",
                        storage.describe(&file.name)
                    );
                }
                count += 1;
            }
        }
        for missing in manifest.missing()? {
            self.referenced.remove(&missing);
        }
        match self.referenced.first() {
            None => Ok(count),
            Some((tenant, hash)) => bail!(
                "{} outputs are missing, such as {} of tenant `{tenant}`",
                self.referenced.len(),
                hex::encode(hash)
            ),
        }
    }

    /// Completes the audit.
    ///
    /// # Errors
    /// Fails with all findings if the ledger is not proved.
    pub(super) async fn finish(mut self) -> anyhow::Result<LedgerReport> {
        while let Some((size, note)) = self.notes.next_upto(u64::MAX).await? {
            let label = format!("the checkpoint of size {size}");
            self.replay.push_beyond(&label, &note);
        }
        self.replay.ignore_clock();
        require_proved(self.replay.finish())
    }
}

fn require_proved(report: LedgerReport) -> anyhow::Result<LedgerReport> {
    if report.outcome == Outcome::Proved {
        return Ok(report);
    }
    let findings = report.findings.iter().map(ToString::to_string);
    let findings = findings.collect::<Vec<_>>().join("; ");
    let outcome = report.outcome.as_str();
    Err(NotProved(format!("{outcome}: {findings}")).into())
}

/// A reader of a backup's checkpoints, in order.
struct StoredNotes<'a> {
    storage: &'a Storage,
    files: VecDeque<File>,
    read: VecDeque<(u64, Vec<u8>)>,
}

impl StoredNotes<'_> {
    /// Returns the next checkpoint if it covers at most `size` entries.
    async fn next_upto(&mut self, size: u64) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
        while self.read.is_empty()
            && let Some(file) = self.files.pop_front()
        {
            for note in notes(&file.load(self.storage).await?)? {
                self.read.push_back((tree_size_of(&note)?, note));
            }
        }
        let is_due = self.read.front().is_some_and(|(next, _)| *next <= size);
        Ok(is_due.then(|| self.read.pop_front()).flatten())
    }
}

/// Returns the tree size that a checkpoint note states, without verifying the note.
pub(super) fn tree_size_of(note: &[u8]) -> anyhow::Result<u64> {
    let parse =
        || -> anyhow::Result<u64> { Ok(Checkpoint::parse(&Note::parse(note)?.text)?.size.0) };
    parse().context("cannot parse a checkpoint")
}
