//! Runs a node as its own process. This implements `candor ops node` for every program that offers it.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::signature::SigningKeys;
use candor_macros::compiled_once;
use candor_proto::tls::{Tls, TlsFiles};
use candor_storage::wrapping::KeyCommand;
use futures::future::BoxFuture;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, reload};
use zeroize::Zeroizing;

use crate::api::tokens::{Tokens, TokensError};
use crate::cluster::keys::store::ConfiguredSecrets;
use crate::cluster::keys::{self, KeysError, encrypted};
use crate::config::{Config, ConfigError, KeysInMemory, KeysSection, LogFormat};
use crate::env::gate::WriteGate;
use crate::env::probe::{get, local_address};
use crate::env::process::{
    on_file_change, on_hangup, read_bytes, read_secret_bytes, read_secret_text, read_text, stopped,
    variable,
};
use crate::env::real::RealEnv;
use crate::env::simulated_clock::{self, SimulatedClock};
use crate::force_new_cluster::{ForceNewClusterError, Survivor};
use crate::node::NodeError;

/// The allocator that a program running a node should use as its `#[global_allocator]`.
///
/// A node often frees memory on a different thread than it was allocated on. With the C library's
/// arenas, that permanently costs about 50% more memory.
#[cfg(not(debug_assertions))]
pub use tikv_jemallocator::Jemalloc as Allocator;

/// The allocator of a debug build, which does not compile jemalloc.
#[cfg(debug_assertions)]
pub use std::alloc::System as Allocator;

/// Timeout of a readiness check.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a node's process failed to start or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// Single-node recovery failed.
    #[error(transparent)]
    Alone(#[from] ForceNewClusterError),
    /// The configuration is invalid.
    #[error("`{}`", path.display())]
    Config {
        /// The configuration file.
        path: PathBuf,
        /// The invalid key and its valid values.
        #[source]
        source: ConfigError,
    },
    /// The data directory cannot be used.
    #[error("cannot open `{}`", path.display())]
    Folder {
        /// The configured path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// `log.filter` is invalid.
    #[error("`log.filter`")]
    LogFilter(#[from] tracing_subscriber::filter::ParseError),
    /// The node failed to start, or stopped with an error.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The async runtime failed to start.
    #[error("cannot start the runtime")]
    Runtime(#[source] io::Error),
    /// The node is unreachable.
    #[error("the node at {address} is unreachable")]
    Silent {
        /// Its HTTP address.
        address: SocketAddr,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The token file is invalid.
    #[error("`{}`", path.display())]
    Tokens {
        /// The token file.
        path: PathBuf,
        /// The invalid line.
        #[source]
        source: TokensError,
    },
    /// A file named in the configuration cannot be read.
    #[error("cannot read `{}`", path.display())]
    Unreadable {
        /// The file's path.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

/// The settings that a node reads at startup and again on SIGHUP.
pub struct Settings {
    /// The configuration.
    pub config: Config,
    /// The contents of the token file.
    pub tokens: Tokens,
    /// The data directory, resolved against the configuration file's directory.
    pub folder: PathBuf,
    secrets: ConfiguredSecrets,
    filter: EnvFilter,
    tokens_file: PathBuf,
}

impl Settings {
    /// Reads a configuration file and the files that it names, without changing anything. Relative
    /// paths are resolved against the file's directory.
    ///
    /// # Errors
    /// [`ProcessError`] for anything that would prevent the node from starting.
    pub fn read(config_file: &Path) -> Result<Self, ProcessError> {
        let mut config = read_config(config_file)?;
        let base_dir = config_file.parent().unwrap_or(Path::new("."));
        let secrets = read_log_keys(&mut config.keys, base_dir)?;
        Ok(Self {
            secrets,
            ..Self::without_log_keys(config, base_dir)?
        })
    }

    /// Rereads the settings for a running node. Skips the log keys, because the passphrase may no
    /// longer be available.
    fn reload(config_file: &Path) -> Result<Self, ProcessError> {
        let base_dir = config_file.parent().unwrap_or(Path::new("."));
        Self::without_log_keys(read_config(config_file)?, base_dir)
    }

    fn without_log_keys(config: Config, base_dir: &Path) -> Result<Self, ProcessError> {
        let tokens_file = base_dir.join(&config.keys.tokens);
        let tokens =
            Tokens::parse(&read(&tokens_file)?).map_err(|source| ProcessError::Tokens {
                path: tokens_file.clone(),
                source,
            })?;
        Ok(Self {
            folder: base_dir.join(&config.node.folder),
            secrets: ConfiguredSecrets::default(),
            filter: EnvFilter::try_new(&config.log.filter)?,
            config,
            tokens,
            tokens_file,
        })
    }

    /// Checks that other nodes and clients will accept the certificate files.
    ///
    /// # Errors
    /// [`NodeError::Tls`] names the file.
    pub fn check_certificate(&self) -> Result<(), NodeError> {
        crate::node::load_tls(&self.config)?;
        Ok(())
    }
}

/// Runs the node that a configuration file describes, on its own runtime, until SIGTERM, SIGINT or
/// (with `exit_with_stdin`) the end of standard input. A second signal exits immediately.
///
/// The token file is reloaded when it changes. SIGHUP reloads it and `log.filter`. Logs go to
/// standard error.
///
/// # Errors
/// [`ProcessError`]. The process should then exit with a failure status.
pub fn run(config_file: &Path, exit_with_stdin: bool) -> Result<(), ProcessError> {
    let mut settings = Settings::read(config_file)?;
    let filter = std::mem::take(&mut settings.filter);
    let set_filter = start_log(filter, settings.config.log.format);

    let active_tokens = settings.tokens.clone();
    let reload = on_hangup(move || match Settings::reload(config_file) {
        Ok(newer) => {
            active_tokens.replace(&newer.tokens);
            set_filter(newer.filter);
            tracing::info!("reloaded the token file and `log.filter`");
        }
        Err(error) => {
            let why = std::error::Error::source(&error).map(ToString::to_string);
            tracing::error!(problem = %error, why, "reload failed; the previous tokens stay in use");
        }
    });

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(ProcessError::Runtime)?;
    runtime.block_on(async {
        tokio::select! {
            // SIGHUP must have its handler before the node is reachable, or it ends the process.
            biased;
            never = reload => match never {},
            ended = run_until(settings, stopped(exit_with_stdin)) => ended,
        }
    })
}

/// Runs a node until `stop` resolves, in a process that handles its own signals and logging.
pub(crate) async fn run_until(
    settings: Settings,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), ProcessError> {
    run_behind(None, settings, stop).await
}

/// Like [`run_until`]. With a gate, the node writes only while that is open.
pub async fn run_behind(
    gate: Option<WriteGate>,
    settings: Settings,
    stop: impl Future<Output = ()> + Send,
) -> Result<(), ProcessError> {
    run_node(gate, settings, Box::pin(stop)).await
}

#[compiled_once]
async fn run_node(
    gate: Option<WriteGate>,
    settings: Settings,
    stop: BoxFuture<'_, ()>,
) -> Result<(), ProcessError> {
    let Settings {
        config,
        tokens,
        folder,
        secrets,
        tokens_file,
        ..
    } = settings;

    let active_tokens = tokens.clone();
    let watch_tokens = on_file_change(&tokens_file, move |text| {
        let newer = text
            .map_err(|error| error.to_string())
            .and_then(|text| Tokens::parse(&text).map_err(|error| error.to_string()));
        match newer {
            Ok(newer) => {
                active_tokens.replace(&newer);
                tracing::info!("reloaded the token file");
            }
            Err(error) => tracing::error!(
                problem = error,
                "cannot reload the token file; the previous tokens stay in use"
            ),
        }
    });

    let key_file = folder.join(keys::LOG_KEY_PATH);
    let env = RealEnv::open(&folder).map_err(|source| ProcessError::Folder {
        path: folder,
        source,
    })?;
    copy_log_keys(&env, &config, &secrets)?;

    let origin = || {
        let keys = SigningKeys::parse_secret_text(&read_secret_text(&key_file).ok()?).ok()?;
        Some(keys.key_set().origin().to_owned())
    };
    let path = tokens_file.with_file_name(simulated_clock::FILE);
    let clock = SimulatedClock::open(&path, origin);
    let clock = clock.map_err(|source| ProcessError::Folder { path, source })?;
    let env = env.with_simulated_clock(clock).with_gate(gate);

    let running = crate::node::run_with_secrets(env, config, &secrets, tokens, stop, |_| {});
    tokio::select! {
        ended = running => Ok(ended?),
        never = watch_tokens => match never {},
    }
}

/// Opens the data directory of a stopped node for single-node recovery. Requires a Tokio runtime.
///
/// # Errors
/// [`ProcessError`]. Nothing was changed that a normal start would not change.
pub fn open_survivor(config_file: &Path) -> Result<Survivor<RealEnv>, ProcessError> {
    let settings = Settings::read(config_file)?;
    let env = RealEnv::open(&settings.folder).map_err(|source| ProcessError::Folder {
        path: settings.folder,
        source,
    })?;
    copy_log_keys(&env, &settings.config, &settings.secrets)?;
    Ok(Survivor::open(env, &settings.config)?.with_secrets(settings.secrets))
}

/// Requests `/readyz` from the local node that a configuration file describes. Returns `None` if
/// the node is ready, and otherwise the reasons why it is not.
///
/// # Errors
/// [`ProcessError::Silent`] if the node is unreachable or the request times out.
#[compiled_once]
pub async fn check_ready(config_file: &Path) -> Result<Option<String>, ProcessError> {
    let config = read_config(config_file)?;
    // Do not load the node's certificate files: while they are invalid, the node keeps serving with
    // the previous ones.
    let tls = config
        .tls
        .as_ref()
        .map(|tls| {
            let ca = (&tls.ca).into();
            Tls::client(TlsFiles { ca, own: None })
        })
        .transpose()
        .map_err(NodeError::from)?;

    let hosts = config.hosts();
    let address = local_address(config.listen.http);
    let response = get(
        address,
        tls.as_ref().zip(hosts.first().map(String::as_str)),
        "/readyz",
    );
    let response = tokio::time::timeout(READY_TIMEOUT, response).await;
    match response.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok((true, _)) => Ok(None),
        Ok((false, reasons)) => Ok(Some(reasons)),
        Err(source) => Err(ProcessError::Silent { address, source }),
    }
}

/// Copies the keys in `keys.log` into the data directory, unless they must stay in memory.
fn copy_log_keys(
    env: &RealEnv,
    config: &Config,
    secrets: &ConfiguredSecrets,
) -> Result<(), NodeError> {
    match (&secrets.keys, &config.keys.in_memory) {
        (Some(keys), None) => Ok(keys::install_configured(env, keys)?),
        _ => Ok(()),
    }
}

/// Reads `keys.log`, and decrypts or unwraps it. Sets `keys.in_memory` if the keys are not to be copied.
fn read_log_keys(
    keys: &mut KeysSection,
    base_dir: &Path,
) -> Result<ConfiguredSecrets, ProcessError> {
    let mut secrets = ConfiguredSecrets::default();
    let Some(path) = keys.log.as_deref().map(|file| base_dir.join(file)) else {
        return Ok(secrets);
    };

    let text = if let Some(command) = &keys.unwrap_command {
        let timeout = Duration::from_millis(keys.unwrap_timeout_ms);
        let command = KeyCommand::new(command.clone(), base_dir, timeout);
        let wrapped = read_bytes(&path).map_err(unreadable(&path))?;
        command
            .unwrap_key(&wrapped)
            .map_err(|error| io::Error::other(format!("`keys.unwrap_command`: {error}")))
            .map_err(unreadable(&path))?
    } else {
        let passphrase_file = keys
            .passphrase_file
            .as_ref()
            .map(|file| base_dir.join(file));
        read_key_file(&path, passphrase_file.as_deref(), &mut secrets)?
    };

    let parsed = SigningKeys::parse_secret_text(&text)
        .map(Arc::new)
        .map_err(|error| NodeError::from(KeysError::Given { problem: error }))?;
    if !keys.copy || keys.passphrase_file.is_some() || keys.unwrap_command.is_some() {
        keys.in_memory = Some(KeysInMemory(Arc::clone(&parsed)));
    }
    secrets.keys = Some(parsed);
    Ok(secrets)
}

/// Reads a key file that is plain, or encrypted with a passphrase, which goes into `secrets`.
fn read_key_file(
    path: &Path,
    passphrase_file: Option<&Path>,
    secrets: &mut ConfiguredSecrets,
) -> Result<Zeroizing<String>, ProcessError> {
    let bytes = read_secret_bytes(path).map_err(unreadable(path))?;
    let text = match (encrypted::is_encrypted(&bytes), passphrase_file) {
        (false, None) => read_secret_text(path),
        (false, Some(_)) => Err(io::Error::other(
            "the file is not encrypted, but `keys.passphrase_file` is set",
        )),
        (true, None) => Err(io::Error::other(
            "the file is encrypted: set `keys.passphrase_file`",
        )),
        (true, Some(file)) => {
            let text = read_secret_text(file).map_err(unreadable(file))?;
            let passphrase = encrypted::passphrase_in(&text).map_err(unreadable(file))?;
            secrets.passphrase = Some(Zeroizing::new(passphrase.to_owned()));
            encrypted::decrypt(&bytes, passphrase)
        }
    };
    Ok(Zeroizing::new(text.map_err(unreadable(path))?))
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> ProcessError {
    let path = path.to_owned();
    move |source| ProcessError::Unreadable { path, source }
}

fn read_config(file: &Path) -> Result<Config, ProcessError> {
    let mut config = Config::parse_with_env(&read(file)?, variable).map_err(|source| {
        let path = file.to_owned();
        ProcessError::Config { path, source }
    })?;
    let base_dir = file.parent().unwrap_or(Path::new("."));
    config.archive.resolve(base_dir);
    config.tls = config.tls.map(|tls| tls.relative_to(base_dir));
    Ok(config)
}

fn read(path: &Path) -> Result<String, ProcessError> {
    read_text(path).map_err(unreadable(path))
}

/// Starts logging and returns a function that replaces the filter.
fn start_log(filter: EnvFilter, format: LogFormat) -> Box<dyn Fn(EnvFilter) + Send> {
    let (filter, handle) = reload::Layer::new(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(io::stderr);
    let registry = tracing_subscriber::registry().with(filter);
    match format {
        LogFormat::Json => registry.with(lines.json()).init(),
        LogFormat::Text => registry.with(lines.with_ansi(false)).init(),
    }
    // Reloading fails only if the subscriber is gone, and then there is nowhere to log that.
    Box::new(move |filter| drop(handle.reload(filter)))
}
