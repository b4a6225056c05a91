//! Decides whether a proof's names answer the auditor's request, and says what they leave out.
//!
//! A proof of absence is only as good as the step from a typed name to the names in the ledger.
//! Under rules 4 a spelling or key that is left out is a finding. An earlier proof could not know
//! them, so there it is a caveat.

use super::name::{By, Name};
use super::person::{ExpectedPerson, NameVariant};
use super::register::ProvedRegister;
use crate::audit::verify::caveat::Caveat;
use crate::audit::verify::{Fault, Finding, quoted};

/// The most keys that a summary spells out.
const LISTED_MAX: usize = 12;

pub(super) const UNKNOWN_PSEUDONYM: &str = "the person may also have a keyed pseudonym, and nothing shows \
     which it is: supply the tenant key, or that pseudonym from a source that you trust";

/// The names that a proof accounts for, and what it shows about their tenant.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Shown<'a> {
    tenant: &'a str,
    names: &'a [Name],
    /// The tenant's register.
    pub register: Option<&'a ProvedRegister>,
    /// Whether one of its runs was recorded under rules 4.
    pub has_rules_4: bool,
}

/// The spellings and keys that a proof about a person covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Coverage {
    /// The spellings; none if the auditor named no person.
    pub spellings: Vec<String>,
    /// The ids of the auditor's keys under which those spellings are covered.
    pub keys: Vec<String>,
    /// The ids of the registered keys that the auditor lacks, or that the proof leaves out.
    pub missing_keys: Vec<String>,
    /// The tenant's register, if the proof shows it.
    pub register: Option<ProvedRegister>,
    /// The reasons that the proof does not answer the request.
    pub findings: Vec<Finding>,
    /// The entries about the person that may exist all the same.
    pub caveats: Vec<String>,
}

impl<'a> Shown<'a> {
    /// Describes a proof that shows nothing about its tenant.
    pub fn new(tenant: &'a str, names: &'a [Name]) -> Self {
        Self {
            tenant,
            names,
            register: None,
            has_rules_4: false,
        }
    }

    /// Returns the proof's names that are the person's.
    pub fn names_of(&self, person: &ExpectedPerson) -> Vec<Name> {
        let mut names = person.names(self.tenant, self.ever_folded());
        names.retain(|name| self.has(name));
        names
    }

    fn has(&self, name: &Name) -> bool {
        self.names.contains(name)
    }

    fn ever_folded(&self) -> bool {
        self.register
            .is_some_and(|proved| proved.register.ever_folded())
    }

    fn has_no_keyed_person(&self) -> bool {
        self.has(&Name::any_keyed_person()) || self.register.is_some_and(|proved| proved.keyed == 0)
    }
}

impl Coverage {
    /// Compares a proof about a person with the request. `trusted` has the names that the auditor
    /// gave directly: a keyed pseudonym among them stands in for one key and spelling.
    pub fn of(shown: &Shown<'_>, person: Option<&ExpectedPerson>, trusted: &[Name]) -> Self {
        let mut coverage = Self {
            register: shown.register.cloned(),
            ..Self::default()
        };
        match person {
            Some(person) => {
                let computed = shown.names_of(person);
                let mut others = trusted.to_vec();
                others.retain(|name| !computed.contains(name));
                coverage.compare(shown, person, keyed_count(&others));
            }
            None if trusted.is_empty() => coverage.count_keys(shown, shown.names),
            None => coverage.count_keys(shown, trusted),
        }

        coverage.describe_register(shown);
        coverage
    }

    /// Returns one line with the spellings, the keys, and the entries that name no key.
    pub fn summary(&self) -> String {
        let spellings: Vec<_> = self.spellings.iter().map(|text| quoted(text)).collect();
        let mut parts = Vec::from_iter(describe_list("spelling", &spellings));
        parts.extend(describe_list("key", &self.keys));
        parts.extend(describe_list("missing key", &self.missing_keys));

        match &self.register {
            None => parts.push("the tenant's keys are not shown".to_owned()),
            Some(proved) => {
                if self.keys.is_empty() && self.missing_keys.is_empty() {
                    parts.push(match proved.register.keys().len() {
                        0 => "no key is registered".to_owned(),
                        count => format!("registered keys: {count}, not checked"),
                    });
                }
                parts.push(format!("entries that name no key: {}", proved.without_key));
                if !proved.register.is_strict() {
                    parts.push("the tenant is not strict".to_owned());
                }
            }
        }
        parts.join("; ")
    }

    fn compare(&mut self, shown: &Shown<'_>, person: &ExpectedPerson, trusted_count: usize) {
        let all = person.spellings(shown.ever_folded());
        let (covered, missing): (Vec<_>, Vec<_>) =
            all.partition(|spelling| shown.has(&spelling.unkeyed));
        if covered.is_empty() {
            let problem = "this is evidence about a different person than requested";
            return self.refuse("other-name", problem);
        }

        for NameVariant { text, .. } in missing {
            let problem = format!("the file does not cover the spelling {}", quoted(text));
            let is_required = shown.has_rules_4 || text == person.typed();
            self.report_omission(is_required, "spelling-not-covered", problem);
        }

        self.spellings = covered
            .iter()
            .map(|spelling| spelling.text.clone())
            .collect();
        self.describe_clear_text(shown, &covered);

        let unkeyed: Vec<_> = covered
            .into_iter()
            .filter(|spelling| spelling.needs_key())
            .collect();
        if unkeyed.is_empty() {
            return self.count_keys(shown, &[]);
        }

        self.compare_held_keys(shown, person, &unkeyed);
        // It takes one trusted pseudonym for each spelling to stand in for a key.
        self.require_registered_keys(shown, person, trusted_count / unkeyed.len());

        let is_settled = !self.keys.is_empty() || trusted_count > 0 || shown.has_no_keyed_person();
        if !is_settled && self.findings.is_empty() {
            if person.keys.is_empty() {
                self.refuse("keyed-pseudonym-unknown", UNKNOWN_PSEUDONYM);
            } else {
                let problem = "the file has no pseudonym of the person under your tenant key";
                self.refuse("other-name", problem);
            }
        }
    }

    fn compare_held_keys(
        &mut self,
        shown: &Shown<'_>,
        person: &ExpectedPerson,
        spellings: &[&NameVariant],
    ) {
        for (at, key) in person.keys.iter().enumerate() {
            let is_covered = |spelling: &&NameVariant| {
                spelling.keyed.get(at).is_some_and(|name| shown.has(name))
            };
            let is_registered = |proved: &ProvedRegister| proved.register.keys().contains(key);
            let problem = format!("the file does not cover the person under key {}", key.id);
            if spellings.iter().all(is_covered) {
                self.keys.push(key.id.clone());
            } else if shown.register.is_some_and(is_registered) {
                self.missing_keys.push(key.id.clone());
                self.refuse("key-not-covered", &problem);
            } else if shown.register.is_none_or(|proved| proved.without_key > 0) {
                // An entry that names no key may be under one that was never registered.
                self.report_omission(shown.has_rules_4, "key-not-covered", problem);
            }
        }
    }

    /// `excused` is the number of keys for which the auditor has pseudonyms instead.
    fn require_registered_keys(
        &mut self,
        shown: &Shown<'_>,
        person: &ExpectedPerson,
        excused: usize,
    ) {
        let registered = shown
            .register
            .map(|proved| proved.register.keys())
            .unwrap_or_default();
        let lacking: Vec<_> = registered
            .iter()
            .filter(|key| !person.keys.contains(key))
            .collect();

        for key in &lacking {
            let id = &key.id;
            if person.keys.iter().any(|held| held.id == *id) {
                self.keys.retain(|covered| covered != id);
                let problem = format!("your key {id} is not the one that the tenant registered");
                self.refuse("key-missing", &problem);
            } else if lacking.len() <= excused {
                self.caveats.push(Caveat::KeyNotChecked.with(&[id]));
                continue;
            } else {
                let problem = format!(
                    "the tenant has registered key {id}, which you did not supply, so the person \
                     may have entries under it"
                );
                self.refuse("key-missing", &problem);
            }
            self.missing_keys.push(id.clone());
        }
    }

    /// Without the keys, only the number of keyed pseudonyms can show that one is left out.
    fn count_keys(&mut self, shown: &Shown<'_>, names: &[Name]) {
        let Some(proved) = shown.register else {
            return;
        };

        let keys = proved.register.keys().len();
        let found = keyed_count(names);
        let is_name = names.iter().any(|name| name.by() == By::Person);
        if is_name && found < keys {
            let problem = format!(
                "the tenant's registered keys number {keys}, but the person's keyed pseudonyms only {found}"
            );
            self.refuse("key-not-covered", &problem);
        } else if keys > 0 {
            let caveat = if is_name {
                Caveat::NoKeyChecked
            } else {
                Caveat::OtherPseudonyms
            };
            self.caveats.push(caveat.into());
        }
    }

    /// Nodes of 0.1.0 accepted any value in `person`, and the index lists only those that are names.
    fn describe_clear_text(&mut self, shown: &Shown<'_>, spellings: &[&NameVariant]) {
        for spelling in spellings.iter().filter(|spelling| !spelling.is_pseudonym()) {
            let clear = spelling.clear(shown.tenant).filter(|name| shown.has(name));
            let form = match (&clear, spelling.text.parse::<i64>()) {
                (None, _) => "in clear text",
                (Some(_), Ok(_)) => "as a JSON number",
                (Some(_), Err(_)) => continue,
            };
            let name = quoted(&spelling.text);
            self.caveats.push(Caveat::ClearNames.with(&[&name, &form]));
        }
    }

    fn describe_register(&mut self, shown: &Shown<'_>) {
        let Some(proved) = shown.register else {
            if shown.has_rules_4 {
                let problem = "this ledger registers tenant keys, but the file does not show the \
                     tenant's register: ask for a file from Candor 0.2.0 or later";
                self.refuse("register-not-shown", problem);
            }
            return self.caveats.insert(0, Caveat::KeysNotShown.into());
        };

        if !proved.register.is_strict() {
            self.caveats.insert(0, Caveat::TenantNotStrict.into());
        }

        if let count @ 1.. = proved.without_key {
            let caveat = Caveat::EntriesWithoutKey.with(&[&count]);
            self.caveats.insert(0, caveat);
        }
    }

    fn report_omission(&mut self, is_required: bool, code: &'static str, problem: String) {
        if is_required {
            self.refuse(code, &problem);
        } else {
            self.caveats.push(problem);
        }
    }

    fn refuse(&mut self, code: &'static str, problem: &str) {
        let finding = Finding::new(Fault::OtherQuestion, code, "names", problem);
        self.findings.push(finding);
    }
}

fn keyed_count(names: &[Name]) -> usize {
    let is_keyed = |name: &&Name| name.by() == By::KeyedPerson && !name.is_wildcard();
    names.iter().filter(is_keyed).count()
}

fn describe_list(noun: &str, items: &[String]) -> Option<String> {
    let plural = if items.len() == 1 { "" } else { "s" };
    match items.len() {
        0 => None,
        1..=LISTED_MAX => Some(format!("{noun}{plural} {}", items.join(", "))),
        count => Some(format!("{count} {noun}s")),
    }
}
