//! Tracks the active faults while reading the nemesis's events.

use std::collections::BTreeSet;

use crate::history::{Fault, Step};

/// The active faults by name and node, since a fault may end on one node and continue on another.
/// `None` stands for a fault without nodes.
#[derive(Debug, Default)]
pub(super) struct ActiveFaults<'a>(BTreeSet<(&'a str, Option<u64>)>);

impl<'a> ActiveFaults<'a> {
    /// Applies the next fault event. Returns `false` if it stops a fault that is not active.
    pub(super) fn apply(&mut self, fault: &'a Fault) -> bool {
        let nodes: Vec<Option<u64>> = match fault.nodes.as_slice() {
            [] => vec![None],
            nodes => nodes.iter().copied().map(Some).collect(),
        };
        let affected = nodes.into_iter().map(|node| (&*fault.name, node));

        match fault.step {
            Step::Start => {
                self.0.extend(affected);
                true
            }
            Step::Stop => {
                let stopped: BTreeSet<_> = affected.collect();
                let was_active = stopped.is_subset(&self.0);
                self.0 = &self.0 - &stopped;
                was_active
            }
        }
    }

    /// Returns the distinct names of the active faults.
    pub(super) fn names(&self) -> impl Iterator<Item = &'a str> {
        let names: BTreeSet<&str> = self.0.iter().map(|(name, _)| *name).collect();
        names.into_iter()
    }
}
