//! From a person's identifier to their pseudonyms: the one to write, and all that a search must try.

use std::fmt;
use std::sync::Arc;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{DigestAlgorithm, TaggedDigest, sha3_256};
use candor_ledger::entry::tenant::{self, Register};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::internal::{FieldErrorExt as _, TaggedDigestExt as _, name_problem};
use candor_macros::compiled_once;
use candor_records::record::names::{self, Folding};

use crate::client::Client;
use crate::error::Error;
use crate::request::key_ring::{KeyError, KeyRing};
use crate::transport::register::TenantState;

/// The start of the text that [`Client::deferred_pseudonym`] returns.
pub(super) const DEFERRED: &str = "candor-person,";

/// A part of the ledger in which a search for a person or a case may have missed something.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Gap {
    /// The client lacks the registered key with this id.
    MissingKey(String),
    /// The same, and the caller has declared the key lost.
    LostKey(String),
    /// The ledger is too old to register keys.
    NoRegister,
    /// The tenant takes or took entries that name no key.
    UnnamedKeys,
    /// The tenant has folded case, but not always.
    OtherCase,
    /// A keyed pseudonym was given, from which those under the other keys cannot be computed.
    OtherKeys,
    /// This many calls near the person's name nobody, and were too many to compare with theirs.
    UnreadCalls(usize),
    /// More conversations begin like the person's than can be listed.
    FurtherBranches,
    /// The gateway with this name did not confirm that the calls it has answered are in the ledger.
    Gateway(String),
    /// The case with this ID is related, such as a chat with the same session ID, and is left out.
    RelatedCase(String),
    /// More chats have a decision's ID as their session's than can be listed.
    FurtherChats,
}

impl Gap {
    /// Returns the stable name that JSON output uses.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::MissingKey(_) => "missing_key",
            Self::LostKey(_) => "lost_key",
            Self::NoRegister => "no_register",
            Self::UnnamedKeys => "unnamed_keys",
            Self::OtherCase => "other_case",
            Self::OtherKeys => "other_keys",
            Self::UnreadCalls(_) => "unread_calls",
            Self::FurtherBranches => "further_branches",
            Self::Gateway(_) => "gateway",
            Self::RelatedCase(_) => "related_case",
            Self::FurtherChats => "further_chats",
        }
    }

    /// Fails if any of the gaps is a missing key.
    ///
    /// # Errors
    /// [`KeyError::Missing`] names all of them.
    pub fn ensure_no_missing_key(gaps: &[Self]) -> Result<(), KeyError> {
        let missing: Vec<_> = gaps
            .iter()
            .filter_map(|gap| match gap {
                Self::MissingKey(id) => Some(id.clone()),
                _ => None,
            })
            .collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(KeyError::Missing(missing))
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MissingKey(id) => write!(f, "entries under tenant key `{id}`, which is missing"),
            Self::LostKey(id) => write!(f, "entries under tenant key `{id}`, which is lost"),
            Self::UnreadCalls(count) => write!(
                f,
                "{count} further calls of the same hours that name nobody: search them for a phrase"
            ),
            Self::Gateway(name) => write!(
                f,
                "calls that may still wait in the journal of gateway `{}`, which is down or cut off",
                escaped(name)
            ),
            Self::RelatedCase(id) => write!(
                f,
                "the case `{}`, which shares an ID with it: ask for that one by this name",
                escaped(id)
            ),
            Self::FurtherChats => f.write_str(
                "the chats that have this ID as their session's, which are too many to list",
            ),
            Self::FurtherBranches => f.write_str(
                "further conversations with the same beginning, which are too many to list",
            ),
            Self::NoRegister => f.write_str(
                "entries under any other tenant key, because this ledger's keys are not registered",
            ),
            Self::UnnamedKeys => f.write_str(
                "entries of earlier releases under an unregistered tenant key, because the tenant \
                 is not strict, or was not always",
            ),
            Self::OtherCase => f.write_str(
                "entries that spell the identifier in another letter case, from a time when the \
                 tenant did not fold case",
            ),
            Self::OtherKeys => f.write_str(
                "entries under another tenant key than that of this pseudonym: give the identifier",
            ),
        }
    }
}

/// A person's pseudonyms as far as a client can compute them.
pub(crate) struct Coverage {
    /// The first is the one that the client would write.
    pub(crate) pseudonyms: Vec<String>,
    /// The spellings that an entry may have in place of a pseudonym, because nodes of 0.1.0 accepted
    /// that over gRPC. They go to the nodes in searches, and must never be written.
    clear: Vec<String>,
    /// The pseudonyms of the spellings in another letter case, which may be a stranger's.
    pub(crate) of_other_spellings: Vec<String>,
    /// The ID itself in all those spellings. It is empty if only a pseudonym was given.
    pub(crate) spellings: Vec<String>,
    pub(crate) gaps: Vec<Gap>,
    /// Whether the tenant has a registered key.
    pub(crate) is_keyed: bool,
}

impl Coverage {
    /// Returns every value of `person` that a search must try.
    pub(crate) fn names(&self) -> Vec<String> {
        [&*self.pseudonyms, &self.clear].concat()
    }
}

/// A person's pseudonym under both settings of `fold_case`.
pub(super) struct DeferredPseudonym<'t> {
    /// The id of the key, if they are keyed.
    pub(super) key: Option<&'t str>,
    exact: TaggedDigest,
    folded: TaggedDigest,
}

impl<'t> DeferredPseudonym<'t> {
    pub(super) fn parse(text: &'t str) -> Option<Self> {
        let (key, digests) = text.strip_prefix(DEFERRED)?.split_once(',')?;
        let (exact, folded) = digests.split_once(',')?;
        Some(Self {
            key: Some(key).filter(|id| tenant::is_key_id(id)),
            exact: TaggedDigest::parse_tagged(exact)?,
            folded: TaggedDigest::parse_tagged(folded)?,
        })
    }
}

impl Client {
    /// Returns the pseudonym under which this client writes a person. It folds case as the register
    /// said when the client last fetched it, which [`Client::register`] and the first write do. To
    /// compare with entries, use [`Client::pseudonyms`].
    pub fn pseudonym(&self, person: &str) -> String {
        let folding = Folding::of(self.inner.register.known().register.folds_case());
        self.keyed(person_digest(person, folding)).to_string()
    }

    /// Returns a text that can stand in a record's `person` and does not reveal the identifier, for
    /// programs that queue records on disk. Unlike a pseudonym, it stays right whatever the register
    /// says when the record is added.
    pub fn deferred_pseudonym(&self, person: &str) -> String {
        self.link_secret().deferred_pseudonym(person)
    }

    /// Returns a digest as a record's `source_id` has it: under the current key, under each earlier
    /// key of the ring, and as it is.
    pub fn under_each_key(&self, digest: TaggedDigest) -> Vec<TaggedDigest> {
        let keys = self.key_ring().map(KeyRing::keys).unwrap_or_default();
        let keyed = keys.iter().rev().map(|key| key.pseudonym("person", digest));
        keyed.chain([digest]).collect()
    }

    /// Returns every pseudonym under which the ledger may know a person: each spelling, without a key
    /// and under each key of the ring. The first is the one that this client writes. A keyed
    /// pseudonym stands only for itself.
    ///
    /// # Errors
    /// [`KeyError::Missing`] if the ring lacks a registered key. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn pseudonyms(&self, person: &str) -> Result<Vec<String>, Error> {
        let coverage = self.coverage(person).await?;
        Gap::ensure_no_missing_key(&coverage.gaps)?;
        Ok(coverage.pseudonyms)
    }

    /// Returns a client whose searches and erasures go on without the keys that have these ids.
    /// Use it only for a key that is lost for good: what was recorded under it is not found.
    #[must_use]
    pub fn with_lost_keys(mut self, ids: &[String]) -> Self {
        self.lost_keys = Arc::from(ids);
        self
    }

    /// Fetches the register, and computes what can be computed.
    pub(crate) async fn coverage(&self, person: &str) -> Result<Coverage, Error> {
        if names::normalise(person).is_empty() {
            return Err(FieldError::new("person", "is empty").into());
        }

        let state = self.inner.fetch_register(None).await?;
        let key_count = state.register.keys().len();
        let gaps = if is_keyed(person_digest(person, Folding::Addresses)) {
            let has_others = key_count > 1 || !state.has_always(Register::is_strict);
            if has_others {
                vec![Gap::OtherKeys]
            } else {
                Vec::new()
            }
        } else {
            self.gaps(&state)
        };

        let pseudonyms = self.pseudonyms_under(&state.register, person);
        let mut clear = Vec::new();
        if !state.is_new_ledger() && DeferredPseudonym::parse(person).is_none() {
            clear = names::person_spellings(person, state.register.ever_folded());
            clear.retain(|name| name_problem(name).is_none() && !pseudonyms.contains(name));
        }

        let mut spellings = Vec::new();
        let mut of_other_spellings = Vec::new();
        let is_digest = TaggedDigest::parse_tagged(&names::normalise(person)).is_some();
        if !is_digest && DeferredPseudonym::parse(person).is_none() {
            let others = names::other_spellings(person);
            if !state.has_always(Register::folds_case) {
                let digests = others.iter().map(|spelling| digest(spelling));
                let keyed = digests.flat_map(|digest| self.under_each_key(digest));
                of_other_spellings.extend(keyed.map(|pseudonym| pseudonym.to_string()));
                of_other_spellings.retain(|pseudonym| !pseudonyms.contains(pseudonym));
            }
            spellings = [names::person_spellings(person, false), others].concat();
        }

        Ok(Coverage {
            pseudonyms,
            of_other_spellings,
            spellings,
            clear,
            gaps,
            is_keyed: key_count > 0,
        })
    }

    pub(crate) fn pseudonyms_under(&self, register: &Register, person: &str) -> Vec<String> {
        let mut digests = vec![person_digest(person, Folding::of(register.folds_case()))];
        if let Some(deferred) = DeferredPseudonym::parse(person) {
            digests.push(deferred.exact);
            if register.ever_folded() {
                digests.push(deferred.folded);
            }
        } else {
            let spellings = names::person_spellings(person, register.ever_folded());
            digests.extend(spellings.iter().map(|spelling| digest(spelling)));
        }

        let mut pseudonyms = Vec::new();
        for digest in digests {
            for pseudonym in self.under_each_key(digest) {
                if !pseudonyms.contains(&pseudonym) {
                    pseudonyms.push(pseudonym);
                }
            }
        }
        pseudonyms.iter().map(ToString::to_string).collect()
    }

    pub(crate) fn gaps(&self, state: &TenantState) -> Vec<Gap> {
        if !state.can_register() {
            return vec![Gap::NoRegister];
        }

        let register = &state.register;
        let mut gaps = Vec::new();
        for key in register.keys() {
            if !self.key_ring().is_some_and(|ring| ring.holds(key)) {
                if self.lost_keys.contains(&key.id) {
                    gaps.push(Gap::LostKey(key.id.clone()));
                } else {
                    gaps.push(Gap::MissingKey(key.id.clone()));
                }
            }
        }

        if !state.has_always(Register::is_strict) {
            gaps.push(Gap::UnnamedKeys);
        }
        if register.ever_folded() && !state.has_always(Register::folds_case) {
            gaps.push(Gap::OtherCase);
        }
        gaps
    }

    fn keyed(&self, digest: TaggedDigest) -> TaggedDigest {
        let key = self.inner.tenant_key.as_ref();
        key.map_or(digest, |key| key.pseudonym("person", digest))
    }
}

/// Returns the persons in a record that is not concealed yet. A blank identifier names nobody.
pub(crate) fn stated_persons(fields: &Object) -> Vec<&str> {
    let persons = match fields.get("person") {
        Some(Value::Array(items)) => items.as_slice(),
        Some(person) => std::slice::from_ref(person),
        None => &[],
    };
    let persons = persons.iter().filter_map(Value::as_str);
    persons
        .filter(|person| !names::normalise(person).is_empty())
        .collect()
}

/// Returns the digest from which a writer computes a person's pseudonym.
pub(crate) fn person_digest(person: &str, folding: Folding) -> TaggedDigest {
    match DeferredPseudonym::parse(person) {
        Some(deferred) if folding == Folding::Everything => deferred.folded,
        Some(deferred) => deferred.exact,
        None => digest(&names::person(person, folding)),
    }
}

pub(crate) fn is_keyed(digest: TaggedDigest) -> bool {
    digest.algorithm == DigestAlgorithm::HmacSha3_256
}

/// Hashes a spelling, unless it is a tagged digest already.
pub(crate) fn digest(spelling: &str) -> TaggedDigest {
    TaggedDigest::parse_tagged(spelling)
        .unwrap_or_else(|| TaggedDigest::sha3(sha3_256(spelling.as_bytes())))
}
