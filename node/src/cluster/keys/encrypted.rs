//! Key files that are encrypted with a passphrase, in the format of `age`.

use age::scrypt::{Identity, Recipient};
use candor_ledger::internal::without_bom;

/// scrypt with 2^18 blocks, as in `age -p`. It takes 256 MiB and about a second.
const WORK_FACTOR: u8 = 18;
/// A key cannot be guessed, so it needs no stretching.
const WORK_FACTOR_FOR_KEY: u8 = 10;
/// Files that would need more than 4 GiB to decrypt are rejected.
const WORK_FACTOR_MAX: u8 = 22;

/// Whether these are the first bytes of an `age` file, binary or armored.
pub fn is_encrypted(bytes: &[u8]) -> bool {
    let bytes = without_bom(bytes);
    bytes.starts_with(b"age-encryption.org/") || bytes.starts_with(b"-----BEGIN AGE ENCRYPTED FILE")
}

/// Returns the passphrase in a passphrase file, which is its first line.
///
/// # Errors
/// If that line is empty.
pub fn passphrase_in(text: &str) -> std::io::Result<&str> {
    let first = text.lines().next().filter(|line| !line.is_empty());
    first.ok_or_else(|| {
        std::io::Error::other("the first line must contain the passphrase, but is empty")
    })
}

/// Encrypts a key file's text into ASCII-armored form.
///
/// # Errors
/// Any error from `age`.
pub fn encrypt(text: &str, passphrase: &str) -> std::io::Result<String> {
    encrypt_with_work_factor(text, passphrase, WORK_FACTOR)
}

/// Like [`encrypt`], with the text of another key file as the passphrase.
pub(super) fn encrypt_with_key(text: &str, key: &str) -> std::io::Result<String> {
    encrypt_with_work_factor(text, key, WORK_FACTOR_FOR_KEY)
}

fn encrypt_with_work_factor(text: &str, passphrase: &str, factor: u8) -> std::io::Result<String> {
    let mut recipient = Recipient::new(passphrase.into());
    recipient.set_work_factor(factor);
    age::encrypt_and_armor(&recipient, text.as_bytes()).map_err(std::io::Error::other)
}

/// Decrypts a key file.
///
/// # Errors
/// For a wrong passphrase, or a damaged file.
pub fn decrypt(bytes: &[u8], passphrase: &str) -> std::io::Result<String> {
    let mut identity = Identity::new(passphrase.into());
    identity.set_max_work_factor(WORK_FACTOR_MAX);
    let plain = age::decrypt(&identity, without_bom(bytes)).map_err(|error| {
        std::io::Error::other(format!(
            "the passphrase is wrong, or the file is damaged: {error}"
        ))
    })?;
    candor_ledger::text::read(&plain).map_err(std::io::Error::other)
}
