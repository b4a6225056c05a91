//! Restores a generation of a backup into a node's data directory.

use std::path::Path;

use anyhow::{Context as _, ensure};
use candor_ledger::digest::ChainHash;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_node::cluster::redo::Redo;
use candor_node::cluster::restore::Restore;
use candor_node::env::real::RealEnv;

use super::audit::Audit;
use super::checkpoints::CheckpointReader;
use super::damage::{DamagedFile, catch_damage};
use super::encoding::Value;
use super::holds::held_values;
use super::later_entries::{EntrySource, LaterEntries};
use super::location::{EntryReader, Location};
use super::manifest::{Manifest, Tier};
use super::published::ManifestState;
use super::verify::ExpectedValues;
use super::{Generation, Progress, Summary};
use crate::human::Count;

/// The number of checkpoints that are made durable at once.
const CHECKPOINT_BATCH: usize = 1_024;

/// What [`restore`] restores, and where.
#[derive(Clone, Copy, Debug)]
pub struct RestoreRequest<'a> {
    /// The node's new data directory.
    pub folder: &'a Path,
    /// The generation's number; by default, the newest.
    pub generation: Option<u64>,
    /// The data directories, exports or newer backups with the erasures and revocations that were
    /// made after the backup.
    pub reapply_from: &'a [String],
}

/// The result of [`restore`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The generation.
    pub backup: Summary,
    /// The number of outputs that were restored.
    pub outputs: u64,
    /// The number of later erasures and revocations that the node reapplies when it starts.
    pub entries_to_reapply: usize,
    /// The losses that the operator must know of before starting the node.
    pub warnings: Vec<String>,
}

/// Restores a backup into a node's new data directory. An older generation comes with the erasures
/// and revocations of the later ones.
///
/// Data is audited as it is written, and the directory becomes valid only when the audit completes.
pub async fn restore(
    location: &Location,
    policy: &Policy,
    request: RestoreRequest<'_>,
    progress: Progress<'_>,
) -> anyhow::Result<Restored> {
    let plan = Plan::new(location, request.generation).await?;
    let mut sources = Vec::new();
    for name in request.reapply_from {
        sources.push(EntrySource::open(name, location).await?);
    }

    let name = request.folder.display();
    let context = || format!("`{name}`");
    let env = RealEnv::open(request.folder).with_context(context)?;
    let node = Restore::begin(env).with_context(context)?;

    let audit = Audit::new(policy, location, &plan.manifest, progress);
    let written = Box::pin(plan.write(node, audit, &sources)).await;
    written.with_context(|| {
        format!("the restore into `{name}` is incomplete and unusable: delete the directory")
    })
}

struct Plan<'a> {
    location: &'a Location,
    manifest: Manifest,
    generation: Generation,
    /// The end of the newest generation whose entries can be read. The audit goes on to there,
    /// because today's policy may accept only later checkpoints.
    audited_size: u64,
    lacks_checkpoints: bool,
    warnings: Vec<String>,
}

impl<'a> Plan<'a> {
    async fn new(location: &'a Location, number: Option<u64>) -> anyhow::Result<Self> {
        let published = ManifestState::find(&location.storage).await?;
        let warning = |damage: &DamagedFile| format!("{damage}, so the other manifest is used");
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
            location,
            manifest,
            warnings,
        };
        plan.avoid_later_damage().await?;
        Ok(plan)
    }

    /// A damaged file of a later generation must not keep an earlier one from being restored.
    async fn avoid_later_damage(&mut self) -> anyhow::Result<()> {
        let size = self.generation.entries;
        for stored in self.manifest.entries.clone() {
            if (size..self.audited_size).contains(&stored.entries.start)
                && let Err(damage) = catch_damage(self.location.load(&stored.file).await)?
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
        &self,
        mut node: Restore<RealEnv>,
        mut audit: Audit<'_>,
        sources: &[EntrySource],
    ) -> anyhow::Result<Restored> {
        let location = self.location;
        let manifest = &self.manifest;
        let size = self.generation.entries;
        if self.lacks_checkpoints {
            audit.end_early(self.audited_size);
        }

        let (mut expected, mut later) = self.write_entries(&mut node, &mut audit).await?;
        let audited = audit.finish().await?;
        for source in sources {
            later.read(source).await?;
        }

        let redo = later.redo();
        // What a later generation erased is gone from the files, whatever a hold says.
        later.erased.retain(|name| !audited.erased.contains(name));
        let entries = EntryReader::new(location, &manifest.entries, 0..size);
        let on_hold = held_values(entries, &redo, &later.erased).await?;
        expected.erase(later.erased.difference(&on_hold).chain(&audited.erased));

        let write = |values: &[Value]| {
            for value in values {
                node.value(&value.name.0, &value.bytes)?;
            }
            Ok(node.save()?)
        };
        let outputs = expected.read(location, manifest, size, write).await?;

        let missing_outputs = match expected.awaited().count() {
            // The entries that cannot be read may have erased them.
            count if count == 0 || self.audited_size < manifest.size => count.try_into()?,
            _ => expected.require_absent(location, manifest).await?,
        };

        let sealed = self.write_checkpoints(&mut node).await?;
        node.redo(&redo)?;
        node.finish()?;

        let losses = loss_warnings(&redo, later.unseen(), on_hold.len());
        Ok(Restored {
            backup: Summary {
                generation: self.generation.number,
                entries: size,
                missing_outputs,
                sealed: Some(sealed),
            },
            outputs,
            entries_to_reapply: redo.entries.len(),
            warnings: [self.warnings.clone(), losses].concat(),
        })
    }

    /// Audits and writes the generation's entries, and then audits the later ones.
    async fn write_entries(
        &self,
        node: &mut Restore<RealEnv>,
        audit: &mut Audit<'_>,
    ) -> anyhow::Result<(ExpectedValues, LaterEntries)> {
        let files = &self.manifest.entries;
        let size = self.generation.entries;
        let mut expected = ExpectedValues::default();
        let mut genesis = None;
        let mut head = ChainHash::EMPTY;
        let mut reader = EntryReader::new(self.location, files, 0..size);
        while let Some(lines) = reader.next().await? {
            for line in &lines {
                expected.add(audit.push_entry(line).await?);
            }
            if genesis.is_none() {
                genesis = lines.first().map(|line| line.to_vec());
            }
            if let Some(last) = lines.last() {
                head = ChainHash::of(last);
            }
            node.entries(&lines.iter().map(|line| &**line).collect::<Vec<_>>())?;
        }

        let mut later = LaterEntries::after(genesis.unwrap_or_default(), head, size);
        let mut reader = EntryReader::new(self.location, files, size..self.audited_size);
        while let Some(lines) = reader.next().await? {
            let first = audit.size();
            for line in &lines {
                audit.push_entry(line).await?;
            }
            later.push_audited(first, &lines)?;
        }
        Ok((expected, later))
    }

    /// Writes the generation's checkpoints, and returns the time of the last.
    async fn write_checkpoints(&self, node: &mut Restore<RealEnv>) -> anyhow::Result<Micros> {
        let mut reader = CheckpointReader::after(self.location, &self.manifest, 0);
        let size = self.generation.entries;
        let mut batch = Vec::new();
        let mut last_size = 0;
        let mut last_sealed = Micros(0);
        while let Some(checkpoint) = reader.next_upto(size).await? {
            last_size = checkpoint.size;
            last_sealed = checkpoint.sealed;
            batch.push(checkpoint.note.to_vec());
            if batch.len() == CHECKPOINT_BATCH {
                node.checkpoints(&std::mem::take(&mut batch))?;
            }
        }

        node.checkpoints(&batch)?;
        ensure!(last_size == size, "the generation's checkpoint is missing");
        Ok(last_sealed)
    }
}

/// Returns the warnings that the operator must see before starting the node.
fn loss_warnings(redo: &Redo, unseen: u64, held: usize) -> Vec<String> {
    const ROLLBACK: &str = "auditors and clients that hold a later checkpoint will see a rollback";
    const UNDONE: &str = "erased contents, revoked results and revoked tokens can come back";
    let size = Count(redo.backup_size);
    let Some(later_size) = redo.later_size else {
        return vec![
            format!(
                "no `--reapply-from` source was given, so the entries after the first {size} are unknown: \
                 {UNDONE}"
            ),
            format!("if the ledger had more than {size} entries, {ROLLBACK}"),
        ];
    };

    let mut warnings = vec![match later_size.saturating_sub(redo.backup_size) {
        0 => format!(
            "no source is newer than the backup; if the ledger had more entries, {UNDONE}, and \
             {ROLLBACK}"
        ),
        lost => format!("at least {} entries are lost: {ROLLBACK}", Count(lost)),
    }];
    if unseen > 0 {
        let unseen = Count(unseen);
        warnings.push(format!(
            "no source contains {unseen} of the later entries: {UNDONE}"
        ));
    }

    if held > 0 {
        warnings.push(format!(
            "values that were erased later, but are restored because of a legal hold: {held}"
        ));
    }
    warnings
}
