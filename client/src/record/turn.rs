//! The keys by which a gateway links the turns of a conversation.

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_records::record::names;
use candor_records::record::schema::field;
use candor_records::record::turn::{KEY_DIGITS, KEY_PREFIX};
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use sha3::Sha3_256;

use candor_records::record::names::Folding;

use super::person::person_digest;
use crate::client::Client;
use crate::request::key_ring::KeyRing;
use crate::request::privacy::TenantKey;

/// The secret behind a client's links: a tenant key or, if there is none, its token.
#[derive(Clone, Copy)]
pub struct LinkSecret<'c> {
    client: &'c Client,
    key: Option<&'c TenantKey>,
}

impl LinkSecret<'_> {
    /// Returns a digest in hex against which nobody can test a guess.
    pub fn digest(self, parts: &[&[u8]]) -> String {
        let digests: Vec<_> = parts.iter().flat_map(|part| sha3_256(part)).collect();
        if let Some(key) = self.key {
            let digest = TaggedDigest::sha3(sha3_256(&digests));
            return hex::encode(key.pseudonym(field::CANDOR_TURN.name(), digest).bytes);
        }

        let token = self.client.inner.endpoints.token();
        let token = token.as_ref().map_or(&[][..], |token| token.as_bytes());
        let mac = SimpleHmac::<Sha3_256>::new_from_slice(token)
            .expect("invariant: HMAC takes keys of any length");
        hex::encode(mac.chain_update(digests).finalize().into_bytes())
    }

    /// Returns [`Self::digest`] in the form of a `call_id`.
    pub fn key(self, parts: &[&[u8]]) -> String {
        format!("{KEY_PREFIX}{:.KEY_DIGITS$}", self.digest(parts))
    }

    /// Returns the `call_id` of the proxied calls that were sent with this session ID.
    pub fn session_key(self, session: &str) -> String {
        self.key(&[b"session", session.trim().as_bytes()])
    }

    /// See [`Client::deferred_pseudonym`].
    pub fn deferred_pseudonym(self, person: &str) -> String {
        let keyed = |fold_case| {
            let digest = person_digest(person, Folding::of(fold_case));
            self.key
                .map_or(digest, |key| key.pseudonym("person", digest))
        };
        let id = self.key.map(TenantKey::id).unwrap_or_default();
        format!(
            "{}{id},{},{}",
            super::person::DEFERRED,
            keyed(false),
            keyed(true)
        )
    }
}

impl Client {
    /// Returns the secret under which this client links.
    pub(crate) fn link_secret(&self) -> LinkSecret<'_> {
        LinkSecret {
            client: self,
            key: self.inner.tenant_key.as_deref(),
        }
    }

    /// Returns those of the ring's earlier keys, newest first.
    pub(crate) fn earlier_link_secrets(&self) -> impl Iterator<Item = LinkSecret<'_>> {
        let keys = self.key_ring().map(KeyRing::keys).unwrap_or_default();
        keys.iter().rev().skip(1).map(|key| LinkSecret {
            client: self,
            key: Some(key),
        })
    }

    /// See [`LinkSecret::digest`].
    pub(crate) fn link_digest(&self, parts: &[&[u8]]) -> String {
        self.link_secret().digest(parts)
    }

    /// See [`LinkSecret::key`].
    pub(crate) fn link_key(&self, parts: &[&[u8]]) -> String {
        self.link_secret().key(parts)
    }

    /// Whether the ledger is known to be too old for a record with several persons.
    pub(crate) fn is_limited_to_one_person(&self) -> bool {
        let state = self.inner.register.fetched();
        state.is_some_and(|state| !state.can_register())
    }

    /// See [`LinkSecret::session_key`].
    pub(crate) fn session_key(&self, session: &str) -> String {
        self.link_secret().session_key(session)
    }

    /// Returns the values of `candor_typed_id` for an ID, the one to write first. Without a tenant key
    /// it is a plain digest, because a token would tell no other client.
    pub(crate) fn typed_id_keys(&self, id: &str) -> Vec<String> {
        let id = names::normalise(id);
        if self.key_ring().is_some() {
            return self.session_keys(&id);
        }
        let digest = hex::encode(sha3_256(id.as_bytes()));
        vec![format!("{KEY_PREFIX}{digest:.KEY_DIGITS$}")]
    }

    /// Returns a session's key under each key of the ring, newest first.
    pub(crate) fn session_keys(&self, session: &str) -> Vec<String> {
        let secrets = std::iter::once(self.link_secret()).chain(self.earlier_link_secrets());
        secrets.map(|secret| secret.session_key(session)).collect()
    }
}
