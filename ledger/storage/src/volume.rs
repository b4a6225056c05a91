//! The space that a directory takes, and that is left beside it. Unstable.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, fs, io};

/// The header in which a health route states a [`Volume`].
pub const HEADER: &str = "x-candor-volume";

const MEASURE_INTERVAL: Duration = Duration::from_mins(1);

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

#[derive(Clone, Copy, Debug)]
pub struct Volume {
    pub used: u64,
    pub free: u64,
}

/// Measures a directory at most once a minute, because anybody may call a health route.
pub struct VolumeMeter {
    directory: PathBuf,
    last: Mutex<(Option<Instant>, String)>,
}

impl Volume {
    pub fn measure(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            free: free_bytes(directory)?,
            used: used_bytes(directory),
        })
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (used, free) = text.strip_prefix("used=")?.split_once(", free=")?;
        Some(Self {
            used: used.parse().ok()?,
            free: free.parse().ok()?,
        })
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "used={}, free={}", self.used, self.free)
    }
}

impl VolumeMeter {
    pub fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            last: Mutex::default(),
        }
    }

    /// Returns the header. Its value is empty if the directory cannot be measured.
    pub fn header(&self) -> [(&'static str, String); 1] {
        let (measured, value) = &mut *self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if measured.is_none_or(|at| at.elapsed() >= MEASURE_INTERVAL) {
            *value = Volume::measure(&self.directory)
                .map(|volume| volume.to_string())
                .unwrap_or_default();
            *measured = Some(Instant::now());
        }
        [(HEADER, value.clone())]
    }
}

pub fn free_bytes(directory: &Path) -> io::Result<u64> {
    let volume = rustix::fs::statvfs(directory)?;
    Ok(volume.f_bavail.saturating_mul(volume.f_frsize))
}

/// Files come and go while they are counted, so errors count as nothing.
pub fn used_bytes(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(file) if file.is_dir() => used_bytes(&entry.path()),
        Ok(file) => file.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    };
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(size)
        .sum()
}
