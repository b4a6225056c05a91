//! The settings that a program states in its code, or gets from its environment.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use candor_ledger::text;
use candor_proto::tls::{TlsError, TlsFiles};
use candor_records::record::privacy::PrivacyPolicy;
use zeroize::Zeroizing;

use super::key_file::read_key_ring;
use super::{
    CONFIG_VARIABLE, Config, ConfigError, TOKEN_VARIABLE, find_config, read_text, variable,
};
use crate::request::key_ring::KeyRing;
use crate::request::privacy::TenantKey;

/// The nodes' addresses, separated by commas, such as `candors://node-1:7401,candors://node-2:7401`.
/// With it, or with a policy in the environment, no file is read, and `CANDOR_CONFIG` must be unset.
const ADDRESS_VARIABLE: &str = "CANDOR_ADDRESS";

/// The text of the trust policy.
const POLICY_VARIABLE: &str = "CANDOR_POLICY";

/// A file with the trust policy.
const POLICY_FILE_VARIABLE: &str = "CANDOR_POLICY_FILE";

/// A file with the bearer token, in place of `CANDOR_TOKEN`. A running client takes over a new token
/// from it.
const TOKEN_FILE_VARIABLE: &str = "CANDOR_TOKEN_FILE";

/// The text of the tenant key, or of a key ring. It also serves a configuration file of that tenant
/// which names no key.
const TENANT_KEY_VARIABLE: &str = "CANDOR_TENANT_KEY";

/// A file with the tenant key, in place of `CANDOR_TENANT_KEY`.
const TENANT_KEY_FILE_VARIABLE: &str = "CANDOR_TENANT_KEY_FILE";

/// The tenant, for a client without a file. Default: that of the tenant key.
const TENANT_VARIABLE: &str = "CANDOR_TENANT";

/// The custom fields that are permanent, separated by commas, for a client without a file.
const PERMANENT_FIELDS_VARIABLE: &str = "CANDOR_PERMANENT_FIELDS";

/// Replaces `ca_file` if there is an `https` endpoint and no TLS file is configured.
const CA_VARIABLE: &str = "CANDOR_CA_FILE";

/// Replaces `certificate_file` when `CANDOR_CA_FILE` is used.
const CERTIFICATE_VARIABLE: &str = "CANDOR_CERTIFICATE_FILE";

/// Replaces `key_file` when `CANDOR_CA_FILE` is used.
const KEY_VARIABLE: &str = "CANDOR_KEY_FILE";

/// The schemes of an address, each with that of its endpoint.
const SCHEMES: [(&str, &str); 6] = [
    ("candor", "http"),
    ("candors", "https"),
    ("grpc", "http"),
    ("grpcs", "https"),
    ("http", "http"),
    ("https", "https"),
];

/// The arguments of a client. A file or the environment supplies what they lack.
#[derive(Clone, Default)]
pub struct Given {
    /// A `client.toml`, or a directory with one.
    pub config: Option<PathBuf>,
    /// The nodes' addresses, separated by commas.
    pub address: Option<String>,
    /// The tenant.
    pub tenant: Option<String>,
    /// The bearer token.
    pub token: Option<Input>,
    /// The trust policy.
    pub policy: Option<Input>,
    /// The tenant key, or a key ring.
    pub tenant_key: Option<Input>,
    /// The certificate of the nodes' CA.
    pub ca_file: Option<PathBuf>,
    /// The custom fields that are permanent.
    pub permanent_fields: Option<Vec<String>>,
}

/// A text, or the file that has it.
#[derive(Clone)]
pub enum Input {
    /// The text itself.
    Value(Zeroizing<String>),
    /// The path of the file.
    File(PathBuf),
}

/// Returns whether the environment describes a client, in place of a file.
pub fn is_described_by_variables() -> bool {
    let is_any_set = |names: &[&str]| names.iter().any(|name| variable(name).is_some());
    // These can complete a file that is named. A ledger that is only found has its own.
    let parts = [
        PERMANENT_FIELDS_VARIABLE,
        TENANT_KEY_FILE_VARIABLE,
        TENANT_KEY_VARIABLE,
        TENANT_VARIABLE,
        TOKEN_FILE_VARIABLE,
    ];
    is_any_set(&[ADDRESS_VARIABLE, POLICY_VARIABLE, POLICY_FILE_VARIABLE])
        || (is_any_set(&parts) && !is_any_set(&[CONFIG_VARIABLE]))
}

/// Reads the certificate paths for `https` endpoints from environment variables. Returns `None` if
/// none is set.
///
/// # Errors
/// [`TlsError`] if one is set without the others that it requires.
pub fn tls_from_environment() -> Result<Option<TlsFiles>, TlsError> {
    let path = |name| variable(name).map(PathBuf::from);
    TlsFiles::from_optional(
        path(CA_VARIABLE),
        path(CERTIFICATE_VARIABLE),
        path(KEY_VARIABLE),
    )
}

/// Returns why a program that needs a file must not look for one: it might be another ledger's.
pub(super) fn file_needed() -> ConfigError {
    if variable(CONFIG_VARIABLE).is_some() {
        let problem =
            format!("or a trust policy is set beside `{CONFIG_VARIABLE}`: unset one of them");
        return ConfigError::setting(ADDRESS_VARIABLE, problem);
    }
    let problem = "is needed: the environment describes a client, but this needs a file";
    ConfigError::setting("--config", problem.to_owned())
}

impl Given {
    /// Returns the configuration file, unless the client has none.
    pub fn file(&self) -> Result<Option<PathBuf>, ConfigError> {
        let is_described = self.policy.is_some()
            || (is_described_by_variables() && variable(CONFIG_VARIABLE).is_none());
        if is_described && self.config.is_none() {
            return Ok(None);
        }

        match find_config(self.config.as_deref()) {
            // The error for the missing policy says more.
            Err(ConfigError::NotFound) if self.address.is_some() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Reads the settings.
    pub fn resolve(&self) -> Result<Config, ConfigError> {
        let Some(file) = self.file()? else {
            return self.without_file();
        };

        let mut config = Config::read(&file)?;
        self.apply(&mut config)?;
        Ok(config)
    }

    fn without_file(&self) -> Result<Config, ConfigError> {
        let or_variable = |given: &Option<Input>, from_variable: fn() -> _| match given {
            Some(given) => Ok(Some(given.clone())),
            None => from_variable(),
        };
        let fields = text_of(PERMANENT_FIELDS_VARIABLE).map(|list| items(&list));
        let given = Self {
            config: None,
            address: self.address.clone().or_else(|| text_of(ADDRESS_VARIABLE)),
            tenant: self.tenant.clone().or_else(|| text_of(TENANT_VARIABLE)),
            token: or_variable(&self.token, token_variable)?,
            policy: or_variable(&self.policy, policy_variable)?,
            tenant_key: or_variable(&self.tenant_key, tenant_key_variable)?,
            ca_file: self.ca_file.clone(),
            permanent_fields: self.permanent_fields.clone().or(fields),
        };

        let missing = |setting, remedy: String| {
            Err(ConfigError::setting(
                setting,
                format!("is missing: pass it, or {remedy}"),
            ))
        };
        if given.address.is_none() {
            return missing("address", format!("set ${ADDRESS_VARIABLE}"));
        }
        if given.policy.is_none() {
            let remedy = format!(
                "set ${POLICY_VARIABLE} or ${POLICY_FILE_VARIABLE}, or name a `client.toml` in \
                 ${CONFIG_VARIABLE}. No response can be verified without the trust policy"
            );
            return missing("policy", remedy);
        }
        if given.tenant_key.is_none() && given.tenant.is_none() {
            let remedy = format!(
                "set ${TENANT_KEY_VARIABLE} or ${TENANT_KEY_FILE_VARIABLE}. A client that needs no \
                 contents states its tenant instead, in ${TENANT_VARIABLE}"
            );
            return missing("tenant_key", remedy);
        }

        let mut config = Config::empty();
        given.apply(&mut config)?;
        if let (None, Some(key)) = (&given.tenant, &config.tenant_key) {
            config.tenant = key.tenant().to_owned();
        }
        if config.tls.is_none() {
            config.tls = tls_from_environment()?;
        }
        Ok(config)
    }

    fn apply(&self, config: &mut Config) -> Result<(), ConfigError> {
        if let Some(address) = &self.address {
            config.set_address(endpoints_of(address)?);
        }
        if let Some(tenant) = &self.tenant {
            config.tenant.clone_from(tenant);
        }
        if let Some(token) = &self.token {
            config.set_token(token)?;
        }
        if let Some(policy) = &self.policy {
            config.policy = policy.read("policy")?.to_string();
        }
        if let Some(key) = &self.tenant_key {
            config.tenant_key = Some(key.read_tenant_key()?);
        }
        if let Some(ca) = &self.ca_file {
            let own = config.tls.take().and_then(|tls| tls.own);
            let (certificate, key) = own.map(|own| (own.certificate, own.key)).unzip();
            config.tls = Some(TlsFiles::new(ca.clone(), certificate, key)?);
        }
        if let Some(fields) = &self.permanent_fields {
            config.privacy = config.privacy.clone().with_permanent(fields);
        }
        Ok(())
    }
}

impl Config {
    fn empty() -> Self {
        Self {
            endpoints: Vec::new(),
            tenant: String::new(),
            tenant_key: None,
            origin: None,
            token: None,
            policy: String::new(),
            privacy: PrivacyPolicy::default(),
            tls: None,
            index: None,
            checkpoint_file: None,
            misbehaviour_dir: None,
            max_age: None,
            timeout: None,
            file: None,
            token_file: None,
        }
    }

    /// Keeps the file's other nodes only if it lists these. It may otherwise be another ledger's.
    fn set_address(&mut self, mut endpoints: Vec<String>) {
        let is_same = |a: &str, b: &str| a.trim_end_matches('/').eq_ignore_ascii_case(b);
        let (listed, others): (Vec<_>, Vec<_>) = std::mem::take(&mut self.endpoints)
            .into_iter()
            .partition(|listed| endpoints.iter().any(|given| is_same(listed, given)));

        if listed.len() == endpoints.len() {
            endpoints.extend(others);
        } else {
            self.file = None;
            self.index = None;
        }
        self.endpoints = endpoints;
    }

    pub(super) fn set_token(&mut self, token: &Input) -> Result<(), ConfigError> {
        self.token = Some(token.read("token")?.trim().to_owned());
        self.token_file = token.absolute_path();
        Ok(())
    }
}

impl Input {
    /// Wraps a text.
    pub fn value(text: impl Into<String>) -> Self {
        Self::Value(Zeroizing::new(text.into()))
    }

    /// Returns the text in the form of a file's: a shell drops the last line break of a variable.
    pub(crate) fn read(&self, setting: &'static str) -> Result<Zeroizing<String>, ConfigError> {
        let text = match self {
            Self::Value(value) => text::read(value.as_bytes())
                .map_err(|error| ConfigError::setting(setting, format!("is invalid: {error}"))),
            Self::File(path) => read_text(existing(path, setting)?),
        };
        text.map(Zeroizing::new)
    }

    pub(crate) fn read_tenant_key(&self) -> Result<Arc<TenantKey>, ConfigError> {
        let ring = match self {
            Self::File(path) => read_key_ring(existing(path, "tenant_key")?, None)?,
            Self::Value(_) => {
                KeyRing::parse_secret_text(&self.read("tenant_key")?).map_err(|error| {
                    ConfigError::setting("tenant_key", format!("is invalid: {error}"))
                })?
            }
        };
        Ok(Arc::new(ring.to_key()))
    }

    /// The program may change its working directory later.
    pub(crate) fn absolute_path(&self) -> Option<PathBuf> {
        match self {
            Self::File(path) => std::path::absolute(path).ok(),
            Self::Value(_) => None,
        }
    }

    fn from_variables(value: &'static str, file: &str) -> Result<Option<Self>, ConfigError> {
        match (text_of(value), variable(file)) {
            (Some(_), Some(_)) => {
                let problem = format!("and `{file}` are mutually exclusive: unset one");
                Err(ConfigError::setting(value, problem))
            }
            (Some(text), None) => Ok(Some(Self::value(text))),
            (None, path) => Ok(path.map(|path| Self::File(Path::new(&path).to_owned()))),
        }
    }
}

/// Refuses a path without showing it, because it may be a secret in the wrong place.
fn existing<'a>(path: &'a Path, setting: &'static str) -> Result<&'a Path, ConfigError> {
    match path.metadata() {
        Ok(_) => Ok(path),
        Err(error) => {
            let problem = format!("is given as the path of a file, which cannot be read: {error}");
            Err(ConfigError::setting(setting, problem))
        }
    }
}

pub(crate) fn token_variable() -> Result<Option<Input>, ConfigError> {
    Input::from_variables(TOKEN_VARIABLE, TOKEN_FILE_VARIABLE)
}

pub(super) fn tenant_key_variable() -> Result<Option<Input>, ConfigError> {
    Input::from_variables(TENANT_KEY_VARIABLE, TENANT_KEY_FILE_VARIABLE)
}

fn policy_variable() -> Result<Option<Input>, ConfigError> {
    Input::from_variables(POLICY_VARIABLE, POLICY_FILE_VARIABLE)
}

/// Converts addresses such as `candor://host:port`, separated by commas, to HTTP or HTTPS URLs.
pub(crate) fn endpoints_of(addresses: &str) -> Result<Vec<String>, ConfigError> {
    let mut endpoints = Vec::new();
    for address in items(addresses) {
        let (scheme, rest) = address.split_once("://").unwrap_or(("http", &address));
        let mut known = SCHEMES.iter();
        let Some((_, scheme)) = known.find(|(name, _)| name.eq_ignore_ascii_case(scheme)) else {
            let known = SCHEMES.map(|(name, _)| name).join(", ");
            let problem = format!("has the scheme `{scheme}`: expected one of {known}");
            return Err(ConfigError::setting("address", problem));
        };
        endpoints.push(format!("{scheme}://{}", rest.trim_end_matches('/')));
    }

    if endpoints.is_empty() {
        return Err(ConfigError::setting("address", "is empty: name a node"));
    }
    Ok(endpoints)
}

fn items(list: &str) -> Vec<String> {
    let items = list.split(',').map(str::trim);
    items
        .filter(|item| !item.is_empty())
        .map(str::to_owned)
        .collect()
}

fn text_of(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}
