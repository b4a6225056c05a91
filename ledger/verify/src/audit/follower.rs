//! Updating a trust policy through signed key rotations and membership changes.
//!
//! A rotation is a `ledger.keys` entry. The first seal after it is the last one under the old keys,
//! so that checkpoint both authorizes the new keys and bounds the old ones. A receipt under any
//! later checkpoint must not count: it would turn a past rotation into a new one, and revive keys
//! that were retired since. The seal's own receipt shows that it is the first after the entry.

use crate::audit::anchoring::report::Observations;
use crate::audit::evidence::LinkedHead;
use crate::audit::receipt::{Receipt, ReceiptError};
use crate::audit::succession::{Succession, SuccessionError};
use crate::entry::{Body, Entry, EntryError, KeysChange};
use crate::format::digest::ChainHash;
use crate::format::ids::Seq;
use crate::trust::checkpoint::Checkpoint;
use crate::trust::head::Head;
use crate::trust::keyset::KeySet;
use crate::trust::note::Note;
use crate::trust::policy::Policy;

/// A policy that tracks the log's key rotations and membership changes.
#[derive(Clone, Debug)]
pub struct PolicyFollower {
    policy: Policy,
    /// `None` if the quorum is not a majority of nodes.
    members: Option<Succession>,
    /// A verified rotation whose seal has not been shown yet.
    pending: Option<Rotation>,
    last: Option<Seq>,
}

#[derive(Clone, Debug)]
struct Rotation {
    seq: Seq,
    checkpoint: Checkpoint,
    next: KeySet,
}

/// The reason that a change cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FollowError {
    /// The entry cannot be parsed.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// A membership change cannot be applied, or the entry is no change.
    #[error(transparent)]
    Members(#[from] SuccessionError),
    /// The policy's quorum is not a majority of nodes, so only its author can change the members.
    #[error("the policy's quorum cannot follow the membership change in entry `{0}`")]
    FixedQuorum(Seq),
    /// The rotation is not signed by keys and members that the policy trusts.
    #[error("the key rotation in entry `{seq}` is not proved: {problem}")]
    NotProved {
        /// The position of the rotation.
        seq: Seq,
        /// The receipt's verification error.
        problem: ReceiptError,
    },
    /// The policy requires witnesses, and no head shows that they saw the rotation.
    #[error(
        "the key rotation in entry `{0}` is not under a witnessed head, which your policy requires"
    )]
    NotWitnessed(Seq),
    /// The rotation is invalid, or the policy does not allow it.
    #[error("the key rotation in entry `{seq}` is refused: {reason}")]
    Refused {
        /// The position of the rotation.
        seq: Seq,
        /// The cause.
        reason: &'static str,
    },
}

impl PolicyFollower {
    /// Starts from the verifier's own policy.
    pub fn new(original: &Policy) -> Self {
        Self {
            policy: original.clone(),
            members: Succession::new(original),
            pending: None,
            last: None,
        }
    }

    /// Returns the policy after all changes applied so far.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns the current policy plus a `former` line for the members before each change.
    pub fn policy_with_former(&self) -> Policy {
        match &self.members {
            Some(members) => members.policy_with_former(),
            None => self.policy.clone(),
        }
    }

    /// Returns the position of the last applied change.
    pub fn last(&self) -> Option<Seq> {
        self.last
    }

    /// Applies the next receipt: of a `ledger.member`, of a `ledger.keys`, or of the seal that
    /// completes a rotation. Returns whether the policy changed.
    ///
    /// # Errors
    /// [`FollowError`]; the policy is left unchanged. A policy with a `witnessed` line follows
    /// rotations only through [`PolicyFollower::follow_witnessed`].
    pub fn follow(&mut self, change: &Receipt) -> Result<bool, FollowError> {
        self.follow_witnessed(change, &[])
    }

    /// Like [`PolicyFollower::follow`], with heads whose paths start at the receipt's checkpoint.
    ///
    /// # Errors
    /// See [`PolicyFollower::follow`].
    pub fn follow_witnessed(
        &mut self,
        change: &Receipt,
        heads: &[LinkedHead],
    ) -> Result<bool, FollowError> {
        self.follow_if(change, |policy, checkpoint| {
            let own = Head::of(checkpoint);
            let mut seen = Observations::default();
            for linked in heads {
                if let Ok(note) = Note::parse(linked.note.as_bytes())
                    && let Ok(verified) = policy.check_head(&note)
                    && let Head { origin, size, root } = verified.head
                    && origin == own.origin
                    && let Ok(covered) = own.shared_with(size, &root, &linked.path)
                {
                    seen.add_head(covered, &verified.cosignatures);
                }
            }

            seen.witnessed(policy) >= Some(own.size)
        })
    }

    pub(crate) fn follow_if(
        &mut self,
        change: &Receipt,
        is_witnessed: impl Fn(&Policy, &Checkpoint) -> bool,
    ) -> Result<bool, FollowError> {
        let entry = Entry::parse(&change.entry)?;
        let rotation = match &entry.body {
            Body::Keys(keys) => {
                self.pending = self.verify_rotation(change, entry.seq, keys)?;
                // If the checkpoint's seal directly follows the entry, it is the first one after
                // it, and no receipt of the seal is needed.
                let is_sealed_next =
                    |rotation: &mut Rotation| rotation.checkpoint.size.0 == rotation.seq.0 + 2;
                self.pending.take_if(is_sealed_next)
            }
            Body::Seal(seal) => {
                let seal_hash = ChainHash::of(&change.entry);
                let rotation = self
                    .pending
                    .take_if(|rotation| rotation.checkpoint.chain == seal_hash);
                if let Some(late) = rotation
                    .as_ref()
                    .filter(|rotation| seal.prev_seal > Some(rotation.seq))
                {
                    let reason = "its receipt is not under the first checkpoint after it";
                    return Err(refused(late.seq, reason));
                }
                rotation
            }
            _ => return self.change_members(change, entry.seq),
        };
        let Some(rotation) = rotation else {
            return Ok(false);
        };

        if self.policy.witnessed().is_some() && !is_witnessed(&self.policy, &rotation.checkpoint) {
            return Err(FollowError::NotWitnessed(rotation.seq));
        }

        self.rotate(&rotation)?;
        Ok(true)
    }

    fn change_members(&mut self, change: &Receipt, seq: Seq) -> Result<bool, FollowError> {
        let members = self.members.as_mut().ok_or(FollowError::FixedQuorum(seq))?;
        let changed = members.follow(change)?;
        if changed {
            self.policy = members.policy().clone();
            self.last = self.last.max(Some(seq));
        }
        Ok(changed)
    }

    /// Verifies a rotation's receipt. Returns `None` if the policy already reflects the rotation.
    fn verify_rotation(
        &self,
        change: &Receipt,
        seq: Seq,
        keys: &KeysChange,
    ) -> Result<Option<Rotation>, FollowError> {
        let stated = match Checkpoint::parse(&change.note().text) {
            Ok(stated) if change.proof.index == seq => stated,
            _ => return Err(refused(seq, "its receipt is malformed")),
        };
        let next = keys
            .keys
            .key_set(&stated.origin)
            .map_err(|_| refused(seq, "its keys are not valid for their suite"))?;

        let is_listed = |id| self.policy.keyset(&id).is_some();
        let is_current =
            is_listed(stated.keyset) && self.policy.last_size(&stated.keyset).is_none();
        if is_listed(next.id()) && (!is_current || stated.keyset == next.id()) {
            return Ok(None);
        }

        // A membership change under the same checkpoint may have been applied first.
        let verified = change.verify(&self.policy).or_else(|problem| {
            let former = self.policy_with_former().former_at(stated.size);
            let verified = former.and_then(|former| change.verify(&former).ok());
            verified.ok_or(FollowError::NotProved { seq, problem })
        })?;
        Ok(Some(Rotation {
            seq,
            checkpoint: verified.checkpoint,
            next,
        }))
    }

    fn rotate(&mut self, rotation: &Rotation) -> Result<(), FollowError> {
        let Checkpoint { keyset, size, .. } = &rotation.checkpoint;
        let rotated = self.policy.with_rotation(keyset, *size, &rotation.next);
        let reason = "it involves a key set that your policy has retired, or exceeds its limits";
        self.policy = rotated.ok_or_else(|| refused(rotation.seq, reason))?;

        if let Some(members) = &mut self.members {
            members.replace_keys(self.policy.clone());
        }
        self.last = self.last.max(Some(rotation.seq));
        Ok(())
    }
}

fn refused(seq: Seq, reason: &'static str) -> FollowError {
    FollowError::Refused { seq, reason }
}
