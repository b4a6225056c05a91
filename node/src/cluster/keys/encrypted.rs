//! Key files that are encrypted with a passphrase, in the format of `age`.

use age::scrypt::{Identity, Recipient};

/// scrypt with 2^18 blocks, as `age -p` has it: 256 MiB, and about a second.
const WORK_FACTOR: u8 = 18;
/// A file that asks for more than 4 GiB is refused.
const WORK_FACTOR_MAX: u8 = 22;

/// Whether these are the first bytes of an `age` file, binary or armored.
pub fn is_encrypted(bytes: &[u8]) -> bool {
    let bytes = without_mark(bytes);
    bytes.starts_with(b"age-encryption.org/") || bytes.starts_with(b"-----BEGIN AGE ENCRYPTED FILE")
}

/// The passphrase in a file's text: its first line.
///
/// # Errors
/// If that is empty.
pub fn passphrase_in(text: &str) -> std::io::Result<&str> {
    let first = text.lines().next().filter(|line| !line.is_empty());
    first.ok_or_else(|| std::io::Error::other("its first line holds no passphrase"))
}

/// Encrypts a key file's text; the result is text too.
///
/// # Errors
/// What `age` reports.
pub fn encrypt(text: &str, passphrase: &str) -> std::io::Result<String> {
    let mut recipient = Recipient::new(passphrase.into());
    recipient.set_work_factor(WORK_FACTOR);
    age::encrypt_and_armor(&recipient, text.as_bytes()).map_err(std::io::Error::other)
}

/// Decrypts a key file.
///
/// # Errors
/// For a wrong passphrase, or a damaged file.
pub fn decrypt(bytes: &[u8], passphrase: &str) -> std::io::Result<String> {
    let mut identity = Identity::new(passphrase.into());
    identity.set_max_work_factor(WORK_FACTOR_MAX);
    let plain = age::decrypt(&identity, without_mark(bytes)).map_err(|problem| {
        std::io::Error::other(format!(
            "the passphrase is wrong, or the file is damaged: {problem}"
        ))
    })?;
    candor_ledger::text::read(&plain).map_err(std::io::Error::other)
}

/// Editors put a byte order mark before an armored file.
fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes)
}
