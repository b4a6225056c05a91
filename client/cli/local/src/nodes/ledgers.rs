//! Reads the nodes' ledgers directly from their files.

use std::path::Path;

use anyhow::{Context as _, ensure};
use candor_ledger::entry::Entry;
use candor_ledger::internal::expiry::{Stub, hashes_of};
use candor_node::env::offline::{entry_files, read_entry_file};

use super::cluster::Cluster;
use super::directories::{self, DirectorySize};

impl Cluster {
    /// Compares all nodes' `ledger/` directories byte by byte. Call [`Cluster::settle`] first.
    ///
    /// Each node compresses its closed entry files in its own time, so their lines are compared.
    /// After an expiry, a line equals its stub.
    ///
    /// # Errors
    /// Reports the first file that differs.
    pub fn compare_ledgers(&self) -> anyhow::Result<DirectorySize> {
        let ledgers = self.nodes().map(|node| self.folder(node).join("ledger"));
        let ledgers: Vec<_> = ledgers.collect();
        let (first, others) = ledgers.split_first().context("there is no node")?;

        let mut by_line = entry_files(first)?;
        let open = by_line.last().cloned().unwrap_or_default();
        let open = open.with_extension("");
        let open = open.strip_prefix(first).unwrap_or(Path::new(""));

        // Only the stubs that a node has made itself are padded, so the open files differ too.
        let has_expiries = first.with_file_name("expired").is_dir();
        if !has_expiries {
            by_line.pop();
        }
        let is_by_line = |name: &Path| name.starts_with("entries") && (has_expiries || name < open);
        // A node writes this empty file when it first compresses one.
        let notice = Path::new("archived/000000000000-.index");
        let is_skipped = |name: &Path| is_by_line(name) || name == notice;
        let mut size = directories::compare_except(&ledgers, is_skipped)?;

        for path in &by_line {
            let lines = read_entry_file(path)?;
            for other in others {
                let other = other.join(path.strip_prefix(first)?);
                let name = other.display();
                let other_lines =
                    read_entry_file(&other).with_context(|| format!("cannot read `{name}`"))?;
                let other_hashes = complete_lines(&other_lines).map(hashes_of);
                let own_hashes = complete_lines(&lines).map(hashes_of);
                ensure!(
                    other_lines == lines || (has_expiries && other_hashes.eq(own_hashes)),
                    "`{name}` and `{}` differ",
                    path.display()
                );
            }
            size.files += 1;
            size.bytes += u64::try_from(lines.len())?;
        }
        Ok(size)
    }

    /// Parses all entries in a node's files, in order, apart from those that have expired. Entries
    /// that are not settled may be missing.
    ///
    /// # Errors
    /// Fails if a file cannot be read or contains an invalid entry.
    pub fn entries(&self, node: u64) -> anyhow::Result<Vec<Entry>> {
        let lines = self.lines(node)?;
        let parse = |(seq, line): (usize, &Vec<u8>)| {
            Entry::parse(line).with_context(|| format!("line {seq}"))
        };
        let numbered = lines.iter().enumerate();
        let remaining = numbered.filter(|(_, line)| Stub::parse(line).is_none());
        remaining.map(parse).collect()
    }

    /// Returns the entries in a node's files as raw lines, without their LF.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn lines(&self, node: u64) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut lines = Vec::new();
        for path in entry_files(&self.folder(node).join("ledger"))? {
            lines.extend(complete_lines(&read_entry_file(&path)?).map(<[u8]>::to_vec));
        }
        Ok(lines)
    }
}

/// Splits an entry file into lines without their LF, omitting an incomplete last line.
pub fn complete_lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes
        .split_inclusive(|byte| *byte == b'\n')
        .filter_map(|line| line.strip_suffix(b"\n"))
}
