//! Writes a directory with everything that an application needs to connect.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use candor_admin::files::ClientFile;
use candor_client::internal::LedgerDirectory;
use candor_client::{Caller, Connection, KeyRing};
use candor_storage::file;
use zeroize::Zeroizing;

use crate::common::admin::AdminFlags;
use crate::common::secrets::read_secret;

const CA: &str = "ca.crt";
const KEY: &str = "tenant.key";
const TOKEN: &str = "token";

/// The rights whose calls encrypt or decrypt, with the role names that stand for them.
const KEYED_RIGHTS: [&str; 7] = [
    "read", "append", "write", "audit", "reader", "writer", "auditor",
];

/// A new directory that lacks only its token. Dropping it unfinished deletes it.
pub(super) struct ClientDirectory {
    path: PathBuf,
    settings: ClientFile,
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
        let source = ClientFile::read(&source_path)?;

        DirBuilder::new()
            .mode(0o700)
            .create(path)
            .with_context(|| format!("cannot create `{}`", path.display()))?;
        let mut directory = Self {
            path: path.to_owned(),
            settings: ClientFile {
                origin: source.origin,
                index: source.index,
                keep_answers: source.keep_answers,
                keep_person_ids: source.keep_person_ids,
                ..ClientFile::new(source.endpoints, &holder.tenant, TOKEN)
            },
            is_finished: false,
        };

        directory.write(&directory.settings.policy_file, config.policy.as_bytes())?;
        if let Some(tls) = flags.connection.tls.files(Some(&source_path))? {
            directory.write(CA, &read(&tls.ca)?)?;
            directory.settings.ca_file = Some(CA.into());
        }

        let own = tenant_config(&source_path, &holder.tenant);
        if let Some((_, own)) = &own {
            let settings = &mut directory.settings;
            settings.permanent_fields.clone_from(&own.permanent_fields);
            settings.erasable_fields.clone_from(&own.erasable_fields);
            settings.keep_answers = own.keep_answers;
            settings.keep_person_ids = own.keep_person_ids;
        }

        // Names that start with `_` are those of the ledger's own tenants, which have no key.
        let needs_key =
            KEYED_RIGHTS.iter().any(|right| holder.may(right)) && !holder.tenant.starts_with('_');
        let own_key = match &own {
            Some((path, _)) => Connection::read(path)?.tenant_key_file,
            None => None,
        };
        match (key, own_key.zip(own)) {
            (Some(key), _) => directory.add_plain_key(key, &holder.tenant)?,
            (None, Some((key, (_, own)))) if needs_key => {
                // A wrapped key stays wrapped.
                directory.add_key(&read(&key)?)?;
                directory.settings.tenant_key_unwrap_command = own.tenant_key_unwrap_command;
                directory.settings.tenant_key_command_timeout_ms =
                    own.tenant_key_command_timeout_ms;
            }
            _ if needs_key => bail!(
                "the configuration needs the key of tenant `{0}`: pass it as --tenant-key. `candor \
                 ops tenant create` writes `{0}.key`; for a tenant that has none, see \
                 docs/guides/tenant-keys.md",
                holder.tenant
            ),
            _ => {}
        }
        Ok(directory)
    }

    /// Adds the token, and returns the path of the configuration.
    pub(super) fn finish(mut self, token: &str) -> anyhow::Result<PathBuf> {
        let line = Zeroizing::new(format!("{token}\n"));
        self.write(TOKEN, line.as_bytes())?;
        self.write("client.toml", self.settings.to_text().as_bytes())?;
        file::sync_parent(&self.path)?;
        self.is_finished = true;
        Ok(self.path.join("client.toml"))
    }

    fn add_plain_key(&mut self, path: &Path, tenant: &str) -> anyhow::Result<()> {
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
        self.add_key(text.as_bytes())
    }

    fn add_key(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.settings.tenant_key_file = Some(KEY.into());
        self.write(KEY, bytes)
    }

    fn write(&self, name: impl AsRef<Path>, bytes: &[u8]) -> anyhow::Result<()> {
        let path = self.path.join(name);
        file::create_secret(&path, bytes)
            .with_context(|| format!("cannot create `{}`", path.display()))
    }
}

/// Returns the installation's own configuration of a tenant. That is the given one, or the one that
/// a ledger's directory or a deployment has for the tenant beside its operator's.
fn tenant_config(given: &Path, tenant: &str) -> Option<(PathBuf, ClientFile)> {
    let folder = file::parent(given);
    let mut paths = vec![given.to_owned()];
    if LedgerDirectory::exists(folder) {
        paths.push(folder.join("client.toml"));
    }
    if folder.join("../plan.json").exists() {
        paths.push(folder.join("../tenant/client.toml"));
        paths.push(folder.join(format!("../tenants/{tenant}/client.toml")));
    }

    paths.into_iter().find_map(|path| {
        let settings = ClientFile::read(&path).ok()?;
        (settings.tenant == tenant).then_some((path, settings))
    })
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
