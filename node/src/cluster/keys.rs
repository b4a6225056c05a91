//! A node's private keys: the log keys, which all nodes share, and its own cosigner key.
//!
//! Keys leave this module only as signer objects (INV-8). No type here can be printed, compared or
//! serialized.

pub mod authorization;
pub mod encrypted;
pub(crate) mod store;

use std::sync::Arc;

use candor_ledger::ids::NodeId;
use candor_ledger::signature::{CosignerKey, KeyFileError, KeySetError, SigningKeys};
use candor_ledger::text::{self, TextError};

use self::store::{ConfiguredSecrets, KeyStore};
use super::redundant_copy;
use crate::config::KeysInMemory;
use crate::env::{Disk, Env, MODE_SECRET};

/// The path of the log keys, written by [`install`] or by `candor ops keys install`.
pub const LOG_KEY_PATH: &str = "keys/log.key";
/// The path of the cosigner key. The node generates it once it has the log keys, whose origin is
/// part of its name.
pub(crate) const COSIGNER_KEY_PATH: &str = "keys/cosigner.key";

/// A node's signing keys. Without the log keys, a node can replicate and vote, but cannot accept a
/// genesis.
#[derive(Clone, Default)]
pub struct Keys {
    /// The log's three signing keys, as loaded at startup. A rotation may have replaced them since.
    pub log: Option<Arc<SigningKeys>>,
    /// This node's cosigner key.
    pub cosigner: Option<Arc<CosignerKey>>,
}

/// The reason why keys cannot be used. No variant contains key material.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// The disk failed.
    #[error("`{path}`: {source}")]
    Disk {
        /// The file's path.
        path: &'static str,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The file is accessible to other users.
    #[error("`{path}` has mode {mode:o}; it must be 600")]
    Mode {
        /// The file's path.
        path: &'static str,
        /// The file's permission bits.
        mode: u32,
    },
    /// The file is not text.
    #[error("`{path}` is damaged: {problem}. {}", remedy(path))]
    NotText {
        /// The file's path.
        path: &'static str,
        /// The decoding error.
        problem: TextError,
    },
    /// The file is not a valid key file.
    #[error("`{path}` is damaged: {problem}. {}", remedy(path))]
    File {
        /// The file's path.
        path: &'static str,
        /// The parse error. It names line numbers, never their contents.
        problem: KeyFileError,
    },
    /// `keys.log` is not a valid key file.
    #[error("`keys.log`: {problem}")]
    Given {
        /// The parse error. It names line numbers, never their contents.
        problem: KeyFileError,
    },
    /// The data directory contains the keys of another log.
    #[error(
        "`keys.log` has the keys of `{given}`, but the data directory has different keys, \
             of `{held}`: correct `keys.log` or `node.folder`"
    )]
    OtherLog {
        /// The origin of the keys in `keys.log`.
        given: String,
        /// The origin of the keys in the data directory.
        held: String,
    },
    /// The log's origin is not valid in a cosigner name.
    #[error(transparent)]
    Origin(#[from] KeySetError),
    /// The cosigner key was made for another node or log.
    #[error(
        "`{COSIGNER_KEY_PATH}` belongs to `{found}`, but according to `{LOG_KEY_PATH}` this \
             node is `{expected}`. {}",
        remedy(LOG_KEY_PATH)
    )]
    Foreign {
        /// The name in the key.
        found: String,
        /// This node's cosigner name.
        expected: String,
    },
}

/// Returns the operator's remedy for a key file that the node cannot restore.
fn remedy(path: &str) -> &'static str {
    match path {
        LOG_KEY_PATH => {
            "Delete `keys/log.key`, and install the log keys with `candor ops keys install`"
        }
        _ => "Add a new node with an empty data directory, and remove this one",
    }
}

impl Keys {
    /// Loads the keys from the data directory. Generates the cosigner key at the first start that
    /// has the log keys.
    ///
    /// # Errors
    /// [`KeysError`]. A node must not start with keys that may have been exposed.
    pub fn load<E: Env>(env: &E, node: NodeId) -> Result<Self, KeysError> {
        Self::load_with(env, node, None)
    }

    /// Like [`Keys::load`], but takes the log keys from `in_memory` if that is set.
    ///
    /// # Errors
    /// [`KeysError`]
    pub(crate) fn load_with<E: Env>(
        env: &E,
        node: NodeId,
        in_memory: Option<&KeysInMemory>,
    ) -> Result<Self, KeysError> {
        let log = match in_memory {
            Some(KeysInMemory(keys)) => {
                prepare_without_copy(env)?;
                Some(Arc::clone(keys))
            }
            None => log_keys(env)?.map(Arc::new),
        };
        let Some(log) = log else {
            return Ok(Self::default());
        };

        let origin = log.key_set().origin().to_owned();
        let cosigner = load_or_generate_cosigner_key(env, &origin, node)?;
        let expected = candor_ledger::checkpoint::cosigner_name(&origin, node);
        if cosigner.public().name != expected {
            let found = cosigner.public().name.clone();
            return Err(KeysError::Foreign { found, expected });
        }

        Ok(Self {
            log: Some(log),
            cosigner: Some(Arc::new(cosigner)),
        })
    }

    /// Like [`Keys::load_with`], but also loads the sets that rotations have installed.
    pub(crate) fn load_all<E: Env>(
        env: &E,
        node: NodeId,
        in_memory: Option<&KeysInMemory>,
        configured: &ConfiguredSecrets,
    ) -> Result<(Self, KeyStore), KeysError> {
        let keys = Self::load_with(env, node, in_memory)?;
        let Some(primary) = &keys.log else {
            return Ok((keys, KeyStore::default()));
        };

        let store = KeyStore::open(env.disk(), primary, in_memory.is_none(), configured).map_err(
            |source| KeysError::Disk {
                path: "keys",
                source,
            },
        )?;
        Ok((keys, store))
    }
}

/// Writes the log keys into a data directory that has none, or only unreadable ones.
///
/// # Errors
/// [`KeysError`], also if the directory has different keys, because one of the two sets must be
/// wrong.
pub fn install<E: Env>(env: &E, text: &str) -> Result<(), KeysError> {
    let given = SigningKeys::parse_secret_text(text)
        .map_err(|error| KeysError::Given { problem: error })?;
    let stored = match log_keys(env) {
        Err(KeysError::File { .. } | KeysError::NotText { .. }) => None,
        stored => stored?,
    };

    let Some(stored) = stored else {
        let disk = env.disk();
        return disk
            .create_dir_all("keys")
            .and_then(|()| disk.write_durable(LOG_KEY_PATH, text.as_bytes(), MODE_SECRET))
            .and_then(|()| disk.sync_dir(""))
            .map_err(|source| KeysError::Disk {
                path: LOG_KEY_PATH,
                source,
            });
    };

    if stored.key_set() == given.key_set() {
        return Ok(());
    }
    Err(KeysError::OtherLog {
        given: given.key_set().origin().to_owned(),
        held: stored.key_set().origin().to_owned(),
    })
}

/// Like [`install`], but accepts other keys of the same log: a rotation has replaced either those
/// in the directory or the given ones. The node then holds both, and the ledger decides.
pub(crate) fn install_configured<E: Env>(env: &E, keys: &SigningKeys) -> Result<(), KeysError> {
    match install(env, &keys.to_secret_text()) {
        Err(KeysError::OtherLog { given, held }) if given == held => {
            tracing::warn!("`keys.log` and `{LOG_KEY_PATH}` have different keys of this log");
            Ok(())
        }
        installed => installed,
    }
}

/// Creates the directory for the cosigner key, and warns about an unencrypted copy of the log keys.
fn prepare_without_copy<E: Env>(env: &E) -> Result<(), KeysError> {
    if matches!(log_keys(env), Ok(Some(_))) {
        tracing::warn!(
            "`{LOG_KEY_PATH}` in the data directory is unencrypted and unused: delete it"
        );
    }

    let disk = env.disk();
    let path = COSIGNER_KEY_PATH;
    let created = disk.create_dir_all("keys").and_then(|()| disk.sync_dir(""));
    created.map_err(|source| KeysError::Disk { path, source })
}

fn log_keys<E: Env>(env: &E) -> Result<Option<SigningKeys>, KeysError> {
    let Some(text) = secret_text(env, LOG_KEY_PATH)? else {
        return Ok(None);
    };
    let keys = SigningKeys::parse_secret_text(&text).map_err(|error| KeysError::File {
        path: LOG_KEY_PATH,
        problem: error,
    })?;
    Ok(Some(keys))
}

/// Loads or generates the cosigner key. It has a redundant copy, because the ledger refers to it
/// permanently and no peer has it.
fn load_or_generate_cosigner_key<E: Env>(
    env: &E,
    origin: &str,
    node: NodeId,
) -> Result<CosignerKey, KeysError> {
    let path = COSIGNER_KEY_PATH;
    let disk_error = |source| KeysError::Disk { path, source };
    let loaded = match secret_text(env, path) {
        Ok(None) => {
            let key = CosignerKey::generate(origin, node, &mut |bytes| env.fill_random(bytes))?;
            return store_cosigner_key(env, key);
        }
        Err(error @ KeysError::Mode { .. }) => return Err(error),
        Ok(Some(text)) => CosignerKey::parse_secret_text(&text).map_err(|cause| KeysError::File {
            path,
            problem: cause,
        }),
        Err(unreadable) => Err(unreadable),
    };

    let copy = redundant_copy::read(env.disk(), path).and_then(|copy| {
        let text = String::from_utf8(copy.bytes).ok()?;
        CosignerKey::parse_secret_text(&text).ok()
    });
    match (loaded, copy) {
        (Ok(loaded), Some(copy)) if loaded.public() == copy.public() => {
            // A previous process may have crashed before the file's name was durable. Sync it
            // before the ledger can refer to this key.
            env.disk().sync_dir("keys").map_err(disk_error)?;
            Ok(loaded)
        }
        (_, Some(copy)) => {
            tracing::error!(file = path, "the file is damaged; using its redundant copy");
            store_cosigner_key(env, copy)
        }
        (loaded, None) => store_cosigner_key(env, loaded?),
    }
}

fn store_cosigner_key<E: Env>(env: &E, key: CosignerKey) -> Result<CosignerKey, KeysError> {
    let path = COSIGNER_KEY_PATH;
    let text = key.to_secret_text();
    redundant_copy::write(env.disk(), path, "", text.as_bytes(), MODE_SECRET)
        .map_err(|source| KeysError::Disk { path, source })?;
    Ok(key)
}

fn secret_text<E: Env>(env: &E, path: &'static str) -> Result<Option<String>, KeysError> {
    let disk_error = |source| KeysError::Disk { path, source };
    let Some(stat) = env.disk().stat(path).map_err(disk_error)? else {
        return Ok(None);
    };
    if stat.mode & 0o077 != 0 {
        return Err(KeysError::Mode {
            path,
            mode: stat.mode,
        });
    }

    let bytes = env
        .disk()
        .read(path)
        .map_err(disk_error)?
        .unwrap_or_default();
    // Accept files that an editor has re-encoded, because operators copy them by hand.
    let text = text::read(&bytes).map_err(|error| KeysError::NotText {
        path,
        problem: error,
    })?;
    Ok(Some(text))
}

#[cfg(test)]
mod tests;
