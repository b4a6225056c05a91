//! Changes one byte in a copy of the ledger, as someone with write access to a disk could.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use candor_ledger::evidence::Evidence;
use candor_ledger::ids::Seq;
use candor_node::env::offline::{entry_files, read_entry_file};

/// The byte that was changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FlippedByte {
    pub(crate) file: PathBuf,
    pub(crate) offset: usize,
    pub(crate) from: char,
    pub(crate) to: char,
}

/// Changes a digit of an entry's `output_hash` in a copy of a `ledger/` directory, so that the
/// ledger claims a different output.
pub(crate) fn flip_in_ledger(ledger: &Path, seq: Seq) -> anyhow::Result<FlippedByte> {
    let (file, first) = entries_file(ledger, seq)?;
    let bytes =
        read_entry_file(&file).with_context(|| format!("cannot read `{}`", file.display()))?;

    let line_index = usize::try_from(seq.0 - first)?;
    let line_offset: usize = lines(&bytes).take(line_index).map(<[u8]>::len).sum();
    let line = lines(&bytes)
        .nth(line_index)
        .with_context(|| format!("there is no entry {seq}"))?;
    let offset = line_offset + first_hash_digit(line).context("the entry has no output hash")?;
    flip(file, bytes, offset)
}

/// Changes the same digit in a copy of an evidence file.
pub(crate) fn flip_in_evidence(file: &Path) -> anyhow::Result<FlippedByte> {
    let bytes = fs::read(file).with_context(|| format!("cannot read `{}`", file.display()))?;
    let offset = first_hash_digit(&bytes).context("no entry in the evidence has an output hash")?;
    flip(file.to_owned(), bytes, offset)
}

/// Returns the first entry in the evidence that has an output hash.
pub(crate) fn first_with_output(evidence: &Evidence) -> anyhow::Result<Seq> {
    let entry = evidence
        .entries
        .iter()
        .find(|entry| first_hash_digit(entry.line.as_bytes()).is_some())
        .context("no entry in the evidence has an output hash")?;
    Ok(entry.index)
}

/// Returns the file that contains an entry, and the file's first sequence number, which is also its
/// name.
fn entries_file(ledger: &Path, seq: Seq) -> anyhow::Result<(PathBuf, u64)> {
    let folder = ledger.join("entries");
    let mut best = None;
    for path in entry_files(ledger).with_context(|| format!("`{}`", folder.display()))? {
        let first = path
            .file_stem()
            .and_then(|name| name.to_str()?.parse().ok());
        if let Some(first) = first
            && first <= seq.0
        {
            best = best.max(Some((first, path)));
        }
    }

    let (first, path) = best.with_context(|| format!("no file contains entry {seq}"))?;
    Ok((path, first))
}

fn lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.split_inclusive(|byte| *byte == b'\n')
}

/// Returns the offset of the first decimal digit in the first `output_hash`.
fn first_hash_digit(bytes: &[u8]) -> Option<usize> {
    const TAG: &[u8] = b"sha3-256:";
    const HASH_DIGITS: usize = 64;

    let key_start = find(bytes, b"output_hash")?;
    let hash_start = key_start + find(bytes.get(key_start..)?, TAG)? + TAG.len();
    let position = bytes
        .get(hash_start..)?
        .iter()
        .take(HASH_DIGITS)
        .position(u8::is_ascii_digit)?;
    Some(hash_start + position)
}

fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    bytes
        .windows(needle.len())
        .position(|window| window == needle)
}

/// Flips the lowest bit of a decimal digit, which yields another decimal digit.
fn flip(file: PathBuf, mut bytes: Vec<u8>, offset: usize) -> anyhow::Result<FlippedByte> {
    let byte = bytes
        .get_mut(offset)
        .context("the offset is outside the file")?;
    let from = char::from(*byte);
    ensure!(from.is_ascii_digit(), "the byte to change is not a digit");

    *byte ^= 1;
    let to = char::from(*byte);
    fs::write(&file, bytes).with_context(|| format!("cannot write `{}`", file.display()))?;
    Ok(FlippedByte {
        file,
        offset,
        from,
        to,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn changes_exactly_one_digit_of_the_given_entry() {
        let folder = tempfile::tempdir().unwrap();
        let entries = folder.path().join("entries");
        fs::create_dir(&entries).unwrap();
        let line = |hash: &str| format!("{{\"output_hash\":\"sha3-256:{}\"}}\n", hash.repeat(32));
        let text = format!("{{\"seq\":0}}\n{}{}", line("a7"), line("b4"));
        fs::write(entries.join("000000000256.jsonl"), &text).unwrap();
        fs::write(entries.join("000000000000.jsonl"), "").unwrap();
        fs::write(entries.join("000000000256.offsets"), "").unwrap();

        let flipped = flip_in_ledger(folder.path(), Seq(258)).unwrap();
        assert_eq!((flipped.from, flipped.to), ('4', '5'));
        let after = fs::read_to_string(entries.join("000000000256.jsonl")).unwrap();
        assert_eq!(after, text.replacen("b4", "b5", 1));
        assert!(
            flip_in_ledger(folder.path(), Seq(256)).is_err(),
            "the entry has no output hash"
        );
        assert!(
            flip_in_ledger(folder.path(), Seq(259)).is_err(),
            "the entry does not exist"
        );
    }
}
