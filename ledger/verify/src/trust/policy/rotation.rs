//! Retired key sets, which are valid only up to their last checkpoint.

use super::Policy;
use crate::format::ids::TreeSize;
use crate::trust::checkpoint::Checkpoint;
use crate::trust::keyset::KeySet;

impl Policy {
    /// Returns the size of a key set's last checkpoint, if the set is retired.
    pub fn last_size(&self, keyset: &[u8; 32]) -> Option<TreeSize> {
        let found = self.v2.retired.iter().find(|(id, _)| id == keyset);
        found.map(|(_, last_size)| *last_size)
    }

    /// Returns this policy after a key rotation: `retired` is valid up to `last_size`, and `next`
    /// is trusted. The caller must have verified the rotation.
    ///
    /// Returns `None` if `retired` is unknown or already retired, because its thief could otherwise
    /// introduce new keys. Also returns `None` if `next` was retired earlier, belongs to another
    /// log, or exceeds a limit.
    #[must_use]
    pub fn with_rotation(
        &self,
        retired: &[u8; 32],
        last_size: TreeSize,
        next: &KeySet,
    ) -> Option<Self> {
        let is_revived = |size| size <= last_size;
        if self.keyset(retired)?.origin() != next.origin()
            || self.last_size(retired).is_some()
            || *retired == next.id()
            || self.last_size(&next.id()).is_some_and(is_revived)
        {
            return None;
        }

        let mut policy = self.clone();
        policy.v2.retired.push((*retired, last_size));
        if self.keyset(&next.id()).is_none() {
            policy.keysets.push(next.clone());
        }
        policy.reparsed()
    }

    /// Returns this policy with the key sets of one that was derived from it.
    #[must_use]
    pub(crate) fn with_keys_of(&self, rotated: &Self) -> Self {
        let mut policy = self.clone();
        policy.keysets.clone_from(&rotated.keysets);
        policy.v2.retired.clone_from(&rotated.v2.retired);
        policy
    }

    pub(crate) fn keyset(&self, id: &[u8; 32]) -> Option<&KeySet> {
        self.keysets.iter().find(|keys| keys.id() == *id)
    }

    /// Returns the last size of the checkpoint's key set, if the checkpoint is beyond it.
    pub(crate) fn retired_before(&self, checkpoint: &Checkpoint) -> Option<TreeSize> {
        let last_size = self.last_size(&checkpoint.keyset);
        last_size.filter(|last_size| *last_size < checkpoint.size)
    }

    /// Applies every rule for written policies, including names and limits, to a changed one.
    pub(super) fn reparsed(self) -> Option<Self> {
        let mut checked = Self::parse(&self.to_text()).ok()?;
        checked.distrusted = self.distrusted;
        Some(checked)
    }
}
