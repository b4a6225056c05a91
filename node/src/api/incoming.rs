//! Accepts connections for the servers, with TLS if it is configured, and closes them when the node
//! drains.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use candor_proto::tls::{Listener as Port, Stream as MaybeTlsStream, Tls};
use futures::stream::{BoxStream, StreamExt as _};

use crate::api::connection_limit::{ConnectionLimit, Slot};
use crate::api::drain::{Closable, ConnectionCloser};
use crate::env::Listener;

/// Maximum number of concurrent TLS handshakes. Further connections wait.
const HANDSHAKES_MAX: usize = 1_024;
/// Limits how long one connection can occupy a handshake slot.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which a connection must begin to send, and deliver the headers of each HTTP/1 request.
/// It is longer than the idle timeouts of common clients and load balancers, so that they close first.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_mins(2);
/// The time between the pings that detect a silent HTTP/2 client.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(20);
/// Delay after an accept error, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A listener's connections.
pub(crate) type Incoming<S> = BoxStream<'static, io::Result<Closable<MaybeTlsStream<S>>>>;

/// Returns the connections of a listener that pass the TLS checks for its port.
pub(super) fn incoming<L: Listener>(
    listener: L,
    port: Port,
    tls: Option<Arc<Tls>>,
    closer: &ConnectionCloser,
    limit: ConnectionLimit,
) -> Incoming<L::Stream> {
    let closer = closer.clone();
    accepted(listener, limit)
        .map(move |(stream, from, slot)| {
            let secured = secure(stream, from, port, tls.clone());
            async move { Some((secured.await?, slot)) }
        })
        // Run handshakes concurrently, so that a stalled one does not block the others.
        .buffer_unordered(HANDSHAKES_MAX)
        .filter_map(|secured| async { secured })
        .map(move |(stream, slot)| Ok(closer.wrap(stream, slot).with_deadline(HEADER_TIMEOUT)))
        .boxed()
}

fn accepted<L: Listener>(
    listener: L,
    limit: ConnectionLimit,
) -> impl futures::Stream<Item = (L::Stream, std::net::SocketAddr, Slot)> + Send + use<L> {
    futures::stream::unfold((listener, limit), |(mut listener, mut limit)| async move {
        loop {
            match listener.accept().await {
                Ok((stream, from)) => {
                    if let Some(slot) = limit.admit() {
                        return Some(((stream, from, slot), (listener, limit)));
                    }
                }
                Err(error) => {
                    tracing::warn!(problem = %error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    })
}

/// Does the TLS handshake, if TLS is configured. Logs a failure, and returns `None` for it.
async fn secure<S>(
    stream: S,
    from: std::net::SocketAddr,
    port: Port,
    tls: Option<Arc<Tls>>,
) -> Option<MaybeTlsStream<S>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let Some(tls) = tls else {
        return Some(MaybeTlsStream::Plain(stream));
    };

    let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(port, stream)).await;
    let problem = match handshake {
        Ok(Ok(stream)) => return Some(stream),
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            // Load balancers do this to check that the port is open.
            tracing::debug!(%from, "a connection closed before the TLS handshake completed");
            return None;
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the TLS handshake timed out".to_owned(),
    };

    match port {
        Port::Peers => tracing::warn!(%from, problem, "rejected a peer connection"),
        Port::Clients | Port::Http => {
            tracing::info!(%from, problem, "rejected a connection");
        }
    }
    None
}
