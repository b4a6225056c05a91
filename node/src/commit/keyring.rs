//! The secret log keys that a node holds. There are several sets only around a rotation.

use std::sync::Arc;

use candor_ledger::signature::SigningKeys;
use tokio::sync::watch;

/// The ID of a key set, as checkpoints name it.
pub(crate) type KeySetId = [u8; 32];

/// The secret key sets in memory. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Keyring(watch::Sender<Vec<Arc<SigningKeys>>>);

impl Keyring {
    pub(crate) fn get(&self, id: &KeySetId) -> Option<Arc<SigningKeys>> {
        let sets = self.0.borrow();
        sets.iter().find(|keys| keys.key_set().id() == *id).cloned()
    }

    pub(crate) fn ids(&self) -> Vec<KeySetId> {
        let sets = self.0.borrow();
        sets.iter().map(|keys| keys.key_set().id()).collect()
    }

    pub(crate) fn insert(&self, keys: Arc<SigningKeys>) {
        self.0.send_if_modified(|sets| {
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
        self.0.send_if_modified(|sets| {
            let before = sets.len();
            sets.retain(|keys| !ids.contains(&keys.key_set().id()));
            sets.len() != before
        });
    }

    /// Returns a receiver that is notified when a set is added or removed.
    pub(crate) fn changes(&self) -> watch::Receiver<Vec<Arc<SigningKeys>>> {
        self.0.subscribe()
    }
}
