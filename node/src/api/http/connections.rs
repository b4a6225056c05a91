//! Serves HTTP on the connections of a listener, and closes those that send no request.

use std::pin::pin;

use axum::{Extension, Router};
use futures::StreamExt as _;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::server::Connected as _;
use tower::Layer as _;

use crate::api::incoming::{HEADER_TIMEOUT, Incoming, PING_INTERVAL};

/// Serves until `stop` resolves and the last connection has ended. Each request has its connection's
/// `Caller` as an extension.
pub(super) async fn serve<S>(incoming: Incoming<S>, routes: Router, stop: impl Future<Output = ()>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL);

    let connections = TaskTracker::new();
    let stopping = CancellationToken::new();
    let accepting = incoming.take_until(stop).for_each(|stream| {
        if let Ok(stream) = stream {
            let routes = Extension(stream.connect_info()).layer(routes.clone());
            let service = TowerToHyperService::new(routes);
            let connection = builder
                .serve_connection(TokioIo::new(stream), service)
                .into_owned();
            let stopping = stopping.clone();
            connections.spawn(async move {
                let mut connection = pin!(connection);
                // An error concerns only this client.
                if stopping
                    .run_until_cancelled(&mut connection)
                    .await
                    .is_none()
                {
                    connection.as_mut().graceful_shutdown();
                    drop(connection.await);
                }
            });
        }
        std::future::ready(())
    });
    accepting.await;

    stopping.cancel();
    connections.close();
    connections.wait().await;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::future::pending;
    use std::io;
    use std::net::SocketAddr;

    use candor_proto::tls::Listener as Port;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
    use tokio::sync::watch;
    use tokio::time::timeout;

    use super::*;
    use crate::api::connection_limit::ConnectionLimit;
    use crate::api::drain::ConnectionCloser;
    use crate::api::incoming::incoming;
    use crate::env::Listener;

    const PREFACE: &str = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

    struct OneConnection(Option<DuplexStream>);

    impl Listener for OneConnection {
        type Stream = DuplexStream;

        async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
            match self.0.take() {
                Some(stream) => Ok((stream, self.local_addr()?)),
                None => pending().await,
            }
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 0).into())
        }
    }

    /// Sends `sent` and then nothing. Returns whether the server closed the connection in time.
    async fn is_closed(port: Port, sent: &str) -> bool {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let closer = ConnectionCloser::new(watch::channel(false).1);
        let limit = ConnectionLimit::new(port, None, &crate::metrics::Metrics::default());
        let incoming = incoming(OneConnection(Some(server)), port, None, &closer, limit);
        let serving = async {
            if matches!(port, Port::Http) {
                return serve(incoming, Router::new(), pending()).await;
            }
            let service = tonic_health::server::health_reporter().1;
            let server = tonic::transport::Server::builder();
            server.serve_with_incoming(service, incoming).await.unwrap();
        };
        client.write_all(sent.as_bytes()).await.unwrap();

        let mut response = Vec::new();
        tokio::select! {
            () = serving => panic!("the server ended"),
            read = timeout(HEADER_TIMEOUT * 2, client.read_to_end(&mut response)) => read.is_ok(),
        }
    }

    struct Flood;

    impl Listener for Flood {
        type Stream = DuplexStream;

        async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
            tokio::time::sleep(PING_INTERVAL).await;
            Ok((tokio::io::duplex(1).0, self.local_addr()?))
        }

        fn local_addr(&self) -> io::Result<SocketAddr> {
            Ok(([127, 0, 0, 1], 0).into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_closes_new_connections_while_storage_needs_the_other_descriptors() {
        let closer = ConnectionCloser::new(watch::channel(false).1);
        let metrics = crate::metrics::Metrics::default();
        let limit = ConnectionLimit::new(Port::Clients, Some(256), &metrics);
        let mut incoming = incoming(Flood, Port::Clients, None, &closer, limit);

        let mut open = Vec::new();
        while open.len() < 256
            && let Ok(connection) = timeout(HEADER_TIMEOUT, incoming.next()).await
        {
            open.push(connection);
        }
        assert_eq!(open.len(), 48);
        assert!(
            metrics
                .text()
                .contains("candor_connections{port=\"client\"} 48\n")
        );

        open.pop();
        assert!(timeout(HEADER_TIMEOUT, incoming.next()).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn every_port_closes_a_connection_that_never_completes_a_request() {
        for port in [Port::Http, Port::Clients, Port::Peers] {
            for sent in ["", "PRI * HTTP/2"] {
                assert!(is_closed(port, sent).await, "{port:?} {sent:?}");
            }
        }

        let half = "GET /livez HTTP/1.1\r\nhost: node\r\n";
        for sent in [half, &format!("{half}\r\n"), PREFACE] {
            assert!(is_closed(Port::Http, sent).await, "{sent:?}");
        }

        // The deadline ends with the preface: a peer's idle channel stays open.
        assert!(!is_closed(Port::Peers, PREFACE).await);
    }
}
