//! The requests of the calls in flight, one file each, for the record of an interrupted call.
//!
//! They are not in the segments, because each new segment repeats the open calls. Nor are they
//! flushed, which would add two waits for the disk to each call. So they survive the process, but not
//! always the machine: the line's checksum then tells, and the record has only the request's digest.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::disk;
use crate::file::{Event, FILE_MODE, decode};
use crate::record::PendingRecord;

const PREFIX: &str = "request-";

fn path(folder: &Path, call: u64) -> PathBuf {
    folder.join(format!("{PREFIX}{call}.jsonl"))
}

pub(super) fn write(
    folder: &Path,
    call: u64,
    contents: Vec<(String, String, String)>,
) -> io::Result<()> {
    // The call's own line has the rest of the record.
    let record = PendingRecord {
        subject: String::new(),
        kind: String::new(),
        record: String::new(),
        contents,
    };
    let mut line = Vec::new();
    Event::Finished(call, vec![record]).encode(&mut line);

    let path = path(folder, call);
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(FILE_MODE)
        .open(&path)?;
    disk::write_at(&file, &path, &line, 0).inspect_err(|_| remove(folder, call))
}

/// Returns `None` if the file is missing or damaged.
pub(super) fn read(folder: &Path, call: u64) -> Option<Vec<(String, String, String)>> {
    let line = fs::read(path(folder, call)).ok()?;
    let (_, Event::Finished(_, mut records)) = decode::<Event>(line.trim_ascii_end())? else {
        return None;
    };
    Some(records.pop()?.contents)
}

pub(super) fn remove(folder: &Path, call: u64) {
    if let Err(error) = fs::remove_file(path(folder, call))
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(call, problem = %error, "failed to delete a request from the journal; the next start tries again");
    }
}

/// Removes the files that a crash has left of finished calls, which no erasure would reach.
pub(super) fn remove_finished(folder: &Path, is_open: impl Fn(u64) -> bool) -> io::Result<()> {
    let parse = |name: &str| {
        name.strip_prefix(PREFIX)?
            .strip_suffix(".jsonl")?
            .parse()
            .ok()
    };
    for entry in fs::read_dir(folder)? {
        if let Some(call) = entry?.file_name().to_str().and_then(parse)
            && !is_open(call)
        {
            remove(folder, call);
        }
    }
    Ok(())
}
