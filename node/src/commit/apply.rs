//! The Raft state machine: applies committed commands deterministically on every node.
//!
//! `decide` derives entries and state changes from the command and the current state. The entries
//! are appended to the ledger files and then the changes are applied to the state, without an
//! fsync: the Raft log is already on a quorum's disks, and after a restart, replaying it from the
//! marker produces the same bytes. Nothing here reads a clock, draws a random number or contacts
//! another node (INV-8).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::checkpoint::{self, Checkpoint, majority};
use candor_ledger::entry::{Body, Entry, Genesis};
use candor_ledger::ids::{NodeId, Seq, TreeSize};
use candor_ledger::internal::{ChangesExt as _, check_cosigners, decide_with};
use candor_ledger::note::Note;
use candor_ledger::rules::{self, Item, LogState, Operation, Outcome, Request, Ruling, ValueName};
use candor_ledger::signature::KeySet;
use candor_ledger::time::Micros;
use tokio::sync::watch;

use crate::commit::applied::{
    Applied, ApplyStatus, BatchApplied, ItemApplied, checkpoint_at, cosigners,
};
use crate::commit::command::{Batch, BatchItem, Command};
use crate::commit::consensus::{Consensus, Machine, MachineError, Payload, ProposeError};
use crate::commit::keyring::{KeySetId, Keyring};
use crate::commit::manifest::Manifest;
use crate::commit::marker_queue::MarkerQueue;
use crate::commit::proposer::Propose;
use crate::commit::snapshots::SnapshotRegistry;
use crate::commit::{expiry, outcome};
use crate::data::position::LogPos;
use crate::data::queries;
use crate::data::shared_state::SharedState;
use crate::data::state::{StateError, UnindexedEntries};
use crate::data::store::{
    HashedValue, Ledger, LedgerReader, Marker, RetainedCheckpoints, StoreError, ThinningAges,
    ledger_damage,
};
use crate::env::{Disk, Env};

/// The number of commands after which a marker is drafted if no checkpoint has triggered one.
const DRAFT_EVERY: u64 = 256;

/// A fatal apply error. The node stops, and recovers by restarting or rejoining the cluster.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The command cannot be decoded: a newer version proposed it.
    #[error("cannot decode the command at Raft index `{index}`: {problem}")]
    NotUnderstood {
        /// The Raft index of the command.
        index: u64,
        /// The decoding error.
        problem: String,
    },
    /// A checkpoint that a majority cosigned differs from the one this node computes (INV-3).
    #[error(
        "this node has diverged: the cluster sealed size `{size}` as `{sealed}`, but this \
             node computes `{own}`"
    )]
    Diverged {
        /// The sealed size.
        size: TreeSize,
        /// The root and chain head of the verified note.
        sealed: String,
        /// The root and chain head that this node computes.
        own: String,
    },
    /// The proposed genesis differs from the one agreed when the cluster was initialized.
    #[error("the proposed genesis differs from the one in `genesis.json`")]
    ForeignGenesis,
    /// An entry that must contain the log keys does not.
    #[error("entry `{seq}` does not contain a log key set")]
    NoKeys {
        /// The entry's sequence number.
        seq: Seq,
    },
    /// Reading or writing the ledger files failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Reading the state failed.
    #[error(transparent)]
    View(#[from] rules::ViewError),
    /// The state store failed, and rebuilding the state from the ledger failed too.
    #[error("cannot rebuild the state from the ledger: {0}")]
    Refold(#[from] StateError),
    /// The rules could not decide the command.
    #[error(transparent)]
    Decide(#[from] rules::DecideError),
}

/// The state machine, and the only writer of the ledger and the state.
pub struct LedgerMachine<E: Env> {
    ledger: Ledger<E::Disk>,
    state: SharedState,
    genesis: watch::Receiver<Option<Arc<Genesis>>>,
    position: Option<LogPos>,
    membership: Option<Bytes>,
    sealed: TreeSize,
    sealed_time: Micros,
    status: watch::Sender<ApplyStatus>,
    marker_queue: MarkerQueue,
    /// Receives the snapshots that seals produce.
    snapshots: SnapshotRegistry,
    /// The state at the seal that is waiting for its checkpoint, which turns it into a snapshot.
    pending_snapshot: Option<PendingSnapshot>,
    /// The cached key set of recent checkpoints: decoding one costs more than verifying with it.
    keys: Option<Arc<KeySet>>,
    /// A second source of public keys, which also knows the note that this node has signed.
    keyring: Keyring,
    /// Commands applied since the last marker draft.
    since_draft: u64,
    appended: u64,
    checkpoints: u64,
}

impl<E: Env> LedgerMachine<E> {
    /// Creates a state machine that resumes from the recovered marker.
    pub fn new(
        ledger: Ledger<E::Disk>,
        state: SharedState,
        marker: &Marker,
        genesis: watch::Receiver<Option<Arc<Genesis>>>,
        status: watch::Sender<ApplyStatus>,
        marker_queue: MarkerQueue,
        snapshots: SnapshotRegistry,
    ) -> Result<Self, ApplyError> {
        // The time comes from the marker, because the stored checkpoint may be damaged until
        // `cluster::verifier` repairs it.
        let newest = marker.checkpoints.by_size.get(&marker.sealed.0);
        let sealed_time = newest.map_or(Micros::default(), |meta| meta.sealed);

        let machine = Self {
            ledger,
            state,
            genesis,
            position: marker.last_applied,
            membership: marker.membership.clone(),
            sealed: marker.sealed,
            sealed_time,
            status,
            marker_queue,
            snapshots,
            pending_snapshot: None,
            keys: None,
            keyring: Keyring::default(),
            since_draft: 0,
            appended: 0,
            checkpoints: 0,
        };
        machine.publish_status()?;
        Ok(machine)
    }

    /// Lets the machine verify checkpoints although the entry with their keys is damaged.
    pub(crate) fn with_keyring(self, keyring: Keyring) -> Self {
        Self { keyring, ..self }
    }

    /// Applies one Raft entry, publishes the new status, and drafts a marker if one is due.
    async fn apply_payload(&mut self, at: LogPos, payload: Payload) -> Result<Applied, ApplyError> {
        let failed = self.state.read().failed();
        if let Some(error) = failed {
            self.rebuild_if_store_failed(rules::ViewError(error.0).into())
                .await?;
        }

        let needs_flush = self.state.read().needs_flush();
        let mut draft_due = needs_flush;
        let applied = match payload {
            Payload::Blank => Applied::Nothing,
            Payload::Membership(bytes) => {
                self.membership = Some(bytes);
                Applied::Nothing
            }
            Payload::Command(bytes) => match decode(at, &bytes)? {
                Command::Batch(batch) => {
                    // `cluster settle` proposes an empty batch to make every node write a marker
                    // here.
                    draft_due |= batch.items.is_empty();
                    Applied::Batch(self.apply_batch(batch).await?)
                }
                Command::Checkpoint(note) => {
                    draft_due = true;
                    self.apply_checkpoint(&note)?;
                    Applied::Checkpoint
                }
            },
        };

        self.position = Some(at);
        if let Applied::Batch(BatchApplied {
            seal: Some(size), ..
        }) = &applied
        {
            self.pending_snapshot = self.snapshot_at(at, *size);
        }

        if let Err(error) = self.publish_status() {
            self.rebuild_if_store_failed(error).await?;
            self.publish_status()?;
        }

        if draft_due || self.since_draft >= DRAFT_EVERY {
            self.since_draft = 0;
            self.queue_marker();
        } else {
            self.since_draft = self.since_draft.saturating_add(1);
        }

        if needs_flush {
            self.marker_queue.hurry();
            self.state.wait_for_space().await;
        }
        Ok(applied)
    }

    /// Builds the snapshot for the closing command just applied. The note is added later.
    fn snapshot_at(&self, at: LogPos, size: TreeSize) -> Option<PendingSnapshot> {
        let log = rules::log(&*self.state.read()).ok()??;
        let manifest = Manifest {
            at,
            membership: self.membership.clone()?,
            size,
            sealed: self.sealed,
            kept: BTreeMap::new(),
            note: String::new(),
        };

        let members = log.members.iter().map(|member| member.node).collect();
        Some(PendingSnapshot {
            manifest,
            retained: self.ledger.retained(),
            members,
        })
    }

    async fn apply_batch(&mut self, batch: Batch) -> Result<BatchApplied, ApplyError> {
        self.refuse_foreign_genesis(&batch)?;
        let (items, mut values): (Vec<Item>, Vec<Option<Bytes>>) = batch
            .items
            .into_iter()
            .map(|BatchItem { item, value }| (item, value))
            .unzip();
        let forgotten = expiry::take_forgotten(&items, &mut values);

        let decide = |state: &SharedState| {
            let view = state.read();
            decide_with(&*view, &batch.stamp, &items, batch.closes, &forgotten)
                .map_err(ApplyError::from)
        };
        let decision = match decide(&self.state) {
            Ok(decision) => decision,
            Err(error) => {
                self.rebuild_if_store_failed(error).await?;
                decide(&self.state)?
            }
        };

        let Ruling {
            entries,
            outcomes,
            changes,
            seal,
            values: needed,
            erased,
            ..
        } = decision;
        let first = entries.first().map(|(entry, _)| entry.seq);
        let mut lines = Vec::with_capacity(entries.len());
        let mut removals = Vec::new();
        let mut unindexed = UnindexedEntries::default();
        for (entry, line) in entries {
            removals.extend(expiry::removal_in(&entry));
            unindexed.push(entry, &line);
            lines.push(Bytes::from(line));
        }

        let state = self.state.clone();
        let applied = {
            let _writing = state.lock_writes();
            self.store_values(&needed, &items, &values)?;
            self.ledger.erase_values(&erased)?;
            self.ledger.append(&lines)?;

            // Under rules without expiry, such a record has no positions, and removes nothing.
            for ((declaration, removal), positions) in removals.into_iter().zip(changes.expired()) {
                self.ledger.expire(declaration, removal, positions)?;
                // The node forgets the entries only after a marker.
                self.since_draft = DRAFT_EVERY;
            }
            state.apply_entries(&changes, unindexed)
        };

        let count = u64::try_from(lines.len()).unwrap_or(u64::MAX);
        self.appended = self.appended.saturating_add(count);
        if let Err(error) = applied {
            // The entries are already in the ledger, so the rebuilt state includes them.
            self.rebuild_if_store_failed(error.into()).await?;
        }

        let ledger_time =
            rules::log(&*self.state.read())?.map_or(Micros::default(), |log| log.time);
        let items = outcomes
            .into_iter()
            .map(|outcome| ItemApplied {
                line: created_entry(&outcome, first, &lines),
                outcome,
                ledger_time,
            })
            .collect();
        Ok(BatchApplied {
            items,
            seal: seal.map(|seal| seal.size),
        })
    }

    /// Rebuilds the state from the ledger if the state store has failed; otherwise returns `error`.
    async fn rebuild_if_store_failed(&mut self, error: ApplyError) -> Result<(), ApplyError> {
        let Some(why) = self.state.read().failed() else {
            return Err(error);
        };

        let until = self.ledger.size();
        tracing::error!(%why, %until, "rebuilding the state from the first entry");
        self.state.rebuild(&self.ledger.reader(), until).await?;

        // Draft a marker soon: until then the new store is empty, and a restart would rebuild it
        // again.
        self.since_draft = DRAFT_EVERY;
        tracing::info!(state = %self.state.read().claim(), "the state has been rebuilt");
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

    /// Stores the values of accepted writes beside the ledger, and drops those of rejected writes.
    ///
    /// A reinstatement makes a result ACTIVE again but carries no value: the original write stored
    /// it. A missing value does not stop apply, because apply must not depend on which values this
    /// node holds. Lookups withhold a value that is missing.
    fn store_values(
        &mut self,
        names: &[ValueName],
        items: &[Item],
        values: &[Option<Bytes>],
    ) -> Result<(), ApplyError> {
        if names.is_empty() {
            return Ok(());
        }

        let mut supplied = BTreeMap::new();
        for (item, value) in items.iter().zip(values) {
            // Clients encrypt each record's contents with a new key, so these hardly ever repeat.
            let is_record = as_add_record(item).is_some();
            for value in split_values(item, value.as_deref().unwrap_or_default()) {
                let value = HashedValue::of(value).unique_if(is_record);
                supplied.insert(value.hash(), value);
            }
        }

        let mut by_tenant: BTreeMap<&str, Vec<HashedValue<'_>>> = BTreeMap::new();
        let reader = self.ledger.reader();
        for needed in names {
            if let Some(value) = supplied.get(&needed.output_hash) {
                by_tenant.entry(&needed.tenant).or_default().push(*value);
            } else if !reader.has_value(&needed.tenant, &needed.output_hash) {
                tracing::error!(
                    tenant = needed.tenant,
                    "a value is missing on this node; lookups will withhold it"
                );
            }
        }

        for (tenant, values) in by_tenant {
            self.ledger.put_values(tenant, &values)?;
        }
        Ok(())
    }

    /// Accepts the first verified note for a size, and ignores later and unverified ones (INV-4).
    fn apply_checkpoint(&mut self, text: &str) -> Result<(), ApplyError> {
        let Ok(note) = Note::parse(text.as_bytes()) else {
            tracing::warn!("ignoring a proposed checkpoint: it is not a signed note");
            return Ok(());
        };
        let Some(log) = rules::log(&*self.state.read())? else {
            return Ok(());
        };

        let cosigners = cosigners(&log);
        let Some(keys) = self.keys_named_by(&note)? else {
            tracing::warn!("ignoring a proposed checkpoint: its key set is not in the ledger");
            return Ok(());
        };

        // The leader's callers wait for this, and its signer has verified the log signatures.
        let verified = match Checkpoint::parse(&note.text) {
            Ok(own) if self.keyring.is_own_note(text) => {
                check_cosigners(&note, own, &keys, &cosigners)
            }
            _ => checkpoint::verify_note(&note, &keys, &cosigners),
        };
        let verified = match verified {
            Ok(verified) => verified,
            Err(error) => {
                tracing::warn!(problem = %error, "ignoring a proposed checkpoint: verification failed");
                return Ok(());
            }
        };

        let size = verified.checkpoint.size;
        let has_majority = verified.vouched.len() >= majority(cosigners.len());

        // Reject unknown signature lines: they would let a stored note grow without bound.
        if !has_majority || !verified.unknown.is_empty() || size <= self.sealed {
            return Ok(());
        }

        self.check_for_divergence(&verified.checkpoint)?;
        self.ledger.put_checkpoint(&verified.checkpoint, text)?;
        self.ledger.thin_checkpoints(thin_ages(&log));

        self.checkpoints = self.checkpoints.saturating_add(1);
        self.sealed = size;
        self.sealed_time = verified.checkpoint.sealed;

        let pending_snapshot = self
            .pending_snapshot
            .take_if(|pending_snapshot| pending_snapshot.manifest.size == size);
        if let Some(PendingSnapshot {
            manifest,
            retained,
            members,
        }) = pending_snapshot
        {
            let vouched = verified
                .vouched
                .iter()
                .filter(|node| members.contains(node))
                .count();
            // A snapshot's receiver knows only the members up to this size, not a later membership
            // change that lowered the quorum. Without a majority of those, wait for the next
            // checkpoint.
            if vouched >= majority(members.len()) {
                let note = text.to_owned();
                self.snapshots
                    .sealed_with(Manifest { note, ..manifest }, Some(retained));
            }
        }
        Ok(())
    }

    /// Checks that a checkpoint cosigned by a majority equals the one this node computes (INV-3).
    ///
    /// A node with damaged files cannot compute it. Such a node stores the majority's note anyway,
    /// so that its stored checkpoints remain a function of the Raft log. It has already stopped
    /// leading and cosigning.
    fn check_for_divergence(&self, sealed: &Checkpoint) -> Result<(), ApplyError> {
        let reader = self.ledger.reader();
        let own = match checkpoint_at(&reader, sealed.size) {
            Ok(own) => own,
            Err(error) if ledger_damage(&reader.damages().borrow()).is_some() => {
                tracing::error!(problem = %error, size = %sealed.size, "cannot compare a checkpoint with the local ledger");
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        if own.as_ref() == Some(sealed) {
            return Ok(());
        }

        let describe =
            |checkpoint: &Checkpoint| format!("{:?} {}", checkpoint.root, checkpoint.chain);
        Err(ApplyError::Diverged {
            size: sealed.size,
            sealed: describe(sealed),
            own: own.as_ref().map_or_else(|| "no seal".to_owned(), describe),
        })
    }

    /// Queues a marker draft for the current log position. A draft also closes a batch of state
    /// changes, so not every command makes one.
    fn queue_marker(&self) {
        let draft = self
            .ledger
            .draft_marker(self.position, self.membership.clone(), self.sealed);
        self.marker_queue.offer(draft, self.state.take_batch());
    }

    /// Returns the key set that the note names, if this node knows it. Whether it is the right set
    /// for that size follows from the comparison with the seal.
    fn keys_named_by(&mut self, note: &Note) -> Result<Option<Arc<KeySet>>, ApplyError> {
        let Ok(claimed) = Checkpoint::parse(&note.text) else {
            return Ok(None);
        };
        if self
            .keys
            .as_ref()
            .is_none_or(|keys| keys.id() != claimed.keyset)
        {
            self.keys = self.find_keys(&claimed.keyset)?.map(Arc::new);
        }
        Ok(self.keys.clone())
    }

    /// Looks for a key set outside the ledger first, because its entry may be damaged on this node.
    fn find_keys(&self, id: &KeySetId) -> Result<Option<KeySet>, ApplyError> {
        if let Some(keys) = self.keyring.get(id) {
            return Ok(Some(keys.key_set().clone()));
        }
        if let Some(keys) = self.agreed_keys()
            && keys.id() == *id
        {
            return Ok(Some(keys));
        }

        let Some(log) = rules::log(&*self.state.read())? else {
            return Ok(None);
        };

        let reader = self.ledger.reader();
        if log.keyset.id == *id {
            return log_keys(&reader, &log.origin, log.keyset.seq).map(Some);
        }

        // A handover checkpoint arrives when the state already names the next set.
        let mut sets = reader
            .key_history(&log)?
            .into_iter()
            .map(|named| named.keys);
        Ok(sets.find(|keys| keys.id() == *id))
    }

    /// Returns the key set of the agreed genesis. The genesis entry may be damaged on this node,
    /// and the cluster's checkpoints must still be accepted.
    fn agreed_keys(&self) -> Option<KeySet> {
        let agreed = self.genesis.borrow();
        let agreed = agreed.as_ref()?;
        agreed.keys.key_set(&agreed.origin).ok()
    }

    fn publish_status(&self) -> Result<(), ApplyError> {
        let view = self.state.read();
        let log = rules::log(&*view)?;
        let status = ApplyStatus {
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

        self.status.send_replace(status);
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
        self.apply_payload(at, payload)
            .await
            .map_err(|error| MachineError {
                reason: error.to_string(),
            })
    }
}

/// A snapshot taken when a seal group closed, still without its note.
struct PendingSnapshot {
    manifest: Manifest,
    /// The checkpoints that the manifest is to list.
    retained: RetainedCheckpoints,
    /// The members at that point.
    members: Vec<NodeId>,
}

fn as_add_record(item: &Item) -> Option<&rules::AddRecord> {
    match item {
        Item::Client(Request {
            operation: Operation::AddRecord(add),
            ..
        }) => Some(add),
        _ => None,
    }
}

/// Splits an item's payload into the values to store. A record's contents are concatenated in role
/// order.
fn split_values<'v>(item: &Item, value: &'v [u8]) -> Vec<&'v [u8]> {
    let Some(add) = as_add_record(item) else {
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

/// Returns the checkpoint thinning ages from the ledger's current parameters.
fn thin_ages(log: &LogState) -> ThinningAges {
    ThinningAges {
        minute_after_ms: log.params.thin_minute_after_ms,
        hour_after_ms: log.params.thin_hour_after_ms,
    }
}

/// Reads the key set from a `ledger.genesis` or `ledger.keys` entry.
///
/// # Errors
/// Fails if the entry cannot be read or contains no key set.
pub fn log_keys<D: Disk>(
    reader: &LedgerReader<D>,
    origin: &str,
    seq: Seq,
) -> Result<KeySet, ApplyError> {
    let no_keys = || ApplyError::NoKeys { seq };
    let entry = Entry::parse(&reader.entry(seq)?).map_err(|_| no_keys())?;
    let keys = match entry.body {
        Body::Genesis(genesis) => genesis.keys,
        Body::Keys(change) => change.keys,
        _ => return Err(no_keys()),
    };
    keys.key_set(origin).map_err(|_| no_keys())
}

fn decode(at: LogPos, bytes: &Bytes) -> Result<Command, ApplyError> {
    Command::decode(bytes).map_err(|error| ApplyError::NotUnderstood {
        index: at.index,
        problem: error.to_string(),
    })
}

/// Returns the entry that an outcome created, among the `lines` appended from `first` on.
fn created_entry(outcome: &Outcome, first: Option<Seq>, lines: &[Bytes]) -> Option<(Seq, Bytes)> {
    let seq = outcome::created_by(outcome)?;
    let position = usize::try_from(seq.0.checked_sub(first?.0)?).ok()?;
    lines.get(position).map(|line| (seq, line.clone()))
}
