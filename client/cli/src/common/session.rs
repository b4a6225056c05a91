//! What every command that talks to a cluster needs: its settings, a runtime, a client.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use candor_client::{Client, ClientBuilder, Config, Error, TlsFiles, find_config};
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::text;
use clap::Args;
use zeroize::Zeroizing;

use crate::common::duration;

/// How to reach the cluster, and which keys to trust.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Connection {
    /// Client configuration: endpoints, tenant, token, trust policy. Default: `$CANDOR_CONFIG`, else
    /// `./.candor-dev/client.toml`.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Give up after this long, all tries together. Default: `timeout_ms` of the configuration.
    #[arg(long, value_name = "SPAN", value_parser = duration::parse_positive)]
    pub(crate) timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) tls: TlsFlags,
}

/// What `https` nodes are checked by, and what they are shown.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct TlsFlags {
    /// Certificate of the authority that signed the nodes' certificates. Default: `ca_file` of the client
    /// configuration, else `$CANDOR_CA_FILE`.
    #[arg(long, global = true, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Certificate to show the nodes, which may stand for a token.
    #[arg(long, global = true, value_name = "FILE", requires = "key_file")]
    certificate: Option<PathBuf>,
    /// Secret key of that certificate.
    #[arg(
        long = "certificate-key",
        id = "key_file",
        global = true,
        value_name = "FILE",
        requires = "certificate"
    )]
    key: Option<PathBuf>,
}

impl TlsFlags {
    /// The files given here, else those that the configuration names.
    pub(crate) fn files(&self, config: Option<&Path>) -> anyhow::Result<Option<TlsFiles>> {
        let given = TlsFiles::given(self.ca.clone(), self.certificate.clone(), self.key.clone())?;
        match (given, config) {
            (None, Some(config)) => Ok(candor_client::Connection::read(config)?.tls),
            (given, _) => Ok(given),
        }
    }
}

impl Connection {
    /// The settings.
    pub(crate) fn settings(&self) -> anyhow::Result<Config> {
        let mut config = Config::read(&self.file()?)?;
        config.timeout = self.timeout.or(config.timeout);
        Ok(config)
    }

    /// The file that they come from.
    pub(crate) fn file(&self) -> anyhow::Result<PathBuf> {
        Ok(find_config(self.config.as_deref())?)
    }

    /// A client with these settings.
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(self.builder(self.settings()?)?.build()?)
    }

    /// The same before it is made, from settings that may have been changed.
    pub(crate) fn builder(&self, settings: Config) -> anyhow::Result<ClientBuilder> {
        let builder = ClientBuilder::from(settings);
        Ok(match self.tls.files(Some(&self.file()?))? {
            Some(files) => builder.tls(files),
            None => builder,
        })
    }
}

/// Runs a command's asynchronous part.
pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    runtime.block_on(work)
}

/// The text of a file that the user named.
pub(crate) fn text_of(path: &Path) -> anyhow::Result<String> {
    let cannot = || format!("cannot read `{}`", path.display());
    let bytes = Zeroizing::new(std::fs::read(path).with_context(cannot)?);
    text::read(&bytes).with_context(cannot)
}

/// The fingerprint that the user named: in any spelling, or by 8 or more of its first digits.
///
/// # Errors
/// Lists the candidates when several begin so.
pub(crate) async fn fingerprint(client: &Client, text: &str) -> anyhow::Result<Fingerprint> {
    match client.subject(text).await {
        Ok(Subject::Fingerprint(fingerprint)) => Ok(fingerprint),
        Ok(_) | Err(Error::Field(_)) => Ok(client.resolve(text).await?),
        Err(error) => Err(error.into()),
    }
}
