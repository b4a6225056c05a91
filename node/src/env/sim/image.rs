//! The content of a simulated disk, and the operations that change it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use super::SECTOR_BYTES;
use crate::env::{parts, split, with_path};

/// Identifies a file or directory for the lifetime of the disk. Never reused.
pub(super) type Inode = u64;

/// The root directory.
pub(super) const ROOT: Inode = 0;

/// Files and directories by inode. As on a real disk, names are separate from contents, so either
/// may be durable without the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Image {
    pub(super) files: BTreeMap<Inode, File>,
    pub(super) dirs: BTreeMap<Inode, BTreeMap<String, Inode>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct File {
    pub(super) bytes: Vec<u8>,
    pub(super) mode: u32,
}

/// One change. Applying it never fails, so that any subset of a history can be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Op {
    MakeDir {
        dir: Inode,
        name: String,
        inode: Inode,
    },
    MakeFile {
        dir: Inode,
        name: String,
        inode: Inode,
        mode: u32,
    },
    Rename {
        from: (Inode, String),
        to: (Inode, String),
        inode: Inode,
        /// The file's mode, or `None` for a directory. A crash may keep the rename and lose the
        /// creation.
        mode: Option<u32>,
    },
    SetLen {
        inode: Inode,
        len: usize,
    },
    Unlink {
        dir: Inode,
        name: String,
    },
    Write {
        inode: Inode,
        offset: usize,
        bytes: Vec<u8>,
    },
}

/// The part of a write that reached the disk before a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tear {
    /// The first bytes are new, the rest of their sector is garbage, and so is what that sector
    /// held before this write; later sectors are old.
    Garbage(usize),
    /// The first bytes are new, all others old; at a sector boundary this is an orderly tear.
    Head(usize),
    /// The file has its new length, but the new bytes are zeros.
    Length,
    /// Of the write's sectors, those whose bit is set arrived (bit 0 the first; from 64 on, none).
    Sectors(u64),
    /// The bytes from this one on are new, those before old.
    Tail(usize),
}

impl Image {
    pub(super) fn empty() -> Self {
        Self {
            files: BTreeMap::new(),
            dirs: BTreeMap::from([(ROOT, BTreeMap::new())]),
        }
    }

    pub(super) fn apply(&mut self, op: &Op) {
        match op {
            Op::MakeDir { dir, name, inode } => {
                self.dirs.entry(*inode).or_default();
                self.link(*dir, name, *inode);
            }
            Op::MakeFile {
                dir,
                name,
                inode,
                mode,
            } => {
                self.files.entry(*inode).or_default().mode = *mode;
                self.link(*dir, name, *inode);
            }
            Op::Rename {
                from,
                to,
                inode,
                mode,
            } => {
                self.unlink(from.0, &from.1);
                self.link(to.0, &to.1, *inode);
                match mode {
                    Some(mode) => self.files.entry(*inode).or_default().mode = *mode,
                    None => drop(self.dirs.entry(*inode).or_default()),
                }
            }
            Op::SetLen { inode, len } => {
                self.files.entry(*inode).or_default().set_len(*len);
            }
            Op::Unlink { dir, name } => self.unlink(*dir, name),
            Op::Write {
                inode,
                offset,
                bytes,
            } => self.write(*inode, *offset, bytes),
        }
    }

    /// Applies the part of a write that survives a tear. Other operations are lost completely.
    pub(super) fn apply_torn(&mut self, op: &Op, tear: Tear) {
        let Op::Write {
            inode,
            offset,
            bytes,
        } = op
        else {
            return;
        };

        let inode = *inode;
        let offset = *offset;
        match tear {
            Tear::Garbage(intact_len) => {
                self.write_part(inode, offset, bytes, 0, intact_len);
                self.garble_sector(
                    inode,
                    offset + intact_len.min(bytes.len()),
                    offset + bytes.len(),
                );
            }
            Tear::Head(intact_len) => self.write_part(inode, offset, bytes, 0, intact_len),
            Tear::Length => self.grow(inode, offset + bytes.len()),
            Tear::Sectors(set) => {
                for (sector, bit) in sectors(offset, bytes.len()).zip(0..u64::BITS) {
                    if set >> bit & 1 == 1 {
                        self.write_part(inode, offset, bytes, sector.start, sector.end);
                    }
                }
            }
            Tear::Tail(from) => self.write_part(inode, offset, bytes, from, bytes.len()),
        }
    }

    /// Drops the inodes that no name refers to.
    pub(super) fn drop_unreachable(&mut self) {
        let mut reached = BTreeSet::from([ROOT]);
        let mut unvisited = vec![ROOT];
        while let Some(dir) = unvisited.pop() {
            for inode in self.dirs.get(&dir).into_iter().flat_map(BTreeMap::values) {
                if reached.insert(*inode) {
                    unvisited.push(*inode);
                }
            }
        }

        self.files.retain(|inode, _| reached.contains(inode));
        self.dirs.retain(|inode, _| reached.contains(inode));
    }

    fn link(&mut self, dir: Inode, name: &str, inode: Inode) {
        self.dirs
            .entry(dir)
            .or_default()
            .insert(name.to_owned(), inode);
    }

    fn unlink(&mut self, dir: Inode, name: &str) {
        if let Some(names) = self.dirs.get_mut(&dir) {
            names.remove(name);
        }
    }

    fn grow(&mut self, inode: Inode, len: usize) {
        let file = self.files.entry(inode).or_default();
        file.set_len(len.max(file.bytes.len()));
    }

    fn write(&mut self, inode: Inode, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        self.grow(inode, end);
        let file = self.files.get_mut(&inode);
        if let Some(target) = file.and_then(|file| file.bytes.get_mut(offset..end)) {
            target.copy_from_slice(bytes);
        }
    }

    fn write_part(&mut self, inode: Inode, offset: usize, bytes: &[u8], from: usize, to: usize) {
        if let Some(part) = bytes.get(from..to.min(bytes.len()))
            && !part.is_empty()
        {
            self.write(inode, offset + from, part);
        }
    }

    /// Fills the sector that contains `at` with garbage, up to the end of the file or the write.
    fn garble_sector(&mut self, inode: Inode, at: usize, write_end: usize) {
        let start = at - at % SECTOR_BYTES;
        let file_len = self.files.get(&inode).map_or(0, |file| file.bytes.len());
        let end = (start + SECTOR_BYTES).min(file_len.max(write_end));
        let garbage: Vec<u8> = (start..end).map(garbage_at).collect();
        if !garbage.is_empty() {
            self.write(inode, start, &garbage);
        }
    }
}

impl Image {
    pub(super) fn entry(&self, dir: Inode, name: &str) -> Option<Inode> {
        self.dirs.get(&dir)?.get(name).copied()
    }

    pub(super) fn find(&self, path: &str) -> io::Result<Option<Inode>> {
        let parts = parts(path)?;
        Ok(parts
            .into_iter()
            .try_fold(ROOT, |dir, part| self.entry(dir, part)))
    }

    pub(super) fn resolve(&self, path: &str) -> io::Result<Inode> {
        let inode = self.find(path)?;
        inode.ok_or_else(|| with_path(path, &io::ErrorKind::NotFound.into()))
    }

    /// Resolves a path that must be a file.
    pub(super) fn file(&self, path: &str) -> io::Result<Inode> {
        let inode = self.resolve(path)?;
        if !self.files.contains_key(&inode) {
            return Err(with_path(path, &io::ErrorKind::IsADirectory.into()));
        }
        Ok(inode)
    }

    /// Resolves a path that must be a directory.
    pub(super) fn dir(&self, path: &str) -> io::Result<Inode> {
        let inode = self.resolve(path)?;
        if !self.dirs.contains_key(&inode) {
            return Err(with_path(path, &io::ErrorKind::NotADirectory.into()));
        }
        Ok(inode)
    }

    pub(super) fn bytes(&self, file: Inode) -> &[u8] {
        self.files.get(&file).map_or(&[], |file| &file.bytes)
    }

    /// The directory that holds, or would hold, the last part of a path.
    pub(super) fn parent_and_name(&self, path: &str) -> io::Result<(Inode, String)> {
        let (dir, name) = split(path);
        if name.is_empty() {
            return Err(with_path(path, &io::ErrorKind::InvalidInput.into()));
        }
        parts(path)?;
        Ok((self.dir(dir)?, name.to_owned()))
    }

    pub(super) fn byte(&mut self, inode: Inode, offset: usize) -> Option<&mut u8> {
        self.files.get_mut(&inode)?.bytes.get_mut(offset)
    }
}

impl File {
    /// Like `Vec::resize`, which is slow in the unoptimized builds that call this most.
    fn set_len(&mut self, len: usize) {
        self.bytes.truncate(len);
        let zeros = vec![0; len - self.bytes.len()];
        self.bytes.extend_from_slice(&zeros);
    }
}

impl Op {
    pub(super) fn touches(&self, inode: Inode) -> bool {
        self.touches_dir(inode) || self.touches_file(inode)
    }

    pub(super) fn touches_dir(&self, inode: Inode) -> bool {
        match self {
            Self::MakeDir { dir, .. } | Self::MakeFile { dir, .. } | Self::Unlink { dir, .. } => {
                *dir == inode
            }
            Self::Rename { from, to, .. } => from.0 == inode || to.0 == inode,
            Self::SetLen { .. } | Self::Write { .. } => false,
        }
    }

    pub(super) fn touches_file(&self, file: Inode) -> bool {
        match self {
            Self::SetLen { inode, .. } | Self::Write { inode, .. } => *inode == file,
            _ => false,
        }
    }
}

/// The sectors that a write touches, as ranges of the write's own bytes.
fn sectors(offset: usize, len: usize) -> impl Iterator<Item = Range<usize>> {
    let mut from = 0;
    std::iter::from_fn(move || {
        let to = (from + SECTOR_BYTES - (offset + from) % SECTOR_BYTES).min(len);
        let sector = from..to;
        from = to;
        if sector.is_empty() {
            None
        } else {
            Some(sector)
        }
    })
}

/// Returns a deterministic byte that does not resemble the node's data.
fn garbage_at(offset: usize) -> u8 {
    let [.., byte] = (offset.wrapping_mul(0x9e37) ^ 0xa5).to_be_bytes();
    byte | 1
}
