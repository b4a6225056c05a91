//! The inputs of [`crate::Client::index_evidence`].

use std::ops::RangeInclusive;
use std::time::Duration;

use candor_ledger::entry::tenant::RegisteredKey;
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::Seq;
use candor_ledger::index::{ExpectedIndex, ExpectedPerson, NAMES_MAX_V2, Name};
use candor_ledger::internal::{FieldErrorExt as _, quoted};
use candor_records::record::{lookup, names, privacy};

use crate::anchor::AnchorOptions;
use crate::request::key_ring::KeyRing;

/// The name to list all entries for. Like a search, it covers every spelling of the name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexQuery {
    target: Target,
    pub(super) entries: RangeInclusive<Seq>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Names(Vec<Name>),
    Person(String),
}

impl IndexQuery {
    /// Asks for the records and cached results about a person, by the identifier that was
    /// recorded or by a pseudonym. It finds those written with any key of the ring, and without one.
    pub fn person(id: &str) -> Self {
        Self::new(Target::Person(id.to_owned()))
    }

    /// Asks for a decision's lifecycle and the results that were cached for it.
    pub fn decision(id: &str) -> Self {
        Self::new(Target::Names(lookup::decision(id)))
    }

    /// Asks for a cached result's lifecycle and the records that name it.
    pub fn fingerprint(fingerprint: Fingerprint) -> Self {
        Self::new(Target::Names(vec![Name::fingerprint(&fingerprint)]))
    }

    /// Asks for the entries that name a model, or one version of it, as requested or as observed.
    pub fn model(name: &str, version: Option<&str>) -> Self {
        Self::new(Target::Names(lookup::model(name, version)))
    }

    /// Asks for the records and cached results of a trace.
    pub fn trace(id: &str) -> Self {
        Self::new(Target::Names(lookup::trace(id)))
    }

    /// Considers only these entries, for a name with more matches than one file can hold.
    #[must_use]
    pub fn within(mut self, entries: RangeInclusive<Seq>) -> Self {
        self.entries = entries;
        self
    }

    fn new(target: Target) -> Self {
        let entries = Seq(0)..=Seq(u64::MAX);
        Self { target, entries }
    }

    /// Returns the request against which to verify the answer. `keys` are the tenant's.
    pub fn expected(&self, keys: Option<&KeyRing>) -> ExpectedIndex {
        let mut expected = ExpectedIndex::default();
        expected.allow_partial = self.entries != (Seq(0)..=Seq(u64::MAX));
        match &self.target {
            Target::Names(names) => expected.names.clone_from(names),
            Target::Person(id) => {
                let person = expected.person.insert(lookup::person(id));
                if let Some(keys) = keys {
                    keys.add_to(person);
                }
            }
        }
        expected
    }

    pub(super) fn typed_person(&self) -> Option<&str> {
        match &self.target {
            Target::Names(_) => None,
            Target::Person(id) => Some(id),
        }
    }

    /// Returns the names to prove.
    pub(super) fn names(
        &self,
        tenant: &str,
        keys: Option<&KeyRing>,
        ever_folded: bool,
    ) -> Result<Vec<Name>, FieldError> {
        if self
            .typed_person()
            .is_some_and(|id| names::normalise(id).is_empty())
        {
            return Err(FieldError::new("person", "is empty"));
        }

        let expected = self.expected(keys);
        let mut names = match expected.person {
            Some(person) => person.names(tenant, ever_folded),
            None => expected.names,
        };
        names.sort();
        names.dedup();

        if let Some(name) = names.iter().find(|name| !name.is_possible()) {
            let problem = format!("is {}: expected 1 to 200 characters", quoted(name.text()));
            return Err(FieldError::new(name.by().as_str(), problem));
        }
        if names.len() > NAMES_MAX_V2 {
            let problem = format!("has more than {NAMES_MAX_V2} pseudonyms, the limit of a proof");
            return Err(FieldError::new("person", problem));
        }
        if self.entries.is_empty() {
            return Err(FieldError::new("entries", "end before they start"));
        }
        Ok(names)
    }
}

impl KeyRing {
    /// Adds a person's pseudonyms under each of these keys to a request.
    pub fn add_to(&self, person: &mut ExpectedPerson) {
        for id in self.ids() {
            let Some(check) = self.check(&id) else {
                continue;
            };
            let keyed = |digest| self.pseudonym(&id, "person", digest).unwrap_or(digest);
            let key = RegisteredKey::new(id.as_str(), check);
            person.add_key(key, |text| privacy::pseudonym(text, keyed));
        }
    }
}

/// Where to get the proofs, and how long to wait.
#[derive(Clone, Debug)]
pub struct IndexOptions {
    pub(super) endpoint: String,
    pub(super) timeout: Duration,
    pub(super) anchors: AnchorOptions,
}

impl IndexOptions {
    /// Uses the index service of `candor ops anchor` at `http://host:port` or `https://host:port`.
    /// [`crate::Connection::index`] has the address from a `client.toml`. The service gets this
    /// client's token.
    pub fn new(endpoint: impl Into<String>) -> Self {
        Self {
            endpoint: endpoint.into(),
            timeout: Duration::from_mins(5),
            anchors: AnchorOptions::default(),
        }
    }

    /// Sets how long the service may take to bring the index up to date. Defaults to 5 minutes.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Waits this long for a checker of the trust policy to cosign, and fails if none does.
    /// Without it the file has the cosignatures that exist already.
    #[must_use]
    pub fn wait(mut self, wait: Duration) -> Self {
        self.anchors = self.anchors.wait(wait);
        self
    }

    /// Replaces all options for heads and time stamps. Waiting always includes a checker.
    #[must_use]
    pub fn anchors(mut self, anchors: AnchorOptions) -> Self {
        self.anchors = anchors;
        self
    }
}
