//! Keeps the trust policy up to date across membership changes.
//!
//! The configured policy comes from the user and is never modified. When a quorum of its members no
//! longer signs, the client fetches the membership changes from a node. Changes signed by the
//! preceding members lead to a policy with the current members, which is stored next to the
//! checkpoint file.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use candor_ledger::digest::sha3_256;
use candor_ledger::policy::Policy;
use candor_ledger::succession::{Succession, SuccessionError};

use crate::atomic_file;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::NodeChannel;
use crate::transport::membership::{self, MembershipChanges};

const HEADER: &str = "candor-policy v1\n";

pub(crate) struct TrustStore {
    /// The policy that the user configured.
    pub(crate) configured: Policy,
    pub(crate) changes: MembershipChanges,
    origin: String,
    file: Option<PathBuf>,
    /// The policy derived from the configured one. Locked only briefly, never across an await.
    followed: Mutex<Option<Arc<Policy>>>,
}

impl TrustStore {
    /// Loads the derived policy stored next to the checkpoint file. It is ignored if it was derived
    /// from a different configured policy.
    pub(crate) fn open(configured: Policy, origin: String, checkpoint_file: Option<&Path>) -> Self {
        let file = checkpoint_file.map(|path| {
            let mut name = path.as_os_str().to_owned();
            name.push(".policy");
            PathBuf::from(name)
        });
        let text = file.as_ref().and_then(|file| fs::read_to_string(file).ok());
        let stored = text.filter(|text| text.starts_with(&header(&configured)));
        let followed = stored.and_then(|text| Policy::parse(&text).ok());
        Self {
            followed: Mutex::new(followed.map(Arc::new)),
            configured,
            changes: MembershipChanges::default(),
            origin,
            file,
        }
    }

    /// Returns the policy with the current members, as far as this client knows them.
    pub(crate) fn current(&self) -> Policy {
        let followed = self.lock().clone();
        followed.map_or_else(|| self.configured.clone(), |policy| Policy::clone(&policy))
    }

    /// Verifies a note against the current members.
    pub(crate) fn accept(&self, note: &[u8]) -> Result<VerifiedCheckpoint, Unproven> {
        let followed = self.lock().clone();
        let policy = followed.as_deref().unwrap_or(&self.configured);
        VerifiedCheckpoint::accept(note, policy, &self.origin)
    }

    /// Verifies a note that the user saved, which may predate a membership change.
    pub(crate) fn accept_saved(&self, note: &[u8]) -> Result<VerifiedCheckpoint, Unproven> {
        match self.accept(note) {
            Err(Unproven::Quorum(_)) => {
                VerifiedCheckpoint::accept(note, &self.configured, &self.origin)
            }
            checked => checked,
        }
    }

    /// Verifies a note. If it lacks only the quorum, fetches the membership changes and accepts the
    /// note if they lead to its signers.
    pub(crate) async fn accept_following(
        &self,
        channel: &NodeChannel,
        note: &[u8],
    ) -> Result<VerifiedCheckpoint, Unproven> {
        let no_quorum = match self.accept(note) {
            Err(no_quorum @ Unproven::Quorum(_)) => no_quorum,
            checked => return checked,
        };
        let Some(succession) = follow(channel, &self.configured).await else {
            return Err(no_quorum);
        };
        let policy = succession.policy().clone();
        let checkpoint = VerifiedCheckpoint::accept(note, &policy, &self.origin)?;
        let members = policy.members().unwrap_or_default();
        let nodes: Vec<_> = members.iter().map(|m| m.node.to_string()).collect();
        let nodes = nodes.join(", ");
        tracing::info!(%nodes, "updated the trust policy after a membership change");
        if let Some(file) = &self.file {
            let text = policy
                .to_text()
                .replacen(HEADER, &header(&self.configured), 1);
            if let Err(error) = atomic_file::replace(file, text.as_bytes()) {
                tracing::warn!(%error, file = %file.display(), "failed to store the updated trust policy");
            }
        }
        *self.lock() = Some(Arc::new(policy));
        Ok(checkpoint)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Policy>>> {
        self.followed
            .lock()
            .expect("invariant: no code panics while holding this lock")
    }
}

/// Applies the membership changes that a node reports to a policy. Returns `None` if none applies.
///
/// It always starts from the configured policy, so a node that omits changes does no lasting harm.
pub(crate) async fn follow(channel: &NodeChannel, configured: &Policy) -> Option<Succession> {
    let mut succession = Succession::new(configured)?;
    for receipt in membership::fetch(channel, 0).await? {
        match succession.follow(&receipt) {
            Ok(_) => {}
            Err(problem @ SuccessionError::TooFew { .. }) => {
                tracing::warn!(%problem, "ignoring a membership change");
            }
            // This is expected for changes that predate the policy, which does not list their
            // signers.
            Err(problem) => tracing::debug!(%problem, "ignoring a membership change"),
        }
    }
    succession.last().map(|_| succession)
}

/// Returns the first lines of a stored policy, which identify the policy that it was derived from.
fn header(configured: &Policy) -> String {
    let digest = hex::encode(sha3_256(configured.to_text().as_bytes()));
    format!("{HEADER}# followed from the policy sha3-256:{digest}\n")
}
