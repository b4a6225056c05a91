//! A directory's recovery key, and the files that its backup holds under that key.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use candor_ledger::policy::Policy;
use candor_services::backup::keys::{Files, RecoveryKey};
use candor_services::files::read_text;
use candor_services::secrets::write_secret;
use candor_storage::file;

use super::{layout, paths};

/// Creates a directory's recovery key, and returns its file. Its next server stores the keys.
pub fn create_recovery_key(directory: &Path) -> anyhow::Result<PathBuf> {
    let policy = read_text(&directory.join(layout::POLICY))
        .with_context(|| format!("`{}` is not a ledger's directory", directory.display()))?;
    let policy = Policy::parse(&policy)?;
    let origin = policy
        .keysets()
        .first()
        .context("the policy has no keys")?
        .origin();
    let recipient = directory.join(layout::RECIPIENT);
    ensure!(
        !recipient.exists(),
        "the ledger has a recovery key. Only if that is lost or stolen, delete `{}` first",
        recipient.display()
    );

    // In this order, nothing is ever encrypted to a key that does not exist.
    let key = RecoveryKey::generate();
    let path = directory.join(layout::RECOVERY_KEY);
    write_secret(&path, &key.to_secret_text(origin))?;
    write_secret(&recipient, &key.recipient())?;
    file::replace(&directory.join(layout::UNFINISHED), "")?;
    Ok(path)
}

/// Returns whether a directory's backup gets its keys.
pub fn has_recovery_key(directory: &Path) -> bool {
    directory.join(layout::RECIPIENT).exists()
}

/// Returns the working directory's recipient and files, if it has a recovery key.
pub(super) fn read_for_backup() -> anyhow::Result<Option<(String, Files)>> {
    let recipient = Path::new(layout::RECIPIENT);
    if !recipient.try_exists()? {
        return Ok(None);
    }
    Ok(Some((read_text(recipient)?, read_files()?)))
}

/// Reads the working directory's files that the backup stores.
pub(super) fn read_files() -> anyhow::Result<Files> {
    let mut files = Files::new();
    for name in paths::stored(Path::new("."))? {
        let bytes = fs::read(&name).with_context(|| format!("cannot read `{name}`"))?;
        files.insert(name, bytes);
    }
    Ok(files)
}
