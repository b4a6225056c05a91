//! Following a trust policy from the members that it names to those that came after them.
//!
//! A change of members is a `ledger.member` entry. Its receipt under the policy shows that a
//! majority of the members before the change signed for it, so the policy may name the members
//! after it. Changes are taken one by one, in their order; what the members in between did not sign
//! is refused.
//!
//! No proof shows that no change was left out. Leaving out those by which nodes joined would shrink
//! the quorum to nodes of somebody's choice, so a policy is not followed to where fewer must sign
//! than in the given one with one member less. Whoever wants to forge a checkpoint therefore needs
//! the keys of so many nodes that were members then or later.

use crate::audit::receipt::{Receipt, ReceiptError};
use crate::entry::{Body, Entry, EntryError, MemberChange};
use crate::format::ids::{NodeId, Seq, TreeSize};
use crate::trust::checkpoint::{CosignerPublic, majority, parse_cosigner_name};
use crate::trust::policy::Policy;

/// A policy that follows the log's members.
#[derive(Clone, Debug)]
pub struct Succession {
    policy: Policy,
    members: Vec<CosignerPublic>,
    /// The smallest quorum that it is followed to.
    quorum_min: usize,
    last: Option<Seq>,
    /// The members before each change, with the size of the checkpoint over it.
    former: Vec<(TreeSize, Vec<CosignerPublic>)>,
}

/// A change that does not follow from the policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SuccessionError {
    /// The bytes are no entry.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// The entry is no `ledger.member`, or its position is not the one that is proved.
    #[error("entry `{0}` is not a membership change")]
    NotAChange(Seq),
    /// A later change was taken already.
    #[error("the membership change in entry `{seq}` is out of order: entry `{last}` was already \
         applied")]
    Order {
        /// This one's position.
        seq: Seq,
        /// The last one's.
        last: Seq,
    },
    /// The members before it did not sign for it, or the log does not hold it.
    #[error("the membership change in entry `{seq}` is not proved: {problem}")]
    NotProved {
        /// Its position.
        seq: Seq,
        /// What its receipt lacks.
        problem: ReceiptError,
    },
    /// Fewer nodes would have to sign than the given policy allows.
    #[error(
        "the membership change in entry `{seq}` would lower the quorum to `{quorum}`, but \
             your policy requires at least `{min}`: get the current policy from someone you \
             trust"
    )]
    TooFew {
        /// Its position.
        seq: Seq,
        /// Nodes that would have to sign.
        quorum: usize,
        /// Nodes that must.
        min: usize,
    },
    /// The policy has no room for the member.
    #[error("cannot add node `{0}` to the policy: it conflicts with an existing line or exceeds a \
         limit")]
    NoRoom(NodeId),
}

impl Succession {
    /// Begins with a policy from the verifier's own hand. `None` when its quorum is no majority of
    /// nodes: then only its author can say what a change of members means for it.
    pub fn new(given: &Policy) -> Option<Self> {
        let members = given.members()?;
        Some(Self {
            quorum_min: majority(members.len().saturating_sub(1)),
            policy: given.clone(),
            members,
            last: None,
            former: Vec::new(),
        })
    }

    /// The policy that names the present members, as far as changes were taken.
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// The same policy with a `former` line for the members before each change, so that it also
    /// verifies evidence and exports from their time.
    pub fn policy_with_former(&self) -> Policy {
        let add =
            |policy: Policy, (size, members): &(_, Vec<_>)| policy.with_former(*size, members);
        self.former.iter().fold(self.policy.clone(), add)
    }

    /// The entry of the last change taken.
    pub fn last(&self) -> Option<Seq> {
        self.last
    }

    /// Takes the next change; `false` when the policy knows of it already.
    ///
    /// # Errors
    /// [`SuccessionError`]; the policy stays as it is.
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
        let node = match body {
            MemberChange::Join(new) => {
                let origin = self.members.first();
                let origin = origin.and_then(|member| parse_cosigner_name(&member.name));
                let origin = origin.map_or("", |(origin, _)| origin);
                members.push(CosignerPublic::new(origin, new.node, new.cosigner));
                new.node
            }
            MemberChange::Leave(node) => {
                members.retain(|member| member.node != node);
                node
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
        let (quorum, min) = (majority(members.len()), self.quorum_min);
        if quorum < min || members.is_empty() {
            return Err(SuccessionError::TooFew { seq, quorum, min });
        }
        let next = self.policy.with_members(&members);
        self.policy = next.ok_or(SuccessionError::NoRoom(node))?;
        let before = std::mem::replace(&mut self.members, members);
        self.former.push((verified.checkpoint.size, before));
        self.last = Some(seq);
        Ok(true)
    }
}
