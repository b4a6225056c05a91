//! A node as a process of its own: all of `candor node`, for every program that offers it.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::signature::SigningKeys;
use candor_proto::tls::{Tls, TlsFiles};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, reload};

use crate::alone::{AloneError, Survivor};
use crate::api::tokens::{Tokens, TokensError};
use crate::cluster::keys::{self, KeysError, encrypted};
use crate::config::{Config, ConfigError, KeysInMemory, KeysSection, LogFormat};
use crate::env::ask::{ask, from_here};
use crate::env::process::{
    at_each_change, at_each_hangup, secret_bytes_of, secret_text_of, stopped, text_of, variable,
};
use crate::env::real::RealEnv;
use crate::node::NodeError;

/// The allocator of a program that runs a node, for its `#[global_allocator]`.
///
/// What a node holds comes and goes on other threads than it was made on; the C library's arenas
/// keep half as much again of it for ever.
pub use tikv_jemallocator::Jemalloc as Allocator;

/// A node that is slower than this is no use to whoever checks it.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Why a node's process does not start, or ended by itself.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// The node cannot go on alone.
    #[error(transparent)]
    Alone(#[from] AloneError),
    /// The configuration is refused.
    #[error("`{}`", path.display())]
    Config {
        /// Its file.
        path: PathBuf,
        /// Which key, and what it wants.
        #[source]
        source: ConfigError,
    },
    /// The node's folder cannot be used.
    #[error("cannot open `{}`", path.display())]
    Folder {
        /// As configured.
        path: PathBuf,
        /// The system's word.
        #[source]
        source: io::Error,
    },
    /// `log.filter` is no filter.
    #[error("`log.filter`")]
    LogFilter(#[from] tracing_subscriber::filter::ParseError),
    /// The node did not start, or could not go on.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// No runtime.
    #[error("cannot start the runtime")]
    Runtime(#[source] io::Error),
    /// A node that was asked does not answer.
    #[error("no answer at {address}")]
    Silent {
        /// Where it should listen.
        address: SocketAddr,
        /// The system's word.
        #[source]
        source: io::Error,
    },
    /// The token file is refused.
    #[error("`{}`", path.display())]
    Tokens {
        /// The file.
        path: PathBuf,
        /// Which line.
        #[source]
        source: TokensError,
    },
    /// A file that was named cannot be read.
    #[error("cannot read `{}`", path.display())]
    Unreadable {
        /// Which.
        path: PathBuf,
        /// The system's word.
        #[source]
        source: io::Error,
    },
}

/// What a node reads before it starts, and again at SIGHUP.
pub struct Settings {
    /// Its configuration.
    pub config: Config,
    /// Who may call it.
    pub tokens: Tokens,
    /// Its folder, from the configuration file's.
    pub folder: PathBuf,
    /// What `keys.log` names, if it is to be copied into the folder.
    log_keys: Option<String>,
    filter: EnvFilter,
    tokens_file: PathBuf,
}

impl Settings {
    /// Reads a configuration file and the files that it names, and changes nothing. Relative paths
    /// count from its folder.
    ///
    /// # Errors
    /// [`ProcessError`] for whatever would keep the node from starting with them.
    pub fn read(config_file: &Path) -> Result<Self, ProcessError> {
        let mut config = read_config(config_file)?;
        let beside = config_file.parent().unwrap_or(Path::new("."));
        let log_keys = read_log_keys(&mut config.keys, beside)?;
        Ok(Self {
            log_keys,
            ..Self::without_log_keys(config, beside)?
        })
    }

    /// What a running node reads again. The passphrase may be gone by then.
    fn read_again(config_file: &Path) -> Result<Self, ProcessError> {
        let beside = config_file.parent().unwrap_or(Path::new("."));
        Self::without_log_keys(read_config(config_file)?, beside)
    }

    fn without_log_keys(config: Config, beside: &Path) -> Result<Self, ProcessError> {
        let tokens_file = beside.join(&config.keys.tokens);
        let tokens =
            Tokens::parse(&read(&tokens_file)?).map_err(|source| ProcessError::Tokens {
                path: tokens_file.clone(),
                source,
            })?;
        Ok(Self {
            folder: beside.join(&config.node.folder),
            log_keys: None,
            filter: EnvFilter::try_new(&config.log.filter)?,
            config,
            tokens,
            tokens_file,
        })
    }
}

impl Settings {
    /// Whether the certificate files are what other nodes and clients will accept.
    ///
    /// # Errors
    /// [`NodeError::Tls`] names the file.
    pub fn check_certificate(&self) -> Result<(), NodeError> {
        crate::node::secured(&self.config)?;
        Ok(())
    }
}

/// Runs the node of a configuration file, on a runtime of its own, until SIGTERM, SIGINT or, where
/// asked, the end of standard input; a second signal ends the process at once. A
/// changed token file is read again, and at SIGHUP `log.filter` too. Log lines go to standard error.
///
/// # Errors
/// [`ProcessError`]; the process should exit with a failure then.
pub fn run(config_file: &Path, exit_with_stdin: bool) -> Result<(), ProcessError> {
    let Settings {
        config,
        tokens,
        folder,
        log_keys,
        filter,
        tokens_file,
    } = Settings::read(config_file)?;
    let set_filter = start_log(filter, config.log.format);
    let held = tokens.clone();
    let current = at_each_change(&tokens_file, move |text| {
        let newer = text
            .map_err(|problem| problem.to_string())
            .and_then(|text| Tokens::parse(&text).map_err(|problem| problem.to_string()));
        match newer {
            Ok(newer) => {
                held.replace(&newer);
                tracing::info!("tokens were read again");
            }
            Err(problem) => tracing::error!(problem, "the former tokens still count"),
        }
    });
    let held = tokens.clone();
    let read_again = at_each_hangup(move || match Settings::read_again(config_file) {
        Ok(newer) => {
            held.replace(&newer.tokens);
            set_filter(newer.filter);
            tracing::info!("tokens and `log.filter` were read again");
        }
        Err(problem) => {
            let why = std::error::Error::source(&problem).map(ToString::to_string);
            tracing::error!(%problem, why, "nothing was read again: the former tokens still count");
        }
    });
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(ProcessError::Runtime)?;
    runtime.block_on(async {
        let env = RealEnv::open(&folder).map_err(|source| ProcessError::Folder {
            path: folder,
            source,
        })?;
        if let Some(keys) = log_keys {
            keys::install(&env, &keys).map_err(NodeError::from)?;
        }
        let running = crate::node::run(env, config, tokens, stopped(exit_with_stdin));
        tokio::select! {
            ended = running => Ok(ended?),
            never = read_again => match never {},
            never = current => match never {},
        }
    })
}

/// Takes up the folder of a configuration file's node, which must not run, to have it go on alone. Call it
/// within a Tokio runtime.
///
/// # Errors
/// [`ProcessError`]; nothing was changed that a start would not change.
pub fn survivor(config_file: &Path) -> Result<Survivor<RealEnv>, ProcessError> {
    let settings = Settings::read(config_file)?;
    let env = RealEnv::open(&settings.folder).map_err(|source| ProcessError::Folder {
        path: settings.folder,
        source,
    })?;
    if let Some(keys) = settings.log_keys {
        keys::install(&env, &keys).map_err(NodeError::from)?;
    }
    Ok(Survivor::look(env, &settings.config)?)
}

/// Asks the node of a configuration file, on this machine, for `/readyz`: why it cannot serve, or nothing
/// when it can.
///
/// # Errors
/// [`ProcessError::Silent`] when nothing answers, or not in time.
pub async fn ask_ready(config_file: &Path) -> Result<Option<String>, ProcessError> {
    let config = read_config(config_file)?;
    // Its own certificate does not matter here: a node goes on with the former one while that is bad.
    let tls = config.tls.as_ref().map(|tls| {
        let ca = (&tls.ca).into();
        Tls::client(TlsFiles { ca, own: None })
    });
    let tls = tls.transpose().map_err(NodeError::from)?;
    let (hosts, address) = (config.hosts(), from_here(config.listen.http));
    let asked = ask(
        address,
        tls.as_ref().zip(hosts.first().map(String::as_str)),
        "/readyz",
    );
    let asked = tokio::time::timeout(ANSWER_WITHIN, asked).await;
    match asked.unwrap_or_else(|late| Err(late.into())) {
        Ok((true, _)) => Ok(None),
        Ok((false, reasons)) => Ok(Some(reasons)),
        Err(source) => Err(ProcessError::Silent { address, source }),
    }
}

/// Returns the text to copy into the node's folder, or puts the keys into `keys.in_memory`.
fn read_log_keys(keys: &mut KeysSection, beside: &Path) -> Result<Option<String>, ProcessError> {
    let Some(path) = keys.log.as_deref().map(|file| beside.join(file)) else {
        return Ok(None);
    };
    let unreadable = |path: &Path| {
        let path = path.to_owned();
        move |source| ProcessError::Unreadable { path, source }
    };
    let bytes = secret_bytes_of(&path).map_err(unreadable(&path))?;
    let text = match (encrypted::is_encrypted(&bytes), &keys.passphrase_file) {
        (false, None) => secret_text_of(&path),
        (false, Some(_)) => Err(io::Error::other(
            "it is not encrypted, though `keys.passphrase_file` is set",
        )),
        (true, None) => Err(io::Error::other(
            "it is encrypted: set `keys.passphrase_file`",
        )),
        (true, Some(file)) => {
            let file = beside.join(file);
            let text = secret_text_of(&file).map_err(unreadable(&file))?;
            let passphrase = encrypted::passphrase_in(&text).map_err(unreadable(&file))?;
            encrypted::decrypt(&bytes, passphrase)
        }
    };
    let text = text.map_err(unreadable(&path))?;
    if keys.copy && keys.passphrase_file.is_none() {
        return Ok(Some(text));
    }
    let parsed = SigningKeys::parse_secret_text(&text);
    let parsed = parsed.map_err(|problem| NodeError::from(KeysError::Given { problem }))?;
    keys.in_memory = Some(KeysInMemory(Arc::new(parsed)));
    Ok(None)
}

fn read_config(file: &Path) -> Result<Config, ProcessError> {
    let mut config = Config::parse_given(&read(file)?, variable).map_err(|source| {
        let path = file.to_owned();
        ProcessError::Config { path, source }
    })?;
    let beside = file.parent().unwrap_or(Path::new("."));
    config.tls = config.tls.map(|tls| tls.beside(beside));
    Ok(config)
}

fn read(path: &Path) -> Result<String, ProcessError> {
    text_of(path).map_err(|source| ProcessError::Unreadable {
        path: path.to_owned(),
        source,
    })
}

/// Starts to log, and returns what changes the filter.
fn start_log(filter: EnvFilter, format: LogFormat) -> Box<dyn Fn(EnvFilter) + Send> {
    let (filter, handle) = reload::Layer::new(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(io::stderr);
    let registry = tracing_subscriber::registry().with(filter);
    match format {
        LogFormat::Json => registry.with(lines.json()).init(),
        LogFormat::Text => registry.with(lines.with_ansi(false)).init(),
    }
    // It fails when the subscriber is gone, and there is nothing to log to.
    Box::new(move |filter| drop(handle.reload(filter)))
}
