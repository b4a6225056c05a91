//! Nodes that are hashed together, before their leaves are appended one by one.

use super::{Frontier, NodeHash, node_hash};

/// A frontier that may be told its next leaves.
#[derive(Debug, Default)]
pub(crate) struct Foreseeing {
    frontier: Frontier,
    /// What the foreseen leaves complete, from the leaves upwards.
    levels: Vec<std::vec::IntoIter<NodeHash>>,
}

impl Foreseeing {
    pub(crate) fn frontier(&self) -> &Frontier {
        &self.frontier
    }

    /// Saves time if these leaves come next, and changes no result if others do.
    pub(crate) fn foresee(&mut self, leaves: Vec<NodeHash>) {
        let levels = self.frontier.clone().extend(leaves).into_iter();
        self.levels = levels.map(|(_, nodes)| nodes.into_iter()).collect();
    }

    /// As [`Frontier::push_with`].
    pub(crate) fn push_with(&mut self, leaf: NodeHash, report: &mut impl FnMut(u8, u64, NodeHash)) {
        if self.levels.first_mut().and_then(Iterator::next) != Some(leaf) {
            self.levels.clear();
        }
        let mut above = self.levels.iter_mut().skip(1);
        let parent = |left: &NodeHash, right: &NodeHash| {
            let foreseen = above.next().and_then(Iterator::next);
            foreseen.unwrap_or_else(|| node_hash(left, right))
        };
        self.frontier.climb(leaf, parent, report);
    }
}
