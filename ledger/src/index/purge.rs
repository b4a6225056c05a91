//! Deletes the leaves of expired entries from the log.

use std::io;

use super::expiries::{LEAVES, SEALS, file_name};
use super::log::{LeafLog, SealMark, checksum, damaged_leaves};
use super::sort::{READ_LEAVES, read_leaves, split};
use super::storage::{Buffered, IndexError};

impl LeafLog {
    /// Copies the log without those leaves, and removes the old files. It does nothing unless there
    /// are such leaves, and the newest entry is a seal.
    pub(super) fn purge(&mut self) -> Result<(), IndexError> {
        let size = self.sealed.size;
        if self.current.size != size || !self.expiries.needs_purge() {
            return Ok(());
        }

        self.sync()?;
        let mut leaves = self.create(&file_name(LEAVES, size))?;
        let mut marks = self.create(&file_name(SEALS, size))?;
        let sealed = self.copy(&mut leaves, &mut marks)?;
        let leaves = leaves.finish()?;
        let marks = marks.finish()?;

        self.write_unless_failed(|log| {
            log.expiries.commit_purge(&*log.storage, size)?;
            log.leaves = Buffered::new(leaves);
            log.marks = marks;
            log.sealed = sealed;
            log.current = sealed;
            log.expiries.remove_unused(&*log.storage)
        })
    }

    fn create(&self, name: &str) -> io::Result<Buffered> {
        let mut blob = self.storage.open(name)?;
        blob.truncate(0)?;
        Ok(Buffered::new(blob))
    }

    /// Copies the leaves that remain, and the marks with their new numbers. Returns the last mark.
    fn copy(
        &mut self,
        leaves: &mut Buffered,
        marks: &mut Buffered,
    ) -> Result<SealMark, IndexError> {
        self.write_unless_failed(|log| log.leaves.flush().map(drop))?;

        let mut old = SealMark::START;
        let mut new = SealMark::START;
        for at in 0..self.written_marks() {
            let mark = self.written_mark(at)?;
            let mut sum = old.sum;
            for part in split(old.leaves..mark.leaves, READ_LEAVES) {
                for leaf in read_leaves(self.leaves.flush()?, part)? {
                    sum = sum.wrapping_add(checksum(leaf));
                    if !self.expiries.contains(leaf.seq()) {
                        leaves.append(&leaf.to_bytes())?;
                        new.count(leaf);
                    }
                }
            }

            // The copy gets new checksums, which must not cover up damage.
            if sum != mark.sum {
                return Err(damaged_leaves());
            }
            new = SealMark {
                leaves: new.leaves,
                sum: new.sum,
                ..mark
            };
            marks.append(&new.encode())?;
            old = mark;
        }
        Ok(new)
    }
}
