//! Finds the later erasures that a restored node will refuse because of a legal hold, so that the
//! restore keeps their values.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::rules::{HoldFact, Holds};
use candor_node::cluster::redo::Redo;

use super::encoding::ValueName;
use super::expiry::parse_entry;
use super::location::EntryReader;
use super::surviving::Surviving;

/// Returns those of the `erased` values that stay, because a hold protects them at each of their
/// erasures in `redo` and at its end.
pub(super) async fn held_values(
    mut restored: EntryReader<'_>,
    surviving: &Surviving,
    redo: &Redo,
    erased: &BTreeSet<ValueName>,
) -> anyhow::Result<BTreeSet<ValueName>> {
    let mut held = erased.clone();
    if held.is_empty() {
        return Ok(held);
    }

    let mut holds = Holds::default();
    let mut rules = 0;
    let mut add = |line: &[u8]| {
        let Some(entry) = parse_entry(line)? else {
            return Ok(());
        };
        match &entry.body {
            Body::Genesis(genesis) => rules = genesis.rules,
            Body::Rules(change) => rules = change.rules,
            _ => {}
        }

        if let Some(mut fact) = HoldFact::of(&entry, rules) {
            let is_erased = |digest: &_| erased.contains(&(entry.tenant.clone(), *digest));
            fact.digests.retain(is_erased);
            holds.add(&fact);
        }
        anyhow::Ok(())
    };
    while let Some(lines) = restored.next().await? {
        lines.iter().try_for_each(|line| add(line))?;
    }
    surviving.lines()?.try_for_each(|line| add(&line?))?;

    for line in &redo.entries {
        let entry = Entry::parse(line.as_bytes())?;
        if let Some(mut fact) = HoldFact::of(&entry, rules) {
            // The node repeats a `hold` record without its contents.
            fact.digests.clear();
            holds.add(&fact);
        } else if let Body::Erase(erase) = &entry.body
            && holds.protecting(&entry.tenant, &erase.digest).is_none()
        {
            held.remove(&(entry.tenant, erase.digest));
        }
    }

    held.retain(|(tenant, digest)| holds.protecting(tenant, digest).is_some());
    Ok(held)
}
