//! The limits that only a summary states. `candor_ledger::internal::caveat` has those of verdicts.

/// Ends the list of those who recomputed an index, here and in `candor-verify`.
pub(crate) const OWN_REPLAY: &str = "your own replay of the ledger";

/// For evidence that proves where it ends.
pub(crate) const LATER_ENTRIES: &str = "later entries about it";

/// For a receipt, or another extract.
pub(crate) const OTHER_ENTRIES: &str = "other entries about it, which could change the result and \
     be older than this file";

/// For a report that was issued while the policy's witnesses did not answer.
pub(crate) const UNWITNESSED_RECEIPT: &str =
    "your witnesses have not signed its receipt, so the date of issue is the operator's word";

/// For a complete answer under the name of a person, a model or a trace.
pub(crate) const UNNAMED_ENTRIES: &str =
    "entries of these cases without this name, such as reviews";

/// For a list that nobody but the operator has computed.
pub(crate) const OPERATORS_LIST: &str = "that nothing is missing, which is the operator's word: your policy names no outsider who checks that";

/// For a report on a person that has no proof from the index.
pub(crate) const UNPROVED_LIST: &str =
    "that nothing is missing, which is the operator's word: the report has no proof of it";

/// For evidence that was made while the policy's witnesses did not answer.
pub(crate) const UNWITNESSED_END: &str =
    "your witnesses have not signed its end, so it is only an extract: ask for new evidence";
