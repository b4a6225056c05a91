//! The options of `get_or_compute`.

use crate::request::options::WaitFor;

/// Whether a call may answer when the ledger cannot record it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recording {
    /// The call fails instead.
    #[default]
    Required,
    /// The call computes and returns an output of which the ledger will know nothing.
    BestEffort,
}

/// Options for [`Client::get_or_compute_with`](crate::Client::get_or_compute_with).
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ComputeOptions {
    /// Whether the call may answer when it cannot be recorded.
    pub recording: Recording,
    /// The stage to await for the call's entries. Defaults to `Committed`.
    pub wait_for: Option<WaitFor>,
    /// Computes a new output, which replaces the cached one. Needs the right `invalidate` or
    /// `write`.
    pub refresh: bool,
    /// The case that the output is for. With it or with `person`, the call is also recorded as an
    /// `inference`, by which [`Client::recipients`](crate::Client::recipients) knows who received
    /// the output.
    pub decision: Option<String>,
    /// The ID of the person that the output is for.
    pub person: Option<String>,
}
