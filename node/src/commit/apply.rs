//! Apply: what every node does with a committed command, the same on all of them.
//!
//! `decide` makes entries and changes from the command and the state; they are appended to the
//! ledger's files and to the state, in this order, without waiting for the disk: the Raft log is
//! on a quorum's disks already, and after a restart it makes the same bytes again from the marker.
//! Nothing here reads a clock, draws a random number or asks anybody (INV-8).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::checkpoint::{self, Checkpoint, majority};
use candor_ledger::entry::{Body, Entry, Genesis};
use candor_ledger::ids::{NodeId, Seq, TreeSize};
use candor_ledger::note::Note;
use candor_ledger::rules::{self, Item, LogState, Operation, Outcome, Request, Ruling};
use candor_ledger::signature::KeySet;
use candor_ledger::time::Micros;
use tokio::sync::watch;

use crate::commit::applied::{
    Applied, Applying, BatchApplied, ItemApplied, checkpoint_at, cosigners,
};
use crate::commit::command::{Batch, BatchItem, Command};
use crate::commit::consensus::{Consensus, Machine, MachineError, Payload, ProposeError};
use crate::commit::manifest::Manifest;
use crate::commit::marker_queue::Offers;
use crate::commit::outcome;
use crate::commit::proposer::Propose;
use crate::commit::snapshots::Shelf;
use crate::data::position::LogPos;
use crate::data::queries;
use crate::data::shared_state::Fold;
use crate::data::state::StateError;
use crate::data::store::{
    HashedValue, Ledger, LedgerReader, Marker, StoreError, ThinAges, ledger_damage,
};
use crate::env::{Disk, Env};

/// Commands between two drafts of a marker while no checkpoint comes.
const DRAFT_EVERY: u64 = 256;

/// Why this node can apply nothing more. It stops; a restart or a rejoin repairs it.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The command is not one this program understands: a newer node proposed it.
    #[error("a command at Raft index {index} is not understood: {problem}")]
    NotUnderstood {
        /// Where in the Raft log.
        index: u64,
        /// The decoder's word.
        problem: String,
    },
    /// A checkpoint that a majority vouched for differs from this node's own computation (INV-3).
    #[error(
        "this node has diverged: the cluster sealed size {size} as `{sealed}`, here it is `{own}`"
    )]
    Diverged {
        /// The sealed size.
        size: TreeSize,
        /// Root and chain of the verified note.
        sealed: String,
        /// Root and chain computed here.
        own: String,
    },
    /// A genesis other than the one agreed when the cluster was made.
    #[error("the genesis proposed is not the one in genesis.json")]
    ForeignGenesis,
    /// An entry that must hold the log's keys does not.
    #[error("entry {seq} holds no key set of the log")]
    NoKeys {
        /// Which entry.
        seq: Seq,
    },
    /// The ledger's files.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The state.
    #[error(transparent)]
    View(#[from] rules::ViewError),
    /// The state's store failed, and the state could not be folded again.
    #[error("the state could not be folded again: {0}")]
    Refold(#[from] StateError),
    /// The rules.
    #[error(transparent)]
    Decide(#[from] rules::DecideError),
}

/// The state machine: owns the writing half of ledger and state.
pub struct LedgerMachine<E: Env> {
    ledger: Ledger<E::Disk>,
    state: Fold,
    genesis: watch::Receiver<Option<Arc<Genesis>>>,
    position: Option<LogPos>,
    membership: Option<Bytes>,
    sealed: TreeSize,
    sealed_time: Micros,
    applying: watch::Sender<Applying>,
    offers: Offers,
    /// Snapshots that seals make go here.
    shelf: Shelf,
    /// What stood when the seal that waits was applied; its checkpoint makes a snapshot of it.
    closed: Option<Closed>,
    /// The key set of the newest checkpoints: decoding one costs more than verifying with it.
    keys: Option<Arc<KeySet>>,
    /// Commands since the last draft.
    undrafted: u64,
    appended: u64,
    checkpoints: u64,
}

impl<E: Env> LedgerMachine<E> {
    /// Continues from the marker that recovery found.
    pub fn new(
        ledger: Ledger<E::Disk>,
        state: Fold,
        marker: &Marker,
        genesis: watch::Receiver<Option<Arc<Genesis>>>,
        applying: watch::Sender<Applying>,
        offers: Offers,
        shelf: Shelf,
    ) -> Result<Self, ApplyError> {
        // Not from the note itself, which may be damaged until the verifier has healed it.
        let newest = marker.checkpoints.by_size.get(&marker.sealed.0);
        let sealed_time = newest.map_or(Micros::default(), |kept| kept.sealed);
        let machine = Self {
            ledger,
            state,
            genesis,
            position: marker.last_applied,
            membership: marker.membership.clone(),
            sealed: marker.sealed,
            sealed_time,
            applying,
            offers,
            shelf,
            closed: None,
            keys: None,
            undrafted: 0,
            appended: 0,
            checkpoints: 0,
        };
        machine.publish()?;
        Ok(machine)
    }

    async fn step(&mut self, at: LogPos, payload: Payload) -> Result<Applied, ApplyError> {
        let failed = self.state.read().failed();
        if let Some(problem) = failed {
            self.refold(rules::ViewError(problem.0).into()).await?;
        }
        let full = self.state.read().wants_cut();
        let mut boundary = full;
        let applied = match payload {
            Payload::Blank => Applied::Nothing,
            Payload::Membership(bytes) => {
                self.membership = Some(bytes);
                Applied::Nothing
            }
            Payload::Command(bytes) => match decode(at, &bytes)? {
                Command::Batch(batch) => {
                    // An empty batch is how `cluster settle` asks every node for a marker here.
                    boundary |= batch.items.is_empty();
                    Applied::Batch(self.batch(batch).await?)
                }
                Command::Checkpoint(note) => {
                    boundary = true;
                    self.checkpoint(&note)?;
                    Applied::Checkpoint
                }
            },
        };
        self.position = Some(at);
        if let Applied::Batch(BatchApplied {
            seal: Some(size), ..
        }) = &applied
        {
            self.closed = self.closed_at(at, *size);
        }
        if let Err(problem) = self.publish() {
            self.refold(problem).await?;
            self.publish()?;
        }
        boundary |= self.undrafted >= DRAFT_EVERY;
        self.undrafted = if boundary {
            0
        } else {
            self.undrafted.saturating_add(1)
        };
        if boundary {
            self.offer_marker();
        }
        if full {
            self.offers.hurry();
            self.state.room().await;
        }
        Ok(applied)
    }

    /// What a snapshot at the closing command just applied says, but for the note, which comes later.
    fn closed_at(&self, at: LogPos, size: TreeSize) -> Option<Closed> {
        let log = rules::log(&*self.state.read()).ok()??;
        let manifest = Manifest {
            at,
            membership: self.membership.clone()?,
            size,
            sealed: self.sealed,
            kept: self.ledger.kept_checkpoints(),
            note: String::new(),
        };
        let members = log.members.iter().map(|member| member.node).collect();
        Some(Closed { manifest, members })
    }

    async fn batch(&mut self, batch: Batch) -> Result<BatchApplied, ApplyError> {
        self.refuse_foreign_genesis(&batch)?;
        let (items, values): (Vec<Item>, Vec<Option<Bytes>>) = batch
            .items
            .into_iter()
            .map(|BatchItem { item, value }| (item, value))
            .unzip();
        let decide = |state: &Fold| {
            let view = state.read();
            rules::decide(&*view, &batch.stamp, &items, batch.closes).map_err(ApplyError::from)
        };
        let decision = match decide(&self.state) {
            Ok(decision) => decision,
            Err(problem) => {
                self.refold(problem).await?;
                decide(&self.state)?
            }
        };
        self.keep_values(&decision, &items, &values)?;
        for (tenant, digest) in &decision.erased {
            self.ledger.erase_value(tenant, digest)?;
        }
        let Ruling {
            entries,
            outcomes,
            changes,
            seal,
            ..
        } = decision;
        let first = entries.first().map(|(entry, _)| entry.seq);
        let lines: Vec<_> = entries
            .into_iter()
            .map(|(_, line)| Bytes::from(line))
            .collect();
        self.ledger.append(&lines)?;
        let made = u64::try_from(lines.len()).unwrap_or(u64::MAX);
        self.appended = self.appended.saturating_add(made);
        if let Err(problem) = self.state.apply(&changes) {
            // The entries are in the ledger, so the new fold takes them in.
            self.refold(problem.into()).await?;
        }
        let ledger_time =
            rules::log(&*self.state.read())?.map_or(Micros::default(), |log| log.time);
        let items = outcomes
            .into_iter()
            .map(|outcome| ItemApplied {
                line: own_line(&outcome, first, &lines),
                outcome,
                ledger_time,
            })
            .collect();
        Ok(BatchApplied {
            items,
            seal: seal.map(|seal| seal.size),
        })
    }

    /// Folds the ledger again when the state cannot be read any more; any other problem stays one.
    async fn refold(&mut self, problem: ApplyError) -> Result<(), ApplyError> {
        let Some(why) = self.state.read().failed() else {
            return Err(problem);
        };
        let until = self.ledger.size();
        tracing::error!(%why, %until, "the state is folded again from the first entry");
        self.state.rebuild(&self.ledger.reader(), until).await?;
        // The new store is empty until the next boundary: a start before it would fold once more.
        self.undrafted = DRAFT_EVERY;
        tracing::info!(state = %self.state.read().claim(), "the state is whole again");
        Ok(())
    }

    fn refuse_foreign_genesis(&self, batch: &Batch) -> Result<(), ApplyError> {
        for item in &batch.items {
            if let Item::Genesis(proposed) = &item.item
                && self.genesis.borrow().as_deref() != Some(proposed.as_ref())
            {
                return Err(ApplyError::ForeignGenesis);
            }
        }
        Ok(())
    }

    /// Values of accepted writes go beside the ledger; those of refused ones are dropped.
    ///
    /// A result that becomes ACTIVE again by a reinstatement brings no value: it lies here since its
    /// write. One that is missing stops nothing, because what this node holds must not decide what
    /// it applies; a lookup withholds what is not here.
    fn keep_values(
        &mut self,
        decision: &Ruling,
        items: &[Item],
        values: &[Option<Bytes>],
    ) -> Result<(), ApplyError> {
        if decision.values.is_empty() {
            return Ok(());
        }
        let offered: BTreeMap<[u8; 32], HashedValue<'_>> = items
            .iter()
            .zip(values)
            .flat_map(|(item, value)| pieces(item, value.as_deref().unwrap_or_default()))
            .map(HashedValue::of)
            .map(|value| (value.hash(), value))
            .collect();
        for needed in &decision.values {
            if let Some(value) = offered.get(&needed.output_hash) {
                self.ledger.put_value(&needed.tenant, *value)?;
            } else if !self
                .ledger
                .reader()
                .has_value(&needed.tenant, &needed.output_hash)
            {
                tracing::error!(
                    tenant = needed.tenant,
                    "a value is not here; it is withheld"
                );
            }
        }
        Ok(())
    }

    /// Takes the first verified note of a size; every later or unverified one changes nothing
    /// (INV-4).
    fn checkpoint(&mut self, text: &str) -> Result<(), ApplyError> {
        let Ok(note) = Note::parse(text.as_bytes()) else {
            tracing::warn!("a proposed checkpoint is no note; ignored");
            return Ok(());
        };
        let Some(log) = rules::log(&*self.state.read())? else {
            return Ok(());
        };
        let cosigners = cosigners(&log);
        let Some(keys) = self.keys_named_by(&note)? else {
            tracing::warn!("a proposed checkpoint names keys that the ledger does not; ignored");
            return Ok(());
        };
        let verified = match checkpoint::verify_note(&note, &keys, &cosigners) {
            Ok(verified) => verified,
            Err(problem) => {
                tracing::warn!(%problem, "a proposed checkpoint does not verify; ignored");
                return Ok(());
            }
        };
        let size = verified.checkpoint.size;
        let enough = verified.vouched.len() >= majority(cosigners.len());
        // Lines that nobody here can check could make a kept note as long as somebody likes.
        if !enough || !verified.unknown.is_empty() || size <= self.sealed {
            return Ok(());
        }
        self.compare(&verified.checkpoint)?;
        self.ledger.put_checkpoint(&verified.checkpoint, text)?;
        self.ledger.thin_checkpoints(thin_ages(&log));
        self.checkpoints = self.checkpoints.saturating_add(1);
        self.sealed = size;
        self.sealed_time = verified.checkpoint.sealed;
        let closed = self.closed.take_if(|closed| closed.manifest.size == size);
        if let Some(Closed { manifest, members }) = closed {
            let vouched = verified.vouched.iter();
            let vouched = vouched.filter(|node| members.contains(node)).count();
            // Whoever receives it knows the members that are named up to its size, and no later change that made
            // fewer of them enough. The next checkpoint will do.
            if vouched >= majority(members.len()) {
                let note = text.to_owned();
                self.shelf.sealed(Manifest { note, ..manifest });
            }
        }
        Ok(())
    }

    /// A checkpoint that a majority vouched for must be what this node computes (INV-3).
    ///
    /// With damaged files it computes nothing. It keeps the majority's note then, so that what it
    /// keeps stays a function of the Raft log, and it has ceased to lead and to cosign.
    fn compare(&self, sealed: &Checkpoint) -> Result<(), ApplyError> {
        let reader = self.ledger.reader();
        let own = match checkpoint_at(&reader, sealed.size) {
            Ok(own) => own,
            Err(problem) if ledger_damage(&reader.damages().borrow()).is_some() => {
                tracing::error!(%problem, size = %sealed.size, "a checkpoint could not be compared");
                return Ok(());
            }
            Err(problem) => return Err(problem.into()),
        };
        if own.as_ref() == Some(sealed) {
            return Ok(());
        }
        let shown = |c: &Checkpoint| format!("{:?} {}", c.root, c.chain);
        Err(ApplyError::Diverged {
            size: sealed.size,
            sealed: shown(sealed),
            own: own.as_ref().map_or_else(|| "no seal".to_owned(), shown),
        })
    }

    /// Offers this boundary to the marker lane. A draft copies the list of kept checkpoints, so not
    /// every command makes one.
    fn offer_marker(&self) {
        let draft = self
            .ledger
            .draft_marker(self.position, self.membership.clone(), self.sealed);
        self.offers.offer(draft, self.state.cut());
    }

    /// The key set of the seal that the note is about, from the ledger's own entry.
    fn keys_named_by(&mut self, note: &Note) -> Result<Option<Arc<KeySet>>, ApplyError> {
        let Ok(claimed) = Checkpoint::parse(&note.text) else {
            return Ok(None);
        };
        if let Some(keys) = self
            .keys
            .as_ref()
            .filter(|keys| keys.id() == claimed.keyset)
        {
            return Ok(Some(Arc::clone(keys)));
        }
        let Some(log) = rules::log(&*self.state.read())? else {
            return Ok(None);
        };
        let mut named = [Some(log.keyset), log.keyset_next].into_iter().flatten();
        let Some(name) = named.find(|name| name.id == claimed.keyset) else {
            return Ok(None);
        };
        let keys = match self.agreed_keys().filter(|keys| keys.id() == name.id) {
            Some(keys) => Arc::new(keys),
            None => Arc::new(log_keys(&self.ledger.reader(), &log.origin, name.seq)?),
        };
        self.keys = Some(Arc::clone(&keys));
        Ok(Some(keys))
    }

    /// The key set of the genesis that was agreed on. Its entry may be damaged here, and the
    /// cluster's checkpoints must be taken all the same.
    fn agreed_keys(&self) -> Option<KeySet> {
        let agreed = self.genesis.borrow();
        let agreed = agreed.as_ref()?;
        agreed.keys.key_set(&agreed.origin).ok()
    }

    fn publish(&self) -> Result<(), ApplyError> {
        let view = self.state.read();
        let log = rules::log(&*view)?;
        let now = Applying {
            size: self.ledger.size(),
            sealed: self.sealed,
            sealed_time: self.sealed_time,
            last_seal: log.as_ref().and_then(|log| log.last_seal),
            time: log.as_ref().map_or(Micros::default(), |log| log.time),
            max_silence: log
                .as_ref()
                .map(|log| Duration::from_millis(log.params.max_silence_ms)),
            next_work: queries::next_work(&*view)?,
            rules: log.as_ref().map_or(0, |log| log.rules),
            index: self.position.map_or(0, |at| at.index),
            appended: self.appended,
            checkpoints: self.checkpoints,
        };
        drop(view);
        self.applying.send_replace(now);
        Ok(())
    }
}

impl<E: Env> Propose for Consensus<LedgerMachine<E>> {
    async fn propose(&self, command: Bytes, term: u64) -> Result<Applied, ProposeError> {
        Consensus::propose(self, command, term)
            .await
            .map(|done| done.reply)
    }
}

impl<E: Env> Machine for LedgerMachine<E> {
    type Reply = Applied;

    fn applied(&self) -> (Option<LogPos>, Option<Bytes>) {
        (self.position, self.membership.clone())
    }

    async fn apply(&mut self, at: LogPos, payload: Payload) -> Result<Applied, MachineError> {
        self.step(at, payload)
            .await
            .map_err(|problem| MachineError {
                reason: problem.to_string(),
            })
    }
}

/// What stood when a group was closed.
struct Closed {
    manifest: Manifest,
    /// Who was named by then.
    members: Vec<NodeId>,
}

/// What lies beside the ledger for an item: a record's contents follow each other, by their roles.
fn pieces<'v>(item: &Item, value: &'v [u8]) -> Vec<&'v [u8]> {
    let Item::Client(Request {
        operation: Operation::AddRecord(add),
        ..
    }) = item
    else {
        return vec![value];
    };
    let mut rest = value;
    let lengths = add.content.values().map(|content| content.len);
    let pieces = lengths.map_while(|len| {
        let (piece, after) = rest.split_at_checked(usize::try_from(len).ok()?)?;
        rest = after;
        Some(piece)
    });
    pieces.collect()
}

/// When fewer checkpoints are kept, by the parameters in force.
fn thin_ages(log: &LogState) -> ThinAges {
    ThinAges {
        minute_after_ms: log.params.thin_minute_after_ms,
        hour_after_ms: log.params.thin_hour_after_ms,
    }
}

/// The key set that a `ledger.genesis` or `ledger.keys` entry holds.
///
/// # Errors
/// When the entry cannot be read or holds none.
pub fn log_keys<D: Disk>(
    reader: &LedgerReader<D>,
    origin: &str,
    seq: Seq,
) -> Result<KeySet, ApplyError> {
    let none = || ApplyError::NoKeys { seq };
    let entry = Entry::parse(&reader.entry(seq)?).map_err(|_| none())?;
    let keys = match entry.body {
        Body::Genesis(genesis) => genesis.keys,
        Body::Keys(change) => change.keys,
        _ => return Err(none()),
    };
    keys.key_set(origin).map_err(|_| none())
}

fn decode(at: LogPos, bytes: &Bytes) -> Result<Command, ApplyError> {
    Command::decode(bytes).map_err(|problem| ApplyError::NotUnderstood {
        index: at.index,
        problem: problem.to_string(),
    })
}

fn own_line(outcome: &Outcome, first: Option<Seq>, lines: &[Bytes]) -> Option<(Seq, Bytes)> {
    let seq = outcome::made_by(outcome)?;
    let at = usize::try_from(seq.0.checked_sub(first?.0)?).ok()?;
    lines.get(at).map(|line| (seq, line.clone()))
}
