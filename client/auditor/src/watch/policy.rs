//! The trust policy as it follows the ledger's membership changes and key rotations.

use std::collections::BTreeSet;

use candor_ledger::checkpoint::{Checkpoint, CosignerPublic};
use candor_ledger::entry::{Body, Entry, Member, MemberChange};
use candor_ledger::ids::NodeId;
use candor_ledger::internal::PolicyExt as _;
use candor_ledger::internal::notes::check_note;
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::succession::PolicyFollower;
use serde::{Deserialize, Serialize};

use super::error::WatchError;

const RECOVERY_ADVICE: &str = "; if the cluster was recovered, confirm that with its operator, and \
     restart with a policy that names the new members (docs/guides/watcher.md, After a recovery)";

/// A member's node ID and cosigner key, as they are stored.
type MemberKey = (u64, [u8; 32]);

/// A checkpoint whose signatures may not have been verified.
#[derive(Clone, Debug)]
pub(super) struct SignedCheckpoint {
    pub(super) note: String,
    pub(super) checkpoint: Checkpoint,
}

/// The changes under one checkpoint. They are stored instead of the resulting policy, so that the
/// auditor can edit their own.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct PolicyStep {
    receipts: Vec<String>,
    /// The ids and keys of the members after the changes.
    members: Vec<MemberKey>,
    /// The members in the auditor's own policy when the step was taken. Older versions stored none.
    #[serde(default)]
    configured: Option<Vec<MemberKey>>,
}

/// The policy as of the replayed entries.
pub(super) struct FollowedPolicy {
    origin: String,
    policy: Policy,
    /// The members in the auditor's own policy.
    configured: Vec<MemberKey>,
    /// The policy before the last step, under which that step's checkpoint was accepted.
    previous: Option<Policy>,
    steps: Vec<PolicyStep>,
}

impl SignedCheckpoint {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let note = Note::parse(bytes).map_err(|error| error.to_string())?;
        Ok(Self {
            checkpoint: Checkpoint::parse(&note.text).map_err(|error| error.to_string())?,
            note: note.encode(),
        })
    }
}

impl PolicyStep {
    /// Returns whether the step's changes turn a policy's members into the step's own.
    fn continues(&self, policy: &Policy) -> bool {
        let mut members: BTreeSet<_> = member_keys(policy).into_iter().collect();
        let parse_entry =
            |text: &String| Entry::parse(&Receipt::parse(text.as_bytes()).ok()?.entry).ok();
        for entry in self.receipts.iter().filter_map(parse_entry) {
            match entry.body {
                Body::Member(MemberChange::Join(new)) => {
                    members.insert((new.node.0, new.cosigner));
                }
                Body::Member(MemberChange::Leave(node)) => members.retain(|(id, _)| *id != node.0),
                _ => (),
            }
        }
        members == self.members.iter().copied().collect()
    }
}

fn member_keys(policy: &Policy) -> Vec<MemberKey> {
    let members = policy.members().unwrap_or_default();
    members
        .iter()
        .map(|member| (member.node.0, member.key))
        .collect()
}

impl FollowedPolicy {
    /// Applies the steps that [`FollowedPolicy::encode_steps`] returned earlier.
    pub(super) fn restore(
        origin: &str,
        policy: &Policy,
        stored: Option<&[u8]>,
    ) -> Result<Self, WatchError> {
        let mut followed = Self {
            origin: origin.to_owned(),
            // A witness cannot wait for witnesses.
            policy: policy.without_witnessed(),
            configured: member_keys(policy),
            previous: None,
            steps: Vec::new(),
        };

        if let Some(stored) = stored {
            let steps: Vec<PolicyStep> =
                serde_json::from_slice(stored).map_err(WatchError::damaged)?;
            for step in steps {
                followed.apply(step);
            }
        }
        Ok(followed)
    }

    pub(super) fn encode_steps(&self) -> Vec<u8> {
        serde_json::to_vec(&self.steps).expect("invariant: strings and numbers are valid JSON")
    }

    pub(super) fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns the receipts of all changes.
    pub(super) fn receipts(&self) -> Vec<String> {
        self.steps
            .iter()
            .flat_map(|step| step.receipts.clone())
            .collect()
    }

    /// Follows the changes under a checkpoint that was accepted and replayed.
    pub(super) fn follow(&mut self, receipts: Vec<String>, members: &[Member]) {
        let members = members
            .iter()
            .map(|member| (member.node.0, member.cosigner))
            .collect();
        self.take_step(receipts, members);
    }

    /// Like [`FollowedPolicy::follow`], but keeps the policy's members.
    pub(super) fn follow_keys(&mut self, receipts: Vec<String>) {
        self.take_step(receipts, member_keys(&self.policy));
    }

    fn take_step(&mut self, receipts: Vec<String>, members: Vec<MemberKey>) {
        self.apply(PolicyStep {
            receipts,
            members,
            configured: Some(self.configured.clone()),
        });
    }

    /// Returns whether a majority of these members cosigned a checkpoint, or else `None` if the
    /// policy's quorum is not one of members.
    pub(super) fn is_signed_by(
        &self,
        signed: &SignedCheckpoint,
        members: &[Member],
    ) -> Option<bool> {
        let members: Vec<_> = members
            .iter()
            .map(|member| CosignerPublic::new(&self.origin, member.node, member.cosigner))
            .collect();
        let policy = self.policy.with_members(&members)?;
        Some(self.check_under(&policy, signed).is_ok())
    }

    /// Moves the policy past a step's changes of keys and members, and remembers the step.
    fn apply(&mut self, step: PolicyStep) {
        let mut follower = PolicyFollower::new(&self.policy);
        for receipt in &step.receipts {
            // A change that cannot be followed adds no trust; it may predate the policy.
            if let Ok(receipt) = Receipt::parse(receipt.as_bytes()) {
                drop(follower.follow(&receipt));
            }
        }

        // A replay misses no change, so unlike receipts it may lower the quorum.
        let members: Vec<_> = step
            .members
            .iter()
            .map(|(node, key)| CosignerPublic::new(&self.origin, NodeId(*node), *key))
            .collect();
        let policy = follower.policy();

        // An auditor who names other members, as after a recovery, overrules the earlier steps.
        let applies =
            step.configured.as_ref() == Some(&self.configured) || step.continues(&self.policy);
        let policy = if applies {
            policy
                .with_members(&members)
                .unwrap_or_else(|| policy.clone())
        } else {
            self.policy.with_keys_of(policy)
        };

        self.previous = Some(std::mem::replace(&mut self.policy, policy));
        self.steps.push(step);
    }

    /// Verifies the signatures of a new checkpoint.
    pub(super) fn check(&self, signed: &SignedCheckpoint) -> Result<(), WatchError> {
        self.check_under(&self.policy, signed)
    }

    /// Verifies the signatures of a checkpoint whose changes may have been followed already.
    pub(super) fn check_replayed(&self, signed: &SignedCheckpoint) -> Result<(), WatchError> {
        match &self.previous {
            Some(previous) if self.check_under(previous, signed).is_ok() => Ok(()),
            _ => self.check(signed),
        }
    }

    fn check_under(&self, policy: &Policy, signed: &SignedCheckpoint) -> Result<(), WatchError> {
        let place = format!("the checkpoint of size {}", signed.checkpoint.size);
        let mut findings = Vec::new();
        let checked = check_note(place, signed.note.as_bytes(), policy, &mut findings);
        if checked.accepted && signed.checkpoint.origin == self.origin {
            return Ok(());
        }

        let reason = match findings.first() {
            Some(finding) => finding.to_string(),
            None => "another log's checkpoint".to_owned(),
        };
        let advice = match findings.as_slice() {
            [finding] if finding.code == "quorum-not-met" => RECOVERY_ADVICE,
            _ => "",
        };
        Err(WatchError::Policy(format!(
            "your trust policy does not accept {reason}{advice}"
        )))
    }
}
