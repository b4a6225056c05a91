//! Puts the calls of a conversation into one case, whichever gateways they passed.
//!
//! A call is journaled under a provisional case, with `clues` from its request. On its way to the
//! ledger, the `linker` looks the clues up in the `index` of earlier records, and `choice` decides:
//! an explicit case wins, then a session, then the recorded answer in which the history ends.
//! Equal text is only a guess: it gives a call no person, and joins no second continuation.
//! Later `references` to the provisional case follow the call.

mod choice;
mod clues;
mod index;
mod linker;
mod references;
#[cfg(test)]
mod tests;
mod waiting;

pub(crate) use clues::{CaseSource, ClueMaker, Clues, PENDING_FIELD, ToolClue};
pub(crate) use linker::{Linker, decision_id};
pub(crate) use references::ReferenceResolver;
