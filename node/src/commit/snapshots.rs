//! The node's snapshot registry: apply and the marker thread add snapshots, and consensus offers
//! them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::TreeSize;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::commit::consensus::{Receiving, Snapshot, Snapshots};
use crate::commit::manifest::{FILE, Manifest};
use crate::data::position::LogPos;
use crate::data::store::RetainedCheckpoints;
use crate::env::Disk;

/// How long this node waits to report `Installing` to the leader before it restarts to install. The
/// leader polls twice a second.
pub(crate) const INSTALL_NOTICE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the log is retained after a transfer ends, so that the receiver can catch up from it.
pub(crate) const GRACE: Duration = Duration::from_mins(1);

/// Tracks the snapshots that this node can offer, the one offered to it, and outgoing transfers.
#[derive(Clone)]
pub struct SnapshotRegistry(Arc<RegistryInner>);

struct RegistryInner {
    own: Mutex<OwnSnapshots>,
    offer: watch::Sender<Option<Arc<Offer>>>,
    progress: watch::Sender<Progress>,
    /// Whether a leader has been told that this node is installing.
    leader_informed: watch::Sender<bool>,
    /// The ledger size of the newest durable marker.
    durable_size: watch::Sender<TreeSize>,
}

/// This node's own snapshots and their outgoing transfers.
#[derive(Default)]
struct OwnSnapshots {
    newest: Option<Arc<Manifest>>,
    /// The oldest and the newest snapshot that are sealed but still ahead of the older marker.
    waiting: VecDeque<(Manifest, Option<RetainedCheckpoints>)>,
    transfers: BTreeMap<u64, Transfer>,
}

/// A snapshot transfer to a member.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    at: LogPos,
    ended: Option<Instant>,
}

/// A snapshot that a leader offered to this node.
#[derive(Clone, Debug)]
pub struct Offer {
    /// The leader.
    pub from: u64,
    /// The snapshot's manifest.
    pub manifest: Manifest,
}

/// This node's progress in receiving a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The current stage.
    pub stage: Stage,
    /// The number of entries that this node has.
    pub done: u64,
    /// The number of entries in the snapshot.
    pub total: u64,
    /// The number of checkpoint notes that this node has. They are fetched after the entries.
    pub notes: u64,
    /// Bytes of entries and notes fetched since the process started.
    pub bytes: u64,
    /// The peer that was last fetched from.
    pub source: Option<u64>,
    /// The wall clock time at which receiving began, in microseconds.
    pub since: Option<u64>,
    /// The number of sources rejected since the process started.
    pub refused: u64,
}

/// A stage of receiving a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// No snapshot is being received.
    #[default]
    Idle,
    /// Entries and notes are being fetched and verified.
    Fetching,
    /// Everything is fetched, and the node restarts to install it.
    Installing,
}

impl SnapshotRegistry {
    /// Creates the registry of a node that has applied up to `applied`, loading its snapshot file.
    pub fn load<D: Disk>(
        disk: &D,
        applied: Option<LogPos>,
        size: TreeSize,
    ) -> std::io::Result<Self> {
        let stored = Manifest::load(disk, FILE)?;
        let newest = stored
            .filter(|stored| Some(stored.at) <= applied)
            .map(Arc::new);
        let own = OwnSnapshots {
            newest,
            ..OwnSnapshots::default()
        };

        Ok(Self(Arc::new(RegistryInner {
            own: Mutex::new(own),
            offer: watch::channel(None).0,
            progress: watch::channel(Progress::default()).0,
            leader_informed: watch::channel(false).0,
            durable_size: watch::channel(size).0,
        })))
    }

    /// Adds a snapshot whose checkpoint has just been accepted. Called by apply.
    pub fn sealed(&self, manifest: Manifest) {
        self.sealed_with(manifest, None);
    }

    /// Like [`SnapshotRegistry::sealed`]. Most snapshots are replaced before they can be offered,
    /// so `retained` is copied into the manifest only then.
    pub(crate) fn sealed_with(&self, manifest: Manifest, retained: Option<RetainedCheckpoints>) {
        let mut own = self.own();
        // Keep the oldest, which the markers reach first. Of the others, only the newest is useful.
        own.waiting.truncate(1);
        own.waiting.push_back((manifest, retained));
    }

    /// Records that both markers are at or above `older`, and that the newest covers `size`
    /// entries. Called by the marker thread.
    pub fn durable(&self, older: Option<LogPos>, size: TreeSize) {
        let mut own = self.own();
        let count = own
            .waiting
            .partition_point(|(manifest, _)| Some(manifest.at) <= older);
        let reached = own.waiting.drain(..count).next_back();

        // Apply must not wait for the copy.
        drop(own);
        if let Some((mut manifest, retained)) = reached {
            if let Some(retained) = retained {
                manifest.kept = retained.checksums();
            }
            self.own().newest = Some(Arc::new(manifest));
        }

        self.0.durable_size.send_replace(size);
    }

    /// Returns the newest snapshot that a restart would have reached, whichever marker it reads.
    pub(crate) fn newest_manifest(&self) -> Option<Arc<Manifest>> {
        self.own().newest.clone()
    }

    /// Returns the index after which the log must be retained for snapshot receivers, if there are
    /// any.
    pub(crate) fn retain_after(&self) -> Option<u64> {
        let mut own = self.own();
        own.transfers
            .retain(|_, transfer| transfer.ended.is_none_or(|ended| ended.elapsed() < GRACE));
        own.transfers
            .values()
            .map(|transfer| transfer.at.index)
            .min()
    }

    /// Returns this node's progress in receiving a snapshot.
    pub fn progress(&self) -> Progress {
        self.0.progress.borrow().clone()
    }

    /// Resolves when everything is fetched and the node should restart to install it.
    ///
    /// It first waits for the leader to learn of the install. An install replays the whole ledger
    /// in silence, which an uninformed leader mistakes for a node that died while fetching: after
    /// [`SNAPSHOT_STALL_MAX`] it would purge the log that this node needs next, and offer a new
    /// snapshot.
    ///
    /// [`SNAPSHOT_STALL_MAX`]: crate::commit::consensus::SNAPSHOT_STALL_MAX
    pub async fn ready(&self) {
        let mut progress = self.0.progress.subscribe();
        let ready = progress.wait_for(|current| current.stage == Stage::Installing);
        // `self` owns the senders, so the channel cannot be closed.
        let _ = ready.await;

        let mut leader_informed = self.0.leader_informed.subscribe();
        let _ = tokio::time::timeout(
            INSTALL_NOTICE_TIMEOUT,
            leader_informed.wait_for(|leader_informed| *leader_informed),
        )
        .await;
    }

    /// Watches the newest offer from a leader.
    pub fn offers(&self) -> watch::Receiver<Option<Arc<Offer>>> {
        self.0.offer.subscribe()
    }

    /// Discards an offer, unless a later one has replaced it.
    pub(crate) fn discard_offer(&self, offer: &Arc<Offer>) {
        self.0.offer.send_if_modified(|current| {
            let is_same = current
                .as_ref()
                .is_some_and(|current| Arc::ptr_eq(current, offer));
            if is_same {
                *current = None;
            }
            is_same
        });
    }

    /// Returns the ledger size of the newest durable marker.
    pub(crate) fn durable_size(&self) -> TreeSize {
        *self.0.durable_size.borrow()
    }

    /// Updates the value that [`SnapshotRegistry::progress`] returns.
    pub fn update_progress(&self, change: impl FnOnce(&mut Progress)) {
        self.0.progress.send_modify(change);
    }

    /// Stores an offer if it is newer than the current one. Both are of the same ledger, so the
    /// data already fetched counts for both.
    fn store_offer(&self, from: u64, manifest: Manifest) {
        self.0.offer.send_if_modified(|current| {
            let is_newer = current
                .as_ref()
                .is_none_or(|current| current.manifest.at < manifest.at);
            if is_newer {
                *current = Some(Arc::new(Offer { from, manifest }));
            }
            is_newer
        });
    }

    fn own(&self) -> MutexGuard<'_, OwnSnapshots> {
        self.0.own.lock()
    }
}

impl Snapshots for SnapshotRegistry {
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
            let decoded = Manifest::decode(&manifest).filter(|manifest| manifest.at == at);
            if let Some(manifest) = decoded {
                self.store_offer(from, manifest);
            } else {
                tracing::warn!(from, %at, "ignoring a malformed snapshot offer");
            }
        }

        let known = self
            .0
            .offer
            .borrow()
            .as_ref()
            .map(|current| current.manifest.at);
        let progress = self.0.progress.borrow();
        match progress.stage {
            Stage::Installing => {
                self.0.leader_informed.send_replace(true);
                Receiving::Installing
            }
            _ if known < Some(at) => Receiving::Unknown,
            // Count notes too. Each is fetched and verified separately, so tens of thousands take
            // minutes, and the leader must see progress meanwhile.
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
                own.transfers.insert(to, Transfer { at, ended: None });
            }
            None => {
                if let Some(transfer) = own.transfers.get_mut(&to) {
                    transfer.ended = Some(Instant::now());
                }
            }
        }
    }
}
