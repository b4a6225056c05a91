//! Batches queued operations into commands and proposes them, on the leader.
//!
//! Batching uses no timer: the operations that arrive while earlier commands are in flight form the
//! next batch. Only seals and ticks have timers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::canonical::Value;
use candor_ledger::entry::{Genesis, reserved};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{Item, Operation, RULES_V1, Request, Stamp};
use candor_ledger::time::Micros;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::commit::applied::{Applied, ApplyStatus, ItemApplied};
use crate::commit::clock::ClockView;
use crate::commit::command::{Batch, BatchItem, Command};
use crate::commit::consensus::{Leadership, ProposeError};
use crate::commit::duties::adds_data;
use crate::commit::precondition::{Precondition, Refusal};
use crate::commit::seal_group::SealGroup;
use crate::config::{LimitsSection, SealingSection};
use crate::data::storage::{DiskSpace, DiskSpeed, StorageHealth};
use crate::data::store::{Damage, ledger_damage};
use crate::env::Env;
use crate::env::gate::{self, WriteGate};
use crate::error::{ApiError, SubmitError};

/// The minimum interval between ticks, which advance ledger time and process expiries.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// The age up to which the last seal of an idle directory passes for the present.
pub(crate) const FRESH_MS: u64 = 30_000;
/// The queue memory charged per operation in addition to its value: request, names and channels.
const OPERATION_BYTES: u64 = 1_024;
/// The queue memory charged for each value in a record's fields. 8 KiB of JSON can have thousands.
const VALUE_BYTES: usize = 128;

/// A handle for submitting operations to the proposer task.
#[derive(Clone, Debug)]
pub struct Proposer {
    queue: mpsc::Sender<QueuedOperation>,
    bytes: Arc<Semaphore>,
    /// The newest entry whose checkpoint a call has waited for.
    wanted: watch::Sender<Option<Seq>>,
    gate: WriteGate,
}

/// What the caller of an operation waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitsFor {
    Commit,
    /// A checkpoint, which the leader then makes sooner.
    Seal,
}

#[derive(Debug)]
struct QueuedOperation {
    item: BatchItem,
    precondition: Option<Precondition>,
    waits_for: WaitsFor,
    reply: Reply,
    _bytes: OwnedSemaphorePermit,
}

impl Proposer {
    /// Queues one operation and waits for its result; see [`Pending::applied`].
    ///
    /// # Errors
    /// [`SubmitError`]. The call never waits for space in the queue.
    pub async fn submit(
        &self,
        item: Item,
        value: Option<Bytes>,
    ) -> Result<ItemApplied, SubmitError> {
        self.queue(item, value)?.applied().await
    }

    /// Queues one operation.
    ///
    /// # Errors
    /// [`SubmitError`] if the queue is full or closed.
    pub fn queue(&self, item: Item, value: Option<Bytes>) -> Result<Pending, SubmitError> {
        let waits_for = WaitsFor::default_for(&item);
        self.enqueue(item, value, None, waits_for)
    }

    /// Notes that a call waits for the checkpoint of a committed entry, although its writer may not.
    pub(crate) fn want_sealed(&self, seq: Seq) {
        self.wanted.send_if_modified(|wanted| {
            let is_newer = *wanted < Some(seq);
            if is_newer {
                *wanted = Some(seq);
            }
            is_newer
        });
    }

    /// Returns a receiver of the newest entry that was passed to [`Self::want_sealed`].
    pub(crate) fn wanted(&self) -> watch::Receiver<Option<Seq>> {
        self.wanted.subscribe()
    }

    /// Asks for a checkpoint, even if no entry is waiting for one. Does not wait for it.
    pub(crate) async fn request_seal(&self) -> Result<(), SubmitError> {
        self.submit(Item::Tick, None).await.map(drop)
    }

    /// Like [`Self::request_seal`], without waiting at all. A queue that is full leads to a seal too.
    pub(crate) fn queue_seal(&self) {
        drop(self.queue(Item::Tick, None));
    }

    /// Queues an operation that is proposed only if its precondition is met.
    pub(crate) fn queue_if(
        &self,
        item: Item,
        precondition: (Precondition, Refusal),
    ) -> Result<Pending, SubmitError> {
        let waits_for = WaitsFor::default_for(&item);
        self.enqueue(item, None, Some(precondition), waits_for)
    }

    /// Queues an operation whose caller specifies what it waits for.
    pub(crate) fn enqueue(
        &self,
        item: Item,
        value: Option<Bytes>,
        precondition: Option<(Precondition, Refusal)>,
        waits_for: WaitsFor,
    ) -> Result<Pending, SubmitError> {
        let is_write = !matches!(item, Item::Tick);
        let (precondition, refusal) = precondition.unzip();
        let size = value.as_ref().map_or(0, Bytes::len) + record_values(&item) * VALUE_BYTES;
        let cost = OPERATION_BYTES.saturating_add(u64::try_from(size).unwrap_or(u64::MAX));
        let permits = u32::try_from(cost).map_err(|_| SubmitError::QueueFull)?;
        let bytes = Arc::clone(&self.bytes)
            .try_acquire_many_owned(permits)
            .map_err(|_| SubmitError::QueueFull)?;

        let (reply, response) = oneshot::channel();
        let operation = QueuedOperation {
            item: BatchItem { item, value },
            precondition,
            waits_for,
            reply,
            _bytes: bytes,
        };
        self.queue
            .try_send(operation)
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => SubmitError::QueueFull,
                mpsc::error::TrySendError::Closed(_) => SubmitError::Stopping,
            })?;
        if is_write {
            self.gate.wake();
        }
        Ok(Pending { response, refusal })
    }

    /// Returns the number of queued operations.
    pub fn waiting(&self) -> usize {
        self.queue
            .max_capacity()
            .saturating_sub(self.queue.capacity())
    }
}

/// An operation that is queued or in flight.
#[derive(Debug)]
pub struct Pending {
    response: oneshot::Receiver<Result<ItemApplied, SubmitError>>,
    refusal: Option<Refusal>,
}

impl Pending {
    /// Waits for the operation's result. `Ok` means that it is committed: a quorum has it on disk.
    ///
    /// # Errors
    /// [`SubmitError`]
    pub async fn applied(self) -> Result<ItemApplied, SubmitError> {
        self.response.await.unwrap_or(Err(SubmitError::Unknown))
    }

    /// Like [`Pending::applied`], but also reports a precondition that was not met.
    pub(crate) async fn decided(mut self) -> Result<ItemApplied, ApiError> {
        if let Some(refusal) = self.refusal.take()
            && let Ok(error) = refusal.await
        {
            return Err(error);
        }
        Ok(self.applied().await?)
    }
}

/// The local conditions that a node's components check before they start new work.
#[derive(Clone)]
pub struct Readiness {
    /// Whether the clock may timestamp commands.
    pub clock: watch::Receiver<ClockView>,
    /// Whether the disk can accept more writes.
    pub storage: watch::Receiver<StorageHealth>,
    /// Set when the node drains.
    pub stopping: watch::Receiver<bool>,
}

/// The parts of the node that the proposer task watches.
pub struct Inputs {
    /// The clock, disk and drain status. A draining node accepts no more operations.
    pub readiness: Readiness,
    /// The leadership, and whether this node has applied its own blank entry.
    pub leadership: watch::Receiver<Leadership>,
    /// The applied ledger size, last seal and next tick.
    pub applying: watch::Receiver<ApplyStatus>,
    /// The damage found on this node. Nothing is proposed while the ledger is damaged.
    pub damages: watch::Receiver<Vec<Damage>>,
    /// The genesis that a leader proposes when the ledger is empty.
    pub genesis: watch::Receiver<Option<Arc<Genesis>>>,
}

/// Proposes commands through consensus.
pub trait Propose: Clone + Send + Sync + 'static {
    /// Proposes a command as the leader of `term`, and waits until this node has applied it.
    fn propose(
        &self,
        command: Bytes,
        term: u64,
    ) -> impl Future<Output = Result<Applied, ProposeError>> + Send;
}

/// Creates the queue's handle and the task that drains it.
pub(crate) fn proposer<E: Env, P: Propose>(
    env: E,
    consensus: P,
    inputs: Inputs,
    limits: LimitsSection,
    sealing: SealingSection,
) -> (Proposer, impl Future<Output = ()> + Send) {
    let (queue, queue_rx) = mpsc::channel(limits.queue_operations);
    let permits = usize::try_from(limits.queue_bytes).unwrap_or(Semaphore::MAX_PERMITS);
    let bytes = Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
    let (wanted, wanted_rx) = watch::channel(None);

    let gate = env.gate().cloned().unwrap_or_else(|| {
        let always_open = WriteGate::default();
        always_open.open();
        always_open
    });

    let now = env.monotonic();
    let task = ProposerTask {
        gate: gate.subscribe(),
        is_open: false,
        checked_wall: env.wall(),
        env,
        consensus,
        inputs,
        limits,
        queue: queue_rx,
        wanted: wanted_rx,
        carried_over: VecDeque::new(),
        is_exclusive: false,
        term: None,
        closing: None,
        group: SealGroup::new(sealing, now),
        ticked_at: now,
    };
    let handle = Proposer {
        queue,
        bytes,
        wanted,
        gate,
    };
    (handle, task.run())
}

type Reply = oneshot::Sender<Result<ItemApplied, SubmitError>>;
type Replies = Vec<Reply>;

struct ProposerTask<E, P> {
    env: E,
    consensus: P,
    inputs: Inputs,
    limits: LimitsSection,
    queue: mpsc::Receiver<QueuedOperation>,
    wanted: watch::Receiver<Option<Seq>>,
    gate: watch::Receiver<gate::State>,
    /// Whether this node leads, and its gate is open.
    is_open: bool,
    /// Operations that were dequeued but could not join the last command. They start the next one.
    carried_over: VecDeque<QueuedOperation>,
    /// Whether the last batch had preconditions, so that no other may be in flight beside it.
    is_exclusive: bool,
    /// The term that this node leads, once it has applied its own blank entry.
    term: Option<u64>,
    /// The closing command in flight, or the seal that is waiting for its checkpoint.
    closing: Option<PendingSeal>,
    group: SealGroup,
    ticked_at: Instant,
    /// The wall clock reading that passed the clock check. A later reading could follow a step.
    checked_wall: Micros,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingSeal {
    Proposed,
    AwaitsCheckpoint(TreeSize),
}

struct CompletedCommand {
    term: u64,
    closes: bool,
    replies: Replies,
    result: Result<Applied, ProposeError>,
}

impl<E: Env, P: Propose> ProposerTask<E, P> {
    async fn run(mut self) {
        let mut in_flight = FuturesUnordered::new();
        loop {
            self.follow_leadership();
            self.follow_seals();
            self.follow_gate();

            let now = self.env.monotonic();
            let can_propose = self.is_open && in_flight.len() < self.limits.commands_in_flight;
            if can_propose && let Some(command) = self.due_internal_batch(now) {
                in_flight.push(self.propose_batch(command, Vec::new()));
                continue;
            }

            // A node that must reject operations dequeues them at once, so that they fail fast.
            let has_no_room = self.storage_error().is_some() && !self.is_in_reserve();
            let must_reject = self.term.is_none() || has_no_room || self.is_closed();
            let may_overlap = in_flight.is_empty() || !self.needs_empty_pipeline();
            let may_dequeue = must_reject || (can_propose && may_overlap && !self.is_blocked());
            let wake = self.next_wake(now);
            tokio::select! {
                biased;
                Some(done) = in_flight.next(), if !in_flight.is_empty() => {
                    self.finish_command(done);
                    if in_flight.is_empty() {
                        self.reset_empty_group();
                    }
                }
                Ok(()) = self.inputs.leadership.changed() => {}
                Ok(()) = self.inputs.applying.changed() => {}
                Ok(()) = self.inputs.readiness.clock.changed() => {}
                Ok(()) = self.inputs.damages.changed() => {}
                Ok(()) = self.inputs.readiness.storage.changed() => {}
                Ok(()) = self.inputs.genesis.changed() => {}
                Ok(()) = self.gate.changed() => {}
                Ok(()) = self.wanted.changed(), if self.group.awaits_nothing() => {}
                changed = self.inputs.readiness.stopping.changed() => {
                    if changed.is_err() || *self.inputs.readiness.stopping.borrow() { break; }
                }
                Some(first) = next_operation(&mut self.carried_over, &mut self.queue), if may_dequeue => {
                    if let Some((command, replies)) = self.build_batch(first, in_flight.is_empty()) {
                        in_flight.push(self.propose_batch(command, replies));
                    }
                }
                () = tokio::time::sleep_until(wake), if self.term.is_some() => {}
            }
        }

        // Let in-flight commands finish, and reject queued operations, which have had no effect.
        self.queue.close();
        while let Some(done) = in_flight.next().await {
            self.finish_command(done);
        }

        while let Some(operation) = next_operation(&mut self.carried_over, &mut self.queue).await {
            let _ = operation.reply.send(Err(SubmitError::Stopping));
        }
    }

    /// Tracks the term that this node leads; a leader with a damaged ledger stops proposing. A new
    /// leader starts with the pending seal, if there is one.
    fn follow_leadership(&mut self) {
        let damaged = ledger_damage(&self.inputs.damages.borrow_and_update()).is_some();
        let leading_term = match &*self.inputs.leadership.borrow_and_update() {
            Leadership::Leader {
                term,
                since: Some(_),
            } if !damaged => Some(*term),
            _ => None,
        };

        if leading_term != self.term {
            self.term = leading_term;
            self.group.restart(self.env.monotonic());
            self.closing = self
                .inputs
                .applying
                .borrow()
                .waiting_seal()
                .map(PendingSeal::AwaitsCheckpoint);
        }
    }

    /// Passes a wish to write on to the server, once this node has applied its whole log.
    fn follow_gate(&mut self) {
        let is_leader = self.term.is_some();
        let Some(gate) = self.env.gate() else {
            self.is_open = is_leader;
            return;
        };
        if is_leader {
            gate.change(&gate::State::Woken, gate::State::Asking);
        }

        let was_open = std::mem::replace(&mut self.is_open, is_leader && gate.is_open());
        // The time until the next idle seal counts from the start, and not from the last seal.
        let sealed = self.inputs.applying.borrow().sealed_time;
        if self.is_open && !was_open && sealed.plus_millis(FRESH_MS) < self.env.wall() {
            self.group.request();
        }
    }

    fn is_closed(&self) -> bool {
        *self.gate.borrow() >= gate::State::Closed
    }

    /// Tells the group whether a call waits for it, and whether the pending seal has its
    /// checkpoint.
    fn follow_seals(&mut self) {
        let applying = *self.inputs.applying.borrow_and_update();
        let wanted = *self.wanted.borrow_and_update();
        self.group.set_wanted(wanted > applying.last_seal);

        if let Some(PendingSeal::AwaitsCheckpoint(size)) = self.closing
            && applying.sealed >= size
        {
            self.closing = None;
            self.group.sealed(self.env.monotonic());
        }
    }

    /// Resets the seal group if its operations created no entry. Call only with no command in
    /// flight.
    fn reset_empty_group(&mut self) {
        if !self.inputs.applying.borrow().unsealed_entries() {
            self.group.clear();
        }
    }

    /// Returns whether operations must wait: for genesis, or for a checkpoint while the group is
    /// full.
    fn is_blocked(&self) -> bool {
        self.is_group_full() || self.inputs.applying.borrow().size == TreeSize(0)
    }

    /// Returns whether the next batch must wait for the commands in flight; see [`Precondition`].
    fn needs_empty_pipeline(&self) -> bool {
        let next = self.carried_over.front();
        self.is_exclusive || next.is_some_and(|next| next.precondition.is_some())
    }

    /// Returns the error for new operations if the disk is full or stalled. Existing entries are
    /// still sealed.
    fn storage_error(&self) -> Option<SubmitError> {
        let storage = *self.inputs.readiness.storage.borrow();
        if storage.accepts_writes() {
            return None;
        }
        Some(match storage.pace {
            DiskSpeed::Stalled => SubmitError::StorageSlow,
            DiskSpeed::Prompt | DiskSpeed::Slow => SubmitError::StorageFull,
        })
    }

    /// Returns whether the disk has room only for what [`may_use_reserve`].
    fn is_in_reserve(&self) -> bool {
        let storage = *self.inputs.readiness.storage.borrow();
        // A directory has no other node to erase for it, and keeps space of its own for a start.
        let lowest = if self.env.gate().is_some() {
            DiskSpace::Exhausted
        } else {
            DiskSpace::Low
        };
        (DiskSpace::Low..=lowest).contains(&storage.room) && storage.pace < DiskSpeed::Stalled
    }

    /// Returns the reason why commands cannot be timestamped. The clock is blamed only if a
    /// majority is reachable.
    fn clock_error(&self) -> SubmitError {
        let clock = self.inputs.readiness.clock.borrow().clone();
        if clock.lacks_majority {
            self.no_majority_error()
        } else if clock.step_ms.is_some() {
            SubmitError::ClockStepped
        } else {
            SubmitError::ClockUnsure
        }
    }

    fn no_majority_error(&self) -> SubmitError {
        let silent = self.inputs.readiness.clock.borrow().silent.clone();
        SubmitError::NoMajority { silent }
    }

    /// Reads the wall clock for the next stamp, and returns whether that reading may be used.
    fn check_clock(&mut self) -> bool {
        let now = self.env.monotonic();
        let wall = self.env.system_wall();
        // Unless the clock is simulated, this is the very reading that is checked.
        self.checked_wall = wall.min(self.env.wall());
        let was_paused = self.env.gate().is_some_and(WriteGate::was_paused);
        !was_paused && self.inputs.readiness.clock.borrow().may_stamp(now, wall)
    }

    /// Returns the genesis, a tick or an empty closing command, if one is due.
    fn due_internal_batch(&mut self, now: Instant) -> Option<Batch> {
        if !self.check_clock() {
            return None;
        }

        let applying = *self.inputs.applying.borrow();
        if applying.size == TreeSize(0) {
            // Propose one genesis at a time: when it finishes, the ledger has grown or the proposal
            // has failed.
            let genesis = self.inputs.genesis.borrow().clone()?;
            if self.closing.is_some() {
                return None;
            }

            let item = Item::Genesis(Box::new(Genesis::clone(&genesis)));
            // The genesis closes its seal group.
            return Some(self.stamp_batch(vec![BatchItem::without_value(item)], true));
        }

        // On a full or stalled disk, only existing entries are still sealed.
        let has_storage_error = self.storage_error().is_some();
        let may_seal = !has_storage_error || applying.unsealed_entries();
        if self.carried_over.is_empty() && self.queue.is_empty() && may_seal && self.seal_due(now) {
            return Some(self.stamp_batch(Vec::new(), true));
        }

        let tick_due = !has_storage_error
            && now.saturating_duration_since(self.ticked_at) >= TICK_INTERVAL
            && !self.is_group_full()
            && applying.next_work.is_some_and(|at| at <= self.env.wall());
        if !tick_due {
            return None;
        }

        self.ticked_at = now;
        let closes = self.seal_due(now);
        Some(self.stamp_batch(vec![BatchItem::without_value(Item::Tick)], closes))
    }

    /// Returns whether the group is full and cannot close, because the previous seal is pending.
    fn is_group_full(&self) -> bool {
        self.closing.is_some() && self.group.remaining() == 0
    }

    fn seal_due(&self, now: Instant) -> bool {
        self.closing.is_none() && now >= self.group.due_at(&self.inputs.applying.borrow())
    }

    /// Returns the next timer deadline. Work that is already due at `now` was refused, and the
    /// event that unblocks it wakes the task.
    fn next_wake(&self, now: Instant) -> Instant {
        let applying = *self.inputs.applying.borrow();
        let seal = self.closing.is_none().then(|| self.group.due_at(&applying));
        let tick = applying.next_work.map(|work| {
            let until = Duration::from_micros(work.0.saturating_sub(self.env.wall().0));
            (now + until.min(TICK_INTERVAL)).max(self.ticked_at + TICK_INTERVAL)
        });

        [seal, tick]
            .into_iter()
            .flatten()
            .filter(|deadline| *deadline > now)
            .fold(now + TICK_INTERVAL, Instant::min)
    }

    /// Returns the reason why this node may not propose an operation now, if there is one.
    fn refusal(&mut self) -> Option<SubmitError> {
        if self.term.is_none() {
            return Some(SubmitError::NotLeader {
                leader: other_leader(&self.inputs.leadership.borrow()),
            });
        }

        if self.is_closed() {
            return Some(SubmitError::Stopping);
        }

        let is_clock_sure = self.check_clock();
        if let Some(error) = self.storage_error()
            && !self.is_in_reserve()
        {
            return Some(error);
        }
        // The operation was dequeued for a refusal whose cause has passed since.
        if !self.is_open {
            return Some(SubmitError::QueueFull);
        }
        if !is_clock_sure {
            return Some(self.clock_error());
        }
        None
    }

    /// Batches `first` and the operations queued after it into one command, or rejects `first` if
    /// this node may not propose. `is_idle` means that no command is in flight.
    fn build_batch(&mut self, first: QueuedOperation, is_idle: bool) -> Option<(Batch, Replies)> {
        if let Some(refusal) = self.refusal() {
            let _ = first.reply.send(Err(refusal));
            return None;
        }

        let mut items = Vec::new();
        let mut replies = Vec::new();
        let mut bytes = 0;
        let batch_limit = self.batch_limit();
        let mut following = Some(first);
        let mut deferred = VecDeque::new();
        let is_in_reserve = self.is_in_reserve();
        self.is_exclusive = false;

        // A precondition is checked against the applied state, so no operation that could change
        // its result may be in flight, or ahead of it in this command.
        let mut may_check = is_idle;
        while let Some(operation) = following {
            let is_conditional = operation.precondition.is_some();
            let is_last = operation
                .precondition
                .as_ref()
                .is_some_and(|precondition| precondition.is_last);
            if !is_conditional {
                may_check = false;
            }
            if may_check {
                self.is_exclusive = true;
            }

            if is_in_reserve && !may_use_reserve(&operation.item.item) {
                let _ = operation.reply.send(Err(SubmitError::StorageFull));
            } else if is_conditional && !may_check {
                // Later operations overtake it, so that it does not break up their batch.
                deferred.push_back(operation);
            } else if operation.precondition.is_none_or(Precondition::passes) {
                if is_last {
                    may_check = false;
                }
                bytes += operation.item.cost();
                self.group.add(operation.waits_for == WaitsFor::Seal);
                if is_conditional {
                    self.group.hurry();
                }
                // Only `request_seal` queues a tick.
                if matches!(operation.item.item, Item::Tick) {
                    self.group.request();
                }
                items.push(operation.item);
                replies.push(operation.reply);
            }

            following = if items.len() < batch_limit {
                let carried_over = self.carried_over.pop_front();
                carried_over.or_else(|| self.queue.try_recv().ok())
            } else {
                None
            };
            if let Some(large) = following
                .take_if(|next| bytes.saturating_add(next.item.cost()) > self.limits.command_bytes)
            {
                self.carried_over.push_front(large);
            }
        }

        deferred.append(&mut self.carried_over);
        self.carried_over = deferred;

        if items.is_empty() {
            return None;
        }

        let closes = self.seal_due(self.env.monotonic());
        Some((self.stamp_batch(items, closes), replies))
    }

    /// Returns how many operations the next command may hold without overfilling the seal group.
    fn batch_limit(&self) -> usize {
        let remaining = self.group.remaining().max(1);
        self.limits
            .command_operations
            .min(usize::try_from(remaining).unwrap_or(usize::MAX))
    }

    /// Stamps the items with the checked time. With `closes`, the batch ends the seal group.
    fn stamp_batch(&mut self, items: Vec<BatchItem>, closes: bool) -> Batch {
        if closes {
            self.closing = Some(PendingSeal::Proposed);
            self.group.close(self.env.monotonic());
        }

        let mut seed = [0; 32];
        self.env.fill_random(&mut seed);
        let time = self.checked_wall.min(Micros::MAX);
        let rules = self.rules_version();
        Batch {
            stamp: Stamp { time, seed, rules },
            closes,
            items,
        }
    }

    /// Returns the rules version in force or, before genesis, the version in the genesis.
    fn rules_version(&self) -> u32 {
        match self.inputs.applying.borrow().rules {
            0 => {
                let genesis = self.inputs.genesis.borrow();
                genesis.as_ref().map_or(RULES_V1, |genesis| genesis.rules)
            }
            in_force => in_force,
        }
    }

    fn propose_batch(
        &self,
        batch: Batch,
        replies: Replies,
    ) -> impl Future<Output = CompletedCommand> + Send + use<E, P> {
        let consensus = self.consensus.clone();
        let term = self.term.unwrap_or_default();
        let closes = batch.closes;
        let command = Command::Batch(batch).encode();
        async move {
            let result = consensus.propose(command, term).await;
            CompletedCommand {
                term,
                closes,
                replies,
                result,
            }
        }
    }

    /// Updates the pending seal, and sends each operation its result or the command's error.
    fn finish_command(&mut self, done: CompletedCommand) {
        if done.closes && self.term == Some(done.term) {
            self.closing = match &done.result {
                Ok(Applied::Batch(batch)) => batch.seal.map(PendingSeal::AwaitsCheckpoint),
                // The outcome is unknown or refused, so take the pending seal from the applied
                // ledger.
                _ => self
                    .inputs
                    .applying
                    .borrow()
                    .waiting_seal()
                    .map(PendingSeal::AwaitsCheckpoint),
            };
        }

        let error = match done.result {
            Ok(Applied::Batch(batch)) => {
                let mut results = batch.items.into_iter();
                for reply in done.replies {
                    let _ = reply.send(results.next().ok_or(SubmitError::Unknown));
                }
                return;
            }
            Ok(_) | Err(ProposeError::Unknown) => SubmitError::Unknown,
            Err(ProposeError::NotLeader { leader }) => SubmitError::NotLeader {
                leader: leader.map(|(id, _)| id),
            },
            Err(ProposeError::NoQuorum) => self.no_majority_error(),
            Err(ProposeError::TooLong(_)) => SubmitError::QueueFull,
            Err(ProposeError::Shutdown | ProposeError::Fatal(_)) => SubmitError::Stopping,
        };

        for reply in done.replies {
            let _ = reply.send(Err(error.clone()));
        }
    }
}

/// Counts the values in the fields of a record, at every depth.
fn record_values(item: &Item) -> usize {
    fn count(value: &Value) -> usize {
        1 + match value {
            Value::Array(items) => items.iter().map(count).sum(),
            Value::Object(members) => members.iter().map(|(_, value)| count(value)).sum(),
            _ => 0,
        }
    }

    match item {
        Item::Client(Request {
            operation: Operation::AddRecord(add),
            ..
        }) => add.record.iter().map(|(_, value)| count(value)).sum(),
        _ => 0,
    }
}

impl WaitsFor {
    /// Returns the default for an item: only a change is acknowledged once it is sealed.
    fn default_for(item: &Item) -> Self {
        match item {
            Item::Client(request) => match request.operation {
                Operation::Get(_) | Operation::ReadAsOf(_) | Operation::ReadContent(_) => {
                    Self::Commit
                }
                _ => Self::Seal,
            },
            Item::Admin(_) => Self::Seal,
            Item::Genesis(_) | Item::Tick => Self::Commit,
        }
    }
}

/// Erasure and expiry free space, so a nearly full disk must not refuse them. An expiry also needs
/// the anchor's records, and seals.
fn may_use_reserve(item: &Item) -> bool {
    match item {
        Item::Client(request) => {
            request.tenant == reserved::TENANT || !adds_data(&request.operation)
        }
        Item::Tick => true,
        Item::Admin(_) | Item::Genesis(_) => false,
    }
}

fn other_leader(leadership: &Leadership) -> Option<u64> {
    match leadership {
        Leadership::Follower { leader, .. } => Some(*leader),
        Leadership::Leader { .. } | Leadership::None => None,
    }
}

async fn next_operation(
    carried_over: &mut VecDeque<QueuedOperation>,
    queue: &mut mpsc::Receiver<QueuedOperation>,
) -> Option<QueuedOperation> {
    match carried_over.pop_front() {
        Some(operation) => Some(operation),
        None => queue.recv().await,
    }
}
