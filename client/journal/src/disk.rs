//! Writes that a full or failing disk can refuse, and the space that is set aside for them.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::file::{FILE_MODE, byte_count};

pub(crate) const RESERVE_FILE: &str = "reserve";

/// Enough for the outcomes of 1,024 calls at 4 KiB each.
const RESERVE_BYTES: u64 = 4 << 20;

/// The reserve takes at most this part of a small file system.
const RESERVE_DIVISOR: u64 = 16;

/// The space that a write may need beyond its length, for whole blocks and metadata.
const WRITE_OVERHEAD_BYTES: u64 = 8 << 10;

/// The size of the buffer with which a file is filled or rewritten.
const BLOCK_BYTES: usize = 64 << 10;

/// A file whose only purpose is to take up space, which it gives to writes that must not fail.
pub(crate) struct Reserve {
    path: PathBuf,
    file: File,
    len: u64,
    target: u64,
}

impl Reserve {
    /// Opens the reserve as it is, because the disk may be full.
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        let path = folder.join(RESERVE_FILE);
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(&path)?;

        let share = Space::measure(folder).map(|space| space.total / RESERVE_DIVISOR);
        Ok(Self {
            len: file.metadata()?.len(),
            target: share.unwrap_or(RESERVE_BYTES).min(RESERVE_BYTES),
            path,
            file,
        })
    }

    /// Grows the reserve to its full size, or as far as the disk allows.
    pub(crate) fn refill(&mut self) -> io::Result<()> {
        if self.len >= self.target {
            return Ok(());
        }

        // A file system may compress zeros to nothing.
        let mut block = vec![0_u8; BLOCK_BYTES];
        rand::fill(block.as_mut_slice());

        while self.len < self.target {
            block.truncate(usize::try_from(self.target - self.len).unwrap_or(usize::MAX));
            let written = write_at(&self.file, &self.path, &block, self.len);
            self.len = self.file.metadata()?.len();
            match written {
                Err(error) if error.kind() == ErrorKind::FileTooLarge => self.target = self.len,
                written => written?,
            }
        }
        Ok(())
    }

    /// Runs a write of `len` bytes, and repeats it with more of the reserve while it lacks space.
    /// Only a little is released at a time, because other programs on the disk can take it too.
    pub(crate) fn spend_on<T>(
        &mut self,
        len: u64,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut step = len + WRITE_OVERHEAD_BYTES;
        loop {
            match write() {
                Err(error) if is_out_of_space(&error) && len < self.len => {
                    let rest = self.len.saturating_sub(step);
                    self.file.set_len(rest)?;
                    self.len = rest;
                    // Some file systems reuse blocks only once their release is durable.
                    let _ = self.file.sync_all();
                    step *= 2;
                }
                result => return result,
            }
        }
    }
}

/// The size of a file system, in bytes.
pub(crate) struct Space {
    pub(crate) total: u64,
    pub(crate) free: u64,
}

impl Space {
    /// Returns `None` if the file system does not report its size.
    fn measure(folder: &Path) -> Option<Self> {
        #[cfg(test)]
        if let Some(space) = crate::tests::disk::space(folder) {
            return Some(space);
        }

        let stat = rustix::fs::statvfs(folder).ok()?;
        if stat.f_blocks == 0 {
            return None;
        }
        Some(Self {
            total: stat.f_blocks.saturating_mul(stat.f_frsize),
            free: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }
}

/// Returns `false` if a write of `len` bytes is bound to fail. Trying it would fill the disk for a
/// moment, and so fail other writes too.
pub(crate) fn has_room(folder: &Path, len: u64) -> bool {
    Space::measure(folder).is_none_or(|space| space.free >= len)
}

/// Writes to a file. `location` is its path or its directory, by which tests select a faulty disk.
#[cfg_attr(not(test), expect(unused_variables, reason = "only tests use it"))]
pub(crate) fn write_at(file: &File, location: &Path, bytes: &[u8], offset: u64) -> io::Result<()> {
    #[cfg(test)]
    crate::tests::disk::check_write(file, location, bytes, offset)?;
    file.write_all_at(bytes, offset)
}

/// Flushes a file's data to the disk. `location` is as for [`write_at`].
#[cfg_attr(not(test), expect(unused_variables, reason = "only tests use it"))]
pub(crate) fn sync(file: &File, location: &Path) -> io::Result<()> {
    #[cfg(test)]
    crate::tests::disk::check_sync(location)?;
    file.sync_data()
}

/// Writes a file's bytes again after a failed flush. The kernel has marked them as written, so the
/// next flush would otherwise succeed without them.
pub(crate) fn rewrite(file: &File, location: &Path) -> io::Result<()> {
    let mut block = vec![0; BLOCK_BYTES];
    let mut offset = 0;
    loop {
        let len = file.read_at(&mut block, offset)?;
        let (read, _) = block.split_at(len);
        if read.is_empty() {
            return Ok(());
        }

        write_at(file, location, read, offset)?;
        offset += byte_count(read);
    }
}

fn is_out_of_space(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded
    )
}
