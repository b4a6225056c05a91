//! Expiry: whole cases and cached results end. `ledger/FORMAT.md` says which may.
//!
//! The [`planner`] finds what is due. A [`run`] declares that, and removes the [`pending`] expiries
//! whose grace period is over. It stores nothing of its own, so the next run continues from the
//! ledger. The nodes check every record, so two runs at once can only void each other's.

use anyhow::ensure;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{Binding, Obstacle, RetentionPolicy, Revision, Totals};
use candor_ledger::rules::RULES_V5;
use candor_records::judge::settings::{Retention, Section};

pub(crate) mod command;
pub(crate) mod pending;
mod planner;
pub(crate) mod preview;
pub(crate) mod recorder;
mod requests;
pub(crate) mod result;
pub(crate) mod run;
mod subjects;
#[cfg(test)]
mod tests;

use crate::counts::pluralize;
use crate::legacy;
use crate::replica::Snapshot;

/// Returns the history of the tenant's retention settings.
fn policy(snapshot: &Snapshot) -> Result<&RetentionPolicy, Obstacle> {
    let policy = snapshot.expiries.accounting.policy(snapshot.tenant());
    policy.ok_or(Obstacle::Off)
}

/// Returns what the settings allow at the time of the snapshot's checkpoint.
pub(crate) fn binding(snapshot: &Snapshot) -> Result<Binding, Obstacle> {
    policy(snapshot)?.binding(snapshot.checkpoint.sealed())
}

/// Returns the latest revision of the settings if it turns expiry on, and nobody has confirmed it.
pub(crate) fn unconfirmed(snapshot: &Snapshot) -> Option<&Revision> {
    let retention: Retention = snapshot.settings.confirmed().ok()??;
    let latest = policy(snapshot).ok()?.revisions().last()?;
    (retention.expire && latest.confirmed.is_none()).then_some(latest)
}

/// Fails if this console cannot declare an expiry, whatever the settings say.
fn require_support(snapshot: &Snapshot) -> anyhow::Result<()> {
    ensure!(
        snapshot.expiries.rules >= RULES_V5,
        "expiry needs version {RULES_V5} of the ledger's rules: ask an operator to upgrade them"
    );
    ensure!(
        snapshot.first == Seq(0),
        "expiry needs the whole ledger, and this replica is pruned: start a console with an empty \
         directory"
    );

    // The counts by verdict rest on the ledger alone, so they would miss the file's violations.
    ensure!(
        snapshot.settings.version(Section::Approvers).is_some()
            || legacy::approvers(snapshot.directory())?.is_empty(),
        "expiry needs the approvers in the ledger, and this console has them in its file \
         `approvers`: ask an administrator to run `candor settings import`"
    );
    Ok(())
}

/// Returns a phrase such as `2 cases and 1 cached result`.
pub(crate) fn describe(totals: Totals) -> String {
    if totals.entries > 0 && totals.cases + totals.results == 0 {
        return "the originals of earlier erasure requests".to_owned();
    }

    let cases = pluralize(totals.cases, "case");
    let results = pluralize(totals.results, "cached result");
    format!("{cases} and {results}")
}
