//! Runs the console as a child process, which cannot outlive the server.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Stdio;

use candor_gateway::Settings;
use tokio::process::Command;

use super::layout;

/// The distance between the default ports of the gateway and the console.
const PORT_OFFSET: u16 = 10;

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
    if let Some(tls) = &gateway.tls {
        command.arg("--tls-certificate").arg(&tls.certificate);
        command.arg("--tls-key").arg(&tls.key);
    }
    command
}

/// Runs the console until the future is dropped. Recording does not depend on it.
pub(super) async fn run(mut command: Command) {
    let ended = async {
        let mut child = command.stdin(Stdio::piped()).kill_on_drop(true).spawn()?;
        // `wait` would close it.
        let _stdin = child.stdin.take();
        child.wait().await
    };

    match ended.await {
        // Ctrl-C reaches the console too.
        Ok(status) if status.success() => {}
        Ok(status) => tracing::error!("the console ended ({status}); recording continues"),
        Err(error) => tracing::error!("cannot run the console: {error}"),
    }
}
