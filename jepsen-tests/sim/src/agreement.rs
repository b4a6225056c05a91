//! Continuously checks that all serving nodes have the same entry at each position of the ledger.

use std::collections::BTreeMap;
use std::path::Path;

use candor_jepsen::recording::complete_lines;
use candor_ledger::internal::expiry::{Stub, hashes_of};
use candor_node::env::sim::SimDisk;
use candor_node::env::{Disk as _, DiskFile as _, OpenMode};

use crate::damage::list_recursively;

/// The directory of a node's entry files.
const FOLDER: &str = "ledger/entries";

/// The hashes of all entries observed on any node, and the read position for each node.
#[derive(Default)]
pub(crate) struct LedgerAgreement {
    entries: Vec<[u8; 32]>,
    cursors: BTreeMap<u64, Cursor>,
}

/// The read position in one node's files.
#[derive(Clone, Debug, Default)]
struct Cursor {
    file: String,
    /// The start of `last`.
    offset: u64,
    /// The last line that was read from the file, with its newline.
    last: Vec<u8>,
    seq: usize,
}

impl LedgerAgreement {
    /// Returns the number of entries observed on any node.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Resets a node's read position, because a crash or restart may truncate its files.
    pub(crate) fn forget(&mut self, node: u64) {
        self.cursors.remove(&node);
    }

    /// Checks the entries that a serving node has written since the last call.
    ///
    /// # Errors
    /// Fails if an entry differs from one observed at the same position.
    pub(crate) fn check(&mut self, node: u64, disk: &SimDisk) -> anyhow::Result<()> {
        let mut cursor = self.cursors.remove(&node).unwrap_or_default();
        for name in files(disk)? {
            if name < cursor.file {
                continue;
            }
            if name != cursor.file {
                cursor.file.clone_from(&name);
                cursor.offset = 0;
                cursor.last.clear();
            }

            let file = disk.open(&name, OpenMode::Read)?;
            let len = file.len()?.saturating_sub(cursor.offset);
            let mut bytes = vec![0; usize::try_from(len)?];
            if len > 0 {
                file.read_exact_at(&mut bytes, cursor.offset)?;
            }

            // A snapshot may have truncated the file, or replaced it with one that has shorter
            // stubs. Then start over next time.
            let Some(added) = bytes.strip_prefix(cursor.last.as_slice()) else {
                return Ok(());
            };
            for line in complete_lines(added) {
                let (_, head) = hashes_of(line);
                let digest = head.0;
                match self.entries.get(cursor.seq) {
                    None => self.entries.push(digest),
                    Some(known) => anyhow::ensure!(
                        *known == digest,
                        "fork: node {node} has a different entry {}: {}",
                        cursor.seq,
                        String::from_utf8_lossy(line),
                    ),
                }

                cursor.seq += 1;
                cursor.offset += u64::try_from(cursor.last.len())?;
                cursor.last = [line, b"\n"].concat();
            }
        }

        self.cursors.insert(node, cursor);
        Ok(())
    }
}

/// Compares the names and contents of all ledger files of the settled nodes.
///
/// # Errors
/// Describes the first difference, or an I/O error.
pub(crate) fn compare<'a>(disks: impl Iterator<Item = (u64, &'a SimDisk)>) -> Result<(), String> {
    let mut first: Option<(u64, Files)> = None;
    for (node, disk) in disks {
        let files = read(disk).map_err(|error| error.to_string())?;
        if files.is_empty() {
            return Err(format!("everything: node {node} has none"));
        }
        let Some((other, known)) = &first else {
            first = Some((node, files));
            continue;
        };

        let mut names = known.keys().chain(files.keys());
        if let Some(differing) = names.find(|name| known.get(*name) != files.get(*name)) {
            return Err(format!("`{differing}` of nodes {other} and {node}"));
        }
    }
    Ok(())
}

/// File contents by name.
type Files = BTreeMap<String, Option<Vec<u8>>>;

fn read(disk: &SimDisk) -> std::io::Result<Files> {
    let mut names = Vec::new();
    list_recursively(disk, "ledger", &mut names);
    let read = |name: String| disk.read(&name).map(|bytes| (name, bytes));
    let mut contents = names
        .into_iter()
        .map(read)
        .collect::<std::io::Result<Files>>()?;

    // A node pads a stub to the length of the line that it replaces, if it ever had that.
    for name in files(disk)? {
        let bytes = disk.read(&name)?.unwrap_or_default();
        if complete_lines(&bytes).any(|line| Stub::parse(line).is_some()) {
            let unpadded =
                |line: &[u8]| Stub::parse(line).map_or(line.to_vec(), |stub| stub.encode());
            let lines: Vec<_> = complete_lines(&bytes).map(unpadded).collect();
            contents.remove(&name.replace(".jsonl", ".offsets"));
            contents.insert(name, Some(lines.join(&b'\n')));
        }
    }
    Ok(contents)
}

/// Returns a file of the disk that has this text, if there is one.
pub(crate) fn file_with(disk: &SimDisk, text: &str) -> std::io::Result<Option<String>> {
    let mut names = Vec::new();
    for entry in disk.list("")? {
        if entry.is_dir {
            list_recursively(disk, &entry.name, &mut names);
        } else {
            names.push(entry.name);
        }
    }

    for name in names {
        let bytes = disk.read(&name)?.unwrap_or_default();
        if String::from_utf8_lossy(&bytes).contains(text) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Lists the entry files on a node's disk, in order.
pub(crate) fn files(disk: &SimDisk) -> std::io::Result<Vec<String>> {
    if disk.stat(FOLDER)?.is_none() {
        return Ok(Vec::new());
    }

    let files = disk.list(FOLDER)?.into_iter().map(|file| file.name);
    let entries = files.filter(|name| {
        Path::new(name)
            .extension()
            .is_some_and(|extension| extension == "jsonl")
    });
    Ok(entries.map(|name| format!("{FOLDER}/{name}")).collect())
}
