//! Sealing: the leader signs a closed group three ways, gathers the cosignatures of a majority of
//! members that recomputed it, and proposes the note. No signature or note leaves the peer
//! connections before its checkpoint command is committed (INV-4).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::checkpoint::{Checkpoint, CosignerPublic, assemble_note, majority};
use candor_ledger::entry::MemberChange;
use candor_ledger::ids::{NodeId, Seq, TreeSize};
use candor_ledger::note::NoteSignature;
use candor_ledger::signature::{CosignerKey, SignError, SigningKeys};
use candor_ledger::tree::NodeHash;
use futures::stream::{FuturesUnordered, Stream, StreamExt as _};
use tokio::sync::{mpsc, oneshot, watch};

use crate::commit::applied::{Replica, checkpoint_at, cosigners};
use crate::commit::command::Command;
use crate::commit::consensus::Leadership;
use crate::commit::proposer::Propose;
use crate::data::store::{Damage, LedgerReader, StoreError, ledger_damage};
use crate::env::Env;

/// Pause between two tries of one member, doubled up to the second.
const RETRY_FIRST: Duration = Duration::from_millis(5);
const RETRY_LAST: Duration = Duration::from_millis(500);
/// One ask: a member answers from its own files within milliseconds.
pub const COSIGN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a seal waits for more than the majority it needs, when members have changed.
const FORMER_TIMEOUT: Duration = COSIGN_TIMEOUT;

/// A member's answer to `Cosign(size, root)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CosignAnswer {
    /// It recomputed the same text.
    Cosigned(NoteSignature),
    /// It computes another root: one of the two has diverged.
    Differs(NodeHash),
    /// It has not applied that size yet.
    NotYet,
    /// It has a newer checkpoint. The time of a cosignature says that its tree was the newest known
    /// then, so there is none for this one. Only a leader that was replaced asks for it.
    Passed,
}

/// Asks another member to cosign.
pub trait AskCosign: Clone + Send + Sync + 'static {
    /// One ask, bounded by [`COSIGN_TIMEOUT`]; `None` when the member did not answer.
    fn cosign(
        &self,
        member: NodeId,
        size: TreeSize,
        root: NodeHash,
    ) -> impl Future<Output = Option<CosignAnswer>> + Send;
}

/// Answers a leader's `Cosign` from this node's own files.
///
/// Source: c2sp.org/tlog-cosignature, for what the time of a cosignature says.
///
/// # Errors
/// When files are damaged, those in question or others: the node must not cosign then.
pub fn answer_cosign<E: Env>(
    env: &E,
    reader: &LedgerReader<E::Disk>,
    key: &CosignerKey,
    size: TreeSize,
    root: &NodeHash,
) -> Result<CosignAnswer, StoreError> {
    if let Some(damage) = ledger_damage(&reader.damages().borrow()) {
        return Err(StoreError::Damaged {
            file: damage.file.clone(),
            seq: damage.place,
            expected: "no damage where a node cosigns".to_owned(),
            found: "the damage found before".to_owned(),
        });
    }
    if size > reader.size() {
        return Ok(CosignAnswer::NotYet);
    }
    let own = match checkpoint_at(reader, size)? {
        Some(own) if own.root == *root => own,
        Some(own) => return Ok(CosignAnswer::Differs(own.root)),
        None => return Ok(CosignAnswer::Differs(reader.root_at(size)?)),
    };
    // Taken first: what is not there afterwards was not there at that time.
    let time = env.wall().as_seconds();
    if reader.newest_checkpoint() > Some(size) {
        return Ok(CosignAnswer::Passed);
    }
    match key.sign(own.text().as_bytes(), time) {
        Ok(line) => Ok(CosignAnswer::Cosigned(line)),
        Err(problem) => {
            tracing::error!(%problem, "cosigning failed");
            Ok(CosignAnswer::NotYet)
        }
    }
}

/// What the sealing task reads and uses.
pub struct Sealer<E: Env, P, A> {
    /// The node's seams.
    pub env: E,
    /// Carries the checkpoint command.
    pub consensus: P,
    /// Asks other members.
    pub peers: A,
    /// This node's number.
    pub node: NodeId,
    /// What is sealed, with the members and their keys.
    pub ledger: Replica<E::Disk>,
    /// This node's cosigner key.
    pub cosigner: Arc<CosignerKey>,
    /// The signing lane.
    pub signer: Signer,
    /// Who leads.
    pub leadership: watch::Receiver<Leadership>,
    /// Rises when a majority computes something else: this leader hands over and stops.
    pub diverged: watch::Sender<bool>,
}

impl<E: Env, P: Propose, A: AskCosign> Sealer<E, P, A> {
    /// Seals whatever waits, as long as this node leads. May be dropped at any await: the next
    /// leader, or the next start, begins anew from the ledger.
    pub async fn run(mut self) {
        let mut damages = self.ledger.reader.damages();
        let mut applying = self.ledger.applying.clone();
        loop {
            // What is signed must come from files that are whole: a damaged node leaves it to
            // others.
            let unfit = ledger_damage(&damages.borrow_and_update()).is_some();
            let term = match &*self.leadership.borrow_and_update() {
                Leadership::Leader {
                    term,
                    since: Some(_),
                } if !unfit => Some(*term),
                _ => None,
            };
            let waiting = applying.borrow_and_update().waiting_seal();
            if let (Some(term), Some(size)) = (term, waiting) {
                tokio::select! {
                    biased;
                    result = self.seal(term, size) => if let Err(problem) = result {
                        tracing::error!(%problem, %size, "sealing failed; trying again");
                        tokio::time::sleep(RETRY_LAST).await;
                    },
                    () = lost(self.leadership.clone(), term) => {}
                    () = damaged_now(damages.clone()) => {}
                    // Those who were asked in vain may be gone by now, and fewer be needed.
                    () = self.members_change() => {}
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

    /// One size, from text to committed checkpoint. Dropped when leadership is lost; the next
    /// leader starts over from its own files.
    async fn seal(&self, term: u64, size: TreeSize) -> Result<(), SealError> {
        // 1. The text, from this node's own files.
        let Some(checkpoint) = checkpoint_at(&self.ledger.reader, size)? else {
            return Err(SealError::NoSeal(size));
        };
        let text = checkpoint.text();
        // 2. Three signatures on their own lane, while members recompute and cosign.
        let signing = self.signer.sign(text.clone());
        let (signatures, nodes) = tokio::join!(signing, self.gather(&checkpoint, &text));
        let signatures = signatures.ok_or(SealError::SignerGone)?;
        let Some(nodes) = nodes? else {
            self.diverged.send_replace(true);
            return Err(SealError::MajorityDiffers(size));
        };
        // 3. The note becomes the checkpoint when this command is applied, here and everywhere.
        let note = assemble_note(&text, &signatures, &nodes);
        let command = Command::Checkpoint(note.encode()).encode();
        match self.consensus.propose(command, term).await {
            Ok(_) => Ok(()),
            Err(problem) => Err(SealError::NotCommitted(problem.to_string())),
        }
    }

    /// Asks every member until a majority, itself included, has cosigned; `None` when a majority
    /// computes something else.
    async fn gather(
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
        let mut asks: FuturesUnordered<_> = members
            .iter()
            .filter(|member| member.node != self.node)
            .map(|member| self.ask_until_answered(member.clone(), checkpoint, text))
            .collect();
        let mut differing = 0;
        while lines.len() < need {
            match asks.next().await {
                Some((node, Some(line))) => {
                    lines.insert(node, line);
                }
                Some((node, None)) => {
                    differing += 1;
                    tracing::error!(%node, size = %checkpoint.size, "a member computes another root");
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
        self.gather_former(&mut lines, &mut asks).await?;
        // Whoever answered in the meantime stands on the note as well.
        while let Some(Some((node, Some(line)))) = ready(asks.next()) {
            lines.insert(node, line);
        }
        Ok(Some(lines))
    }

    /// Goes on until a majority of the members before each change since the last checkpoint has
    /// cosigned too: who trusts them learns of the next ones by this checkpoint.
    ///
    /// Not for ever, as one of them may be dead. A later checkpoint that enough of them sign will
    /// convince an auditor of the whole ledger; clients then need the new policy.
    async fn gather_former(
        &self,
        lines: &mut BTreeMap<NodeId, NoteSignature>,
        asks: &mut (impl Stream<Item = (NodeId, Option<NoteSignature>)> + Unpin),
    ) -> Result<(), SealError> {
        let former = self.former_members()?;
        let met = |lines: &BTreeMap<NodeId, NoteSignature>| {
            former.iter().all(|set| {
                let signed = set.iter().filter(|node| lines.contains_key(node));
                signed.count() >= majority(set.len())
            })
        };
        let answers = async {
            while !met(lines)
                && let Some((node, line)) = asks.next().await
            {
                lines.extend(line.map(|line| (node, line)));
            }
        };
        let _ = tokio::time::timeout(FORMER_TIMEOUT, answers).await;
        if !met(lines) {
            tracing::warn!(
                "no majority of the members before a change has cosigned it: clients need the new policy"
            );
        }
        Ok(())
    }

    /// The members before each change since the last checkpoint. Left out are those of whom too few
    /// are members still, for only members can cosign: two of whom one left.
    fn former_members(&self) -> Result<Vec<BTreeSet<NodeId>>, SealError> {
        let log =
            candor_ledger::rules::log(&*self.ledger.state.read())?.ok_or(SealError::NoGenesis)?;
        let sealed = Seq(self.ledger.applying.borrow().sealed.0);
        let present: BTreeSet<_> = log.members.iter().map(|member| member.node).collect();
        let (mut members, mut former) = (present.clone(), Vec::new());
        let changes = self
            .ledger
            .reader
            .member_changes(sealed, log.lifecycle.last)?;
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

    async fn ask_until_answered(
        &self,
        member: CosignerPublic,
        checkpoint: &Checkpoint,
        text: &str,
    ) -> (NodeId, Option<NoteSignature>) {
        let mut pause = RETRY_FIRST;
        loop {
            match self
                .peers
                .cosign(member.node, checkpoint.size, checkpoint.root)
                .await
            {
                Some(CosignAnswer::Cosigned(line)) if member.verify(text, &line).is_ok() => {
                    return (member.node, Some(line));
                }
                Some(CosignAnswer::Cosigned(_)) => {
                    tracing::error!(node = %member.node, "a member's cosignature does not verify");
                }
                Some(CosignAnswer::Differs(_)) => return (member.node, None),
                Some(CosignAnswer::NotYet | CosignAnswer::Passed) | None => {}
            }
            tokio::time::sleep(pause).await;
            pause = pause.saturating_mul(2).min(RETRY_LAST);
        }
    }

    /// Until the ledger names other members than now. Twice a second is enough: each look reads the state.
    async fn members_change(&self) {
        let asked = self.members().ok();
        loop {
            tokio::time::sleep(RETRY_LAST).await;
            if self.members().ok() != asked {
                return;
            }
        }
    }

    fn members(&self) -> Result<Vec<CosignerPublic>, SealError> {
        let log =
            candor_ledger::rules::log(&*self.ledger.state.read())?.ok_or(SealError::NoGenesis)?;
        Ok(cosigners(&log))
    }
}

/// Why a seal did not come about; it is tried again.
#[derive(Debug, thiserror::Error)]
enum SealError {
    #[error("a majority of the members computes another root at size {0}")]
    MajorityDiffers(TreeSize),
    #[error("the ledger has no genesis")]
    NoGenesis,
    #[error("the entry before size {0} is no seal")]
    NoSeal(TreeSize),
    #[error("the checkpoint command was not committed: {0}")]
    NotCommitted(String),
    #[error("cosigning failed: {0}")]
    Sign(#[from] SignError),
    #[error("the signing lane has ended")]
    SignerGone,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{have} of {need} cosignatures, and every other member answered")]
    TooFew { have: usize, need: usize },
    #[error(transparent)]
    View(#[from] candor_ledger::rules::ViewError),
}

type Signing = (String, oneshot::Sender<[NoteSignature; 3]>);

/// The lane that makes the three log signatures, about 12 ms each time.
#[derive(Clone, Debug)]
pub struct Signer(mpsc::Sender<Signing>);

impl Signer {
    /// Starts the lane; it ends when the last handle is dropped.
    pub fn start<E: Env>(env: &E, keys: Arc<SigningKeys>) -> Self {
        let (sender, mut receiver) = mpsc::channel::<Signing>(2);
        let lane_env = env.clone();
        let _ = env.lane("sealer", move || async move {
            while let Some((text, reply)) = receiver.recv().await {
                let mut fill = |bytes: &mut [u8]| lane_env.fill_random(bytes);
                match keys.sign(text.as_bytes(), &mut fill) {
                    Ok(signatures) => drop(reply.send(signatures)),
                    Err(problem) => tracing::error!(%problem, "signing failed"),
                }
            }
        });
        Self(sender)
    }

    async fn sign(&self, text: String) -> Option<[NoteSignature; 3]> {
        let (reply, answer) = oneshot::channel();
        self.0.send((text, reply)).await.ok()?;
        answer.await.ok()
    }
}

async fn damaged_now(mut damages: watch::Receiver<Vec<Damage>>) {
    let _ = damages
        .wait_for(|found| ledger_damage(found).is_some())
        .await;
}

async fn lost(mut leadership: watch::Receiver<Leadership>, term: u64) {
    let leads = |l: &Leadership| matches!(l, Leadership::Leader { term: now, .. } if *now == term);
    let _ = leadership.wait_for(|l| !leads(l)).await;
}

fn ready<F: Future>(future: F) -> Option<F::Output> {
    futures::FutureExt::now_or_never(future)
}

#[cfg(test)]
mod tests;
