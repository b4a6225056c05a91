//! Reads what happened after a backup, from a node's folder, an export or a newer backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::export::{ENTRIES_FILE, EXPORT_FILE, Export, GENESIS_FILE, parse_hidden};
use candor_ledger::text;
use candor_node::cluster::redo::Redo;

use super::manifest::{DONE, Manifest, ValueName, lines};
use super::storage::Place;

/// Where later entries are.
pub(super) struct Source {
    name: String,
    form: Form,
}

enum Form {
    /// Files of entries, in order; the first entry of the first has this number.
    Files {
        paths: Vec<PathBuf>,
        from: u64,
        genesis: Option<PathBuf>,
    },
    Backup(Place, Manifest),
}

impl Source {
    /// Finds out what a folder or bucket holds.
    pub(super) async fn open(name: &str) -> anyhow::Result<Self> {
        let folder = Path::new(name);
        let form = if folder.join(EXPORT_FILE).exists() {
            let description = text::read(&fs::read(folder.join(EXPORT_FILE))?)?;
            Form::Files {
                paths: vec![folder.join(ENTRIES_FILE)],
                from: Export::parse(description.as_bytes())?.from.0,
                genesis: Some(folder.join(GENESIS_FILE)),
            }
        } else if let Ok(files) = fs::read_dir(folder.join("ledger/entries")) {
            let paths = files.map(|file| file.map(|file| file.path()));
            let mut paths: Vec<PathBuf> = paths.collect::<Result<_, _>>()?;
            paths.retain(|path| path.extension().is_some_and(|it| it == "jsonl"));
            paths.sort();
            Form::Files {
                paths,
                from: 0,
                genesis: None,
            }
        } else {
            let place = Place::open(name, false)?;
            let Some(manifest) = Manifest::load(&place, DONE).await? else {
                bail!("`{name}` is not a node's folder, an export or a backup");
            };
            Form::Backup(place, manifest)
        };
        let name = name.to_owned();
        Ok(Self { name, form })
    }
}

/// What the sources add to a backup.
pub(super) struct Later {
    /// The backup's first entry, and the hash of its last.
    genesis: Vec<u8>,
    head: ChainHash,
    backup_size: u64,
    /// One past the last position that a source has.
    size: Option<u64>,
    /// The runs of later positions whose entries were read.
    seen: Vec<(u64, u64)>,
    to_repeat: BTreeMap<u64, String>,
    pub(super) erased: BTreeSet<ValueName>,
}

/// Where the reading of one source stands.
struct Cursor {
    seq: u64,
    /// The hash of the entry before, if it is known.
    prev: Option<ChainHash>,
}

impl Later {
    pub(super) fn after(genesis: Vec<u8>, head: ChainHash, backup_size: u64) -> Self {
        Self {
            genesis,
            head,
            backup_size,
            size: None,
            seen: Vec::new(),
            to_repeat: BTreeMap::new(),
            erased: BTreeSet::new(),
        }
    }

    /// Reads a source. It must be of the same ledger, and continue the backup's hash chain.
    pub(super) async fn read(&mut self, source: &Source) -> anyhow::Result<()> {
        let mut cursor = Cursor { seq: 0, prev: None };
        let read = async {
            match &source.form {
                Form::Files {
                    paths,
                    from,
                    genesis,
                } => {
                    if let Some(receipt) = genesis {
                        let receipt = text::read(&fs::read(receipt)?)?;
                        self.need_genesis(receipt.lines().next().unwrap_or_default().as_bytes())?;
                    }
                    cursor.seq = *from;
                    paths
                        .iter()
                        .try_for_each(|path| self.read_file(path, &mut cursor))
                }
                Form::Backup(place, manifest) => {
                    for file in &manifest.entries {
                        let bytes = file.load(place).await?;
                        lines(&bytes).try_for_each(|line| self.take(line, &mut cursor))?;
                    }
                    Ok(())
                }
            }
        };
        read.await
            .with_context(|| format!("cannot use `{}`", source.name))?;
        self.size = self.size.max(Some(cursor.seq));
        Ok(())
    }

    fn read_file(&mut self, path: &Path, cursor: &mut Cursor) -> anyhow::Result<()> {
        let (mut file, mut line) = (BufReader::new(File::open(path)?), Vec::new());
        while file.read_until(b'\n', &mut line)? > 0 {
            let bare = line
                .strip_prefix(b"\xef\xbb\xbf")
                .unwrap_or(&line)
                .trim_ascii_end();
            // A node that crashed may have written half of its last entry.
            let is_torn = !line.ends_with(b"\n") && Entry::parse(bare).is_err();
            if !is_torn && !bare.is_empty() {
                self.take(bare, cursor)?;
            }
            line.clear();
        }
        Ok(())
    }

    fn take(&mut self, line: &[u8], cursor: &mut Cursor) -> anyhow::Result<()> {
        let seq = cursor.seq;
        cursor.seq += 1;
        if seq == 0 {
            return self.need_genesis(line);
        }
        if seq < self.backup_size || parse_hidden(line).is_some() {
            cursor.prev = None;
            return Ok(());
        }
        let entry = Entry::parse(line).with_context(|| format!("entry {seq} is damaged"))?;
        let before = cursor.prev.replace(ChainHash::of(line));
        let before = if seq == self.backup_size {
            Some(self.head)
        } else {
            before
        };
        ensure!(
            entry.seq.0 == seq && before.is_none_or(|hash| hash == entry.prev),
            "entry {seq} does not continue the entry before it: the source is damaged, or of another history"
        );
        match self.seen.last_mut() {
            Some((_, end)) if *end == seq => *end += 1,
            _ => self.seen.push((seq, seq + 1)),
        }
        if Redo::repeats(&entry) {
            self.to_repeat
                .insert(seq, String::from_utf8(line.to_vec())?);
        }
        if let Body::Erase(erase) = entry.body {
            self.erased.insert((entry.tenant, erase.digest));
        }
        Ok(())
    }

    fn need_genesis(&self, line: &[u8]) -> anyhow::Result<()> {
        ensure!(
            line == self.genesis,
            "it is of another ledger than the backup"
        );
        Ok(())
    }

    /// How many later entries no source shows: an export may start later, or hide other tenants.
    pub(super) fn unseen(&self) -> u64 {
        let mut runs = self.seen.clone();
        runs.sort_unstable();
        let (mut next, mut unseen) = (self.backup_size, 0);
        for (start, end) in runs {
            unseen += start.saturating_sub(next);
            next = next.max(end);
        }
        unseen + self.size.unwrap_or(0).saturating_sub(next)
    }

    pub(super) fn redo(&self) -> Redo {
        Redo {
            backup_size: self.backup_size,
            later_size: self.size,
            entries: self.to_repeat.values().cloned().collect(),
        }
    }
}
