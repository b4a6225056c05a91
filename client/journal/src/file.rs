//! The format of journal and spool segments: one JSON line per event.
//!
//! ```text
//! ["<CRC-32C of the rest of the line>",<microseconds since 1970>,<event>]
//! ```
//!
//! Releases before 0.1.0 wrote the event alone. Such lines are still read.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};

use candor_ledger::time::Micros;
use candor_runtime::now;
use candor_storage::file::AtomicWrite;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::record::{PendingRecord, SpoolRecord};

/// The files hold personal data in clear text, so only their owner may read them.
pub(crate) const FILE_MODE: u32 = 0o600;

/// The first number of ingested batches. Proxied calls are numbered separately, from 1 and without
/// gaps, so that a missing call is detectable.
pub(crate) const FIRST_INGEST_NUMBER: u64 = 1 << 62;

/// The length of the start of a line, up to the comma after the checksum.
const PREFIX_LEN: usize = 12;

const READ_BUFFER_BYTES: usize = 64 << 10;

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
    /// A batch of ingested records, which the sender may deliver again. Below
    /// [`FIRST_INGEST_NUMBER`], its number is one of the calls'.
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
pub(crate) type EventOutline = Event<IgnoredAny, IgnoredAny>;

impl Event {
    /// Appends the event to `out` as a line with the current time.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.encode_at(now(), out);
    }

    pub(crate) fn encode_at(&self, time: Micros, out: &mut Vec<u8>) {
        // The prefix holds the checksum of the rest, so it is filled in last.
        let start = out.len();
        out.extend([0; PREFIX_LEN]);
        out.extend(format!("{},", time.0).as_bytes());
        serde_json::to_writer(&mut *out, self).expect("invariant: strings and numbers serialize");
        out.push(b']');

        let (_, line) = out.split_at_mut(start);
        let (prefix, rest) = line.split_at_mut(PREFIX_LEN);
        prefix.copy_from_slice(prefix_for(rest).as_bytes());
        out.push(b'\n');
    }
}

fn prefix_for(rest: &[u8]) -> String {
    format!("[\"{:08x}\",", crc32c::crc32c(rest))
}

/// Returns a line's time and event, or `None` if the line is damaged. The time of a line without
/// a checksum is 0.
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

/// Decodes a line and encodes it again, for the fuzz targets. Returns `None` if it is damaged.
pub fn reencode_line(line: &[u8]) -> Option<Vec<u8>> {
    let (time, event) = decode::<Event>(line)?;
    let mut out = Vec::new();
    event.encode_at(time, &mut out);
    Some(out)
}

/// Reads a file line by line.
pub(crate) struct Lines {
    reader: BufReader<File>,
    line: Vec<u8>,
}

impl Lines {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            reader: BufReader::with_capacity(READ_BUFFER_BYTES, File::open(path)?),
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
    let temporary = path.with_extension("new");
    let write = AtomicWrite::new(path).temporary(&temporary).private();
    let bytes = write.write_with(|out| {
        let mut lines = Lines::open(path)?;
        while let Some(line) = lines.read()? {
            match decode::<EventOutline>(line).map(|(_, event)| event) {
                Some(Event::Header(..) | Event::Recorded(_)) => {}
                Some(Event::Started(number, _)) if !recorded.contains(&number) => {}
                Some(
                    Event::Finished(number, _)
                    | Event::Ingested(number, _)
                    | Event::Spooled(number, _),
                ) if !recorded.contains(&number) => batches += 1,
                // The line is damaged, or the ledger has its records.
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
    let mut lines = Lines::open(path)?;
    let mut damaged = Vec::new();
    while let Some(line) = lines.read()? {
        if decode::<Event>(line).is_none() {
            damaged.extend_from_slice(line);
            damaged.push(b'\n');
        }
    }

    let candidate = |number: u32| match number {
        1 => folder.join(name),
        _ => folder.join(format!("{name}-{number}")),
    };

    // Never overwrite another copy, and never fill the disk with those of repeated attempts.
    let is_usable =
        |copy: &PathBuf| !copy.exists() || fs::read(copy).is_ok_and(|bytes| bytes == damaged);
    let destination = (1..=u32::MAX)
        .map(candidate)
        .find(is_usable)
        .expect("invariant: there are fewer than 2^32 copies");

    let temporary = folder.join(format!("{name}.tmp"));
    let write = AtomicWrite::new(&destination).temporary(&temporary);
    write.private().write(damaged)?;
    Ok(destination)
}

/// Converts a length in memory to a length on disk.
pub(crate) fn byte_count(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}
