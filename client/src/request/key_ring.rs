//! Key rings: all keys that a tenant has had. `client/PRIVACY.md` specifies the format.

use std::sync::Arc;

use candor_ledger::digest::TaggedDigest;
use zeroize::Zeroizing;

use crate::request::privacy::{AuditorKey, TenantKey, TenantKeyError};

/// The keys of one tenant, oldest first. An auditor's ring computes the same pseudonyms, and can
/// neither encrypt nor decrypt.
#[derive(Clone, Debug)]
pub struct KeyRing {
    keys: Vec<RingKey>,
}

#[derive(Clone, Debug)]
enum RingKey {
    Full(Arc<TenantKey>),
    Auditor(AuditorKey),
}

impl RingKey {
    fn parse(text: &str) -> Result<Self, TenantKeyError> {
        match AuditorKey::parse_secret_text(text) {
            Some(key) => Ok(Self::Auditor(key)),
            None => TenantKey::parse_secret_text(text).map(|key| Self::Full(Arc::new(key))),
        }
    }

    fn to_secret_text(&self) -> Zeroizing<String> {
        match self {
            Self::Full(key) => key.to_secret_text(),
            Self::Auditor(key) => key.to_secret_text(),
        }
    }

    fn pseudonyms(&self) -> &AuditorKey {
        match self {
            Self::Full(key) => key.for_auditor(),
            Self::Auditor(key) => key,
        }
    }

    fn full(&self) -> Option<&Arc<TenantKey>> {
        match self {
            Self::Full(key) => Some(key),
            Self::Auditor(_) => None,
        }
    }
}

impl KeyRing {
    /// Parses a ring: key files of one tenant, one after another. A key file is a ring of one.
    ///
    /// # Errors
    /// [`TenantKeyError`] if the text is anything else.
    pub fn parse_secret_text(text: &str) -> Result<Self, TenantKeyError> {
        let lines: Vec<_> = text.split_inclusive('\n').collect();
        let parse = |lines: &[&str]| RingKey::parse(&Zeroizing::new(lines.concat()));
        let keys = lines.chunks(3).map(parse).collect::<Result<_, _>>()?;
        let ring = Self { keys };
        let is_own = |key: &RingKey| key.pseudonyms().tenant() == ring.tenant();
        if ring.keys.is_empty() || !ring.keys.iter().all(is_own) {
            return Err(TenantKeyError::Malformed);
        }
        Ok(ring)
    }

    /// Returns the text of the ring's file.
    pub fn to_secret_text(&self) -> Zeroizing<String> {
        let texts: Vec<_> = self.keys.iter().map(RingKey::to_secret_text).collect();
        let texts: Vec<_> = texts.iter().map(|text| text.as_str()).collect();
        Zeroizing::new(texts.concat())
    }

    /// Returns the tenant that owns the keys.
    pub fn tenant(&self) -> &str {
        self.keys.first().map_or("", |it| it.pseudonyms().tenant())
    }

    /// Returns the ids of the keys, oldest first.
    pub fn ids(&self) -> Vec<String> {
        self.keys.iter().map(|key| key.pseudonyms().id()).collect()
    }

    /// Returns the key that writes, which is the last. An auditor's ring has none.
    pub fn current(&self) -> Option<&Arc<TenantKey>> {
        self.keys.last()?.full()
    }

    /// Returns the key with this id, if it can decrypt.
    pub fn key(&self, id: &str) -> Option<&Arc<TenantKey>> {
        let mut full = self.keys.iter().filter_map(RingKey::full);
        full.find(|key| key.id() == id)
    }

    /// Computes [`TenantKey::pseudonym`] with the key that has this id.
    pub fn pseudonym(&self, id: &str, field: &str, digest: TaggedDigest) -> Option<TaggedDigest> {
        Some(self.pseudonyms(id)?.pseudonym(field, digest))
    }

    /// Computes the value by which the tenant's register recognises the key that has this id.
    pub fn check(&self, id: &str) -> Option<TaggedDigest> {
        Some(self.pseudonyms(id)?.check())
    }

    /// Returns the ring for an auditor.
    #[must_use]
    pub fn for_auditor(&self) -> Self {
        let for_auditor = |key: &RingKey| RingKey::Auditor(key.pseudonyms().clone());
        let keys = self.keys.iter().map(for_auditor).collect();
        Self { keys }
    }

    fn pseudonyms(&self, id: &str) -> Option<&AuditorKey> {
        let mut all = self.keys.iter().map(RingKey::pseudonyms);
        all.find(|key| key.id() == id)
    }
}

impl From<Arc<TenantKey>> for KeyRing {
    fn from(key: Arc<TenantKey>) -> Self {
        let keys = vec![RingKey::Full(key)];
        Self { keys }
    }
}
