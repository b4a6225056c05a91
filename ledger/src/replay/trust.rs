//! The trusted members during an audit, as the membership changes.
//!
//! A checkpoint signed by the trusted members covers all entries below it, including membership
//! changes. From there on, the ledger's members replace those in the policy. The same signatures
//! excuse earlier checkpoints that other members signed; without such a checkpoint, those remain
//! findings.

use super::Replay;
use candor_verify::checkpoint::CosignerPublic;
use candor_verify::policy::Policy;
use candor_verify::verify::notes::{CheckedNote, check_note, count};
use candor_verify::verify::{Finding, Verdict};

#[derive(Debug)]
pub(super) struct Trust {
    /// The currently trusted members; `None` if the policy's quorum cannot follow membership
    /// changes.
    members: Option<Vec<CosignerPublic>>,
    /// The policy with the current members, once they differ from the original ones.
    updated: Option<Policy>,
    /// Unmet quorums of checkpoints that no accepted one covers yet.
    open: Vec<Finding>,
    /// The number of checkpoints signed by other members and covered by an accepted checkpoint.
    excused: usize,
}

impl Trust {
    pub(super) fn new(original: &Policy) -> Self {
        Self {
            members: original.members(),
            updated: None,
            open: Vec::new(),
            excused: 0,
        }
    }

    /// Adopts the members under a checkpoint that was accepted and matches the ledger.
    fn update(&mut self, original: &Policy, members: Vec<CosignerPublic>) {
        self.excused += self.open.len();
        self.open.clear();
        if self.members.as_ref().is_some_and(|known| *known != members) {
            self.updated = original
                .with_members(&members)
                .filter(|updated| updated != original);
            self.members = Some(members);
        }
    }

    /// Removes and returns the pending finding for a checkpoint that the ledger's members did not
    /// sign either.
    pub(super) fn take_open(&mut self, place: &str) -> Option<Finding> {
        let at = self.open.iter().position(|finding| finding.place == place);
        at.map(|at| self.open.remove(at))
    }

    /// Returns the findings that were never excused.
    pub(super) fn end(&mut self) -> Vec<Finding> {
        core::mem::take(&mut self.open)
    }

    pub(super) fn caveats(&self) -> Vec<String> {
        let mut caveats = Vec::new();
        if let (Some(_), Some(members)) = (&self.updated, &self.members) {
            let nodes: Vec<_> = members.iter().map(|m| m.node.to_string()).collect();
            caveats.push(format!(
                "the membership changed: your policy was extended to nodes {} through \
                     entries signed by members that it trusts",
                nodes.join(", ")
            ));
        }
        if self.excused > 0 {
            caveats.push(format!(
                "members that are not in your policy signed {}; a later checkpoint that the \
                     policy accepts covers the same entries",
                count(self.excused, "checkpoint")
            ));
        }
        caveats
    }
}

impl Replay<'_> {
    /// Checks a note against the updated policy, then against the original. A note that lacks only
    /// the quorum is accepted provisionally, until it is known whether a later one covers it. Its
    /// report still describes the note by itself.
    pub(super) fn check(&mut self, place: &str, note: &[u8]) -> CheckedNote {
        let mut found = Vec::new();
        let updated = self.trust.updated.as_ref();
        let policy = updated.unwrap_or(self.policy);
        let mut checked = check_note(place.to_owned(), note, policy, &mut found);
        let unmet = |found: &[Finding]| matches!(found, [one] if one.code == "quorum-not-met");
        if updated.is_some() && unmet(&found) {
            found.clear();
            checked = check_note(place.to_owned(), note, self.policy, &mut found);
        }
        if self.trust.members.is_some() && unmet(&found) {
            self.trust.open.append(&mut found);
            checked.accepted = true;
        }
        self.findings.append(&mut found);
        checked
    }

    /// Updates the trusted members from a checkpoint that matches the ledger.
    pub(super) fn learn_members(&mut self, checked: &CheckedNote) {
        if checked.report.judgement.verdict == Verdict::Proved {
            let members = self.cosigners();
            self.trust.update(self.policy, members);
        }
    }
}
