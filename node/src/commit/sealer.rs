//! Sealing: the leader signs the checkpoint of a closed group with the three log keys, collects
//! cosignatures from a majority of members that recomputed it, and proposes the signed note. No
//! signature or note leaves the peer connections before its checkpoint command is committed
//! (INV-4).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::checkpoint::{Checkpoint, CosignerPublic, assemble_note, majority};
use candor_ledger::entry::MemberChange;
use candor_ledger::ids::{NodeId, Seq, TreeSize};
use candor_ledger::note::NoteSignature;
use candor_ledger::rules::{self, LogState};
use candor_ledger::signature::{CosignerKey, SignError, SigningKeys};
use candor_ledger::tree::NodeHash;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, Stream, StreamExt as _};
use tokio::sync::{mpsc, oneshot, watch};

use crate::commit::applied::{Replica, checkpoint_at, cosigners};
use crate::commit::command::Command;
use crate::commit::consensus::Leadership;
use crate::commit::keyring::Keyring;
use crate::commit::proposer::Propose;
use crate::data::store::{Damage, LedgerReader, StoreError, ledger_damage};
use crate::env::Env;

/// The initial and maximum delay of the exponential backoff between requests to one member.
const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The timeout of one cosign request. A member normally responds within milliseconds.
pub(crate) const COSIGN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a seal after a membership change waits for cosignatures beyond the current majority.
const FORMER_TIMEOUT: Duration = COSIGN_TIMEOUT;

/// A member's response to `Cosign(size, root)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CosignOutcome {
    /// The member computed the same checkpoint and signed it.
    Cosigned(NoteSignature),
    /// The member computed a different root: one of the two nodes has diverged.
    Differs(NodeHash),
    /// The member has not applied that size yet.
    NotYet,
    /// The member has a newer checkpoint. A cosignature's timestamp asserts that the tree was the
    /// newest known at that time, so it cannot sign this one. Only a deposed leader requests that.
    Passed,
}

/// A client that requests cosignatures from other members.
pub trait CosignClient: Clone + Send + Sync + 'static {
    /// Sends one request, bounded by [`COSIGN_TIMEOUT`]; `None` if the member is unreachable.
    fn cosign(
        &self,
        member: NodeId,
        size: TreeSize,
        root: NodeHash,
    ) -> impl Future<Output = Option<CosignOutcome>> + Send;
}

/// Handles a leader's `Cosign` request by recomputing the checkpoint from this node's files.
///
/// c2sp.org/tlog-cosignature defines the meaning of a cosignature's timestamp.
///
/// # Errors
/// Fails if any ledger file is damaged: the node must not cosign then.
pub(crate) fn handle_cosign<E: Env>(
    env: &E,
    reader: &LedgerReader<E::Disk>,
    key: &CosignerKey,
    size: TreeSize,
    root: &NodeHash,
) -> Result<CosignOutcome, StoreError> {
    if let Some(damage) = ledger_damage(&reader.damages().borrow()) {
        return Err(StoreError::Damaged {
            file: damage.file.clone(),
            seq: damage.place,
            expected: "an undamaged ledger to cosign from".to_owned(),
            found: "previously detected damage".to_owned(),
        });
    }
    if size > reader.size() {
        return Ok(CosignOutcome::NotYet);
    }

    let own = match checkpoint_at(reader, size)? {
        Some(own) if own.root == *root => own,
        Some(own) => return Ok(CosignOutcome::Differs(own.root)),
        None => return Ok(CosignOutcome::Differs(reader.root_at(size)?)),
    };

    // Read the time first: a newer checkpoint that is absent afterwards was also absent at that
    // time.
    let time = env.wall().as_seconds();
    if reader.newest_checkpoint() > Some(size) {
        return Ok(CosignOutcome::Passed);
    }

    match key.sign(own.text().as_bytes(), time) {
        Ok(line) => Ok(CosignOutcome::Cosigned(line)),
        Err(error) => {
            tracing::error!(problem = %error, "cosigning failed");
            Ok(CosignOutcome::NotYet)
        }
    }
}

/// The sealing task and its inputs.
pub(crate) struct Sealer<E: Env, P, A> {
    /// The node's environment.
    pub env: E,
    /// Proposes the checkpoint command.
    pub consensus: P,
    /// Requests cosignatures from other members.
    pub peers: A,
    /// This node's id.
    pub node: NodeId,
    /// The ledger to seal, which also lists the members and their keys.
    pub ledger: Replica<E::Disk>,
    /// This node's cosigner key.
    pub cosigner: Arc<CosignerKey>,
    /// The signing thread.
    pub signer: Signer,
    /// The current leadership.
    pub leadership: watch::Receiver<Leadership>,
    /// Set when a majority computes a different root. This node then transfers leadership and
    /// stops.
    pub diverged: watch::Sender<bool>,
}

impl<E: Env, P: Propose, A: CosignClient> Sealer<E, P, A> {
    /// Seals pending groups whenever this node is the leader. It is cancel-safe: the next leader,
    /// or the next start, begins again from the ledger.
    pub(crate) async fn run(mut self) {
        let mut damages = self.ledger.reader.damages();
        let mut applying = self.ledger.applying.clone();
        loop {
            // Sign only from intact files. A damaged node leaves sealing to the others.
            let is_damaged = ledger_damage(&damages.borrow_and_update()).is_some();
            let term = match &*self.leadership.borrow_and_update() {
                Leadership::Leader {
                    term,
                    since: Some(_),
                } if !is_damaged => Some(*term),
                _ => None,
            };

            let waiting = applying.borrow_and_update().waiting_seal();
            if let (Some(term), Some(size)) = (term, waiting) {
                // Read them before `seal` does, or a change between the two reads would be missed.
                let members = self.members().ok();
                tokio::select! {
                    biased;
                    result = self.seal(term, size) => if let Err(error) = result {
                        tracing::error!(problem = %error, %size, "sealing failed; retrying");
                        tokio::time::sleep(BACKOFF_MAX).await;
                    },
                    () = leadership_lost(self.leadership.clone(), term) => {}
                    () = damage_detected(damages.clone()) => {}
                    // Unreachable members may have been removed, which can lower the quorum.
                    () = self.members_changed(members) => {}
                }
                continue;
            }

            tokio::select! {
                changed = self.leadership.changed() => if changed.is_err() { return },
                changed = applying.changed() => if changed.is_err() { return },
                changed = damages.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Signs the checkpoint for `size` and commits it. The future is dropped when leadership is
    /// lost, and the next leader starts over from its own files.
    async fn seal(&self, term: u64, size: TreeSize) -> Result<(), SealError> {
        // A later checkpoint can stand in for any seal except a handover, which is the only link
        // from the old keys to the new.
        let handover = self.ledger.reader.pending_handover(&self.log_state()?)?;
        let size = handover.map_or(size, |handover| handover.size);

        // 1. Compute the checkpoint text from this node's files.
        let Some(checkpoint) = checkpoint_at(&self.ledger.reader, size)? else {
            return Err(SealError::NoSeal(size));
        };
        let text = checkpoint.text();

        // 2. Make the three log signatures on their own thread, while the members recompute and
        //    cosign.
        let signing = self.signer.sign(checkpoint.clone());
        let (signatures, cosignatures) =
            tokio::join!(signing, self.collect_cosignatures(&checkpoint, &text));
        let signatures = signatures.ok_or(SealError::NotSigned)?;
        let Some(cosignatures) = cosignatures? else {
            self.diverged.send_replace(true);
            return Err(SealError::MajorityDiffers(size));
        };

        // 3. Propose the note. It becomes the checkpoint on each node when the command is applied.
        let note = assemble_note(&text, &signatures, &cosignatures).encode();
        self.signer.keyring.set_own_note(&note);
        let command = Command::Checkpoint(note).encode();
        match self.consensus.propose(command, term).await {
            Ok(_) => Ok(()),
            Err(error) => Err(SealError::NotCommitted(error.to_string())),
        }
    }

    /// Requests cosignatures until a majority (including this node) has cosigned; `None` if a
    /// majority computes a different root.
    async fn collect_cosignatures(
        &self,
        checkpoint: &Checkpoint,
        text: &str,
    ) -> Result<Option<BTreeMap<NodeId, NoteSignature>>, SealError> {
        let members = self.members()?;
        let need = majority(members.len());
        let mut lines = BTreeMap::new();
        let own = self
            .cosigner
            .sign(text.as_bytes(), self.env.wall().as_seconds())?;
        if members.iter().any(|member| member.node == self.node) {
            lines.insert(self.node, own);
        }

        let mut requests: FuturesUnordered<_> = members
            .iter()
            .filter(|member| member.node != self.node)
            .map(|member| self.request_cosignature(member.clone(), checkpoint, text))
            .collect();
        let mut differing = 0;
        while lines.len() < need {
            match requests.next().await {
                Some((node, Some(line))) => {
                    lines.insert(node, line);
                }
                Some((node, None)) => {
                    differing += 1;
                    tracing::error!(%node, size = %checkpoint.size, "a member computed a different root");
                    if differing >= need {
                        return Ok(None);
                    }
                }
                None => {
                    return Err(SealError::TooFew {
                        have: lines.len(),
                        need,
                    });
                }
            }
        }

        self.collect_former_cosignatures(&mut lines, &mut requests)
            .await?;

        // Include any further cosignatures that have already arrived.
        while let Some(Some((node, Some(line)))) = requests.next().now_or_never() {
            lines.insert(node, line);
        }
        Ok(Some(lines))
    }

    /// Waits until a majority of each earlier membership since the last checkpoint has also
    /// cosigned. A verifier that trusts the earlier members learns of the new ones through this
    /// checkpoint.
    ///
    /// The wait is bounded, because one of them may be dead. A later checkpoint that enough of them
    /// sign will convince an auditor of the whole ledger; clients then need the new trust policy.
    async fn collect_former_cosignatures(
        &self,
        lines: &mut BTreeMap<NodeId, NoteSignature>,
        requests: &mut (impl Stream<Item = (NodeId, Option<NoteSignature>)> + Unpin),
    ) -> Result<(), SealError> {
        let former = self.former_members()?;
        let has_majorities = |lines: &BTreeMap<NodeId, NoteSignature>| {
            former.iter().all(|set| {
                let signed = set.iter().filter(|node| lines.contains_key(node));
                signed.count() >= majority(set.len())
            })
        };

        let responses = async {
            while !has_majorities(lines)
                && let Some((node, line)) = requests.next().await
            {
                if let Some(line) = line {
                    lines.insert(node, line);
                }
            }
        };
        let _ = tokio::time::timeout(FORMER_TIMEOUT, responses).await;

        if !has_majorities(lines) {
            tracing::warn!(
                "no majority of the previous members cosigned the membership change: \
                     clients need the new trust policy"
            );
        }
        Ok(())
    }

    /// Returns the membership before each change since the last checkpoint. Only current members
    /// can cosign, so this omits a membership with too few remaining, such as two members of which
    /// one left.
    fn former_members(&self) -> Result<Vec<BTreeSet<NodeId>>, SealError> {
        let log = self.log_state()?;
        let sealed = Seq(self.ledger.applying.borrow().sealed.0);
        let present: BTreeSet<_> = log.members.iter().map(|member| member.node).collect();

        let mut members = present.clone();
        let mut former = Vec::new();
        let changes = self
            .ledger
            .reader
            .member_changes(sealed, log.lifecycle.last)?;
        // The changes come newest first, so undoing each gives the membership before it.
        for (_, change) in changes {
            match change {
                MemberChange::Join(new) => members.remove(&new.node),
                MemberChange::Leave(old) => members.insert(old),
            };
            if members.intersection(&present).count() >= majority(members.len()) {
                former.push(members.clone());
            }
        }
        Ok(former)
    }

    /// Retries until the member cosigns; `None` if it computes a different root.
    async fn request_cosignature(
        &self,
        member: CosignerPublic,
        checkpoint: &Checkpoint,
        text: &str,
    ) -> (NodeId, Option<NoteSignature>) {
        let mut backoff = BACKOFF_MIN;
        loop {
            match self
                .peers
                .cosign(member.node, checkpoint.size, checkpoint.root)
                .await
            {
                Some(CosignOutcome::Cosigned(line)) if member.verify(text, &line).is_ok() => {
                    return (member.node, Some(line));
                }
                Some(CosignOutcome::Cosigned(_)) => {
                    tracing::error!(node = %member.node, "a member's cosignature does not verify");
                }
                Some(CosignOutcome::Differs(_)) => return (member.node, None),
                Some(CosignOutcome::NotYet | CosignOutcome::Passed) | None => {}
            }

            tokio::time::sleep(backoff).await;
            backoff = backoff.saturating_mul(2).min(BACKOFF_MAX);
        }
    }

    /// Resolves when the ledger's members change. Each poll reads the state, so it polls only twice
    /// a second.
    async fn members_changed(&self, initial: Option<Vec<CosignerPublic>>) {
        loop {
            tokio::time::sleep(BACKOFF_MAX).await;
            if self.members().ok() != initial {
                return;
            }
        }
    }

    fn members(&self) -> Result<Vec<CosignerPublic>, SealError> {
        Ok(cosigners(&self.log_state()?))
    }

    fn log_state(&self) -> Result<LogState, SealError> {
        rules::log(&*self.ledger.state.read())?.ok_or(SealError::NoGenesis)
    }
}

/// An error sealing a group. Sealing is retried.
#[derive(Debug, thiserror::Error)]
enum SealError {
    #[error("a majority of the members computed a different root at size `{0}`")]
    MajorityDiffers(TreeSize),
    #[error("the ledger has no genesis")]
    NoGenesis,
    #[error("the last entry at size `{0}` is not a seal")]
    NoSeal(TreeSize),
    #[error("the checkpoint command was not committed: {0}")]
    NotCommitted(String),
    #[error("cosigning failed: {0}")]
    Sign(#[from] SignError),
    #[error("the log keys did not sign")]
    NotSigned,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("only {have} of {need} cosignatures after every other member responded")]
    TooFew { have: usize, need: usize },
    #[error(transparent)]
    View(#[from] rules::ViewError),
}

type SignRequest = (Checkpoint, oneshot::Sender<[NoteSignature; 3]>);

/// A handle to the thread that makes the three log signatures. That takes about 15 ms on a processor
/// with SHA instructions, and 65 ms on others.
#[derive(Clone, Debug)]
pub struct Signer {
    requests: mpsc::Sender<SignRequest>,
    keyring: Keyring,
}

impl Signer {
    /// Starts the thread, which ends when the last handle is dropped.
    pub fn start<E: Env>(env: &E, keys: Arc<SigningKeys>) -> Self {
        let keyring = Keyring::default();
        keyring.insert(keys);
        Self::with_keyring(env, keyring)
    }

    /// Like [`Signer::start`], but signs each checkpoint with the set that it names.
    pub(crate) fn with_keyring<E: Env>(env: &E, keyring: Keyring) -> Self {
        let (sender, mut receiver) = mpsc::channel::<SignRequest>(2);
        let signer = Self {
            requests: sender,
            keyring: keyring.clone(),
        };

        let thread_env = env.clone();
        let _ = env.lane("sealer", move || async move {
            while let Some((checkpoint, reply)) = receiver.recv().await {
                let Some(keys) = keyring.get(&checkpoint.keyset) else {
                    tracing::error!("this node lacks the log keys that the seal names");
                    continue;
                };

                let mut fill = |bytes: &mut [u8]| thread_env.fill_random(bytes);
                match keys.sign(checkpoint.text().as_bytes(), &mut fill) {
                    Ok(signatures) => drop(reply.send(signatures)),
                    Err(error) => tracing::error!(problem = %error, "signing failed"),
                }
            }
        });
        signer
    }

    /// Returns the three log signatures; `None` if the keys are missing or signing fails.
    async fn sign(&self, checkpoint: Checkpoint) -> Option<[NoteSignature; 3]> {
        let (reply, response) = oneshot::channel();
        self.requests.send((checkpoint, reply)).await.ok()?;
        response.await.ok()
    }
}

async fn damage_detected(mut damages: watch::Receiver<Vec<Damage>>) {
    let _ = damages
        .wait_for(|damages| ledger_damage(damages).is_some())
        .await;
}

async fn leadership_lost(mut leadership: watch::Receiver<Leadership>, term: u64) {
    let still_leads = |current: &Leadership| match current {
        Leadership::Leader { term: led_term, .. } => *led_term == term,
        _ => false,
    };
    let _ = leadership.wait_for(|current| !still_leads(current)).await;
}

#[cfg(test)]
mod tests;
