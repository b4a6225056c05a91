//! Damage to the files of a backup, and contradictions between them.

use candor_storage::Storage;

/// A file is missing or differs from its digest. An error of the storage itself is not damage.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{path} is {}", if *.is_corrupt { "corrupt" } else { "missing" })]
pub struct DamagedFile {
    pub name: String,
    path: String,
    pub is_corrupt: bool,
}

impl DamagedFile {
    pub fn missing(storage: &Storage, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            path: storage.describe(name),
            is_corrupt: false,
        }
    }

    pub fn corrupt(storage: &Storage, name: &str) -> Self {
        Self {
            is_corrupt: true,
            ..Self::missing(storage, name)
        }
    }
}

/// The copies of the manifest that are damaged.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", and "))]
pub struct DamagedManifests(pub Vec<DamagedFile>);

/// The files match their digests, but contradict the manifest or the ledger.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Contradiction(pub String);

/// Separates damage, which can be repaired, from other errors.
pub fn catch_damage<T>(result: anyhow::Result<T>) -> anyhow::Result<Result<T, DamagedFile>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error) => error.downcast().map(Err),
    }
}
