//! The link that signs the administrator in. It ends up in logs, so it works once, and not for long.
//!
//! Its digest waits in a file of the console's directory. Whoever can write there, and so could
//! change the console anyway, can make another.

use std::fs::{self, File, TryLockError};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use candor_ledger::digest::sha256_parts;
use candor_ledger::time::Micros;
use candor_runtime::now;
use candor_storage::file::AtomicWrite;
use serde::{Deserialize, Serialize};

use super::session::new_secret;

/// The console's addresses, one on each line. It is locked while a console takes links.
const ADDRESSES: &str = "sign-in-addresses";
/// The newest link, until it is used.
const LINK: &str = "sign-in-link";
const LIFETIME_MS: u64 = 3_600_000;

#[derive(Deserialize, Serialize)]
struct Link {
    /// Consoles that share a directory may sign in different actors.
    addresses: String,
    digest: String,
    expires: u64,
}

/// A running console's acceptance of links.
pub(in crate::web) struct Links {
    folder: PathBuf,
    addresses: String,
    _lock: File,
}

impl Links {
    pub(in crate::web) fn open(folder: &Path, addresses: &[String]) -> anyhow::Result<Self> {
        let addresses = addresses.join("\n");
        let path = folder.join(ADDRESSES);
        let open = || {
            AtomicWrite::new(&path).private().write(&addresses)?;
            let lock = File::open(&path)?;
            lock.lock()?;
            std::io::Result::Ok(lock)
        };

        Ok(Self {
            folder: folder.to_owned(),
            _lock: open().with_context(|| format!("cannot write `{}`", path.display()))?,
            addresses,
        })
    }

    /// Uses a link up. Of two requests, only the one that deletes the file succeeds.
    pub(in crate::web) fn redeem(&self, code: &str) -> bool {
        let path = self.folder.join(LINK);
        let link = fs::read(&path).ok();
        let link = link.and_then(|bytes| serde_json::from_slice::<Link>(&bytes).ok());
        let is_valid = link.is_some_and(|link| {
            link.digest == digest(code)
                && link.addresses == self.addresses
                && now() < Micros(link.expires)
        });
        is_valid && fs::remove_file(&path).is_ok()
    }
}

/// Returns whether a console that takes links is running with this directory.
pub(crate) fn is_served(folder: &Path) -> bool {
    let file = File::open(folder.join(ADDRESSES));
    file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Makes a link, which ends the one before. Returns it for each address of the console.
pub(crate) fn create(folder: &Path) -> anyhow::Result<Vec<String>> {
    let code = new_secret();
    let store = || {
        let link = Link {
            addresses: fs::read_to_string(folder.join(ADDRESSES))?,
            digest: digest(&code),
            expires: now().plus_millis(LIFETIME_MS).0,
        };
        let bytes = serde_json::to_vec(&link)?;
        AtomicWrite::new(&folder.join(LINK))
            .private()
            .write(bytes)?;
        anyhow::Ok(link.addresses)
    };
    let addresses =
        store().with_context(|| format!("cannot store a link in `{}`", folder.display()))?;

    let links = addresses
        .lines()
        .map(|url| format!("{url}/sign-in?code={code}"));
    Ok(links.collect())
}

fn digest(code: &str) -> String {
    hex::encode(sha256_parts(&[code.as_bytes()]))
}
