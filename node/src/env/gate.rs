//! Lets the server of a ledger's directory decide when its node signs.
//!
//! A directory can be a copy, or an old state of the disk. So its node starts at rest: it serves
//! reads, and appends nothing until a client wants to write and the server has agreed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

/// The state that a node and the server around it share. Clones are the same gate.
#[derive(Clone, Debug, Default)]
pub struct WriteGate {
    state: watch::Sender<State>,
    is_copy: Arc<AtomicBool>,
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
    /// Notes that the directory is a copy, whose first entry would start a second history.
    #[doc(hidden)]
    pub fn mark_copy(&self) {
        self.is_copy.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Self::mark_copy`] was called.
    #[doc(hidden)]
    pub fn is_copy(&self) -> bool {
        self.is_copy.load(Ordering::Relaxed)
    }

    /// Returns whether this is a copy that has only been read. An export must keep it so.
    pub(crate) fn is_unwritten_copy(&self) -> bool {
        self.is_copy() && !self.is_open()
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
