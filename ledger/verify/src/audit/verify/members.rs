//! Checks of notes signed by keys or members other than those in the auditor's policy: later ones
//! through the file's receipts of changes, and earlier members through the policy's `former` lines.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::Finding;
use super::entries::is_about_the_log;
use super::known_trees::History;
use super::notes::{CheckedNote, check_note, escape_message};
use crate::audit::evidence::{Evidence, EvidenceEntry};
use crate::audit::follower::{FollowError, PolicyFollower};
use crate::audit::proof::TlogProof;
use crate::audit::receipt::Receipt;
use crate::audit::verify::caveat::Caveat;
use crate::entry::{Body, Entry};
use crate::trust::note::Note;
use crate::trust::policy::Policy;

/// The auditor's policy, and the policies derived from it through signed changes.
pub(crate) struct Members<'p> {
    /// The original members, with the key sets after all rotations.
    original: Cow<'p, Policy>,
    /// The policy after all changes, if the members changed.
    followed: Option<Policy>,
    /// Remarks on the rotations that were followed or refused.
    pub(crate) caveats: Vec<String>,
}

impl<'p> Members<'p> {
    /// Applies the changes that verify under the policy and skips the rest.
    pub(crate) fn follow(
        original: &'p Policy,
        changes: &[Receipt],
        history: Option<&History<'_>>,
    ) -> Self {
        let mut policy_follower = PolicyFollower::new(original);
        let mut caveats = Vec::new();
        for change in changes {
            let followed = policy_follower.follow_if(change, |_, checkpoint| {
                history.is_some_and(|history| history.witnesses(checkpoint))
            });
            if let Err(error @ (FollowError::NotWitnessed(_) | FollowError::Refused { .. })) =
                followed
            {
                caveats.push(escape_message(&error.to_string()));
            }
        }

        let rotated = original.with_keys_of(policy_follower.policy());
        let latest = policy_follower.policy_with_former();
        let followed = if latest == rotated {
            None
        } else {
            Some(latest)
        };
        let original = if rotated == *original {
            Cow::Borrowed(original)
        } else {
            caveats.push(ROTATED.to_owned());
            Cow::Owned(rotated)
        };

        Self {
            original,
            followed,
            caveats,
        }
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
        let checked = check_note(place.to_owned(), note, &self.original, &mut found);
        if let Some(checkpoint) = &checked.checkpoint
            && lacks_only_quorum(&found)
        {
            let former = self
                .followed
                .as_ref()
                .unwrap_or(&self.original)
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

    /// Returns the evidence without the receipts of changes that predate the policy. The policy cannot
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
            if is_about_the_log(evidence) || !proves_only_changes(evidence, at) {
                break;
            }

            let mut found = Vec::new();
            let size = self.check("", note.as_bytes(), &mut found).report.size;
            let has_older_keys = matches!(&*found, [only] if only.code == "keyset-not-named");
            if (lacks_only_quorum(&found) || has_older_keys) && size < Some(evidence.size) {
                let rest = rest.to_mut();
                rest.notes.remove(at);
                rest.entries.retain(|entry| !is_under(entry));

                // The notes after the removed one have moved up.
                for entry in &mut rest.entries {
                    if usize::try_from(entry.note).is_ok_and(|position| position > at) {
                        entry.note -= 1;
                    }
                }
            }
        }
        rest
    }
}

const OTHER_MEMBERS: &str = "its signers are not the policy's current members: they are derived from the policy through \
     signed membership changes, or listed in it as former members";

/// The caveat for a policy that was extended to new keys.
pub const ROTATED: &str = Caveat::Rotated.text();

/// Whether the note at this position is in the file only for the receipts of changes.
pub(super) fn proves_only_changes(evidence: &Evidence, note: usize) -> bool {
    let is_under = |entry: &&EvidenceEntry| usize::try_from(entry.note) == Ok(note);
    let under = || evidence.entries.iter().filter(is_under);
    under().all(|entry| is_change(entry) || is_seal(entry)) && under().any(is_change)
}

/// Returns the `ledger.member` and `ledger.keys` entries of the evidence as receipts, with the seal
/// that follows each rotation.
pub(super) fn changes_in(evidence: &Evidence) -> Vec<Receipt> {
    let receipt = |source: &EvidenceEntry| {
        let note = evidence.notes.get(usize::try_from(source.note).ok()?)?;
        let index = source.index;
        let path = source.path.clone();
        let note = Note::parse(note.as_bytes()).ok()?;
        let entry = source.line.clone().into();
        let proof = TlogProof { index, path, note };
        Some(Receipt { entry, proof })
    };

    // The notes that cover a rotation whose seal has not been reached yet.
    let mut unsealed = BTreeSet::new();
    let changes = evidence.entries.iter().filter(|source| {
        if is_rotation(source) {
            unsealed.insert(source.note);
        }
        is_change(source) || (is_seal(source) && unsealed.remove(&source.note))
    });
    changes.filter_map(receipt).take(CHANGES_MAX).collect()
}

/// Maximum number of changes: far more than a real cluster has. Each costs a copy of its
/// note.
const CHANGES_MAX: usize = 2_048;

fn is_change(source: &EvidenceEntry) -> bool {
    matches!(
        parse_if_mentions(source, "ledger.member"),
        Some(Body::Member(_))
    ) || is_rotation(source)
}

fn is_rotation(source: &EvidenceEntry) -> bool {
    matches!(
        parse_if_mentions(source, "ledger.keys"),
        Some(Body::Keys(_))
    )
}

fn is_seal(source: &EvidenceEntry) -> bool {
    matches!(
        parse_if_mentions(source, "ledger.seal"),
        Some(Body::Seal(_))
    )
}

/// Parses an entry only if it contains the name of an operation, which few do.
fn parse_if_mentions(source: &EvidenceEntry, op: &str) -> Option<Body> {
    if !source.line.contains(op) {
        return None;
    }
    Some(Entry::parse(source.line.as_bytes()).ok()?.body)
}

fn lacks_only_quorum(findings: &[Finding]) -> bool {
    matches!(findings, [only] if only.code == "quorum-not-met")
}
