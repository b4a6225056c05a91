//! From a reply's `CheckpointProof` to a checkpoint that may be believed.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::ids::TreeSize;
use candor_ledger::tree::{NodeHash, verify_consistency};
use candor_proto::audit_v1::{CheckpointProof, GetConsistencyRequest};

use crate::error::Doubt;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::entry::hashes;
use crate::proof::misbehaviour::Misbehaviour;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::Line;
use crate::transport::inner::Inner;

/// How long an endpoint may take over a consistency path, while other answers wait for it.
const LINK_TIMEOUT: Duration = Duration::from_secs(2);

/// The root that a log had at a size.
#[derive(Clone, Copy)]
struct TreeHead {
    size: TreeSize,
    root: NodeHash,
}

impl TreeHead {
    fn of(checkpoint: &VerifiedCheckpoint) -> Self {
        Self {
            size: checkpoint.size(),
            root: checkpoint.checkpoint().root,
        }
    }

    /// Proves that this one, which is known, and the one shown are of one log.
    fn link(self, shown: Self, path: &[NodeHash]) -> Result<(), Unproven> {
        let (old, new) = if self.size <= shown.size {
            (self, shown)
        } else {
            (shown, self)
        };
        verify_consistency(old.size, &old.root, new.size, &new.root, path)
            .map_err(|_| self.not_linked(shown))
    }

    fn not_linked(self, shown: Self) -> Unproven {
        let (known, shown) = (self.size, shown.size);
        Unproven::Consistency { known, shown }
    }
}

impl Inner {
    /// Verifies the checkpoint of a reply: signatures under the policy, and consistency with what
    /// is remembered. `line.known` is what the request told the endpoint.
    ///
    /// The answer may be older than the newest that is remembered by now, never older than what was
    /// remembered when the request was sent.
    pub(crate) async fn establish(
        &self,
        line: &Line,
        proof: Option<&CheckpointProof>,
    ) -> Result<Option<Arc<VerifiedCheckpoint>>, Doubt> {
        let Some(proof) = proof else {
            return Ok(None);
        };
        let size = TreeSize(proof.size);
        if proof.note.is_empty() {
            let known = line.known.as_ref().filter(|known| known.size() == size);
            let known = known.ok_or(Unproven::Missing("the checkpoint's note"))?;
            return Ok(Some(Arc::clone(known)));
        }
        if let Some(accepted) = self.seen(line, size, &proof.note) {
            return Ok(Some(accepted));
        }
        let _advance = self.memory.advance.lock().await;
        // Another call may have proved this very checkpoint meanwhile.
        if let Some(accepted) = self.seen(line, size, &proof.note) {
            return Ok(Some(accepted));
        }
        self.prove(line, proof).await.map(Some)
    }

    /// An accepted checkpoint of this text that is not older than what the request knew.
    fn seen(&self, line: &Line, size: TreeSize, note: &[u8]) -> Option<Arc<VerifiedCheckpoint>> {
        let accepted = self.memory.accepted(size, note);
        accepted.filter(|accepted| accepted.size().0 >= line.known_size())
    }

    /// Proves a checkpoint that is new to this client. The caller holds `advance`.
    async fn prove(
        &self,
        line: &Line,
        proof: &CheckpointProof,
    ) -> Result<Arc<VerifiedCheckpoint>, Doubt> {
        let checkpoint = match self.trust.accept_following(line, &proof.note).await {
            // From before a change of members that this client has followed.
            Err(Unproven::Quorum(_)) if proof.size < line.known_size() => {
                let (shown, known) = (TreeSize(proof.size), TreeSize(line.known_size()));
                return Err(Doubt::Behind { shown, known });
            }
            accepted => accepted?,
        };
        let shown = TreeHead::of(&checkpoint);
        if shown.size != TreeSize(proof.size) {
            return Err(Unproven::differs("the checkpoint's size", proof.size, shown.size).into());
        }
        if let Some((held, why)) = self.memory.contradiction(&checkpoint) {
            let found = Misbehaviour::of_two(why, &held, &checkpoint);
            return Err(Doubt::Misbehaviour(Box::new(found)));
        }
        match self.memory.newest() {
            None => self.link_to_pins(line, shown).await?,
            Some(newest) => {
                refuse_behind(line, shown, proof)?;
                let told = newest.size().0 == line.known_size();
                let sent = told.then_some(proof.consistency.as_slice());
                self.link(line, TreeHead::of(&newest), shown, sent).await?;
            }
        }
        let checkpoint = Arc::new(checkpoint);
        self.memory.admit(&checkpoint, self.around.now())?;
        Ok(checkpoint)
    }

    /// Roots that the policy pins count as remembered from the start, and so does that of a remembered
    /// checkpoint which the policy does not accept any more.
    async fn link_to_pins(&self, line: &Line, shown: TreeHead) -> Result<(), Doubt> {
        let pins = self.trust.given.pins().iter();
        let pins = pins.filter(|pin| pin.origin == self.origin);
        let pins = pins.map(|pin| (pin.size, pin.root));
        for (size, root) in pins.chain(self.memory.former()) {
            if shown.size < size {
                let (shown, known) = (shown.size, size);
                return Err(Doubt::Behind { shown, known });
            }
            let known = TreeHead { size, root };
            self.link(line, known, shown, None).await?;
        }
        Ok(())
    }

    /// Proves that what is known and what is shown are of one log. `sent` is the path of the reply,
    /// when it is the one between these two; otherwise the endpoint is asked for it.
    async fn link(
        &self,
        line: &Line,
        known: TreeHead,
        shown: TreeHead,
        sent: Option<&[bytes::Bytes]>,
    ) -> Result<(), Doubt> {
        let path = match sent {
            Some(path) => hashes(path)?,
            None => consistency_path(line, known.size, shown.size)
                .await
                .ok_or_else(|| known.not_linked(shown))?,
        };
        Ok(known.link(shown, &path)?)
    }
}

/// Two checkpoints are proved to be of one log by this path between their sizes.
pub(crate) fn consistent(
    one: &VerifiedCheckpoint,
    other: &VerifiedCheckpoint,
    path: &[bytes::Bytes],
) -> Result<(), Doubt> {
    if let Some(why) = one.contradicts(other) {
        let found = Misbehaviour::of_two(why, one, other);
        return Err(Doubt::Misbehaviour(Box::new(found)));
    }
    Ok(TreeHead::of(one).link(TreeHead::of(other), &hashes(path)?)?)
}

/// An endpoint that shows less than the request said it knows is behind. That is no alarm: nothing of
/// it is accepted. A path that it adds must be right.
fn refuse_behind(line: &Line, shown: TreeHead, proof: &CheckpointProof) -> Result<(), Doubt> {
    let told = line.known.as_deref().map(TreeHead::of);
    let Some(told) = told.filter(|told| shown.size < told.size) else {
        return Ok(());
    };
    let path = hashes(&proof.consistency)?;
    if !path.is_empty() {
        told.link(shown, &path)?;
    }
    let (shown, known) = (shown.size, told.size);
    Err(Doubt::Behind { shown, known })
}

async fn consistency_path(line: &Line, one: TreeSize, other: TreeSize) -> Option<Vec<NodeHash>> {
    if one == other {
        return Some(Vec::new());
    }
    let mut line = line.clone();
    line.timeout = line.timeout.min(LINK_TIMEOUT);
    let request = line.request(GetConsistencyRequest {
        old_size: one.min(other).0,
        new_size: one.max(other).0,
    });
    let reply = line.answer(line.audit().get_consistency(request)).await;
    hashes(&reply.ok()?.path).ok()
}
