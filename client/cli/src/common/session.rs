//! Connection flags, the async runtime and the client for commands that talk to a cluster.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use candor_client::internal::is_described_by_variables;
use candor_client::internal::owner::{find_config, other_config};
use candor_client::{Client, ClientBuilder, Config, ConfigError, Error, KeyError, TlsFiles};
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::Fingerprint;
pub(crate) use candor_services::files::read_text;
use clap::Args;
use futures::FutureExt as _;

use crate::common::{duration, local_ledger};

/// The flags that select the cluster and the trust policy.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// A ledger's directory, or a client configuration file. Default: `$CANDOR_CONFIG` or
    /// `$CANDOR_ADDRESS`, then `./.candor-dev/client.toml`, then `./ledger`.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Timeout for a request, including retries. Default: `timeout_ms` in the configuration.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_positive)]
    pub(crate) timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) tls: TlsFlags,
}

/// The flags for server verification and client authentication over TLS.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct TlsFlags {
    /// CA certificate for verifying the nodes. Default: `ca_file` in the client configuration, then
    /// `$CANDOR_CA_FILE`.
    #[arg(long, global = true, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Client certificate, which can authenticate in place of a token.
    #[arg(long, global = true, value_name = "FILE", requires = "key_file")]
    certificate: Option<PathBuf>,
    /// Private key of the client certificate.
    #[arg(
        long = "certificate-key",
        id = "key_file",
        global = true,
        value_name = "FILE",
        requires = "certificate"
    )]
    key: Option<PathBuf>,
}

/// The flag by which a command goes on without a tenant key.
#[derive(Args, Clone, Debug)]
pub(crate) struct LostKeys {
    /// Go on without the registered tenant key that has this ID, because it is lost for good. What
    /// was recorded under it cannot be found by person. Repeatable.
    #[arg(long = "lost-key", id = "lost_key", value_name = "ID")]
    pub(crate) ids: Vec<String>,
}

impl LostKeys {
    /// Points out the flag in an error about a missing key.
    pub(crate) fn explain<T>(result: Result<T, Error>) -> anyhow::Result<T> {
        result.map_err(|error| match &error {
            Error::Key(KeyError::Missing(ids)) => {
                let flags = ids.join(" --lost-key ");
                let hint =
                    format!("a key is missing (if it is lost for good, pass --lost-key {flags})");
                anyhow::Error::from(error).context(hint)
            }
            _ => error.into(),
        })
    }
}

impl TlsFlags {
    /// Returns the TLS files from the flags, or else from the configuration.
    pub(crate) fn files(&self, config: Option<&Path>) -> anyhow::Result<Option<TlsFiles>> {
        let from_flags =
            TlsFiles::from_optional(self.ca.clone(), self.certificate.clone(), self.key.clone())?;
        match (from_flags, config) {
            (None, Some(config)) => Ok(candor_client::Connection::read(config)?.tls),
            (from_flags, _) => Ok(from_flags),
        }
    }
}

impl Connection {
    /// Switches to this configuration of a ledger's directory, unless the user has chosen one.
    pub(crate) fn prefer(&mut self, name: &str) {
        if let Some(file) = other_config(self.config.as_deref(), name) {
            self.config = Some(file);
        }
    }

    /// Reads the client configuration and applies `--timeout`.
    pub(crate) fn settings(&self) -> anyhow::Result<Config> {
        let mut config = if self.uses_variables() {
            Config::from_env()?
        } else {
            Config::read(&self.file()?)?
        };
        config.timeout = self.timeout.or(config.timeout);
        Ok(config)
    }

    /// Returns the path of the client configuration. If it is a local ledger's, that is served from now on.
    pub(crate) fn file(&self) -> anyhow::Result<PathBuf> {
        let file = find_config(self.config.as_deref())?;
        local_ledger::open_beside(&file)?;
        Ok(local_ledger::served_path(file))
    }

    /// Whether there is a client configuration, even one that cannot be used.
    pub(crate) fn is_configured(&self) -> bool {
        find_config(self.config.as_deref()) != Err(ConfigError::NotFound)
    }

    fn uses_variables(&self) -> bool {
        self.config.is_none() && is_described_by_variables()
    }

    /// Builds a client from the configuration.
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(self.builder(self.settings()?)?.build()?)
    }

    /// Returns a client builder for `settings`, with the TLS flags applied.
    pub(crate) fn builder(&self, settings: Config) -> anyhow::Result<ClientBuilder> {
        let builder = ClientBuilder::from(settings).environment(local_ledger::environment());
        Ok(match self.tls.files(None)? {
            Some(files) => builder.tls(files),
            None => builder,
        })
    }
}

/// Runs the asynchronous part of a command on a new runtime.
pub(crate) fn block_on<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    // Boxed, so that the runtime is compiled once and not for each command.
    runtime.block_on(future.boxed_local())
}

/// Resolves a fingerprint, in any accepted notation or as a prefix of at least 8 hex digits.
///
/// # Errors
/// Fails if the prefix is ambiguous. The error lists the candidates.
pub(crate) async fn fingerprint(client: &Client, text: &str) -> anyhow::Result<Fingerprint> {
    match client.subject(text).await {
        Ok(Subject::Fingerprint(fingerprint)) => Ok(fingerprint),
        Ok(_) | Err(Error::Field(_)) => Ok(client.resolve(text).await?),
        Err(error) => Err(error.into()),
    }
}
