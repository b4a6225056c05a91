//! Lists the files with a directory's encrypted keys, and finds their damage without opening them.

use anyhow::ensure;

use super::directory::Writer;
use super::location::{Location, digest};

pub const FOLDER: &str = "keys";
pub const COPIES: u64 = 2;

/// Fails if a copy of a branch's newest set of keys is damaged, or if it has lost them all.
pub async fn require_intact_keys(branch: &Location) -> anyhow::Result<()> {
    const ADVICE: &str =
        "a restore needs these keys: restart `candor serve`, which stores them again";

    let had_keys = Writer::of(branch)
        .await?
        .is_some_and(|writer| writer.has_keys);
    let sets = list(branch).await?;
    ensure!(
        !had_keys || !sets.is_empty(),
        "the backup has lost its folder `{FOLDER}`, and {ADVICE}"
    );
    for (_, name) in sets.iter().rev().take(COPIES.try_into()?) {
        ensure!(
            !is_damaged(branch, name).await?,
            "the backup's `{name}` is damaged, and {ADVICE}"
        );
    }
    Ok(())
}

pub async fn is_damaged(branch: &Location, name: &str) -> anyhow::Result<bool> {
    let parts: Vec<_> = name.split('-').collect();
    let [_, expected, _] = parts.as_slice() else {
        return Ok(false);
    };
    // A newer set may have replaced it meanwhile.
    let bytes = branch.storage.read(name).await?;
    Ok(bytes.is_some_and(|bytes| checksum(&bytes) != *expected))
}

pub fn checksum(ciphertext: &[u8]) -> String {
    format!("{:.16}", digest(ciphertext))
}

/// Returns the sets with their numbers, oldest first. A `#` marks an interrupted write.
pub async fn list(branch: &Location) -> anyhow::Result<Vec<(u64, String)>> {
    let number = |name: &str| name.split(['/', '-']).nth(1)?.parse().ok();
    let names = branch
        .storage
        .list(FOLDER)
        .await?
        .unwrap_or_default()
        .into_keys();
    Ok(names
        .filter(|name| !name.contains('#'))
        .filter_map(|name| Some((number(&name)?, name)))
        .collect())
}
