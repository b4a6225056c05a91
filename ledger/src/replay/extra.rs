//! Support for checks beyond the rules that need every entry, at the speed of the fast paths.

use std::fmt;

use candor_verify::verify::Finding;

use super::parse::{Parsed, ReadEntry};
use crate::fast::Envelope;

type Callback<'p> = Box<dyn FnMut(&ReadEntry) -> Option<Finding> + 'p>;

/// The callback of [`super::Replay::check_each`].
pub(super) struct ExtraCheck<'p>(pub(super) Callback<'p>);

impl fmt::Debug for ExtraCheck<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExtraCheck")
    }
}

impl ReadEntry {
    /// Returns the envelope of a lookup that took the fast path.
    pub(crate) fn lookup(&self) -> Option<&Envelope> {
        match &self.0.as_ref().ok()?.parsed {
            Parsed::Lookup(lookup) => Some(&lookup.envelope),
            _ => None,
        }
    }
}
