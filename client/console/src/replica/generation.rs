//! The file `generation`, by which processes that share a directory notice a rewrite of segments.
//!
//! ```text
//! <position of the newest removal that the files reflect> <random number>
//! <first entry of each segment that is being rewritten, if any>
//! ```

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use candor_storage::file;

const FILE: &str = "generation";

/// The text of the file. It is empty until the first rewrite.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Generation(String);

impl Generation {
    pub(super) fn read(replica: &Path) -> Self {
        Self(fs::read_to_string(replica.join(FILE)).unwrap_or_default())
    }

    /// Starts a new generation.
    pub(super) fn write(replica: &Path, removal: u64, unfinished: &[u64]) -> anyhow::Result<()> {
        let starts: Vec<_> = unfinished.iter().map(u64::to_string).collect();
        let random: u64 = rand::random();
        let text = format!("{removal} {random}\n{}\n", starts.join(" "));

        let path = replica.join(FILE);
        file::replace(&path, text).with_context(|| format!("cannot write `{}`", path.display()))
    }

    /// Returns the position of the newest removal that the files reflect, or 0.
    pub(super) fn removal(&self) -> u64 {
        let first = self.0.split(' ').next();
        first.and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// Returns the segments of a rewrite that is in progress, or was interrupted.
    pub(super) fn unfinished(&self) -> Vec<u64> {
        let line = self.0.lines().nth(1).unwrap_or_default();
        let starts = line.split(' ');
        starts.filter_map(|text| text.parse().ok()).collect()
    }
}
