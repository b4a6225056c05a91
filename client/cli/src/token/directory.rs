//! Writes a directory with everything that an application needs to connect.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use candor_client::{Caller, Connection, KeyRing};
use candor_storage::file;
use toml::{Table, Value};
use zeroize::Zeroizing;

use crate::common::admin::AdminFlags;
use crate::common::secrets::read_secret;
use crate::common::session::read_text;

/// The rights whose calls encrypt or decrypt, with the role names that stand for them.
const KEYED_RIGHTS: [&str; 7] = [
    "read", "append", "write", "audit", "reader", "writer", "auditor",
];

/// A new directory that lacks only its token. Dropping it unfinished deletes it.
pub(super) struct ClientDirectory {
    path: PathBuf,
    settings: Table,
    is_finished: bool,
}

impl ClientDirectory {
    /// Derives the configuration from the administrator's, whose own credentials are never copied.
    pub(super) fn create(
        path: &Path,
        flags: &AdminFlags,
        holder: &Caller,
        key: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let source_path = flags.connection.file()?;
        let config = flags.settings()?;
        let source: Table = read_text(&source_path)?.parse()?;

        DirBuilder::new()
            .mode(0o700)
            .create(path)
            .with_context(|| format!("cannot create `{}`", path.display()))?;
        let mut directory = Self {
            path: path.to_owned(),
            settings: Table::new(),
            is_finished: false,
        };

        directory.copy_settings(&source, &["endpoints", "origin", "index"]);
        directory.set("tenant", holder.tenant.as_str());
        directory.set("permanent_fields", Vec::<String>::new());
        directory.add_file("policy_file", "policy", config.policy.as_bytes())?;
        if let Some(tls) = flags.connection.tls.files(Some(&source_path))? {
            directory.add_file("ca_file", "ca.crt", &read(&tls.ca)?)?;
        }

        let is_same_tenant = holder.tenant == config.tenant;
        if is_same_tenant {
            directory.copy_settings(&source, &["permanent_fields", "erasable_fields"]);
        }
        // Another tenant's programs are as new as those of this one.
        directory.copy_settings(
            &source,
            &[
                "output_keys",
                "keep_person_ids",
                "keep_digests",
                "keep_answers",
                "join_chats",
            ],
        );

        let needs_key = KEYED_RIGHTS.iter().any(|right| holder.may(right));
        let own_key = Connection::read(&source_path)?.tenant_key_file;
        match (key, own_key) {
            (Some(key), _) => directory.add_key(key, &holder.tenant)?,
            (None, Some(key)) if is_same_tenant && needs_key => {
                // A wrapped key stays wrapped.
                directory.add_file("tenant_key_file", "tenant.key", &read(&key)?)?;
                directory.copy_settings(
                    &source,
                    &["tenant_key_unwrap_command", "tenant_key_command_timeout_ms"],
                );
            }
            // Names that start with `_` are reserved for the ledger's own tenants, such as
            // `_anchor`.
            _ if needs_key && !holder.tenant.starts_with('_') => eprintln!(
                "warning: the configuration gets no tenant key, so it cannot encrypt or decrypt \
                 contents: if `{}` has a key, pass --tenant-key",
                holder.tenant
            ),
            _ => {}
        }
        Ok(directory)
    }

    /// Adds the token, and returns the path of the configuration.
    pub(super) fn finish(mut self, token: &str) -> anyhow::Result<PathBuf> {
        let line = Zeroizing::new(format!("{token}\n"));
        self.add_file("token_file", "token", line.as_bytes())?;
        self.write("client.toml", self.settings.to_string().as_bytes())?;
        file::sync_parent(&self.path)?;
        self.is_finished = true;
        Ok(self.path.join("client.toml"))
    }

    fn add_key(&mut self, path: &Path, tenant: &str) -> anyhow::Result<()> {
        let text = read_secret(path)?;
        let name = path.display();
        let ring = KeyRing::parse_secret_text(&text).with_context(|| {
            format!(
                "`{name}` is not a plain tenant key (for a wrapped one, pass the tenant's \
                 configuration as --config, and your token as --token-file)"
            )
        })?;

        let owner = ring.tenant();
        ensure!(
            owner == tenant,
            "`{name}` is a key of tenant `{owner}`, not of `{tenant}`"
        );
        self.add_file("tenant_key_file", "tenant.key", text.as_bytes())
    }

    /// Writes a file, and points a setting at it.
    fn add_file(&mut self, setting: &str, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        self.set(setting, name);
        self.write(name, bytes)
    }

    fn write(&self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let path = self.path.join(name);
        file::create_secret(&path, bytes)
            .with_context(|| format!("cannot create `{}`", path.display()))
    }

    fn copy_settings(&mut self, source: &Table, settings: &[&str]) {
        for (setting, value) in settings
            .iter()
            .filter_map(|name| source.get_key_value(*name))
        {
            self.set(setting, value.clone());
        }
    }

    fn set(&mut self, setting: &str, value: impl Into<Value>) {
        self.settings.insert(setting.to_owned(), value.into());
    }
}

impl Drop for ClientDirectory {
    fn drop(&mut self) {
        if !self.is_finished {
            drop(fs::remove_dir_all(&self.path));
        }
    }
}

fn read(path: &Path) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let bytes = fs::read(path).with_context(|| format!("cannot read `{}`", path.display()))?;
    Ok(Zeroizing::new(bytes))
}
