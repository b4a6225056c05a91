//! Lets the server of a ledger's directory decide when its node signs.
//!
//! A directory can be a copy, or an old state of the disk. So its node starts at rest: it serves
//! reads, and appends nothing until a client wants to write and the server has agreed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::host::Host;

/// A server that has been silent for this long was paused, and may have been replaced meanwhile.
const PAUSE_MIN: Duration = Duration::from_secs(30);

/// The state that a node and the server around it share. Clones are the same gate.
#[derive(Clone, Debug, Default)]
pub struct WriteGate {
    state: watch::Sender<State>,
    is_copy: Arc<AtomicBool>,
    host: Option<Arc<dyn Host>>,
    /// When the server last made sure that the node may write. `None` while it does not watch.
    checked_at: Arc<Mutex<Option<SystemTime>>>,
    backup: watch::Sender<BackupProgress>,
}

/// How far the directory's backup is, in entries.
#[derive(Clone, Copy, Debug, Default)]
struct BackupProgress {
    is_configured: bool,
    held: u64,
    /// The end of the last entry that a caller has waited for.
    wanted: u64,
    /// The same, if that caller got its response before the backup had it.
    overdue: u64,
}

/// The states, in the order in which a gate passes them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    #[default]
    Resting,
    /// A write is waiting, but the node may still be replaying its log.
    Woken,
    /// The node has all its entries, and waits for the server's decision.
    Asking,
    Open,
    /// The node records and seals what it still owes.
    Closing,
    Closed,
    /// Writes fail with this message.
    Refused(String),
}

impl WriteGate {
    /// Creates a gate at rest, for the node of this server.
    pub fn with_host(host: Arc<dyn Host>) -> Self {
        Self {
            host: Some(host),
            ..Self::default()
        }
    }

    pub(crate) fn host(&self) -> Option<&dyn Host> {
        self.host.as_deref()
    }

    /// Notes when the server last made sure that the node may write, or that it no longer watches.
    pub fn set_checked(&self, time: Option<SystemTime>) {
        *self.checked_at.lock() = time;
    }

    /// Returns whether the process was paused since then. The node signs nothing until the next check.
    pub fn was_paused(&self) -> bool {
        let checked_at = *self.checked_at.lock();
        checked_at.is_some_and(|time| time.elapsed().is_ok_and(|pause| pause > PAUSE_MIN))
    }

    /// Notes that the directory has a backup, and that this holds at least so many entries.
    pub fn set_backed_up(&self, entries: u64) {
        self.backup.send_modify(|backup| {
            backup.is_configured = true;
            backup.held = backup.held.max(entries);
        });
    }

    /// Waits until a caller is waiting for the backup.
    pub async fn backup_wanted(&self) {
        let is_wanted = |backup: &BackupProgress| backup.wanted > backup.held.max(backup.overdue);
        drop(self.backup.subscribe().wait_for(is_wanted).await);
    }

    /// Returns the number of entries in the backup. A directory at rest owes its backup nothing.
    pub(crate) fn backed_up(&self) -> Option<u64> {
        let backup = *self.backup.borrow();
        (backup.is_configured && self.is_open()).then_some(backup.held)
    }

    pub(crate) fn has_backup(&self) -> bool {
        self.backup.borrow().is_configured
    }

    /// Returns whether the backup lacks an entry for which a caller has waited in vain.
    pub(crate) fn is_backup_overdue(&self) -> bool {
        let backup = *self.backup.borrow();
        backup.overdue > backup.held
    }

    /// Waits until the backup holds `size` entries. A backup that is overdue gets no further time.
    pub(crate) async fn wait_for_backup(&self, size: u64, deadline: tokio::time::Instant) {
        if !self.is_backup_overdue() {
            self.backup
                .send_modify(|backup| backup.wanted = backup.wanted.max(size));
            let mut backup = self.backup.subscribe();
            let held = backup.wait_for(|backup| backup.held >= size);
            drop(tokio::time::timeout_at(deadline, held).await);
        }
        self.backup
            .send_modify(|backup| backup.overdue = backup.overdue.max(size));
    }

    /// Notes that the directory is a copy, whose first entry would start a second history.
    pub fn mark_copy(&self) {
        self.is_copy.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Self::mark_copy`] was called.
    pub(crate) fn is_copy(&self) -> bool {
        self.is_copy.load(Ordering::Relaxed)
    }

    /// Makes the node ask for the gate to open, as its first write does.
    pub fn wake(&self) {
        self.change(&State::Resting, State::Woken);
    }

    /// Waits until the node wants to write.
    pub async fn wait_until_woken(&self) {
        self.wait_for(|state| *state >= State::Asking).await;
    }

    /// Lets the node write, unless the gate has been closed.
    pub fn open(&self) {
        for state in [State::Resting, State::Woken, State::Asking] {
            self.change(&state, State::Open);
        }
    }

    /// Waits until the node may write.
    pub async fn opened(&self) {
        self.wait_for(|state| *state == State::Open).await;
    }

    /// Returns whether the node may write.
    pub fn is_open(&self) -> bool {
        matches!(*self.state.borrow(), State::Open | State::Closing)
    }

    /// Makes every write fail with this message.
    pub fn refuse(&self, message: String) {
        self.state.send_replace(State::Refused(message));
    }

    /// Returns the message with which writes fail, if they do.
    pub fn refusal(&self) -> Option<String> {
        match &*self.state.borrow() {
            State::Refused(message) => Some(message.clone()),
            _ => None,
        }
    }

    /// Waits until the node has sealed its last entry. It still serves reads afterwards.
    pub async fn close(&self) {
        self.change(&State::Open, State::Closing);
        self.wait_for(|state| *state != State::Closing).await;
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    /// Does nothing in any state but `from`.
    pub(crate) fn change(&self, from: &State, to: State) {
        self.state.send_if_modified(|state| {
            let applies = state == from;
            if applies {
                *state = to;
            }
            applies
        });
    }

    pub(crate) async fn wait_for(&self, is_reached: impl FnMut(&State) -> bool) {
        // `self` owns the sender, so the channel cannot be closed.
        drop(self.subscribe().wait_for(is_reached).await);
    }
}
