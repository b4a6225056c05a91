//! Authenticated files with what the console has derived from the segments.
//!
//! ```text
//! derived/<key ID>/<first entry, 12 digits>.<name>    an HMAC, then a value in postcard format
//! ```
//!
//! The HMAC also covers the ledger, the file's name and the value's *basis*: whatever it was
//! computed from. A file that does not fit counts as missing, so its value is computed again.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use candor_client::{Config, Connection, KeyRing};
use candor_storage::file;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::Sha256;

pub(crate) const DIRECTORY: &str = "derived";

/// Change this whenever a stored type, or the way in which it is computed, changes. That includes
/// the rules of verdicts and analyses: a new version alone derives nothing again.
const FORMAT: &str = "candor-console derived 13";

pub(super) const TAG_BYTES: usize = 32;
const KEY_ID_LEN: usize = 16;

/// The files of another key are deleted if none was written for this long.
const UNUSED_AFTER: Duration = Duration::from_hours(30 * 24);

/// The key of the derived files. It is never stored: whoever can write to the directory could
/// replace it.
#[derive(Clone)]
pub(crate) struct Key(Hmac<Sha256>);

/// The derived files of one key.
pub(crate) struct Derived {
    /// The console's directory.
    pub(super) replica: PathBuf,
    pub(super) folder: PathBuf,
    key: Key,
    /// The tenant whose records the values describe.
    pub(super) tenant: String,
    origin: String,
    has_warned: AtomicBool,
}

impl Key {
    pub(crate) fn new(secret: &[u8]) -> Self {
        Self(Hmac::new_from_slice(secret).expect("invariant: HMAC takes keys of any length"))
    }

    /// Takes the tenant key of a `client.toml`, which outlasts its token and private key, or else
    /// those. Without any, the key is random, and so no file outlasts the process.
    pub(crate) fn from_config(path: &Path) -> anyhow::Result<Self> {
        let config = Config::read(path)?;
        if let Some(tenant_key) = config.tenant_key {
            // Not the ring's file, which is no secret if it is wrapped.
            return Ok(Self::new(
                KeyRing::from(tenant_key).to_secret_text().as_bytes(),
            ));
        }

        let connection = Connection::read(path)?;
        let private_key = connection
            .tls
            .and_then(|tls| tls.own)
            .map(|identity| identity.key);

        let mut secrets = Vec::from_iter(config.token.map(String::into_bytes));
        if let Some(path) = private_key {
            secrets.push(fs::read(&path).with_context(|| format!("`{}`", path.display()))?);
        }

        if secrets.iter().all(Vec::is_empty) {
            return Ok(Self::new(&rand::random::<[u8; 32]>()));
        }
        Ok(Self::new(&encode(&secrets)))
    }

    /// Returns the name of the key's directory, which does not disclose the key.
    fn id(&self) -> String {
        let tag = self.0.clone().chain_update(encode(&"key ID")).finalize();
        hex::encode(tag.into_bytes())
            .chars()
            .take(KEY_ID_LEN)
            .collect()
    }
}

impl Derived {
    fn new(replica: &Path, key: &Key, origin: &str, tenant: &str) -> Self {
        Self {
            replica: replica.to_owned(),
            folder: replica.join(DIRECTORY).join(key.id()),
            key: key.clone(),
            tenant: tenant.to_owned(),
            origin: origin.to_owned(),
            has_warned: AtomicBool::new(false),
        }
    }

    /// Opens a key's directory, and deletes those of other keys that are long unused.
    pub(super) fn open(replica: &Path, key: &Key, origin: &str, tenant: &str) -> Self {
        let derived = Self::new(replica, key, origin, tenant);
        for folder in derived.key_folders().filter(|path| *path != derived.folder) {
            let modified = fs::metadata(&folder).and_then(|meta| meta.modified());
            if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > UNUSED_AFTER)) {
                // The next start tries again.
                let _ = fs::remove_dir_all(folder);
            }
        }
        derived
    }

    /// Opens the files about another tenant's records, which have a key and a directory of their own.
    pub(super) fn for_tenant(&self, tenant: &str) -> Self {
        let secret = self.key.0.clone().chain_update(encode(&("tenant", tenant)));
        let key = Key::new(&secret.finalize().into_bytes());
        Self::new(&self.replica, &key, &self.origin, tenant)
    }

    /// Returns the value that was written with this name and basis.
    pub(crate) fn read<T: DeserializeOwned>(
        &self,
        name: &str,
        basis: &impl Serialize,
    ) -> Option<T> {
        let bytes = fs::read(self.folder.join(name)).ok()?;
        let (tag, value) = bytes.split_at_checked(TAG_BYTES)?;
        self.mac(name, basis, value).verify_slice(tag).ok()?;
        postcard::from_bytes(value).ok()
    }

    /// Stores a value. A failure only costs time later, so a read-only directory still works.
    pub(crate) fn write(&self, name: &str, basis: &impl Serialize, value: &impl Serialize) {
        let path = self.folder.join(name);
        let value = encode(value);
        let tag = self.mac(name, basis, &value).finalize().into_bytes();

        let written = fs::create_dir_all(&self.folder)
            .and_then(|()| file::replace(&path, [tag.as_slice(), &value].concat()));
        if let Err(error) = written
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            tracing::warn!("cannot write `{}`: {error}", path.display());
        }
    }

    /// Deletes the files of the segments before `until`, whatever their key.
    pub(super) fn remove_before(&self, until: u64) -> anyhow::Result<()> {
        for folder in self.key_folders() {
            super::files::remove_numbered(&folder, |first| first < until)?;
        }
        Ok(())
    }

    /// Deletes the files about the selected entries, and those of no segment except `kept`,
    /// whatever their key. A segment has `segment_entries`.
    pub(super) fn remove_outdated(
        &self,
        is_selected: impl Fn(Range<u64>) -> bool,
        segment_entries: u64,
        kept: &[&str],
    ) -> anyhow::Result<()> {
        for folder in self.key_folders() {
            for file in fs::read_dir(&folder).with_context(|| format!("`{}`", folder.display()))? {
                let path = file?.path();
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                let is_outdated = match entries_of(&name, segment_entries) {
                    Some(seqs) => is_selected(seqs),
                    None => !kept.contains(&&*name),
                };
                if is_outdated {
                    super::files::remove_if_present(&path)
                        .with_context(|| format!("`{}`", path.display()))?;
                }
            }
        }
        Ok(())
    }

    /// Lists the directories of all keys, including this one.
    fn key_folders(&self) -> impl Iterator<Item = PathBuf> + use<> {
        super::files::directories(file::parent(&self.folder))
    }

    pub(super) fn mac(&self, name: &str, basis: &impl Serialize, value: &[u8]) -> Hmac<Sha256> {
        // The encoding of each part states its length.
        let context = (FORMAT, &self.origin, &self.tenant, name, encode(basis));
        self.key
            .0
            .clone()
            .chain_update(encode(&context))
            .chain_update(value)
    }
}

/// Returns the name of a segment's file.
pub(crate) fn segment_file_name(first: u64, extension: &str) -> String {
    format!("{first:012}.{extension}")
}

/// Returns the entries that a file is about. The name of a merged index ends with its segments.
fn entries_of(name: &str, segment_entries: u64) -> Option<Range<u64>> {
    let (first, extension) = name.split_once('.')?;
    let first: u64 = first.parse().ok()?;
    let segments = extension.split_once("-index-");
    let segments: Option<u64> = segments.and_then(|(_, count)| count.parse().ok());
    Some(first..first.saturating_add(segments.unwrap_or(1).saturating_mul(segment_entries)))
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, Vec::new()).expect("invariant: every stored list has a known length")
}
