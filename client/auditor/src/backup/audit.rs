//! Audits a ledger whose checkpoints are in a backup, and whose entries come from there or from a
//! cluster.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use anyhow::{Context as _, ensure};
use candor_ledger::anchoring::OutsideReport;
use candor_ledger::entry::{Body, Entry, Params};
use candor_ledger::escape::escaped;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::ReplayExt as _;
use candor_ledger::internal::expiry::{ExpiredSet, ExpiryRecord, Positions, Stub};
use candor_ledger::policy::Policy;
use candor_ledger::replay::{LedgerReport, Replay};
use candor_ledger::rules::EvolveError;
use candor_ledger::time::Micros;
use candor_ledger::verify::{Finding, Outcome};

use super::Progress;
use super::checkpoints::{CheckpointReader, ParsedCheckpoint};
use super::damage::Contradiction;
use super::encoding::{Reference, ValueName};
use super::expiry::Removals;
use super::location::Location;
use super::manifest::Manifest;
use super::state::AuditState;

/// Allowance for clock skew and for the time it takes to seal a checkpoint.
const GRACE_MS: u64 = 60_000;
const FINDINGS_SHOWN: usize = 3;

/// The audit failed; the message lists the findings.
#[derive(Debug, thiserror::Error)]
#[error("{}: {findings}", outcome.as_str())]
pub struct NotProved {
    pub outcome: Outcome,
    findings: String,
    /// The same as values, if the replay has made them.
    pub listed: Vec<Finding>,
    /// Whether the audit had met a stub or a removal, so that it may have got a mixture of both.
    pub involves_expiry: bool,
    /// Whether nothing is wrong but the age of the newest checkpoint.
    pub is_only_too_old: bool,
}

/// An audit in progress.
pub struct Audit<'a> {
    policy: &'a Policy,
    replay: Replay<'a>,
    checkpoints: CheckpointReader<'a>,
    /// Whether keys or members changed since the last checkpoint.
    has_changed: bool,
    /// The first checkpoint after each such change.
    changes: Vec<ParsedCheckpoint>,
    state: AuditState,
    /// `state` lists the values that the entries before this position refer to, and drops one when
    /// any entry erases it. With 100, it lists a prompt of entry 40 until entry 150 erases that. With
    /// 0, it keeps no list.
    expected_until: u64,
    /// The erasures from the entry `erased_from` on.
    erased: BTreeSet<ValueName>,
    erased_from: u64,
    /// The entries of the removals from there on.
    expired: ExpiredSet,
    /// See [`AuditSummary::invalid_sizes`].
    invalid_sizes: Vec<RangeInclusive<u64>>,
    /// See [`NotProved::involves_expiry`].
    has_met_expiry: bool,
    progress: Progress<'a>,
    total: u64,
}

/// What a completed audit found.
pub struct AuditSummary {
    /// The ledger time of the newest checkpoint.
    pub sealed: Micros,
    /// The reports on the ledger, and on the outside evidence in it.
    pub reports: (LedgerReport, OutsideReport),
    pub params: Params,
    /// The first checkpoint after each change of keys or members.
    pub changes: Vec<ParsedCheckpoint>,
    /// See [`Audit::expect_values`].
    pub values: AuditState,
    /// See [`Audit::list_erasures`].
    pub erased: BTreeSet<ValueName>,
    pub expired: ExpiredSet,
    /// For each of those expiries, the sizes at which a ledger has its stubs without its removal.
    pub invalid_sizes: Vec<RangeInclusive<u64>>,
    /// Whether any tenant has turned expiry on.
    pub is_expiry_on: bool,
    /// The state from which the next audit can resume.
    pub saved: Option<Vec<u8>>,
}

impl<'a> Audit<'a> {
    /// Starts a full audit.
    pub fn new(
        policy: &'a Policy,
        location: &'a Location,
        manifest: &Manifest,
        progress: Progress<'a>,
    ) -> anyhow::Result<Self> {
        let state = AuditState::new(manifest.sealed, location.scratch.as_deref())?;
        let replay = if state.checks_rules() {
            Replay::without_tenant_rules(policy)
        } else {
            Replay::new(policy)
        };
        Ok(Self {
            state,
            progress,
            ..Self::with_replay(policy, replay, location, manifest)
        })
    }

    /// Starts an audit that checks as much as a resumed one.
    pub fn without_tenant_rules(
        policy: &'a Policy,
        location: &'a Location,
        manifest: &Manifest,
    ) -> Self {
        let replay = Replay::without_tenant_rules(policy);
        Self::with_replay(policy, replay, location, manifest)
    }

    /// Continues the audit of the newest generation, unless its state was not saved or is for another
    /// policy.
    pub async fn resume(
        policy: &'a Policy,
        location: &'a Location,
        manifest: &Manifest,
        progress: Progress<'a>,
    ) -> anyhow::Result<Option<Self>> {
        let saved = manifest
            .audit
            .as_ref()
            .and_then(|state| hex::decode(state).ok());
        if let (Some(saved), Some(newest)) = (saved, manifest.generations.last())
            && let Some(end) = ParsedCheckpoint::end_at(location, manifest, newest.entries).await?
            && let Some(replay) = Replay::resume(policy, &saved, &end.note)
        {
            return Ok(Some(Self {
                progress,
                ..Self::with_replay(policy, replay, location, manifest)
            }));
        }
        Ok(None)
    }

    /// Continues an audit that was saved at the checkpoint `end`. The caller supplies the later
    /// checkpoints, which need not be all.
    pub fn resume_at(
        policy: &'a Policy,
        location: &'a Location,
        saved: &[u8],
        end: &ParsedCheckpoint,
    ) -> Option<Self> {
        let mut replay = Replay::resume(policy, saved, &end.note)?;
        replay.excuse_unkept();
        let no_files = Manifest::default();
        Some(Self::with_replay(policy, replay, location, &no_files))
    }

    fn with_replay(
        policy: &'a Policy,
        mut replay: Replay<'a>,
        location: &'a Location,
        manifest: &Manifest,
    ) -> Self {
        // A copy must be authentic. It must be restorable also if no checker has seen an expiry.
        replay.accept_expiries_before(TreeSize(u64::MAX));
        Self {
            policy,
            checkpoints: CheckpointReader::after(location, manifest, replay.size().0),
            replay,
            has_changed: false,
            changes: Vec::new(),
            state: AuditState::in_memory(),
            expected_until: 0,
            erased: BTreeSet::new(),
            erased_from: u64::MAX,
            expired: ExpiredSet::default(),
            invalid_sizes: Vec::new(),
            has_met_expiry: false,
            progress: &|_, _| {},
            total: manifest.sealed,
        }
    }

    /// Returns the replay, for an auditor's options. Set them before the first entry.
    pub fn replay(&mut self) -> &mut Replay<'a> {
        &mut self.replay
    }

    /// Notes the values that the first `size` entries refer to, and that no entry erases.
    pub fn expect_values(&mut self, size: u64) {
        self.expected_until = size;
    }

    /// Lists the values that the entries from `first` on erase, and the entries that they remove.
    pub fn list_erasures(&mut self, first: u64) {
        self.erased_from = first;
    }

    /// Ends the audit at another size than the newest generation's. Not every recent checkpoint is
    /// then at hand.
    pub fn end_at(&mut self, size: u64) {
        self.replay.excuse_unkept();
        self.total = size;
    }

    /// Requires a checkpoint as recent as a live log would have at `time`. Otherwise a stalled node
    /// could serve an old checkpoint indefinitely. Returns the earliest time that passes.
    pub fn require_fresh_checkpoint(&mut self, time: Micros) -> Option<Micros> {
        let log = self.replay.log()?;
        let silence_ms = log.params.max_silence_ms.saturating_add(GRACE_MS);
        let since = Micros(time.0.saturating_sub(silence_ms.saturating_mul(1_000)));
        self.replay.require_sealed_since(since);
        Some(since)
    }

    /// Returns the time by which a live log has gone on from the last entry.
    pub fn stale_at(&self) -> Micros {
        self.replay.log().map_or(Micros(0), |log| {
            let silence_ms = log.params.max_silence_ms.saturating_add(GRACE_MS);
            log.time.plus_millis(silence_ms)
        })
    }

    /// Returns whether the last entry is the first seal after a change of keys or members.
    pub fn needs_checkpoint(&self) -> bool {
        self.has_changed && self.replay.is_sealed_here()
    }

    /// Returns whether there is a stub whose removal no checkpoint so far covers.
    pub fn has_unaccounted_stub(&self) -> bool {
        self.replay.unaccounted_stub().is_some()
    }

    /// Returns the number of entries audited so far.
    pub fn size(&self) -> u64 {
        self.replay.size().0
    }

    /// Starts a search for the removals that the audit has not reached.
    pub fn later_removals(&self) -> Removals {
        Removals::after(self.size(), self.replay.accounting().clone())
    }

    /// See [`Replay::push_earlier_stub`]. The audit fails unless it reaches the removal of `expiry`.
    pub fn push_earlier_stub(&mut self, line: &[u8], expiry: Seq) -> anyhow::Result<()> {
        self.has_met_expiry = true;
        let entry = Entry::parse(line)?;
        let stub = Stub::of(&entry, line, expiry);
        let pushed = self.replay.push_earlier_stub(&entry, &stub);
        Ok(pushed.map_err(|error| self.rule_error(entry.seq, &error))?)
    }

    /// Audits the next entry and any checkpoint that ends with it. Returns the values that the entry
    /// refers to.
    ///
    /// A full audit fails at a removal unless it got stubs, and any audit unless it got all or none.
    pub async fn push_entry(&mut self, line: &[u8]) -> anyhow::Result<Vec<Reference>> {
        let seq = Seq(self.size());
        let stub = Stub::parse(line);
        let parsed = Entry::parse(line).map(Box::new);
        let removed = parsed
            .as_ref()
            .ok()
            .and_then(|entry| self.removed_by(entry));
        self.has_met_expiry |= stub.is_some() || removed.is_some();

        if !self.replay.push_entry(line, &mut |_, _, _| ()) {
            // The replay has stopped. Only finishing it, which consumes it, yields the findings.
            let fresh = Replay::new(self.policy);
            let report = std::mem::replace(&mut self.replay, fresh).finish();
            require_proved(report, self.has_met_expiry)?;
        }

        (self.progress)(self.size(), self.total);
        while let Some(checkpoint) = self.checkpoints.next_upto(self.size()).await? {
            self.push_checkpoint(&checkpoint);
        }

        if let Some(stub) = stub {
            let checked = self.state.check_stub(&stub);
            checked.map_err(|error| self.rule_error(seq, &error))?;
            if let Some(name) = stub.erased {
                self.note_erasure(seq, name)?;
            }
            return Ok(Vec::new());
        }

        let entry = parsed?;
        let checked = self.state.check_rules(&entry, line);
        checked.map_err(|error| self.rule_error(seq, &error))?;
        if let Some((declaration, positions)) = removed
            && seq.0 >= self.erased_from
        {
            self.expired.insert(declaration, &positions);
            let sizes = positions.first().map(|first| first.0 + 1..=seq.0);
            self.invalid_sizes.extend(sizes);
        }

        match &entry.body {
            Body::Member(_) | Body::Keys(_) => self.has_changed = true,
            Body::Erase(erase) => self.note_erasure(seq, (entry.tenant.clone(), erase.digest))?,
            _ => (),
        }

        let references = references(&entry);
        if entry.seq.0 < self.expected_until {
            for reference in &references {
                self.state.require(&reference.name)?;
            }
        }
        Ok(references)
    }

    /// Returns the declaration and its entries, if the next entry is a removal.
    fn removed_by(&self, entry: &Entry) -> Option<(Seq, Positions)> {
        let ExpiryRecord::Removal(removal) = ExpiryRecord::of(entry)? else {
            return None;
        };
        let declared = self.replay.open_declaration(removal.declaration)?;
        Some((declared.seq, declared.positions().clone()))
    }

    fn note_erasure(&mut self, seq: Seq, name: ValueName) -> anyhow::Result<()> {
        if self.expected_until > 0 {
            self.state.erase(&name)?;
        }
        if seq.0 >= self.erased_from {
            self.erased.insert(name);
        }
        Ok(())
    }

    fn rule_error(&self, seq: Seq, error: &EvolveError) -> NotProved {
        let outcome = match error {
            EvolveError::Broken { .. } => Outcome::Tampered,
            EvolveError::NotUnderstood { .. } | EvolveError::View(_) => Outcome::CouldNotCheck,
        };
        NotProved {
            outcome,
            findings: format!("entry {seq}: {}", escaped(&error.to_string())),
            listed: Vec::new(),
            involves_expiry: self.has_met_expiry,
            is_only_too_old: false,
        }
    }

    /// Audits a checkpoint that ends with the last entry.
    pub fn push_checkpoint(&mut self, checkpoint: &ParsedCheckpoint) {
        self.replay
            .push_checkpoint(&label(checkpoint), &checkpoint.note);
        if std::mem::take(&mut self.has_changed) {
            self.changes.push(checkpoint.clone());
        }
    }

    /// Completes the audit. Fails with the findings if the ledger is not proved to its end.
    pub async fn finish(mut self) -> anyhow::Result<AuditSummary> {
        while let Some(checkpoint) = self.checkpoints.next_upto(self.total).await? {
            self.replay
                .push_beyond(&label(&checkpoint), &checkpoint.note);
        }

        let saved = self.replay.save();
        let log = self.replay.log();
        let is_expiry_on = self.replay.is_expiry_on();
        self.replay.ignore_clock();
        let (report, outside) = self.replay.finish_with_outside();
        let report = require_proved(report, self.has_met_expiry)?;

        let size = report.size;
        let unsealed = report.unsealed;
        ensure!(
            unsealed == 0,
            Contradiction(format!(
                "no checkpoint covers the last {unsealed} entries, but its manifest lists {size}"
            ))
        );

        let log = log.context("the ledger has no entries")?;
        Ok(AuditSummary {
            sealed: log.time,
            reports: (report, outside),
            params: log.params,
            changes: self.changes,
            values: self.state,
            erased: self.erased,
            expired: self.expired,
            invalid_sizes: self.invalid_sizes,
            is_expiry_on,
            saved,
        })
    }
}

/// Returns the outputs and contents that an entry refers to.
pub fn references(entry: &Entry) -> Vec<Reference> {
    let reference = |digest, len| Reference {
        name: (entry.tenant.clone(), digest),
        len,
    };
    match &entry.body {
        Body::Write(write) => vec![reference(write.output_hash, write.output_len)],
        Body::RecordAdd(record) => record
            .content
            .values()
            .map(|content| reference(content.digest, content.len))
            .collect(),
        _ => Vec::new(),
    }
}

fn label(checkpoint: &ParsedCheckpoint) -> String {
    format!("the checkpoint of size {}", checkpoint.size)
}

fn require_proved(report: LedgerReport, involves_expiry: bool) -> anyhow::Result<LedgerReport> {
    if report.outcome == Outcome::Proved {
        return Ok(report);
    }

    // A wrong policy causes a finding for every checkpoint, so list only the first few.
    let mut findings: Vec<_> = report
        .findings
        .iter()
        .take(FINDINGS_SHOWN)
        .map(ToString::to_string)
        .collect();
    let omitted = report.findings.len() - findings.len();
    if omitted > 0 {
        findings.push(format!("and {omitted} more"));
    }

    let error = NotProved {
        outcome: report.outcome,
        findings: findings.join("; "),
        involves_expiry,
        is_only_too_old: matches!(report.findings.as_slice(), [only] if only.code == "too-old"),
        listed: report.findings,
    };
    Err(error.into())
}
