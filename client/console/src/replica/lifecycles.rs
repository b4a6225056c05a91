//! Follows each subject's lifecycle through the whole replica, in bounded memory.
//!
//! The entries are divided by subject among temporary files, which are then checked one at a time.
//! Of most entries, the check needs only the position in their lifecycle.

use std::collections::HashMap;
use std::fs::{File, Permissions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::lifecycle::LifecycleCheck;
use serde::{Deserialize, Serialize};

use super::segment::Segment;

/// The bytes that wait for their files, together.
const BUFFERED_BYTES_MAX: usize = 32 << 20;

/// An entry in a temporary file, where it is a line of JSON.
#[derive(Deserialize, Serialize)]
struct Event {
    /// A hash of the tenant and the subject.
    subject: u128,
    seq: u64,
    n: u64,
    previous: Option<u64>,
    /// The whole entry, if it is about a cached result.
    line: Option<String>,
}

/// A temporary file, and the bytes that are still to be appended.
struct Partition {
    path: PathBuf,
    buffer: Vec<u8>,
}

/// Describes the first violation. About `entries_max` entries are in memory at once.
pub(super) fn find_violation(
    segments: &[Arc<Segment>],
    entries_max: u64,
) -> anyhow::Result<Option<String>> {
    let Some((first, last)) = segments.first().zip(segments.last()) else {
        return Ok(None);
    };

    let directory = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .context("cannot create a temporary directory: set TMPDIR")?;
    let count = (last.seqs.end - first.seqs.start).div_ceil(entries_max);
    let mut partitions = Vec::new();
    for number in 0..count {
        partitions.push(Partition {
            path: directory.path().join(number.to_string()),
            buffer: Vec::new(),
        });
    }

    let mut plain_entry = divide(segments, &mut partitions)?;
    for partition in &partitions {
        if let Some(violation) = partition.check(first.seqs.start, &mut plain_entry)? {
            return Ok(Some(violation));
        }
    }
    Ok(None)
}

/// Writes the events. Returns one of the entries whose line was left out, to stand for all of them.
fn divide(
    segments: &[Arc<Segment>],
    partitions: &mut [Partition],
) -> anyhow::Result<Option<Entry>> {
    let count = u128::try_from(partitions.len())?;
    let mut plain_entry = None;
    for segment in segments {
        let rows = segment.lines_at(&segment.seqs.clone().collect::<Vec<_>>())?;
        for line in rows.texts("line").values() {
            let entry = Entry::parse(line.as_bytes())?;
            let event = Event::new(&entry, line);
            let partition = partitions.get_mut(usize::try_from(event.subject % count)?);
            let buffer = &mut partition.expect("invariant: it is a remainder").buffer;
            serde_json::to_writer(&mut *buffer, &event)?;
            buffer.push(b'\n');
            if event.line.is_none() {
                plain_entry = Some(entry);
            }
        }

        let lengths = partitions.iter().map(|partition| partition.buffer.len());
        if lengths.sum::<usize>() > BUFFERED_BYTES_MAX {
            partitions.iter_mut().try_for_each(Partition::flush)?;
        }
    }

    partitions.iter_mut().try_for_each(Partition::flush)?;
    Ok(plain_entry)
}

impl Event {
    fn new(entry: &Entry, line: &str) -> Self {
        let subject = entry.subject.to_string();
        let digest = sha256_parts(&[entry.tenant.as_bytes(), b"\n", subject.as_bytes()]);
        let prefix = digest.first_chunk().expect("invariant: it has 32 bytes");
        let is_about_result = matches!(entry.subject, Subject::Fingerprint(_))
            || matches!(entry.body, Body::ReadHit(_) | Body::Write(_));
        Self {
            subject: u128::from_le_bytes(*prefix),
            seq: entry.seq.0,
            n: entry.n,
            previous: entry.subject_prev.map(|seq| seq.0),
            line: is_about_result.then(|| line.to_owned()),
        }
    }
}

impl Partition {
    fn flush(&mut self) -> anyhow::Result<()> {
        let file = File::options().create(true).append(true).open(&self.path);
        file.and_then(|mut file| file.write_all(&std::mem::take(&mut self.buffer)))
            .with_context(|| format!("cannot write `{}`", self.path.display()))
    }

    /// `first` is the replica's first entry.
    fn check(&self, first: u64, plain_entry: &mut Option<Entry>) -> anyhow::Result<Option<String>> {
        let mut lifecycles = HashMap::<_, LifecycleCheck>::new();
        let mut findings = Vec::new();
        for text in BufReader::new(File::open(&self.path)?).lines() {
            let event: Event = serde_json::from_str(&text?)?;
            let lifecycle = lifecycles.entry(event.subject).or_default();
            if let Some(previous) = event.previous
                && (first..event.seq).contains(&previous)
                && lifecycle.last() < Some(Seq(previous))
            {
                let seq = event.seq;
                return Ok(Some(format!(
                    "entry {seq} refers to entry {previous}, which is not shown as one of its subject"
                )));
            }

            if let Some(line) = event.line {
                lifecycle.next(&Entry::parse(line.as_bytes())?, &mut findings);
            } else if let Some(entry) = plain_entry {
                entry.seq = Seq(event.seq);
                entry.n = event.n;
                entry.subject_prev = event.previous.map(Seq);
                lifecycle.next(entry, &mut findings);
            }
            if let Some(finding) = findings.first() {
                return Ok(Some(finding.to_string()));
            }
        }
        Ok(None)
    }
}
