//! The files of the log keys that a rotation installs.
//!
//! A new set is protected like the keys that the node started with:
//!
//! | the node's keys | a new set is stored as | when the old set is retired |
//! | --- | --- | --- |
//! | `keys/log.key` | `keys/log-<id>.key` | it replaces `keys/log.key` |
//! | encrypted with a passphrase | `keys/log-<id>.key.age`, under that passphrase | it stays until `keys.log` has it |
//! | wrapped, or not copied (`keys.copy = false`) | the same, under the secret in `keys.log` | the same |

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use candor_ledger::rules::LogState;
use candor_ledger::signature::SigningKeys;
use candor_ledger::text;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::{LOG_KEY_PATH, encrypted};
use crate::commit::keyring::{KeySetId, Keyring};
use crate::data::store::LedgerReader;
use crate::env::{Disk, MODE_SECRET};

const DIRECTORY: &str = "keys";
/// The start of the name of every file that a rotation writes.
const PREFIX: &str = "log-";
const PLAIN: &str = ".key";
const ENCRYPTED: &str = ".key.age";

/// The secrets that the node's configuration names.
#[derive(Clone, Default)]
pub(crate) struct ConfiguredSecrets {
    /// The keys in `keys.log`.
    pub(crate) keys: Option<Arc<SigningKeys>>,
    /// The passphrase in `keys.passphrase_file`.
    pub(crate) passphrase: Option<Zeroizing<String>>,
}

#[derive(Default)]
enum KeyProtection {
    #[default]
    Plain,
    Passphrase(Zeroizing<String>),
    /// The text of the configured keys, which serves as a passphrase that cannot be guessed.
    ConfiguredKeys(Zeroizing<String>),
}

/// A node's log keys, in memory and on disk. The methods that take a disk block, for seconds if
/// there is a passphrase.
#[derive(Default)]
pub(crate) struct KeyStore {
    pub(crate) ring: Keyring,
    protection: KeyProtection,
    configured: Option<KeySetId>,
    is_configured_retired: AtomicBool,
    /// Held while files are changed.
    files: Mutex<KeyFiles>,
}

#[derive(Default)]
struct KeyFiles {
    /// The set that a start loads first: from `keys/log.key`, or from `keys.log` without a copy.
    primary: Option<KeySetId>,
    /// The sets in readable files of their own.
    additional: BTreeSet<KeySetId>,
}

impl KeyStore {
    /// Loads the sets that are stored beside `primary`. `is_copied` means that `primary` is the
    /// unencrypted `keys/log.key`.
    ///
    /// An unreadable file is skipped: the node may not need it, and a rotation can install it again.
    ///
    /// # Errors
    /// If the directory cannot be listed, or other users can read a file.
    pub(crate) fn open<D: Disk>(
        disk: &D,
        primary: &Arc<SigningKeys>,
        is_copied: bool,
        configured: &ConfiguredSecrets,
    ) -> io::Result<Self> {
        let store = Self {
            protection: match &configured.passphrase {
                _ if is_copied => KeyProtection::Plain,
                Some(passphrase) => KeyProtection::Passphrase(passphrase.clone()),
                None => KeyProtection::ConfiguredKeys(primary.to_secret_text()),
            },
            configured: configured.keys.as_ref().map(|keys| keys.key_set().id()),
            ..Self::default()
        };
        store.files.lock().primary = Some(primary.key_set().id());
        for keys in [primary].into_iter().chain(&configured.keys) {
            store.ring.insert(Arc::clone(keys));
        }

        for name in list_key_files(disk)? {
            let path = format!("{DIRECTORY}/{name}");
            if !path.ends_with(PLAIN) && !path.ends_with(ENCRYPTED) {
                continue;
            }

            let mode = disk.stat(&path)?.map_or(0, |stat| stat.mode);
            if mode & 0o077 != 0 {
                let message = format!("`{path}` has mode {mode:o}; it must be 600");
                return Err(io::Error::other(message));
            }

            match store.read(disk, &path) {
                Ok(keys) => {
                    store.files.lock().additional.insert(keys.key_set().id());
                    store.ring.insert(Arc::new(keys));
                }
                Err(error) => tracing::warn!(file = path, problem = %error, "ignoring a key file"),
            }
        }
        Ok(store)
    }

    /// Stores a set durably, and adds it to the keyring once it has been read back.
    pub(crate) fn install<D: Disk>(&self, disk: &D, keys: &SigningKeys) -> io::Result<()> {
        let mut files = self.files.lock();
        let id = keys.key_set().id();
        if self.ring.get(&id).is_some()
            && (files.primary == Some(id) || files.additional.contains(&id))
        {
            // A previous process may have crashed before the file's name was durable.
            return disk.sync_dir(DIRECTORY);
        }

        let text = keys.to_secret_text();
        let (suffix, text) = match &self.protection {
            KeyProtection::Plain => (PLAIN, text),
            KeyProtection::Passphrase(secret) => {
                (ENCRYPTED, encrypted::encrypt(&text, secret)?.into())
            }
            KeyProtection::ConfiguredKeys(secret) => (
                ENCRYPTED,
                encrypted::encrypt_with_key(&text, secret)?.into(),
            ),
        };
        let path = format!("{DIRECTORY}/{}{suffix}", stem(&id));
        disk.write_durable(&path, text.as_bytes(), MODE_SECRET)?;

        let stored = self.read(disk, &path)?;
        if stored.key_set() != keys.key_set() {
            let message = format!("`{path}` does not contain the keys that were written");
            return Err(io::Error::other(message));
        }

        files.additional.insert(id);
        self.ring.insert(Arc::new(stored));
        Ok(())
    }

    /// Deletes the `retired` sets, and any second copy of `current`. Does nothing unless this node
    /// holds `current`, because a node needs some keys of its log to start.
    ///
    /// The steps are ordered so that `current` survives a crash at any point.
    pub(crate) fn retire<D: Disk>(
        &self,
        disk: &D,
        current: &KeySetId,
        retired: &[KeySetId],
    ) -> io::Result<()> {
        let mut files = self.files.lock();
        let Some(keys) = self.ring.get(current) else {
            return Ok(());
        };
        if matches!(self.protection, KeyProtection::Plain) && files.primary != Some(*current) {
            disk.write_durable(LOG_KEY_PATH, keys.to_secret_text().as_bytes(), MODE_SECRET)?;
            files.primary = Some(*current);
        }

        // A previous process may have crashed before the replacement was durable.
        disk.sync_dir(DIRECTORY)?;

        let mut obsolete = retired.to_vec();
        if files.primary == Some(*current) {
            obsolete.push(*current);
        }
        let names = list_key_files(disk)?;
        for id in &obsolete {
            files.additional.remove(id);
            // This includes the temporary file of an interrupted write.
            for name in names.iter().filter(|name| name.starts_with(&stem(id))) {
                disk.remove_file(&format!("{DIRECTORY}/{name}"))?;
            }
        }
        disk.sync_dir(DIRECTORY)?;

        let is_retired = self.configured.is_some_and(|id| retired.contains(&id));
        self.is_configured_retired
            .store(is_retired, Ordering::Release);
        self.ring.remove(retired);
        Ok(())
    }

    /// Whether this node holds the set in force, and the previous one if that has yet to sign its
    /// handover checkpoint.
    pub(crate) fn can_seal<D: Disk>(&self, ledger: &LedgerReader<D>, log: &LogState) -> bool {
        // The reader reports damage, which keeps the node from leading anyway.
        let handover = ledger.pending_handover(log).ok().flatten();
        let holds = |id: &KeySetId| self.ring.get(id).is_some();
        holds(&log.keyset.id) && handover.is_none_or(|handover| holds(&handover.keyset))
    }

    /// Whether `keys.log` names a file with retired keys, which only the operator can replace.
    pub(crate) fn is_configured_retired(&self) -> bool {
        self.is_configured_retired.load(Ordering::Acquire)
    }

    fn read<D: Disk>(&self, disk: &D, path: &str) -> io::Result<SigningKeys> {
        let bytes = Zeroizing::new(disk.read(path)?.unwrap_or_default());
        let text = Zeroizing::new(match &self.protection {
            _ if !encrypted::is_encrypted(&bytes) => {
                text::read(&bytes).map_err(io::Error::other)?
            }
            KeyProtection::Passphrase(secret) | KeyProtection::ConfiguredKeys(secret) => {
                encrypted::decrypt(&bytes, secret)?
            }
            KeyProtection::Plain => {
                let message = "the file is encrypted, but this node has no passphrase";
                return Err(io::Error::other(message));
            }
        });
        SigningKeys::parse_secret_text(&text).map_err(io::Error::other)
    }
}

/// Returns the name of a set's file, without its extension.
fn stem(id: &KeySetId) -> String {
    format!("{PREFIX}{}", hex::encode(id))
}

/// Lists the files that rotations have written.
fn list_key_files<D: Disk>(disk: &D) -> io::Result<Vec<String>> {
    let names = disk.list(DIRECTORY)?.into_iter().map(|entry| entry.name);
    Ok(names.filter(|name| name.starts_with(PREFIX)).collect())
}

#[cfg(test)]
mod tests;
