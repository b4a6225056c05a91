//! Counts what waits in a spool's directory, without changing it.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use candor_ledger::time::Micros;

use super::directory::{PREFIX, SOURCE_PREFIX, has_prefix, is_segment, list};
use crate::file::{Event, EventOutline, Lines, decode};

/// The contents of a spool's directory at one moment.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SpoolSurvey {
    /// The records that running processes are sending.
    pub running: SpoolBacklog,
    /// The records that ended processes have left.
    pub abandoned: SpoolBacklog,
    /// The files to which damaged lines were moved.
    pub damaged_files: Vec<PathBuf>,
    /// The subdirectories of other users, whose records only they can send.
    pub foreign: Vec<PathBuf>,
}

/// Records in a spool. The ledger may already have those that were being sent.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct SpoolBacklog {
    /// The number of records.
    pub records: u64,
    /// The number of lines that fail their checksum.
    pub damaged_lines: u64,
    /// The size of the files.
    pub bytes: u64,
    /// The time at which the oldest record was written.
    pub oldest: Option<Micros>,
}

impl SpoolSurvey {
    /// Reads a directory, which processes may be using.
    ///
    /// # Errors
    /// Fails if the directory cannot be read, or has other files and none of a spool.
    pub fn of(root: &Path) -> io::Result<Self> {
        let paths = list(root)?;
        let mut survey = Self::default();
        let is_spool_file =
            |path: &PathBuf| has_prefix(path, PREFIX) || has_prefix(path, SOURCE_PREFIX);
        if !paths.is_empty() && !paths.iter().any(is_spool_file) {
            return Err(io::Error::other("no program has used it as a spool"));
        }

        for path in paths {
            if has_prefix(&path, PREFIX) {
                ignore_not_found(survey.add_subdirectory(&path))?;
            } else if path
                .extension()
                .is_some_and(|extension| extension.to_string_lossy().starts_with("damaged"))
            {
                survey.damaged_files.push(path);
            }
        }
        Ok(survey)
    }

    fn add_subdirectory(&mut self, path: &Path) -> io::Result<()> {
        let metadata = path.symlink_metadata()?;
        if !metadata.is_dir() {
            return Ok(());
        }
        if metadata.uid() != rustix::process::geteuid().as_raw() {
            if !list(path).is_ok_and(|files| files.is_empty()) {
                self.foreign.push(path.to_owned());
            }
            return Ok(());
        }

        // The lock is dropped at once, because it keeps other processes from taking over.
        let is_abandoned = candor_storage::file::try_lock(File::open(path)?)?.is_some();
        let backlog = if is_abandoned {
            &mut self.abandoned
        } else {
            &mut self.running
        };

        for segment in list(path)?.iter().filter(|file| is_segment(file)) {
            ignore_not_found(backlog.add_segment(segment))?;
        }
        Ok(())
    }
}

impl SpoolBacklog {
    fn add_segment(&mut self, path: &Path) -> io::Result<()> {
        let len = path.metadata()?.len();
        let mut lines = Lines::open(path)?;
        self.bytes += len;

        while let Some(line) = lines.read()? {
            match decode::<EventOutline>(line) {
                Some((time, Event::Spooled(..))) => {
                    self.records += 1;
                    self.oldest = Some(self.oldest.map_or(time, |oldest| oldest.min(time)));
                }
                Some(_) => {}
                None => self.damaged_lines += 1,
            }
        }
        Ok(())
    }
}

/// Running processes rename and remove files at any time.
fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
