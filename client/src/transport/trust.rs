//! Whom a client believes while members of the log come and go.
//!
//! The policy comes from the user and is never changed. When a quorum of it does not sign any more, a
//! node is asked for the changes of members. Those that the members before them signed lead to the
//! policy that names the present ones; it is kept beside the remembered checkpoint.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use candor_ledger::digest::sha3_256;
use candor_ledger::policy::Policy;
use candor_ledger::succession::{Succession, SuccessionError};

use crate::atomic_file;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::Line;
use crate::transport::membership::{self, Changes};

const HEADER: &str = "candor-policy v1\n";

pub(crate) struct Trust {
    /// From the user's hand.
    pub(crate) given: Policy,
    pub(crate) changes: Changes,
    origin: String,
    file: Option<PathBuf>,
    /// Where the given one was followed to. Held for moments, never across a wait.
    followed: Mutex<Option<Arc<Policy>>>,
}

impl Trust {
    /// Reads what was kept beside the checkpoint file. A kept policy that was followed from another one
    /// than the given is of no use any more.
    pub(crate) fn open(given: Policy, origin: String, checkpoint_file: Option<&Path>) -> Self {
        let file = checkpoint_file.map(|path| {
            let mut name = path.as_os_str().to_owned();
            name.push(".policy");
            PathBuf::from(name)
        });
        let text = file.as_ref().and_then(|file| fs::read_to_string(file).ok());
        let kept = text.filter(|text| text.starts_with(&head(&given)));
        let followed = kept.and_then(|text| Policy::parse(&text).ok());
        Self {
            followed: Mutex::new(followed.map(Arc::new)),
            given,
            changes: Changes::default(),
            origin,
            file,
        }
    }

    /// The policy that names the present members, as far as this client knows.
    pub(crate) fn present(&self) -> Policy {
        let followed = self.lock().clone();
        followed.map_or_else(|| self.given.clone(), |policy| Policy::clone(&policy))
    }

    /// Checks a note by the present members.
    pub(crate) fn accept(&self, note: &[u8]) -> Result<VerifiedCheckpoint, Unproven> {
        let followed = self.lock().clone();
        let policy = followed.as_deref().unwrap_or(&self.given);
        VerifiedCheckpoint::accept(note, policy, &self.origin)
    }

    /// Checks a note from the user's own hand, which may be from before a change of members.
    pub(crate) fn accept_own(&self, note: &[u8]) -> Result<VerifiedCheckpoint, Unproven> {
        match self.accept(note) {
            Err(Unproven::Quorum(_)) => VerifiedCheckpoint::accept(note, &self.given, &self.origin),
            checked => checked,
        }
    }

    /// Asks a node for changes of members, when a note lacks nothing but the quorum, and accepts it if
    /// they lead to those who signed it.
    pub(crate) async fn accept_following(
        &self,
        line: &Line,
        note: &[u8],
    ) -> Result<VerifiedCheckpoint, Unproven> {
        let refused = match self.accept(note) {
            Err(refused @ Unproven::Quorum(_)) => refused,
            checked => return checked,
        };
        let Some(succession) = follow(line, &self.given).await else {
            return Err(refused);
        };
        let policy = succession.policy().clone();
        let checkpoint = VerifiedCheckpoint::accept(note, &policy, &self.origin)?;
        let members = policy.members().unwrap_or_default();
        let nodes: Vec<_> = members.iter().map(|m| m.node.to_string()).collect();
        let nodes = nodes.join(", ");
        tracing::info!(%nodes, "the members changed; the trust policy was followed to them");
        if let Some(file) = &self.file {
            let text = policy.to_text().replacen(HEADER, &head(&self.given), 1);
            if let Err(error) = atomic_file::replace(file, text.as_bytes()) {
                tracing::warn!(%error, file = %file.display(), "the followed policy was not kept");
            }
        }
        *self.lock() = Some(Arc::new(policy));
        Ok(checkpoint)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Policy>>> {
        self.followed
            .lock()
            .expect("invariant: nothing panics while holding it")
    }
}

/// The policy that a given one leads to by the changes that a node shows; `None` when it leads nowhere.
///
/// It begins with the given one each time, so that a node that leaves changes out does no lasting harm.
pub(crate) async fn follow(line: &Line, given: &Policy) -> Option<Succession> {
    let mut succession = Succession::new(given)?;
    for receipt in membership::fetch(line, 0).await? {
        match succession.follow(&receipt) {
            Ok(_) => {}
            Err(problem @ SuccessionError::TooFew { .. }) => {
                tracing::warn!(%problem, "a change of members is not followed");
            }
            // So it is with those from before the given policy: it does not name who signed them.
            Err(problem) => tracing::debug!(%problem, "a change of members is not followed"),
        }
    }
    succession.last().map(|_| succession)
}

/// The first lines of a kept policy: from which one it was followed.
fn head(given: &Policy) -> String {
    let digest = hex::encode(sha3_256(given.to_text().as_bytes()));
    format!("{HEADER}# followed from the policy sha3-256:{digest}\n")
}
