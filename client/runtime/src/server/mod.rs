//! Accepts connections and serves HTTP/1.1 on them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::util::MapRequestLayer;

mod body;
mod tls;

pub use tls::Acceptor;

/// The time that requests in flight have to finish at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);

/// The time in which a connection must deliver the headers of its next request, or the next part of a
/// body. It is longer than the idle timeouts of common clients and load balancers, so that they close
/// first.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a failed `accept`, which usually means that file descriptors have run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves until `stop` resolves, and then gives the requests in flight 30 seconds to finish.
pub async fn serve(
    listener: TcpListener,
    tls: Option<Acceptor>,
    app: Router,
    stop: impl Future<Output = ()>,
) {
    let app = app.layer(MapRequestLayer::new(body::with_timeout));
    let (tls, mut stop) = (tls.map(Arc::new), pin!(stop));
    let (connections, stopping) = (TaskTracker::new(), CancellationToken::new());
    loop {
        let stream = tokio::select! {
            stream = accept(&listener) => stream,
            () = &mut stop => break,
        };
        let stopping = stopping.child_token();
        connections.spawn(open(stream, tls.clone(), app.clone(), stopping));
    }
    drop(listener);
    stopping.cancel();
    connections.close();
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, connections.wait()).await;
}

/// Returns the next connection, for a server of any protocol. It waits out errors.
pub async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                // Otherwise a stream's small events wait for each other. Failure only costs latency.
                let _ = stream.set_nodelay(true);
                return stream;
            }
            Err(error) => {
                tracing::warn!(problem = %error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn open(
    stream: TcpStream,
    tls: Option<Arc<Acceptor>>,
    app: Router,
    stopping: CancellationToken,
) {
    let Some(tls) = tls else {
        return serve_http(stream, app, stopping).await;
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.current().accept(stream)).await {
        Ok(Ok(stream)) => serve_http(stream, app, stopping).await,
        Ok(Err(error)) => tracing::debug!(problem = %error, "a TLS handshake failed"),
        Err(_) => tracing::debug!("a TLS handshake timed out"),
    }
}

async fn serve_http<S>(stream: S, app: Router, stopping: CancellationToken)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = Builder::new(TokioExecutor::new()).http1_only();
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT);
    let service = TowerToHyperService::new(app);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let result = tokio::select! {
        result = &mut connection => result,
        () = stopping.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(problem = %error, "a connection failed");
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::io::{Read as _, Write as _};

    use axum::routing::post;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_request_is_closed_and_a_slow_one_is_served() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let app = Router::new().route("/", post(async |body: String| body));
        tokio::spawn(serve(listener, None, app, std::future::pending()));
        let head = "POST / HTTP/1.1\r\nconnection: close\r\ncontent-length: 3\r\n\r\n";
        for (parts, ending) in [
            (&[""][..], ""),
            (&["POST / HTTP/1.1\r\n"], ""),
            (&[head, "a"], "timed out"),
            (&[head, "a", "b", "c"], "abc"),
        ] {
            let mut client = std::net::TcpStream::connect(address).unwrap();
            client.set_nodelay(true).unwrap();
            for part in parts.iter().chain(&[""]) {
                client.write_all(part.as_bytes()).unwrap();
                // In small steps, so that the paused clock cannot overtake the socket.
                for _ in 0..IDLE_TIMEOUT.as_secs() * 3 / 4 {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
            client
                .set_read_timeout(Some(Duration::from_secs(5)))
                .unwrap();
            let mut response = String::new();
            let closed = client.read_to_string(&mut response);
            assert!(closed.is_ok(), "still open after {parts:?}");
            assert!(response.ends_with(ending), "{response}");
        }
    }
}
