//! The keys and settings of a ledger's directory, encrypted with `age` to its recovery key.
//!
//! ```text
//! keys/N-CHECKSUM-DIGEST   a JSON object: the path of each file, and its bytes in hexadecimal
//! ```
//!
//! The digest is of that object. The checksum is of the file, so that damage shows without the key.
//!
//! A set is stored before the entries that need it, and the previous one stays until those are
//! copied. So one of them fits wherever the backup ends. Each is stored twice, because no restore
//! works without it.
//!
//! `age` does not say who encrypted a file. But nobody can make one without the recipient, so that is
//! a secret of the directory: whatever the recovery key opens is its own ledger's.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use age::pq::{Identity, Recipient};
use age::secrecy::ExposeSecret as _;
use anyhow::{Context as _, anyhow, ensure};
use candor_client::{Client, Source};
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use tokio::sync::Mutex;
use zeroize::Zeroizing;

use super::damage::catch_damage;
use super::directory::{DirectoryId, Writer};
use super::history::is_change;
use super::key_files::{COPIES, FOLDER, checksum, is_damaged, list};
use super::location::{Location, digest};

const KEY_PREFIX: &str = "AGE-SECRET-KEY-PQ-1";

/// Files by their path in a ledger's directory.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Reads a directory's recipient and files, or returns `None` if it has no recovery key.
pub type ReadKeys = fn() -> anyhow::Result<Option<(String, Files)>>;

/// The secret that opens the keys in a backup.
pub struct RecoveryKey(Identity);

/// The directory that a backup belongs to.
pub struct Owner {
    id: DirectoryId,
    read_keys: ReadKeys,
    /// The client configuration with the tenant's keys.
    pub(super) client: PathBuf,
    /// Set if `candor restore` has made the directory.
    pub(crate) restore: Option<Restore>,
    /// The name of the set that was stored last. The lock keeps an older set from following it.
    stored: Mutex<String>,
}

/// A restored ledger, which is a copy for practice until a user changes something in it.
pub(crate) struct Restore {
    ledger: Source,
    /// The first entry that may be such a change. `None` once there is one.
    unread: Mutex<Option<u64>>,
}

impl Restore {
    pub(crate) async fn is_practice(&self) -> anyhow::Result<bool> {
        let mut unread = self.unread.lock().await;
        while let Some(first) = *unread {
            let page = self.ledger.entries(Seq(first)).await?;
            if page.is_empty() {
                return Ok(true);
            }

            let next = first + u64::try_from(page.len())?;
            *unread = (!page.iter().any(|line| is_change(line))).then_some(next);
        }
        Ok(false)
    }
}

impl RecoveryKey {
    /// Generates a key.
    pub fn generate() -> Self {
        Self(Identity::generate())
    }

    /// Reads the text of a key file, or the key alone, as a password manager keeps it.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let text = Zeroizing::new(text.to_ascii_uppercase());
        let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
        let word = words
            .find(|word| word.starts_with(KEY_PREFIX))
            .with_context(|| format!("it has no line that starts with `{KEY_PREFIX}`"))?;
        word.parse()
            .map(Self)
            .map_err(|_| anyhow!("the key has a typing error, or is cut off"))
    }

    /// Returns the text of its file, which the program `age` reads too.
    pub fn to_secret_text(&self, origin: &str) -> Zeroizing<String> {
        let secret = self.0.to_string();
        Zeroizing::new(format!(
            "# The recovery key of the Candor ledger {origin}, for `candor restore`.\n{}\n",
            secret.expose_secret()
        ))
    }

    /// Returns the part that encrypts.
    pub fn recipient(&self) -> String {
        self.0.to_public().to_string()
    }

    /// Decrypts the sets in a branch, newest first. There is at least one.
    #[compiled_once]
    pub async fn open(&self, branch: &Location) -> anyhow::Result<Vec<Files>> {
        let names = branch.list_with_deleted(FOLDER).await?.unwrap_or_default();
        ensure!(
            !names.is_empty(),
            "the backup has no keys: restore into your copy of the directory's files, without `--key`"
        );

        let mut sets = Vec::new();
        // A bucket's lock keeps many older ones.
        for name in names.iter().rev() {
            let read = branch.read(name, |bytes| self.decrypt(&bytes)).await;
            // The backup deletes superseded sets itself, so an old version of one shows no damage.
            if !sets.is_empty() {
                branch.forget_read_from_version(name);
            }
            sets.extend(catch_damage(read)?.ok());
            sets.dedup();
            if sets.len() == 2 {
                break;
            }
        }
        ensure!(
            !sets.is_empty(),
            "the recovery key does not open this backup: it is another ledger's, or its keys are damaged"
        );
        Ok(sets)
    }

    fn decrypt(&self, ciphertext: &[u8]) -> Option<Files> {
        let plaintext = Zeroizing::new(age::decrypt(&self.0, ciphertext).ok()?);
        let texts: BTreeMap<String, &str> = serde_json::from_slice(&plaintext).ok()?;
        if !texts.keys().all(|name| is_inside(name)) {
            return None;
        }
        texts
            .into_iter()
            .map(|(name, text)| Some((name, hex::decode(text).ok()?)))
            .collect()
    }
}

/// Returns whether a relative path stays inside its directory.
pub fn is_inside(path: &str) -> bool {
    Path::new(path)
        .components()
        .all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

/// Returns whether a branch has a set of keys.
pub async fn are_stored(branch: &Location) -> anyhow::Result<bool> {
    Ok(!list(branch).await?.is_empty())
}

impl Owner {
    /// Describes the working directory.
    pub fn new(read_keys: ReadKeys, client: PathBuf) -> anyhow::Result<Self> {
        Ok(Self {
            id: DirectoryId::of(Path::new("."))?,
            read_keys,
            client,
            restore: None,
            stored: Mutex::default(),
        })
    }

    /// Marks the directory as restored. It is practice while its entries from `practice_from` on have
    /// no change, and not at all without that.
    #[must_use]
    pub fn restored(self, ledger: Source, practice_from: Option<u64>) -> Self {
        let unread = Mutex::new(practice_from);
        Self {
            restore: Some(Restore { ledger, unread }),
            ..self
        }
    }

    /// Names the directory in its branch, and stores the keys anew. That repairs any damage, and renews
    /// a bucket's lock.
    pub(super) async fn renew(&self, branch: &Location) -> anyhow::Result<Option<u64>> {
        let number = self.store(branch, true).await?;
        let writer = Writer {
            id: self.id.clone(),
            has_keys: number.is_some(),
            is_restored: self.restore.is_some(),
        };
        writer.save(branch).await?;
        Ok(number)
    }

    /// Stores the keys if they have changed. Returns the number of a set that is new to this process.
    pub(super) async fn update(&self, branch: &Location) -> anyhow::Result<Option<u64>> {
        self.store(branch, false).await
    }

    async fn store(&self, branch: &Location, is_forced: bool) -> anyhow::Result<Option<u64>> {
        let mut stored = self.stored.lock().await;
        let Some((recipient, files)) =
            (self.read_keys)().context("cannot read the directory's keys")?
        else {
            return Ok(None);
        };

        let texts: BTreeMap<_, _> = files
            .iter()
            .map(|(name, bytes)| (name, hex::encode(bytes)))
            .collect();
        let plaintext = Zeroizing::new(serde_json::to_vec(&texts)?);
        // The secrets in it keep the digest from revealing anything.
        let suffix = format!("-{:.32}", digest(&plaintext));
        if stored.ends_with(&suffix) && !is_forced {
            return Ok(None);
        }

        let (mut number, mut name) = list(branch).await?.pop().unwrap_or_default();
        if !name.is_empty() && !name.ends_with(&suffix) && !self.has_tenant_key().await? {
            tracing::error!(
                "backup: the directory lacks the tenant's newest key, so the stored keys stay as they \
                 are. If its file is damaged, run `candor restore DIR --key FILE`"
            );
            *stored = suffix;
            return Ok(Some(number));
        }

        if is_forced || !name.ends_with(&suffix) || is_damaged(branch, &name).await? {
            let recipient: Recipient = recipient
                .trim()
                .parse()
                .map_err(|_| anyhow!("the recipient of the recovery key is damaged"))?;
            let ciphertext = bytes::Bytes::from(age::encrypt(&recipient, &plaintext)?);
            for _ in 0..COPIES {
                number += 1;
                name = format!("{FOLDER}/{number:012}-{}{suffix}", checksum(&ciphertext));
                branch.storage.write(&name, ciphertext.clone()).await?;
                ensure!(
                    branch.storage.read(&name).await?.as_ref() == Some(&ciphertext),
                    "the keys do not read back as they were stored"
                );
            }
        }
        *stored = name;
        Ok(Some(number))
    }

    /// A tenant key with a flipped bit is another valid key. It must not replace the last good copy.
    async fn has_tenant_key(&self) -> anyhow::Result<bool> {
        let client = Client::from_config(&self.client)?;
        let register = client.register().await?;
        let newest = register
            .as_ref()
            .and_then(|register| register.keys().last());
        Ok(newest.is_none_or(|key| client.key_ring().is_some_and(|ring| ring.holds(key))))
    }
}

/// Removes the sets before this one, once the backup has all that was sealed when it was stored.
pub(super) async fn remove_before(branch: &Location, number: Option<u64>) -> anyhow::Result<()> {
    let Some(number) = number else {
        return Ok(());
    };
    for (older, name) in list(branch).await? {
        // A version that a lock keeps does no harm.
        if older + COPIES <= number {
            branch.storage.purge(&name).await?;
        }
    }
    Ok(())
}
