//! Entries as replies show them.

use std::sync::Arc;

use candor_ledger::entry::Entry;
use candor_proto::audit_v1::Proof;

use crate::error::Doubt;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::entry::{Flaw, Shown};
use crate::proof::misbehaviour::Misbehaviour;
use crate::proof::unproven::Unproven;
use crate::response::recorded::{Recorded, Sealed};

/// An entry of a reply: proved to lie under the reply's checkpoint, or newer than that and the
/// endpoint's word.
pub(crate) fn recorded(
    proof: Option<&Proof>,
    under: Option<&Arc<VerifiedCheckpoint>>,
) -> Result<Recorded, Doubt> {
    let shown = Shown::of(proof.ok_or(Unproven::Missing("the entry's bytes"))?)?;
    let line = shown.line.to_vec();
    let (entry, sealed) = if shown.is_unsealed() {
        (shown.unsealed()?, None)
    } else {
        let under = under.ok_or(Unproven::Missing("the checkpoint of the entry"))?;
        let entry = sealed(&shown, under)?;
        let (path, checkpoint) = (shown.path, Arc::clone(under));
        (entry, Some(Sealed { path, checkpoint }))
    };
    Ok(Recorded {
        entry,
        line,
        replayed: false,
        sealed,
    })
}

/// An entry that has to lie under the reply's checkpoint.
///
/// # Errors
/// Unproven when its path does not lead to the root. Misbehaviour when it does, and the entry
/// contradicts its place, the checkpoint or itself: then the log has signed it.
pub(crate) fn proved(
    what: &'static str,
    proof: Option<&Proof>,
    under: &VerifiedCheckpoint,
) -> Result<Entry, Doubt> {
    sealed(&Shown::of(proof.ok_or(Unproven::Missing(what))?)?, under)
}

fn sealed(shown: &Shown<'_>, under: &VerifiedCheckpoint) -> Result<Entry, Doubt> {
    shown.sealed(under).map_err(|flaw| match flaw {
        Flaw::Unproven(problem) => problem.into(),
        Flaw::Signed(explanation) => {
            let found = Misbehaviour::of_entry(explanation, under, shown);
            Doubt::Misbehaviour(Box::new(found))
        }
    })
}
