//! Former members: the nodes that signed checkpoints up to a given size.

use super::Policy;
use crate::format::ids::TreeSize;
use crate::trust::checkpoint::CosignerPublic;
use crate::trust::note::VerifierKey;

/// One `former` line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FormerMembers {
    pub(super) last_size: TreeSize,
    pub(super) keys: Vec<VerifierKey>,
    pub(super) members: Vec<CosignerPublic>,
}

impl Policy {
    /// Returns this policy with the former members at this size as its quorum, if it lists any.
    ///
    /// [`Policy::check`] never counts former members, so that they cannot impersonate the current
    /// log.
    pub fn former_at(&self, size: TreeSize) -> Option<Self> {
        let former = self.former.iter().find(|former| size <= former.last_size)?;
        self.with_members(&former.members)
    }

    /// Adds a `former` line, unless there is already one for this size or a greater one.
    pub(crate) fn with_former(mut self, last_size: TreeSize, members: &[CosignerPublic]) -> Self {
        let key =
            |member: &CosignerPublic| VerifierKey::for_cosigner(&member.name, &member.key).ok();
        if let Some(keys) = members.iter().map(key).collect()
            && self
                .former
                .last()
                .is_none_or(|former| former.last_size < last_size)
        {
            let members = members.to_vec();
            self.former.push(FormerMembers {
                last_size,
                keys,
                members,
            });
        }
        self
    }
}
