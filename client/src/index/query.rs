//! The inputs of [`crate::Client::index_evidence`].

use std::ops::RangeInclusive;
use std::time::Duration;

use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::Seq;
use candor_ledger::index::{By, Name};
use candor_ledger::verify::quoted;
use candor_records::privacy::{encode_name, pseudonym};

use crate::anchor::AnchorOptions;

/// The name to list all entries for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexQuery {
    target: Target,
    pub(super) entries: RangeInclusive<Seq>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Name(Name),
    Person(String),
}

impl IndexQuery {
    /// Asks for the records and cached results about a person, by the identifier that was
    /// recorded or by a pseudonym. It finds those written with the tenant key and without it.
    pub fn person(id: &str) -> Self {
        Self::new(Target::Person(id.to_owned()))
    }

    /// Asks for a decision's lifecycle and the results that were cached for it.
    pub fn decision(id: &str) -> Self {
        Self::new(Target::Name(Name::decision(&encode_name(id))))
    }

    /// Asks for a cached result's lifecycle and the records that name it.
    pub fn fingerprint(fingerprint: Fingerprint) -> Self {
        Self::new(Target::Name(Name::fingerprint(&fingerprint)))
    }

    /// Asks for the entries that name a model, or one version of it, as requested or as observed.
    pub fn model(name: &str, version: Option<&str>) -> Self {
        let version = version.map(encode_name);
        Self::new(Target::Name(Name::model(
            &encode_name(name),
            version.as_deref(),
        )))
    }

    /// Asks for the records and cached results of a trace.
    pub fn trace(id: &str) -> Self {
        Self::new(Target::Name(Name::trace(&encode_name(id))))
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

    /// Returns the names to prove. `own_pseudonym` applies the tenant key, if there is one.
    pub(super) fn names(
        &self,
        own_pseudonym: impl Fn(&str) -> String,
    ) -> Result<Vec<Name>, FieldError> {
        let mut names = match &self.target {
            Target::Name(name) => vec![name.clone()],
            Target::Person(id) if id.is_empty() => Err(FieldError::new("person", "is empty"))?,
            Target::Person(id) => {
                let own = Name::person(&own_pseudonym(id));
                // Without a key, the unkeyed pseudonym is the person's only one just if the tenant
                // has never used a key. The file proves that too.
                let other = match own.by() {
                    By::KeyedPerson => Name::person(&pseudonym(id, |digest| digest)),
                    _ => Name::any_keyed_person(),
                };
                vec![own, other]
            }
        };
        names.sort();
        names.dedup();
        if let Some(name) = names.iter().find(|name| !name.is_possible()) {
            let problem = format!("is {}: expected 1 to 200 characters", quoted(name.text()));
            return Err(FieldError::new(name.by().as_str(), problem));
        }
        if self.entries.is_empty() {
            return Err(FieldError::new("entries", "end before they start"));
        }
        Ok(names)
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
    /// Uses the index service of `candor anchor` at `http://host:port` or `https://host:port`.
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
