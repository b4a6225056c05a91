//! Writes the files of a deployment without ever losing a secret or an edit.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use candor_storage::file::{self, AtomicWrite};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use candor_services::files::read_text;
use candor_services::secrets::write_secret;

/// Lists each file, with its digest, before a run writes it. Without that, the run after an
/// interrupted one would take its files for edits, and would not say where to copy them.
const JOURNAL: &str = ".unfinished";
/// Stands for the digest of a file that is never updated.
const NO_DIGEST: &str = "-";

/// What earlier runs wrote, by path within the deployment.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    /// The files that cannot be created a second time.
    pub(super) originals: BTreeSet<String>,
    /// The hashes of the tokens that each token file has held.
    pub(super) tokens: BTreeMap<String, BTreeSet<String>>,
    /// The names in each certificate.
    pub(super) certificates: BTreeMap<String, Vec<String>>,
    /// The digest of each derived file. A file with another digest has been edited.
    pub(super) digests: BTreeMap<String, String>,
    /// The rights and limits of each service's tokens, by tenant and actor, as the token file last
    /// had them. `None` if its tokens differed.
    #[serde(default)]
    pub(super) grants: BTreeMap<String, Option<String>>,
    /// The last step of each rotation.
    #[serde(default)]
    pub(super) ca_rotation: Option<Step>,
    #[serde(default)]
    pub(super) token_rotation: Option<Step>,
    /// The hashes of the tokens that this rotation ends, or else the next.
    #[serde(default)]
    pub(super) outgoing_tokens: BTreeSet<String>,
    /// Whether the rotation was started with `--replace-revoked`.
    #[serde(default)]
    pub(super) replaces_revoked: bool,
}

/// A step of a rotation. The hosts get the files of each before the next.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// Everybody accepts the new credentials too.
    Start,
    /// Everybody uses them.
    Switch,
    /// Nobody accepts the old ones.
    Finish,
}

/// The directory of a deployment. Only its owner can read what is written there.
pub(super) struct FileTree<'a> {
    pub(super) root: &'a Path,
    pub(super) written: Manifest,
    /// The files that this run, or an interrupted one before it, has created or updated.
    pub(super) changed: BTreeSet<String>,
    /// The edited files for which `proposed/` has a newer version.
    pub(super) conflicts: BTreeSet<String>,
    /// The operator's own certificates, which this run was asked to renew.
    pub(super) not_renewed: BTreeSet<String>,
    /// The directory to which this run has moved files.
    pub(super) retired: Option<String>,
    /// The derived files that belong to the deployment as it is now.
    pub(super) derived: BTreeSet<String>,
    /// What this run did with the operator's edits.
    pub(super) notes: Vec<String>,
    pub(super) warnings: Vec<String>,
}

#[derive(Clone, Copy)]
pub(super) enum Listing {
    Files,
    Directories,
}

impl<'a> FileTree<'a> {
    /// Opens the directory, and takes over the files of an interrupted run.
    pub(super) fn open(root: &'a Path, written: Manifest) -> anyhow::Result<Self> {
        let mut tree = Self {
            root,
            written,
            changed: BTreeSet::new(),
            conflicts: BTreeSet::new(),
            not_renewed: BTreeSet::new(),
            retired: None,
            derived: BTreeSet::new(),
            notes: Vec::new(),
            warnings: Vec::new(),
        };

        if tree.has(JOURNAL)? {
            let journal = tree.text(JOURNAL)?;
            for (digest, name) in journal.lines().filter_map(|line| line.split_once(' ')) {
                tree.changed.insert(name.to_owned());
                if tree.file_digest(name)?.as_deref() == Some(digest) {
                    tree.written.digests.insert(name.into(), digest.into());
                }
            }
        }
        Ok(tree)
    }

    /// Ends a run whose plan is stored, and whose changes are reported.
    pub(super) fn finish(&self) -> anyhow::Result<()> {
        if self.has(JOURNAL)? {
            fs::remove_file(self.path(JOURNAL)).with_context(|| self.cannot("remove", JOURNAL))?;
        }
        Ok(())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(super) fn has(&self, name: &str) -> anyhow::Result<bool> {
        self.path(name)
            .try_exists()
            .with_context(|| self.cannot("read", name))
    }

    pub(super) fn text(&self, name: &str) -> anyhow::Result<Zeroizing<String>> {
        read_text(&self.path(name)).map(Zeroizing::new)
    }

    pub(super) fn bytes(&self, name: &str) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        fs::read(self.path(name))
            .map(Zeroizing::new)
            .with_context(|| self.cannot("read", name))
    }

    /// Writes a secret to a new file.
    pub(super) fn create(&mut self, name: &str, text: &str) -> anyhow::Result<()> {
        self.append_to_journal(name, NO_DIGEST)?;
        write_secret(&self.create_parent(name)?, text)?;
        self.changed.insert(name.to_owned());
        Ok(())
    }

    /// Creates or updates a derived file. If it has been edited, it stays, and a new version goes to
    /// `proposed/`.
    pub(super) fn put(&mut self, name: &str, bytes: impl AsRef<[u8]>) -> anyhow::Result<()> {
        let new_digest = digest(bytes.as_ref());
        let on_disk = self.file_digest(name)?;
        let recorded = self.written.digests.get(name);
        let proposal = format!("proposed/{name}");

        if on_disk.as_ref() == Some(&new_digest) {
            // It is up to date.
        } else if on_disk.is_none() || on_disk.as_ref() == recorded {
            self.append_to_journal(name, &new_digest)?;
            self.replace(name, bytes)?;
        } else {
            // A proposal that the operator has merged and deleted is not made again.
            if recorded != Some(&new_digest) {
                self.replace(&proposal, bytes)?;
            }
            if self.has(&proposal)? {
                self.conflicts.insert(name.to_owned());
            }
        }

        self.written.digests.insert(name.to_owned(), new_digest);
        self.derived.insert(name.to_owned());
        Ok(())
    }

    /// Like [`Self::put`], with the contents of another file.
    pub(super) fn copy(&mut self, from: &str, to: &str) -> anyhow::Result<()> {
        self.put(to, &*self.bytes(from)?)
    }

    /// Like [`Self::copy`], but retires an earlier copy, which may be the last one of its key.
    pub(super) fn copy_key(&mut self, from: &str, to: &str) -> anyhow::Result<()> {
        if self.file_digest(to)? != self.file_digest(from)? && !self.is_edited(to)? {
            self.retire(to)?;
        }
        self.copy(from, to)
    }

    /// Whether a file exists, and is not as a run has left it.
    pub(super) fn is_edited(&self, name: &str) -> anyhow::Result<bool> {
        let on_disk = self.file_digest(name)?;
        Ok(on_disk.is_some() && on_disk.as_ref() != self.written.digests.get(name))
    }

    /// Whether the last run wrote these bytes to a file, or would have without the operator's edits.
    pub(super) fn was_written(&self, name: &str, bytes: impl AsRef<[u8]>) -> bool {
        self.written.digests.get(name) == Some(&digest(bytes.as_ref()))
    }

    /// Lets [`Self::put`] update a file as it is now, because its contents are kept elsewhere.
    pub(super) fn accept(&mut self, name: &str) -> anyhow::Result<()> {
        if let Some(digest) = self.file_digest(name)? {
            self.written.digests.insert(name.to_owned(), digest);
        }
        Ok(())
    }

    /// Returns the names of the files, or of the subdirectories, in a directory that need not exist.
    pub(super) fn list(&self, directory: &str, kind: Listing) -> anyhow::Result<Vec<String>> {
        let entries = match fs::read_dir(self.path(directory)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.with_context(|| self.cannot("read", directory))?,
        };

        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.with_context(|| self.cannot("read", directory))?;
            let is_listed = match kind {
                Listing::Files => entry.path().is_file(),
                Listing::Directories => entry.file_type().is_ok_and(|kind| kind.is_dir()),
            };
            // Editors and interrupted writes leave hidden files, which `install` ignores too.
            if is_listed
                && let Ok(name) = entry.file_name().into_string()
                && !name.starts_with('.')
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    /// Renames a file or directory.
    pub(super) fn rename(&mut self, from: &str, to: &str) -> anyhow::Result<()> {
        self.append_to_journal(to, NO_DIGEST)?;
        fs::rename(self.path(from), self.create_parent(to)?)
            .with_context(|| self.cannot("move", from))?;
        self.changed.insert(to.to_owned());
        Ok(())
    }

    /// Copies a file to `retired/`, and returns the path of the copy.
    pub(super) fn keep_copy(&mut self, name: &str) -> anyhow::Result<PathBuf> {
        let directory = self.retired_directory()?;
        let copy = self.create_parent(&format!("{directory}/{name}"))?;
        AtomicWrite::new(&copy)
            .private()
            .write(&*self.bytes(name)?)
            .with_context(|| self.cannot("copy", name))?;
        self.retired = Some(directory);
        Ok(copy)
    }

    /// Writes a file whatever it contains now.
    pub(super) fn replace(&mut self, name: &str, bytes: impl AsRef<[u8]>) -> anyhow::Result<()> {
        AtomicWrite::new(&self.create_parent(name)?)
            .private()
            .write(bytes)
            .with_context(|| self.cannot("write", name))?;
        self.changed.insert(name.to_owned());
        Ok(())
    }

    /// Moves a file or directory to `retired/`, and forgets it.
    pub(super) fn retire(&mut self, name: &str) -> anyhow::Result<()> {
        if self.has(name)? {
            let directory = self.retired_directory()?;
            let mut to = self.create_parent(&format!("{directory}/{name}"))?;
            // This run has already kept something under that name.
            while to.exists() {
                to.as_mut_os_string().push(".later");
            }
            fs::rename(self.path(name), to).with_context(|| self.cannot("move", name))?;
            self.retired = Some(directory);
        }

        let is_elsewhere = |path: &String| !Path::new(path).starts_with(name);
        self.written.tokens.retain(|path, _| is_elsewhere(path));
        self.written
            .certificates
            .retain(|path, _| is_elsewhere(path));
        self.written.digests.retain(|path, _| is_elsewhere(path));
        self.written.originals.retain(is_elsewhere);
        Ok(())
    }

    fn append_to_journal(&self, name: &str, digest: &str) -> anyhow::Result<()> {
        let appended = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(self.path(JOURNAL))
            .and_then(|mut journal| {
                // The line feed comes first, in case a full disk has cut the last line short.
                journal.write_all(format!("\n{digest} {name}").as_bytes())?;
                journal.sync_data()
            });
        appended.with_context(|| self.cannot("write", JOURNAL))
    }

    /// Creates the directory of a file, and returns the file's path.
    fn create_parent(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.path(name);
        file::create_private_directory(file::parent(&path))
            .with_context(|| self.cannot("write", name))?;
        Ok(path)
    }

    /// Returns this run's directory in `retired/`, which has the first free number.
    fn retired_directory(&self) -> anyhow::Result<String> {
        if let Some(directory) = &self.retired {
            return Ok(directory.clone());
        }

        let mut number = 1;
        while self.has(&format!("retired/{number}"))? {
            number += 1;
        }
        Ok(format!("retired/{number}"))
    }

    /// Returns `None` if the file does not exist.
    fn file_digest(&self, name: &str) -> anyhow::Result<Option<String>> {
        match fs::read(self.path(name)).map(Zeroizing::new) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| self.cannot("read", name)),
            Ok(bytes) => Ok(Some(digest(&bytes))),
        }
    }

    fn cannot(&self, action: &str, name: &str) -> String {
        format!("cannot {action} `{}`", self.path(name).display())
    }
}

fn digest(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}
