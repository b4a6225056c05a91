//! The HTTP listener that the gateway, the console and the anchor share.
#![forbid(unsafe_code)]

use std::io;

use tokio::signal::unix::{SignalKind, signal};

mod connections;
mod tls;

pub use connections::serve;
pub use tls::Acceptor;

/// Returns a future that resolves on SIGTERM or SIGINT, including one that arrives before the first
/// poll. The first process of a container ignores both unless it handles them.
pub fn stop_signal() -> io::Result<impl Future<Output = ()> + Send + use<>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
    })
}
