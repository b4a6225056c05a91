//! Tests of the way from the disk to the ledger, and the fixtures of all tests.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

pub(crate) mod disk;
mod ledger;
mod packing;
mod recorder;
mod spool;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::disk::RESERVE_FILE;

/// Long enough that only a hang causes a failure.
const TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) async fn until(goal: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {goal}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) fn content(role: &str, text: &str) -> (String, String, String) {
    (role.into(), "text/plain".into(), STANDARD.encode(text))
}

/// Lists the files in and below a directory.
fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten();
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    paths.flat_map(|entry| below(entry.path())).collect()
}

/// Returns the text of all files but the reserve, and checks that only their owner can read them.
pub(crate) fn stored_text(folder: &Path) -> String {
    let read = |path: PathBuf| {
        let mode = path.metadata().ok()?.permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{}", path.display());
        if path.ends_with(RESERVE_FILE) {
            return None;
        }
        fs::read_to_string(path).ok()
    };
    files(folder).into_iter().filter_map(read).collect()
}
