//! One piece of work in the inbox.

/// All its texts are safe to display.
pub(in crate::web) struct InboxRow {
    pub(in crate::web) kind: &'static str,
    /// The class of its badge.
    pub(in crate::web) class: &'static str,
    pub(in crate::web) text: String,
    pub(in crate::web) detail: String,
    /// The one thing to do, and where.
    pub(in crate::web) action: &'static str,
    pub(in crate::web) url: String,
}
