//! Forges ledger files on three nodes, in ways that the node itself does not notice, or notices
//! only when a peer requests the data.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use candor_ledger::tree::leaf_hash;

/// Entries per entry file, and hashes per tree file.
pub(super) const ENTRIES_PER_FILE: u64 = 65_536;
/// The tree levels that cover half a file. Replacing them makes the file agree with its hashes
/// wherever a proof for its first half checks.
const LEVELS: u32 = 15;
/// The index of the forged entry within its file.
const FORGED_INDEX: u64 = 65_000;
const HASH_BYTES: u64 = 32;

/// The nodes that serve forged data, in the order in which a peer tries them.
pub const FORGERS: [u64; 3] = [1, 2, 3];

/// The lines that a node must have logged after fetching from all of them.
pub(super) const NAMED: [&str; 3] = [
    "a peer sent entries that do not match the signed checkpoint node=1",
    "a source's files are damaged node=2",
    "a peer sent entries that do not match the signed checkpoint node=3",
];

/// Keeps a running node from compressing its entry files, which the forgeries edit in place. A
/// directory takes the name of the first one's temporary file.
pub(super) fn block_compression(folder: &Path) -> std::io::Result<()> {
    fs::create_dir(obstacle(folder))
}

pub(super) fn allow_compression(folder: &Path) -> std::io::Result<()> {
    fs::remove_dir(obstacle(folder))
}

fn obstacle(folder: &Path) -> PathBuf {
    lines(folder, 0).with_extension("jsonl.gz.tmp")
}

/// The planted forgeries, with the data to undo them.
#[derive(Debug)]
pub(super) struct Forgeries {
    /// A description of each.
    pub(super) descriptions: [String; 3],
    patches: Vec<Patch>,
}

impl Forgeries {
    /// Forges one file on each of three nodes, beyond the first `from` entries: one byte of an
    /// entry together with its leaf; a truncated file; and an older file's entries, offsets and
    /// hashes in place of a newer file's.
    ///
    /// # Errors
    /// Fails if a ledger of `size` entries is too short, or on an I/O error.
    pub(super) fn plant(
        folder: impl Fn(u64) -> PathBuf,
        from: u64,
        size: u64,
    ) -> anyhow::Result<Self> {
        // The forged entry must lie beyond what the absent node already has.
        let mut first_file = from / ENTRIES_PER_FILE;
        if from % ENTRIES_PER_FILE >= FORGED_INDEX {
            first_file += 1;
        }

        let full_files = size / ENTRIES_PER_FILE;
        let files_apart = full_files
            .saturating_sub(first_file + 1)
            .div_euclid(10)
            .max(1);
        let changed = first_file * ENTRIES_PER_FILE;
        let short = changed + files_apart * ENTRIES_PER_FILE;
        let stale = short + files_apart * ENTRIES_PER_FILE;
        ensure!(
            stale / ENTRIES_PER_FILE < full_files,
            "a ledger of {size} entries has too few files: raise `--entries`"
        );

        let folders = FORGERS.map(folder);
        let [first_node, second_node, third_node] = &folders;
        let mut patches = Vec::new();
        change_entry(first_node, changed, &mut patches)?;
        shorten(second_node, short, &mut patches)?;
        put_older(third_node, stale, &mut patches)?;

        let descriptions = [
            format!("node 1: a changed byte in entry {}", changed + FORGED_INDEX),
            format!("node 2: the entry file from {short} truncated to half"),
            format!("node 3: {ENTRIES_PER_FILE} older entries in place of those from {stale}"),
        ];
        Ok(Self {
            descriptions,
            patches,
        })
    }

    /// Restores the original files.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub(super) fn undo(self) -> anyhow::Result<()> {
        for patch in self.patches.into_iter().rev() {
            patch.undo()?;
        }
        Ok(())
    }
}

/// An in-place change to a file, visible to open handles.
#[derive(Debug)]
struct Patch {
    path: PathBuf,
    at: u64,
    /// The original bytes, up to the end of the file if `truncates` is set.
    before: Vec<u8>,
    truncates: bool,
}

impl Patch {
    /// Writes `bytes` at an offset. With `truncates`, truncates the file after them.
    fn make(path: &Path, at: u64, bytes: &[u8], truncates: bool) -> anyhow::Result<Self> {
        let file = open(path)?;
        let until = if truncates {
            file.metadata()?.len()
        } else {
            at + u64::try_from(bytes.len())?
        };
        let mut before = vec![0; usize::try_from(until - at)?];
        file.read_exact_at(&mut before, at)?;

        file.write_all_at(bytes, at)?;
        if truncates {
            file.set_len(at + u64::try_from(bytes.len())?)?;
        }

        let path = path.to_owned();
        Ok(Self {
            path,
            at,
            before,
            truncates,
        })
    }

    fn undo(&self) -> anyhow::Result<()> {
        let file = open(&self.path)?;
        file.write_all_at(&self.before, self.at)?;
        if self.truncates {
            file.set_len(self.at + u64::try_from(self.before.len())?)?;
        }
        Ok(())
    }
}

fn change_entry(folder: &Path, first: u64, patches: &mut Vec<Patch>) -> anyhow::Result<()> {
    let offsets = fs::read(offsets(folder, first))?;
    let end_offset = |index: u64| -> anyhow::Result<u64> {
        let at = usize::try_from(index * 8)?;
        let bytes = offsets.get(at..).and_then(<[u8]>::first_chunk);
        Ok(u64::from_le_bytes(*bytes.context("missing offset")?))
    };
    let start = end_offset(FORGED_INDEX - 1)?;
    let end = end_offset(FORGED_INDEX)? - 1;

    let lines = lines(folder, first);
    let mut entry = vec![0; usize::try_from(end - start)?];
    open(&lines)?.read_exact_at(&mut entry, start)?;

    let byte = entry
        .get_mut(40)
        .context("the entry is shorter than 41 bytes")?;
    *byte ^= 1;
    let leaf = leaf_hash(&entry).0;

    patches.push(Patch::make(&lines, start, &entry, false)?);
    patches.push(Patch::make(
        &nodes(folder, 0, first),
        FORGED_INDEX * HASH_BYTES,
        &leaf,
        false,
    )?);
    Ok(())
}

fn shorten(folder: &Path, first: u64, patches: &mut Vec<Patch>) -> anyhow::Result<()> {
    let lines = lines(folder, first);
    let half = fs::metadata(&lines)?.len() / 2;
    patches.push(Patch::make(&lines, half, &[], true)?);
    Ok(())
}

fn put_older(folder: &Path, first: u64, patches: &mut Vec<Patch>) -> anyhow::Result<()> {
    let older = first
        .checked_sub(ENTRIES_PER_FILE)
        .context("there is no older file")?;
    for (from, to) in [
        (lines(folder, older), lines(folder, first)),
        (offsets(folder, older), offsets(folder, first)),
    ] {
        patches.push(Patch::make(&to, 0, &fs::read(from)?, true)?);
    }

    for level in 0..LEVELS {
        let bytes = (ENTRIES_PER_FILE >> level) * HASH_BYTES;
        let mut hashes = vec![0; usize::try_from(bytes)?];
        let (file, at) = node_at(folder, level, older);
        open(&file)?.read_exact_at(&mut hashes, at)?;
        let (file, at) = node_at(folder, level, first);
        patches.push(Patch::make(&file, at, &hashes, false)?);
    }
    Ok(())
}

/// Returns the file and offset of the tree node at `level` that starts with entry `seq`.
fn node_at(folder: &Path, level: u32, seq: u64) -> (PathBuf, u64) {
    let index = seq >> level;
    let file = nodes(folder, level, index - index % ENTRIES_PER_FILE);
    (file, index % ENTRIES_PER_FILE * HASH_BYTES)
}

fn lines(folder: &Path, first: u64) -> PathBuf {
    folder.join(format!("ledger/entries/{first:012}.jsonl"))
}

fn offsets(folder: &Path, first: u64) -> PathBuf {
    folder.join(format!("ledger/entries/{first:012}.offsets"))
}

fn nodes(folder: &Path, level: u32, first: u64) -> PathBuf {
    folder.join(format!("ledger/tree/{level:02}-{first:012}"))
}

fn open(path: &Path) -> anyhow::Result<File> {
    let file = File::options().read(true).write(true).open(path);
    file.with_context(|| format!("cannot open `{}`", path.display()))
}
