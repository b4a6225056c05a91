//! Finds out whether two directories or clusters continue one ledger, and stores their owner's choice.
//!
//! Site A fails, and its ledger is restored at B. With the first change that a user makes there, B's
//! branch becomes the *successor* of A's. If A boots again, it finds that successor, and leaves a note
//! by which B learns of it. A directory then stops, and a cluster raises an alarm. The owner chooses
//! one, which ends the other for good.
//!
//! ```text
//! returned/NAME   the writer of the branch NAME has found a successor
//! choice          the branches that the owner has decided against, as a JSON list
//! ```

use std::collections::BTreeSet;

use candor_client::Source;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::internal::recovery::is_by_recovery;
use candor_macros::compiled_once;

use super::writer::OwnBranch;
use super::{Branch, Branches, MAIN, last_restore, names};
use crate::backup::encoding::ValueName;
use crate::backup::history::History;
use crate::backup::location::Location;

const CHOICE: &str = "choice";
const RETURNED: &str = "returned";

/// Another directory or cluster that continues the same ledger, by the description of its branch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rival {
    /// The owner has chosen another one.
    Chosen,
    /// A later restore is in use.
    Successor(String),
    /// One that this one has replaced is running again.
    Predecessor(String),
}

/// A writer's own branch in a backup.
pub struct Standing {
    root: Location,
    own: String,
}

impl Rival {
    /// Says which other cluster continues the same ledger, and what to do.
    pub fn describe_for_cluster(&self) -> String {
        const CHOOSE: &str = "Stop the wrong one, and run `candor backup choose LOCATION` with the \
                              configuration of the right one";
        match self {
            Self::Chosen => "another cluster was chosen to continue the ledger: stop this one for \
                             good, or reverse that with `candor backup choose LOCATION`"
                .to_owned(),
            Self::Successor(branch) => format!(
                "the ledger was restored elsewhere, and has been changed there, in {branch}. {CHOOSE}"
            ),
            Self::Predecessor(branch) => {
                format!("the cluster that this one has replaced is back, with {branch}. {CHOOSE}")
            }
        }
    }
}

impl Standing {
    pub(in crate::backup) fn of(root: &Location, own: &str) -> anyhow::Result<Self> {
        Ok(Self {
            root: root.branch(None, false)?,
            own: own.to_owned(),
        })
    }

    /// Finds the branch of a directory or a cluster.
    #[compiled_once]
    pub async fn find(root: Location, cluster: &Source) -> anyhow::Result<Self> {
        let own = OwnBranch::find(&root, cluster).await?.name;
        Ok(Self { root, own })
    }

    /// Returns the rival, if there is one.
    #[compiled_once]
    pub async fn rival(&self) -> anyhow::Result<Option<Rival>> {
        let branches = Branches::read(&self.root).await?;
        if branches.rejected.contains(&self.own) {
            return Ok(Some(Rival::Chosen));
        }
        let Ok(own) = branches.named(&self.own) else {
            return Ok(None);
        };

        let rivals = branches.rivals_of(&self.root, own).await?;
        Ok(rivals.last().map(|other| {
            if other.began() > own.began() {
                Rival::Successor(other.describe())
            } else {
                Rival::Predecessor(other.describe())
            }
        }))
    }

    /// Like [`Self::rival`], for a server that asks often: without a later branch or a note, it reads
    /// no manifest. It leaves a note for a successor.
    #[compiled_once]
    pub async fn poll(&self) -> anyhow::Result<Option<Rival>> {
        let names = names(&self.root).await?.unwrap_or_default();
        if names.is_empty() {
            return Ok(None);
        }

        let rejected = read_rejected(&self.root).await?;
        let returned = read_returned(&self.root).await?;
        let is_later = |name: &&String| self.own == MAIN || **name > self.own;
        let mut candidates = names.iter().filter(is_later).chain(&returned);
        if !rejected.contains(&self.own) && candidates.all(|name| rejected.contains(name)) {
            return Ok(None);
        }

        let rival = self.rival().await?;
        if matches!(rival, Some(Rival::Successor(_))) && !returned.contains(&self.own) {
            // The directory stops all the same if the backup is read-only.
            let note = format!("{RETURNED}/{}", self.own);
            drop(self.root.storage.write(&note, "\n".into()).await);
        }
        Ok(rival)
    }

    /// Decides for this branch, and against all other branches. Returns those that were rivals.
    #[compiled_once]
    pub async fn choose(&self) -> anyhow::Result<Vec<String>> {
        let mut branches = Branches::read(&self.root).await?;
        let was_rejected = branches.rejected.remove(&self.own);
        let rivals = match branches.named(&self.own) {
            Ok(_) if was_rejected => branches.candidates().collect(),
            Ok(own) => branches.rivals_of(&self.root, own).await?,
            Err(_) => Vec::new(),
        };
        let rivals = rivals.into_iter().filter(|other| other.name != self.own);
        let rivals = rivals.map(Branch::describe).collect();

        let all = branches.all().map(|branch| &branch.name);
        let mut rejected: BTreeSet<_> = all.chain(&branches.deleted).collect();
        rejected.remove(&self.own);
        let storage = &self.root.storage;
        storage
            .write(CHOICE, serde_json::to_vec(&rejected)?.into())
            .await?;

        for name in read_returned(&self.root).await? {
            storage.remove(&format!("{RETURNED}/{name}")).await?;
        }
        Ok(rivals)
    }
}

impl Branches {
    /// Returns the branches that the owner has not decided against.
    pub fn candidates(&self) -> impl Iterator<Item = &Branch> {
        self.all()
            .filter(|branch| !self.rejected.contains(&branch.name))
    }

    /// Returns a branch's successors, and its predecessors that are running again, oldest first.
    async fn rivals_of(&self, root: &Location, own: &Branch) -> anyhow::Result<Vec<&Branch>> {
        let returned = read_returned(root).await?;
        let mut rivals = Vec::new();
        for other in self.candidates().filter(|other| other.name != own.name) {
            let is_rival = if other.began() > own.began() {
                other.is_successor().await?
            } else {
                let went_on = other.went_on_beside(own).await?;
                (went_on || returned.contains(&other.name)) && own.is_successor().await?
            };
            if is_rival {
                rivals.push(other);
            }
        }
        Ok(rivals)
    }
}

impl Branch {
    fn describe(&self) -> String {
        format!("the branch `{}` ({})", self.name, self.extent())
    }
}

/// Returns what the rivals of a branch have erased from it since they parted. Its nodes still have
/// that, and must not put it back. An erasure that has not reached it, such as one for practice beside
/// the running ledger, must not keep anything out of the real backup.
pub(in crate::backup) async fn erased_by_rivals(
    root: &Location,
    name: &str,
) -> anyhow::Result<BTreeSet<ValueName>> {
    let mut erased = BTreeSet::new();
    let branches = Branches::read(root).await?;
    let Ok(own) = branches.named(name) else {
        return Ok(erased);
    };

    let restores = branches
        .all()
        .filter_map(|branch| last_restore(&branch.changes));
    let parted = restores.map(|restore| restore.seq.0).min().unwrap_or(0);
    for rival in branches.rivals_of(root, own).await? {
        let reached = own.touched_by(rival).await?;
        let mut history = History::from(&rival.location, &rival.manifest().await?, parted).await?;
        while let Some(line) = history.next().await? {
            if let Ok(entry) = Entry::parse(&line)
                && entry.seq.0 < reached
                && !is_by_recovery(&entry)
                && let Body::Erase(erase) = entry.body
            {
                erased.insert((entry.tenant, erase.digest));
            }
        }
    }
    Ok(erased)
}

/// A damaged file counts as no choice, so the owner is asked again.
pub(super) async fn read_rejected(root: &Location) -> anyhow::Result<BTreeSet<String>> {
    let bytes = root.storage.read(CHOICE).await?.unwrap_or_default();
    Ok(serde_json::from_slice(&bytes).unwrap_or_default())
}

async fn read_returned(root: &Location) -> anyhow::Result<BTreeSet<String>> {
    let files = root.storage.list(RETURNED).await?.unwrap_or_default();
    let names = files.keys().filter_map(|file| file.split_once('/'));
    Ok(names.map(|(_, name)| name.to_owned()).collect())
}
