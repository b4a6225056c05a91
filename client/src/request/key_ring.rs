//! Key rings: all keys that a tenant has had. `client/PRIVACY.md` specifies the format.

use std::sync::Arc;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::tenant::RegisteredKey;
use zeroize::Zeroizing;

use crate::request::privacy::{TenantKey, TenantKeyError};

/// The header, the tenant and the secret.
const KEY_FILE_LINES: usize = 3;

/// The keys of one tenant. The last one writes, and all of them read and search. An auditor's ring
/// computes the same pseudonyms, and can neither encrypt nor decrypt.
#[derive(Clone, Debug)]
pub struct KeyRing {
    /// Never empty.
    keys: Vec<Arc<TenantKey>>,
}

/// The reason why a client's keys do not fit its tenant's register.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The client has an auditor's ring.
    #[error("`tenant_key_file` holds an auditor's key, with which nothing can be written")]
    Auditor,
    /// The client lacks the registered keys with these ids.
    #[error(
        "the client lacks tenant key `{}`, so it cannot find what was recorded under it: set \
         `tenant_key_file` to the tenant's current key ring",
        .0.join("` and `")
    )]
    Missing(Vec<String>),
    /// The ledger's rules are too old for a register.
    #[error(
        "this ledger cannot register tenant keys: upgrade its nodes, and run `candor cluster upgrade`"
    )]
    NoRegister,
    /// The client has no key, and the tenant has registered the one with this id.
    #[error(
        "the tenant writes with tenant key `{0}`, and this client has none: set `tenant_key_file` \
         to the tenant's key ring"
    )]
    Required(String),
    /// The client's key, which has this id, is retired.
    #[error(
        "tenant key `{0}` is retired: set `tenant_key_file` to the tenant's current key ring, and \
         restart this program"
    )]
    Retired(String),
    /// The client's key, which has this id, is not registered.
    #[error(
        "tenant key `{0}` is not registered, so searches and erasures would miss what it writes: \
         set `tenant_key_file` to the tenant's key ring, or run `candor ops keys tenant register`"
    )]
    Unregistered(String),
    /// A waiting record's pseudonym was computed with the unregistered key that has this id.
    #[error(
        "the record's person is under tenant key `{0}`, which is not registered: run `candor ops keys \
         tenant register` with that key"
    )]
    UnregisteredPerson(String),
}

impl KeyRing {
    /// Parses a ring: key files of one tenant, one after another. A key file is a ring of one.
    ///
    /// # Errors
    /// [`TenantKeyError`] if the text is anything else.
    pub fn parse_secret_text(text: &str) -> Result<Self, TenantKeyError> {
        let lines: Vec<_> = text
            .split_inclusive('\n')
            .filter(|line| *line != "\n")
            .collect();
        let parse = |lines: &[&str]| {
            let text = Zeroizing::new(lines.concat());
            let key = TenantKey::parse_auditor_text(&text);
            key.or_else(|_| TenantKey::parse_secret_text(&text))
                .map(Arc::new)
        };

        let mut files = lines.chunks(KEY_FILE_LINES);
        let first = files.next().ok_or(TenantKeyError::Malformed)?;
        let mut ring = Self::from(parse(first)?);
        for file in files {
            ring = ring.with_last(parse(file)?)?;
        }
        Ok(ring)
    }

    /// Returns the text of the ring's file.
    pub fn to_secret_text(&self) -> Zeroizing<String> {
        let texts: Vec<_> = self.keys.iter().map(|key| key.to_secret_text()).collect();
        let texts: Vec<_> = texts.iter().map(|text| text.as_str()).collect();
        Zeroizing::new(texts.concat())
    }

    /// Returns the tenant that owns the keys.
    pub fn tenant(&self) -> &str {
        self.last().tenant()
    }

    /// Returns the ids of the keys, oldest first.
    pub fn ids(&self) -> Vec<String> {
        self.keys.iter().map(|key| key.id()).collect()
    }

    /// Returns the key that writes, which is the last. An auditor's ring has none.
    pub fn current(&self) -> Option<&Arc<TenantKey>> {
        let key = self.last();
        if key.is_for_auditor() {
            None
        } else {
            Some(key)
        }
    }

    /// Returns the key with this id, if it can decrypt.
    pub fn key(&self, id: &str) -> Option<&Arc<TenantKey>> {
        self.find(id).filter(|key| !key.is_for_auditor())
    }

    /// Computes [`TenantKey::pseudonym`] with the key that has this id.
    pub fn pseudonym(&self, id: &str, field: &str, digest: TaggedDigest) -> Option<TaggedDigest> {
        Some(self.find(id)?.pseudonym(field, digest))
    }

    /// Computes the value by which the tenant's register recognises the key that has this id.
    pub fn check(&self, id: &str) -> Option<TaggedDigest> {
        Some(self.find(id)?.check())
    }

    /// Returns whether the ring has this key, and not merely one with the same id.
    pub fn holds(&self, key: &RegisteredKey) -> bool {
        self.check(&key.id) == Some(key.check)
    }

    /// Returns the ring for an auditor.
    #[must_use]
    pub fn for_auditor(&self) -> Self {
        let keys = self
            .keys
            .iter()
            .map(|key| Arc::new(key.for_auditor()))
            .collect();
        Self { keys }
    }

    /// Returns the ring with `key` as its last key. A key that it has already only moves.
    ///
    /// # Errors
    /// [`TenantKeyError::Malformed`] if the key belongs to another tenant, if only one of key and
    /// ring is an auditor's, or if the ring has another key with the same id.
    pub fn with_last(mut self, key: Arc<TenantKey>) -> Result<Self, TenantKeyError> {
        let id = key.id();
        if key.tenant() != self.tenant()
            || key.is_for_auditor() != self.last().is_for_auditor()
            || self.check(&id).is_some_and(|check| check != key.check())
        {
            return Err(TenantKeyError::Malformed);
        }

        self.keys.retain(|other| other.id() != id);
        self.keys.push(key);
        Ok(self)
    }

    /// Returns the keys, oldest first.
    pub(crate) fn keys(&self) -> &[Arc<TenantKey>] {
        &self.keys
    }

    /// Returns the last key, which brings the others along. [`KeyRing::from`] reverses this.
    pub(crate) fn to_key(&self) -> TenantKey {
        let mut earlier = self.keys.clone();
        earlier.pop();
        self.last().with_earlier(earlier)
    }

    fn last(&self) -> &Arc<TenantKey> {
        self.keys.last().expect("invariant: a ring has a key")
    }

    fn find(&self, id: &str) -> Option<&Arc<TenantKey>> {
        self.keys.iter().find(|key| key.id() == id)
    }
}

impl From<Arc<TenantKey>> for KeyRing {
    fn from(key: Arc<TenantKey>) -> Self {
        let mut keys = key.earlier().to_vec();
        keys.push(key);
        Self { keys }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use candor_ledger::digest::sha3_256;

    use super::*;

    fn key(tenant: &str, seed: u8) -> TenantKey {
        TenantKey::generate(tenant, &mut |bytes| bytes.fill(seed)).unwrap()
    }

    fn ring(keys: &[&TenantKey]) -> Result<KeyRing, TenantKeyError> {
        let texts = keys.iter().map(|key| key.to_secret_text().to_string());
        KeyRing::parse_secret_text(&texts.collect::<String>())
    }

    #[test]
    fn the_last_key_of_a_ring_writes_and_all_of_them_read() {
        let old = key("acme", 1);
        let new = key("acme", 2);
        let last = Arc::new(ring(&[&new, &old, &new]).unwrap().to_key());
        assert_eq!(KeyRing::from(Arc::clone(&last)).ids(), [old.id(), new.id()]);
        assert_eq!(last.seal("a/b", b"x"), new.seal("a/b", b"x"));

        let (media_type, sealed) = old.seal("a/b", b"x").unwrap();
        assert_eq!(last.open(&media_type, &sealed).unwrap().1, "x");
        for wrong in [key("other", 2), new.for_auditor()] {
            assert!(ring(&[&old, &wrong]).is_err());
        }
        assert!(ring(&[]).is_err());
    }

    #[test]
    fn an_auditors_ring_computes_pseudonyms_and_has_no_secret_that_decrypts() {
        let key = key("acme", 1);
        let text = ring(&[&key]).unwrap().for_auditor().to_secret_text();
        let auditor = KeyRing::parse_secret_text(&text).unwrap();
        let ann = TaggedDigest::sha3(sha3_256(b"ann"));
        let pseudonym = auditor.pseudonym(&key.id(), "person", ann);
        assert_eq!(pseudonym, Some(key.pseudonym("person", ann)));
        assert!(auditor.current().is_none() && auditor.key(&key.id()).is_none());

        let (media_type, sealed) = key.seal("a/b", b"x").unwrap();
        assert!(auditor.to_key().open(&media_type, &sealed).is_err());
        assert!(auditor.to_key().seal("a/b", b"x").is_err());

        // Nor is any part of the file the tenant's secret.
        let secret = text.trim_end().rsplit(' ').next().unwrap();
        for part in BASE64_STANDARD.decode(secret).unwrap().windows(32) {
            let guess = TenantKey::generate("acme", &mut |bytes| bytes.copy_from_slice(part));
            assert_ne!(guess.unwrap().id(), key.id());
        }
    }
}
