//! The damaged files that a restore has kept. Nobody can tell whose contents they have, so the next
//! erasure of anybody takes all of those, and leaves the entries.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use candor_client::internal::ErasureGuardExt as _;
use candor_client::{Client, ErasureGuard};
use candor_ledger::time::Micros;

use super::layout;

/// The start of such a folder's name. The time in seconds follows.
const PREFIX: &str = "damaged-";

/// The folder of a node's data that has the entries, and no contents.
const ENTRIES: &str = "ledger";

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps a damaged node's data, in which an expert may find more, and returns a warning.
pub(super) fn keep(damaged: &Path) -> anyhow::Result<String> {
    let now = candor_runtime::now().as_seconds();
    let kept = format!("{}/{PREFIX}{now}", layout::DATA);
    fs::rename(damaged, &kept)?;
    Ok(format!(
        "the damaged files may have more, and are kept in `{kept}`: examine them soon, because the \
         next erasure or retention run takes their contents"
    ))
}

/// Takes the contents out of the kept folders once they are due. It never returns.
pub(super) async fn watch() {
    let mut guard = None;
    let mut has_warned = false;
    loop {
        match erase_due(&mut guard).await {
            Ok(true) => return std::future::pending().await,
            Err(error) if !has_warned => {
                has_warned = true;
                tracing::warn!("cannot apply erasures to the damaged files yet: {error:#}");
            }
            _ => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether no contents are left.
async fn erase_due(guard: &mut Option<ErasureGuard>) -> anyhow::Result<bool> {
    let mut is_done = true;
    for (kept, path) in with_contents()? {
        let guard = if let Some(guard) = guard {
            guard
        } else {
            let client = Client::from_config(Path::new(layout::CLIENT_CONFIG))?;
            guard.insert(ErasureGuard::new(client))
        };

        if !guard.has_erased_since(kept).await? {
            is_done = false;
        } else if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    Ok(is_done)
}

/// Lists what may have contents, each with the time at which it was set aside.
fn with_contents() -> anyhow::Result<Vec<(Micros, PathBuf)>> {
    let mut found = Vec::new();
    for folder in fs::read_dir(layout::DATA)? {
        let folder = folder?;
        let name = folder.file_name();
        let seconds = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
        let Some(seconds) = seconds.and_then(|seconds| seconds.parse::<u64>().ok()) else {
            continue;
        };

        for part in fs::read_dir(folder.path())? {
            let part = part?;
            if part.file_name() != ENTRIES {
                found.push((Micros(seconds.saturating_mul(1_000_000)), part.path()));
            }
        }
    }
    Ok(found)
}
