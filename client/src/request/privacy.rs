//! Tenant keys: data that leaves this process can be neither read nor guessed without the key.
//! `client/PRIVACY.md` specifies the format.
//!
//! A plain digest of a prompt hides nothing from someone who can guess the prompt. With a
//! [`TenantKey`], every input digest becomes an `hmac-sha3-256:` pseudonym and every value becomes
//! AES-SIV ciphertext before the request is built. Both are deterministic, so equal inputs still
//! have the same fingerprint and equal outputs still compare equal. Conflicts, renewals and
//! comparisons work as they do without a key, both for key holders and for those who see only the
//! ledger.

use std::sync::{Arc, OnceLock};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use candor_ledger::digest::{DigestAlgorithm, TaggedDigest, sha3_256};
use candor_ledger::entry::SemanticMatch;
use candor_ledger::entry::tenant::{self, ENCRYPTED_MEDIA_TYPE as MEDIA_TYPE};
use candor_ledger::fingerprint::{ExactFields, FieldError, FingerprintFields, ResultOnlyFields};
use candor_ledger::internal::FieldErrorExt as _;
use candor_ledger::internal::cipher::{self, ValueKey};
use candor_ledger::internal::output;
use hmac::{KeyInit as _, Mac as _, SimpleHmac};
use sha3::Sha3_256;
use zeroize::Zeroizing;

use crate::request::options::Metadata;
use crate::request::parameters::Parameters;

mod output_key;

/// First line of a key file.
const HEADER: &str = "candor-tenant-key v1";

/// First line of an auditor's key file.
const AUDITOR_HEADER: &str = "candor-auditor-key v1";

/// More than a key file needs beside its header and the tenant's name: two labels and the secret.
const FILE_OVERHEAD_BYTES: usize = 72;

/// A tenant's secret, from which its pseudonyms and ciphertexts are derived.
///
/// If the key is lost, no value can be read again. If it changes, every fingerprint changes and the
/// cache starts cold. Anyone who has it can test guesses about prompts, so give it only to the
/// programs that call models, never to the nodes.
///
/// The key in a [`Config`](crate::Config) is the last of its [`KeyRing`](crate::KeyRing), and also
/// decrypts with the earlier ones.
pub struct TenantKey {
    tenant: String,
    /// Derived on first use, because the key of one record or output never needs it.
    digest: OnceLock<Zeroizing<[u8; 32]>>,
    id: [u8; 4],
    /// The result of [`Self::check`], which every record needs.
    check: OnceLock<TaggedDigest>,
    /// `None` in an auditor's key.
    secrets: Option<Secrets>,
    /// The other keys of this key's ring, oldest first.
    earlier: Vec<Arc<TenantKey>>,
}

/// The parts of a key that cannot be derived from an auditor's key.
#[derive(Clone)]
struct Secrets {
    root: Zeroizing<[u8; 32]>,
    value: ValueKey,
}

/// An invalid tenant key file. The message never includes the secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TenantKeyError {
    /// The file does not have the format of a key file.
    #[error(
        "not a tenant key: expected the lines `{HEADER}`, `tenant <name>` and `secret \
             <base64 of 32 bytes>`"
    )]
    Malformed,
    /// The tenant name is invalid.
    #[error("invalid tenant name `{0}`: expected printable ASCII without spaces")]
    Tenant(String),
}

/// The reason why a value could not be decrypted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The value is encrypted with another key.
    #[error("it is encrypted with key `{found}`, but this client has key `{held}`")]
    OtherKey {
        /// Id of the key that the value names.
        found: String,
        /// Id of this key.
        held: String,
    },
    /// The value is not encrypted: it was written without the key.
    #[error("it is not encrypted: its media type is `{0}`")]
    NotSealed(String),
    /// The ciphertext failed authentication, or its plaintext is malformed.
    #[error("its ciphertext was not created with this key, or is malformed")]
    Forged,
}

impl TenantKey {
    /// Generates a key for a tenant. `fill` supplies random bytes.
    ///
    /// # Errors
    /// [`TenantKeyError::Tenant`].
    pub fn generate(tenant: &str, fill: &mut dyn FnMut(&mut [u8])) -> Result<Self, TenantKeyError> {
        let mut secret = Zeroizing::new([0; 32]);
        fill(secret.as_mut_slice());
        Self::from_root(tenant, secret)
    }

    /// Parses a key file.
    ///
    /// # Errors
    /// [`TenantKeyError`] unless the text is exactly what [`Self::to_secret_text`] writes.
    pub fn parse_secret_text(text: &str) -> Result<Self, TenantKeyError> {
        let (tenant, secret) = read_file(text, HEADER).ok_or(TenantKeyError::Malformed)?;
        let secret = <[u8; 32]>::try_from(secret.as_slice());
        let secret = Zeroizing::new(secret.map_err(|_| TenantKeyError::Malformed)?);
        Self::from_root(tenant, secret)?.require_canonical(text)
    }

    /// Parses an auditor's key file.
    pub(super) fn parse_auditor_text(text: &str) -> Result<Self, TenantKeyError> {
        let read = || {
            let (tenant, secret) = read_file(text, AUDITOR_HEADER)?;
            let (id, digest) = secret.split_first_chunk()?;
            Some(Self {
                tenant: tenant.to_owned(),
                digest: OnceLock::from(Zeroizing::new(<[u8; 32]>::try_from(digest).ok()?)),
                id: *id,
                check: OnceLock::new(),
                secrets: None,
                earlier: Vec::new(),
            })
        };
        read()
            .ok_or(TenantKeyError::Malformed)?
            .require_canonical(text)
    }

    fn require_canonical(self, text: &str) -> Result<Self, TenantKeyError> {
        if *self.to_secret_text() != *text {
            return Err(TenantKeyError::Malformed);
        }
        Ok(self)
    }

    /// Returns the three lines of the key file.
    pub fn to_secret_text(&self) -> Zeroizing<String> {
        let (header, secret) = match &self.secrets {
            Some(secrets) => (HEADER, secrets.root.to_vec()),
            None => (
                AUDITOR_HEADER,
                [&self.id, self.digest_key().as_slice()].concat(),
            ),
        };

        // Allocate once: growing the string would leave copies of the secret in memory.
        let capacity = header.len() + self.tenant.len() + FILE_OVERHEAD_BYTES;
        let mut text = Zeroizing::new(String::with_capacity(capacity));
        for part in [header, "\ntenant ", &self.tenant, "\nsecret "] {
            text.push_str(part);
        }

        BASE64_STANDARD.encode_string(Zeroizing::new(secret).as_slice(), &mut text);
        text.push('\n');
        text
    }

    /// The tenant that owns this key. A client of another tenant rejects it.
    pub fn tenant(&self) -> &str {
        &self.tenant
    }

    /// The key id used in media types: 8 hex digits that reveal nothing about the key.
    pub fn id(&self) -> String {
        hex::encode(self.id)
    }

    /// Computes the pseudonym of a digest in the given field. An existing pseudonym is returned
    /// unchanged.
    pub fn pseudonym(&self, field: &str, digest: TaggedDigest) -> TaggedDigest {
        if digest.algorithm == DigestAlgorithm::HmacSha3_256 {
            return digest;
        }

        TaggedDigest {
            algorithm: DigestAlgorithm::HmacSha3_256,
            bytes: mac(self.digest_key(), &[field, "\n", &digest.to_string()]),
        }
    }

    /// Replaces each digest in the fields with a pseudonym: the prompt, the system prompt, and
    /// parameters that are bare or tagged digests. Other parameters are unchanged.
    ///
    /// # Errors
    /// [`FieldError`] if the fields cannot be normalized.
    pub fn conceal(&self, fields: FingerprintFields) -> Result<FingerprintFields, FieldError> {
        Ok(match fields.normalise()? {
            FingerprintFields::Exact(fields) => {
                FingerprintFields::Exact(self.conceal_exact(fields)?)
            }
            FingerprintFields::Semantic(fields) => {
                FingerprintFields::Semantic(self.conceal_exact(fields)?)
            }
            FingerprintFields::ResultOnly(fields) => {
                FingerprintFields::ResultOnly(ResultOnlyFields {
                    parameters: self.conceal_parameters(&fields.parameters)?,
                    ..fields
                })
            }
        })
    }

    /// Encrypts an output together with its media type. Returns the media type to record and the
    /// ciphertext. Anyone with the key can use this to check whether a recorded `output_hash`
    /// belongs to a given output, unless that has a key of its own, as all have from version 6 of
    /// the rules on.
    ///
    /// The ciphertext is longer than the output by 17 bytes plus the length of the media type.
    ///
    /// # Errors
    /// [`FieldError`] for a media type of more than 200 bytes, and for an auditor's key.
    pub fn seal(&self, media_type: &str, output: &[u8]) -> Result<(String, Bytes), FieldError> {
        let sealed = self.writing_secrets()?.value.encrypt(media_type, output);
        let sealed = sealed.ok_or_else(|| too_long(media_type))?;
        Ok((format!("{MEDIA_TYPE}{}", self.id()), sealed.into()))
    }

    /// Decrypts a stored output of either form, and returns its media type and its bytes.
    ///
    /// # Errors
    /// [`OpenError`] distinguishes another key, a forgery and an unencrypted value.
    pub fn open(&self, media_type: &str, value: &[u8]) -> Result<(String, Bytes), OpenError> {
        let opened = if tenant::has_own_key(media_type) {
            let secret = self.output_secret(media_type, value)?;
            output::decrypt(&secret, &self.tenant, value)
        } else {
            self.reading_secrets(media_type)?.value.decrypt(value)
        };
        opened.ok_or(OpenError::Forged)
    }

    /// Returns the secret of a record's key, unless its writer has used a key of the tenant's ring
    /// for that, which must never leave.
    pub(crate) fn disclosable_secret(&self, ring: Option<&Self>) -> Option<[u8; 32]> {
        let mut tenant_keys = ring
            .into_iter()
            .flat_map(|last| last.earlier.iter().map(Arc::as_ref).chain([last]));
        if tenant_keys.any(|key| key.check() == self.check()) {
            return None;
        }
        Some(*self.secrets.as_ref()?.root)
    }

    pub(crate) fn is_for_auditor(&self) -> bool {
        self.secrets.is_none()
    }

    /// Computes the value by which the tenant's register recognises this key.
    pub(crate) fn check(&self) -> TaggedDigest {
        *self.check.get_or_init(|| {
            let id = TaggedDigest::sha3(sha3_256(self.id().as_bytes()));
            self.pseudonym("key-check", id)
        })
    }

    pub(crate) fn earlier(&self) -> &[Arc<Self>] {
        &self.earlier
    }

    /// Returns this key as the last of a ring.
    pub(super) fn with_earlier(&self, earlier: Vec<Arc<Self>>) -> Self {
        Self {
            secrets: self.secrets.clone(),
            earlier,
            ..self.for_auditor()
        }
    }

    /// Returns the part of this key that computes pseudonyms.
    pub(super) fn for_auditor(&self) -> Self {
        Self {
            tenant: self.tenant.clone(),
            digest: OnceLock::from(self.digest_key().clone()),
            id: self.id,
            check: self.check.clone(),
            secrets: None,
            earlier: Vec::new(),
        }
    }

    pub(crate) fn conceal_match(&self, semantic: SemanticMatch) -> SemanticMatch {
        SemanticMatch {
            // Use the canonical prompt's field name, so that identical prompts get identical
            // pseudonyms.
            original_prompt_hash: self.pseudonym("prompt_hash", semantic.original_prompt_hash),
            ..semantic
        }
    }

    pub(crate) fn conceal_metadata(&self, metadata: Metadata) -> Metadata {
        Metadata {
            person: metadata
                .person
                .map(|person| self.pseudonym("person", person)),
            ..metadata
        }
    }

    fn from_root(tenant: &str, root: Zeroizing<[u8; 32]>) -> Result<Self, TenantKeyError> {
        if tenant.is_empty() || !tenant.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(TenantKeyError::Tenant(tenant.to_owned()));
        }

        let value = ValueKey::new(&root, tenant);
        Ok(Self {
            tenant: tenant.to_owned(),
            digest: OnceLock::new(),
            id: cipher::key_id(&root, tenant),
            check: OnceLock::new(),
            secrets: Some(Secrets { root, value }),
            earlier: Vec::new(),
        })
    }

    fn digest_key(&self) -> &Zeroizing<[u8; 32]> {
        self.digest.get_or_init(|| {
            let secrets = self.secrets.as_ref();
            let secrets = secrets.expect("invariant: an auditor's key starts with its digest key");
            cipher::digest_key(&secrets.root, &self.tenant)
        })
    }

    /// Returns the secrets with which this key writes.
    fn writing_secrets(&self) -> Result<&Secrets, FieldError> {
        let problem = "is an auditor's key, which cannot encrypt";
        let secrets = self.secrets.as_ref();
        secrets.ok_or_else(|| FieldError::new("tenant_key_file", problem))
    }

    /// Returns the secrets of the key in the ring that a value's media type names.
    fn reading_secrets(&self, media_type: &str) -> Result<&Secrets, OpenError> {
        let Some(found) = tenant::output_key_id(media_type) else {
            return Err(OpenError::NotSealed(media_type.to_owned()));
        };

        let mut keys = self.earlier.iter().map(Arc::as_ref).chain([self]);
        if let Some(key) = keys.find(|key| key.id() == found)
            && let Some(secrets) = &key.secrets
        {
            return Ok(secrets);
        }

        let found = found.to_owned();
        let mut held = self.id();
        if self.is_for_auditor() {
            held.push_str(" (an auditor's key, which cannot decrypt)");
        }
        Err(OpenError::OtherKey { found, held })
    }

    fn conceal_exact(&self, fields: ExactFields) -> Result<ExactFields, FieldError> {
        Ok(ExactFields {
            prompt_hash: self.conceal_field("prompt_hash", &fields.prompt_hash),
            system_prompt_hash: self
                .conceal_field("system_prompt_hash", &fields.system_prompt_hash),
            parameters: self.conceal_parameters(&fields.parameters)?,
            ..fields
        })
    }

    /// Pseudonymizes a digest field. An empty string means no digest and is unchanged.
    fn conceal_field(&self, field: &str, text: &str) -> String {
        match TaggedDigest::parse(text) {
            Ok(digest) => self.pseudonym(field, digest).to_string(),
            Err(_) => text.to_owned(),
        }
    }

    fn conceal_parameters(&self, text: &str) -> Result<String, FieldError> {
        let parameters = Parameters::parse(text)?;
        let concealed = parameters.map_strings(|name, text| {
            // 64 bare hex digits may not be a digest, but a pseudonym identifies them just as well.
            let digest = TaggedDigest::parse(text).ok()?;
            let pseudonym = self.pseudonym(&format!("parameters.{name}"), digest);
            Some(pseudonym.to_string())
        });
        Ok(concealed.to_text())
    }
}

fn too_long(media_type: &str) -> FieldError {
    let problem = format!("is too long: `{}` bytes", media_type.len());
    FieldError::new("media_type", problem)
}

fn mac(key: &[u8; 32], parts: &[&str]) -> [u8; 32] {
    let mut mac = SimpleHmac::<Sha3_256>::new_from_slice(key)
        .expect("invariant: HMAC takes keys of any length");
    for part in parts {
        mac.update(part.as_bytes());
    }
    mac.finalize().into_bytes().into()
}

impl std::fmt::Debug for TenantKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let id = self.id();
        f.debug_struct("TenantKey")
            .field("tenant", &self.tenant)
            .field("id", &id)
            .finish_non_exhaustive()
    }
}

/// Returns the tenant and the secret of a key file with this first line.
fn read_file<'t>(text: &'t str, header: &str) -> Option<(&'t str, Zeroizing<Vec<u8>>)> {
    let rest = text.strip_prefix(header)?.strip_prefix("\ntenant ")?;
    let (tenant, rest) = rest.split_once("\nsecret ")?;
    let secret = BASE64_STANDARD.decode(rest.strip_suffix('\n')?).ok()?;
    Some((tenant, Zeroizing::new(secret)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use serde_json::Value;

    use super::*;

    fn vectors() -> Vec<Value> {
        let vectors: Value =
            serde_json::from_str(include_str!("../../tests/vectors/privacy.json")).unwrap();
        vectors["cases"].as_array().unwrap().clone()
    }

    fn exact(fields: &Value) -> FingerprintFields {
        let text = |name: &str| fields[name].as_str().unwrap().to_owned();
        FingerprintFields::Exact(ExactFields {
            model_name: text("model_name"),
            model_version: text("model_version"),
            prompt_hash: text("prompt_hash"),
            temperature: text("temperature"),
            top_p: text("top_p"),
            system_prompt_hash: text("system_prompt_hash"),
            hardware_class: text("hardware_class"),
            parameters: text("parameters"),
        })
    }

    #[test]
    fn keys_pseudonyms_and_ciphertexts_are_those_of_the_python_implementation() {
        let vectors = vectors();
        assert_eq!(vectors.len(), 4);
        for case in vectors {
            let file = case["file"].as_str().unwrap();
            let key = TenantKey::parse_secret_text(file).unwrap();
            assert_eq!(key.tenant(), case["tenant"]);
            assert_eq!(key.id(), case["id"]);
            assert_eq!(key.check().to_string(), case["check"]);
            assert_eq!(*key.for_auditor().to_secret_text(), case["auditor_file"]);

            let concealed = key.conceal(exact(&case["fields"])).unwrap();
            assert_eq!(concealed, exact(&case["concealed"]));
            assert_eq!(concealed.fingerprint().to_string(), case["fingerprint"]);
            let person = TaggedDigest::parse(case["person"][0].as_str().unwrap()).unwrap();
            let pseudonym = key.pseudonym("person", person).to_string();
            assert_eq!(pseudonym, case["person"][1]);
            for value in case["values"].as_array().unwrap() {
                let output = hex::decode(value["output"].as_str().unwrap()).unwrap();
                let media_type = value["media_type"].as_str().unwrap();
                let (recorded, sealed) = key.seal(media_type, &output).unwrap();
                assert_eq!(hex::encode(&sealed), value["sealed"]);
                let opened = key.open(&recorded, &sealed).unwrap();
                assert_eq!(opened, (media_type.to_owned(), output.clone().into()));

                let digest = sha3_256(&output);
                let salt = key.output_salt(concealed.fingerprint(), digest, media_type, 0);
                let own = key.seal_with_own_key(&salt.unwrap(), media_type, &output);
                let (recorded, stored) = own.unwrap();
                assert_eq!(hex::encode(&stored), value["own_key"]["stored"]);
                let secret = key.output_secret(&recorded, &stored).unwrap();
                assert_eq!(hex::encode(*secret), value["own_key"]["secret"]);
                assert_eq!(key.open(&recorded, &stored).unwrap(), opened);
            }
        }
    }

    #[test]
    fn a_value_decrypts_only_with_its_own_key_and_if_unmodified() {
        let vectors = vectors();
        let parse_key = |index: usize| {
            TenantKey::parse_secret_text(vectors[index]["file"].as_str().unwrap()).unwrap()
        };

        // The first and the last are two keys of one tenant.
        let key = parse_key(0);
        let other = parse_key(3);
        let (media_type, sealed) = key.seal("text/plain", b"Paris").unwrap();
        assert!(matches!(
            other.open(&media_type, &sealed),
            Err(OpenError::OtherKey { .. })
        ));

        let renamed = format!("{MEDIA_TYPE}{}", other.id());
        assert_eq!(other.open(&renamed, &sealed), Err(OpenError::Forged));
        assert!(matches!(
            key.open("text/plain", b"Paris"),
            Err(OpenError::NotSealed(_))
        ));
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(key.open(&media_type, &flipped), Err(OpenError::Forged));
        }

        for len in 0..sealed.len() {
            let cut = &sealed[..len];
            assert_eq!(key.open(&media_type, cut), Err(OpenError::Forged));
        }
        assert!(key.seal(&"x".repeat(201), b"").is_err());
    }

    #[test]
    fn key_files_are_parsed_strictly_and_messages_never_include_the_secret() {
        let key = TenantKey::generate("acme", &mut |bytes| bytes.fill(7)).unwrap();
        let text = key.to_secret_text();
        let again = TenantKey::parse_secret_text(&text).unwrap();
        assert_eq!((again.id(), again.tenant()), (key.id(), "acme"));
        let secret = text.lines().nth(2).unwrap().split_once(' ').unwrap().1;
        assert!(!format!("{key:?}").contains(secret));
        for other in [
            text.trim_end().to_owned(),
            text.replace('\n', "\r\n"),
            format!("{}x\n", *text),
            text.replace("v1", "v2"),
            text.replace(secret, &secret[4..]),
            text.replace("acme", ""),
            text.replace("acme", "a b"),
        ] {
            let error = TenantKey::parse_secret_text(&other).unwrap_err();
            assert!(!error.to_string().contains(secret), "{other}");
        }
    }
}
