//! Keeps the trust policy up to date across membership changes and key rotations.
//!
//! The configured policy comes from the user and is never modified. When a quorum of its members no
//! longer signs, or unknown log keys do, the client fetches the changes from a node. Changes signed
//! by the preceding members and keys lead to the current policy, which is stored next to the
//! checkpoint file.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::digest::sha3_256;
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::succession::{FollowError, PolicyFollower, SuccessionError};
use candor_runtime::locked;

use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::NodeChannel;
use crate::transport::membership::{self, MembershipChanges};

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
        let stored = text.filter(|text| text.lines().nth(1) == Some(&source_line(&configured)));
        let followed = stored.and_then(|text| Policy::parse(&text).ok());

        Self {
            followed: Mutex::new(followed.map(Arc::new)),
            configured,
            changes: MembershipChanges::default(),
            origin,
            file,
        }
    }

    /// Returns the policy with the current members and keys, as far as this client knows them.
    pub(crate) fn current(&self) -> Policy {
        let followed = self.lock().clone();
        followed.as_deref().unwrap_or(&self.configured).clone()
    }

    /// Verifies a note against the current members and keys.
    pub(crate) fn accept(&self, note: &[u8]) -> Result<VerifiedCheckpoint, Unproven> {
        let followed = self.lock().clone();
        let policy = followed.as_deref().unwrap_or(&self.configured);
        VerifiedCheckpoint::accept(note, policy, &self.origin)
    }

    /// Verifies a note that the user saved, which may predate a membership change.
    pub(crate) fn accept_saved(&self, note: &[u8]) -> Result<VerifiedCheckpoint, Unproven> {
        match self.accept(note) {
            Err(no_quorum @ Unproven::Quorum(_)) => {
                VerifiedCheckpoint::accept(note, &self.configured, &self.origin).or(Err(no_quorum))
            }
            checked => checked,
        }
    }

    /// Whether a note of this log names keys that a rotation may have introduced.
    pub(crate) fn names_unknown_keys(&self, note: &[u8]) -> bool {
        let note = Note::parse(note).ok();
        let claimed = note.and_then(|note| Checkpoint::parse(&note.text).ok());
        claimed.is_some_and(|claimed| {
            let policy = self.current();
            let mut known = policy.keysets().iter();
            claimed.origin == self.origin && known.all(|keys| keys.id() != claimed.keyset)
        })
    }

    /// Verifies a note. If it lacks only the quorum or names unknown keys, fetches the changes and
    /// accepts the note if they lead to its signers.
    pub(crate) async fn accept_following(
        &self,
        channel: &NodeChannel,
        note: &[u8],
    ) -> Result<VerifiedCheckpoint, Unproven> {
        let refusal = match self.accept(note) {
            Err(no_quorum @ Unproven::Quorum(_)) => no_quorum,
            Err(unknown) if self.names_unknown_keys(note) => unknown,
            checked => return checked,
        };
        // Boxed, because every call would otherwise have room for this rare and large future.
        Box::pin(self.follow_to(channel, note, refusal)).await
    }

    /// Updates the policy if the node's changes lead to the note's signers. Fails with `refusal` if
    /// no acceptable change applies.
    async fn follow_to(
        &self,
        channel: &NodeChannel,
        note: &[u8],
        refusal: Unproven,
    ) -> Result<VerifiedCheckpoint, Unproven> {
        // A client accepts checkpoints before any witness has seen them, and so rotations too.
        let follower = follow(channel, &self.configured.without_witnessed()).await;
        let policy = follower.and_then(|follower| self.with_witnessed(follower.policy()));
        let Some(policy) = policy.filter(|policy| self.keeps_retirements(policy)) else {
            return Err(refusal);
        };

        let checkpoint = VerifiedCheckpoint::accept(note, &policy, &self.origin)?;

        let members = policy.members().unwrap_or_default();
        let nodes: Vec<_> = members
            .iter()
            .map(|member| member.node.to_string())
            .collect();
        let nodes = nodes.join(", ");
        let keyset = hex::encode(checkpoint.checkpoint().keyset);
        tracing::info!(%nodes, keyset, "updated the trust policy after a change of members or keys");

        if let Some(file) = &self.file {
            let source = format!("\n{}\n", source_line(&self.configured));
            let text = policy.to_text().replacen('\n', &source, 1);
            if let Err(error) = candor_storage::file::replace(file, text.as_bytes()) {
                tracing::warn!(%error, file = %file.display(), "failed to store the updated trust policy");
            }
        }
        *self.lock() = Some(Arc::new(policy));
        Ok(checkpoint)
    }

    /// Restores the configured policy's `witnessed` line.
    fn with_witnessed(&self, policy: &Policy) -> Option<Policy> {
        match self.configured.witnessed() {
            Some(name) => policy.with_lines(&format!("witnessed {name}")).ok(),
            None => Some(policy.clone()),
        }
    }

    /// Whether every set that this client knows to be retired stays so. Otherwise the thief of a
    /// retired set could bring it back, by omitting its rotation or by signing another.
    fn keeps_retirements(&self, policy: &Policy) -> bool {
        let known = self.current();
        known.keysets().iter().all(|keys| {
            let id = keys.id();
            let last_size = known.last_size(&id);
            policy.keysets().contains(keys)
                && (last_size.is_none() || policy.last_size(&id) == last_size)
        })
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Policy>>> {
        locked(&self.followed)
    }
}

/// Applies the changes that a node reports to a policy. Returns `None` if none applies.
///
/// It always starts from the configured policy, so a node that omits changes does no lasting harm.
pub(crate) async fn follow(channel: &NodeChannel, configured: &Policy) -> Option<PolicyFollower> {
    let mut follower = PolicyFollower::new(configured);
    for receipt in membership::fetch(channel, 0).await? {
        match follower.follow(&receipt) {
            Ok(_) => {}
            Err(problem @ FollowError::Members(SuccessionError::TooFew { .. })) => {
                tracing::warn!(%problem, "ignoring a membership change");
            }
            // This is expected for changes that predate the policy, which does not list their
            // signers.
            Err(problem) => tracing::debug!(%problem, "ignoring a change of members or keys"),
        }
    }

    let has_changed = follower.last().is_some();
    has_changed.then_some(follower)
}

/// Returns the second line of a stored policy, which names the policy that it was derived from.
fn source_line(configured: &Policy) -> String {
    let digest = hex::encode(sha3_256(configured.to_text().as_bytes()));
    format!("# followed from the policy sha3-256:{digest}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::ids::{NodeId, TreeSize};
    use candor_ledger::signature::{CosignerKey, SigningKeys};

    use super::*;

    #[test]
    fn a_client_never_trades_a_known_rotation_for_none_or_for_another() {
        const ORIGIN: &str = "log.example/acme";
        let [first, second, third, thief] = [1, 2, 3, 4].map(|seed| {
            let keys = SigningKeys::generate(ORIGIN, &mut |bytes| bytes.fill(seed));
            keys.unwrap().key_set().clone()
        });
        let node = CosignerKey::generate(ORIGIN, NodeId(1), &mut |bytes| bytes.fill(5)).unwrap();
        let configured = Policy::for_cluster(&first, std::slice::from_ref(node.public())).unwrap();
        let rotated = |size, next| configured.with_rotation(&first.id(), TreeSize(size), next);
        let known = rotated(10, &second).unwrap();
        let trust = TrustStore::open(configured.clone(), ORIGIN.to_owned(), None);
        *trust.lock() = Some(Arc::new(known.clone()));

        let later = known.with_rotation(&second.id(), TreeSize(20), &third);
        assert!(trust.keeps_retirements(&later.unwrap()));
        assert!(!trust.keeps_retirements(&configured));
        assert!(!trust.keeps_retirements(&rotated(10, &thief).unwrap()));
        assert!(!trust.keeps_retirements(&rotated(30, &second).unwrap()));
    }
}
