//! Reading and replacing the members that make up a policy's quorum.
//!
//! A policy can follow membership changes only if its quorum is a majority of one log's nodes. Any
//! other policy, such as one that also requires witnesses, must be adapted by its author.

use super::{Cosigner, CosignerGroup, Policy, Role, Threshold};
use crate::trust::checkpoint::{CosignerPublic, majority, parse_cosigner_name};
use crate::trust::note::VerifierKey;

impl Policy {
    /// Returns the nodes of which the quorum is a majority, by ascending id, or `None` for any
    /// other kind of quorum.
    pub fn members(&self) -> Option<Vec<CosignerPublic>> {
        let group = self.member_group()?;
        let found = group.members.iter().map(|name| self.node_named(name));
        let mut members = found.collect::<Option<Vec<_>>>()?;
        members.sort_by_key(|member| member.node);

        let is_one_log = members
            .windows(2)
            .all(|pair| matches!(pair, [a, b] if member_origin(a) == member_origin(b)));
        is_one_log.then_some(members)
    }

    /// Returns this policy with a majority of `members` as its quorum. Returns `None` if the quorum
    /// is not a majority of nodes, or the members conflict with the rest of the policy.
    ///
    /// Members keep their names; new ones are `node-<id>`, as in [`Policy::for_cluster`].
    #[must_use]
    pub fn with_members(&self, members: &[CosignerPublic]) -> Option<Self> {
        // Only a quorum that is a majority of one log's nodes can be replaced.
        self.members()?;
        let group = self.member_group()?;

        let mut policy = self.clone();
        policy.cosigners.retain(|cosigner| {
            !group.members.contains(&cosigner.name)
                || members.iter().any(|member| has_same_key(cosigner, member))
        });

        let mut names = Vec::new();
        for member in members {
            let existing = policy
                .cosigners
                .iter()
                .find(|cosigner| has_same_key(cosigner, member));
            if let Some(existing) = existing {
                names.push(existing.name.clone());
                continue;
            }

            let (origin, node) = parse_cosigner_name(&member.name)?;
            let name = format!("node-{node}");
            let origin = origin.to_owned();
            let role = Role::Node { origin, node };
            let key = VerifierKey::for_cosigner(&member.name, &member.key).ok()?;
            names.push(name.clone());
            policy.cosigners.push(Cosigner { name, role, key });
        }

        let changed = policy
            .groups
            .iter_mut()
            .find(|candidate| candidate.name == group.name)?;
        changed.threshold = Threshold::AtLeast(majority(names.len()));
        changed.members = names;
        policy.reparsed()
    }

    fn member_group(&self) -> Option<&CosignerGroup> {
        let name = self.quorum.as_ref()?;
        let group = self.groups.iter().find(|group| group.name == *name)?;
        (group.needed() == majority(group.members.len())).then_some(group)
    }

    fn node_named(&self, name: &str) -> Option<CosignerPublic> {
        let cosigner = self
            .cosigners
            .iter()
            .find(|cosigner| cosigner.name == name)?;
        let Role::Node { origin, node } = &cosigner.role else {
            return None;
        };
        let key = cosigner.key.public_key().as_bytes().try_into().ok()?;
        Some(CosignerPublic::new(origin, *node, key))
    }
}

fn has_same_key(cosigner: &Cosigner, member: &CosignerPublic) -> bool {
    cosigner.key.name() == member.name && cosigner.key.public_key().as_bytes() == member.key
}

fn member_origin(member: &CosignerPublic) -> Option<&str> {
    parse_cosigner_name(&member.name).map(|(origin, _)| origin)
}
