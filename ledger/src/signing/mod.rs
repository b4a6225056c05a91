//! Secret keys: the log's three keys and its head key, the cosigning keys of nodes and witnesses,
//! and an auditor's attestation key.
//!
//! No type here implements `Debug`, `Display` or `Clone`, every secret is wiped on drop, and no
//! error quotes a key file. Each key signs only one kind of statement: signatures have no context
//! string, so nothing else provides domain separation.
//!
//! Randomness comes from the caller: `fill` must fill its whole argument with fresh bytes from a
//! cryptographic generator. The order and number of its calls are part of each function's
//! documentation, so that a simulation can replay them.

use candor_verify::checkpoint::{Checkpoint, CheckpointError, CosignerPublic, parse_cosigner_name};
use candor_verify::entry::ATTEST_CONTEXT;
use candor_verify::ids::NodeId;
use candor_verify::internal::{check_origin, cosigned_message};
use candor_verify::note::{NoteSignature, VerifierKey};
use candor_verify::signature::{Algorithm, KeyError, KeySet, KeySetError, PublicKey, SUITE_1};

mod ed25519;
mod file;
mod ml_dsa;
mod slh_dsa;
mod witness_keys;

pub use file::KeyFileError;
use file::{SecretFile, render};
pub use witness_keys::{HeadKey, WitnessKey};
use zeroize::Zeroizing;

/// An error from signing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// The algorithm reached its retry limit. Signing again with fresh randomness will succeed.
    #[error("`{0}` signing reached its retry limit: try again")]
    Exhausted(Algorithm),
    /// The new signature does not verify, which indicates faulty hardware or corrupted memory. It
    /// is withheld because it might leak the key.
    #[error("a new `{0}` signature failed verification: this machine may have a hardware fault")]
    Faulty(Algorithm),
    /// The text is not a checkpoint.
    #[error("a log key signs only checkpoints: {0}")]
    NotACheckpoint(#[from] CheckpointError),
    /// The text is not an attestation statement.
    #[error("an attestation key signs only statements that start with `{ATTEST_CONTEXT}`")]
    NotAnAttestation,
    /// A checkpoint of another log, or of another key set of this log.
    #[error("the checkpoint belongs to `{origin}` with key set `{keyset}`, not to this key")]
    NotOurs {
        /// The checkpoint's origin.
        origin: String,
        /// The checkpoint's key set id, in hex.
        keyset: String,
    },
}

/// The log's three secret keys.
pub struct SigningKeys {
    key_set: KeySet,
    secrets: [Box<dyn Signer>; 3],
}

impl SigningKeys {
    /// Generates three independent keys, taking 32 bytes from `fill` for Ed25519, 32 for ML-DSA-65
    /// and 48 for SLH-DSA-SHA2-128f, in this order.
    ///
    /// # Errors
    /// [`KeySetError::Origin`].
    pub fn generate(origin: &str, fill: &mut dyn FnMut(&mut [u8])) -> Result<Self, KeySetError> {
        check_origin(origin)?;

        let unusable = |algorithm| KeyError::Unusable { algorithm };
        let [first, second, third] = Algorithm::SUITE_1;
        let secrets = [
            ed25519::from_seed(&random_seed::<{ ed25519::SEED_LEN }>(fill)[..])
                .ok_or(unusable(first))?,
            ml_dsa::from_seed(&random_seed::<{ ml_dsa::SEED_LEN }>(fill)[..])
                .ok_or(unusable(second))?,
            slh_dsa::from_seed(&random_seed::<{ slh_dsa::SEED_LEN }>(fill)[..])
                .ok_or(unusable(third))?,
        ];
        Self::new(origin, secrets)
    }

    /// Reads a key file.
    ///
    /// ```text
    /// candor-log-keys v1
    /// origin <origin>
    /// suite 1
    /// secret ed25519 <base64 of the 32-byte seed>
    /// secret ml-dsa-65 <base64 of the 32-byte seed>
    /// secret slh-dsa-sha2-128f <base64 of the 64-byte private key>
    /// ```
    ///
    /// # Errors
    /// [`KeyFileError`] names the line and never its content.
    pub fn parse_secret_text(text: &str) -> Result<Self, KeyFileError> {
        let mut file = SecretFile::open(text, LOG_KEYS)?;
        let origin = file.field("origin")?;
        let suite = file.field("suite")?;
        if suite != SUITE_1.to_string() {
            return Err(file.line_error("`suite 1`"));
        }

        let secrets = [
            file.secret(Algorithm::Ed25519, ed25519::from_seed)?,
            file.secret(Algorithm::MlDsa65, ml_dsa::from_seed)?,
            file.secret(Algorithm::SlhDsaSha2128f, slh_dsa::from_secret)?,
        ];
        let keys = Self::new(origin, secrets)?;
        file.close(&keys.to_secret_text())?;
        Ok(keys)
    }

    /// Writes the key file. Keep it at mode 0600, or encrypted.
    pub fn to_secret_text(&self) -> Zeroizing<String> {
        let suite = self.key_set.suite().to_string();
        let fields = [("origin", self.key_set.origin()), ("suite", &suite)];

        let [a, b, c] = &self.secrets;
        let [first, second, third] = Algorithm::SUITE_1;
        let secrets = [
            (first, a.secret_bytes()),
            (second, b.secret_bytes()),
            (third, c.secret_bytes()),
        ];
        render(LOG_KEYS, &fields, &secrets)
    }

    /// The public keys.
    pub fn key_set(&self) -> &KeySet {
        &self.key_set
    }

    /// Signs a checkpoint text with all three keys, and verifies each signature before returning
    /// it.
    ///
    /// Takes 32 bytes from `fill` for ML-DSA-65, then 16 for SLH-DSA-SHA2-128f; signing again
    /// gives other bytes. Cost: about 12 ms.
    ///
    /// # Errors
    /// [`SignError`]. Only checkpoints of this log and key set are signed.
    pub fn sign(
        &self,
        text: &[u8],
        fill: &mut dyn FnMut(&mut [u8]),
    ) -> Result<[NoteSignature; 3], SignError> {
        let checkpoint = parse_checkpoint(text)?;
        if checkpoint.origin != self.key_set.origin() || checkpoint.keyset != self.key_set.id() {
            return Err(not_ours(&checkpoint));
        }

        let [a, b, c] = &self.secrets;
        let [first, second, third] = self.key_set.keys();
        Ok([
            sign_log_line(first, a.as_ref(), text, fill)?,
            sign_log_line(second, b.as_ref(), text, fill)?,
            sign_log_line(third, c.as_ref(), text, fill)?,
        ])
    }

    fn new(origin: &str, secrets: [Box<dyn Signer>; 3]) -> Result<Self, KeySetError> {
        let raw = secrets.each_ref().map(|secret| secret.public_bytes());
        let key_set = KeySet::from_raw(origin, SUITE_1, raw.each_ref().map(Vec::as_slice))?;
        Ok(Self { key_set, secrets })
    }
}

/// A node's secret key for cosignatures.
pub struct CosignerKey {
    public: CosignerPublic,
    verifier: VerifierKey,
    secret: Box<dyn Signer>,
}

impl CosignerKey {
    /// Generates a key from 32 bytes of `fill`.
    ///
    /// # Errors
    /// [`KeySetError::Origin`].
    pub fn generate(
        origin: &str,
        node: NodeId,
        fill: &mut dyn FnMut(&mut [u8]),
    ) -> Result<Self, KeySetError> {
        check_origin(origin)?;
        Self::new(origin, node, fresh_ed25519(fill)?)
    }

    /// Reads a key file.
    ///
    /// ```text
    /// candor-cosigner-key v1
    /// name <origin>/node/<id>
    /// secret ed25519 <base64 of the 32-byte seed>
    /// ```
    ///
    /// # Errors
    /// [`KeyFileError`] names the line and never its content.
    pub fn parse_secret_text(text: &str) -> Result<Self, KeyFileError> {
        let mut file = SecretFile::open(text, COSIGNER_KEY)?;
        let name = file.field("name")?;
        let (origin, node) = parse_cosigner_name(name)
            .ok_or_else(|| file.line_error("`name <origin>/node/<id>`"))?;
        let secret = file.secret(Algorithm::Ed25519, ed25519::from_seed)?;

        check_origin(origin)?;
        let key = Self::new(origin, node, secret)?;
        file.close(&key.to_secret_text())?;
        Ok(key)
    }

    /// Writes the key file. Keep it at mode 0600, or encrypted.
    pub fn to_secret_text(&self) -> Zeroizing<String> {
        let secret = (Algorithm::Ed25519, self.secret.secret_bytes());
        render(COSIGNER_KEY, &[("name", &self.public.name)], &[secret])
    }

    /// The public key, as recorded in the genesis or a `ledger.member` entry.
    pub fn public(&self) -> &CosignerPublic {
        &self.public
    }

    /// The public key as a C2SP verifier key, for policies.
    pub fn verifier_key(&self) -> &VerifierKey {
        &self.verifier
    }

    /// Cosigns a checkpoint text at a time in seconds since the Unix epoch, and checks the
    /// signature before returning it. The same text and time give the same bytes.
    ///
    /// # Errors
    /// [`SignError`]. Only checkpoints of this node's log are signed.
    pub fn sign(&self, text: &[u8], time_unix_s: u64) -> Result<NoteSignature, SignError> {
        let checkpoint = parse_checkpoint(text)?;
        let origin = parse_cosigner_name(&self.public.name).map(|(origin, _)| origin);
        if origin != Some(checkpoint.origin.as_str()) {
            return Err(not_ours(&checkpoint));
        }

        let text = checkpoint.text();
        let message = cosigned_message(&text, time_unix_s);
        let algorithm = Algorithm::Ed25519;
        // Ed25519 takes no randomness, so `fill` does nothing.
        let signature = self
            .secret
            .sign(message.as_bytes(), &mut |_| {})
            .ok_or(SignError::Exhausted(algorithm))?;

        let blob = [&time_unix_s.to_be_bytes(), signature.as_slice()].concat();
        checked_line(&self.verifier, &text, blob)
    }

    fn new(origin: &str, node: NodeId, secret: Box<dyn Signer>) -> Result<Self, KeySetError> {
        let key = public_ed25519(secret.as_ref())?;
        let public = CosignerPublic::new(origin, node, key);
        let verifier = VerifierKey::for_cosigner(&public.name, &key)?;
        Ok(Self {
            public,
            verifier,
            secret,
        })
    }
}

/// An auditor's secret key for `cache.verify` entries.
pub struct AttestKey {
    public: PublicKey,
    secret: Box<dyn Signer>,
}

impl AttestKey {
    /// Generates a key from 32 bytes of `fill`.
    ///
    /// # Errors
    /// [`KeyError`] if the bytes give an invalid key, which does not happen with random bytes.
    pub fn generate(fill: &mut dyn FnMut(&mut [u8])) -> Result<Self, KeyError> {
        Self::new(fresh_ed25519(fill)?)
    }

    /// Reads a key file.
    ///
    /// ```text
    /// candor-attest-key v1
    /// secret ed25519 <base64 of the 32-byte seed>
    /// ```
    ///
    /// # Errors
    /// [`KeyFileError`] names the line and never its content.
    pub fn parse_secret_text(text: &str) -> Result<Self, KeyFileError> {
        let mut file = SecretFile::open(text, ATTEST_KEY)?;
        let secret = file.secret(Algorithm::Ed25519, ed25519::from_seed)?;
        let key = Self::new(secret).map_err(KeySetError::from)?;
        file.close(&key.to_secret_text())?;
        Ok(key)
    }

    /// Writes the key file. Keep it at mode 0600, or encrypted.
    pub fn to_secret_text(&self) -> Zeroizing<String> {
        let secret = (Algorithm::Ed25519, self.secret.secret_bytes());
        render(ATTEST_KEY, &[], &[secret])
    }

    /// The public key.
    pub fn public_key(&self) -> &PublicKey {
        &self.public
    }

    /// Signs an [`Attestation::statement`](candor_verify::entry::Attestation::statement) and checks the
    /// signature before returning its 64 bytes.
    ///
    /// # Errors
    /// [`SignError`]. Only attestation statements are signed.
    pub fn sign(&self, statement: &str) -> Result<[u8; 64], SignError> {
        if statement.lines().next() != Some(ATTEST_CONTEXT) {
            return Err(SignError::NotAnAttestation);
        }

        let algorithm = Algorithm::Ed25519;
        // Ed25519 takes no randomness, so `fill` does nothing.
        let signature = self
            .secret
            .sign(statement.as_bytes(), &mut |_| {})
            .ok_or(SignError::Exhausted(algorithm))?;
        self.public
            .verify(statement.as_bytes(), &signature)
            .map_err(|_| SignError::Faulty(algorithm))?;

        Ok(signature
            .try_into()
            .expect("invariant: an Ed25519 signature has 64 bytes"))
    }

    fn new(secret: Box<dyn Signer>) -> Result<Self, KeyError> {
        let public = PublicKey::from_bytes(Algorithm::Ed25519, &secret.public_bytes())?;
        Ok(Self { public, secret })
    }
}

/// A secret key of any algorithm. Implementors wipe it on drop, and implement neither `Debug` nor
/// any form of serialisation.
trait Signer: Send + Sync {
    /// The raw public key in its standard encoding.
    fn public_bytes(&self) -> Vec<u8>;

    /// The stored form of the secret key.
    fn secret_bytes(&self) -> Zeroizing<Vec<u8>>;

    /// Signs in pure mode with an empty context, hedged with fresh bytes from `fill` if the
    /// algorithm supports that. Returns `None` if the algorithm reaches its retry limit.
    fn sign(&self, message: &[u8], fill: &mut dyn FnMut(&mut [u8])) -> Option<Vec<u8>>;
}

const LOG_KEYS: &str = "candor-log-keys v1";
const COSIGNER_KEY: &str = "candor-cosigner-key v1";
const ATTEST_KEY: &str = "candor-attest-key v1";

fn random_seed<const LEN: usize>(fill: &mut dyn FnMut(&mut [u8])) -> Zeroizing<[u8; LEN]> {
    let mut bytes = Zeroizing::new([0; LEN]);
    fill(bytes.as_mut_slice());
    bytes
}

fn fresh_ed25519(fill: &mut dyn FnMut(&mut [u8])) -> Result<Box<dyn Signer>, KeyError> {
    let algorithm = Algorithm::Ed25519;
    let seed = random_seed::<{ ed25519::SEED_LEN }>(fill);
    ed25519::from_seed(seed.as_slice()).ok_or(KeyError::Unusable { algorithm })
}

fn public_ed25519(secret: &dyn Signer) -> Result<[u8; 32], KeyError> {
    let algorithm = Algorithm::Ed25519;
    let bytes = secret.public_bytes();
    bytes
        .try_into()
        .map_err(|_| KeyError::Unusable { algorithm })
}

fn parse_checkpoint(text: &[u8]) -> Result<Checkpoint, SignError> {
    let utf8 = core::str::from_utf8(text).map_err(|_| CheckpointError {
        line: 1,
        want: "valid UTF-8",
    })?;
    Ok(Checkpoint::parse(utf8)?)
}

fn not_ours(checkpoint: &Checkpoint) -> SignError {
    SignError::NotOurs {
        origin: checkpoint.origin.clone(),
        keyset: hex::encode(checkpoint.keyset),
    }
}

fn sign_log_line(
    key: &VerifierKey,
    secret: &dyn Signer,
    text: &[u8],
    fill: &mut dyn FnMut(&mut [u8]),
) -> Result<NoteSignature, SignError> {
    let algorithm = key.kind().algorithm();
    let blob = secret
        .sign(text, fill)
        .ok_or(SignError::Exhausted(algorithm))?;
    let text = core::str::from_utf8(text).expect("invariant: a checkpoint was parsed from it");
    checked_line(key, text, blob)
}

/// Withholds a signature that does not verify.
fn checked_line(key: &VerifierKey, text: &str, blob: Vec<u8>) -> Result<NoteSignature, SignError> {
    let algorithm = key.kind().algorithm();
    key.verify(text, &blob)
        .map_err(|_| SignError::Faulty(algorithm))?;
    Ok(NoteSignature {
        name: key.name().to_owned(),
        key_id: key.key_id(),
        blob,
    })
}
