//! The file format of journals and spool segments: one JSON line per event.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::record::{PendingBatch, PendingRecord, SpoolRecord};

/// The files hold personal data in clear text, so only their owner may read them.
pub(crate) const FILE_MODE: u32 = 0o600;

/// The first sequence number of ingested batches. Proxied calls are numbered separately, from 1 and
/// without gaps, so that a missing call is detectable.
pub(crate) const FIRST_INGEST_NUMBER: u64 = 1 << 62;

/// A lower bound on the length of a line that assigns a sequence number.
const MIN_LINE_LEN: u64 = 12;

/// The placeholder for the fields of a call whose line is unreadable.
pub(crate) const UNKNOWN: &str = "unknown: its line in the journal is damaged";

/// One line of the journal. The serialized names are part of the stored format.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum JournalLine {
    /// The first line of a file: the gateway's name and the next call number.
    #[serde(rename = "begins")]
    Header(String, u64),
    /// The start of a call, with its initial record fields as JSON.
    #[serde(rename = "began")]
    Started(u64, String),
    /// The outcome of a call.
    #[serde(rename = "ended")]
    Finished(u64, Vec<PendingRecord>),
    /// A batch of ingested records, which the sender may deliver again.
    #[serde(rename = "told")]
    Ingested(u64, Vec<PendingRecord>),
    /// A record in a spool.
    #[serde(rename = "spooled")]
    Spooled(u64, SpoolRecord),
    /// The numbers whose records are now in the ledger.
    #[serde(rename = "recorded")]
    Recorded(Vec<u64>),
}

/// The live contents of a file.
pub(crate) struct State {
    /// The next call number.
    pub(crate) next: u64,
    /// The next number for an ingested batch.
    pub(crate) next_ingest: u64,
    pub(crate) open: BTreeMap<u64, String>,
    /// The offset and length of each pending line in the file.
    pub(crate) pending: BTreeMap<u64, (u64, usize)>,
    /// The total length of the pending lines.
    pub(crate) live_bytes: usize,
    pub(crate) file: Option<Arc<File>>,
    pub(crate) len: u64,
    /// The total length of the unreadable lines.
    pub(crate) damaged: u64,
}

impl Default for State {
    fn default() -> Self {
        Self {
            next: 1,
            next_ingest: FIRST_INGEST_NUMBER,
            open: BTreeMap::new(),
            pending: BTreeMap::new(),
            live_bytes: 0,
            file: None,
            len: 0,
            damaged: 0,
        }
    }
}

impl State {
    /// Replays the file, if it exists, and returns the state and the gateway's name.
    pub(crate) fn read(path: &Path) -> io::Result<(Self, Option<String>)> {
        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok((Self::default(), None));
            }
            Err(error) => return Err(error),
        };
        let (mut state, mut name) = (Self::default(), None);
        let mut reader = BufReader::new(&file);
        let mut line = Vec::new();
        let mut trailing_damaged = 0;
        while reader.read_until(b'\n', &mut line)? > 0 {
            let len = line.len();
            // Ignore a last line without a newline: that write was never acknowledged.
            if let Some(text) = line.strip_suffix(b"\n") {
                if let Ok(parsed) = serde_json::from_slice::<JournalLine>(text) {
                    if !matches!(parsed, JournalLine::Recorded(_)) {
                        trailing_damaged = 0;
                    }
                    state.open_skipped_calls(&parsed);
                    state.apply(&parsed, (state.len, text.len()));
                    if let JournalLine::Header(gateway_name, _) = parsed {
                        name = Some(gateway_name);
                    }
                } else {
                    trailing_damaged += 1;
                    state.damaged += u64::try_from(len).unwrap_or(0);
                }
            }
            state.len += u64::try_from(len).unwrap_or(0);
            line.clear();
        }
        // Damaged lines at the end may have assigned numbers, which must not be reused.
        for _ in 0..trailing_damaged {
            state.open.insert(state.next, UNKNOWN.to_owned());
            state.next += 1;
        }
        state.file = Some(Arc::new(file));
        Ok((state, name))
    }

    /// Opens a placeholder call for each number that `line` skips. Numbers are assigned in order,
    /// so a skipped number was on a damaged line.
    fn open_skipped_calls(&mut self, line: &JournalLine) {
        let max_skipped = self.damaged / MIN_LINE_LEN;
        if let JournalLine::Started(call, _) | JournalLine::Finished(call, _) = line
            && (1..=max_skipped).contains(&call.saturating_sub(self.next))
        {
            let skipped = self.next..*call;
            self.open
                .extend(skipped.map(|number| (number, UNKNOWN.to_owned())));
        }
    }

    pub(crate) fn apply(&mut self, line: &JournalLine, location: (u64, usize)) {
        match line {
            JournalLine::Header(_, next) => self.next = self.next.max(*next),
            JournalLine::Started(call, fields) => {
                self.next = self.next.max(call + 1);
                self.open.insert(*call, fields.clone());
            }
            JournalLine::Finished(call, _)
            | JournalLine::Ingested(call, _)
            | JournalLine::Spooled(call, _) => {
                let next = if *call < FIRST_INGEST_NUMBER {
                    &mut self.next
                } else {
                    &mut self.next_ingest
                };
                *next = (*next).max(call + 1);
                self.open.remove(call);
                self.live_bytes += location.1;
                let before = self.pending.insert(*call, location);
                self.live_bytes -= before.map_or(0, |(_, len)| len);
            }
            JournalLine::Recorded(calls) => {
                for call in calls {
                    self.open.remove(call);
                    self.live_bytes -= self.pending.remove(call).map_or(0, |(_, len)| len);
                }
            }
        }
    }

    /// Atomically replaces the file with one that holds only the live lines.
    pub(crate) fn compact(&mut self, path: &Path, name: &str) -> io::Result<()> {
        let replacement = path.with_extension("new");
        let mut options = OpenOptions::new();
        let file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(FILE_MODE)
            .open(&replacement)?;
        let (mut out, mut compacted) = (io::BufWriter::new(&file), Self::default());
        let mut append = |line: &[u8], parsed: &JournalLine| {
            let location = (compacted.len, line.len());
            compacted.len += u64::try_from(line.len()).unwrap_or(0) + 1;
            compacted.apply(parsed, location);
            out.write_all(line).and_then(|()| out.write_all(b"\n"))
        };
        let header = JournalLine::Header(name.to_owned(), self.next);
        append(&serde_json::to_vec(&header)?, &header)?;
        for (call, fields) in &self.open {
            let started = JournalLine::Started(*call, fields.clone());
            append(&serde_json::to_vec(&started)?, &started)?;
        }
        for (offset, len) in self.pending.values() {
            let mut line = vec![0; *len];
            if let Some(old) = &self.file {
                old.read_exact_at(&mut line, *offset)?;
            }
            append(&line, &serde_json::from_slice(&line)?)?;
        }
        out.flush()?;
        drop(out);
        file.sync_all()?;
        fs::rename(&replacement, path)?;
        sync_parent(path)?;
        compacted.file = Some(Arc::new(file));
        *self = compacted;
        Ok(())
    }

    /// Reads the oldest pending batches, up to both limits. The first batch may exceed `max_bytes`.
    pub(crate) fn pending_batches(
        &self,
        max_batches: usize,
        max_bytes: usize,
    ) -> io::Result<Vec<PendingBatch>> {
        let Some(file) = &self.file else {
            return Ok(Vec::new());
        };
        let (mut batches, mut bytes) = (Vec::new(), 0);
        for (number, (offset, len)) in self.pending.iter().take(max_batches) {
            bytes += len;
            if bytes > max_bytes && !batches.is_empty() {
                break;
            }
            let mut line = vec![0; *len];
            file.read_exact_at(&mut line, *offset)?;
            let (records, may_be_duplicate, schema) = match serde_json::from_slice(&line)? {
                JournalLine::Finished(_, records) => (records, false, None),
                JournalLine::Ingested(_, records) => (records, true, None),
                JournalLine::Spooled(_, spooled) => (
                    vec![spooled.record],
                    spooled.deduplicate,
                    Some(spooled.schema),
                ),
                _ => continue,
            };
            batches.push(PendingBatch {
                number: *number,
                may_be_duplicate,
                schema,
                records,
            });
        }
        Ok(batches)
    }
}

/// Copies a damaged journal aside before compaction drops its unreadable lines. Returns the
/// copy's path.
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
    // A crash or a full disk leaves at most one partial copy, which the next start replaces.
    let copy = folder.join(format!("{name}.tmp"));
    fs::copy(path, &copy)?;
    // The copy must be durable before the original is replaced.
    File::open(&copy)?.sync_all()?;
    fs::rename(&copy, &destination)?;
    File::open(folder)?.sync_all()?;
    Ok(destination)
}

/// Makes the creation or renaming of `path` durable.
pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}
