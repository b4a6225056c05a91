//! The keys by which a gateway links the turns of a conversation.

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_records::schema::field;
use candor_records::turn::{KEY_DIGITS, KEY_PREFIX};
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use sha3::Sha3_256;

use crate::client::Client;

impl Client {
    /// Returns a digest in hex against which nobody can test a guess. Its key is the tenant key or,
    /// if there is none, the client's token.
    #[doc(hidden)]
    pub fn link_digest(&self, parts: &[&[u8]]) -> String {
        let digests: Vec<_> = parts.iter().flat_map(|part| sha3_256(part)).collect();
        if let Some(key) = &self.inner.tenant_key {
            let digest = TaggedDigest::sha3(sha3_256(&digests));
            return hex::encode(key.pseudonym(field::CANDOR_TURN.name(), digest).bytes);
        }

        let token = self.inner.endpoints.token();
        let token = token.as_ref().map_or(&[][..], |token| token.as_bytes());
        let mac = SimpleHmac::<Sha3_256>::new_from_slice(token)
            .expect("invariant: HMAC takes keys of any length");
        hex::encode(mac.chain_update(digests).finalize().into_bytes())
    }

    /// Returns [`Client::link_digest`] in the form of a `call_id`.
    #[doc(hidden)]
    pub fn link_key(&self, parts: &[&[u8]]) -> String {
        format!("{KEY_PREFIX}{:.KEY_DIGITS$}", self.link_digest(parts))
    }

    /// Whether the ledger is known to be too old for a record with several persons.
    #[doc(hidden)]
    pub fn is_limited_to_one_person(&self) -> bool {
        let state = self.inner.register.fetched();
        state.is_some_and(|state| !state.can_register())
    }

    /// Returns the `call_id` of the proxied calls that were sent with this session ID.
    #[doc(hidden)]
    pub fn session_key(&self, session: &str) -> String {
        self.link_key(&[b"session", session.trim().as_bytes()])
    }
}
