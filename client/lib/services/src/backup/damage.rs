//! Damage to a file of a backup, which a run can repair.

use candor_storage::Storage;

/// A file is missing or differs from its digest. An error of the storage itself is not damage.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{path} is {state}")]
pub(super) struct DamagedFile {
    pub(super) name: String,
    path: String,
    state: &'static str,
}

impl DamagedFile {
    pub(super) fn missing(storage: &Storage, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            path: storage.describe(name),
            state: "missing",
        }
    }

    pub(super) fn corrupt(storage: &Storage, name: &str) -> Self {
        Self {
            state: "corrupt",
            ..Self::missing(storage, name)
        }
    }
}

/// Separates damage, which can be repaired, from other errors.
pub(super) fn catch_damage<T>(result: anyhow::Result<T>) -> anyhow::Result<Result<T, DamagedFile>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error) => error.downcast().map(Err),
    }
}
