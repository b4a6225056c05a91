//! The names that a proof of completeness looks up for what somebody typed. Producers and
//! verifiers both use these, so that they mean the same entries as a search does.

use candor_ledger::entry::Subject;
use candor_ledger::index::{ExpectedPerson, Name};

use crate::record::names::{person_spellings, spellings};
use crate::record::privacy::pseudonym;

/// Returns a person in every spelling, without any key yet.
pub fn person(typed: &str) -> ExpectedPerson {
    let with_case_folding = person_spellings(typed, true);
    let without_case_folding = person_spellings(typed, false);
    ExpectedPerson::new(typed, (&with_case_folding, &without_case_folding), |text| {
        pseudonym(text, |digest| digest)
    })
}

/// Returns the names of a decision id, or of `decision:<id>`. The spelling as typed is last.
pub fn decision(typed: &str) -> Vec<Name> {
    let id = match Subject::parse(typed.trim()) {
        Ok(Subject::Decision(id)) => id,
        _ => typed.to_owned(),
    };
    keep_possible(spellings(&id).iter().map(|id| Name::decision(id)))
}

/// Returns the names of a trace. The spelling as typed is last.
pub fn trace(typed: &str) -> Vec<Name> {
    keep_possible(spellings(typed).iter().map(|id| Name::trace(id)))
}

/// Returns the names of a model, or of one version of it. The spelling as typed is last.
pub fn model(name: &str, version: Option<&str>) -> Vec<Name> {
    let versions = version.map(spellings);
    let names = spellings(name)
        .into_iter()
        .flat_map(|name| match &versions {
            Some(versions) => versions
                .iter()
                .map(|version| Name::model(&name, Some(version)))
                .collect(),
            None => vec![Name::model(&name, None)],
        });
    keep_possible(names)
}

/// Drops the spellings that no entry can have. If that is all of them, one stays to be refused.
fn keep_possible(names: impl Iterator<Item = Name>) -> Vec<Name> {
    let (possible, impossible): (Vec<_>, Vec<_>) = names.partition(Name::is_possible);
    if possible.is_empty() {
        return impossible.into_iter().take(1).collect();
    }
    possible
}
