//! The trusted members and keys during an audit, as they change.
//!
//! A checkpoint signed by the trusted members covers all entries below it, including membership
//! changes. From there on, the ledger's members replace those in the policy. The same signatures
//! excuse earlier checkpoints that other members signed; without such a checkpoint, those remain
//! findings.
//!
//! New keys are trusted once the old keys have signed the first checkpoint after the rotation. That
//! is also the last checkpoint for which the old keys count.

use super::Replay;
use candor_verify::checkpoint::{Checkpoint, CosignerPublic};
use candor_verify::entry::KeysChange;
use candor_verify::ids::TreeSize;
use candor_verify::internal::PolicyExt as _;
use candor_verify::internal::caveat::Caveat;
use candor_verify::internal::notes::{CheckedNote, check_note, count};
use candor_verify::policy::Policy;
use candor_verify::signature::KeySet;
use candor_verify::verify::{Finding, Verdict};

#[derive(Debug)]
pub(super) struct Trust {
    /// The currently trusted members; `None` if the policy's quorum cannot follow membership
    /// changes.
    members: Option<Vec<CosignerPublic>>,
    /// The policy with the current members, once they differ from the original ones.
    updated: Option<Policy>,
    /// Unmet quorums of checkpoints that no accepted one covers yet.
    unmet_quorums: Vec<Finding>,
    /// The number of checkpoints signed by other members and covered by an accepted checkpoint.
    excused: usize,
    /// The original policy with the current key sets, once they differ.
    rotated: Option<Policy>,
    /// The keys of a rotation since the last seal.
    next_keys: Option<KeySet>,
    /// The keys that the checkpoint of this size hands over to.
    handover: Option<(TreeSize, KeySet)>,
    /// The size of the checkpoint at which the policy last gained a key set.
    pub(super) last_rotation: TreeSize,
    /// The auditor's saved checkpoints that are signed by keys which the policy may yet learn.
    deferred: Vec<(String, Vec<u8>)>,
}

impl Trust {
    pub(super) fn new(original: &Policy) -> Self {
        Self {
            members: original.members(),
            updated: None,
            unmet_quorums: Vec::new(),
            excused: 0,
            rotated: None,
            next_keys: None,
            handover: None,
            last_rotation: TreeSize(0),
            deferred: Vec::new(),
        }
    }

    /// Returns the policy with the current keys, and with the current members too, where they differ
    /// from the original.
    pub(super) fn followed_policies(&self) -> [Option<&Policy>; 2] {
        [self.rotated.as_ref(), self.updated.as_ref()]
    }

    /// Continues from the result of [`Trust::followed_policies`].
    pub(super) fn restore(&mut self, [rotated, updated]: [Option<Policy>; 2]) {
        if let Some(updated) = &updated {
            self.members = updated.members();
        }
        self.rotated = rotated;
        self.updated = updated;
    }

    /// Whether no checkpoint waits for a later one.
    pub(super) fn is_settled(&self) -> bool {
        self.unmet_quorums.is_empty() && self.deferred.is_empty()
    }

    /// Notes a seal that ends at this size.
    pub(super) fn record_sealed(&mut self, size: TreeSize) {
        self.handover = self.next_keys.take().map(|keys| (size, keys));
    }

    /// Adopts the members under a checkpoint that was accepted and matches the ledger.
    fn adopt_members(&mut self, original: &Policy, members: Vec<CosignerPublic>) {
        self.excused += self.unmet_quorums.len();
        self.unmet_quorums.clear();

        if self.members.as_ref().is_some_and(|known| *known != members) {
            let original = self.rotated.as_ref().unwrap_or(original);
            self.updated = original
                .with_members(&members)
                .filter(|updated| updated != original);
            self.members = Some(members);
        }
    }

    /// Removes and returns the pending finding for a checkpoint that the ledger's members did not
    /// sign either.
    pub(super) fn take_unmet_quorum(&mut self, place: &str) -> Option<Finding> {
        let at = self
            .unmet_quorums
            .iter()
            .position(|finding| finding.place == place);
        at.map(|at| self.unmet_quorums.remove(at))
    }

    /// Returns the findings that were never excused.
    pub(super) fn take_unexcused(&mut self) -> Vec<Finding> {
        core::mem::take(&mut self.unmet_quorums)
    }

    pub(super) fn caveats(&self) -> Vec<String> {
        let mut caveats = Vec::new();
        if self.updated.is_some()
            && let Some(members) = &self.members
        {
            let nodes: Vec<_> = members
                .iter()
                .map(|member| member.node.to_string())
                .collect();
            caveats.push(Caveat::MembersChanged.with(&[&nodes.join(", ")]));
        }
        if self.last_rotation > TreeSize(0) {
            caveats.push(Caveat::Rotated.into());
        }

        if self.excused > 0 {
            let checkpoints = count(self.excused, "checkpoint");
            caveats.push(Caveat::UnknownMembers.with(&[&checkpoints]));
        }
        caveats
    }
}

impl Replay<'_> {
    /// The auditor's policy, after the membership changes and key rotations replayed so far.
    pub fn policy(&self) -> &Policy {
        let followed = self.trust.updated.as_ref().or(self.trust.rotated.as_ref());
        followed.unwrap_or(self.policy)
    }

    /// Sets a saved checkpoint aside if the policy lacks its key set, which a rotation may add.
    pub(super) fn defer_if_keys_unknown(&mut self, place: &str, note: &[u8]) -> bool {
        let mut found = Vec::new();
        check_note(place.to_owned(), note, self.policy(), &mut found);
        let is_unknown = matches!(&*found, [finding] if finding.code == "keyset-not-named");
        if is_unknown {
            self.trust.deferred.push((place.to_owned(), note.to_vec()));
        }
        is_unknown
    }

    /// Reports the saved checkpoints whose keys no rotation introduced.
    pub(super) fn report_deferred(&mut self) {
        for (place, note) in std::mem::take(&mut self.trust.deferred) {
            self.check_signatures(&place, &note);
        }
    }

    pub(super) fn observe_rotation(&mut self, change: &KeysChange) {
        let log = self.log.as_ref();
        self.trust.next_keys = log.and_then(|log| change.keys.key_set(&log.origin).ok());
    }

    /// Follows a rotation, if this checkpoint is the first after one. It must match the ledger and
    /// have valid log signatures. If it lacks the quorum, that finding stays open.
    pub(super) fn learn_keys(&mut self, checkpoint: &Checkpoint) {
        let handover = self.trust.handover.take();
        let Some((size, next)) = handover.filter(|(size, _)| *size == checkpoint.size) else {
            return;
        };

        let policy = self.policy();
        let Some(followed) = policy.with_rotation(&checkpoint.keyset, size, &next) else {
            return;
        };
        if followed.keysets().len() > policy.keysets().len() {
            self.trust.last_rotation = size;
        }

        self.trust.rotated = Some(self.policy.with_keys_of(&followed));
        if let Some(updated) = &mut self.trust.updated {
            *updated = followed;
        }

        // The new keys may have signed a saved checkpoint that was set aside.
        for (place, note) in std::mem::take(&mut self.trust.deferred) {
            self.since(&place, &note);
        }
        self.retain_known_roots(&checkpoint.origin);
    }

    /// Checks a note against the updated policy, then against the original. A note that lacks only
    /// the quorum is accepted provisionally, until it is known whether a later one covers it. Its
    /// report still describes the note by itself.
    pub(super) fn check_signatures(&mut self, place: &str, note: &[u8]) -> CheckedNote {
        let mut found = Vec::new();
        let mut checked = check_note(place.to_owned(), note, self.policy(), &mut found);

        let lacks_only_quorum =
            |found: &[Finding]| matches!(found, [finding] if finding.code == "quorum-not-met");
        if self.trust.updated.is_some() && lacks_only_quorum(&found) {
            found.clear();
            let original = self.trust.rotated.as_ref().unwrap_or(self.policy);
            checked = check_note(place.to_owned(), note, original, &mut found);
        }

        if self.trust.members.is_some() && lacks_only_quorum(&found) {
            self.trust.unmet_quorums.append(&mut found);
            checked.accepted = true;
        }
        self.findings.append(&mut found);
        checked
    }

    /// Updates the trusted members from a checkpoint that matches the ledger.
    pub(super) fn learn_members(&mut self, checked: &CheckedNote) {
        if checked.report.judgement.verdict == Verdict::Proved {
            let members = self.cosigners();
            self.trust.adopt_members(self.policy, members);
        }
    }
}
