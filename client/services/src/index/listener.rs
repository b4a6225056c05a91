//! The connections of the index service: plain text on loopback, TLS elsewhere.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_proto::tls::{Listener, Reload, Stream, Tls, TlsFiles};
use candor_runtime::server;
use futures::stream::{self, BoxStream, StreamExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::Settings;

const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Incoming = BoxStream<'static, io::Result<Stream<TcpStream>>>;

pub(super) fn bind(address: SocketAddr, settings: &Settings) -> anyhow::Result<Incoming> {
    let files = TlsFiles::from_optional(
        settings.ca_file.clone(),
        settings.certificate_file.clone(),
        settings.key_file.clone(),
    )?;
    let tls = match (files, &settings.host) {
        (Some(files), Some(host)) => Some(Arc::new(Tls::server(files, vec![host.clone()])?)),
        (None, None) if address.ip().is_loopback() => None,
        _ => bail!(
            "`index.listen` is `{address}`, and callers send their tokens there: set all of `host`, \
             `ca_file`, `certificate_file` and `key_file` in `[index]`, or none with a loopback address"
        ),
    };

    let listener = std::net::TcpListener::bind(address)
        .with_context(|| format!("cannot listen on `{address}` (`index.listen`)"))?;
    listener.set_nonblocking(true)?;

    let accepted = stream::unfold(TcpListener::from_std(listener)?, |listener| async {
        Some((server::accept(&listener).await, listener))
    });
    Ok(accepted
        .map(move |stream| secure(stream, tls.clone()))
        .buffer_unordered(HANDSHAKES_MAX)
        .filter_map(|stream| async { stream.map(Ok) })
        .boxed())
}

/// Does the TLS handshake, if TLS is configured. Returns `None` if it fails or times out.
async fn secure(stream: TcpStream, tls: Option<Arc<Tls>>) -> Option<Stream<TcpStream>> {
    let Some(tls) = tls else {
        return Some(Stream::Plain(stream));
    };
    if let Reload::Refused(problem) = tls.refresh() {
        tracing::warn!(%problem, "rejected the new certificates; still using the previous ones");
    }

    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(Listener::Clients, stream));
    let secured = handshake.await.ok()?;
    secured
        .inspect_err(|error| tracing::info!(%error, "rejected a connection"))
        .ok()
}
