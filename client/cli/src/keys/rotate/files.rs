//! Reads and creates the operator's copies of the log keys.

use std::path::Path;

use anyhow::Context as _;
use candor_ledger::signature::SigningKeys;
use candor_node::cluster::keys::encrypted;
use zeroize::Zeroizing;

use crate::common::secrets::{fill_random, read_secret};
use crate::keys::wrapping::Wrapping;

/// Reads the passphrase in a passphrase file.
pub(super) fn read_passphrase(path: &Path) -> anyhow::Result<Zeroizing<String>> {
    let text = read_secret(path)?;
    let passphrase =
        encrypted::passphrase_in(&text).with_context(|| format!("`{}`", path.display()))?;
    Ok(Zeroizing::new(passphrase.to_owned()))
}

/// Reads a log key file, which may be encrypted or wrapped.
pub(super) fn read(
    path: &Path,
    passphrase: Option<&str>,
    wrapping: &Wrapping,
) -> anyhow::Result<SigningKeys> {
    let name = path.display();
    let bytes = std::fs::read(path).with_context(|| format!("cannot read `{name}`"))?;
    let bytes = Zeroizing::new(bytes);

    let text = if wrapping.unwrap.is_none() && encrypted::is_encrypted(&bytes) {
        let passphrase = passphrase
            .with_context(|| format!("`{name}` is encrypted: pass `--passphrase-file`"))?;
        Zeroizing::new(encrypted::decrypt(&bytes, passphrase).with_context(|| format!("`{name}`"))?)
    } else {
        wrapping.read(path)?
    };
    SigningKeys::parse_secret_text(&text).with_context(|| format!("`{name}`"))
}

/// Generates keys and stores them in a new file with mode 0600. After a crash the file is either
/// absent or complete, and it is durable before any node learns the keys.
pub(super) fn create(
    path: &Path,
    origin: &str,
    passphrase: Option<&str>,
    wrapping: &Wrapping,
) -> anyhow::Result<SigningKeys> {
    let keys = SigningKeys::generate(origin, &mut fill_random)?;
    let text = match passphrase {
        Some(passphrase) => encrypted::encrypt(&keys.to_secret_text(), passphrase)?.into(),
        None => keys.to_secret_text(),
    };
    wrapping.create(path, &text)?;
    eprintln!("wrote {}; keep it secret and back it up", path.display());
    Ok(keys)
}
