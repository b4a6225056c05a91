//! Creates or updates a backup.
//!
//! A run first checks the stored files. Checkpoints are copied next, until there is no newer one.
//! The last of them fixes where the generation ends, and at that point the cluster still retains
//! every checkpoint that an auditor will need. Then come the entries, which are audited as they
//! arrive, and the values that they refer to. Nothing is removed before the manifest is published.
//!
//! The audit shows which entries have expired, and their files are then rewritten. If it got some
//! of them as stubs already, it fails. The run then looks for the cluster's removals from where
//! that audit began, and repeats it with stubs for all of their entries.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use candor_client::{Config, TlsFiles};
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::internal::backup_state::BackupState;
use candor_storage::Storage;

use self::cluster::{CALL_TIMEOUT, Cluster};
use self::schedule::DueCheck;
use super::audit::{Audit, AuditSummary, NotProved};
use super::branches::erasure::reach_others;
use super::branches::rivals::{Rival, Standing, erased_by_rivals};
use super::branches::writer::OwnBranch;
use super::checkpoints::thin;
use super::continuity::require_continued;
use super::damage::{DamagedFile, catch_damage};
use super::encoding::ValueName;
use super::expiry::Removals;
#[cfg(feature = "server")]
use super::keys::{self, Owner};
use super::location::Location;
use super::manifest::{File, Manifest};
use super::published::{
    ManifestState, OVERTAKEN, TAIL, UNFINISHED, publish, remove_unlisted, run_number, tail_first,
};
use super::{Generation, Progress, Retention, Summary};
use crate::clock::{now, require_past};

mod archive;
mod check;
mod checkpoints;
mod cluster;
mod entries;
mod expiry;
mod locks;
mod merge;
mod schedule;
#[cfg(feature = "server")]
mod tail;
mod values;

#[cfg(feature = "server")]
pub(super) use self::tail::{NeedsGeneration, TailWriter};

/// The size at which a file is written out.
const FILE_BYTES: usize = 32 << 20;
/// An interrupted run loses about this much work. The manifest is too large to write for each file.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// The value of [`File::checked`] that puts a file first in line for verification.
const NEVER_CHECKED: u64 = 0;

/// The settings of [`create`].
#[derive(Clone, Debug)]
pub struct Options {
    /// Which generations are kept.
    pub retention: Retention,
    /// Verify all of the backup, if that was last done longer ago than this.
    pub verify_every: Option<Duration>,
    /// Restore the backup on trial, if that was last done longer ago than this.
    pub rehearse_every: Option<Duration>,
    /// The directory for the trial; by default, the system's for temporary files.
    pub scratch: Option<PathBuf>,
    /// Warn, and do not fail, if the bucket keeps a file with erased contents.
    pub accept_retained: bool,
}

/// The result of [`create`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Created {
    /// The new generation.
    pub backup: Summary,
    /// The number of entries that this run added.
    pub new_entries: u64,
    /// The number of outputs that this run added.
    pub new_outputs: u64,
    /// The damage that this run repaired, as one sentence for each file.
    pub repaired: Vec<String>,
    /// The bytes of earlier files that were read to check their digests.
    pub bytes_verified: u64,
    /// The other bytes that were read from the backup.
    pub bytes_read: u64,
    /// The bytes that were written to the backup.
    pub bytes_written: u64,
    /// Whether this run verified all of the backup.
    pub verified: bool,
    /// Whether this run restored the backup on trial.
    pub rehearsed: bool,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

/// A run failed after it had published this generation.
#[derive(Debug, thiserror::Error)]
#[error("generation {number} is published, but {problem}")]
pub(super) struct PublishedBut {
    number: u64,
    problem: String,
}

/// Adds a generation for the cluster's latest checkpoint to the backup.
#[compiled_once(not_send)]
pub async fn create(
    settings: &Config,
    tls: Option<TlsFiles>,
    location: &Location,
    options: &Options,
    progress: Progress<'_>,
) -> anyhow::Result<Created> {
    Box::pin(create_for(
        #[cfg(feature = "server")]
        None,
        settings,
        tls,
        location,
        options,
        progress,
        false,
    ))
    .await
}

/// Like [`create`], and stores the keys of the directory that the backup belongs to.
pub(super) async fn create_for(
    #[cfg(feature = "server")] owner: Option<&Owner>,
    settings: &Config,
    tls: Option<TlsFiles>,
    root: &Location,
    options: &Options,
    progress: Progress<'_>,
    is_continuous: bool,
) -> anyhow::Result<Created> {
    let cluster = Cluster::connect(settings, tls, CALL_TIMEOUT)?;
    let branch = OwnBranch::find(root, &cluster.0).await?;
    let location = &branch.open(root, true)?;
    branch.announce(root).await?;

    // A damaged branch of another directory must not stop this one's backup.
    let erased_by_rivals =
        catch_damage(erased_by_rivals(root, &branch.name).await)?.unwrap_or_default();

    // Nodes store checkpoints without the cosignatures of witnesses.
    let policy = Policy::parse(&settings.policy)?.without_witnessed();
    let context = Context {
        cluster: &cluster,
        root,
        branch: &branch.name,
        #[cfg(feature = "server")]
        owner,
        location,
        policy: &policy,
        options,
        progress,
        started: now(),
        erased_by_rivals: &erased_by_rivals,
        is_continuous,
    };

    let mut suspects = BTreeSet::new();
    let mut removals = Removals::default();
    let mut has_waited = false;
    loop {
        let mut run = Run::start(context).await?;
        let error = match Box::pin(run.copy_and_audit(&suspects, &removals)).await {
            Ok(audited) => return run.complete(&audited).await,
            Err(error) => error,
        };

        // The other run removes the files of this one, which may fail it in any way.
        if run.is_overtaken().await {
            bail!(OVERTAKEN);
        }
        if let Some(not_proved) = error.downcast_ref::<NotProved>() {
            // After a long stop, an idle cluster looks stalled until it has sealed again.
            if not_proved.is_only_too_old
                && !has_waited
                && let Some(since) = run.fresh_since
                && cluster.wait_for_seal(since).await?
            {
                has_waited = true;
                continue;
            }

            if removals.first != run.later_removals.first {
                removals = std::mem::take(&mut run.later_removals);
            }
            if not_proved.involves_expiry && cluster.find_removals(&mut removals).await? {
                continue;
            }
            run.discard_progress().await?;
        }

        // A file outside the verified share may turn out to be damaged when it is needed.
        match error.downcast_ref::<DamagedFile>() {
            Some(damaged) if suspects.insert(damaged.name.clone()) => (),
            _ => return Err(error),
        }
    }
}

/// Makes a cluster the one that continues its ledger. Returns the rivals that this ends.
#[compiled_once(not_send)]
pub async fn choose_cluster(
    settings: &Config,
    tls: Option<TlsFiles>,
    root: &Location,
) -> anyhow::Result<Vec<String>> {
    let cluster = Cluster::connect(settings, tls, CALL_TIMEOUT)?;
    let branch = OwnBranch::find(root, &cluster.0).await?;
    let rivals = Standing::of(root, &branch.name)?.choose().await?;

    // This ends the nodes' alarm at once. If the token may not report, the next run does.
    if let Ok(own) = branch.open(root, false)
        && let Ok(Some(status)) = super::status(&own.storage).await
    {
        let state = BackupState {
            second_writer: Some(describe_rival(None)),
            ..BackupState::default()
        };
        cluster.report(status, &state).await;
    }
    Ok(rivals)
}

/// Returns the text of [`BackupState::second_writer`].
pub(super) fn describe_rival(rival: Option<&Rival>) -> String {
    rival.map(Rival::describe_for_cluster).unwrap_or_default()
}

/// Reads the status of the cluster's own branch.
#[cfg(feature = "server")]
pub(super) async fn own_status(
    settings: &Config,
    tls: Option<TlsFiles>,
    root: &Location,
) -> anyhow::Result<Option<super::Status>> {
    let cluster = Cluster::connect(settings, tls, CALL_TIMEOUT)?;
    super::status(&super::own_branch(root, &cluster.0).await?.storage).await
}

/// What does not change during a run.
#[derive(Clone, Copy)]
struct Context<'a> {
    cluster: &'a Cluster,
    /// The whole backup, of which `location` is the branch with this name.
    root: &'a Location,
    branch: &'a str,
    #[cfg(feature = "server")]
    owner: Option<&'a Owner>,
    location: &'a Location,
    policy: &'a Policy,
    options: &'a Options,
    progress: Progress<'a>,
    started: Micros,
    erased_by_rivals: &'a BTreeSet<ValueName>,
    /// Whether a service makes the runs, whose health a lock that will end must not spoil.
    is_continuous: bool,
}

struct Run<'a> {
    context: Context<'a>,
    /// The manifest that this run will publish.
    manifest: Manifest,
    /// The number of entries in the published backup.
    size_before: u64,
    due: DueCheck,
    last_save: Instant,
    /// The files that need repair.
    damaged: Vec<DamagedFile>,
    /// The damaged files that were written again from their old versions.
    put_back: Vec<DamagedFile>,
    /// The files that this run replaced, and of which no version may remain.
    replaced: Vec<String>,
    /// Whether any earlier file of entries may have some that have expired.
    has_expired: bool,
    /// The search for removals, at the position where this run's audit began.
    later_removals: Removals,
    /// The time from which the audit accepts a checkpoint as the newest.
    fresh_since: Option<Micros>,
    /// The number of the set of keys that this run has stored.
    #[cfg(feature = "server")]
    keys: Option<u64>,
    new_values: u64,
    bytes_verified: u64,
    warnings: Vec<String>,
    /// What makes the run fail, although its generation is published.
    failures: Vec<String>,
}

impl<'a> Run<'a> {
    /// Starts from the manifest of an interrupted run, else from the published one, else from nothing.
    async fn start(context: Context<'a>) -> anyhow::Result<Self> {
        let storage = &context.location.storage;
        let published = ManifestState::find(storage).await?;
        if published.manifest.is_none() {
            published.require_unused(storage).await?;
        }

        let number = published.number + 1;
        let is_first = published.manifest.is_none();
        let base = published.manifest.unwrap_or_default();
        // A damaged record of an interrupted run only means that its work is done again.
        let unfinished =
            catch_damage(Manifest::load(storage, UNFINISHED).await)?.unwrap_or_default();

        let has_leftover = unfinished
            .as_ref()
            .is_some_and(|manifest| manifest.number < number);
        let mut run = Self {
            context,
            size_before: base.size,
            due: DueCheck::at(context.started, &base, context.options),
            manifest: unfinished
                .filter(|manifest| manifest.number == number)
                .unwrap_or(base),
            last_save: Instant::now(),
            damaged: published.damaged,
            put_back: Vec::new(),
            replaced: Vec::new(),
            has_expired: false,
            later_removals: Removals::default(),
            fresh_since: None,
            #[cfg(feature = "server")]
            keys: None,
            new_values: 0,
            bytes_verified: 0,
            warnings: Vec::new(),
            failures: Vec::new(),
        };
        run.manifest.number = number;
        if is_first {
            // It shows that the files to come are not those of a backup that lost its manifest.
            run.save().await?;
        }
        if is_first || has_leftover {
            // In an immutable container, no run could finish, and no content could ever be erased.
            run.save().await.context("a file cannot be replaced, so no records are stored: lock versions, and not the whole container")?;
        }
        Ok(run)
    }

    /// Repairs the backup, and copies and audits what is new. The published backup stays as it is.
    /// `removals` are what the cluster has said after an earlier attempt.
    async fn copy_and_audit(
        &mut self,
        suspects: &BTreeSet<String>,
        removals: &Removals,
    ) -> anyhow::Result<AuditSummary> {
        let Context {
            location,
            policy,
            progress,
            started,
            ..
        } = self.context;

        require_continued(&self.context.cluster.0, location, &self.manifest).await?;
        #[cfg(feature = "server")]
        if let Some(owner) = self.context.owner {
            self.keys = owner.renew(location).await?;
        }
        self.check_files(suspects).await?;
        self.convert_format1_absent().await?;
        self.repair_entries().await?;
        self.repair_checkpoints().await?;
        self.copy_checkpoints().await?;
        let mut erased_from = self.size_before;
        if self.has_damaged_values() {
            // Only a full audit tells a lost value from an erased one.
            self.manifest.audit = None;
            erased_from = 0;
        }

        // Only a full audit can verify the files that are rewritten before it.
        let expired = &removals.expired;
        if removals.first == 0 && !expired.declarations().is_empty() {
            self.manifest.audit = None;
            self.remove_expired_entries(expired).await?;
        }

        let mut audit = match Audit::resume(policy, location, &self.manifest, progress).await? {
            Some(resumed) => resumed,
            None => Audit::new(policy, location, &self.manifest, progress)?,
        };
        self.later_removals = audit.later_removals();
        audit.list_erasures(erased_from);
        self.push_earlier_stubs(&mut audit, expired).await?;
        self.copy_entries(&mut audit, expired).await?;
        self.fresh_since = audit.require_fresh_checkpoint(started);
        let audited = audit.finish().await?;

        self.keep_changes(&audited.changes).await?;
        if audited.is_expiry_on {
            self.copy_from_archive().await?;
        }
        self.remove_expired_entries(&audited.expired).await?;
        self.update_values(&audited.erased, &audited.expired)
            .await?;
        if !audited.is_expiry_on {
            self.refer_to_archive().await?;
        }
        Ok(audited)
    }

    /// Publishes the generation, and does what is due afterwards.
    async fn complete(mut self, audited: &AuditSummary) -> anyhow::Result<Created> {
        let context = self.context;
        let manifest = &mut self.manifest;
        let generation = Generation::after(&manifest.generations, manifest.size, context.started);
        manifest.generations.push(generation);
        self.drop_generations_at(&audited.invalid_sizes);

        let manifest = &mut self.manifest;
        context.options.retention.apply(&mut manifest.generations);
        thin(manifest, &audited.params, audited.sealed);
        manifest.audit = audited.saved.as_ref().map(hex::encode);
        self.merge_files().await?;

        // The last segment stands for all, because its lock ends last.
        let superseded = super::tail::superseded(context.location, generation.entries).await?;
        if !audited.erased.is_empty() || self.has_expired {
            let last = superseded.firsts.last().copied();
            self.replaced.extend(last.map(super::tail::name));
            if let Some(error) = superseded.unknown {
                let tail = context.location.storage.describe(TAIL);
                self.report_retained(&format!("old versions in {tail}"), &format!("{error:#}"));
            }
        }
        if self.has_expired {
            self.replace_earlier_entry_files().await?;
        }
        self.forget_removed_files().await?;
        self.publish(&superseded.firsts).await?;
        self.clean_up().await?;
        if let Err(error) = self.extend_locks().await {
            self.warnings.push(format!(
                "the locks of old files are not extended: {error:#}"
            ));
        }

        let (bytes_read, bytes_written) = context.location.traffic();
        let bytes_read = bytes_read.saturating_sub(self.bytes_verified);
        let new_entries = generation.entries.saturating_sub(self.size_before);
        self.check_time_ahead(audited.sealed, new_entries)?;
        if let Err(error) = Box::pin(self.run_schedule()).await {
            self.failures
                .push(format!("{} failed: {error:#}", self.due));
        }

        // A schedule publishes again, and so meets the same problems.
        self.failures.dedup();
        if !self.failures.is_empty() {
            bail!(PublishedBut {
                number: generation.number,
                problem: self.failures.join("; and "),
            });
        }

        let rival = Standing::of(context.root, context.branch)?.poll().await;
        let state = BackupState {
            entries: Some(generation.entries),
            is_continuous: context.is_continuous,
            second_writer: rival.ok().map(|rival| describe_rival(rival.as_ref())),
        };
        let warning = context.cluster.report(self.manifest.status(), &state).await;
        self.warnings.extend(warning);
        self.warnings.dedup();

        let is_whole = !self.manifest.is_checked_in_shares();
        let repaired = self.damaged.iter().chain(&self.put_back);
        Ok(Created {
            backup: Summary {
                generation: generation.number,
                entries: generation.entries,
                missing_outputs: self.manifest.absent_count(),
                sealed: Some(audited.sealed),
            },
            new_entries,
            new_outputs: self.new_values,
            repaired: repaired.map(ToString::to_string).collect(),
            bytes_verified: self.bytes_verified,
            bytes_read,
            bytes_written,
            verified: is_whole && self.due != DueCheck::Nothing,
            rehearsed: is_whole && self.due == DueCheck::Rehearsal,
            warnings: self.warnings,
        })
    }

    async fn publish(&mut self, superseded: &[u64]) -> anyhow::Result<()> {
        let storage = &self.context.location.storage;
        self.warnings
            .extend(publish(storage, &self.manifest).await?);

        super::tail::remove(storage, superseded).await?;
        let retained = remove_unlisted(storage, &mut self.manifest).await?;
        let Some((file, reason)) = retained.first() else {
            return Ok(());
        };

        let more = match retained.len() - 1 {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        self.report_retained(&format!("{file}{more}"), reason);
        Ok(())
    }

    /// Removes what the published generation has made obsolete outside its own files.
    async fn clean_up(&mut self) -> anyhow::Result<()> {
        let context = self.context;
        #[cfg(feature = "server")]
        keys::remove_before(context.location, self.keys).await?;

        let unreached = reach_others(context.root, context.branch, &self.manifest).await?;
        for (branch, reason) in unreached.failed {
            self.report_retained(&branch, &reason);
        }
        for branch in unreached.contested {
            self.warnings.push(format!(
                "erased contents or expired entries remain in {branch}, because it is in use too: \
                 run `candor backup choose` for the one that continues the ledger"
            ));
        }
        Ok(())
    }

    fn report_retained(&mut self, place: &str, reason: &str) {
        let problem = format!(
            "erased contents or expired entries may remain in {place}: {reason}. Each run tries \
             again (docs/operate/backup.md, Erasure)"
        );
        let will_end = self.context.is_continuous && Storage::is_known_lock(reason);
        if will_end || self.context.options.accept_retained {
            self.warnings.push(problem);
        } else {
            self.failures.push(problem);
        }
    }

    /// Drops the obsolete files of the published manifest that are gone with all their versions.
    async fn forget_removed_files(&mut self) -> anyhow::Result<()> {
        let storage = &self.context.location.storage;
        let mut remaining = Vec::new();
        for name in std::mem::take(&mut self.manifest.obsolete) {
            let is_ours = run_number(&name).or(tail_first(&name)).is_some();
            if is_ours && storage.purge(&name).await?.is_some() {
                remaining.push(name);
            }
        }

        // A file that is listed must stay. One of this run that was repaired has its name again.
        let listed: BTreeSet<_> = self
            .manifest
            .files()
            .map(|file| file.name.clone())
            .collect();
        remaining.append(&mut self.replaced);
        remaining.retain(|name| !listed.contains(name));
        remaining.sort_unstable();
        remaining.dedup();
        self.manifest.obsolete = remaining;
        Ok(())
    }

    /// A checkpoint from the future passes for recent however long the cluster has stalled. Only new
    /// entries then show that it has not.
    fn check_time_ahead(&mut self, sealed: Micros, new_entries: u64) -> anyhow::Result<()> {
        match require_past(sealed) {
            Err(ahead) if new_entries == 0 => bail!(
                "the backup is intact, but nothing was new and the cluster may have stalled: {ahead}"
            ),
            Err(ahead) => self
                .warnings
                .push(format!("the backup's age is unknown: {ahead}")),
            Ok(()) => (),
        }
        Ok(())
    }

    async fn store(&self, folder: &str, contents: Vec<u8>) -> anyhow::Result<File> {
        let location = self.context.location;
        location.store(folder, self.manifest.number, contents).await
    }

    fn is_damaged(&self, file: &File) -> bool {
        self.damaged.iter().any(|damaged| damaged.name == file.name)
    }

    /// Writes the manifest from which the next run resumes if this one is interrupted.
    async fn save(&mut self) -> anyhow::Result<()> {
        let storage = &self.context.location.storage;
        storage.write(UNFINISHED, self.manifest.encode()?).await?;
        self.last_save = Instant::now();
        Ok(())
    }

    /// Returns whether another run has published a manifest since this one started.
    async fn is_overtaken(&self) -> bool {
        let published = ManifestState::find(&self.context.location.storage).await;
        published.is_ok_and(|published| published.number >= self.manifest.number)
    }

    /// The next run must not resume from data that may have made the audit fail.
    async fn discard_progress(mut self) -> anyhow::Result<()> {
        self.manifest = Manifest::default();
        self.save().await
    }
}
