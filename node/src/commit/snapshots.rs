//! The snapshots a node knows of: apply and the marker lane put them here, consensus offers them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::TreeSize;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::commit::consensus::{Receiving, Snapshot, Snapshots};
use crate::commit::manifest::{FILE, Manifest};
use crate::data::position::LogPos;
use crate::env::Disk;

/// How long a leader is waited for that shall hear of an install before this node goes away for it:
/// it asks twice a second.
pub(crate) const TOLD_WITHIN: Duration = Duration::from_secs(5);

/// How long the log is kept for a member that has just installed: it takes the rest from the log.
pub(crate) const GRACE: Duration = Duration::from_mins(1);

/// The node's snapshots: those it can offer, the one it is offered, and who is being sent one.
#[derive(Clone)]
pub struct Shelf(Arc<Inner>);

struct Inner {
    own: Mutex<OwnSnapshots>,
    offer: watch::Sender<Option<Arc<Offer>>>,
    progress: watch::Sender<Progress>,
    /// Somebody was answered that this node installs.
    told: watch::Sender<bool>,
    /// Entries under the newest durable marker.
    marked: watch::Sender<TreeSize>,
}

/// This node's own snapshots, and who is being sent one.
#[derive(Default)]
struct OwnSnapshots {
    newest: Option<Arc<Manifest>>,
    /// Sealed, and above the older of the two markers: the oldest such and the newest.
    waiting: VecDeque<Manifest>,
    sends: BTreeMap<u64, Sent>,
}

/// A snapshot on its way to a member.
#[derive(Clone, Copy, Debug)]
struct Sent {
    at: LogPos,
    ended: Option<Instant>,
}

/// What a leader offered to this node.
#[derive(Clone, Debug)]
pub struct Offer {
    /// The leader.
    pub from: u64,
    /// What it offered.
    pub manifest: Manifest,
}

/// How far this node is with receiving a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// What it does.
    pub stage: Stage,
    /// Entries it has.
    pub done: u64,
    /// Entries it needs.
    pub total: u64,
    /// Notes of kept checkpoints it has; they follow the entries.
    pub notes: u64,
    /// Bytes of entries and notes fetched since the process started.
    pub bytes: u64,
    /// The peer asked last.
    pub source: Option<u64>,
    /// Wall clock at which this began, in microseconds.
    pub since: Option<u64>,
    /// Sources that were refused since the process started.
    pub refused: u64,
}

/// A stage of receiving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// Nothing is received.
    #[default]
    Idle,
    /// Entries and notes are fetched and checked.
    Fetching,
    /// All is here; the node starts again with it.
    Installing,
}

impl Shelf {
    /// The shelf of a node that has applied up to `applied`, with the snapshot its folder holds.
    pub fn load<D: Disk>(
        disk: &D,
        applied: Option<LogPos>,
        size: TreeSize,
    ) -> std::io::Result<Self> {
        let found = Manifest::load(disk, FILE)?;
        let newest = found
            .filter(|found| Some(found.at) <= applied)
            .map(Arc::new);
        let own = OwnSnapshots {
            newest,
            ..OwnSnapshots::default()
        };
        Ok(Self(Arc::new(Inner {
            own: Mutex::new(own),
            offer: watch::channel(None).0,
            progress: watch::channel(Progress::default()).0,
            told: watch::channel(false).0,
            marked: watch::channel(size).0,
        })))
    }

    /// A checkpoint was taken of a size whose closing command was applied before: called by apply.
    pub fn sealed(&self, manifest: Manifest) {
        let mut own = self.own();
        // The oldest waits for the markers; of the others only the newest is of use.
        own.waiting.truncate(1);
        own.waiting.push_back(manifest);
    }

    /// Both markers stand at or above `older`, the newest over `size` entries: called by their
    /// lane.
    pub fn durable(&self, older: Option<LogPos>, size: TreeSize) {
        let mut own = self.own();
        while let Some(first) = own.waiting.pop_front() {
            if Some(first.at) > older {
                own.waiting.push_front(first);
                break;
            }
            own.newest = Some(Arc::new(first));
        }
        drop(own);
        self.0.marked.send_replace(size);
    }

    /// The newest snapshot that a restart would find reached, whichever marker it reads.
    pub fn newest_manifest(&self) -> Option<Arc<Manifest>> {
        self.own().newest.clone()
    }

    /// The index after which the log is needed by members that receive a snapshot, if any does.
    pub fn held(&self) -> Option<u64> {
        let mut own = self.own();
        let live = |sent: &Sent| sent.ended.is_none_or(|ended| ended.elapsed() < GRACE);
        own.sends.retain(|_, sent| live(sent));
        own.sends.values().map(|sent| sent.at.index).min()
    }

    /// How far this node is with receiving a snapshot.
    pub fn progress(&self) -> Progress {
        self.0.progress.borrow().clone()
    }

    /// Resolves when all is fetched, and the node shall start again to install it.
    ///
    /// The leader is told first. One that is not takes the silence of an install, which folds the
    /// whole ledger, for that of a node that died while it fetched: after [`SNAPSHOT_STALL_MAX`] it
    /// lets the log go that this node needs next, and offers a new snapshot to install.
    ///
    /// [`SNAPSHOT_STALL_MAX`]: crate::commit::consensus::SNAPSHOT_STALL_MAX
    pub async fn ready(&self) {
        let mut progress = self.0.progress.subscribe();
        let ready = progress.wait_for(|now| now.stage == Stage::Installing);
        // The senders are in here: they cannot be gone.
        let _ = ready.await;
        let mut told = self.0.told.subscribe();
        let _ = tokio::time::timeout(TOLD_WITHIN, told.wait_for(|told| *told)).await;
    }

    /// The newest offer of a leader.
    pub fn offers(&self) -> watch::Receiver<Option<Arc<Offer>>> {
        self.0.offer.subscribe()
    }

    /// Gives up an offer, unless a later one has taken its place.
    pub fn forget(&self, offer: &Arc<Offer>) {
        self.0.offer.send_if_modified(|held| {
            let same = held.as_ref().is_some_and(|held| Arc::ptr_eq(held, offer));
            if same {
                *held = None;
            }
            same
        });
    }

    /// Entries under the newest durable marker.
    pub fn marked(&self) -> TreeSize {
        *self.0.marked.borrow()
    }

    /// Changes what [`Shelf::progress`] says.
    pub fn tell(&self, change: impl FnOnce(&mut Progress)) {
        self.0.progress.send_modify(change);
    }

    /// A later one of the same ledger takes the place of an earlier: what was fetched counts for
    /// both.
    fn take_offer(&self, from: u64, manifest: Manifest) {
        self.0.offer.send_if_modified(|held| {
            let newer = held
                .as_ref()
                .is_none_or(|held| held.manifest.at < manifest.at);
            if newer {
                *held = Some(Arc::new(Offer { from, manifest }));
            }
            newer
        });
    }

    fn own(&self) -> MutexGuard<'_, OwnSnapshots> {
        self.0.own.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Snapshots for Shelf {
    fn newest(&self) -> Option<Snapshot> {
        let newest = self.newest_manifest()?;
        Some(Snapshot {
            at: newest.at,
            membership: newest.membership.clone(),
            manifest: Bytes::from(newest.encode()),
        })
    }

    fn offered(&self, from: u64, at: LogPos, manifest: Option<Bytes>) -> Receiving {
        if let Some(manifest) = manifest {
            let found = Manifest::decode(&manifest).filter(|manifest| manifest.at == at);
            if let Some(manifest) = found {
                self.take_offer(from, manifest);
            } else {
                tracing::warn!(from, %at, "the offer of a snapshot is malformed; ignored");
            }
        }
        let known = self.0.offer.borrow().as_ref().map(|held| held.manifest.at);
        let progress = self.0.progress.borrow();
        match progress.stage {
            Stage::Installing => {
                self.0.told.send_replace(true);
                Receiving::Installing
            }
            _ if known < Some(at) => Receiving::Unknown,
            // Each note is asked for and verified by itself: tens of thousands take minutes, in
            // which a leader must see that something moves.
            _ => Receiving::Fetching {
                done: progress.done.saturating_add(progress.notes),
                total: progress.total,
            },
        }
    }

    fn sent(&self, to: u64, at: LogPos, receiving: Option<Receiving>) {
        let mut own = self.own();
        match receiving {
            Some(_) => {
                own.sends.insert(to, Sent { at, ended: None });
            }
            None => {
                if let Some(sent) = own.sends.get_mut(&to) {
                    sent.ended = Some(Instant::now());
                }
            }
        }
    }
}
