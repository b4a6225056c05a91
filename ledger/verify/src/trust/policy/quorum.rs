//! Evaluation of groups and the quorum. Each name is in at most one group, so groups form trees
//! that can be evaluated recursively.

use std::collections::BTreeSet;

use super::{CosignerGroup, Policy, Role, Threshold};

impl Policy {
    /// The fewest distinct nodes whose cosignatures a note must carry to meet the quorum.
    ///
    /// Below two, one compromised machine is enough: it holds the log's keys and its own.
    pub fn required_nodes(&self) -> usize {
        self.quorum
            .as_ref()
            .map_or(0, |name| self.nodes_needed(name))
    }

    /// Whether a cosigner signed, or enough members of a group did.
    pub(super) fn is_met(&self, name: &str, signers: &BTreeSet<String>) -> bool {
        match self.group(name) {
            None => signers.contains(name),
            Some(group) => {
                let met = group
                    .members
                    .iter()
                    .filter(|member| self.is_met(member, signers));
                met.count() >= group.needed()
            }
        }
    }

    /// Returns the cosigners under `name` that did not sign, except those in groups that are
    /// already satisfied.
    pub(super) fn missing(&self, name: &str, signers: &BTreeSet<String>) -> Vec<String> {
        if self.is_met(name, signers) {
            return Vec::new();
        }

        match self.group(name) {
            None => vec![name.to_owned()],
            Some(group) => {
                let members = group.members.iter();
                members
                    .flat_map(|member| self.missing(member, signers))
                    .collect()
            }
        }
    }

    fn nodes_needed(&self, name: &str) -> usize {
        let Some(group) = self.group(name) else {
            // Names are unique, so this counts 1 for a node and 0 for a witness.
            return self
                .cosigners
                .iter()
                .filter(|cosigner| {
                    cosigner.name == name && matches!(cosigner.role, Role::Node { .. })
                })
                .count();
        };

        // A group can be met by those of its members that need the fewest nodes.
        let mut member_needs: Vec<_> = group
            .members
            .iter()
            .map(|member| self.nodes_needed(member))
            .collect();
        member_needs.sort_unstable();
        member_needs.iter().take(group.needed()).sum()
    }

    fn group(&self, name: &str) -> Option<&CosignerGroup> {
        self.groups.iter().find(|group| group.name == name)
    }
}

impl CosignerGroup {
    /// Returns the number of members that must be satisfied.
    pub(super) fn needed(&self) -> usize {
        match self.threshold {
            Threshold::All => self.members.len(),
            Threshold::Any => 1,
            Threshold::AtLeast(count) => count,
        }
    }
}
