//! The secret log keys that a node holds. There are several sets only around a rotation.

use std::fmt;
use std::sync::Arc;

use candor_ledger::signature::SigningKeys;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The ID of a key set, as checkpoints name it.
pub(crate) type KeySetId = [u8; 32];

/// The secret key sets in memory. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Keyring {
    sets: watch::Sender<Vec<Arc<SigningKeys>>>,
    /// The last note that this node made with them.
    own_note: Arc<Mutex<String>>,
}

impl Keyring {
    pub(crate) fn get(&self, id: &KeySetId) -> Option<Arc<SigningKeys>> {
        let sets = self.sets.borrow();
        sets.iter().find(|keys| keys.key_set().id() == *id).cloned()
    }

    pub(crate) fn ids(&self) -> Vec<KeySetId> {
        let sets = self.sets.borrow();
        sets.iter().map(|keys| keys.key_set().id()).collect()
    }

    pub(crate) fn insert(&self, keys: Arc<SigningKeys>) {
        self.sets.send_if_modified(|sets| {
            let is_new = sets
                .iter()
                .all(|existing| existing.key_set() != keys.key_set());
            if is_new {
                sets.push(keys);
            }
            is_new
        });
    }

    pub(crate) fn remove(&self, ids: &[KeySetId]) {
        self.sets.send_if_modified(|sets| {
            let before = sets.len();
            sets.retain(|keys| !ids.contains(&keys.key_set().id()));
            sets.len() != before
        });
    }

    /// Remembers a note whose log signatures this node has made, and so has verified.
    pub(crate) fn set_own_note(&self, note: &str) {
        note.clone_into(&mut self.own_note.lock());
    }

    pub(crate) fn is_own_note(&self, note: &str) -> bool {
        *self.own_note.lock() == note
    }

    /// Returns a receiver that is notified when a set is added or removed.
    pub(crate) fn changes(&self) -> watch::Receiver<Vec<Arc<SigningKeys>>> {
        self.sets.subscribe()
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyring").finish_non_exhaustive()
    }
}
