//! Connection settings: the `client.toml` file and how it is located.
//!
//! Paths are relative to the file's directory. Unknown keys are rejected.
//! `docs/reference/client-configuration.md` lists all keys.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::text;
use candor_proto::tls::{TlsError, TlsFiles};
use candor_records::record::privacy::PrivacyPolicy;
use candor_storage::wrapping::KeyCommand;
use zeroize::Zeroizing;

use self::file::ConfigFile;
use self::given::{Given, Input};
use self::key_file::read_key_ring;
use crate::request::privacy::TenantKey;

pub(crate) mod file;
pub(crate) mod given;
mod key_file;
pub(crate) mod versions;

/// The default client configuration, which `candor dev` writes.
pub const DEV_CONFIG: &str = ".candor-dev/client.toml";

/// Path of the client configuration, used when the caller names none.
pub const CONFIG_VARIABLE: &str = "CANDOR_CONFIG";

/// Bearer token, used when the configuration has neither `token` nor `token_file`.
pub const TOKEN_VARIABLE: &str = "CANDOR_TOKEN";

/// The name of the client configuration in a directory.
pub(crate) const CONFIG_NAME: &str = "client.toml";

/// An invalid or unreadable client configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A setting is missing or invalid.
    #[error("`{setting}` {problem}")]
    Setting {
        /// The key in `client.toml`.
        setting: &'static str,
        /// The reason, and the value that is expected.
        problem: String,
    },
    /// No configuration was found.
    #[error(
        "no client configuration found: name a ledger's directory or a `client.toml` in \
         `--config` or `${CONFIG_VARIABLE}`, or a cluster in `$CANDOR_ADDRESS`. `candor serve` \
         creates a ledger, and `candor dev` a demo"
    )]
    NotFound,
    /// A file cannot be read.
    #[error("`{}` cannot be read: {problem}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The reason.
        problem: String,
    },
    /// A TLS certificate or key file is unusable.
    #[error("`{}` {problem}", path.display())]
    Certificate {
        /// The file.
        path: PathBuf,
        /// The reason.
        problem: String,
    },
    /// The file is not valid TOML, or has unknown or missing keys.
    #[error("`{}` is not a valid client configuration: {problem}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The parser's message, with the position.
        problem: String,
    },
    /// The ledger in a directory cannot be opened.
    #[error("cannot open the ledger in `{}`: {problem}", path.display())]
    LocalLedger {
        /// The directory.
        path: PathBuf,
        /// The reason.
        problem: String,
    },
}

impl ConfigError {
    pub(crate) fn setting(setting: &'static str, problem: impl Into<String>) -> Self {
        let problem = problem.into();
        Self::Setting { setting, problem }
    }
}

impl From<TlsError> for ConfigError {
    fn from(error: TlsError) -> Self {
        let TlsError { path, problem, .. } = error;
        Self::Certificate { path, problem }
    }
}

/// The settings of a client, with the files that they refer to loaded.
#[derive(Clone)]
#[non_exhaustive]
pub struct Config {
    /// Node addresses, each `http://host:port` or `https://host:port`, tried in this order.
    pub endpoints: Vec<String>,
    /// The tenant that the client acts for.
    pub tenant: String,
    /// The tenant key. With it, nodes see only pseudonyms and ciphertext. It brings along the
    /// earlier keys of its ring, which [`KeyRing::from`] lists.
    pub tenant_key: Option<Arc<TenantKey>>,
    /// The log to use if the trust policy names several.
    pub origin: Option<String>,
    /// Bearer token.
    pub token: Option<String>,
    /// Text of the trust policy.
    pub policy: String,
    /// The fields of records that are permanent, and what a cached call keeps.
    pub privacy: PrivacyPolicy,
    /// The certificate files for `https` endpoints.
    pub tls: Option<TlsFiles>,
    /// The address of the index service.
    pub index: Option<String>,
    /// File that stores the latest verified checkpoint.
    pub checkpoint_file: Option<PathBuf>,
    /// Directory for proofs of log misbehaviour.
    pub misbehaviour_dir: Option<PathBuf>,
    /// Maximum age of the checkpoint that proves a cache hit.
    pub max_age: Option<Duration>,
    /// Timeout of a call, including all retries.
    pub timeout: Option<Duration>,
    /// The absolute path of the file that lists the endpoints.
    pub(crate) file: Option<PathBuf>,
    /// The absolute path of the file that has the token.
    pub(crate) token_file: Option<PathBuf>,
}

impl Config {
    /// Reads a `client.toml` and the files it names.
    ///
    /// # Errors
    /// [`ConfigError`] names the file or the setting.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let file = ConfigFile::read(path)?;
        let connection = Connection::of(file.clone(), path)?;
        let resolve_path = |name: &Path| resolve_path(path, name);

        let token = match (&file.token, connection.token_file) {
            (Some(_), Some(_)) => {
                return Err(ConfigError::setting(
                    "token",
                    "and `token_file` are mutually exclusive: remove one",
                ));
            }
            (Some(token), None) => Some(Input::value(token)),
            (None, Some(name)) => {
                // Unlike that of a variable, this path may be shown in an error.
                drop(Zeroizing::new(read_text(&name)?));
                Some(Input::File(name))
            }
            (None, None) => given::token_variable()?,
        };

        let tenant_key = if let Some(name) = &connection.tenant_key_file {
            let ring = read_key_ring(name, connection.tenant_key_unwrap.as_ref())?;
            Some(Arc::new(ring.to_key()))
        } else {
            // The variable may be meant for an application, and this file for an operator.
            let key = given::tenant_key_variable()?.map(|key| key.read_tenant_key());
            key.transpose()?.filter(|key| key.tenant() == file.tenant)
        };

        let mut config = Self {
            privacy: file.privacy_policy(path)?,
            endpoints: file.endpoints,
            tenant: file.tenant,
            tenant_key,
            origin: file.origin,
            token: None,
            policy: read_text(&resolve_path(&file.policy_file))?,
            tls: connection.tls,
            index: file.index,
            checkpoint_file: file.checkpoint_file.as_deref().map(resolve_path),
            misbehaviour_dir: file.misbehaviour_dir.as_deref().map(resolve_path),
            max_age: file.max_age_ms.map(Duration::from_millis),
            timeout: file.timeout_ms.map(Duration::from_millis),
            file: std::path::absolute(path).ok(),
            token_file: None,
        };
        if let Some(token) = &token {
            config.set_token(token)?;
        }
        Ok(config)
    }

    /// Reads the settings that the environment names: `$CANDOR_ADDRESS` with a token, a trust policy
    /// and a tenant key, or else the file that [`find_config`] finds.
    ///
    /// # Errors
    /// [`ConfigError`] names the variable, the file or the setting.
    pub fn from_env() -> Result<Self, ConfigError> {
        Given::default().resolve()
    }
}

/// The network settings of a `client.toml`. They are usable before a trust policy exists.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Connection {
    /// Node addresses, as in [`Config`].
    pub endpoints: Vec<String>,
    /// The certificate files for `https` endpoints, if any are configured.
    pub tls: Option<TlsFiles>,
    /// The address of the index service, if one is configured.
    pub index: Option<String>,
    /// The path of the token file, if one is configured.
    pub token_file: Option<PathBuf>,
    /// The path of the key ring, if one is configured.
    pub tenant_key_file: Option<PathBuf>,
    /// The command that unwraps that file, if it is wrapped.
    pub tenant_key_unwrap: Option<KeyCommand>,
    /// The command that wraps a changed key ring, if one is configured.
    pub tenant_key_wrap: Option<KeyCommand>,
}

impl Connection {
    /// Reads the network settings without opening the files that they refer to.
    ///
    /// # Errors
    /// See [`Config::read`].
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        Self::of(ConfigFile::read(path)?, path)
    }

    fn of(file: ConfigFile, path: &Path) -> Result<Self, ConfigError> {
        let (tenant_key_unwrap, tenant_key_wrap) = file.key_commands(path)?;
        let resolve = |name: Option<PathBuf>| name.map(|name| resolve_path(path, &name));
        let tls = TlsFiles::from_optional(
            resolve(file.ca_file),
            resolve(file.certificate_file),
            resolve(file.key_file),
        );

        Ok(Self {
            endpoints: file.endpoints,
            tls: tls?,
            index: file.index,
            token_file: resolve(file.token_file),
            tenant_key_file: resolve(file.tenant_key_file),
            tenant_key_unwrap,
            tenant_key_wrap,
        })
    }
}

/// Reads only [`Config::privacy`] from a `client.toml`.
///
/// # Errors
/// See [`Config::read`].
pub fn read_privacy_policy(path: &Path) -> Result<PrivacyPolicy, ConfigError> {
    ConfigFile::read(path)?.privacy_policy(path)
}

fn resolve_path(file: &Path, name: &Path) -> PathBuf {
    match file.parent() {
        Some(dir) => dir.join(name),
        None => name.to_owned(),
    }
}

/// Locates the configuration: the given path, else `$CANDOR_CONFIG`, else
/// `./.candor-dev/client.toml`. A directory stands for the `client.toml` in it.
///
/// # Errors
/// [`ConfigError::NotFound`] if neither of the first two is set and the last does not exist. A path
/// from the first two is not checked here. Without a given path, it also fails if the environment
/// describes a client, which a file must not replace.
pub fn find_config(given: Option<&Path>) -> Result<PathBuf, ConfigError> {
    if given.is_none() && given::is_described_by_variables() {
        return Err(given::file_needed());
    }

    let variable = variable(CONFIG_VARIABLE).map(PathBuf::from);
    match given.or(variable.as_deref()) {
        Some(path) if path.is_dir() => return Ok(path.join(CONFIG_NAME)),
        Some(path) => return Ok(path.to_owned()),
        None => {}
    }

    let dev = PathBuf::from(DEV_CONFIG);
    if dev.is_file() {
        Ok(dev)
    } else {
        Err(ConfigError::NotFound)
    }
}

/// Reads an environment variable, treating an empty value as unset.
pub(crate) fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

pub(crate) fn read_text(path: &Path) -> Result<String, ConfigError> {
    let unreadable = |problem| ConfigError::Unreadable {
        path: path.to_owned(),
        problem,
    };
    let bytes = fs::read(path).map_err(|error| unreadable(error.to_string()))?;
    text::read(&Zeroizing::new(bytes)).map_err(|error| unreadable(error.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    fn read(toml: &str) -> Result<Config, ConfigError> {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("policy.txt"), "candor-policy v1\n").unwrap();
        fs::write(dir.path().join("token"), "secret\n").unwrap();
        let path = dir.path().join("client.toml");
        fs::write(&path, toml).unwrap();
        Config::read(&path)
    }

    const MINIMAL: &str = "endpoints = [\"http://127.0.0.1:7401\"]\ntenant = \"acme\"\npolicy_file = \"policy.txt\"\n";

    #[test]
    fn paths_are_relative_to_the_file_and_unknown_keys_are_refused() {
        let config = read(&format!(
            "{MINIMAL}token_file = \"token\"\nmax_age_ms = 500\n"
        ))
        .unwrap();
        assert_eq!(config.token.as_deref(), Some("secret"));
        assert_eq!(config.policy, "candor-policy v1\n");
        assert_eq!(config.max_age, Some(Duration::from_millis(500)));

        let read_error = |toml: &str| read(toml).err().unwrap().to_string();
        assert!(read_error(&format!("{MINIMAL}tokn = \"a\"\n")).contains("tokn"));
        assert!(read_error("endpoints = []\n").contains("tenant"));
        assert!(
            read_error(&format!("{MINIMAL}token = \"a\"\ntoken_file = \"token\"\n"))
                .contains("token")
        );
        assert!(read_error(&format!("{MINIMAL}token_file = \"gone\"\n")).contains("gone"));
        assert!(read_error(&format!("{MINIMAL}tenant_key_file = \"token\"\n")).contains("mode"));
    }

    #[cfg(unix)]
    #[test]
    fn files_may_have_a_bom_crlf_or_trailing_whitespace() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let key = TenantKey::generate("acme", &mut |bytes| bytes.fill(7)).unwrap();
        let toml = format!("{MINIMAL}token_file = \"token\"\ntenant_key_file = \"key\"\n");
        let read_as = |encode: fn(&str) -> Vec<u8>| {
            for (name, text) in [
                ("client.toml", toml.as_str()),
                ("policy.txt", "candor-policy v1\n"),
                ("token", "secret\n"),
                ("key", &key.to_secret_text()),
            ] {
                let path = dir.path().join(name);
                fs::write(&path, encode(text)).unwrap();
                fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            }
            Config::read(&dir.path().join("client.toml"))
        };
        let encodings: [fn(&str) -> Vec<u8>; 4] = [
            |text| format!("\u{feff}{text}").into(),
            |text| text.replace('\n', "\r\n").into(),
            |text| text.replace('\n', "  \n").into(),
            |text| text.trim_end().into(),
        ];
        for encode in encodings {
            let config = read_as(encode).unwrap();
            assert_eq!(config.policy, "candor-policy v1\n");
            assert_eq!(config.token.as_deref(), Some("secret"));
            assert_eq!(config.tenant_key.unwrap().id(), key.id());
        }
        let utf_16 = read_as(|text| text.encode_utf16().flat_map(u16::to_le_bytes).collect());
        assert!(utf_16.err().unwrap().to_string().contains("UTF-16"));
    }

    #[cfg(unix)]
    #[test]
    fn a_tenant_key_is_read_from_a_private_file_and_validated() {
        use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
        let dir = tempfile::tempdir().unwrap();
        let key = TenantKey::generate("acme", &mut |bytes| bytes.fill(7)).unwrap();
        let path = dir.path().join("tenant.key");
        fs::write(&path, key.to_secret_text().as_bytes()).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let toml = format!("{MINIMAL}tenant_key_file = \"{}\"\n", path.display());
        assert_eq!(read(&toml).unwrap().tenant_key.unwrap().id(), key.id());

        let is_roots = fs::metadata(&path).unwrap().uid() == 0;
        for (mode, is_accepted) in [
            (0o660, false),
            (0o604, false),
            (0o640, is_roots),
            (0o600, true),
        ] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(read(&toml).is_ok(), is_accepted, "{mode:o}");
        }

        fs::write(&path, "candor-tenant-key v1\n").unwrap();
        let error = read(&toml).err().unwrap().to_string();
        assert!(error.contains("tenant_key_file"), "{error}");
    }
}
