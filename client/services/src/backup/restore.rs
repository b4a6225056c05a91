//! Restores a backup into a node's data directory.
//!
//! The newest generation is continued with the backup's tail and with other copies, as far as a
//! checkpoint proves them. Of the entries after that, only those that protect data are repeated.
//! What has expired by then is restored as stubs.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::internal::expiry::ExpiredSet;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_node::cluster::continuation::{Continuation, LostValue};
use candor_node::cluster::redo::Redo;
use candor_node::cluster::restore::Restore;
use candor_node::env::real::RealEnv;

use super::audit::{Audit, NotProved, references};
use super::branches::Branches;
use super::checkpoints::{CheckpointReader, ParsedCheckpoint};
use super::damage::{DamagedFile, DamagedManifests, catch_damage};
use super::encoding::{Value, ValueName};
use super::expiry::{Removals, parse_entry};
use super::holds::held_values;
use super::later_entries::{EntrySource, LaterEntries};
use super::location::{EntryReader, Location};
use super::manifest::{Manifest, Tier};
use super::node_copy::NodeCopy;
use super::published::ManifestState;
use super::remains::Remains;
use super::salvage::{describe_salvage, load_values};
use super::state::AuditState;
use super::surviving::Surviving;
use super::verification::{read_values, require_absent, settle_absent};
use super::{Generation, Progress, Summary, tail};
use crate::human::Count;

/// The number of checkpoints that are made durable at once.
const CHECKPOINT_BATCH: usize = 1_024;
/// The same for the entries and values of other copies.
const ENTRY_BATCH: usize = 4_096;
/// The subjects of lost values that a warning names.
const LOST_SUBJECTS_MAX: usize = 20;

/// What [`restore`] restores, and where.
#[derive(Clone, Copy, Debug)]
pub struct RestoreRequest<'a> {
    /// The node's new data directory.
    pub folder: &'a Path,
    /// The generation's number. By default the newest, with all that continues it.
    pub generation: Option<u64>,
    /// The copies that may have later entries: data directories, exports, files of a feed, newer
    /// backups and saved checkpoints.
    pub reapply_from: &'a [String],
}

/// The result of [`restore`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The generation. Its entries count those that continue it.
    pub backup: Summary,
    /// The number of outputs that were restored.
    pub outputs: u64,
    /// The number of later erasures and revocations that the node reapplies when it starts.
    pub entries_to_reapply: usize,
    /// The number of entries that the tail and other copies added to the generation.
    pub continued_entries: u64,
    /// The number of their outputs and contents that no copy had.
    pub lost_values: usize,
    /// The number of later entries that are known, and cannot be proved.
    pub lost_entries: u64,
    /// The losses that the operator must know of before starting the node.
    pub warnings: Vec<String>,
}

/// Restores a backup into a node's new data directory. An older generation comes with the erasures
/// and revocations of the later ones.
///
/// Data is audited as it is written, and the directory becomes valid only when the audit completes.
/// Unless a generation is named, damage costs only what no other copy has, and is listed in the
/// warnings.
#[compiled_once(not_send)]
pub async fn restore(
    location: &Location,
    policy: &Policy,
    request: RestoreRequest<'_>,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    Box::pin(restore_branch(location, policy, request, false, progress)).await
}

/// Like [`restore`], for practice. The ledger will say so, and cannot be backed up to `location`.
#[compiled_once(not_send)]
pub async fn restore_as_drill(
    location: &Location,
    policy: &Policy,
    request: RestoreRequest<'_>,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    Box::pin(restore_branch(location, policy, request, true, progress)).await
}

/// Restores a ledger's directory from all that a branch of its backup and its own stopped `node`
/// prove together. Damage costs only what no other copy has, and is listed in the warnings.
#[compiled_once(not_send)]
pub async fn restore_remains(
    branch: Option<&Location>,
    node: Option<&Path>,
    policy: &Policy,
    folder: &Path,
    is_drill: bool,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    let request = RestoreRequest {
        folder,
        generation: None,
        reapply_from: &[],
    };
    if let (Some(branch), None) = (branch, node) {
        return Box::pin(restore_or_mend(branch, policy, request, is_drill, progress)).await;
    }

    let nothing = tempfile::tempdir()?;
    let empty = Location::open(&nothing.path().to_string_lossy(), None, false)?;
    let location = branch.unwrap_or(&empty);
    let plan = Plan::from_remains(location, node, policy, request, is_drill).await?;
    Box::pin(run(plan, policy, progress)).await
}

/// Restores a branch on trial, and fails at damage that a real restore would get past.
pub(super) async fn rehearse(
    branch: &Location,
    policy: &Policy,
    request: RestoreRequest<'_>,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    let plan = Plan::new(branch, request, true).await?;
    Box::pin(run(plan, policy, progress)).await
}

/// Restores a branch the fast way, or else pieces it together, with the copies of the request.
async fn restore_or_mend(
    branch: &Location,
    policy: &Policy,
    request: RestoreRequest<'_>,
    is_drill: bool,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    // Whoever names a generation wants exactly that.
    let may_mend = request.generation.is_none();
    let has_copies = !request.reapply_from.is_empty();
    let fast = async {
        if may_mend && has_corrupt_segment(branch).await? {
            return Ok(None);
        }
        let plan = Plan::new(branch, request, is_drill).await?;
        run(plan, policy, progress).await.map(Some)
    };
    match Box::pin(fast).await {
        Ok(Some(restored)) => return Ok(restored),
        Ok(None) => {}
        Err(error) if may_mend && error.is::<DamagedFile>() => {}
        Err(error) if may_mend && has_copies && error.is::<DamagedManifests>() => {}
        Err(error) => return Err(error),
    }

    let plan = Plan::from_remains(branch, None, policy, request, is_drill).await?;
    Box::pin(run(plan, policy, progress)).await
}

async fn has_corrupt_segment(branch: &Location) -> anyhow::Result<bool> {
    let size = ManifestState::find(&branch.storage)
        .await?
        .require(&branch.storage)?
        .size;
    for first in tail::after(&branch.storage, size).await?.firsts {
        if catch_damage(tail::load_after(branch, first, size).await)?.is_err() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn restore_branch(
    location: &Location,
    policy: &Policy,
    request: RestoreRequest<'_>,
    is_drill: bool,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    let branches;
    let branch = if location.is_branch {
        location
    } else {
        branches = Branches::read(location).await?;
        &branches.for_restore(policy, None, &[]).await?.0.location
    };

    Box::pin(restore_or_mend(branch, policy, request, is_drill, progress)).await
}

async fn run(
    mut plan: Plan<'_>,
    policy: &Policy,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    let Plan {
        location, request, ..
    } = plan;
    let mut sources = Vec::new();
    for name in request.reapply_from {
        sources.push(EntrySource::open(name, location).await?);
    }

    let name = request.folder.display();
    let context = || format!("`{name}`");
    let env = RealEnv::open(request.folder).with_context(context)?;
    let node = Restore::begin(env).with_context(context)?;

    let audit = Audit::new(policy, location, &plan.manifest, progress)?;
    let mut written = Box::pin(plan.write(node, audit, &sources)).await;

    // Stubs that the nodes made after the backup's last run are no evidence of tampering.
    if let Err(error) = &written
        && let Some(not_proved) = error.downcast_ref::<NotProved>()
        && not_proved.involves_expiry
        && let Some(file) = find_rewritten(location, &plan.manifest).await?
    {
        written = Err(anyhow!(
            "{file} has changed since the backup's last run, as it does when entries expire, and \
             cannot be verified without the entries up to their removal: pass a copy that has \
             those to `--reapply-from`, or an earlier copy of the archive to `--archive`"
        ));
    }
    written.with_context(|| {
        format!("the restore into `{name}` is incomplete; the next attempt starts over")
    })
}

/// Describes an archived file that the nodes have rewritten, if there is one.
async fn find_rewritten(
    location: &Location,
    manifest: &Manifest,
) -> anyhow::Result<Option<String>> {
    for stored in &manifest.entries {
        let file = &stored.file;
        if location.load_rewritten(file).await?.is_some()
            && catch_damage(location.load(file).await)?.is_err()
        {
            return Ok(Some(location.storage_for(file)?.describe(&file.name)));
        }
    }
    Ok(None)
}

struct Plan<'a> {
    location: &'a Location,
    request: RestoreRequest<'a>,
    is_drill: bool,
    manifest: Manifest,
    generation: Generation,
    /// The end of the newest generation whose entries can be read. The audit goes on to there,
    /// because today's policy may accept only later checkpoints.
    audited_size: u64,
    lacks_checkpoints: bool,
    /// If set, the generation is empty, and all entries come from these.
    remains: Option<Remains<'a>>,
    warnings: Vec<String>,
}

impl<'a> Plan<'a> {
    async fn new(
        location: &'a Location,
        request: RestoreRequest<'a>,
        is_drill: bool,
    ) -> anyhow::Result<Self> {
        let number = request.generation;
        let published = ManifestState::find(&location.storage).await?;
        let warning =
            |damage: &DamagedFile| format!("{damage}, so another copy or version of it is used");
        let warnings = published.damaged.iter().map(warning).collect();
        let manifest = published.require(&location.storage)?;

        // Fail before anything is written if a file is in an archive that was not named.
        for entries in &manifest.entries {
            location.storage_for(&entries.file)?;
        }

        let mut generations = manifest.generations.iter();
        let generation =
            generations.rfind(|candidate| number.is_none_or(|number| candidate.number == number));

        let mut plan = Self {
            generation: *generation.context("no such generation: see `candor backup list`")?,
            audited_size: manifest.size,
            lacks_checkpoints: false,
            remains: None,
            location,
            request,
            is_drill,
            manifest,
            warnings,
        };
        plan.avoid_later_damage().await?;
        Ok(plan)
    }

    async fn from_remains(
        location: &'a Location,
        node: Option<&'a Path>,
        policy: &'a Policy,
        request: RestoreRequest<'a>,
        is_drill: bool,
    ) -> anyhow::Result<Self> {
        let published = ManifestState::find(&location.storage).await?;
        let warnings = published.damaged.iter().map(ToString::to_string).collect();
        let manifest = published.manifest.unwrap_or_default();
        let mut generation = Generation::after(&[], 0, Micros(0));
        generation.number = manifest
            .generations
            .last()
            .map_or(0, |newest| newest.number);

        Ok(Self {
            location,
            request,
            is_drill,
            manifest: Manifest {
                sealed: manifest.sealed,
                values: manifest.values.clone(),
                ..Manifest::default()
            },
            generation,
            audited_size: 0,
            lacks_checkpoints: true,
            remains: Some(Remains {
                location,
                manifest,
                node,
                policy,
            }),
            warnings,
        })
    }

    /// A damaged file of a later generation must not keep an earlier one from being restored.
    async fn avoid_later_damage(&mut self) -> anyhow::Result<()> {
        let size = self.generation.entries;
        for stored in self.manifest.entries.clone() {
            if (size..self.audited_size).contains(&stored.entries.start)
                && let Err(damage) = catch_damage(self.location.load(&stored.file).await)?
                && self.location.load_rewritten(&stored.file).await?.is_none()
            {
                self.end_audit_by(stored.entries.start, &damage);
            }
        }

        for stored in std::mem::take(&mut self.manifest.checkpoints) {
            if stored.last > size
                && let Err(damage) = catch_damage(self.location.load(&stored.file).await)?
            {
                if matches!(stored.tier, Tier::Change | Tier::End) {
                    self.end_audit_by(stored.last - 1, &damage);
                } else {
                    self.warnings.push(format!("{damage}, and is not used"));
                }
                self.lacks_checkpoints = true;
            } else {
                self.manifest.checkpoints.push(stored);
            }
        }

        let manifest = &self.manifest;
        self.audited_size = manifest
            .generations
            .iter()
            .map(|generation| generation.entries)
            .filter(|end| *end <= self.audited_size && manifest.end_at(*end).is_some())
            .fold(size, u64::max);
        Ok(())
    }

    /// Limits the audit to `size` entries because of a damaged file, and warns of it.
    fn end_audit_by(&mut self, size: u64, damage: &DamagedFile) {
        self.audited_size = self.audited_size.min(size);
        self.lacks_checkpoints = true;
        self.warnings.push(format!(
            "{damage}, so later entries may be unknown: revoked results and revoked tokens can \
             come back"
        ));
    }

    async fn write(
        &mut self,
        mut node: Restore<RealEnv>,
        mut audit: Audit<'_>,
        sources: &[EntrySource],
    ) -> anyhow::Result<Restored> {
        let location = self.location;
        let size = self.generation.entries;
        let (mut later, nodes) = self.read_later_entries(sources).await?;
        self.apply_removals(&mut later).await?;
        let redo = later.redo();
        let surviving = &later.surviving;
        let expired = &surviving.expired;

        self.write_entries(&mut node, &mut audit, expired).await?;
        if surviving.size() > size {
            audit.list_erasures(u64::MAX);
            continue_ledger(&mut node, &mut audit, surviving).await?;
        }

        // What a later generation erased is gone from the files, whatever a hold says.
        let audited = audit.finish().await?;
        let mut expected = audited.values;
        let mut erased = erased_by(&redo)?;
        erased.retain(|name| !audited.erased.contains(name));
        let manifest = &self.manifest;
        let on_hold =
            held_values(self.entries(0..size, expired), surviving, &redo, &erased).await?;
        for name in erased
            .difference(&on_hold)
            .chain(later.unrepeated_erasures())
        {
            expected.erase(name)?;
        }

        let write = |values: &[Value]| write_values(&mut node, values);
        let (mut outputs, mut corrupt) =
            read_values(&mut expected, location, manifest, size, expired, write).await?;
        let awaited = expected.awaited();
        let mut lost = Vec::new();
        let is_generation_damaged = !corrupt.is_empty();
        if surviving.size() > size {
            let later_values = self.write_later_values(&mut node, &mut expected, sources);
            corrupt.extend(later_values.await?);
            lost = write_node_values(&mut node, &mut expected, surviving.lines()?, &nodes)?;
            outputs += awaited - expected.awaited() - u64::try_from(lost.len())?;
        }

        let missing_outputs = match expected.awaited() {
            _ if is_generation_damaged => {
                let absent = settle_absent(&mut expected, location, manifest).await?;
                let damaged = self.find_damaged_values(&mut node, &mut expected, expired, &nodes);
                lost.extend(damaged.await?);
                absent
            }
            // The entries that cannot be read may have erased them.
            count if count == 0 || self.audited_size < manifest.size => count,
            _ => require_absent(&mut expected, location, manifest).await?,
        };

        let sealed = self.write_checkpoints(&mut node, surviving).await?;
        let continuation = Continuation {
            size: surviving.size(),
            lost,
            is_drill: self.is_drill,
        };
        let later_size = redo.later_size.unwrap_or(0);
        self.warnings.extend(corrupt.iter().map(describe_salvage));
        self.warn_of_losses(&redo, &continuation, sealed, later.unseen(), on_hold.len());

        // Its files are in the node's directory.
        drop(later);
        node.redo(&redo)?;
        node.continuation(&continuation)?;
        node.finish()?;

        Ok(Restored {
            backup: Summary {
                generation: self.generation.number,
                entries: continuation.size,
                missing_outputs,
                sealed: Some(sealed),
            },
            outputs,
            entries_to_reapply: redo.entries.len(),
            continued_entries: continuation.size - size,
            lost_values: continuation.lost.len(),
            lost_entries: later_size.saturating_sub(continuation.size),
            warnings: std::mem::take(&mut self.warnings),
        })
    }

    /// Returns what follows the generation, and the stores of the nodes among its sources.
    async fn read_later_entries(
        &mut self,
        sources: &[EntrySource],
    ) -> anyhow::Result<(LaterEntries, Vec<NodeCopy>)> {
        if let Some(remains) = &self.remains {
            let (later, nodes, warnings) = remains.collect(sources, self.request.folder).await?;
            self.warnings.extend(warnings);
            return Ok((later, nodes));
        }

        let mut later = self.read_later_generations().await?;
        let nodes = self.read_sources(&mut later, sources).await?;
        Ok((later, nodes))
    }

    /// Notes where the generation ends, and reads the entries of later ones.
    async fn read_later_generations(&self) -> anyhow::Result<LaterEntries> {
        let size = self.generation.entries;
        let unknown = ExpiredSet::default();
        let read = async |seq: u64| {
            let lines = self.entries(seq..seq + 1, &unknown).next().await?;
            anyhow::Ok(lines.unwrap_or_default().concat())
        };
        let genesis = read(0).await?;
        let head = ChainHash::of(&read(size.saturating_sub(1)).await?);

        let mut later = LaterEntries::after(genesis, head, size, self.request.folder)?;
        let mut first = size;
        let mut reader = self.entries(size..self.audited_size, &unknown);
        while let Some(lines) = reader.next().await? {
            later.push_audited(first, &lines)?;
            first += u64::try_from(lines.len())?;
        }
        Ok(later)
    }

    /// Finds the entries that have expired by the end of the surviving ones. The generation and any
    /// other copy may still have their lines.
    async fn apply_removals(&mut self, later: &mut LaterEntries) -> anyhow::Result<()> {
        if later.has_lost_removal() {
            self.warnings.push(
                "an expiry is among the entries that are not restored: the cases that it removed \
                 can come back, until they expire again"
                    .to_owned(),
            );
        }
        if !later.has_surviving_removal() {
            return Ok(());
        }

        let mut removals = Removals::default();
        let unknown = ExpiredSet::default();
        let mut reader = self.entries(0..self.generation.entries, &unknown);
        while let Some(lines) = reader.next().await? {
            lines.iter().try_for_each(|line| removals.push(line))?;
        }

        for line in later.surviving.lines()? {
            removals.push(&line?)?;
        }
        later.surviving.expired = removals.expired;
        Ok(())
    }

    /// Audits and writes the generation's entries, and then audits those of later generations.
    async fn write_entries(
        &self,
        node: &mut Restore<RealEnv>,
        audit: &mut Audit<'_>,
        expired: &ExpiredSet,
    ) -> anyhow::Result<()> {
        let size = self.generation.entries;
        if self.lacks_checkpoints {
            audit.end_at(self.audited_size);
        }
        audit.expect_values(size);
        audit.list_erasures(size);

        let mut reader = self.entries(0..size, expired);
        while let Some(lines) = reader.next().await? {
            for line in &lines {
                audit.push_entry(line).await?;
            }
            node.entries(&lines.iter().map(|line| &**line).collect::<Vec<_>>())?;
        }

        // A ledger that has stubs and ends before their removal is invalid.
        ensure!(
            size == self.manifest.size || !audit.has_unaccounted_stub(),
            "generation {} cannot be restored, because some of its entries have expired since",
            self.generation.number
        );

        let mut reader = self.entries(size..self.audited_size, expired);
        while let Some(lines) = reader.next().await? {
            for line in &lines {
                audit.push_entry(line).await?;
            }
        }
        Ok(())
    }

    fn entries<'r>(&'r self, range: Range<u64>, expired: &'r ExpiredSet) -> EntryReader<'r> {
        EntryReader::new(self.location, &self.manifest.entries, range).expiring(expired)
    }

    /// Reads the tail and the sources, and settles how far they continue the generation. Returns the
    /// stores of those that are nodes.
    async fn read_sources(
        &mut self,
        later: &mut LaterEntries,
        sources: &[EntrySource],
    ) -> anyhow::Result<Vec<NodeCopy>> {
        let warnings = loop {
            let before = later.surviving.size();
            let warnings = later.read_tail(self.location, self.manifest.size).await?;
            for source in sources {
                later.read(source).await?;
            }

            // One source may have filled the gap before another.
            if sources.is_empty() || later.surviving.size() == before || !later.has_gap() {
                break warnings;
            }
        };
        self.warnings.extend(warnings);

        let mut nodes = Vec::new();
        if self.request.generation.is_some() {
            later.surviving.discard();
            return Ok(nodes);
        }

        for source in sources {
            match source.node() {
                Ok(node) => nodes.extend(node),
                Err(error) => self.warnings.push(source.describe_unused(&error)),
            }
        }
        for node in &nodes {
            for checkpoint in node.checkpoints(self.generation.entries) {
                later.surviving.offer_checkpoint(&checkpoint)?;
            }
        }
        later.surviving.end_at_checkpoint()?;
        Ok(nodes)
    }

    /// Takes the generation's values that are still awaited from other nodes, and returns the rest.
    async fn find_damaged_values(
        &self,
        node: &mut Restore<RealEnv>,
        expected: &mut AuditState,
        expired: &ExpiredSet,
        nodes: &[NodeCopy],
    ) -> anyhow::Result<Vec<LostValue>> {
        let mut lost = Vec::new();
        let mut reader = self.entries(0..self.generation.entries, expired);
        while expected.awaited() > 0
            && let Some(lines) = reader.next().await?
        {
            lost.extend(write_node_values(
                node,
                expected,
                lines.iter().map(Ok),
                nodes,
            )?);
        }
        Ok(lost)
    }

    /// Writes the awaited values that the tail or a newer backup has. Returns the damaged files.
    async fn write_later_values(
        &self,
        node: &mut Restore<RealEnv>,
        expected: &mut AuditState,
        sources: &[EntrySource],
    ) -> anyhow::Result<Vec<DamagedFile>> {
        let mut damaged = Vec::new();
        let mut write_awaited = |values: Vec<Value>| {
            let mut awaited = Vec::new();
            for value in values {
                if expected.settle(&value.name)? == Some(true) {
                    awaited.push(value);
                }
            }
            write_values(node, &awaited)
        };

        let size = self.generation.entries;
        let newer = sources.iter().filter_map(EntrySource::backup);
        let newer = newer.map(|(location, manifest)| (location, manifest));
        for (location, manifest) in [(self.location, &self.manifest)].into_iter().chain(newer) {
            for stored in manifest
                .values
                .iter()
                .filter(|stored| stored.entries.end > size)
            {
                let (values, damage) =
                    match catch_damage(load_values(location, &stored.file).await)? {
                        Ok(loaded) => loaded,
                        Err(missing) if self.remains.is_some() => (Vec::new(), Some(missing)),
                        Err(missing) => return Err(missing.into()),
                    };
                write_awaited(values)?;
                damaged.extend(damage);
            }
            let mended = self.remains.as_ref().map(|remains| remains.manifest.size);
            let published = manifest.size.max(mended.unwrap_or(0));
            for first in tail::after(&location.storage, manifest.size).await?.firsts {
                if let Some((segment, _)) = tail::salvage(location, first).await? {
                    tail::forget_if_superseded(location, &segment, published);
                    write_awaited(segment.values)?;
                }
            }
        }
        Ok(damaged)
    }

    /// Writes the checkpoints, and returns the time of the last.
    async fn write_checkpoints(
        &self,
        node: &mut Restore<RealEnv>,
        surviving: &Surviving,
    ) -> anyhow::Result<Micros> {
        let mut batch = Vec::new();
        let mut last_size = 0;
        let mut last_sealed = Micros(0);
        let mut write = |checkpoint: ParsedCheckpoint| {
            last_size = checkpoint.size;
            last_sealed = checkpoint.sealed;
            batch.push(checkpoint.note.to_vec());
            if batch.len() == CHECKPOINT_BATCH {
                node.checkpoints(&std::mem::take(&mut batch))?;
            }
            anyhow::Ok(())
        };

        let mut reader = CheckpointReader::after(self.location, &self.manifest, 0);
        while let Some(checkpoint) = reader.next_upto(self.generation.entries).await? {
            write(checkpoint)?;
        }
        for size in surviving.checkpoint_sizes() {
            surviving.checkpoint(size)?.map(&mut write).transpose()?;
        }

        node.checkpoints(&batch)?;
        ensure!(
            last_size == surviving.size(),
            "the generation's checkpoint is missing"
        );
        Ok(last_sealed)
    }

    /// Adds the warnings that the operator must see before starting the node.
    fn warn_of_losses(
        &mut self,
        redo: &Redo,
        continuation: &Continuation,
        sealed: Micros,
        unseen: u64,
        held: usize,
    ) {
        const ROLLBACK: &str = "auditors that hold a later checkpoint will see a rollback";
        const UNDONE: &str = "erased contents, revoked results and revoked tokens can come back";

        let from_versions = self.location.take_read_from_versions();
        if let Some(damage) = from_versions.first() {
            self.warnings.push(format!(
                "{} files were read from their old versions, because for example {damage}",
                from_versions.len()
            ));
        }

        let later_size = redo.later_size.unwrap_or(0);
        self.warnings
            .push(match later_size.saturating_sub(continuation.size) {
                0 => format!(
                    "the ledger is restored as of {sealed}; if it had later entries, {UNDONE}, and \
                 {ROLLBACK}: pass every copy that survived to `--reapply-from`"
                ),
                lost => format!(
                    "at least {} entries after {sealed} are lost: {ROLLBACK}",
                    Count(lost)
                ),
            });
        if unseen > 0 {
            self.warnings.push(format!(
                "no source contains {} of the later entries: {UNDONE}",
                Count(unseen)
            ));
        }

        if let count @ 1.. = continuation.lost.len() {
            let subjects: BTreeSet<_> = continuation
                .lost
                .iter()
                .map(|value| &*value.subject)
                .collect();
            let mut named: Vec<_> = subjects.iter().copied().take(LOST_SUBJECTS_MAX).collect();
            if named.len() < subjects.len() {
                named.push("and others");
            }
            self.warnings.push(format!(
                "contents and outputs that no copy has, and that the node will record as lost: {count}, of {}", named.join(", ")
            ));
        }
        if held > 0 {
            self.warnings.push(format!(
                "values that were erased later, but are restored because of a legal hold: {held}"
            ));
        }
    }
}

/// Audits and writes the entries that follow the generation.
async fn continue_ledger(
    node: &mut Restore<RealEnv>,
    audit: &mut Audit<'_>,
    surviving: &Surviving,
) -> anyhow::Result<()> {
    audit.end_at(surviving.size());
    audit.expect_values(surviving.size());

    let mut batch = Vec::new();
    for line in surviving.lines()? {
        let line = line?;
        audit.push_entry(&line).await?;
        if let Some(checkpoint) = surviving.checkpoint(audit.size())? {
            audit.push_checkpoint(&checkpoint);
        }

        batch.push(line);
        if batch.len() == ENTRY_BATCH || audit.size() == surviving.size() {
            node.entries(&batch.iter().map(|line| &**line).collect::<Vec<_>>())?;
            batch.clear();
        }
    }
    Ok(())
}

fn write_values(node: &mut Restore<RealEnv>, values: &[Value]) -> anyhow::Result<()> {
    for value in values {
        node.value(&value.name.0, &value.bytes)?;
    }
    Ok(node.save()?)
}

/// Takes the values that these entries still await from other nodes. Returns the rest.
fn write_node_values(
    node: &mut Restore<RealEnv>,
    expected: &mut AuditState,
    lines: impl Iterator<Item = std::io::Result<impl AsRef<[u8]>>>,
    nodes: &[NodeCopy],
) -> anyhow::Result<Vec<LostValue>> {
    let mut lost = Vec::new();
    for (count, line) in (1..).zip(lines) {
        let Some(entry) = parse_entry(line?.as_ref())? else {
            continue;
        };
        for reference in references(&entry) {
            if expected.settle(&reference.name)? != Some(true) {
                continue;
            }

            match nodes.iter().find_map(|other| other.value(&reference.name)) {
                Some(value) => node.value(&entry.tenant, &value)?,
                None => lost.push(LostValue {
                    tenant: entry.tenant.clone(),
                    subject: entry.subject.to_string(),
                    digest: reference.name.1,
                }),
            }
        }
        if count % ENTRY_BATCH == 0 {
            node.save()?;
        }
    }
    Ok(lost)
}

fn erased_by(redo: &Redo) -> anyhow::Result<BTreeSet<ValueName>> {
    let mut erased = BTreeSet::new();
    for line in &redo.entries {
        let entry = Entry::parse(line.as_bytes())?;
        if let Body::Erase(erase) = entry.body {
            erased.insert((entry.tenant, erase.digest));
        }
    }
    Ok(erased)
}
