//! Branches: each restore begins a history of its own, which never writes to its parent's files.
//!
//! ```text
//! manifest, entries/, ...   the first branch, `main`
//! branch-NAME/              a later one, which is a complete backup too
//! branches/NAME             the receipts of its changes of members and keys, as a JSON list
//! branches-restored/NAME    its first change makes it the successor of the earlier branches
//! ```
//!
//! NAME comes from the entry of the ledger's newest restore, so a writer finds its branch by itself.
//! Nothing here is trusted: it only selects the branch that is then audited.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::Context as _;
use candor_ledger::digest::sha3_256;
use candor_ledger::escape::escaped;
use candor_ledger::internal::recovery::Recovery;
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;

use super::branch_list::{
    LIST, ends_of, folder, last_restore, later_branches, names, read_changes,
};
use super::checkpoints::ParsedCheckpoint;
use super::directory::Writer;
use super::history::History;
use super::location::Location;
use super::manifest::Manifest;
use super::published::ManifestState;
use crate::human::Count;

mod choice;
pub(super) mod erasure;
pub(super) mod rivals;
pub(super) mod writer;

const MAIN: &str = "main";
const RESTORED: &str = "branches-restored";

/// The branches of a backup, oldest first.
pub struct Branches {
    main: Branch,
    later: Vec<Branch>,
    /// The listed branches whose directories are gone.
    deleted: Vec<String>,
    /// The branches that the owner has decided against.
    rejected: BTreeSet<String>,
}

/// One history of a ledger.
pub struct Branch {
    /// `main`, or the time of its restore with a few hexadecimal digits.
    pub name: String,
    /// Its files.
    pub location: Location,
    changes: Vec<Receipt>,
    /// Its last checkpoint, if it has a generation.
    end: Option<ParsedCheckpoint>,
    /// Why it cannot be read.
    problem: Option<String>,
    /// Whether its first change makes it a successor. That of release 0.4.0 does not, nor a cluster's
    /// of 0.5.0.
    may_succeed: bool,
}

impl Branches {
    /// Reads the list. A branch that is damaged keeps no other from being used.
    #[compiled_once]
    pub async fn read(root: &Location) -> anyhow::Result<Self> {
        let (found, deleted) = later_branches(root).await?;
        let mut later: Vec<_> = found
            .into_iter()
            .map(|(name, location)| Branch::new(name, location))
            .collect();

        let mut main = Branch::new(MAIN.to_owned(), root.branch(None, false)?);
        let mut rejected = BTreeSet::new();
        if !later.is_empty() || !deleted.is_empty() {
            rejected = rivals::read_rejected(root).await?;
            for branch in later.iter_mut().chain([&mut main]) {
                branch.problem = branch
                    .load(root)
                    .await
                    .err()
                    .map(|error| format!("{error:#}"));
            }
        }
        later.sort_by_key(Branch::began);
        Ok(Self {
            main,
            later,
            deleted,
            rejected,
        })
    }

    /// Returns all branches, oldest first.
    pub fn all(&self) -> impl Iterator<Item = &Branch> {
        std::iter::once(&self.main).chain(&self.later)
    }

    /// Returns the branch with this name.
    pub fn named(&self, name: &str) -> anyhow::Result<&Branch> {
        self.all()
            .find(|branch| branch.name == name)
            .with_context(|| format!("the backup has no branch `{name}`: see `candor backup list`"))
    }

    /// Lists the branches, and marks one. Returns `None` if there is only that one.
    pub fn describe(&self, used: &Branch) -> Option<String> {
        if self.later.is_empty() {
            return None;
        }

        let line = |branch: &Branch| {
            let mark = if branch.name == used.name { '*' } else { ' ' };
            let is_ended = self.rejected.contains(&branch.name);
            let remark = if is_ended { " (ended by a choice)" } else { "" };
            format!("{mark} {branch}{remark}")
        };
        let lines: Vec<_> = self.all().map(line).collect();
        Some(format!(
            "branches (`--branch NAME` takes another than *):\n{}",
            lines.join("\n")
        ))
    }
}

impl Branch {
    fn new(name: String, location: Location) -> Self {
        Self {
            name,
            location,
            changes: Vec::new(),
            end: None,
            problem: None,
            may_succeed: false,
        }
    }

    async fn load(&mut self, root: &Location) -> anyhow::Result<()> {
        if self.name != MAIN {
            self.changes = read_changes(root, &self.name).await?;

            // Release 0.5.0 noted it only in the file that identifies a directory.
            let writer = Writer::of(&self.location).await?;
            let marker = root
                .storage
                .len(&format!("{RESTORED}/{}", self.name))
                .await?;
            self.may_succeed = marker.is_some() || writer.is_some_and(|writer| writer.is_restored);
        }
        self.end = ends_of(&self.location, &self.manifest().await?)
            .await?
            .pop();
        Ok(())
    }

    fn extent(&self) -> String {
        match (&self.problem, &self.end) {
            (Some(problem), _) => format!("cannot be read: {}", escaped(problem)),
            (None, Some(end)) => format!(
                "{} entries, until {:.19} UTC",
                Count(end.size),
                end.sealed.to_string().replace('T', " ")
            ),
            (None, None) => "empty".to_owned(),
        }
    }

    /// Returns an empty manifest if no run has completed.
    async fn manifest(&self) -> anyhow::Result<Manifest> {
        let published = ManifestState::find(&self.location.storage).await?;
        if published.manifest.is_none() {
            published.require_intact()?;
        }
        Ok(published.manifest.unwrap_or_default())
    }

    /// Returns the time of its restore. `None`, for `main`, sorts before every time.
    fn began(&self) -> Option<Micros> {
        last_restore(&self.changes).map(|restore| restore.time)
    }

    fn sealed(&self) -> Option<Micros> {
        self.end.as_ref().map(|end| end.sealed)
    }

    /// Returns whether nothing was added to it since the other began, as after a real loss.
    fn ended_before(&self, other: &Self) -> bool {
        self.sealed() <= other.began()
    }

    /// Returns the position of its restore, before which it has the entries of its parent.
    fn parted_at(&self) -> u64 {
        last_restore(&self.changes).map_or(0, |restore| restore.seq.0)
    }

    /// Returns whether it was in use, and went on after the other began.
    async fn went_on_beside(&self, other: &Self) -> anyhow::Result<bool> {
        Ok(!self.ended_before(other) && self.was_used().await?)
    }

    async fn is_successor(&self) -> anyhow::Result<bool> {
        Ok(self.may_succeed && self.was_used().await?)
    }

    /// Returns whether anybody recorded or erased anything since its restore.
    async fn was_used(&self) -> anyhow::Result<bool> {
        let Some(restore) = last_restore(&self.changes) else {
            return Ok(true);
        };
        let history = History::from(&self.location, &self.manifest().await?, restore.seq.0).await?;
        history.has_change().await
    }
}

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:24}  {}", self.name, self.extent())
    }
}

/// Returns the start of the name of a branch that begins at this time. Names sort by it.
fn name_at(time: Micros) -> String {
    format!(
        "{:.17}",
        time.to_string().replace('T', "-").replace(':', "")
    )
}

/// Names the branch of a restore, such as `2027-01-31-142501-9f3ab2`.
fn name_of(restore: &Recovery, changes: &[Receipt]) -> Option<String> {
    let first = changes
        .iter()
        .find(|change| change.proof.index == restore.seq)?;
    let time = name_at(restore.time);
    Some(format!("{time}-{:.6}", hex::encode(sha3_256(&first.entry))))
}

fn encode_changes(changes: &[Receipt]) -> anyhow::Result<Vec<u8>> {
    let texts = changes
        .iter()
        .map(|change| String::from_utf8(change.encode()));
    Ok(serde_json::to_vec(&texts.collect::<Result<Vec<_>, _>>()?)?)
}
