//! Access to a parsed lookup without building its entry.

use super::parse::{Parsed, ReadEntry};
use crate::fast::Envelope;

impl ReadEntry {
    /// Returns the envelope of a lookup that took the fast path.
    pub(crate) fn lookup(&self) -> Option<&Envelope> {
        match &self.0.as_ref().ok()?.parsed {
            Parsed::Lookup(lookup) => Some(&lookup.envelope),
            _ => None,
        }
    }
}
