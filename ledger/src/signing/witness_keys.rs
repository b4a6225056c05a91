//! Secret keys for witnessing: the log's head key, and a witness's key for cosignatures.

use candor_verify::head::Head;
use candor_verify::internal::{check_origin, cosigned_message};
use candor_verify::note::{Note, NoteSignature, VerifierKey};
use candor_verify::signature::{Algorithm, KeySetError};
use zeroize::Zeroizing;

use super::file::{SecretFile, render};
use super::{
    KeyFileError, SignError, Signer, checked_line, ed25519, fresh_ed25519, public_ed25519,
};

const HEAD_KEY: &str = "candor-head-key v1";
const WITNESS_KEY: &str = "candor-witness-key v1";

/// The secret key under which a log sends its heads to witnesses.
///
/// It is not one of the log's keys, so it can stay the same when those are rotated. Its thief can
/// make witnesses refuse the log, but cannot forge a checkpoint.
pub struct HeadKey(NamedKey);

impl HeadKey {
    /// Generates a key from 32 bytes of `fill`.
    ///
    /// # Errors
    /// [`KeySetError::Origin`].
    pub fn generate(origin: &str, fill: &mut dyn FnMut(&mut [u8])) -> Result<Self, KeySetError> {
        NamedKey::new(HEAD_KEY, origin, fresh_ed25519(fill)?).map(Self)
    }

    /// Reads a key file.
    ///
    /// ```text
    /// candor-head-key v1
    /// name <origin>
    /// secret ed25519 <base64 of the 32-byte seed>
    /// ```
    ///
    /// # Errors
    /// [`KeyFileError`] names the line and never its content.
    pub fn parse_secret_text(text: &str) -> Result<Self, KeyFileError> {
        NamedKey::parse(HEAD_KEY, text).map(Self)
    }

    /// Writes the key file. Keep it at mode 0600, or encrypted.
    pub fn to_secret_text(&self) -> Zeroizing<String> {
        self.0.render()
    }

    /// The public key, for witnesses and for the policy's `head` line.
    pub fn verifier_key(&self) -> &VerifierKey {
        &self.0.verifier
    }

    /// Signs a head, and checks the signature before returning the note.
    ///
    /// # Errors
    /// [`SignError`]. Only heads of this key's log are signed.
    pub fn sign(&self, head: &Head) -> Result<Note, SignError> {
        if head.origin != self.0.verifier.name() {
            let origin = head.origin.clone();
            let keyset = "none".to_owned();
            return Err(SignError::NotOurs { origin, keyset });
        }

        let text = head.text();
        let line = checked_line(&self.0.verifier, &text, self.0.sign(&text)?)?;
        let signatures = vec![line];
        Ok(Note { text, signatures })
    }
}

/// A witness's secret key for C2SP `cosignature/v1`.
pub struct WitnessKey(NamedKey);

impl WitnessKey {
    /// Generates a key from 32 bytes of `fill`.
    ///
    /// # Errors
    /// [`KeySetError::Origin`] for a name that could not be an origin.
    pub fn generate(name: &str, fill: &mut dyn FnMut(&mut [u8])) -> Result<Self, KeySetError> {
        NamedKey::new(WITNESS_KEY, name, fresh_ed25519(fill)?).map(Self)
    }

    /// Reads a key file.
    ///
    /// ```text
    /// candor-witness-key v1
    /// name <name>
    /// secret ed25519 <base64 of the 32-byte seed>
    /// ```
    ///
    /// # Errors
    /// [`KeyFileError`] names the line and never its content.
    pub fn parse_secret_text(text: &str) -> Result<Self, KeyFileError> {
        NamedKey::parse(WITNESS_KEY, text).map(Self)
    }

    /// Writes the key file. Keep it at mode 0600, or encrypted.
    pub fn to_secret_text(&self) -> Zeroizing<String> {
        self.0.render()
    }

    /// The public key, for a policy's `witness` or `checker` line.
    pub fn verifier_key(&self) -> &VerifierKey {
        &self.0.verifier
    }

    /// Cosigns the text of a head or checkpoint at a time in seconds since the Unix epoch. The
    /// caller must have checked that it is consistent with everything that this key cosigned before.
    ///
    /// # Errors
    /// [`SignError`]. Only texts that state a tree are signed.
    pub fn cosign(&self, text: &str, time_unix_s: u64) -> Result<NoteSignature, SignError> {
        Head::parse_prefix(text)?;
        let signature = self.0.sign(&cosigned_message(text, time_unix_s))?;
        let blob = [&time_unix_s.to_be_bytes(), signature.as_slice()].concat();
        checked_line(&self.0.verifier, text, blob)
    }
}

/// An Ed25519 key with its name.
struct NamedKey {
    /// The first line of its file, which also determines its kind.
    header: &'static str,
    verifier: VerifierKey,
    secret: Box<dyn Signer>,
}

impl NamedKey {
    fn new(header: &'static str, name: &str, secret: Box<dyn Signer>) -> Result<Self, KeySetError> {
        check_origin(name)?;
        let public = public_ed25519(secret.as_ref())?;
        let verifier = match header {
            HEAD_KEY => VerifierKey::for_heads(name, &public)?,
            // The only other header is `WITNESS_KEY`.
            _ => VerifierKey::for_cosigner(name, &public)?,
        };

        Ok(Self {
            header,
            verifier,
            secret,
        })
    }

    fn parse(header: &'static str, text: &str) -> Result<Self, KeyFileError> {
        let mut file = SecretFile::open(text, header)?;
        let name = file.field("name")?;
        let secret = file.secret(Algorithm::Ed25519, ed25519::from_seed)?;
        let key = Self::new(header, name, secret)?;
        file.close(&key.render())?;
        Ok(key)
    }

    fn render(&self) -> Zeroizing<String> {
        let secret = (Algorithm::Ed25519, self.secret.secret_bytes());
        render(self.header, &[("name", self.verifier.name())], &[secret])
    }

    fn sign(&self, message: &str) -> Result<Vec<u8>, SignError> {
        // Ed25519 takes no randomness, so `fill` does nothing.
        let signature = self.secret.sign(message.as_bytes(), &mut |_| {});
        signature.ok_or(SignError::Exhausted(Algorithm::Ed25519))
    }
}
