//! Appends lines to a file that a log shipper reads.
//!
//! A shipper reads a file again from its start if the file shrinks. So after a crash, the bytes
//! that the cursor does not cover are kept if they are what the feed writes next, and a torn line
//! is completed.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use candor_storage::file::{sync_parent, try_lock};

/// The bytes at the end of the file that are examined: more than one batch.
const TAIL_LEN_MAX: u64 = 1 << 20;

pub(super) struct LineFile {
    path: PathBuf,
    file: File,
    /// The length up to which the file holds delivered lines.
    confirmed: u64,
    /// The bytes after that, left by a process that died.
    unconfirmed: Vec<u8>,
}

impl LineFile {
    /// Opens or creates the file. `confirmed` is its length according to the cursor.
    pub(super) fn open(path: &Path, confirmed: Option<u64>) -> anyhow::Result<Self> {
        let open = || {
            let file = open_locked(path)?;
            let (confirmed, unconfirmed) = split_unconfirmed(&file, confirmed)?;
            anyhow::Ok(Self {
                path: path.to_owned(),
                file,
                confirmed,
                unconfirmed,
            })
        };
        open().with_context(|| format!("cannot append to `{}`", path.display()))
    }

    pub(super) fn confirmed_len(&self) -> u64 {
        self.confirmed
    }

    /// Appends complete lines, which are durable on return.
    pub(super) fn append(&mut self, lines: &[u8]) -> anyhow::Result<()> {
        if self.is_rotated() {
            *self = Self::open(&self.path, None)?;
        }
        self.write(lines)
            .with_context(|| format!("cannot append to `{}`", self.path.display()))
    }

    fn is_rotated(&self) -> bool {
        let id = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        fs::metadata(&self.path).map(id).ok() != self.file.metadata().map(id).ok()
    }

    fn write(&mut self, lines: &[u8]) -> anyhow::Result<()> {
        let mut written_len = 0;
        let expected = self.confirmed + u64::try_from(self.unconfirmed.len())?;
        if self.file.metadata()?.len() != expected {
            // Log rotation has truncated the file in place.
            self.unconfirmed.clear();
        } else if lines.starts_with(&self.unconfirmed) || self.unconfirmed.starts_with(lines) {
            // The previous process wrote these same bytes before it died.
            written_len = lines.len().min(self.unconfirmed.len());
            self.unconfirmed.drain(..written_len);
        } else {
            // It wrote something else. Complete lines stay, and only a torn one is cut off.
            let complete = u64::try_from(complete_len(&self.unconfirmed))?;
            self.file.set_len(self.confirmed + complete)?;
            self.unconfirmed.clear();
        }

        self.file.write_all(lines.split_at(written_len).1)?;
        self.file.sync_data()?;
        let len = self.file.metadata()?.len();
        self.confirmed = len.saturating_sub(u64::try_from(self.unconfirmed.len())?);
        Ok(())
    }
}

fn open_locked(path: &Path) -> anyhow::Result<File> {
    ensure!(
        fs::metadata(path).map_or(true, |metadata| metadata.is_file()),
        "it is not a regular file; to write to a pipe, omit --out"
    );

    let mut options = File::options();
    options.read(true).append(true).create(true).mode(0o640);
    let file = try_lock(options.open(path)?)?.context("another feed is writing to it")?;
    sync_parent(path)?;
    Ok(file)
}

/// Returns the length of the delivered part of a file, and the bytes after it.
fn split_unconfirmed(file: &File, confirmed: Option<u64>) -> anyhow::Result<(u64, Vec<u8>)> {
    let len = file.metadata()?.len();
    let start = len.saturating_sub(TAIL_LEN_MAX);
    let mut tail = vec![0; usize::try_from(len - start)?];
    file.read_exact_at(&mut tail, start)?;

    let (complete, torn) = tail.split_at(complete_len(&tail));
    // After a power failure, a file can end in zeros.
    let is_ours = confirmed.is_some() && (start == 0 || !complete.is_empty());
    ensure!(
        torn.first()
            .is_none_or(|byte| is_ours && b"{\0".contains(byte)),
        "its last line is incomplete, and this feed did not write it"
    );

    // The cursor's length means nothing in a file that was rotated since.
    let starts_line = |at: &usize| match at.checked_sub(1) {
        Some(before) => tail.get(before) == Some(&b'\n'),
        None => start == 0,
    };
    let at = confirmed.and_then(|len| usize::try_from(len.checked_sub(start)?).ok());
    let at = at.filter(starts_line).unwrap_or(complete.len());
    Ok((start + u64::try_from(at)?, tail.split_off(at)))
}

/// Returns the length up to and including the last LF.
fn complete_len(bytes: &[u8]) -> usize {
    let last = bytes.iter().rposition(|byte| *byte == b'\n');
    last.map_or(0, |at| at + 1)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use super::*;

    fn resume(existing: &str, confirmed: Option<u64>, batches: &[&str]) -> anyhow::Result<String> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("feed.jsonl");
        fs::write(&path, existing)?;
        let mut file = LineFile::open(&path, confirmed)?;
        for batch in batches {
            file.append(batch.as_bytes())?;
        }
        let text = fs::read_to_string(&path)?;
        assert_eq!(file.confirmed_len(), u64::try_from(text.len())?);
        Ok(text)
    }

    #[test]
    fn a_write_that_was_cut_at_any_byte_is_completed_without_duplicates() {
        let all = "{0}\n{1}\n{2}\n{3}\n";
        for cut in 4..=all.len() {
            let text = resume(&all[..cut], Some(4), &["{1}\n", "{2}\n{3}\n"]);
            assert_eq!(text.unwrap(), all, "cut at {cut}");
        }
    }

    #[test]
    fn only_a_torn_line_of_the_feed_is_ever_removed() {
        for (existing, confirmed, expected) in [
            ("{0}\n{other}\n{to", 4, "{0}\n{other}\n{1}\n"),
            ("{0}\n\0\0\0", 4, "{0}\n{1}\n"),
            ("{rotated}\n{to", 4, "{rotated}\n{1}\n"),
            ("{to", 400, "{1}\n"),
        ] {
            assert_eq!(
                resume(existing, Some(confirmed), &["{1}\n"]).unwrap(),
                expected
            );
        }
        resume("{\"foreign\": true}", None, &[]).unwrap_err();
        resume("{0}\nforeign", Some(4), &[]).unwrap_err();
    }
}
