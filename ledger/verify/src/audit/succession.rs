//! Updating a trust policy through signed membership changes.
//!
//! A membership change is a `ledger.member` entry. If its receipt verifies under the policy, a
//! majority of the previous members signed it, so the policy can switch to the new members. Changes
//! are applied one by one, in order. A change that the members at that point did not sign is
//! rejected.
//!
//! Nothing proves that no change was omitted. By omitting joins, an attacker could shrink the
//! quorum to nodes of their choice. The quorum is therefore never lowered below a majority of the
//! original membership minus one member. Forging a checkpoint still takes the keys of that many
//! original or later members.
//!
//! A cluster can still shrink, because a `leave` states who remains: see [`leave_id`]. If those are
//! the members that the verifier has arrived at, no change is missing, and their quorum is allowed.

use crate::audit::receipt::{Receipt, ReceiptError};
use crate::entry::{Body, Entry, EntryError, MemberChange};
use crate::format::digest::sha3_256;
use crate::format::ids::{NodeId, RequestId, Seq, TreeSize};
use crate::trust::checkpoint::{CosignerPublic, majority, parse_cosigner_name};
use crate::trust::policy::Policy;

/// No change leads from a larger quorum to that of a single node.
const QUORUM_FLOOR: usize = 2;

/// Returns the `request_id` by which a `leave` states the members that remain, in ascending order.
pub fn leave_id(remaining: &[CosignerPublic]) -> Option<RequestId> {
    let mut preimage = b"candor.members.v1\n".to_vec();
    for member in remaining {
        preimage.extend(member.node.0.to_be_bytes().iter().chain(&member.key));
    }

    // The time is 0, and the other bits that a version 7 UUID leaves free are the digest's.
    let mut id = *sha3_256(&preimage).first_chunk::<16>()?;
    id[..6].fill(0);
    id[6] = 0x70 | (id[6] & 0x0f);
    id[8] = 0x80 | (id[8] & 0x3f);
    RequestId::from_bytes(id).ok()
}

/// A policy that tracks the log's membership changes.
#[derive(Clone, Debug)]
pub struct Succession {
    policy: Policy,
    members: Vec<CosignerPublic>,
    /// The smallest quorum that a change may lead to.
    quorum_min: usize,
    last: Option<Seq>,
    /// The members before each change, with the size of the checkpoint that covers the change.
    former: Vec<(TreeSize, Vec<CosignerPublic>)>,
}

/// The reason that a membership change cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SuccessionError {
    /// The entry cannot be parsed.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// The entry is not a `ledger.member`, or its `seq` differs from the proof's index.
    #[error("entry `{0}` is not a membership change")]
    NotAChange(Seq),
    /// The same or a later change was already applied.
    #[error(
        "the membership change in entry `{seq}` is out of order: entry `{last}` was already applied"
    )]
    Order {
        /// The position of this change.
        seq: Seq,
        /// The position of the last applied change.
        last: Seq,
    },
    /// The previous members did not sign the change, or it is not in the log.
    #[error("the membership change in entry `{seq}` is not proved: {problem}")]
    NotProved {
        /// The position of the change.
        seq: Seq,
        /// The receipt's verification error.
        problem: ReceiptError,
    },
    /// The quorum would fall below the minimum that the original policy allows.
    #[error(
        "the membership change in entry `{seq}` would lower the quorum to `{quorum}`, but \
             your policy requires at least `{min}`: get the current policy from someone you \
             trust"
    )]
    TooFew {
        /// The position of the change.
        seq: Seq,
        /// The quorum after the change.
        quorum: usize,
        /// The minimum quorum.
        min: usize,
    },
    /// The member conflicts with the rest of the policy, or exceeds one of its limits.
    #[error(
        "cannot add node `{0}` to the policy: it conflicts with an existing line or exceeds a limit"
    )]
    NoRoom(NodeId),
}

impl Succession {
    /// Starts from the verifier's own policy. Returns `None` if its quorum is not a majority of
    /// nodes, because only its author can adapt such a policy to a membership change.
    pub fn new(original: &Policy) -> Option<Self> {
        let members = original.members()?;
        Some(Self {
            quorum_min: majority(members.len().saturating_sub(1)),
            policy: original.clone(),
            members,
            last: None,
            former: Vec::new(),
        })
    }

    /// Returns the policy after all changes applied so far.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns the current policy plus a `former` line for the members before each change, so that
    /// it also verifies older evidence and exports.
    pub fn policy_with_former(&self) -> Policy {
        let mut policy = self.policy.clone();
        for (size, members) in &self.former {
            policy = policy.with_former(*size, members);
        }
        policy
    }

    /// Returns the position of the last applied change.
    pub fn last(&self) -> Option<Seq> {
        self.last
    }

    /// Takes a policy that differs from the current one only in its key sets.
    pub(crate) fn replace_keys(&mut self, policy: Policy) {
        self.policy = policy;
    }

    /// Applies the next change. Returns `false` if the policy already reflects it.
    ///
    /// # Errors
    /// [`SuccessionError`]; the policy is left unchanged.
    pub fn follow(&mut self, change: &Receipt) -> Result<bool, SuccessionError> {
        let entry = Entry::parse(&change.entry)?;
        let seq = entry.seq;
        let Body::Member(body) = entry.body else {
            return Err(SuccessionError::NotAChange(seq));
        };
        if change.proof.index != seq {
            return Err(SuccessionError::NotAChange(seq));
        }
        if let Some(last) = self.last.filter(|last| *last >= seq) {
            return Err(SuccessionError::Order { seq, last });
        }

        let mut members = self.members.clone();
        let node = match &body {
            MemberChange::Join(new) => {
                let origin = self
                    .members
                    .first()
                    .and_then(|member| parse_cosigner_name(&member.name))
                    .map_or("", |(origin, _)| origin);
                members.push(CosignerPublic::new(origin, new.node, new.cosigner));
                new.node
            }
            MemberChange::Leave(node) => {
                members.retain(|member| member.node != *node);
                *node
            }
        };

        members.sort_by_key(|member| member.node);
        members.dedup();
        if members == self.members {
            return Ok(false);
        }

        let verified = change
            .verify(&self.policy)
            .map_err(|problem| SuccessionError::NotProved { seq, problem })?;

        let quorum = majority(members.len());
        let mut min = self.quorum_min;
        if matches!(body, MemberChange::Leave(_))
            && entry.request_id.is_some()
            && entry.request_id == leave_id(&members)
        {
            min = min.min(quorum.max(QUORUM_FLOOR));
        }
        if quorum < min || members.is_empty() {
            return Err(SuccessionError::TooFew { seq, quorum, min });
        }

        let next = self.policy.with_members(&members);
        self.policy = next.ok_or(SuccessionError::NoRoom(node))?;
        let before = std::mem::replace(&mut self.members, members);
        self.former.push((verified.checkpoint.size, before));
        self.quorum_min = min;
        self.last = Some(seq);
        Ok(true)
    }
}
