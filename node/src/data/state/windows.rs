//! Caches the first keys of ranges that are consumed like queues.
//!
//! Deadlines, deduplicated requests and results of superseded models are read and deleted at the
//! front of their range. Reading the store each time would scan past every deletion that is not
//! compacted yet: those in the write buffer, and the engine's tombstones.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::limits::WindowLimits;
use super::store::{Lookup, Pair, SharedBytes, lower_bound};

/// The windows, by the prefix of their range.
pub(super) struct Windows {
    by_prefix: BTreeMap<Vec<u8>, KeyWindow>,
    limits: WindowLimits,
    /// A logical clock that advances with each lookup.
    clock: u64,
}

/// Exactly the keys of a range up to `until`.
#[derive(Default)]
struct KeyWindow {
    keys: BTreeMap<SharedBytes, SharedBytes>,
    until: Until,
    last_used: u64,
}

#[derive(Default)]
enum Until {
    /// The window covers nothing.
    #[default]
    Nowhere,
    /// The window covers the range up to and including this key.
    Key(SharedBytes),
    /// The window covers the whole range.
    End,
}

/// The result of a lookup in a window.
pub(super) enum WindowLookup {
    /// The next key, or `None` if there is none.
    Next(Option<Pair>),
    /// The window has no match and must be extended after this key, or from the start if `None`.
    Continue(Option<SharedBytes>),
    /// The window does not cover this position.
    Unknown,
}

impl Windows {
    pub(super) fn new(limits: WindowLimits) -> Self {
        Self {
            by_prefix: BTreeMap::new(),
            limits,
            clock: 0,
        }
    }

    /// Looks up the first key with a prefix after `after`, as far as the prefix's window covers it.
    pub(super) fn next(&mut self, prefix: &[u8], after: Option<&[u8]>) -> WindowLookup {
        self.clock += 1;

        let Some(window) = self.by_prefix.get_mut(prefix) else {
            return match after {
                None => WindowLookup::Continue(None),
                Some(_) => WindowLookup::Unknown,
            };
        };

        window.last_used = self.clock;
        let from = lower_bound(prefix, after);
        let mut keys = window
            .keys
            .range::<[u8], _>((from, std::ops::Bound::Unbounded));
        if let Some((key, record)) = keys.next() {
            return WindowLookup::Next(Some((Arc::clone(key), Arc::clone(record))));
        }

        match &window.until {
            Until::End => WindowLookup::Next(None),
            Until::Nowhere if after.is_none() => WindowLookup::Continue(None),
            Until::Key(until) if after.is_none_or(|after| after <= &until[..]) => {
                if window.keys.len() < self.limits.keys_max {
                    WindowLookup::Continue(Some(Arc::clone(until)))
                } else {
                    WindowLookup::Unknown
                }
            }
            Until::Nowhere | Until::Key(_) => WindowLookup::Unknown,
        }
    }

    /// Looks up a key among those that the windows hold.
    pub(super) fn get(&self, key: &[u8]) -> Lookup {
        let record = self
            .by_prefix
            .iter()
            .filter(|(prefix, _)| key.starts_with(prefix))
            .find_map(|(_, window)| window.keys.get(key));
        match record {
            Some(record) => Lookup::Record(Arc::clone(record)),
            None => Lookup::Unknown,
        }
    }

    /// Adds the keys that follow the position from [`WindowLookup::Continue`]. `exhausted`
    /// means that no more follow.
    ///
    /// Does nothing if another reader has moved the window since, because the keys are then not the
    /// next ones.
    pub(super) fn extend(
        &mut self,
        prefix: &[u8],
        from: Option<&[u8]>,
        pairs: &[Pair],
        exhausted: bool,
    ) {
        self.make_room(prefix);
        let window = self.by_prefix.entry(prefix.to_owned()).or_default();

        let covered_until = match &window.until {
            Until::Nowhere => None,
            Until::Key(until) => Some(&until[..]),
            Until::End => return,
        };
        if covered_until != from {
            return;
        }

        window.last_used = self.clock;
        window.keys.extend(pairs.iter().cloned());
        if exhausted {
            window.until = Until::End;
        } else if let Some((last, _)) = pairs.last() {
            window.until = Until::Key(Arc::clone(last));
        }
    }

    /// Applies a change to the windows that cover its key.
    pub(super) fn change(&mut self, key: &SharedBytes, record: Option<&SharedBytes>) {
        let keys_max = self.limits.keys_max;
        for (prefix, window) in &mut self.by_prefix {
            if key.starts_with(prefix) && window.covers(key) {
                match record {
                    Some(record) => window.put(key, record, keys_max),
                    None => drop(window.keys.remove(key)),
                }
            }
        }
    }

    /// Evicts the least recently used window if a new one would exceed the limit.
    fn make_room(&mut self, prefix: &[u8]) {
        if self.by_prefix.len() < self.limits.windows_max || self.by_prefix.contains_key(prefix) {
            return;
        }

        let oldest = self
            .by_prefix
            .iter()
            .min_by_key(|(_, window)| window.last_used);
        if let Some(oldest) = oldest.map(|(prefix, _)| prefix.clone()) {
            self.by_prefix.remove(&oldest);
        }
    }
}

impl KeyWindow {
    fn covers(&self, key: &[u8]) -> bool {
        match &self.until {
            Until::Nowhere => false,
            Until::Key(until) => key <= &until[..],
            Until::End => true,
        }
    }

    /// Inserts a key. A window that exceeds its limit shrinks to cover less of the range.
    fn put(&mut self, key: &SharedBytes, record: &SharedBytes, keys_max: usize) {
        self.keys.insert(Arc::clone(key), Arc::clone(record));
        if self.keys.len() > keys_max {
            self.keys.pop_last();
            let last = self.keys.last_key_value();
            self.until = last.map_or(Until::Nowhere, |(key, _)| Until::Key(Arc::clone(key)));
        }
    }
}
