//! The secret keys of a node: the log's, the same on every node, and the node's own for cosigning.
//!
//! Neither leaves this module but as an object that signs (INV-8): no type here is printed,
//! compared or serialised.

pub mod encrypted;

use std::sync::Arc;

use candor_ledger::ids::NodeId;
use candor_ledger::signature::{CosignerKey, KeyFileError, KeySetError, SigningKeys};
use candor_ledger::text::{self, TextError};

use super::copies;
use crate::config::KeysInMemory;
use crate::env::{Disk, Env, MODE_SECRET};

/// Where the log's keys lie: put there by [`install`], or by `candor keys install`.
pub const LOG_KEY_PATH: &str = "keys/log.key";
/// Made by the node itself once it has the log's keys, whose origin names it.
pub const COSIGNER_KEY_PATH: &str = "keys/cosigner.key";

/// What a node signs with. Without the log's keys it can store and vote, not join a genesis.
#[derive(Clone, Default)]
pub struct Keys {
    /// The log's three.
    pub log: Option<Arc<SigningKeys>>,
    /// This node's own.
    pub cosigner: Option<Arc<CosignerKey>>,
}

/// Why keys cannot be used. No variant carries key material.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// The disk failed.
    #[error("`{path}`: {source}")]
    Disk {
        /// Which file.
        path: &'static str,
        /// The disk's word.
        source: std::io::Error,
    },
    /// Others could read the file.
    #[error("`{path}` has mode {mode:o}; it must be 600")]
    Mode {
        /// Which file.
        path: &'static str,
        /// What it has.
        mode: u32,
    },
    /// Not even text.
    #[error("`{path}` is damaged: {problem}. {}", remedy(path))]
    NotText {
        /// Which file.
        path: &'static str,
        /// The reader's word.
        problem: TextError,
    },
    /// Not a key file.
    #[error("`{path}` is damaged: {problem}. {}", remedy(path))]
    File {
        /// Which file.
        path: &'static str,
        /// The parser's word; it names lines, never their content.
        problem: KeyFileError,
    },
    /// `keys.log` names no key file.
    #[error("`keys.log`: {problem}")]
    Given {
        /// The parser's word; it names lines, never their content.
        problem: KeyFileError,
    },
    /// The folder holds the keys of another log.
    #[error(
        "`keys.log` has keys of `{given}`, and the node's folder has others, of `{held}`: a ledger \
         keeps its keys"
    )]
    OtherLog {
        /// Origin of those in the file.
        given: String,
        /// Origin of those in the folder.
        held: String,
    },
    /// The origin of the log's keys cannot name a node.
    #[error(transparent)]
    Origin(#[from] KeySetError),
    /// The cosigner key was made for another node or log.
    #[error(
        "`{COSIGNER_KEY_PATH}` is `{found}`'s, yet by `{LOG_KEY_PATH}` this node is `{expected}`. {}",
        remedy(LOG_KEY_PATH)
    )]
    Foreign {
        /// Whose it is.
        found: String,
        /// Whose it should be.
        expected: String,
    },
}

/// What a person has to do about a key file: nothing here has what it held.
fn remedy(path: &str) -> &'static str {
    match path {
        LOG_KEY_PATH => {
            "Delete `keys/log.key`, and put the log's keys there with `candor keys install`"
        }
        _ => "Add a new node with an empty folder, and remove this one",
    }
}

impl Keys {
    /// Reads the keys of a node's folder and makes the cosigner key at the first start that has
    /// the log's.
    ///
    /// # Errors
    /// [`KeysError`]; a node must not start with keys it cannot trust to be secret.
    pub fn load<E: Env>(env: &E, node: NodeId) -> Result<Self, KeysError> {
        Self::load_with(env, node, None)
    }

    /// As [`Keys::load`]. With `in_memory`, the log's keys are those and the folder needs none.
    ///
    /// # Errors
    /// [`KeysError`]
    pub fn load_with<E: Env>(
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
        let cosigner = own_key(env, &origin, node)?;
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
}

/// Puts the log's keys into a node's folder that has none yet, or none that can be read.
///
/// # Errors
/// [`KeysError`], also where the folder has others: then one of the two is a mistake.
pub fn install<E: Env>(env: &E, text: &str) -> Result<(), KeysError> {
    let given =
        SigningKeys::parse_secret_text(text).map_err(|problem| KeysError::Given { problem })?;
    let held = match log_keys(env) {
        Err(KeysError::File { .. } | KeysError::NotText { .. }) => None,
        held => held?,
    };
    let Some(held) = held else {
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
    if held.key_set() == given.key_set() {
        return Ok(());
    }
    let [given, held] = [given, held].map(|keys| keys.key_set().origin().to_owned());
    Err(KeysError::OtherLog { given, held })
}

/// Makes the directory for the node's own key, and points out a plain copy of the log's keys.
fn prepare_without_copy<E: Env>(env: &E) -> Result<(), KeysError> {
    if matches!(log_keys(env), Ok(Some(_))) {
        tracing::warn!(
            "`{LOG_KEY_PATH}` in the node's folder is not encrypted and not used: delete it"
        );
    }
    let (disk, path) = (env.disk(), COSIGNER_KEY_PATH);
    let made = disk.create_dir_all("keys").and_then(|()| disk.sync_dir(""));
    made.map_err(|source| KeysError::Disk { path, source })
}

fn log_keys<E: Env>(env: &E) -> Result<Option<SigningKeys>, KeysError> {
    let Some(text) = secret_text(env, LOG_KEY_PATH)? else {
        return Ok(None);
    };
    let keys = SigningKeys::parse_secret_text(&text).map_err(|problem| KeysError::File {
        path: LOG_KEY_PATH,
        problem,
    })?;
    Ok(Some(keys))
}

/// The node's own key, made if there is none. The ledger names it for good, and nobody else has it, so
/// it has a second copy.
fn own_key<E: Env>(env: &E, origin: &str, node: NodeId) -> Result<CosignerKey, KeysError> {
    let path = COSIGNER_KEY_PATH;
    let disk = |source| KeysError::Disk { path, source };
    let found = match secret_text(env, path) {
        Ok(None) => {
            let key = CosignerKey::generate(origin, node, &mut |bytes| env.fill_random(bytes))?;
            return keep(env, key);
        }
        Err(refused @ KeysError::Mode { .. }) => return Err(refused),
        Ok(Some(text)) => CosignerKey::parse_secret_text(&text)
            .map_err(|problem| KeysError::File { path, problem }),
        Err(unreadable) => Err(unreadable),
    };
    let copy = copies::read(env.disk(), path).and_then(|copy| {
        let text = String::from_utf8(copy.bytes).ok()?;
        CosignerKey::parse_secret_text(&text).ok()
    });
    match (found, copy) {
        (Ok(found), Some(copy)) if found.public() == copy.public() => {
            // It may be the key of a process that died before the name was durable, and this one is
            // about to let it be named for good.
            env.disk().sync_dir("keys").map_err(disk)?;
            Ok(found)
        }
        (_, Some(copy)) => {
            tracing::error!(file = path, "it is not what was written: its copy is used");
            keep(env, copy)
        }
        (found, None) => keep(env, found?),
    }
}

fn keep<E: Env>(env: &E, key: CosignerKey) -> Result<CosignerKey, KeysError> {
    let path = COSIGNER_KEY_PATH;
    let text = key.to_secret_text();
    copies::write(env.disk(), path, "", text.as_bytes(), MODE_SECRET)
        .map_err(|source| KeysError::Disk { path, source })?;
    Ok(key)
}

fn secret_text<E: Env>(env: &E, path: &'static str) -> Result<Option<String>, KeysError> {
    let disk = |source| KeysError::Disk { path, source };
    let Some(stat) = env.disk().stat(path).map_err(disk)? else {
        return Ok(None);
    };
    if stat.mode & 0o077 != 0 {
        return Err(KeysError::Mode {
            path,
            mode: stat.mode,
        });
    }
    let bytes = env.disk().read(path).map_err(disk)?.unwrap_or_default();
    // People copy these files, and editors change what they save.
    let text = text::read(&bytes).map_err(|problem| KeysError::NotText { path, problem })?;
    Ok(Some(text))
}

#[cfg(test)]
mod tests;
