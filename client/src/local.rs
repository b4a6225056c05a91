//! A ledger in a directory of this machine, whose server runs while some process has it open.
//!
//! The server is a process of its own, so that it depends on none of the clients that share it.

pub(crate) mod directory;
mod read_only;

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use candor_macros::compiled_once;
use candor_runtime::locked;
use tokio::time::{sleep, timeout};

use self::directory::{DirectoryLock, LedgerDirectory, LockFile};
use crate::config::{CONFIG_NAME, ConfigError, Connection};
use crate::error::Error;

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Long, because a start after a crash replays the end of the ledger.
const START_TIMEOUT: Duration = Duration::from_mins(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// A server may be killed while it starts, or lose a port to another process.
const START_ATTEMPTS: u32 = 3;
/// Starts the lines of the server that are meant for the user of this program.
const WARNING: &str = "warning: ";

/// Keeps the ledger in a directory served. Most programs need only [`crate::Client::open`].
///
/// Clones and forked processes share the hold on the ledger. A server that was started on demand
/// ends once no process holds it. Its warnings, such as that of a failing backup, appear on this
/// process's standard error.
#[derive(Clone, Debug)]
pub struct LocalLedger(Arc<Hold>);

#[derive(Debug)]
struct Hold {
    directory: LedgerDirectory,
    program: PathBuf,
    clients_lock: Mutex<Option<LockFile>>,
    /// Spares connections the mutex, which a fork could leave locked.
    is_closed: AtomicBool,
}

impl LocalLedger {
    /// Opens or creates the ledger. Unless it is being served, this starts `program`, which is the
    /// `candor` executable.
    ///
    /// # Errors
    /// [`Error::Config`] if the directory holds other files or belongs to another user, or if the
    /// server cannot start.
    #[compiled_once]
    pub async fn open_with(directory: &Path, program: &Path) -> Result<Self, Error> {
        let failure = |problem| {
            let path = directory.to_owned();
            ConfigError::LocalLedger { path, problem }
        };
        let copy =
            read_only::copy_if_needed(directory).map_err(|error| failure(error.to_string()))?;

        let served = copy.as_deref().unwrap_or(directory);
        let problem = match timeout(START_TIMEOUT, Self::hold(served, program)).await {
            Ok(Ok(ledger)) => return Ok(ledger),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "its server did not become ready: see `serve.log` there".to_owned(),
        };

        drop(copy.map(std::fs::remove_dir_all));
        Err(failure(problem).into())
    }

    async fn hold(directory: &Path, program: &Path) -> io::Result<Self> {
        let directory = LedgerDirectory::open(directory)?;
        let clients_lock = directory.lock_file(DirectoryLock::Clients)?;
        while !clients_lock.try_lock_shared()? {
            sleep(POLL_INTERVAL).await;
        }

        let hold = Hold {
            directory,
            program: program.to_owned(),
            clients_lock: Mutex::new(Some(clients_lock)),
            is_closed: AtomicBool::new(false),
        };
        hold.ensure_served().await?;
        Ok(Self(Arc::new(hold)))
    }

    /// Returns the absolute path of the ledger's `client.toml`.
    pub fn config_file(&self) -> PathBuf {
        self.0.directory.path().join(CONFIG_NAME)
    }

    /// Gives up this process's hold, for all clones. If that ends the server, this waits for it, so
    /// that the directory can then be copied or deleted.
    #[compiled_once]
    pub async fn close(&self) {
        if self.0.is_closed.swap(true, Ordering::SeqCst) {
            return;
        }

        drop(locked(&self.0.clients_lock).take());
        // The server ends by itself, also if the directory is already gone.
        let _ = timeout(STOP_TIMEOUT, self.0.wait_for_unused_server()).await;

        let file = self
            .0
            .directory
            .path()
            .join(LedgerDirectory::BACKUP_PROBLEM);
        if let Ok(problem) = std::fs::read_to_string(file) {
            warn(&format!("the ledger's backup has a problem: {problem}"));
        }
    }

    /// Returns the node's `host:port`, after starting its server again if necessary.
    pub(crate) async fn address(&self) -> io::Result<String> {
        self.0.ensure_served().await?;

        let connection = Connection::read(&self.config_file()).map_err(io::Error::other)?;
        let endpoint = connection.endpoints.first();
        match endpoint.and_then(|endpoint| endpoint.strip_prefix("https://")) {
            Some(address) => Ok(address.to_owned()),
            None => Err(io::Error::other("`endpoints` has no `https` address")),
        }
    }
}

impl Hold {
    /// Several processes may start a server at once. All servers but one then exit without an error.
    async fn ensure_served(&self) -> io::Result<()> {
        let mut server: Option<JoinHandle<io::Result<()>>> = None;
        let mut failures = 0;
        loop {
            if self.is_closed.load(Ordering::SeqCst) {
                return Err(io::Error::other("the ledger was closed"));
            }
            if self.directory.is_held(DirectoryLock::Ready)? {
                return Ok(());
            }

            if let Some(ended) = server.take_if(|server| server.is_finished())
                && let Ok(Err(error)) = ended.join()
            {
                failures += 1;
                if failures == START_ATTEMPTS {
                    return Err(error);
                }
            }

            if server.is_none()
                && !self.directory.is_held(DirectoryLock::Server)?
                && !self.directory.is_held(DirectoryLock::Foreground)?
            {
                server = Some(self.start_server()?);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the thread that reaps the server, and yields its error.
    fn start_server(&self) -> io::Result<JoinHandle<io::Result<()>>> {
        let program = self.program.display();
        let mut child = Command::new(&self.program)
            .args(["serve", "--on-demand"])
            .arg(self.directory.path())
            // Ctrl-C in this process's terminal must not stop a server that others use.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| {
                io::Error::other(format!("cannot run `{program}`, which serves it: {error}"))
            })?;

        std::thread::Builder::new().spawn(move || {
            let mut message = String::new();
            for line in child
                .stderr
                .take()
                .into_iter()
                .flat_map(|stderr| BufReader::new(stderr).lines())
            {
                let line = line?;
                match line.strip_prefix(WARNING) {
                    Some(warning) => warn(warning),
                    None => message.extend([&line, "\n"]),
                }
            }

            let message = message.trim().trim_start_matches("candor: ");
            match child.wait() {
                Ok(status) if status.success() => Ok(()),
                _ if !message.is_empty() => Err(io::Error::other(message)),
                Ok(status) => Err(io::Error::other(format!("its server ended ({status})"))),
                // A program that ignores SIGCHLD gets no status.
                Err(_) => Ok(()),
            }
        })
    }

    /// Waits for the server to end, unless something else keeps it running.
    async fn wait_for_unused_server(&self) -> io::Result<()> {
        let clients = self.directory.lock_file(DirectoryLock::Clients)?;
        let mut was_locked = false;
        while self.directory.is_held(DirectoryLock::Server)?
            && !self.directory.is_held(DirectoryLock::Foreground)?
        {
            // The server tests this lock too, so one failure does not prove another client.
            let is_locked = !clients.try_lock()?;
            clients.unlock()?;
            if is_locked && was_locked && !clients.is_held()? {
                break;
            }

            was_locked = is_locked;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Nobody reads the log of a hidden server, and most programs that open a ledger have none.
pub(crate) fn warn(warning: &str) {
    drop(writeln!(io::stderr(), "{WARNING}{warning}"));
}
