//! Adds what was sealed since the last segment to the backup's tail.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use candor_client::internal::SourceExt as _;
use candor_client::{Config, TlsFiles};
use candor_ledger::ids::Seq;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_proto::internal::backup_state::BackupState;

use super::cluster::Cluster;
use super::values::distinct;
use crate::backup::Status;
use crate::backup::audit::{Audit, AuditSummary};
use crate::backup::branches::rivals::Standing;
use crate::backup::branches::writer::OwnBranch;
use crate::backup::checkpoints::ParsedCheckpoint;
use crate::backup::continuity::{OtherHistory, require_continued};
use crate::backup::encoding::push_line;
use crate::backup::expiry::is_stub;
use crate::backup::keys::{self, Owner};
use crate::backup::location::Location;
use crate::backup::manifest::Manifest;
use crate::backup::published::{ManifestState, highest_from, manifest_name};
use crate::backup::tail::{self, Segment};
use crate::clock::now;

/// A segment is built in memory. A generation copies more than this, file by file.
const SEGMENT_BYTES_MAX: u64 = 64 << 20;
/// A larger state of the audit is not repeated in every segment. It has the positions of all open
/// declarations of expiry, which can take megabytes.
const AUDIT_BYTES_MAX: usize = 32 << 10;
/// Short, so that a node which has gone silent costs little of the lag.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The leader seals a trickle only every 8 seconds, to spare the disks. Asking for a seal just before
/// that keeps the backup within 10 seconds of the writers.
const ASK_FOR_SEAL_AFTER_MS: u64 = 7_000;
/// A node that has had nothing new for this long may be cut off from the others.
const SWITCH_AFTER: Duration = Duration::from_secs(6);

/// The tail cannot go on from where the backup ends.
#[derive(Debug, thiserror::Error)]
#[error("waiting for a generation, because {0}")]
pub(in crate::backup) struct NeedsGeneration(&'static str);

/// The end of a backup, and the cluster that continues it.
pub(in crate::backup) struct TailWriter<'a> {
    location: Location,
    pub(in crate::backup) standing: Standing,
    owner: Option<&'a Owner>,
    cluster: Cluster,
    policy: Policy,
    /// The number of the newest manifest that the cluster is known to continue.
    manifest_number: u64,
    /// The first entry of the segment that ends at `end`.
    last_segment: Option<u64>,
    end: ParsedCheckpoint,
    /// The state of the audit at `end`.
    audit: Vec<u8>,
    /// The ledger time by which a live cluster has sealed again.
    stale_at: Micros,
    /// When the current node was chosen, or last had something new.
    progressed: Instant,
    has_removal: bool,
    has_erasure: bool,
}

impl<'a> TailWriter<'a> {
    /// `last_audit` is the result of [`TailWriter::into_audit`] of the previous writer, or empty.
    pub(in crate::backup) async fn open(
        settings: &Config,
        tls: Option<TlsFiles>,
        root: &Location,
        owner: Option<&'a Owner>,
        last_audit: &[u8],
    ) -> anyhow::Result<Self> {
        let cluster = Cluster::connect(settings, tls, CALL_TIMEOUT)?;
        let policy = Policy::parse(&settings.policy)?.without_witnessed();
        let own = OwnBranch::find(root, &cluster.0).await?;
        let branch = own.open(root, true)?;
        let location = &branch;
        let (manifest_number, manifest) = continued_manifest(&cluster, location).await?;

        let newest = tail::newest(location, manifest.size).await?;
        let last_segment = newest.as_ref().map(|segment| segment.first);
        let (end, audit) = if let Some(segment) = newest {
            let end = segment.end().clone();
            let mut audit = segment.audit;
            if audit.is_empty() {
                ensure!(
                    Audit::resume_at(&policy, location, last_audit, &end).is_some(),
                    NeedsGeneration("the last segment does not have the state of the audit")
                );
                audit.extend_from_slice(last_audit);
            }
            (Some(end), Some(audit))
        } else {
            let end = ParsedCheckpoint::end_at(location, &manifest, manifest.size).await;
            let audit = manifest.audit.and_then(|state| hex::decode(state).ok());
            (end.ok().flatten(), audit)
        };

        let unusable = || {
            NeedsGeneration(
                "the backup was audited by another release, or under another trust policy",
            )
        };
        let (end, audit) = end.zip(audit).ok_or_else(unusable)?;
        let resumed = Audit::resume_at(&policy, location, &audit, &end).ok_or_else(unusable)?;
        let stale_at = resumed.stale_at();
        drop(resumed);

        Ok(Self {
            location: branch,
            standing: Standing::of(root, &own.name)?,
            owner,
            has_erasure: false,
            cluster,
            policy,
            manifest_number,
            last_segment,
            end,
            audit,
            stale_at,
            progressed: Instant::now(),
            has_removal: false,
        })
    }

    /// Returns the state of the audit at the last segment, which may not have it.
    pub(in crate::backup) fn into_audit(self) -> Vec<u8> {
        self.audit
    }

    /// Returns the number of entries in the backup.
    pub(in crate::backup) fn size(&self) -> u64 {
        self.end.size
    }

    /// Returns whether entries have expired in what was copied since the last call.
    pub(in crate::backup) fn take_has_removal(&mut self) -> bool {
        std::mem::take(&mut self.has_removal)
    }

    /// Like [`Self::take_has_removal`], for erasures as well.
    pub(in crate::backup) fn take_has_erasure(&mut self) -> bool {
        std::mem::take(&mut self.has_erasure)
    }

    /// Copies what is new. Returns whether the backup now has all that the cluster had sealed.
    pub(in crate::backup) async fn advance(&mut self) -> anyhow::Result<bool> {
        let new_keys = match self.owner {
            Some(owner) => owner.update(&self.location).await?,
            None => None,
        };

        let newest = if self.wants_seal().await? {
            self.cluster.0.newest_note().await?
        } else {
            self.cluster.0.existing_note().await?
        };
        let newest = ParsedCheckpoint::parse(newest)?;
        let is_behind = newest.size < self.end.size;
        if newest.size > self.end.size {
            self.check_new_generation().await?;
            self.require_end().await?;
            self.copy(newest).await?;
            self.progressed = Instant::now();
        } else if !is_behind && newest.chain != self.end.chain {
            let name = self.location.storage.location().to_owned();
            return Err(OtherHistory::Diverged(name).into());
        } else if is_behind || self.progressed.elapsed() >= SWITCH_AFTER {
            self.cluster.0.switch_node();
            self.progressed = Instant::now();
        }

        ensure!(
            now() <= self.stale_at,
            "the cluster has sealed nothing since {}",
            self.end.sealed
        );
        keys::remove_before(&self.location, new_keys).await?;
        Ok(!is_behind)
    }

    async fn wants_seal(&self) -> anyhow::Result<bool> {
        if now() < self.end.sealed.plus_millis(ASK_FOR_SEAL_AFTER_MS) {
            return Ok(false);
        }
        // Asking would keep an idle directory sealing. After a pause of the machine, it is overdue.
        if self.owner.is_some() && now() <= self.stale_at {
            return Ok(!self.cluster.0.entries(Seq(self.end.size)).await?.is_empty());
        }
        Ok(true)
    }

    /// Tells the nodes that the backup is current, and of a second writer.
    pub(in crate::backup) async fn report(
        &self,
        mut status: Status,
        second_writer: Option<String>,
    ) -> Option<String> {
        status.created = Some(now());
        let state = BackupState {
            entries: Some(self.size()),
            is_continuous: true,
            second_writer,
        };
        self.cluster.report(status, &state).await
    }

    /// A copy of the cluster's files may have published a generation. That takes no segment's name,
    /// but a restore would no longer reach the segments of this cluster. Nor would it if the manifest
    /// has vanished, or another branch has emptied this one.
    async fn check_new_generation(&mut self) -> anyhow::Result<()> {
        let known = self.manifest_number;
        let storage = &self.location.storage;
        if highest_from(storage, known).await? > known
            || storage.len(&manifest_name(known)).await?.is_none()
        {
            let (number, _) = continued_manifest(&self.cluster, &self.location).await?;
            self.manifest_number = number;
        }
        Ok(())
    }

    /// If disks were swapped, the next segment would follow a gap, which no restore gets past.
    async fn require_end(&self) -> anyhow::Result<()> {
        if let Some(first) = self.last_segment
            && self
                .location
                .storage
                .len(&tail::name(first))
                .await?
                .is_none()
        {
            let (_, manifest) = continued_manifest(&self.cluster, &self.location).await?;
            ensure!(
                manifest.size >= self.end.size,
                NeedsGeneration("the last segment is missing")
            );
        }
        Ok(())
    }

    /// Audits the entries up to a checkpoint, and stores them with their values as one segment.
    async fn copy(&mut self, newest: ParsedCheckpoint) -> anyhow::Result<()> {
        let audit = Audit::resume_at(&self.policy, &self.location, &self.audit, &self.end);
        let mut audit = audit.context("cannot resume the audit")?;
        audit.list_erasures(self.end.size);
        let mut entries = Vec::new();
        let mut checkpoints = Vec::new();
        let mut wanted = Vec::new();
        let mut bytes = 0;

        while audit.size() < newest.size {
            for line in self.cluster.entries(audit.size()..newest.size).await? {
                // The backup may hold other entries of that expiry, and its removal may come later.
                ensure!(!is_stub(&line), NeedsGeneration("entries have expired"));
                let references = audit.push_entry(&line).await?;
                bytes += references.iter().map(|value| value.len).sum::<u64>();
                bytes += u64::try_from(line.len())?;
                ensure!(
                    bytes <= SEGMENT_BYTES_MAX,
                    NeedsGeneration("too much is new for one segment")
                );
                wanted.extend(references);
                push_line(&mut entries, &line);

                let size = audit.size();
                if audit.needs_checkpoint() && size < newest.size {
                    let change = self.cluster.checkpoint(size).await?;
                    let change = change.with_context(|| format!("no checkpoint of size {size}"))?;
                    audit.push_checkpoint(&change);
                    checkpoints.push(change);
                }
            }
        }

        audit.push_checkpoint(&newest);
        let stale_at = audit.stale_at();
        let AuditSummary {
            saved,
            expired,
            erased,
            ..
        } = audit.finish().await?;
        let saved = saved.context("the checkpoint does not settle the audit")?;
        checkpoints.push(newest.clone());

        // A value that no node has was erased or has expired.
        let (values, _) = self.cluster.values(distinct(wanted)).await?;
        let segment = Segment {
            first: self.end.size,
            entries: entries.into(),
            checkpoints,
            values,
            audit: if saved.len() <= AUDIT_BYTES_MAX {
                saved.clone()
            } else {
                Vec::new()
            },
        };
        ensure!(
            segment.store(&self.location.storage).await?,
            NeedsGeneration("another process wrote the next segment, or it is damaged")
        );

        self.last_segment = Some(self.end.size);
        self.end = newest;
        self.audit = saved;
        self.stale_at = stale_at;
        self.has_removal |= !expired.declarations().is_empty();
        self.has_erasure |= self.has_removal || !erased.is_empty();
        Ok(())
    }
}

/// Returns the highest number of a manifest and the newest intact one, if the cluster continues it.
async fn continued_manifest(
    cluster: &Cluster,
    location: &Location,
) -> anyhow::Result<(u64, Manifest)> {
    let published = ManifestState::find(&location.storage).await?;
    let manifest = published
        .manifest
        .filter(|manifest| !manifest.generations.is_empty())
        .ok_or(NeedsGeneration("the backup is empty"))?;
    require_continued(&cluster.0, location, &manifest).await?;
    Ok((published.number, manifest))
}
