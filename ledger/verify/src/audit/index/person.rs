//! A request about a person, and the names that it takes to answer it.
//!
//! This crate has neither secret keys nor Unicode tables, so the caller computes the spellings and
//! their pseudonyms. The register then decides which of them count.

use super::leaf::Leaf;
use super::name::{By, Name};
use crate::entry::tenant::RegisteredKey;

/// A person as somebody typed them, with every pseudonym that the caller can compute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedPerson {
    typed: String,
    spellings: Vec<NameVariant>,
    pub(super) keys: Vec<RegisteredKey>,
}

/// One text under which a person may have been recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NameVariant {
    pub(super) text: String,
    pub(super) unkeyed: Name,
    /// The pseudonym under each of the person's `keys`.
    pub(super) keyed: Vec<Name>,
    needs_folding: bool,
}

impl ExpectedPerson {
    /// Describes a person. `spellings` has all texts to try, and `exact` those that apply even if
    /// the tenant has never folded case. `pseudonym` computes a text's unkeyed pseudonym.
    pub fn new(
        typed: &str,
        (spellings, exact): (&[String], &[String]),
        pseudonym: impl Fn(&str) -> String,
    ) -> Self {
        let spelling = |text: &String| NameVariant {
            text: text.clone(),
            unkeyed: Name::person(&pseudonym(text)),
            keyed: Vec::new(),
            needs_folding: !exact.contains(text),
        };
        Self {
            typed: typed.to_owned(),
            spellings: spellings.iter().map(spelling).collect(),
            keys: Vec::new(),
        }
    }

    /// Adds a key that the caller holds. `pseudonym` computes a text's pseudonym under it.
    pub fn add_key(&mut self, key: RegisteredKey, pseudonym: impl Fn(&str) -> String) {
        if self.keys.contains(&key) {
            return;
        }

        self.keys.push(key);
        for spelling in &mut self.spellings {
            let name = Name::person(&pseudonym(&spelling.text));
            spelling.keyed.push(name);
        }
    }

    /// Returns the person as they were typed.
    pub fn typed(&self) -> &str {
        &self.typed
    }

    /// Returns the names that a proof must account for, in ascending order: each spelling unkeyed,
    /// under each key, and in clear text. Without a key, the wildcard stands for all keyed ones.
    pub fn names(&self, tenant: &str, ever_folded: bool) -> Vec<Name> {
        let mut names = Vec::new();
        for spelling in self.spellings(ever_folded) {
            names.push(spelling.unkeyed.clone());
            names.extend(spelling.keyed.iter().cloned());
            names.extend(spelling.clear(tenant));
            if self.keys.is_empty() && spelling.needs_key() {
                names.push(Name::any_keyed_person());
            }
        }

        names.sort();
        names.dedup();
        names
    }

    pub(super) fn spellings(&self, ever_folded: bool) -> impl Iterator<Item = &NameVariant> {
        let all = self.spellings.iter();
        all.filter(move |spelling| ever_folded || !spelling.needs_folding)
    }
}

impl NameVariant {
    /// Returns false for a keyed pseudonym that was given in place of a name.
    pub(super) fn needs_key(&self) -> bool {
        self.unkeyed.by() != By::KeyedPerson
    }

    pub(super) fn is_pseudonym(&self) -> bool {
        self.unkeyed.text() == self.text
    }

    /// Returns the name of the entries that have this text in place of a pseudonym, if the index
    /// could list any.
    pub(super) fn clear(&self, tenant: &str) -> Option<Name> {
        let name = Name::person(&self.text);
        let is_listed = name.by() == By::Person && name.is_possible() && !self.is_pseudonym();
        is_listed.then(|| Leaf::conceal(tenant, &name))
    }
}
