//! The trust policies from before recoveries, which `candor cluster recover` keeps beside the current
//! one: `FILE.before-recovery`, then `FILE.before-recovery-2`, and so on.
//!
//! A backup that ends before a recovery verifies only under the policy of its own time.

use std::path::{Path, PathBuf};

use crate::common::output::write_file;
use crate::common::session::read_text;

fn path(current: &Path, number: usize) -> PathBuf {
    let mut path = current.as_os_str().to_owned();
    path.push(".before-recovery");
    if number > 1 {
        path.push(format!("-{number}"));
    }
    path.into()
}

/// Returns the file and the text of each kept policy, newest first.
pub(crate) fn read(current: &Path) -> anyhow::Result<Vec<(PathBuf, String)>> {
    let mut kept = Vec::new();
    while let file = path(current, kept.len() + 1)
        && file.exists()
    {
        let text = read_text(&file)?;
        kept.push((file, text));
    }
    kept.reverse();
    Ok(kept)
}

/// Keeps the text of the policy that is about to be replaced.
pub(super) fn keep(current: &Path, text: &str) -> anyhow::Result<()> {
    let kept = read(current)?;
    if kept.iter().all(|(_, known)| known != text) {
        write_file(&path(current, kept.len() + 1), text.as_bytes())?;
    }
    Ok(())
}
