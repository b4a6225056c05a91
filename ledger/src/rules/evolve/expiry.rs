//! The records of expiry, and stubs.

use super::{EntryCheck, broken};
use crate::rules::dedup;
use crate::rules::error::{EvolveError, Rule};
use crate::rules::expiry::{Obstacle, check_record};
use crate::rules::overlay::Overlay;
use crate::rules::state::{
    Changes, Edits, Key, LogState, Record, ResultRecord, StateView, get_log,
};
use candor_verify::entry::{Entry, Subject};
use candor_verify::ids::Seq;
use candor_verify::internal::stubs::{ExpiryRecord, Removal, Stub};

/// Applies a stub, and returns its changes to the state. Only `expiry::Accounting` can tell whether
/// an expiry accounts for it.
pub fn evolve_stub<V: StateView>(view: &V, stub: &Stub) -> Result<Changes, EvolveError> {
    let mut log = get_log(view)?;
    let mut edits = advance_stub(&mut log, stub)?;
    if let Some(log) = log {
        edits.put(Key::Log, Record::Log(Box::new(log)));
    }
    Ok(edits.into())
}

/// Like [`super::advance`], for a stub.
pub(crate) fn advance_stub(log: &mut Option<LogState>, stub: &Stub) -> Result<Edits, EvolveError> {
    let Some(log) = log else {
        return Err(broken(Seq(0), Rule::Genesis, "`ledger.genesis`", "a stub"));
    };
    let seq = Seq(log.size.0);
    if stub.expiry <= seq {
        let expected = "a stub that names a later declaration";
        return Err(broken(seq, Rule::State, expected, stub.expiry));
    }

    let mut edits = Edits::default();
    if let Some((tenant, digest)) = &stub.erased {
        edits.erase(tenant, *digest, seq);
    }
    log.advance_past(seq, log.time, stub.chain);
    Ok(edits)
}

/// Returns the error for an entry that an obstacle forbids.
pub(crate) fn obstructed(seq: Seq, obstacle: Obstacle) -> EvolveError {
    match obstacle {
        Obstacle::View(error) => error.into(),
        other => {
            let expected = "an expiry that is allowed";
            broken(seq, Rule::State, expected, format!("that {other}"))
        }
    }
}

impl<V: StateView> EntryCheck<'_, V> {
    /// Checks a record of expiry, and applies a removal. `changes` has the entry's other changes.
    pub(super) fn apply_expiry(&self, changes: &mut Edits) -> Result<(), EvolveError> {
        let Entry {
            seq,
            tenant,
            subject,
            body,
            ..
        } = self.entry;
        let rules = self.log.rules;
        let record = check_record(self.view, rules, tenant, subject, body, self.context)
            .map_err(|obstacle| obstructed(*seq, obstacle))?;

        match record {
            Some(ExpiryRecord::Removal(removal)) => self.apply_removal(removal, changes),
            _ => Ok(()),
        }
    }

    /// Leaves the state that the stubs of the expired entries lead to.
    fn apply_removal(&self, removal: Removal, changes: &mut Edits) -> Result<(), EvolveError> {
        let Some(forgotten) = &self.context.forgotten else {
            let what = format!(
                "the entries that entry {} declares were replayed, but not supplied again",
                removal.declaration
            );
            let seq = self.entry.seq;
            return Err(EvolveError::NotUnderstood { seq, what });
        };

        // The removal's own request has already changed the window.
        let tenant = &self.entry.tenant;
        let mut view = Overlay::new(self.view);
        view.apply(changes.to_changes());
        dedup::forget(
            &view,
            tenant,
            &forgotten.requests,
            removal.floor_ms,
            changes,
        )?;

        for (subject, (_, lifecycle)) in &forgotten.subjects {
            let tenant = tenant.clone();
            let Subject::Fingerprint(fingerprint) = *subject else {
                let subject = subject.clone();
                changes.delete(Key::Subject { tenant, subject });
                continue;
            };

            if let Some(before) = self.view.result(&tenant, fingerprint)? {
                let after = ResultRecord::absent(*lifecycle);
                self.update_indexes(fingerprint, &before, &after, changes);
            }
            changes.delete(Key::Result {
                tenant,
                fingerprint,
            });
        }

        changes.expired = Some(forgotten.positions.clone());
        Ok(())
    }
}
