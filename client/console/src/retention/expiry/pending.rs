//! The declarations that await their removal, and whether they still hold.

use std::collections::BTreeSet;

use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{Declared, Expiring, Obstacle};
use candor_ledger::time::Micros;

use super::subjects::{Names, case_name, each_line_at, last_entries};
use crate::replica::Snapshot;

pub(crate) struct Pending {
    pub(crate) declared: Declared,
    /// The end of its grace period, or the reason that it is void.
    pub(crate) end: Result<Micros, Obstacle>,
}

/// Checks each of the tenant's open declarations, oldest first.
pub(crate) fn review(snapshot: &Snapshot) -> anyhow::Result<Vec<Pending>> {
    let mut pending = Vec::new();
    for declared in snapshot.expiries.open(snapshot.tenant()) {
        pending.push(Pending {
            declared: declared.clone(),
            end: check(snapshot, declared)?,
        });
    }
    Ok(pending)
}

/// Returns the positions of the declarations that are void.
pub(super) fn void(pending: &[Pending]) -> BTreeSet<Seq> {
    let void = pending.iter().filter(|pending| pending.end.is_err());
    void.map(|pending| pending.declared.seq).collect()
}

/// Returns whether an open declaration that is not known to be `void` lists an entry.
pub(super) fn is_declared(snapshot: &Snapshot, void: &BTreeSet<Seq>, seq: Seq) -> bool {
    let mut open = snapshot.expiries.open(snapshot.tenant());
    open.any(|declared| !void.contains(&declared.seq) && declared.positions().contains(seq))
}

/// Says what a node would say about the removal, once the grace period is over.
pub(super) fn check(
    snapshot: &Snapshot,
    declared: &Declared,
) -> anyhow::Result<Result<Micros, Obstacle>> {
    let end = match super::binding(snapshot) {
        Ok(binding) => binding.grace_end(declared.time),
        Err(obstacle) => return Ok(Err(obstacle)),
    };

    let mut entries = Expiring::new(snapshot.tenant());
    each_line_at(snapshot, declared.positions(), |line| {
        entries.push(line.as_bytes());
        Ok(())
    })?;

    let forgotten = entries.forgotten();
    let mut names: Names = forgotten.subjects.keys().map(ToString::to_string).collect();
    names.extend(forgotten.other_cases.keys().map(|id| case_name(id)));
    let last = last_entries(snapshot, &names)?;
    for (subject, (first, lifecycle)) in &forgotten.subjects {
        if last.get(&subject.to_string()) != Some(&lifecycle.last.0) {
            return Ok(Err(Obstacle::Partial(*first)));
        }
    }
    for (id, first) in &forgotten.other_cases {
        if last.contains_key(&case_name(id)) {
            return Ok(Err(Obstacle::CaseRemains(*first)));
        }
    }

    let totals = snapshot.expiries.accounting.totals(snapshot.tenant());
    let removal = declared.removal(totals);
    let time = end.max(snapshot.checkpoint.sealed());
    let policy = super::policy(snapshot)?;
    let checked = declared.check_removal(policy, Some(&entries), removal, totals, time);
    Ok(checked.map(|()| end))
}
