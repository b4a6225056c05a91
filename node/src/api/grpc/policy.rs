//! The trust policy, and the receipts by which an older policy leads to it.

use bytes::Bytes;
use candor_ledger::entry::Body;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::proof::TlogProof;
use candor_ledger::receipt::Receipt;

use super::Api;
use crate::commit::applied::cosigners;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// Maximum number of changes in one response. Each has a note of 31 KiB, so they total 1 MiB.
const CHANGES_MAX: usize = 32;

impl<E: Env> Api<E> {
    /// Returns the policy with the current members, every key set whose rotation is sealed, and
    /// the genesis as a pin.
    pub(super) fn policy_text(&self) -> Result<String, ApiError> {
        let log = self.log_state()?;
        let history = self.ledger.reader.key_history(&log)?;

        // The ledger's rules and `admit_keys` accept only keys that are valid in a trust policy.
        let invalid = |problem: String| ApiError::new(ErrorCode::Internal, problem);
        let first = history
            .first()
            .expect("invariant: the history starts with the genesis");
        let mut policy = Policy::for_cluster(&first.keys, &cosigners(&log))
            .map_err(|error| invalid(error.to_string()))?;

        for (retired, next) in history.iter().zip(history.iter().skip(1)) {
            let Some(last_size) = retired.last_size else {
                break;
            };
            let rotated = policy.with_rotation(&retired.keys.id(), last_size, &next.keys);
            let seq = next.seq;
            policy = rotated
                .ok_or_else(|| invalid(format!("a policy cannot list the keys of entry {seq}")))?;
        }

        let genesis = self.ledger.reader.root_at(TreeSize(1))?;
        Ok(policy.with_genesis(&log.origin, genesis).to_text())
    }

    /// Returns the receipts of the changes of members and keys starting at `from`, and whether more
    /// follow. A rotation also has the receipt of its seal, which shows that the checkpoint is the
    /// first after it.
    pub(super) fn signed_changes(&self, from: Seq) -> Result<(Vec<Bytes>, bool), ApiError> {
        let reader = &self.ledger.reader;
        let mut receipts = Vec::new();
        let sizes = reader.checkpoints_of_changes().into_iter();
        for size in sizes.filter(|size| size.covers(from)) {
            let changes = reader.changes_first_covered(size)?;
            if changes.is_empty() {
                continue;
            }

            let note = reader.checkpoint(size)?;
            let Some(note) = note.and_then(|note| Note::parse(note.as_bytes()).ok()) else {
                continue;
            };

            let has_rotation = changes
                .iter()
                .any(|change| matches!(change.body, Body::Keys(_)));
            let seal = if has_rotation { size.last() } else { None };
            let changes = changes.iter().map(|change| change.seq).chain(seal);
            for seq in changes.filter(|seq| *seq >= from) {
                if receipts.len() >= CHANGES_MAX {
                    return Ok((receipts, true));
                }

                let receipt = Receipt {
                    entry: reader.entry(seq)?,
                    proof: TlogProof {
                        index: seq,
                        path: reader.inclusion(seq, size)?,
                        note: note.clone(),
                    },
                };
                receipts.push(receipt.encode().into());
            }
        }
        Ok((receipts, false))
    }
}
