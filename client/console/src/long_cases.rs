//! Keeps what is known about long cases in memory, so that their entries are not read again.

use std::collections::{BTreeMap, HashMap};

/// The number of entries from which a case is long. A shorter one is cheap to read again.
pub(crate) const LONG_CASE_ENTRIES: usize = 64;

/// Values by case, which together stand for about `ENTRIES_MAX` entries at most. Those that were
/// kept longest ago go first.
pub(crate) struct LongCases<T, const ENTRIES_MAX: usize = 500_000> {
    /// Each value with its turn and the length of its case.
    by_id: HashMap<String, (T, u64, usize)>,
    by_turn: BTreeMap<u64, String>,
    next_turn: u64,
    entries: usize,
}

impl<T, const ENTRIES_MAX: usize> Default for LongCases<T, ENTRIES_MAX> {
    fn default() -> Self {
        Self {
            by_id: HashMap::new(),
            by_turn: BTreeMap::new(),
            next_turn: 0,
            entries: 0,
        }
    }
}

impl<T, const ENTRIES_MAX: usize> LongCases<T, ENTRIES_MAX> {
    pub(crate) fn get(&self, id: &str) -> Option<&T> {
        self.by_id.get(id).map(|(value, ..)| value)
    }

    /// Removes a case's value, and returns it with the case's length.
    pub(crate) fn take(&mut self, id: &str) -> Option<(T, usize)> {
        let (value, turn, len) = self.by_id.remove(id)?;
        self.by_turn.remove(&turn);
        self.entries -= len;
        Some((value, len))
    }

    /// Keeps a value, even if its case alone exceeds the limit.
    pub(crate) fn keep(&mut self, id: String, value: T, len: usize) {
        self.take(&id);
        while self.entries + len > ENTRIES_MAX
            && let Some((_, oldest)) = self.by_turn.pop_first()
        {
            self.take(&oldest);
        }

        self.by_turn.insert(self.next_turn, id.clone());
        self.by_id.insert(id, (value, self.next_turn, len));
        self.next_turn += 1;
        self.entries += len;
    }
}
