//! The auditor's whole audit, over a ledger that comes from a backup's files or from a cluster.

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
use indicatif::ProgressBar;

use super::manifest::{File, Manifest, ValueName, lines, notes, values};
use super::storage::Place;

/// What clocks may differ by, and a checkpoint takes.
const GRACE_MS: u64 = 60_000;

/// The audit has found something.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NotProved(String);

/// An audit under way.
pub(super) struct Check<'a> {
    policy: &'a Policy,
    replay: Replay<'a>,
    notes: StoredNotes<'a>,
    /// Outputs and contents of records that the entries name, without those that were erased.
    named: BTreeSet<ValueName>,
    erased: BTreeSet<ValueName>,
    progress: &'a ProgressBar,
}

/// An output or a content that an entry is the first to name.
pub(super) struct NewValue {
    pub(super) name: ValueName,
    pub(super) len: u64,
}

impl<'a> Check<'a> {
    /// Of a ledger whose checkpoints are stored already.
    pub(super) fn new(
        policy: &'a Policy,
        place: &'a Place,
        checkpoints: Vec<File>,
        progress: &'a ProgressBar,
    ) -> Self {
        Self {
            policy,
            replay: Replay::new(policy),
            notes: StoredNotes {
                place,
                files: checkpoints.into(),
                read: VecDeque::new(),
            },
            named: BTreeSet::new(),
            erased: BTreeSet::new(),
            progress,
        }
    }

    /// Demands a checkpoint as young as a living log has at this time: a node that stands still shows an
    /// old one for ever.
    pub(super) fn require_checkpoint_of(&mut self, time: Micros) {
        if let Some(log) = self.replay.log() {
            let silence_ms = log.params.max_silence_ms.saturating_add(GRACE_MS);
            let since = time.0.saturating_sub(silence_ms.saturating_mul(1_000));
            self.replay.require_sealed_since(Micros(since));
        }
    }

    /// How many entries were taken.
    pub(super) fn size(&self) -> u64 {
        self.replay.size().0
    }

    /// Takes the entries that a backup has, and gives each file's to `each`.
    pub(super) async fn stored(
        &mut self,
        place: &Place,
        manifest: &Manifest,
        mut each: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        for file in &manifest.entries {
            let bytes = file.load(place).await?;
            for line in lines(&bytes) {
                self.entry(line).await?;
            }
            each(&bytes)?;
        }
        if self.size() != manifest.size {
            bail!(
                "the entries end at {}, not at {}",
                self.size(),
                manifest.size
            );
        }
        Ok(())
    }

    /// What the entries so far have erased. A backup may have it from before.
    pub(super) fn erased(&self) -> &BTreeSet<ValueName> {
        &self.erased
    }

    /// Takes the next entry, with the checkpoint that covers it as the last. Returns the outputs and contents
    /// that it is the first to name.
    pub(super) async fn entry(&mut self, line: &[u8]) -> anyhow::Result<Vec<NewValue>> {
        if !self.replay.push_entry(line, &mut |_, _, _| ()) {
            let begun_anew = Replay::new(self.policy);
            let report = std::mem::replace(&mut self.replay, begun_anew).finish();
            proved(report)?;
        }
        self.progress.inc(1);
        while let Some((size, note)) = self.notes.next_upto(self.size()).await? {
            let place = format!("the checkpoint of size {size}");
            self.replay.push_checkpoint(&place, &note);
        }
        let entry = Entry::parse(line)?;
        let named: Vec<([u8; 32], u64)> = match entry.body {
            Body::Write(write) => vec![(write.output_hash, write.output_len)],
            Body::RecordAdd(record) => {
                let contents = record.content.values();
                contents
                    .map(|content| (content.digest, content.len))
                    .collect()
            }
            Body::Erase(erase) => {
                let name = (entry.tenant, erase.digest);
                self.named.remove(&name);
                self.erased.insert(name);
                return Ok(Vec::new());
            }
            _ => Vec::new(),
        };
        let mut new = Vec::new();
        for (digest, len) in named {
            let name = (entry.tenant.clone(), digest);
            if !self.erased.contains(&name) && self.named.insert(name.clone()) {
                new.push(NewValue { name, len });
            }
        }
        Ok(new)
    }

    /// Takes all outputs that a backup has, and gives each to `each`.
    pub(super) async fn values(
        &mut self,
        place: &Place,
        manifest: &Manifest,
        mut each: impl FnMut(&str, &[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<u64> {
        let mut count = 0;
        for file in &manifest.values {
            let bytes = file.load(place).await?;
            for (tenant, value) in values(&bytes)? {
                let name = (tenant, sha3_256(value));
                if self.erased.contains(&name) {
                    continue;
                }
                each(&name.0, value)?;
                if !self.named.remove(&name) {
                    bail!(
                        "{} holds an output that no entry names",
                        place.of(&file.name)
                    );
                }
                count += 1;
            }
        }
        for missing in manifest.missing()? {
            self.named.remove(&missing);
        }
        match self.named.first() {
            None => Ok(count),
            Some((tenant, hash)) => bail!(
                "{} outputs are not there, such as {} of `{tenant}`",
                self.named.len(),
                hex::encode(hash)
            ),
        }
    }

    /// Ends the audit.
    ///
    /// # Errors
    /// Every finding.
    pub(super) async fn finish(mut self) -> anyhow::Result<LedgerReport> {
        while let Some((size, note)) = self.notes.next_upto(u64::MAX).await? {
            let place = format!("the checkpoint of size {size}");
            self.replay.push_beyond(&place, &note);
        }
        proved(self.replay.finish())
    }
}

fn proved(report: LedgerReport) -> anyhow::Result<LedgerReport> {
    if report.outcome == Outcome::Proved {
        return Ok(report);
    }
    let findings = report.findings.iter().map(ToString::to_string);
    let findings = findings.collect::<Vec<_>>().join("; ");
    let outcome = report.outcome.as_str();
    Err(NotProved(format!("{outcome}: {findings}")).into())
}

/// The checkpoints of a backup, one after the other.
struct StoredNotes<'a> {
    place: &'a Place,
    files: VecDeque<File>,
    read: VecDeque<(u64, Vec<u8>)>,
}

impl StoredNotes<'_> {
    /// The next one, if it covers no more than `size` entries.
    async fn next_upto(&mut self, size: u64) -> anyhow::Result<Option<(u64, Vec<u8>)>> {
        while self.read.is_empty()
            && let Some(file) = self.files.pop_front()
        {
            for note in notes(&file.load(self.place).await?)? {
                self.read.push_back((size_of(&note)?, note));
            }
        }
        let is_due = self.read.front().is_some_and(|(next, _)| *next <= size);
        Ok(is_due.then(|| self.read.pop_front()).flatten())
    }
}

/// How many entries a note says that it covers.
pub(super) fn size_of(note: &[u8]) -> anyhow::Result<u64> {
    let stated =
        || -> anyhow::Result<u64> { Ok(Checkpoint::parse(&Note::parse(note)?.text)?.size.0) };
    stated().context("a checkpoint cannot be read")
}
