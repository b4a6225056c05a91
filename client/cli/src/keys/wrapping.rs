//! Reads and encodes key files, which are either plain or wrapped by a KMS.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use candor_storage::file;
use candor_storage::wrapping::KeyCommand;
use zeroize::Zeroizing;

use crate::common::secrets::read_secret;

/// The commands for a key file. Without any, the file is plain.
#[derive(Default)]
pub(super) struct Wrapping {
    pub(super) unwrap: Option<KeyCommand>,
    pub(super) wrap: Option<KeyCommand>,
    /// The name of the setting or flag for `wrap`.
    pub(super) wrap_setting: &'static str,
}

impl Wrapping {
    /// Returns the text of a key file.
    pub(super) fn read(&self, path: &Path) -> anyhow::Result<Zeroizing<String>> {
        let Some(command) = &self.unwrap else {
            return read_secret(path);
        };
        fs::read(path)
            .and_then(|wrapped| command.unwrap_key(&wrapped))
            .with_context(|| format!("cannot unwrap `{}`", path.display()))
    }

    /// Returns the bytes that store the text of a key file.
    pub(super) fn encode(&self, text: &str) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        let Some(unwrap) = &self.unwrap else {
            return Ok(Zeroizing::new(text.into()));
        };

        let setting = self.wrap_setting;
        let wrap = self
            .wrap
            .as_ref()
            .with_context(|| format!("new keys must be wrapped too: set `{setting}`"))?;
        let wrapped = wrap.wrap_key(text, unwrap);
        Ok(Zeroizing::new(wrapped.context("cannot wrap the keys")?))
    }

    /// Stores the text of a key file in a new file with mode 0600.
    pub(super) fn create(&self, path: &Path, text: &str) -> anyhow::Result<()> {
        file::create_secret(path, &*self.encode(text)?)
            .with_context(|| format!("cannot create `{}`", path.display()))
    }
}
