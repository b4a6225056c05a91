//! Checks of notes signed by members other than those in the auditor's policy: later members
//! through the file's membership receipts, and earlier members through the policy's `former` lines.

use std::borrow::Cow;

use super::Finding;
use super::entries::is_about_the_log;
use super::notes::{CheckedNote, check_note};
use crate::audit::evidence::{Evidence, EvidenceEntry};
use crate::audit::proof::TlogProof;
use crate::audit::receipt::Receipt;
use crate::audit::succession::Succession;
use crate::entry::{Body, Entry};
use crate::trust::note::Note;
use crate::trust::policy::Policy;

/// The auditor's policy, and the policy derived from it through membership changes.
pub(crate) struct Members<'p> {
    original: &'p Policy,
    followed: Option<Policy>,
}

impl<'p> Members<'p> {
    /// Applies the changes that verify under the policy and skips the rest.
    pub(crate) fn follow(original: &'p Policy, changes: &[Receipt]) -> Self {
        let followed = Succession::new(original).and_then(|mut succession| {
            for change in changes {
                let _ = succession.follow(change);
            }
            succession.last().map(|_| succession.policy_with_former())
        });
        Self { original, followed }
    }

    /// Like [`check_note`], but retries with later and earlier members if only the quorum is
    /// missing.
    pub(crate) fn check(
        &self,
        place: &str,
        note: &[u8],
        findings: &mut Vec<Finding>,
    ) -> CheckedNote {
        let mut found = Vec::new();
        let checked = check_note(place.to_owned(), note, self.original, &mut found);
        if let Some(checkpoint) = checked
            .checkpoint
            .as_ref()
            .filter(|_| lacks_only_quorum(&found))
        {
            let former = self
                .followed
                .as_ref()
                .unwrap_or(self.original)
                .former_at(checkpoint.size);
            for policy in self.followed.iter().chain(&former) {
                let mut other = check_note(place.to_owned(), note, policy, &mut Vec::new());
                if other.accepted {
                    other
                        .report
                        .judgement
                        .reasons
                        .push(OTHER_MEMBERS.to_owned());
                    return other;
                }
            }
        }
        findings.append(&mut found);
        checked
    }

    /// Returns the evidence without membership receipts that predate the policy. The policy cannot
    /// verify them, and no claim relies on them.
    pub(super) fn without_older_changes<'e>(&self, evidence: &'e Evidence) -> Cow<'e, Evidence> {
        let mut rest = Cow::Borrowed(evidence);
        // They come last, so the other notes keep their positions.
        for (at, note) in evidence
            .notes
            .iter()
            .enumerate()
            .skip(1)
            .rev()
            .take(CHANGES_MAX)
        {
            let is_under = |entry: &EvidenceEntry| usize::try_from(entry.note) == Ok(at);
            let under = || evidence.entries.iter().filter(|entry| is_under(entry));
            if is_about_the_log(evidence) || under().count() == 0 || !under().all(is_change) {
                break;
            }
            let mut found = Vec::new();
            let size = self.check("", note.as_bytes(), &mut found).report.size;
            if lacks_only_quorum(&found) && size < Some(evidence.size) {
                let rest = rest.to_mut();
                rest.notes.remove(at);
                rest.entries.retain(|entry| !is_under(entry));
                let later = |entry: &&mut EvidenceEntry| {
                    usize::try_from(entry.note).is_ok_and(|it| it > at)
                };
                rest.entries
                    .iter_mut()
                    .filter(later)
                    .for_each(|entry| entry.note -= 1);
            }
        }
        rest
    }
}

const OTHER_MEMBERS: &str = "its signers are not the policy's current members: they are derived from the policy through \
     signed membership changes, or listed in it as former members";

/// Returns the `ledger.member` entries of the evidence as receipts.
pub(super) fn changes_in(evidence: &Evidence) -> Vec<Receipt> {
    let receipt = |source: &EvidenceEntry| {
        let note = evidence.notes.get(usize::try_from(source.note).ok()?)?;
        let (index, path) = (source.index, source.path.clone());
        let note = Note::parse(note.as_bytes()).ok()?;
        let (entry, proof) = (source.line.clone().into(), TlogProof { index, path, note });
        Some(Receipt { entry, proof })
    };
    let changes = evidence.entries.iter().filter(|source| is_change(source));
    changes.filter_map(receipt).take(CHANGES_MAX).collect()
}

/// Maximum number of membership changes: far more than a real cluster has. Each costs a copy of its
/// note.
const CHANGES_MAX: usize = 2_048;

fn is_change(source: &EvidenceEntry) -> bool {
    let is_member = |entry: Entry| matches!(entry.body, Body::Member(_));
    source.line.contains("ledger.member")
        && Entry::parse(source.line.as_bytes()).is_ok_and(is_member)
}

fn lacks_only_quorum(findings: &[Finding]) -> bool {
    matches!(findings, [only] if only.code == "quorum-not-met")
}
