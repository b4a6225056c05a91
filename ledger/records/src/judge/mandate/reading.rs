//! The readings of a case: how far a pass of the judge believes the times that records state.

use crate::record::view::Record;

/// A way to read a case. Under the current rules an answer is "yes" only if `Stated`, `Timely` and
/// `Recorded` all give it, so no statement can produce one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// The only reading of revision 1. It believes stated times for deadlines.
    V1,
    /// Like `Timely`, but it believes the stated times of an imported history.
    Stated,
    /// A use counts from its stated time, and whatever speaks for it from its time of recording.
    Timely,
    /// Like `Timely`, under the approval that the ledger had when the use was recorded.
    Recorded,
}

impl Reading {
    /// Returns whether records that arrived too late can still speak for this one.
    pub(super) fn believes(self, record: Record<'_>) -> bool {
        self == Self::Stated && record.is_late()
    }
}
