//! The watcher's two keys.

use std::path::Path;

use candor_ledger::signing::WitnessKey;
use candor_ledger::text;
use zeroize::Zeroizing;

use super::error::WatchError;
use super::state_dir::{self, StateDir};

const CHECKER_FILE: &str = "checker.key";
const WITNESS_FILE: &str = "witness.key";

/// A cosignature does not say how much its signer checked, so each promise has its own key.
pub(super) struct WatcherKeys {
    /// Signs only heads up to which the watcher has replayed the ledger.
    pub(super) checker: WitnessKey,
    /// Signs the heads of any configured log that extend the earlier ones.
    pub(super) witness: WitnessKey,
}

impl WatcherKeys {
    /// Reads the keys, if they were created. This needs no lock, since they never change.
    pub(super) fn read(root: &Path) -> Result<Option<Self>, WatchError> {
        let checker = read_key(&root.join(CHECKER_FILE))?;
        let witness = read_key(&root.join(WITNESS_FILE))?;
        let keys = checker.zip(witness);
        Ok(keys.map(|(checker, witness)| Self { checker, witness }))
    }

    /// Creates the keys that do not exist yet.
    pub(super) fn create(dir: &StateDir, name: &str) -> Result<Self, WatchError> {
        let read_or_create = |file: &str, name: &str| {
            if let Some(key) = read_key(&dir.path(file))? {
                return Ok(key);
            }

            let key = WitnessKey::generate(name, &mut |bytes| rand::fill(bytes))
                .map_err(|error| WatchError::Fatal(format!("--init: {error}")))?;
            dir.write(file, &key.to_secret_text())?;
            Ok::<_, WatchError>(key)
        };

        // The longer name first, so that an invalid name creates nothing.
        Ok(Self {
            checker: read_or_create(CHECKER_FILE, &format!("{name}/checker"))?,
            witness: read_or_create(WITNESS_FILE, name)?,
        })
    }
}

fn read_key(path: &Path) -> Result<Option<WitnessKey>, WatchError> {
    let Some(saved) = state_dir::read(path)?.map(Zeroizing::new) else {
        return Ok(None);
    };

    let text = text::read(saved.as_bytes()).map_err(|error| WatchError::file(path, error))?;
    WitnessKey::parse_secret_text(&Zeroizing::new(text))
        .map(Some)
        .map_err(|error| WatchError::file(path, error))
}
