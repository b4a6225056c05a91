//! Tracks leadership as the nodes report it.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// All nodes that claimed leadership, ordered by term and then by node. Openraft's advanced leader
/// IDs allow a second leader within a term, which replaces the first.
#[derive(Debug, Default)]
pub struct Leaders(Mutex<BTreeSet<(u64, u64)>>);

impl Leaders {
    /// Records that a node claimed leadership in a term.
    pub fn saw(&self, term: u64, node: u64) {
        self.0.lock().insert((term, node));
    }

    /// Returns the latest leader observed.
    pub fn last(&self) -> Option<u64> {
        self.0.lock().last().map(|(_, node)| *node)
    }

    /// Returns the number of leader changes.
    pub fn changes(&self) -> usize {
        let in_order: Vec<u64> = self.0.lock().iter().map(|(_, node)| *node).collect();
        let pairs = in_order.windows(2);
        pairs.filter(|pair| pair.first() != pair.last()).count()
    }
}
