//! How far a background task has read the ledger, so that a restart does not begin at entry 0.
//!
//! ```text
//! file   "CANDORBM" | u32 format = 1 | u32 length = 16 | u64 setting | u64 size
//!        | SHA3-256 of all before
//! ```
//!
//! A bookmark is only a hint. If it is missing or damaged, the task begins at entry 0.

use std::time::Duration;

use candor_ledger::codec::Writer;
use candor_ledger::ids::TreeSize;
use tokio::time::Instant;

use crate::data::store::framed;
use crate::env::{Disk, MODE_PUBLIC};

const MAGIC: [u8; 8] = *b"CANDORBM";
const FORMAT: u32 = 1;

/// The minimum time between two saves, because each waits for the disk.
const SAVE_INTERVAL: Duration = Duration::from_mins(1);

/// The saved position of one task.
pub(super) struct Bookmark {
    file: &'static str,
    /// A position that was saved under another value of the task's setting is ignored.
    setting: u64,
    saved_at: Instant,
}

impl Bookmark {
    pub(super) fn new(file: &'static str, setting: u64, now: Instant) -> Self {
        Self {
            file,
            setting,
            saved_at: now,
        }
    }

    /// Returns the saved position, if it is within a ledger of `size` entries.
    pub(super) fn load(&self, disk: &impl Disk, size: TreeSize) -> Option<TreeSize> {
        let bytes = disk.read(self.file).ok()??;
        let mut body = framed::decode(&bytes, MAGIC, FORMAT).ok()?;
        let setting = body.u64_le().ok()?;
        let position = TreeSize(body.u64_le().ok()?);
        (setting == self.setting && position <= size).then_some(position)
    }

    /// Saves that the task is done with the first `position` entries, unless a save was recent.
    pub(super) fn save_if_due(&mut self, disk: &impl Disk, position: TreeSize, now: Instant) {
        if now.saturating_duration_since(self.saved_at) < SAVE_INTERVAL {
            return;
        }
        self.saved_at = now;

        if let Err(error) = self.save(disk, position) {
            tracing::warn!(problem = %error, file = self.file, "cannot save a position");
        }
    }

    /// Saves a position durably.
    pub(super) fn save(&self, disk: &impl Disk, position: TreeSize) -> std::io::Result<()> {
        let mut body = Writer::default();
        body.u64_le(self.setting).u64_le(position.0);
        let bytes = framed::encode(MAGIC, FORMAT, &body.finish());
        disk.write_durable(self.file, &bytes, MODE_PUBLIC)
    }

    /// Makes the task begin at entry 0 next time.
    pub(super) fn clear(&self, disk: &impl Disk) -> std::io::Result<()> {
        match disk.stat(self.file)? {
            Some(_) => disk.remove_file(self.file),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::env::sim::SimDisk;

    #[test]
    fn only_an_intact_position_within_the_ledger_and_under_the_same_setting_is_resumed() {
        let disk = SimDisk::new();
        let start = Instant::now();
        let size = TreeSize(9);
        let mut bookmark = Bookmark::new("position", 1, start);
        bookmark.save_if_due(&disk, size, start + SAVE_INTERVAL / 2);
        assert_eq!(bookmark.load(&disk, size), None);
        bookmark.save_if_due(&disk, size, start + SAVE_INTERVAL);
        assert_eq!(bookmark.load(&disk, size), Some(size));

        assert_eq!(bookmark.load(&disk, TreeSize(8)), None);
        assert_eq!(Bookmark::new("position", 2, start).load(&disk, size), None);
        let damaged = disk.fork();
        damaged.flip_bit("position", 24, 0).unwrap();
        assert_eq!(bookmark.load(&damaged, size), None);
        bookmark.clear(&disk).unwrap();
        assert_eq!(bookmark.load(&disk, size), None);
    }
}
