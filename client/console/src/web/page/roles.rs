//! The tenant's roles, by which every page decides what it offers.

use std::sync::Arc;

use candor_ledger::ids::TreeSize;
use candor_ledger::rules::roles::Roles;
use parking_lot::Mutex;

use crate::replica::Replica;
use crate::retention::minimums::roles;

/// The roles as of a checkpoint of this size.
#[derive(Default)]
pub(in crate::web) struct KnownRoles(Mutex<Option<(TreeSize, Arc<Roles>)>>);

impl KnownRoles {
    /// Returns the last known ones if they cannot be read. The nodes enforce them in any case.
    pub(super) async fn current(&self, replica: &Replica) -> Arc<Roles> {
        let known = self.0.lock().clone();
        if let Ok(snapshot) = replica.snapshot()
            && let size = snapshot.checkpoint.size()
            && known.as_ref().is_none_or(|(known, _)| *known != size)
            && let Ok(current) = roles(&replica.client, &snapshot).await
        {
            let current = Arc::new(current);
            *self.0.lock() = Some((size, Arc::clone(&current)));
            return current;
        }
        known.map(|(_, roles)| roles).unwrap_or_default()
    }
}
