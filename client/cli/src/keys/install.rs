//! Installs and encrypts the log's key file.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use candor_ledger::signature::SigningKeys;
use candor_node::cluster::keys::{LOG_KEY_PATH, encrypted};

use crate::common::secrets::{read_secret, write_secret};

/// Copies the log's key file into a node's data directory, and returns the log's origin.
pub(crate) fn install(log_key: &Path, folder: &Path) -> anyhow::Result<String> {
    let is_encrypted = fs::read(log_key).is_ok_and(|bytes| encrypted::is_encrypted(&bytes));
    ensure!(
        !is_encrypted,
        "`{}` is encrypted and cannot be installed: set `keys.log` to it in the node \
             configuration instead",
        log_key.display()
    );

    let text = read_secret(log_key)?;
    let keys = SigningKeys::parse_secret_text(&text)
        .with_context(|| format!("`{}`", log_key.display()))?;

    let target = folder.join(LOG_KEY_PATH);
    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
        fs::set_permissions(parent, fs::Permissions::from_mode(0o700))?;
    }
    write_secret(&target, &text)?;
    Ok(keys.key_set().origin().to_owned())
}

/// Writes an encrypted copy of the log's key file.
pub(super) fn encrypt(file: &Path, passphrase_file: &Path, out: &Path) -> anyhow::Result<()> {
    let text = read_secret(file)?;
    let passphrase = read_secret(passphrase_file)?;
    SigningKeys::parse_secret_text(&text).with_context(|| format!("`{}`", file.display()))?;
    let passphrase = encrypted::passphrase_in(&passphrase)
        .with_context(|| format!("`{}`", passphrase_file.display()))?;

    write_secret(out, &encrypted::encrypt(&text, passphrase)?)?;
    eprintln!(
        "wrote {}; the original `{}` is still unencrypted",
        out.display(),
        file.display()
    );
    Ok(())
}
