//! Runs the console as a child process, which cannot outlive the server.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use candor_client::internal::LedgerDirectory;
use candor_gateway::Settings;
use candor_services::anchor;
use tokio::process::Command;
use tokio::time::timeout;

use super::layout;

/// The distance between the default ports of the gateway and the console.
const PORT_OFFSET: u16 = 10;

/// The pause before a restart. It doubles while the console keeps failing.
const RESTART_DELAY: Duration = Duration::from_secs(1);
const RESTART_DELAY_MAX: Duration = Duration::from_mins(5);
/// The time in which this process learns of a signal that has ended the console.
const SIGNAL_WAIT: Duration = Duration::from_millis(200);
/// A console that has run for this long is no longer reported to the doctor.
const STEADY_AFTER: Duration = Duration::from_secs(15);

/// Returns the command for a console on the gateway's host, with the gateway's certificate.
pub(super) fn command(program: PathBuf, gateway: &Settings) -> Command {
    let port = gateway.listen.port().saturating_add(PORT_OFFSET);
    let mut address = SocketAddr::new(gateway.listen.ip(), port);
    // People follow the link that the console prints, so any port will do.
    if gateway.listen.port() == 0 || TcpListener::bind(address).is_err() {
        address.set_port(0);
    }

    let mut command = Command::new(program);
    command
        .args(["serve", "--link", "--exit-with-stdin"])
        .args(["--listen", &address.to_string()])
        .args(["--link-token-file", layout::ADMINISTRATOR_TOKEN])
        .args(["--config", layout::CLIENT_CONFIG])
        .args(["--folder", layout::CONSOLE_DATA]);
    if let Some(location) = anchor::daily_location(Path::new(layout::ANCHOR_CONFIG)) {
        command.args(["--anchors", &location]);
    }
    if let Some(tls) = &gateway.tls {
        command.arg("--tls-certificate").arg(&tls.certificate);
        command.arg("--tls-key").arg(&tls.key);
    }
    command
}

/// Runs the console until the future is dropped, and restarts it if it fails. Recording does not
/// depend on it, but alerts and scheduled retention do.
pub(super) async fn run(mut command: Command, stop: impl Future<Output = ()>) {
    let mut stop = std::pin::pin!(stop);
    command.stdin(Stdio::piped()).kill_on_drop(true);
    let mut delay = RESTART_DELAY;
    loop {
        let started = Instant::now();
        let ended = async {
            let mut child = command.spawn()?;
            // `wait` would close it.
            let _stdin = child.stdin.take();
            if let Ok(ended) = timeout(STEADY_AFTER, child.wait()).await {
                return ended;
            }
            drop(fs::remove_file(LedgerDirectory::CONSOLE_PROBLEM));
            child.wait().await
        };

        let problem = match ended.await {
            Ok(status) => format!("the console ended ({status})"),
            Err(error) => format!("the console cannot run: {error}"),
        };
        // Ctrl-C reaches the console too.
        if timeout(SIGNAL_WAIT, &mut stop).await.is_ok() {
            return;
        }
        tracing::error!("{problem}, and will be restarted; recording continues");
        // One that is killed once is back in a moment.
        if delay > RESTART_DELAY && started.elapsed() < STEADY_AFTER {
            drop(fs::write(LedgerDirectory::CONSOLE_PROBLEM, problem));
        }

        if started.elapsed() > RESTART_DELAY_MAX {
            delay = RESTART_DELAY;
        }
        tokio::time::sleep(delay).await;
        delay = RESTART_DELAY_MAX.min(delay * 2);
    }
}
