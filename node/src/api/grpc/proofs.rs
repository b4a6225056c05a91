//! Builds the proofs in a response: chooses a checkpoint, waits for it, and computes the paths.

use bytes::Bytes;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;
use candor_proto::audit_v1::{CheckpointProof, Proof};
use candor_proto::error_metadata;
use tokio::time::Instant;

use super::Api;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// The checkpoint that all proofs in one response lead to.
#[derive(Clone, Debug)]
pub(super) struct ProofBase {
    pub(super) size: TreeSize,
    /// Empty if the caller already has the note.
    note: Bytes,
}

impl ProofBase {
    pub(super) fn into_note(self) -> Bytes {
        self.note
    }
}

impl<E: Env> Api<E> {
    /// Waits for a checkpoint that covers `seq` and was sealed at `not_before` or later. Returns
    /// `false` if the deadline passes first. A condition that is `None` is always met.
    pub(super) async fn wait_for_seal(
        &self,
        seq: Option<Seq>,
        not_before: Option<Micros>,
        deadline: Instant,
    ) -> bool {
        let mut applying = self.ledger.applying.clone();
        let applied = *applying.borrow();
        let is_too_old = not_before.is_some_and(|time| applied.sealed_time < time);
        let wanted = if is_too_old { applied.size.last() } else { seq };
        if let Some(wanted) = wanted
            && !applied.sealed.covers(wanted)
        {
            self.cluster.proposer.want_sealed(wanted);
        }

        let sealed_in_time = applying.wait_for(|applied| {
            seq.is_none_or(|seq| applied.sealed.covers(seq))
                && not_before.is_none_or(|time| applied.sealed_time >= time)
        });
        matches!(
            tokio::time::timeout_at(deadline, sealed_in_time).await,
            Ok(Ok(_))
        )
    }

    /// Chooses the checkpoint for a response. Prefers the one that the client already knows, if it
    /// is still stored, covers all of `seqs` and is recent enough, because then no note has to be
    /// sent or verified. Otherwise returns the newest.
    pub(super) fn choose_base(
        &self,
        known: TreeSize,
        seqs: &[Seq],
        not_before: Option<Micros>,
    ) -> Result<Option<ProofBase>, ApiError> {
        if known > TreeSize(0)
            && seqs.iter().all(|seq| known.covers(*seq))
            && let Some(sealed) = self.ledger.reader.sealed(known)
            && not_before.is_none_or(|time| sealed >= time)
        {
            let note = Bytes::new();
            return Ok(Some(ProofBase { size: known, note }));
        }

        let newest = self.ledger.reader.newest_note()?;
        Ok(newest.map(|(size, note)| ProofBase { size, note }))
    }

    /// Returns the checkpoint of this size with its note, or `None` if it is not stored.
    pub(super) fn base_at(&self, size: TreeSize) -> Result<Option<ProofBase>, ApiError> {
        let note = self.ledger.reader.checkpoint(size)?.map(Bytes::from);
        Ok(note.map(|note| ProofBase { size, note }))
    }

    /// Returns the checkpoint's note, and the consistency path between it and the `known` one if
    /// this node can compute that. A caller who knows this very checkpoint gets only its size.
    pub(super) fn checkpoint_proof(
        &self,
        base: &ProofBase,
        known: TreeSize,
    ) -> Result<CheckpointProof, ApiError> {
        if base.size == known {
            let size = known.0;
            return Ok(CheckpointProof {
                size,
                note: Bytes::new(),
                consistency: Vec::new(),
            });
        }

        let older = known.min(base.size);
        let newer = known.max(base.size);
        let path = if older == TreeSize(0) || newer > self.ledger.reader.size() {
            Vec::new()
        } else {
            self.ledger.reader.consistency(older, newer)?
        };
        Ok(CheckpointProof {
            size: base.size.0,
            note: base.note.clone(),
            consistency: hashes(&path),
        })
    }

    /// Returns an entry, with its inclusion path if `base` covers it, and otherwise with size 0.
    /// Without a `line`, the entry is read from the ledger.
    pub(super) fn proof(
        &self,
        seq: Seq,
        line: Option<Bytes>,
        base: Option<&ProofBase>,
    ) -> Result<Proof, ApiError> {
        let entry = match line {
            Some(line) => line,
            None => Bytes::from(self.ledger.reader.entry(seq)?),
        };

        let covering = base.filter(|base| base.size.covers(seq));
        let (path, size) = match covering {
            Some(base) => (
                hashes(&self.ledger.reader.inclusion(seq, base.size)?),
                base.size.0,
            ),
            None => (Vec::new(), 0),
        };
        Ok(Proof {
            entry,
            index: seq.0,
            path,
            size,
        })
    }
}

/// Returns the error for an entry that no checkpoint covers yet.
pub(super) fn not_sealed(seq: Seq) -> ApiError {
    let message = format!("entry {seq} is committed and not sealed yet");
    ApiError::new(ErrorCode::NotSealed, message).with(error_metadata::SEQ, seq)
}

pub(super) fn hashes(path: &[NodeHash]) -> Vec<Bytes> {
    path.iter()
        .map(|hash| Bytes::copy_from_slice(&hash.0))
        .collect()
}
