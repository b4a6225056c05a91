//! The spellings and keys that a report on a person covers.

use candor_ledger::index::{Coverage, Leaf, Name, Shown, shows_rules_4};
use serde_json::{Value, json};

use crate::bundle::Bundle;
use crate::cases::Selection;
use crate::scope::Expected;

/// Compares the scope's names with the auditor's request, as for index evidence.
pub(crate) fn for_person(selection: &Selection<'_>, expected: &Expected) -> Option<Coverage> {
    let bundle = selection.bundle;
    let entries = selection.entries;
    let index = &expected.index;
    // Only a report on a person has a coverage.
    bundle.scope.person.as_ref()?;

    let mut names = bundle.scope.names();
    let concealed = names.iter().map(|name| Leaf::conceal(&bundle.tenant, name));
    names.extend(concealed.collect::<Vec<_>>());
    names.sort();
    names.dedup();

    let mut shown = Shown::new(&bundle.tenant, &names);
    shown.register = entries.register.as_ref();
    shown.has_rules_4 = entries.by_seq.values().any(shows_rules_4);

    // The report is about all of its names, even if the auditor gave only one of them.
    let person = index.person.as_ref();
    let trusted: &[Name] = if person.is_some() { &index.names } else { &[] };
    Some(Coverage::of(&shown, person, trusted))
}

/// Returns whether the scope has a keyed pseudonym that the auditor did not derive from the name.
pub(crate) fn has_unchecked_pseudonym(bundle: &Bundle, expected: &Expected) -> bool {
    let scope = &bundle.scope;
    let index = &expected.index;
    let fold_case = true;
    let derived = index
        .person
        .as_ref()
        .map(|person| person.names(&bundle.tenant, fold_case));
    let known = [derived.unwrap_or_default(), index.names.clone()].concat();

    let is_known =
        |name: &Name| known.contains(name) || known.contains(&Leaf::conceal(&bundle.tenant, name));
    scope.pseudonym.is_some() && !scope.names().iter().all(is_known)
}

/// Returns the value of the key `coverage` in the JSON output of commands.
pub fn coverage_json(coverage: &Coverage) -> Value {
    let register = coverage.register.as_ref().map(|proved| {
        let keys = proved.register.keys().iter();
        json!({
            "keys": keys.map(|key| key.id.as_str()).collect::<Vec<_>>(),
            "strict": proved.register.is_strict(),
            "fold_case": proved.register.folds_case(),
            "entries_without_key": proved.without_key,
            "to": proved.to.0,
        })
    });

    json!({
        "spellings": coverage.spellings,
        "keys": coverage.keys,
        "missing_keys": coverage.missing_keys,
        "register": register,
    })
}
