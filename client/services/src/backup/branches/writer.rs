//! Finds the branch that a cluster adds to.

use candor_client::Source;
use candor_client::internal::SourceExt as _;
use candor_ledger::receipt::Receipt;
use candor_macros::compiled_once;

use super::{Branches, LIST, MAIN, RESTORED, encode_changes, folder, last_restore, name_of, names};
use crate::backup::branch_list::ends_of;
use crate::backup::checkpoints::ParsedCheckpoint;
use crate::backup::continuity::{OtherHistory, has_last_entries, have_common_node};
use crate::backup::location::Location;
use crate::backup::published::ManifestState;

/// A cluster's own branch, which may not exist yet.
pub(in crate::backup) struct OwnBranch {
    pub(in crate::backup) name: String,
    changes: Vec<Receipt>,
}

impl OwnBranch {
    /// It writes nothing. Whether the cluster continues the branch is for the caller to check.
    pub(in crate::backup) async fn find(root: &Location, cluster: &Source) -> anyhow::Result<Self> {
        let main = Self {
            name: MAIN.to_owned(),
            changes: Vec::new(),
        };
        // Without lists, no reader would find a further branch.
        let Some(names) = names(root).await? else {
            return Ok(main);
        };
        let manifest = ManifestState::find(&root.storage).await?.manifest;
        if manifest.is_none() && names.is_empty() {
            return Ok(main);
        }

        // A restored ledger has none of the earlier nodes. This spares reading the changes, which may be
        // in an archive that is down.
        let ends = ends_of(root, &manifest.unwrap_or_default()).await?;
        let continued = if has_last_entries(cluster, &ends).await? {
            ends.last()
        } else {
            None
        };
        let newest = ParsedCheckpoint::parse(cluster.existing_note().await?)?;
        if let Some(end) = continued
            && have_common_node(end, &newest)?
        {
            return Ok(main);
        }

        let changes = cluster.changes().await?;
        let Some(restore) = last_restore(&changes) else {
            return Ok(main);
        };
        // The location was new after that restore, or release 0.3.0 went on in it.
        if continued.is_some_and(|end| end.size > restore.seq.0) {
            return Ok(main);
        }

        let location = root.storage.location().to_owned();
        if restore.is_drill {
            return Err(OtherHistory::Drill(location).into());
        }
        let branches = Branches::read(root).await?;
        let known = ends.last().or(branches.last_written().end.as_ref());
        match name_of(&restore, &changes) {
            Some(name) if known.is_none_or(|end| origin(end) == origin(&newest)) => {
                Ok(Self { name, changes })
            }
            _ => Err(OtherHistory::Diverged(location).into()),
        }
    }

    pub(in crate::backup) fn open(
        &self,
        root: &Location,
        create: bool,
    ) -> anyhow::Result<Location> {
        if self.name == MAIN {
            return root.branch(None, false);
        }
        root.branch(Some(&folder(&self.name)), create)
    }

    /// Lists the branch. Each run does, which adds later changes, and renews a bucket's lock.
    pub(in crate::backup) async fn announce(&self, root: &Location) -> anyhow::Result<()> {
        if self.name == MAIN {
            return Ok(());
        }

        // A branch that an earlier release began keeps its rule.
        let file = format!("{LIST}/{}", self.name);
        if root.storage.len(&file).await?.is_none() {
            let marker = format!("{RESTORED}/{}", self.name);
            root.storage.write(&marker, "\n".into()).await?;
        }
        root.storage
            .write(&file, encode_changes(&self.changes)?.into())
            .await
    }
}

fn origin(checkpoint: &ParsedCheckpoint) -> Option<&[u8]> {
    checkpoint.note.split(|byte| *byte == b'\n').next()
}

/// Opens the branch of a cluster's own history.
#[compiled_once]
pub async fn own_branch(root: &Location, cluster: &Source) -> anyhow::Result<Location> {
    OwnBranch::find(root, cluster).await?.open(root, false)
}

/// Returns whether the cluster has the last entry of the backup, or `None` if the backup does not
/// show which that is. No signature is checked.
#[compiled_once]
pub async fn is_continued(location: &Location, cluster: &Source) -> anyhow::Result<Option<bool>> {
    let location = &match own_branch(location, cluster).await {
        Err(error) if error.is::<OtherHistory>() => return Ok(Some(false)),
        branch => branch?,
    };

    let manifest = ManifestState::find(&location.storage).await?.manifest;
    let ends = ends_of(location, &manifest.unwrap_or_default()).await?;
    if ends.is_empty() {
        return Ok(None);
    }
    Ok(Some(has_last_entries(cluster, &ends).await?))
}
