//! Files for the builder and the checker of [`candor_ledger::index`], which do no I/O themselves.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use candor_ledger::index::{Blob, Storage};
use candor_ledger::internal::is_log_file;

use crate::file::{self, AtomicWrite};

/// The size up to which a temporary file stays in memory, so that a small audit writes nothing.
const SPOOLED_LEN_MAX: usize = 16 << 20;

/// A directory that keeps an index between runs. Only one process may use it at a time.
#[derive(Clone, Debug)]
pub struct Directory(PathBuf);

impl Directory {
    /// Opens a directory, and creates it if it is missing. Only its owner can enter a new one,
    /// because the leaves show who has how many entries.
    pub fn open(path: &Path) -> io::Result<Self> {
        file::create_private_directory(path)?;
        Ok(Self(path.to_owned()))
    }

    /// Empties the index, so that it is rebuilt from the ledger. After a crash in between, opening
    /// the index finds it either empty or damaged.
    pub fn clear(&self) -> io::Result<()> {
        // The marks go first: without the other files, they would pass for an index without expiries.
        self.remove(&|name| name.starts_with("seals"))?;
        file::sync_directory(&self.0)?;
        self.remove(&|name| name == "cover" || is_log_file(name))?;
        file::sync_directory(&self.0)
    }
}

impl Storage for Directory {
    fn open(&self, name: &str) -> io::Result<Box<dyn Blob>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.0.join(name))?;
        let size = file.metadata()?.len();
        file::sync_directory(&self.0)?;
        Ok(SizedFile::boxed(file, size))
    }

    fn scratch(&self) -> io::Result<Box<dyn Blob>> {
        Ok(SizedFile::boxed(tempfile::tempfile_in(&self.0)?, 0))
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let new = self.0.join(format!("{name}.new"));
        let path = self.0.join(name);
        AtomicWrite::new(&path).temporary(&new).write(bytes)
    }

    fn remove(&self, is_obsolete: &dyn Fn(&str) -> bool) -> io::Result<()> {
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(is_obsolete) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

/// Storage for one pass over a ledger. Large files go to the system's temporary directory, and
/// nothing outlives the process.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Temporary;

impl Temporary {
    /// Creates the storage, without touching a disk.
    pub fn new() -> Self {
        Self
    }
}

impl Storage for Temporary {
    fn open(&self, _: &str) -> io::Result<Box<dyn Blob>> {
        self.scratch()
    }

    fn scratch(&self) -> io::Result<Box<dyn Blob>> {
        Ok(SizedFile::boxed(
            tempfile::spooled_tempfile(SPOOLED_LEN_MAX),
            0,
        ))
    }

    fn replace(&self, _: &str, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _: &dyn Fn(&str) -> bool) -> io::Result<()> {
        Ok(())
    }
}

/// The operations that differ between kinds of files.
trait Medium: io::Read + io::Write + io::Seek + Send + 'static {
    fn resize(&mut self, size: u64) -> io::Result<()>;
    fn persist(&self) -> io::Result<()>;
}

impl Medium for File {
    fn resize(&mut self, size: u64) -> io::Result<()> {
        self.set_len(size)
    }

    fn persist(&self) -> io::Result<()> {
        self.sync_all()
    }
}

impl Medium for tempfile::SpooledTempFile {
    fn resize(&mut self, size: u64) -> io::Result<()> {
        self.set_len(size)
    }

    fn persist(&self) -> io::Result<()> {
        Ok(())
    }
}

struct SizedFile {
    /// Every use seeks first, so a panic under the lock leaves nothing inconsistent.
    file: Mutex<Box<dyn Medium>>,
    size: u64,
}

impl SizedFile {
    fn boxed(file: impl Medium, size: u64) -> Box<dyn Blob> {
        let file: Box<dyn Medium> = Box::new(file);
        let file = Mutex::new(file);
        Box::new(Self { file, size })
    }

    fn file(&mut self) -> &mut dyn Medium {
        &mut **self.file.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Blob for SizedFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&self, offset: u64, target: &mut [u8]) -> io::Result<()> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(target)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let end = SeekFrom::Start(self.size);
        self.file().seek(end)?;
        self.file().write_all(bytes)?;
        self.size += u64::try_from(bytes.len()).map_err(io::Error::other)?;
        Ok(())
    }

    fn truncate(&mut self, size: u64) -> io::Result<()> {
        self.file().resize(size)?;
        self.size = size;
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file().persist()
    }
}
