//! Connection settings: the `client.toml` file and how it is located.
//!
//! Paths are relative to the file's directory. Unknown keys are rejected.
//! `docs/reference/client-configuration.md` lists all keys.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use candor_ledger::text;
use candor_proto::tls::{TlsError, TlsFiles};
use candor_records::privacy::{PrivacyPolicy, is_added_to_any_kind};
use candor_runtime::locked;
use candor_storage::file::parent;
use candor_storage::wrapping::{self, KeyCommand};
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::request::key_ring::KeyRing;
use crate::request::privacy::TenantKey;

/// The default client configuration, which `candor dev` writes.
pub const DEV_CONFIG: &str = ".candor-dev/client.toml";

/// Path of the client configuration, used when the caller names none.
pub const CONFIG_VARIABLE: &str = "CANDOR_CONFIG";

/// Bearer token, used when the configuration has neither `token` nor `token_file`.
pub const TOKEN_VARIABLE: &str = "CANDOR_TOKEN";

/// The name of the client configuration in a directory.
pub(crate) const CONFIG_NAME: &str = "client.toml";

const UNWRAP_SETTING: &str = "tenant_key_unwrap_command";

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
         `--config` or `${CONFIG_VARIABLE}`. `candor serve` creates a ledger, and `candor dev` a demo"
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

/// The settings in a `client.toml`, with the files that it refers to loaded.
#[derive(Clone)]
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
    /// File that stores the latest verified checkpoint.
    pub checkpoint_file: Option<PathBuf>,
    /// Directory for proofs of log misbehaviour.
    pub misbehaviour_dir: Option<PathBuf>,
    /// Maximum age of the checkpoint that proves a cache hit.
    pub max_age: Option<Duration>,
    /// Timeout of a call, including all retries.
    pub timeout: Option<Duration>,
}

/// The keys of `client.toml`. The reference page is generated from these doc comments.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfigFile {
    /// Node addresses, each `http://host:port` or `https://host:port`, tried in this order. At
    /// least one is needed. Nodes on other machines require `https`.
    endpoints: Vec<String>,
    /// The tenant that the client acts for. Responses about any other tenant are rejected.
    tenant: String,
    /// The address of the index service of `candor ops anchor`, `http://host:port` or
    /// `https://host:port`. Needed only for proofs of completeness. The token is sent there too.
    index: Option<String>,
    /// The log's origin. Needed only if the trust policy has keys for several logs.
    origin: Option<String>,
    /// The bearer token. Mutually exclusive with `token_file`.
    token: Option<String>,
    /// A file with the bearer token. Without this key and `token`, `$CANDOR_TOKEN` is used. A
    /// running client takes over a new token from it, as it does new `endpoints` from this file.
    token_file: Option<PathBuf>,
    /// A file with the tenant key, or with a key ring. With it, nodes see only pseudonyms and
    /// ciphertext of prompts and outputs, and the pseudonyms of people are keyed. On Unix, the file
    /// must not be accessible to other users (mode 600, or 640 if root owns it).
    tenant_key_file: Option<PathBuf>,
    /// The program and arguments that unwrap `tenant_key_file`, if a KMS has wrapped it. The program
    /// runs once in each process, reads the file on its standard input, and prints the key ring, as it
    /// is or in base64. A wrapped file may have any mode.
    tenant_key_unwrap_command: Option<Vec<String>>,
    /// The program and arguments that wrap a key ring, which they read in base64. Needed only by the
    /// `candor ops keys tenant` commands that change a wrapped ring.
    tenant_key_wrap_command: Option<Vec<String>>,
    /// The time in milliseconds after which those programs are killed. Default: 30000.
    tenant_key_command_timeout_ms: Option<u64>,
    /// Whether each cached output gets a key of its own, so that it can be proved and erased alone.
    /// It takes effect with a tenant key, from version 6 of the rules on. Programs of 0.4.0 and earlier
    /// cannot read such outputs. Default: false, and true in generated configurations.
    output_keys: Option<bool>,
    /// Whether the record of a call that may use the cache keeps its person's ID, as erasable content.
    /// `candor cache recipients` then names people. Default: false, and true in generated
    /// configurations.
    keep_person_ids: Option<bool>,
    /// Whether the record of a call to `get_or_compute` keeps its answer, as erasable content. The case
    /// then has it whatever becomes of the cached output. Default: false, and true in generated
    /// configurations.
    keep_answers: Option<bool>,
    /// Whether a digest of your own in a field such as `input_hash` is also kept as erasable content,
    /// so that it can be read back. The entry has only its keyed form. Default: false, and true in
    /// generated configurations.
    keep_digests: Option<bool>,
    /// Whether a review or an outcome whose ID has no records is stored in the one chat or call that
    /// the ID leads to, so that its verdict counts it. That needs the right `read`. Default: false, and
    /// true in generated configurations.
    join_chats: Option<bool>,
    /// The custom record fields that are stored permanently, such as `["region", "product"]`. With this
    /// list, even an empty one, every other field outside the schema is erasable. Without it, a short
    /// custom field that a caller names explicitly is permanent, unless it looks personal.
    permanent_fields: Option<Vec<String>>,
    /// Fields that a schema gained after its release and are to stay erasable, such as `["score"]`.
    /// Such a field is otherwise permanent, with a warning unless it is in `permanent_fields`.
    erasable_fields: Option<Vec<String>>,
    /// A file with the trust policy: the public keys that responses are verified against. Get it
    /// from someone you trust, not from the cluster.
    policy_file: PathBuf,
    /// A file that stores the latest verified checkpoint, so that a rollback of the log between two
    /// runs is detected. After a membership change, the updated trust policy is stored next to it,
    /// with the suffix `.policy`. Default: checkpoints are held only in memory.
    checkpoint_file: Option<PathBuf>,
    /// The directory for proofs that the log contradicted itself. Default: the directory of
    /// `checkpoint_file`, or else the working directory.
    misbehaviour_dir: Option<PathBuf>,
    /// Maximum age in milliseconds of the checkpoint that proves a cache hit. Another 5 seconds are
    /// allowed for clock skew. Default: 10000.
    max_age_ms: Option<u64>,
    /// Timeout of a call in milliseconds, including all retries. Default: 15000.
    timeout_ms: Option<u64>,
    /// The certificate of the CA that signed the nodes' certificates. Needed for `https` endpoints,
    /// unless `$CANDOR_CA_FILE` is set.
    ca_file: Option<PathBuf>,
    /// A client certificate, which can authenticate the client instead of a token. Requires
    /// `key_file` and `ca_file`.
    certificate_file: Option<PathBuf>,
    /// The private key of `certificate_file`.
    key_file: Option<PathBuf>,
}

impl Config {
    /// Reads a `client.toml` and the files it names.
    ///
    /// # Errors
    /// [`ConfigError`] names the file or the setting.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let file = ConfigFile::read(path)?;
        let resolve_path = |name: &Path| resolve_path(path, name);
        let (unwrap, _) = file.key_commands(path)?;
        let token = match (file.token, file.token_file) {
            (Some(_), Some(_)) => {
                return Err(ConfigError::setting(
                    "token",
                    "and `token_file` are mutually exclusive: remove one",
                ));
            }
            (None, None) => {
                variable(TOKEN_VARIABLE).map(|token| token.to_string_lossy().trim().to_owned())
            }
            (token, None) => token,
            (None, Some(name)) => Some(read_text(&resolve_path(&name))?.trim().to_owned()),
        };

        let mut tenant_key = None;
        if let Some(name) = file.tenant_key_file {
            let mut key = read_key_ring(&resolve_path(&name), unwrap.as_ref())?.to_key();
            key.has_output_keys = file.output_keys == Some(true);
            tenant_key = Some(Arc::new(key));
        }

        Ok(Self {
            endpoints: file.endpoints,
            tenant: file.tenant,
            tenant_key,
            origin: file.origin,
            token,
            policy: read_text(&resolve_path(&file.policy_file))?,
            checkpoint_file: file.checkpoint_file.as_deref().map(resolve_path),
            misbehaviour_dir: file.misbehaviour_dir.as_deref().map(resolve_path),
            max_age: file.max_age_ms.map(Duration::from_millis),
            timeout: file.timeout_ms.map(Duration::from_millis),
        })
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
        let file = ConfigFile::read(path)?;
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

/// Checks the keys and types in the text of a `client.toml`, without opening the files that it names.
///
/// # Errors
/// [`ConfigError::Malformed`].
pub fn check_config(text: &str) -> Result<(), ConfigError> {
    let parsed = toml::from_str::<ConfigFile>(text);
    parsed.map(drop).map_err(|error| ConfigError::Malformed {
        path: CONFIG_NAME.into(),
        problem: error.message().to_owned(),
    })
}

/// Reads the privacy policy of a `client.toml`, which its `permanent_fields`, `erasable_fields`,
/// `join_chats`, `keep_answers`, `keep_digests` and `keep_person_ids` define.
///
/// # Errors
/// See [`Config::read`].
pub fn read_privacy_policy(path: &Path) -> Result<PrivacyPolicy, ConfigError> {
    let file = ConfigFile::read(path)?;
    let erasable = file.erasable_fields.unwrap_or_default();
    if let Some(name) = erasable.iter().find(|name| !is_added_to_any_kind(name)) {
        return Err(ConfigError::Malformed {
            path: path.to_owned(),
            problem: format!(
                "invalid field `{name}` in `erasable_fields`: expected one that became part of a \
                 schema in 0.2.0, such as `score`; `permanent_fields` decides about custom fields"
            ),
        });
    }

    let policy = match &file.permanent_fields {
        Some(fields) => PrivacyPolicy::strict(fields),
        None => PrivacyPolicy::default(),
    };
    let keeps_person_ids = file.keep_person_ids == Some(true);
    Ok(policy
        .with_erasable(&erasable)
        .with_answers(file.keep_answers == Some(true))
        .with_digests(file.keep_digests == Some(true))
        .with_joined_chats(file.join_chats == Some(true))
        .with_person_ids(keeps_person_ids))
}

impl ConfigFile {
    fn read(path: &Path) -> Result<Self, ConfigError> {
        toml::from_str(&read_text(path)?).map_err(|error| {
            let path = path.to_owned();
            let problem = error.to_string();
            ConfigError::Malformed { path, problem }
        })
    }

    /// Returns the commands that unwrap and wrap the key ring.
    fn key_commands(
        &self,
        path: &Path,
    ) -> Result<(Option<KeyCommand>, Option<KeyCommand>), ConfigError> {
        let timeout = self
            .tenant_key_command_timeout_ms
            .map_or(wrapping::DEFAULT_TIMEOUT, Duration::from_millis);
        let command = |arguments: &Option<Vec<String>>| {
            Some(KeyCommand::new(arguments.clone()?, parent(path), timeout))
        };
        let unwrap = command(&self.tenant_key_unwrap_command);
        let wrap = command(&self.tenant_key_wrap_command);

        let problem = match (&unwrap, &wrap) {
            (None, Some(_)) => "is missing: `tenant_key_wrap_command` needs it",
            // Going on without a key would send contents unencrypted.
            (Some(_), _) if self.tenant_key_file.is_none() => {
                "needs `tenant_key_file`: set that to the wrapped file"
            }
            // This file is found in the working directory, which may have come from anybody.
            (Some(_), _) if path.ends_with(DEV_CONFIG) => {
                "is not run from `.candor-dev/client.toml`: give the configuration another name"
            }
            _ => return Ok((unwrap, wrap)),
        };
        Err(ConfigError::setting(UNWRAP_SETTING, problem))
    }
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
/// from the first two is not checked here.
pub fn find_config(given: Option<&Path>) -> Result<PathBuf, ConfigError> {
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

fn read_key_ring(path: &Path, unwrap: Option<&KeyCommand>) -> Result<KeyRing, ConfigError> {
    let text = if let Some(command) = unwrap {
        unwrap_once(path, command)?
    } else {
        check_secret_permissions(path)?;
        Zeroizing::new(read_text(path)?)
    };
    KeyRing::parse_secret_text(&text).map_err(|error| {
        let problem = format!("is invalid: `{}`: {error}", path.display());
        ConfigError::setting("tenant_key_file", problem)
    })
}

/// Unwraps a file, unless this process has done so already. The console, for one, reads its
/// configuration at each sign-in, which must not depend on the KMS.
fn unwrap_once(path: &Path, command: &KeyCommand) -> Result<Zeroizing<String>, ConfigError> {
    struct UnwrappedKey {
        command: KeyCommand,
        wrapped: Vec<u8>,
        text: Zeroizing<String>,
    }
    static CACHE: Mutex<Vec<UnwrappedKey>> = Mutex::new(Vec::new());

    let wrapped = fs::read(path).map_err(|error| ConfigError::Unreadable {
        path: path.to_owned(),
        problem: error.to_string(),
    })?;
    let is_same = |key: &&UnwrappedKey| key.command == *command && key.wrapped == wrapped;
    if let Some(key) = locked(&CACHE).iter().find(is_same) {
        return Ok(key.text.clone());
    }

    let text = command.unwrap_key(&wrapped).map_err(|error| {
        let problem = format!("cannot unwrap `{}`: {error}", path.display());
        ConfigError::setting(UNWRAP_SETTING, problem)
    })?;
    locked(&CACHE).push(UnwrappedKey {
        command: command.clone(),
        wrapped,
        text: text.clone(),
    });
    Ok(text)
}

/// Rejects a secret file that other users can access. One that root owns may be readable by its
/// group, as systemd credentials and Kubernetes Secrets are.
fn check_secret_permissions(path: &Path) -> Result<(), ConfigError> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;
        let unreadable = |problem| ConfigError::Unreadable {
            path: path.to_owned(),
            problem,
        };
        let metadata = fs::metadata(path).map_err(|error| unreadable(error.to_string()))?;

        let mode = metadata.mode() & 0o777;
        let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
        if mode & forbidden != 0 {
            return Err(unreadable(format!(
                "its mode is {mode:o}, but a secret must have mode 600"
            )));
        }
    }

    #[cfg(not(unix))]
    let _ = path;
    Ok(())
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
