//! Reads the nodes' ledgers directly from their files.

use anyhow::Context as _;
use candor_ledger::entry::Entry;

use super::cluster::Cluster;
use super::directories::{self, DirectorySize};

impl Cluster {
    /// Compares all nodes' `ledger/` directories byte by byte. Call [`Cluster::settle`] first.
    ///
    /// # Errors
    /// Reports the first file that differs.
    pub fn compare_ledgers(&self) -> anyhow::Result<DirectorySize> {
        let ledgers = self.nodes().map(|node| self.folder(node).join("ledger"));
        directories::compare(&ledgers.collect::<Vec<_>>())
    }

    /// Parses all entries in a node's files, in order. Entries that are not settled may be missing.
    ///
    /// # Errors
    /// Fails if a file cannot be read or contains an invalid entry.
    pub fn entries(&self, node: u64) -> anyhow::Result<Vec<Entry>> {
        let lines = self.lines(node)?;
        let parse = |(seq, line): (usize, &Vec<u8>)| {
            Entry::parse(line).with_context(|| format!("line {seq}"))
        };
        lines.iter().enumerate().map(parse).collect()
    }

    /// Returns the entries in a node's files as raw lines, without their LF.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn lines(&self, node: u64) -> anyhow::Result<Vec<Vec<u8>>> {
        let folder = self.folder(node).join("ledger/entries");
        let mut lines = Vec::new();
        for name in directories::list_files(&folder)? {
            if name
                .extension()
                .is_some_and(|extension| extension == "jsonl")
            {
                let bytes = std::fs::read(folder.join(&name))?;
                lines.extend(complete_lines(&bytes).map(<[u8]>::to_vec));
            }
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
