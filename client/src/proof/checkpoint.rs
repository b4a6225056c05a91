//! Checkpoints verified against the trust policy, and contradictions between them.

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::{NodeId, TreeSize};
use candor_ledger::note::Note;
use candor_ledger::policy::{Caveat, Policy, Refusal};
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;

use crate::proof::unproven::Unproven;

/// A checkpoint whose note satisfies the client's trust policy: three log signatures and the
/// policy's quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedCheckpoint {
    note: Note,
    checkpoint: Checkpoint,
    vouched: Vec<NodeId>,
    witnessed: Vec<String>,
    unknown: Vec<String>,
    caveats: Vec<Caveat>,
    /// The membership changes up to this checkpoint, for evidence. Empty if they were not
    /// requested.
    pub(crate) changes: Vec<Receipt>,
    /// The genesis entry with its inclusion path, for evidence. `None` if it was not requested.
    pub(crate) genesis: Option<(String, Vec<NodeHash>)>,
}

/// The size and time of a verified checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AsOf {
    /// Number of entries that the checkpoint covers.
    pub size: TreeSize,
    /// Time of the seal.
    pub sealed: Micros,
}

impl VerifiedCheckpoint {
    /// Parses and verifies a signed note of the log named `origin`.
    pub(crate) fn accept(bytes: &[u8], policy: &Policy, origin: &str) -> Result<Self, Unproven> {
        let invalid = |problem: String| Unproven::Policy(problem);
        let note = Note::parse(bytes).map_err(|error| invalid(error.to_string()))?;
        let verdict = policy.check(&note);
        let Some(checkpoint) = verdict.accepted().cloned() else {
            let reasons: Vec<_> = verdict.refusals.iter().map(ToString::to_string).collect();
            let reasons = reasons.join("; ");
            return Err(match verdict.refusals.as_slice() {
                [Refusal::Quorum { .. }] => Unproven::Quorum(reasons),
                _ => invalid(reasons),
            });
        };

        if checkpoint.origin != origin {
            return Err(Unproven::differs(
                "the checkpoint's origin",
                origin,
                checkpoint.origin,
            ));
        }

        Ok(Self {
            vouched: verdict.vouched.iter().map(|vouched| vouched.node).collect(),
            witnessed: verdict
                .witnessed
                .into_iter()
                .map(|witness| witness.name)
                .collect(),
            unknown: verdict.unknown.into_iter().map(|(name, _)| name).collect(),
            caveats: verdict.caveats,
            changes: Vec::new(),
            genesis: None,
            checkpoint,
            note,
        })
    }

    /// The complete signed note.
    pub fn note(&self) -> &Note {
        &self.note
    }

    /// The checkpoint in the note.
    pub fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// The number of entries that the checkpoint covers.
    pub fn size(&self) -> TreeSize {
        self.checkpoint.size
    }

    /// The ledger time of the seal.
    pub fn sealed(&self) -> Micros {
        self.checkpoint.sealed
    }

    /// The checkpoint's size and time.
    pub fn as_of(&self) -> AsOf {
        AsOf {
            size: self.size(),
            sealed: self.sealed(),
        }
    }

    /// The nodes in the trust policy that recomputed and cosigned the checkpoint.
    pub fn vouched(&self) -> &[NodeId] {
        &self.vouched
    }

    /// The witnesses that cosigned the checkpoint, by their names in the trust policy.
    pub fn witnessed(&self) -> &[String] {
        &self.witnessed
    }

    /// The names on signatures by keys that are not in the trust policy. They are ignored.
    pub fn unknown(&self) -> &[String] {
        &self.unknown
    }

    /// The limits of what the checkpoint proves, for display to the user.
    pub fn caveats(&self) -> &[Caveat] {
        &self.caveats
    }

    /// Explains why this and another verified checkpoint of the same log cannot both be true. Looks
    /// only at their texts: each size has one checkpoint, and time never goes backwards.
    pub(crate) fn contradicts(&self, other: &Self) -> Option<String> {
        let (first, second) = if self.size() <= other.size() {
            (&self.checkpoint, &other.checkpoint)
        } else {
            (&other.checkpoint, &self.checkpoint)
        };
        if first.size == second.size && first != second {
            return Some(format!(
                "two different checkpoints of size {} are signed",
                first.size
            ));
        }

        if first.sealed > second.sealed {
            return Some(format!(
                "size {} was sealed at {}, later than the greater size {} at {}",
                first.size, first.sealed, second.size, second.sealed
            ));
        }
        None
    }
}
