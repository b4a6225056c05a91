//! Turns the `CheckpointProof` in a response into a verified checkpoint.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::ids::TreeSize;
use candor_ledger::tree::{NodeHash, verify_consistency};
use candor_macros::compiled_once;
use candor_proto::audit_v1::{CheckpointProof, GetConsistencyRequest};

use crate::error::VerificationError;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::entry::parse_hashes;
use crate::proof::misbehaviour::Misbehaviour;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;

/// Timeout for fetching a consistency proof. It is short because other responses wait for it.
const LINK_TIMEOUT: Duration = Duration::from_secs(2);

/// A log's root hash at a given size.
#[derive(Clone, Copy)]
struct TreeHead {
    size: TreeSize,
    root: NodeHash,
}

impl TreeHead {
    fn new(checkpoint: &VerifiedCheckpoint) -> Self {
        Self {
            size: checkpoint.size(),
            root: checkpoint.checkpoint().root,
        }
    }

    /// Proves that this known tree head and a received one belong to the same log.
    fn link(self, received: Self, path: &[NodeHash]) -> Result<(), Unproven> {
        let (old, new) = if self.size <= received.size {
            (self, received)
        } else {
            (received, self)
        };
        let known = self.size;
        let shown = received.size;
        verify_consistency(old.size, &old.root, new.size, &new.root, path)
            .map_err(|_| Unproven::Consistency { known, shown })
    }
}

impl Inner {
    /// Verifies a response's checkpoint: its signatures against the trust policy, and its
    /// consistency with the stored checkpoints. `channel.known` is the checkpoint that the request
    /// announced.
    ///
    /// The result may be older than the latest stored checkpoint, but never older than the one
    /// known when the request was sent.
    #[compiled_once]
    pub(crate) async fn verify_checkpoint(
        &self,
        channel: &NodeChannel,
        proof: Option<&CheckpointProof>,
    ) -> Result<Option<Arc<VerifiedCheckpoint>>, VerificationError> {
        let Some(proof) = proof else {
            return Ok(None);
        };

        let size = TreeSize(proof.size);
        if proof.note.is_empty() {
            let known = channel
                .known
                .as_ref()
                .filter(|known| known.size() == size)
                .ok_or(Unproven::Missing("the checkpoint's note"))?;
            return Ok(Some(Arc::clone(known)));
        }
        if let Some(accepted) = self.already_verified(channel, size, &proof.note) {
            return Ok(Some(accepted));
        }

        let _advance = self.checkpoints.advance.lock().await;
        // Another call may have verified this checkpoint in the meantime.
        if let Some(accepted) = self.already_verified(channel, size, &proof.note) {
            return Ok(Some(accepted));
        }
        self.prove(channel, proof).await.map(Some)
    }

    /// Returns the already verified checkpoint with this text, unless it is older than the one that
    /// the request announced.
    fn already_verified(
        &self,
        channel: &NodeChannel,
        size: TreeSize,
        note: &[u8],
    ) -> Option<Arc<VerifiedCheckpoint>> {
        let accepted = self.checkpoints.accepted(size, note);
        accepted.filter(|accepted| accepted.size().0 >= channel.known_size())
    }

    /// Verifies a checkpoint that is new to this client. The caller holds `advance`.
    async fn prove(
        &self,
        channel: &NodeChannel,
        proof: &CheckpointProof,
    ) -> Result<Arc<VerifiedCheckpoint>, VerificationError> {
        let checkpoint = match self.trust.accept_following(channel, &proof.note).await {
            // The checkpoint predates a membership change that this client has already followed.
            Err(Unproven::Quorum(_)) if proof.size < channel.known_size() => {
                let received = TreeSize(proof.size);
                let known = TreeSize(channel.known_size());
                return Err(VerificationError::Behind { received, known });
            }
            accepted => accepted?,
        };
        let received = TreeHead::new(&checkpoint);
        if received.size != TreeSize(proof.size) {
            return Err(
                Unproven::differs("the checkpoint's size", proof.size, received.size).into(),
            );
        }

        if let Some((stored, explanation)) = self.checkpoints.contradiction(&checkpoint) {
            let misbehaviour = Misbehaviour::from_checkpoints(explanation, &stored, &checkpoint);
            return Err(VerificationError::Misbehaviour(Box::new(misbehaviour)));
        }

        match self.checkpoints.newest() {
            None => self.link_to_pins(channel, received).await?,
            Some(newest) => {
                reject_lagging(channel, received, proof)?;
                // The response's proof starts at the announced checkpoint. If another call has
                // stored a newer one since, a proof from that one has to be fetched.
                let is_announced = newest.size().0 == channel.known_size();
                let sent = if is_announced {
                    Some(proof.consistency.as_slice())
                } else {
                    None
                };
                self.link(channel, TreeHead::new(&newest), received, sent)
                    .await?;
            }
        }

        let checkpoint = Arc::new(checkpoint);
        self.checkpoints.admit(&checkpoint, self.env.now())?;
        Ok(checkpoint)
    }

    /// Checks consistency with the roots that count as known from the start: those pinned in the
    /// trust policy, and that of a stored checkpoint which the policy no longer accepts.
    async fn link_to_pins(
        &self,
        channel: &NodeChannel,
        received: TreeHead,
    ) -> Result<(), VerificationError> {
        let pins = self
            .trust
            .configured
            .pins()
            .iter()
            .filter(|pin| pin.origin == self.origin)
            .map(|pin| (pin.size, pin.root));
        for (size, root) in pins.chain(self.checkpoints.former()) {
            if received.size < size {
                return Err(VerificationError::Behind {
                    received: received.size,
                    known: size,
                });
            }
            let known = TreeHead { size, root };
            self.link(channel, known, received, None).await?;
        }
        Ok(())
    }

    /// Proves that the known and the received tree head belong to the same log. `sent` is the
    /// response's consistency proof, if it links these two. Otherwise the proof is fetched from the
    /// endpoint.
    async fn link(
        &self,
        channel: &NodeChannel,
        known: TreeHead,
        received: TreeHead,
        sent: Option<&[bytes::Bytes]>,
    ) -> Result<(), VerificationError> {
        let path = match sent {
            Some(path) => parse_hashes(path)?,
            None => consistency_path(channel, known.size, received.size).await?,
        };
        Ok(known.link(received, &path)?)
    }
}

/// Verifies with a consistency proof that two checkpoints belong to the same log.
pub(crate) fn check_consistency(
    first: &VerifiedCheckpoint,
    second: &VerifiedCheckpoint,
    path: &[bytes::Bytes],
) -> Result<(), VerificationError> {
    if let Some(explanation) = first.contradicts(second) {
        let misbehaviour = Misbehaviour::from_checkpoints(explanation, first, second);
        return Err(VerificationError::Misbehaviour(Box::new(misbehaviour)));
    }
    Ok(TreeHead::new(first).link(TreeHead::new(second), &parse_hashes(path)?)?)
}

/// Rejects a checkpoint smaller than the one that the request announced. The endpoint is merely
/// lagging, which is harmless, but any consistency proof that it sent must be valid.
fn reject_lagging(
    channel: &NodeChannel,
    received: TreeHead,
    proof: &CheckpointProof,
) -> Result<(), VerificationError> {
    let announced = channel.known.as_deref().map(TreeHead::new);
    let Some(announced) = announced.filter(|announced| received.size < announced.size) else {
        return Ok(());
    };

    let path = parse_hashes(&proof.consistency)?;
    if !path.is_empty() {
        announced.link(received, &path)?;
    }
    Err(VerificationError::Behind {
        received: received.size,
        known: announced.size,
    })
}

async fn consistency_path(
    channel: &NodeChannel,
    first: TreeSize,
    second: TreeSize,
) -> Result<Vec<NodeHash>, VerificationError> {
    if first == second {
        return Ok(Vec::new());
    }

    let mut channel = channel.clone();
    channel.timeout = channel.timeout.min(LINK_TIMEOUT);
    let send = || async {
        let request = channel.request(GetConsistencyRequest {
            old_size: first.min(second).0,
            new_size: first.max(second).0,
        });
        channel.audit().get_consistency(request).await
    };
    let response = channel
        .follow_up(send)
        .await
        .map_err(VerificationError::ProofUnavailable)?;
    Ok(parse_hashes(&response.path)?)
}
