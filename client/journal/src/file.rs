//! The format of journal and spool segments: one JSON line per event.
//!
//! ```text
//! ["<CRC-32C of the rest of the line>",<microseconds since 1970>,<event>]
//! ```
//!
//! Earlier releases wrote the event alone. Such lines are still read.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use candor_ledger::time::Micros;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::record::{PendingRecord, SpoolRecord};

/// The files hold personal data in clear text, so only their owner may read them.
pub(crate) const FILE_MODE: u32 = 0o600;
pub(crate) const DIRECTORY_MODE: u32 = 0o700;

/// The first number of ingested batches. Proxied calls are numbered separately, from 1 and without
/// gaps, so that a missing call is detectable.
pub(crate) const FIRST_INGEST_NUMBER: u64 = 1 << 62;

/// The length of the start of a line, up to the comma after the checksum.
const PREFIX_LEN: usize = 12;

/// One event. The serialized names are part of the stored format.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Event<Records = Vec<PendingRecord>, Spooled = SpoolRecord> {
    /// The first line of a journal's segment: the gateway's name and the next call number.
    #[serde(rename = "begins")]
    Header(String, u64),
    /// The start of a call, with its initial record fields as JSON.
    #[serde(rename = "began")]
    Started(u64, String),
    /// The outcome of a call.
    #[serde(rename = "ended")]
    Finished(u64, Records),
    /// A batch of ingested records, which the sender may deliver again.
    #[serde(rename = "told")]
    Ingested(u64, Records),
    /// A record in a spool.
    #[serde(rename = "spooled")]
    Spooled(u64, Spooled),
    /// The numbers whose records are now in the ledger.
    #[serde(rename = "recorded")]
    Recorded(Vec<u64>),
}

/// An event without its records.
pub(crate) type Outline = Event<IgnoredAny, IgnoredAny>;

impl Event {
    /// Appends the event to `out` as a line with the current time.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend([0; PREFIX_LEN]);
        out.extend(format!("{},", now().0).as_bytes());
        serde_json::to_writer(&mut *out, self).expect("invariant: strings and numbers serialize");
        out.push(b']');
        let (prefix, rest) = out.split_at_mut(start).1.split_at_mut(PREFIX_LEN);
        prefix.copy_from_slice(prefix_for(rest).as_bytes());
        out.push(b'\n');
    }
}

fn prefix_for(rest: &[u8]) -> String {
    format!("[\"{:08x}\",", crc32c::crc32c(rest))
}

/// Returns the time of the local clock.
pub(crate) fn now() -> Micros {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    Micros(u64::try_from(now.unwrap_or_default().as_micros()).unwrap_or(0))
}

/// Returns a line's time and event, or `None` if the line is damaged. The time of a line of an
/// earlier release is 0.
pub(crate) fn decode<E: DeserializeOwned>(line: &[u8]) -> Option<(Micros, E)> {
    if line.starts_with(b"{") {
        return Some((Micros(0), serde_json::from_slice(line).ok()?));
    }
    let (prefix, rest) = line.split_at_checked(PREFIX_LEN)?;
    if prefix != prefix_for(rest).as_bytes() {
        return None;
    }
    let (IgnoredAny, time, event) = serde_json::from_slice(line).ok()?;
    Some((Micros(time), event))
}

/// Reads a file line by line.
pub(crate) struct Lines {
    reader: BufReader<File>,
    line: Vec<u8>,
}

impl Lines {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            reader: BufReader::with_capacity(1 << 16, File::open(path)?),
            line: Vec::new(),
        })
    }

    /// Returns the next line. A last line without a newline is left out: that write was never
    /// acknowledged.
    pub(crate) fn read(&mut self) -> io::Result<Option<&[u8]>> {
        self.line.clear();
        self.reader.read_until(b'\n', &mut self.line)?;
        Ok(self.line.strip_suffix(b"\n"))
    }
}

/// The size of a file, and its number of lines that hold records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    pub(crate) bytes: u64,
    pub(crate) batches: usize,
}

/// Atomically rewrites a file without its damaged lines, and without the lines of the numbers in
/// `recorded`.
pub(crate) fn compact(path: &Path, recorded: &BTreeSet<u64>) -> io::Result<Size> {
    let mut batches = 0;
    let bytes = write_atomically(path, &path.with_extension("new"), |out| {
        let mut lines = Lines::open(path)?;
        while let Some(line) = lines.read()? {
            match decode::<Outline>(line).map(|(_, event)| event) {
                Some(Event::Header(..) | Event::Recorded(_)) => {}
                Some(Event::Started(number, _)) if !recorded.contains(&number) => {}
                Some(
                    Event::Finished(number, _)
                    | Event::Ingested(number, _)
                    | Event::Spooled(number, _),
                ) if !recorded.contains(&number) => batches += 1,
                _ => continue,
            }
            out.write_all(line)?;
            out.write_all(b"\n")?;
        }
        // Without this line, a replay could take the missing numbers for damaged ones.
        let mut last = Vec::new();
        Event::Recorded(recorded.iter().copied().collect()).encode(&mut last);
        out.write_all(&last)
    })?;
    Ok(Size { bytes, batches })
}

/// Copies the damaged lines of a file to a new file in `folder`, and returns that file's path.
pub(crate) fn preserve_damaged(path: &Path, folder: &Path, name: &str) -> io::Result<PathBuf> {
    // Never overwrite an earlier copy.
    let candidate = |number: u32| match number {
        1 => folder.join(name),
        _ => folder.join(format!("{name}-{number}")),
    };
    let unused = (1..=u32::MAX)
        .map(candidate)
        .find(|candidate| !candidate.exists());
    let destination = unused.expect("invariant: there are fewer than 2^32 copies");
    write_atomically(&destination, &folder.join(format!("{name}.tmp")), |out| {
        let mut lines = Lines::open(path)?;
        while let Some(line) = lines.read()? {
            if decode::<Event>(line).is_none() {
                out.write_all(line)?;
                out.write_all(b"\n")?;
            }
        }
        Ok(())
    })?;
    Ok(destination)
}

/// Durably creates or replaces `path`, and returns its size. A crash leaves either the old file or
/// the new one, and possibly `temporary`.
pub(crate) fn write_atomically(
    path: &Path,
    temporary: &Path,
    write: impl FnOnce(&mut BufWriter<&File>) -> io::Result<()>,
) -> io::Result<u64> {
    let file = create_private(temporary)?;
    let mut out = BufWriter::new(&file);
    let written = write(&mut out)
        .and_then(|()| out.flush())
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(temporary, path));
    if written.is_err() {
        // It may hold contents, and takes space on a disk that may be full.
        let _ = fs::remove_file(temporary);
    }
    written?;
    sync_parent(path)?;
    Ok(file.metadata()?.len())
}

/// Creates or empties a file that only its owner can read.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    options.mode(FILE_MODE).open(path)
}

/// Makes the creation, renaming or removal of `path` durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}

/// Converts a length in memory to a length on disk.
pub(crate) fn len_of(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}
