//! The file `client.toml`. Its reader and all of its generators share this one description.

use std::path::{Path, PathBuf};
use std::time::Duration;

use candor_records::record::privacy::{PrivacyPolicy, is_added_to_any_kind};
use candor_storage::file::parent;
use candor_storage::wrapping::{self, KeyCommand};
use serde::{Deserialize, Serialize};

use super::key_file::UNWRAP_SETTING;
use super::versions::{self, FileKind, VERSION};
use super::{ConfigError, DEV_CONFIG, read_text};

const HEADER: &str = "# docs/reference/client-configuration.md explains every key.\n";

/// The keys of `client.toml`. The reference page is generated from these doc comments.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ConfigFile {
    /// The version of this format, 2. A program that has the defaults of an earlier one refuses a file
    /// with this key, so keep it wherever such a program might run.
    pub version: Option<u64>,
    /// Node addresses, each `http://host:port` or `https://host:port`, tried in this order. At
    /// least one is needed. Nodes on other machines require `https`.
    pub endpoints: Vec<String>,
    /// The tenant that the client acts for. Responses about any other tenant are rejected.
    pub tenant: String,
    /// The address of the index service of `candor ops anchor`, `http://host:port` or
    /// `https://host:port`. Needed only for proofs of completeness. The token is sent there too.
    pub index: Option<String>,
    /// The log's origin. Needed only if the trust policy has keys for several logs.
    pub origin: Option<String>,
    /// The bearer token. Mutually exclusive with `token_file`.
    pub token: Option<String>,
    /// A file with the bearer token. Without this key and `token`, `$CANDOR_TOKEN` is used. A
    /// running client takes over a new token from it, as it does new `endpoints` from this file.
    pub token_file: Option<PathBuf>,
    /// A file with the tenant key, or with a key ring. With it, nodes see only pseudonyms and
    /// ciphertext of prompts and outputs, and the pseudonyms of people are keyed. On Unix, the file
    /// must not be accessible to other users (mode 600, or 640 if root owns it).
    pub tenant_key_file: Option<PathBuf>,
    /// The program and arguments that unwrap `tenant_key_file`, if a KMS has wrapped it. The program
    /// runs once in each process, reads the file on its standard input, and prints the key ring, as it
    /// is or in base64. A wrapped file may have any mode.
    pub tenant_key_unwrap_command: Option<Vec<String>>,
    /// The program and arguments that wrap a key ring, which they read in base64. Needed only by the
    /// `candor ops keys tenant` commands that change a wrapped ring.
    pub tenant_key_wrap_command: Option<Vec<String>>,
    /// The time in milliseconds after which those programs are killed. Default: 30000.
    pub tenant_key_command_timeout_ms: Option<u64>,
    /// Whether the record of a call that may use the cache keeps its person's ID, as erasable content.
    /// `candor cache recipients` then names people. Default: true.
    pub keep_person_ids: Option<bool>,
    /// Whether the record of a call to `get_or_compute` keeps its answer, as erasable content. The case
    /// then has it whatever becomes of the cached output. Default: true.
    pub keep_answers: Option<bool>,
    /// The custom record fields that are stored permanently, such as `["region", "product"]`. Every
    /// other field outside the schema is erasable. Default: none.
    pub permanent_fields: Option<Vec<String>>,
    /// Fields that a schema gained after its release and are to stay erasable, such as `["score"]`.
    /// Such a field is otherwise permanent, with a warning unless it is in `permanent_fields`.
    pub erasable_fields: Option<Vec<String>>,
    /// A file with the trust policy: the public keys that responses are verified against. Get it
    /// from someone you trust, not from the cluster.
    pub policy_file: PathBuf,
    /// A file that stores the latest verified checkpoint, so that a rollback of the log between two
    /// runs is detected. After a membership change, the updated trust policy is stored next to it,
    /// with the suffix `.policy`. Default: checkpoints are held only in memory.
    pub checkpoint_file: Option<PathBuf>,
    /// The directory for proofs that the log contradicted itself. Default: the directory of
    /// `checkpoint_file`, or else the working directory.
    pub misbehaviour_dir: Option<PathBuf>,
    /// Maximum age in milliseconds of the checkpoint that proves a cache hit. Another 5 seconds are
    /// allowed for clock skew. Default: 10000.
    pub max_age_ms: Option<u64>,
    /// Timeout of a call in milliseconds, including all retries. Default: 15000.
    pub timeout_ms: Option<u64>,
    /// The certificate of the CA that signed the nodes' certificates. Needed for `https` endpoints,
    /// unless `$CANDOR_CA_FILE` is set.
    pub ca_file: Option<PathBuf>,
    /// A client certificate, which can authenticate the client instead of a token. Requires
    /// `key_file` and `ca_file`.
    pub certificate_file: Option<PathBuf>,
    /// The private key of `certificate_file`.
    pub key_file: Option<PathBuf>,
}

impl ConfigFile {
    /// Describes a client whose trust policy is in the file `policy`, and that has every default.
    pub fn new(endpoints: Vec<String>, tenant: &str, token_file: impl Into<PathBuf>) -> Self {
        Self {
            version: Some(VERSION),
            endpoints,
            tenant: tenant.to_owned(),
            token_file: Some(token_file.into()),
            policy_file: "policy".into(),
            ..Self::default()
        }
    }

    /// Reads a file, but not those that it names.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        Self::parse(&read_text(path)?).map_err(|error| {
            let path = path.to_owned();
            let problem = error.to_string();
            ConfigError::Malformed { path, problem }
        })
    }

    /// Returns whether a file shows that it was written for an earlier release.
    pub fn has_retired_keys(path: &Path) -> bool {
        let parse = |text: String| versions::parse::<Self>(FileKind::Client, &text).ok();
        let parsed = read_text(path).ok().and_then(parse);
        parsed.is_some_and(|parsed| parsed.has_retired_keys)
    }

    /// Parses the text of a file.
    pub fn parse(text: &str) -> Result<Self, toml::de::Error> {
        Ok(versions::parse(FileKind::Client, text)?.settings)
    }

    /// Returns the text of the file, which spells out no default.
    pub fn to_text(&self) -> String {
        let stated = |list: &Option<Vec<String>>| list.clone().filter(|list| !list.is_empty());
        let file = Self {
            permanent_fields: stated(&self.permanent_fields),
            erasable_fields: stated(&self.erasable_fields),
            keep_answers: self.keep_answers.filter(|are_kept| !are_kept),
            keep_person_ids: self.keep_person_ids.filter(|are_kept| !are_kept),
            ..self.clone()
        };
        let keys = toml::to_string(&file).expect("invariant: generated paths are UTF-8");
        format!("{HEADER}{keys}")
    }

    pub(super) fn privacy_policy(&self, path: &Path) -> Result<PrivacyPolicy, ConfigError> {
        let erasable = self.erasable_fields.as_deref().unwrap_or_default();
        if let Some(name) = erasable.iter().find(|name| !is_added_to_any_kind(name)) {
            return Err(ConfigError::Malformed {
                path: path.to_owned(),
                problem: format!(
                    "invalid field `{name}` in `erasable_fields`: expected one that became part of a \
                     schema in 0.2.0, such as `score`; `permanent_fields` decides about custom fields"
                ),
            });
        }

        let permanent = self.permanent_fields.as_deref().unwrap_or_default();
        let mut policy = PrivacyPolicy::strict(permanent).with_erasable(erasable);
        if let Some(are_kept) = self.keep_answers {
            policy = policy.with_answers(are_kept);
        }
        if let Some(are_kept) = self.keep_person_ids {
            policy = policy.with_person_ids(are_kept);
        }
        Ok(policy)
    }

    /// Returns the commands that unwrap and wrap the key ring.
    pub(super) fn key_commands(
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
