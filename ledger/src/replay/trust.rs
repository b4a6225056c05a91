//! Whom the audit believes while members come and go.
//!
//! A checkpoint that the trusted members signed covers all entries below it, and so each change of
//! members among them. From there on the members that the ledger names stand in the policy for
//! those that it named. Checkpoints from before, which others signed, are excused by the same
//! signatures; without such a checkpoint they stay findings.

use super::Replay;
use candor_verify::checkpoint::CosignerPublic;
use candor_verify::policy::Policy;
use candor_verify::verify::notes::{CheckedNote, check_note, count};
use candor_verify::verify::{Finding, Verdict};

#[derive(Debug)]
pub(super) struct Trust {
    /// Whom the policy trusts by now; `None` when its quorum cannot follow the members.
    members: Option<Vec<CosignerPublic>>,
    /// The given policy with them, once they are others.
    grown: Option<Policy>,
    /// Unmet quorums of checkpoints that no accepted one covers yet.
    open: Vec<Finding>,
    /// Checkpoints by others than the members of the policy that an accepted one covers.
    excused: usize,
}

impl Trust {
    pub(super) fn new(given: &Policy) -> Self {
        Self {
            members: given.members(),
            grown: None,
            open: Vec::new(),
            excused: 0,
        }
    }

    /// A checkpoint over entries that name these members was accepted, and agrees with the ledger.
    fn grow(&mut self, given: &Policy, members: Vec<CosignerPublic>) {
        self.excused += self.open.len();
        self.open.clear();
        if self.members.as_ref().is_some_and(|known| *known != members) {
            self.grown = given.with_members(&members).filter(|grown| grown != given);
            self.members = Some(members);
        }
    }

    /// Takes back what was said of a checkpoint that the ledger's members did not sign either.
    pub(super) fn take_open(&mut self, place: &str) -> Option<Finding> {
        let at = self.open.iter().position(|finding| finding.place == place);
        at.map(|at| self.open.remove(at))
    }

    /// What nothing excused.
    pub(super) fn end(&mut self) -> Vec<Finding> {
        core::mem::take(&mut self.open)
    }

    pub(super) fn caveats(&self) -> Vec<String> {
        let mut caveats = Vec::new();
        if let (Some(_), Some(members)) = (&self.grown, &self.members) {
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
    /// Judges a note by the policy as it has grown, then as it was given. One that lacks nothing
    /// but the quorum counts as accepted until it is known whether a later one covers it; its
    /// report says what it is by itself.
    pub(super) fn check(&mut self, place: &str, note: &[u8]) -> CheckedNote {
        let mut found = Vec::new();
        let grown = self.trust.grown.as_ref();
        let policy = grown.unwrap_or(self.policy);
        let mut checked = check_note(place.to_owned(), note, policy, &mut found);
        let unmet = |found: &[Finding]| matches!(found, [one] if one.code == "quorum-not-met");
        if grown.is_some() && unmet(&found) {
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

    /// Learns the members from a checkpoint that agrees with the ledger.
    pub(super) fn learn_members(&mut self, checked: &CheckedNote) {
        if checked.report.judgement.verdict == Verdict::Proved {
            let members = self.cosigners();
            self.trust.grow(self.policy, members);
        }
    }
}
