//! Accepts connections and serves HTTP/1.1 on them, and HTTP/2 where gRPC needs it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{Request, Version};
use candor_macros::compiled_once;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::util::{MapRequest, MapRequestLayer};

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
    run(listener, tls, app, Protocols::Http1, stop).await;
}

/// Like [`serve`], and also serves the clients that speak only HTTP/2, as those of gRPC do.
pub async fn serve_with_http2(
    listener: TcpListener,
    tls: Option<Acceptor>,
    app: Router,
    stop: impl Future<Output = ()>,
) {
    run(listener, tls, app, Protocols::Both, stop).await;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocols {
    Http1,
    Both,
}

async fn run(
    listener: TcpListener,
    tls: Option<Acceptor>,
    app: Router,
    protocols: Protocols,
    stop: impl Future<Output = ()>,
) {
    let stopping = CancellationToken::new();
    let stop = async {
        stop.await;
        stopping.cancel();
    };
    tokio::join!(stop, serve_until(listener, tls, app, protocols, &stopping));
}

#[compiled_once]
async fn serve_until(
    listener: TcpListener,
    tls: Option<Acceptor>,
    app: Router,
    protocols: Protocols,
    stopping: &CancellationToken,
) {
    let app = app.layer(MapRequestLayer::new(body::with_timeout));
    let tls = tls.map(Arc::new);
    let connections = TaskTracker::new();

    let places = Arc::new(Semaphore::new(connections_max()));
    loop {
        let next = async {
            (
                Arc::clone(&places).acquire_owned().await,
                accept(&listener).await,
            )
        };
        let Some((place, stream)) = stopping.run_until_cancelled(next).await else {
            break;
        };
        let serving = serve_connection(
            stream,
            tls.clone(),
            app.clone(),
            protocols,
            stopping.child_token(),
        );
        connections.spawn(async move {
            serving.await;
            drop(place);
        });
    }

    drop(listener);
    connections.close();
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, connections.wait()).await;
}

/// Leaves two thirds of the descriptors to files, and to the connections that requests open in turn.
fn connections_max() -> usize {
    // The soft limit is often 1,024, for the sake of programs that call `select`.
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);

    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / 3).map_or(Semaphore::MAX_PERMITS, |max| {
        max.min(Semaphore::MAX_PERMITS)
    })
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

async fn serve_connection(
    stream: TcpStream,
    tls: Option<Arc<Acceptor>>,
    app: Router,
    protocols: Protocols,
    stopping: CancellationToken,
) {
    let Some(tls) = tls else {
        return serve_http(stream, app, protocols, stopping).await;
    };

    let tls = match protocols {
        Protocols::Http1 => tls.current(),
        Protocols::Both => tls::with_http2(&tls.current()),
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => serve_http(stream, app, protocols, stopping).await,
        Ok(Err(error)) => tracing::debug!(problem = %error, "a TLS handshake failed"),
        Err(_) => tracing::debug!("a TLS handshake timed out"),
    }
}

async fn serve_http<S>(stream: S, app: Router, protocols: Protocols, stopping: CancellationToken)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = Builder::new(TokioExecutor::new());
    if protocols == Protocols::Http1 {
        builder = builder.http1_only();
    }

    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(IDLE_TIMEOUT);
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT);

    // Each request reports its HTTP version, which restarts or ends the timer of `until_idle`.
    let (version_sender, versions) = watch::channel(Version::HTTP_2);
    let service = TowerToHyperService::new(MapRequest::new(app, move |request: Request<_>| {
        version_sender.send_replace(request.version());
        request
    }));

    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let result = tokio::select! {
        result = &mut connection => result,
        _ = stopping.run_until_cancelled(until_idle(versions)) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(problem = %error, "a connection failed");
    }
}

/// Resolves when a connection has had no request for too long. HTTP/1.1 has its own timeout, but
/// HTTP/2 has none, and neither has the detection of the protocol.
async fn until_idle(mut versions: watch::Receiver<Version>) {
    while let Ok(Ok(())) = tokio::time::timeout(IDLE_TIMEOUT, versions.changed()).await {
        let version = *versions.borrow();
        if version != Version::HTTP_2 {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns the URL by which people reach a listener. One on all addresses gets the machine's name.
pub fn url_of(address: std::net::SocketAddr, has_tls: bool) -> String {
    let scheme = if has_tls { "https" } else { "http" };
    if !address.ip().is_unspecified() {
        return format!("{scheme}://{address}");
    }

    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    let name = name.as_deref().map_or("localhost", str::trim);
    format!("{scheme}://{name}:{}", address.port())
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
        tokio::spawn(serve_with_http2(
            listener,
            None,
            app,
            std::future::pending(),
        ));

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
                .set_read_timeout(Some(Duration::from_mins(1)))
                .unwrap();
            let mut response = String::new();
            let closed = client.read_to_string(&mut response);
            assert!(closed.is_ok(), "still open after {parts:?}");
            assert!(response.ends_with(ending), "{response}");
        }
    }
}
