//! Packs waiting operations into commands and proposes them, on the leader.
//!
//! No timer gathers a batch: whatever arrived while earlier commands were on their way forms the
//! next one. Only the seal and the tick have timers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::entry::Genesis;
use candor_ledger::ids::TreeSize;
use candor_ledger::rules::{Item, Operation, RULES_V1, Stamp};
use candor_ledger::time::Micros;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::commit::applied::{Applied, Applying, ItemApplied};
use crate::commit::clock::ClockView;
use crate::commit::command::{Batch, BatchItem, Command};
use crate::commit::consensus::{Leadership, ProposeError};
use crate::commit::seal_group::Group;
use crate::config::{LimitsSection, SealingSection};
use crate::data::storage::{Pace, Storage};
use crate::data::store::{Damage, ledger_damage};
use crate::env::Env;
use crate::error::SubmitError;

/// Time and expiries move at most once a second.
const TICK_EVERY: Duration = Duration::from_secs(1);
/// An operation's own cost in the queue beside its value: request, names, promises.
const OPERATION_BYTES: u64 = 1_024;

/// What the rest of the node holds of the proposer.
#[derive(Clone, Debug)]
pub struct Proposer {
    queue: mpsc::Sender<Waiting>,
    bytes: Arc<Semaphore>,
}

#[derive(Debug)]
struct Waiting {
    item: BatchItem,
    reply: Reply,
    _bytes: OwnedSemaphorePermit,
}

impl Proposer {
    /// Queues one operation and waits for what it did; see [`Pending::applied`].
    ///
    /// # Errors
    /// [`SubmitError`]; the queue is never waited for.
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
    /// [`SubmitError`] when there is no room.
    pub fn queue(&self, item: Item, value: Option<Bytes>) -> Result<Pending, SubmitError> {
        let size = value.as_ref().map_or(0, Bytes::len);
        let cost = OPERATION_BYTES.saturating_add(u64::try_from(size).unwrap_or(u64::MAX));
        let permits = u32::try_from(cost).map_err(|_| SubmitError::QueueFull)?;
        let bytes = Arc::clone(&self.bytes)
            .try_acquire_many_owned(permits)
            .map_err(|_| SubmitError::QueueFull)?;
        let (reply, answer) = oneshot::channel();
        let waiting = Waiting {
            item: BatchItem { item, value },
            reply,
            _bytes: bytes,
        };
        self.queue.try_send(waiting).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => SubmitError::QueueFull,
            mpsc::error::TrySendError::Closed(_) => SubmitError::Stopping,
        })?;
        Ok(Pending(answer))
    }

    /// Operations waiting now.
    pub fn waiting(&self) -> usize {
        self.queue
            .max_capacity()
            .saturating_sub(self.queue.capacity())
    }
}

/// One operation in the queue, or on its way.
#[derive(Debug)]
pub struct Pending(oneshot::Receiver<Result<ItemApplied, SubmitError>>);

impl Pending {
    /// Waits for what the operation did. Committed when this returns `Ok`: a quorum has it on disk.
    ///
    /// # Errors
    /// [`SubmitError`]
    pub async fn applied(self) -> Result<ItemApplied, SubmitError> {
        self.0.await.unwrap_or(Err(SubmitError::Unknown))
    }
}

/// What a node thinks of itself: its parts look here before they begin anything.
#[derive(Clone)]
pub struct Readiness {
    /// May its clock date commands?
    pub clock: watch::Receiver<ClockView>,
    /// Does its disk take more?
    pub storage: watch::Receiver<Storage>,
    /// Rises when it drains.
    pub stopping: watch::Receiver<bool>,
}

/// What the proposing task reads of the rest of the node.
pub struct Inputs {
    /// Clock, disk and drain; with the last nothing more is taken.
    pub readiness: Readiness,
    /// Who leads, and whether this node's own blank entry is applied.
    pub leadership: watch::Receiver<Leadership>,
    /// Size, last seal and next work, as applied here.
    pub applying: watch::Receiver<Applying>,
    /// What was found damaged here: with damage to the ledger nothing is proposed.
    pub damages: watch::Receiver<Vec<Damage>>,
    /// The body a leader proposes at size 0.
    pub genesis: watch::Receiver<Option<Arc<Genesis>>>,
}

/// Something that carries a command through consensus.
pub trait Propose: Clone + Send + Sync + 'static {
    /// Proposes under `term` and waits until it is applied here.
    fn propose(
        &self,
        command: Bytes,
        term: u64,
    ) -> impl Future<Output = Result<Applied, ProposeError>> + Send;
}

/// Makes the queue and the task that empties it.
pub fn proposer<E: Env, P: Propose>(
    env: E,
    consensus: P,
    inputs: Inputs,
    limits: LimitsSection,
    sealing: SealingSection,
) -> (Proposer, impl Future<Output = ()> + Send) {
    let (queue, waiting) = mpsc::channel(limits.queue_operations);
    let permits = usize::try_from(limits.queue_bytes).unwrap_or(Semaphore::MAX_PERMITS);
    let bytes = Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
    let now = env.monotonic();
    let task = Task {
        checked_wall: env.wall(),
        env,
        consensus,
        inputs,
        limits,
        waiting,
        held: None,
        term: None,
        closing: None,
        group: Group::new(sealing, now),
        ticked_at: now,
    };
    (Proposer { queue, bytes }, task.run())
}

type Reply = oneshot::Sender<Result<ItemApplied, SubmitError>>;
type Replies = Vec<Reply>;

struct Task<E, P> {
    env: E,
    consensus: P,
    inputs: Inputs,
    limits: LimitsSection,
    waiting: mpsc::Receiver<Waiting>,
    /// Taken from the queue but too large for the command being packed: first of the next.
    held: Option<Waiting>,
    /// The term this node leads in, once its own blank entry is applied.
    term: Option<u64>,
    /// The closing command on its way, or the seal that waits for its checkpoint.
    closing: Option<Closing>,
    group: Group,
    ticked_at: Instant,
    /// The reading that passed the clock check. A later one could come after a step.
    checked_wall: Micros,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closing {
    Proposed,
    Waits(TreeSize),
}

struct Done {
    term: u64,
    closes: bool,
    replies: Replies,
    result: Result<Applied, ProposeError>,
}

impl<E: Env, P: Propose> Task<E, P> {
    async fn run(mut self) {
        let mut flight = FuturesUnordered::new();
        loop {
            self.follow_leadership();
            self.follow_seals();
            let now = self.env.monotonic();
            let can_propose = self.term.is_some() && flight.len() < self.limits.commands_in_flight;
            if can_propose && let Some(command) = self.due_without_clients(now) {
                flight.push(self.send(command, Vec::new()));
                continue;
            }
            let refuses = self.term.is_none() || self.storage_refuses().is_some();
            let takes = refuses || (can_propose && !self.blocked());
            let wake = self.next_wake(now);
            tokio::select! {
                biased;
                Some(done) = flight.next(), if !flight.is_empty() => {
                    self.finish(done);
                    if flight.is_empty() {
                        self.forget_what_made_no_entry();
                    }
                }
                Ok(()) = self.inputs.leadership.changed() => {}
                Ok(()) = self.inputs.applying.changed() => {}
                Ok(()) = self.inputs.readiness.clock.changed() => {}
                Ok(()) = self.inputs.damages.changed() => {}
                Ok(()) = self.inputs.readiness.storage.changed() => {}
                Ok(()) = self.inputs.genesis.changed() => {}
                changed = self.inputs.readiness.stopping.changed() => {
                    if changed.is_err() || *self.inputs.readiness.stopping.borrow() { break; }
                }
                Some(first) = next(&mut self.held, &mut self.waiting), if takes => {
                    if let Some((command, replies)) = self.take(first) {
                        flight.push(self.send(command, replies));
                    }
                }
                () = tokio::time::sleep_until(wake), if self.term.is_some() => {}
            }
        }
        // What is on its way still ends; what only waits is told that nothing happened.
        self.waiting.close();
        while let Some(done) = flight.next().await {
            self.finish(done);
        }
        while let Some(waiting) = next(&mut self.held, &mut self.waiting).await {
            let _ = waiting.reply.send(Err(SubmitError::Stopping));
        }
    }

    /// Takes over or gives up the term, as a leader with a damaged ledger does; a new leader starts
    /// with the seal that waits, if one does.
    fn follow_leadership(&mut self) {
        let damaged = ledger_damage(&self.inputs.damages.borrow_and_update()).is_some();
        let now_leads = match &*self.inputs.leadership.borrow_and_update() {
            Leadership::Leader {
                term,
                since: Some(_),
            } if !damaged => Some(*term),
            _ => None,
        };
        if now_leads != self.term {
            self.term = now_leads;
            self.group.restart(self.env.monotonic());
            self.closing = self
                .inputs
                .applying
                .borrow()
                .waiting_seal()
                .map(Closing::Waits);
        }
    }

    fn follow_seals(&mut self) {
        let sealed = self.inputs.applying.borrow_and_update().sealed;
        if let Some(Closing::Waits(size)) = self.closing
            && sealed >= size
        {
            self.closing = None;
            self.group.sealed(self.env.monotonic());
        }
    }

    /// Asked when no command is on its way.
    fn forget_what_made_no_entry(&mut self) {
        if !self.inputs.applying.borrow().unsealed_entries() {
            self.group.forget();
        }
    }

    /// A full group waits for its checkpoint before the next command.
    fn blocked(&self) -> bool {
        self.full_group() || self.inputs.applying.borrow().size == TreeSize(0)
    }

    /// Nothing new is begun then; what stands is still sealed.
    fn storage_refuses(&self) -> Option<SubmitError> {
        let storage = *self.inputs.readiness.storage.borrow();
        (!storage.takes_more()).then_some(match storage.pace {
            Pace::Stalled => SubmitError::StorageSlow,
            Pace::Prompt | Pace::Slow => SubmitError::StorageFull,
        })
    }

    /// Why nothing can be dated: a clock is doubted only where enough members answer.
    fn doubt(&self) -> SubmitError {
        let clock = self.inputs.readiness.clock.borrow().clone();
        if clock.lacks_majority {
            self.no_majority()
        } else if clock.step_ms.is_some() {
            SubmitError::ClockStepped
        } else {
            SubmitError::ClockUnsure
        }
    }

    fn no_majority(&self) -> SubmitError {
        let silent = self.inputs.readiness.clock.borrow().silent.clone();
        SubmitError::NoMajority { silent }
    }

    fn clock_sure(&mut self) -> bool {
        let (now, wall) = (self.env.monotonic(), self.env.wall());
        self.checked_wall = wall;
        self.inputs.readiness.clock.borrow().may_stamp(now, wall)
    }

    /// Genesis, a tick or an empty closing command, when its time has come.
    fn due_without_clients(&mut self, now: Instant) -> Option<Batch> {
        if !self.clock_sure() {
            return None;
        }
        let applying = *self.inputs.applying.borrow();
        if applying.size == TreeSize(0) {
            // One at a time: the next look finds the size grown, or the proposal failed.
            let genesis = self.inputs.genesis.borrow().clone()?;
            if self.closing.is_some() {
                return None;
            }
            return Some(self.batch(
                vec![BatchItem::alone(Item::Genesis(Box::new(Genesis::clone(
                    &genesis,
                ))))],
                true,
            ));
        }
        let low = self.storage_refuses().is_some();
        let seals = !low || applying.unsealed_entries();
        if self.held.is_none() && self.waiting.is_empty() && seals && self.seal_due(now) {
            return Some(self.batch(Vec::new(), true));
        }
        let tick_due = !low
            && now.saturating_duration_since(self.ticked_at) >= TICK_EVERY
            && !self.full_group()
            && applying.next_work.is_some_and(|at| at <= self.env.wall());
        tick_due.then(|| {
            self.ticked_at = now;
            let closes = self.seal_due(now);
            self.batch(vec![BatchItem::alone(Item::Tick)], closes)
        })
    }

    fn full_group(&self) -> bool {
        self.closing.is_some() && self.group.room() == 0
    }

    fn seal_due(&self, now: Instant) -> bool {
        self.closing.is_none() && now >= self.group.due_at(&self.inputs.applying.borrow())
    }

    /// When to look again, if nothing happens before: what is due at `now` was refused, and whatever
    /// ends that wakes the task.
    fn next_wake(&self, now: Instant) -> Instant {
        let applying = *self.inputs.applying.borrow();
        let seal = self.closing.is_none().then(|| self.group.due_at(&applying));
        let tick = applying.next_work.map(|work| {
            let until = Duration::from_micros(work.0.saturating_sub(self.env.wall().0));
            (now + until.min(TICK_EVERY)).max(self.ticked_at + TICK_EVERY)
        });
        let ahead = seal.into_iter().chain(tick).filter(|at| *at > now);
        ahead.fold(now + TICK_EVERY, Instant::min)
    }

    /// Packs what waits after `first` into one command, or refuses it when this node may not.
    fn take(&mut self, first: Waiting) -> Option<(Batch, Replies)> {
        let refusal = if self.term.is_none() {
            Some(SubmitError::NotLeader {
                leader: leader(&self.inputs.leadership.borrow()),
            })
        } else {
            let is_sure = self.clock_sure();
            let unsure = || (!is_sure).then(|| self.doubt());
            self.storage_refuses().or_else(unsure)
        };
        if let Some(refusal) = refusal {
            let _ = first.reply.send(Err(refusal));
            return None;
        }
        let (mut items, mut replies, mut bytes) = (Vec::new(), Vec::new(), 0);
        let room = self.room();
        let mut following = Some(first);
        while let Some(waiting) = following {
            bytes += waiting.item.cost();
            self.group.add(awaits_seal(&waiting.item.item));
            items.push(waiting.item);
            replies.push(waiting.reply);
            following = if items.len() < room {
                self.waiting.try_recv().ok()
            } else {
                None
            };
            if let Some(large) = following
                .take_if(|next| bytes.saturating_add(next.item.cost()) > self.limits.command_bytes)
            {
                self.held = Some(large);
            }
        }
        let closes = self.seal_due(self.env.monotonic());
        Some((self.batch(items, closes), replies))
    }

    /// Operations the next command may hold, so that no group outgrows its limit.
    fn room(&self) -> usize {
        let left = self.group.room().max(1);
        self.limits
            .command_operations
            .min(usize::try_from(left).unwrap_or(usize::MAX))
    }

    fn batch(&mut self, items: Vec<BatchItem>, closes: bool) -> Batch {
        if closes {
            self.closing = Some(Closing::Proposed);
            self.group.close(self.env.monotonic());
        }
        let mut seed = [0; 32];
        self.env.fill_random(&mut seed);
        let time = self.checked_wall.min(Micros::MAX);
        let rules = self.rules();
        Batch {
            stamp: Stamp { time, seed, rules },
            closes,
            items,
        }
    }

    /// Those in force, or those that the genesis to be proposed names.
    fn rules(&self) -> u32 {
        match self.inputs.applying.borrow().rules {
            0 => {
                let genesis = self.inputs.genesis.borrow();
                genesis.as_ref().map_or(RULES_V1, |genesis| genesis.rules)
            }
            in_force => in_force,
        }
    }

    fn send(
        &self,
        batch: Batch,
        replies: Replies,
    ) -> impl Future<Output = Done> + Send + use<E, P> {
        let consensus = self.consensus.clone();
        let term = self.term.unwrap_or_default();
        let closes = batch.closes;
        let command = Command::Batch(batch).encode();
        async move {
            let result = consensus.propose(command, term).await;
            Done {
                term,
                closes,
                replies,
                result,
            }
        }
    }

    fn finish(&mut self, done: Done) {
        if done.closes && self.term == Some(done.term) {
            self.closing = match &done.result {
                Ok(Applied::Batch(batch)) => batch.seal.map(Closing::Waits),
                // Unknown or refused: the ledger as applied here says what waits, if anything.
                _ => self
                    .inputs
                    .applying
                    .borrow()
                    .waiting_seal()
                    .map(Closing::Waits),
            };
        }
        let error = match done.result {
            Ok(Applied::Batch(batch)) => {
                let results = batch.items.into_iter().map(Ok);
                let missing = std::iter::repeat_with(|| Err(SubmitError::Unknown));
                for (reply, result) in done.replies.into_iter().zip(results.chain(missing)) {
                    let _ = reply.send(result);
                }
                return;
            }
            Ok(_) | Err(ProposeError::Unknown) => SubmitError::Unknown,
            Err(ProposeError::NotLeader { leader }) => SubmitError::NotLeader {
                leader: leader.map(|(id, _)| id),
            },
            Err(ProposeError::NoQuorum) => self.no_majority(),
            Err(ProposeError::TooLong(_)) => SubmitError::QueueFull,
            Err(ProposeError::Shutdown | ProposeError::Fatal(_)) => SubmitError::Stopping,
        };
        for reply in done.replies {
            let _ = reply.send(Err(error.clone()));
        }
    }
}

/// Changes are acknowledged once they are sealed, unless the caller says otherwise.
fn awaits_seal(item: &Item) -> bool {
    match item {
        Item::Client(request) => !matches!(
            request.operation,
            Operation::Get(_) | Operation::ReadAsOf(_) | Operation::ReadContent(_)
        ),
        Item::Admin(_) => true,
        Item::Genesis(_) | Item::Tick => false,
    }
}

fn leader(leadership: &Leadership) -> Option<u64> {
    match leadership {
        Leadership::Follower { leader, .. } => Some(*leader),
        Leadership::Leader { .. } | Leadership::None => None,
    }
}

async fn next(held: &mut Option<Waiting>, queue: &mut mpsc::Receiver<Waiting>) -> Option<Waiting> {
    match held.take() {
        Some(waiting) => Some(waiting),
        None => queue.recv().await,
    }
}
