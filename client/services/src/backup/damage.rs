//! Damage to the files of a backup, and contradictions between them.

use candor_storage::Storage;

/// A file is missing or differs from its digest. An error of the storage itself is not damage.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{path} is {}", if *.is_corrupt { "corrupt" } else { "missing" })]
pub(super) struct DamagedFile {
    pub(super) name: String,
    path: String,
    pub(super) is_corrupt: bool,
}

impl DamagedFile {
    pub(super) fn missing(storage: &Storage, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            path: storage.describe(name),
            is_corrupt: false,
        }
    }

    pub(super) fn corrupt(storage: &Storage, name: &str) -> Self {
        Self {
            is_corrupt: true,
            ..Self::missing(storage, name)
        }
    }
}

/// The copies of the manifest that are damaged.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join(", and "))]
pub(super) struct DamagedManifests(pub(super) Vec<DamagedFile>);

/// The files match their digests, but contradict the manifest or the ledger.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Contradiction(pub(super) String);

/// Separates damage, which can be repaired, from other errors.
pub(super) fn catch_damage<T>(result: anyhow::Result<T>) -> anyhow::Result<Result<T, DamagedFile>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error) => error.downcast().map(Err),
    }
}
