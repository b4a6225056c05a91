//! The audit of the checkpoint that a file rests on: its signatures under a policy that follows the
//! file's receipts of changes, and its consistency with what is known outside the operator.

use super::entries::{is_about, is_about_the_log};
use super::known_trees::{History, for_outcome, reject};
use super::members::{Members, proves_only_changes};
use super::notes::CheckedNote;
use super::{Fault, Finding, NoteReport, Outcome};
use crate::audit::anchoring::{AuditOptions, OutsideProofs, OutsideReport};
use crate::audit::evidence::end::is_end;
use crate::audit::evidence::{Claim, Evidence, EvidenceEntry};
use crate::audit::receipt::Receipt;
use crate::entry::Entry;
use crate::format::ids::{Seq, TreeSize};
use crate::tree::leaf_hash;
use crate::trust::checkpoint::Checkpoint;
use crate::trust::keyset::KeySet;
use crate::trust::policy::Policy;

/// The result of [`verify_checkpoint`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckpointVerdict {
    /// The checkpoint, if it meets every requirement.
    pub checkpoint: Option<Checkpoint>,
    /// The signatures that verified.
    pub note: NoteReport,
    /// The outside evidence for it.
    pub outside: OutsideReport,
    /// The reasons that it was not accepted.
    pub findings: Vec<Finding>,
}

/// Verifies a checkpoint as the basis of a verdict about its first `needed` entries: the policy's
/// signatures, genesis pin and witnesses, and the auditor's saved checkpoints. The policy follows
/// `changes`, which are receipts by ascending position.
pub fn verify_checkpoint(
    note: &[u8],
    changes: &[Receipt],
    proofs: &OutsideProofs,
    needed: TreeSize,
    policy: &Policy,
    options: &AuditOptions,
) -> CheckpointVerdict {
    let audit = CheckpointAudit::new(note, changes, proofs, policy, options);
    let mut findings = Vec::new();
    let mut checked = audit.members.check("checkpoint", note, &mut findings);
    let outside = audit.judge(needed, &mut checked, &mut findings);

    CheckpointVerdict {
        checkpoint: if findings.is_empty() {
            checked.checkpoint
        } else {
            None
        },
        note: checked.report,
        outside: for_outcome(outside, Outcome::of(&findings)),
        findings,
    }
}

/// The audit of a checkpoint, in progress.
pub(crate) struct CheckpointAudit<'p> {
    pub(crate) members: Members<'p>,
    /// `None` if the checkpoint is unreadable.
    pub(crate) history: Option<History<'p>>,
    since: Vec<(String, Vec<u8>)>,
    /// Whether the verdict uses anything from outside. It is then about one history only.
    uses_outside: bool,
}

impl<'p> CheckpointAudit<'p> {
    pub(crate) fn new(
        note: &[u8],
        changes: &[Receipt],
        proofs: &OutsideProofs,
        policy: &'p Policy,
        options: &AuditOptions,
    ) -> Self {
        let mut history = History::new(note, proofs, policy, options);
        let members = Members::follow(policy, changes, history.as_ref());
        if let Some(history) = &mut history {
            history.accept_stamped(|note| members.check("", note, &mut Vec::new()).accepted);
        }

        let mut origins = policy.keysets().iter().map(KeySet::origin);
        let is_pinned = origins.any(|origin| policy.genesis(origin).is_some());
        Self {
            members,
            history,
            since: options.since.clone(),
            uses_outside: is_pinned
                || policy.witnessed().is_some()
                || policy.retired_algorithms().next().is_some()
                || !proofs.is_empty()
                || !options.since.is_empty(),
        }
    }

    /// Judges the checkpoint for a verdict about its first `needed` entries.
    pub(crate) fn judge(
        self,
        needed: TreeSize,
        checkpoint: &mut CheckedNote,
        findings: &mut Vec<Finding>,
    ) -> OutsideReport {
        let Some(mut history) = self.history else {
            return OutsideReport::default();
        };

        for (place, note) in &self.since {
            history.compare_saved(&self.members.check(place, note, findings));
        }

        let mut report = history.judge(needed, checkpoint, findings);
        report.caveats.extend(self.members.caveats);
        report
    }

    /// Judges the notes of evidence, of which `newest` is the one that this audit began with.
    pub(super) fn judge_evidence(
        mut self,
        evidence: &Evidence,
        newest: &str,
        notes: &mut [CheckedNote],
        findings: &mut Vec<Finding>,
    ) -> OutsideReport {
        if let Some(history) = &mut self.history
            && let Some(genesis) = evidence.entry(Seq(0))
        {
            history.add_genesis(leaf_hash(genesis.line.as_bytes()), &genesis.path);
        }

        let is_linked = |note: &CheckedNote| match (&self.history, &note.checkpoint) {
            (Some(history), Some(checkpoint)) => history.contains(checkpoint),
            _ => false,
        };
        for (at, note) in notes.iter_mut().enumerate() {
            if self.uses_outside && note.accepted && !is_linked(note) && is_relied_on(evidence, at)
            {
                let problem = "nothing proves that this checkpoint and the newest one belong to \
                     the same history";
                let code = "checkpoint-not-linked";
                let place = note.report.place.clone();
                let finding = Finding::new(Fault::PolicyNotMet, code, place, problem);
                reject(note, &finding);
                findings.push(finding);
            }
        }

        let at = evidence.notes.iter().position(|note| note == newest);
        match at.and_then(|at| notes.get_mut(at)) {
            Some(checkpoint) => self.judge(needed_size(evidence), checkpoint, findings),
            None => OutsideReport::default(),
        }
    }
}

/// Returns the first note that states the evidence's size, or `""` if none does.
pub(super) fn newest_note(evidence: &Evidence) -> &str {
    let size = evidence.size.to_string();
    let mut notes = evidence.notes.iter();
    // A checkpoint states its size on the second line.
    let newest = notes.find(|note| note.split('\n').nth(1) == Some(&size));
    newest.map_or("", String::as_str)
}

/// Whether a claim can rest on the note at this position.
fn is_relied_on(evidence: &Evidence, note: usize) -> bool {
    let is_under = |entry: &EvidenceEntry| usize::try_from(entry.note) == Ok(note);
    let is_claimed = |claim: &Claim| match claim {
        Claim::Entry { seq } => evidence.entry(*seq).is_some_and(is_under),
        _ => false,
    };
    !proves_only_changes(evidence, note) || evidence.claims.iter().any(is_claimed)
}

/// Returns the number of entries up to the last one that the evidence is about. Its end does not
/// count, so that an outage of the witnesses does not spoil evidence of what they had seen.
fn needed_size(evidence: &Evidence) -> TreeSize {
    let is_subject = |source: &&EvidenceEntry| {
        let entry = Entry::parse(source.line.as_bytes());
        is_about_the_log(evidence)
            || entry.is_ok_and(|entry| is_about(&entry, evidence) && !is_end(&entry))
    };

    let last = evidence.entries.iter().rev().find(is_subject);
    match last {
        Some(last) => TreeSize(last.index.0.saturating_add(1)),
        None => evidence.size,
    }
}
