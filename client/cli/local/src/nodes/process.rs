//! Supervises child processes: start, wait for readiness, stop and kill.

use std::fs::{self, OpenOptions};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::time::Instant;

/// The polling interval of all waits.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before printing a message about a slow start.
const ANNOUNCE_AFTER: Duration = Duration::from_secs(3);
/// The number of log lines to show after a failure.
const LOG_LINES: usize = 40;

/// A program that runs in a [`Process`].
pub trait Service {
    /// Returns the display name, such as `node 1`. The log and PID files are named after it.
    fn name(&self) -> String;

    /// Returns the command to run. The program must exit when its standard input closes.
    ///
    /// # Errors
    /// Fails if the command cannot be built.
    fn command(&self) -> anyhow::Result<Command>;

    /// Returns the service's address, for messages.
    fn address(&self) -> &str;

    /// Probes whether the service is ready.
    fn answers(&self) -> impl Future<Output = bool> + Send;
}

/// A child process, running or not.
///
/// It never outlives this program: dropping it kills the child, and the child's standard input
/// closes however this program exits.
#[derive(Debug)]
pub struct Process<S> {
    service: S,
    log: PathBuf,
    /// Contains the process ID while it runs, so that a user can try killing it.
    pid_file: PathBuf,
    child: Option<Child>,
}

/// A program was started but did not become ready.
#[derive(Debug, thiserror::Error)]
#[error("{problem}; its log ends with:\n{}", .lines.join("\n"))]
pub(crate) struct StartupError {
    /// The message, which names the program and what happened.
    pub problem: String,
    /// The last lines of its log.
    pub lines: Vec<String>,
}

impl<S: Service> Process<S> {
    /// Prepares a process without starting it. It logs to `logs/<name>.log` under `folder`, and has
    /// a `<name>.pid` there while it runs.
    pub fn new(service: S, folder: &Path) -> Self {
        let name = service.name().replace(' ', "-");
        Self {
            service,
            log: folder.join(format!("logs/{name}.log")),
            pid_file: folder.join(format!("{name}.pid")),
            child: None,
        }
    }

    /// Returns the service.
    pub fn service(&self) -> &S {
        &self.service
    }

    /// Returns the service, to change it before the next start.
    pub(crate) fn service_mut(&mut self) -> &mut S {
        &mut self.service
    }

    /// Starts the process and waits until it is ready. Returns the time taken.
    ///
    /// # Errors
    /// As [`Process::spawn`] and [`Process::wait_until_ready`].
    pub async fn start(&mut self, timeout: Duration) -> anyhow::Result<Duration> {
        let started = Instant::now();
        self.spawn()?;
        self.wait_until_ready(timeout).await?;
        Ok(started.elapsed())
    }

    /// Starts the process without waiting for it.
    ///
    /// # Errors
    /// Fails if it is already running or cannot be started.
    pub fn spawn(&mut self) -> anyhow::Result<()> {
        let name = self.service.name();
        ensure!(self.child.is_none(), "{name} is already running");

        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .with_context(|| format!("cannot write `{}`", self.log.display()))?;
        let mut command = self.service.command()?;
        let child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            // The log should end with the fatal error, not with a backtrace.
            .env("RUST_LIB_BACKTRACE", "0")
            // Keep Ctrl-C from reaching the child, so that this program controls the shutdown
            // order.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;

        let pid = self.child.insert(child).id();
        fs::write(&self.pid_file, format!("{pid}\n"))
            .with_context(|| format!("cannot write `{}`", self.pid_file.display()))
    }

    /// Waits until the service is ready.
    ///
    /// # Errors
    /// Returns [`StartupError`] if it exits or is not ready in time.
    pub async fn wait_until_ready(&mut self, timeout: Duration) -> anyhow::Result<()> {
        let started = Instant::now();
        let mut announced = false;
        let name = self.service.name();

        while !self.service.answers().await {
            let problem = match self.exit_status()? {
                Some(status) => format!("{name} exited unexpectedly ({status})"),
                None if started.elapsed() > timeout => {
                    format!("{name} did not become ready in time")
                }
                None => {
                    if started.elapsed() > ANNOUNCE_AFTER && !announced {
                        let address = self.service.address();
                        eprintln!("waiting for {name} to respond on {address}");
                        announced = true;
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
            };

            let lines = self.log_tail();
            return Err(StartupError { problem, lines }.into());
        }
        Ok(())
    }

    /// Returns the process ID if it is running.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the exit status if the process has exited. It then no longer counts as running.
    ///
    /// # Errors
    /// If it was not started.
    pub fn exit_status(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        let status = self.child()?.try_wait()?;
        if status.is_some() {
            self.mark_exited();
        }
        Ok(status)
    }

    /// Requests a graceful stop by closing standard input, without waiting.
    ///
    /// # Errors
    /// If it is not running.
    pub fn request_stop(&mut self) -> anyhow::Result<()> {
        drop(self.child()?.stdin.take());
        Ok(())
    }

    /// Waits for a clean exit after [`Process::request_stop`], and kills the process at the
    /// deadline.
    ///
    /// # Errors
    /// Fails if it does not exit cleanly.
    pub async fn wait_for_stop(&mut self, deadline: Instant) -> anyhow::Result<()> {
        let name = self.service.name();
        let status = loop {
            if let Some(status) = self.exit_status()? {
                break status;
            }
            if Instant::now() > deadline {
                self.kill()?;
                self.wait()?;
                bail!("{name} did not stop in time; killed");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };

        ensure!(status.success(), "{name} stopped with {status}");
        Ok(())
    }

    /// Sends SIGKILL, so that no handler runs and nothing in memory is written. Call
    /// [`Process::wait`] next.
    ///
    /// # Errors
    /// If it is not running.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        let name = self.service.name();
        self.child()?
            .kill()
            .with_context(|| format!("cannot kill {name}"))
    }

    /// Waits for the process to exit with any status.
    ///
    /// # Errors
    /// If it is not running.
    pub fn wait(&mut self) -> anyhow::Result<()> {
        self.child()?.wait()?;
        self.mark_exited();
        Ok(())
    }

    /// Returns the complete log, across restarts.
    pub fn log_text(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the last lines of the log.
    pub(crate) fn log_tail(&self) -> Vec<String> {
        let text = self.log_text();
        let lines: Vec<&str> = text.lines().collect();
        let tail_start = lines.len().saturating_sub(LOG_LINES);
        lines
            .into_iter()
            .skip(tail_start)
            .map(str::to_owned)
            .collect()
    }

    /// Returns the path of the PID file.
    pub fn pid_file(&self) -> &Path {
        &self.pid_file
    }

    fn child(&mut self) -> anyhow::Result<&mut Child> {
        self.child
            .as_mut()
            .with_context(|| format!("{} is not running", self.service.name()))
    }
}

impl<S> Process<S> {
    /// Marks the process as exited and removes the PID file, since the ID may be reused.
    fn mark_exited(&mut self) {
        self.child = None;
        let _ = fs::remove_file(&self.pid_file);
    }
}

impl<S> Drop for Process<S> {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
            self.mark_exited();
        }
    }
}
