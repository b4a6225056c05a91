//! The web console's port: plain HTTP on loopback, and TLS on any address.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use axum::Router;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::middleware::map_request;
use candor_runtime::server::Acceptor;
use clap::Args;
use tokio::net::TcpListener;

#[derive(Args)]
pub(crate) struct ListenArgs {
    /// The address to listen on. Any address but loopback needs --tls-certificate and --tls-key.
    #[arg(long, default_value = "127.0.0.1:7490")]
    listen: SocketAddr,
    /// Serve HTTPS with this certificate chain, in PEM format. It is reloaded when it changes.
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_certificate: Option<PathBuf>,
    /// The certificate's private key, in PEM format.
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
}

pub(crate) struct Listener {
    socket: TcpListener,
    tls: Option<Acceptor>,
}

impl ListenArgs {
    pub(crate) async fn bind(self) -> anyhow::Result<Listener> {
        let listen = self.listen;
        let files = self.tls_certificate.zip(self.tls_key);
        ensure!(
            listen.ip().is_loopback() || files.is_some(),
            "cannot listen on {listen} without TLS, because users send their tokens there: pass \
             --tls-certificate and --tls-key, or use a loopback address such as 127.0.0.1:7490"
        );

        let tls = files
            .map(|(certificate, key)| Acceptor::open(&certificate, &key))
            .transpose()
            .map_err(anyhow::Error::msg)?;
        let socket = TcpListener::bind(listen)
            .await
            .with_context(|| format!("cannot listen on {listen}"))?;
        Ok(Listener { socket, tls })
    }
}

impl Listener {
    pub(crate) fn url(&self) -> anyhow::Result<String> {
        let address = self.socket.local_addr()?;
        Ok(candor_runtime::server::url_of(address, self.tls.is_some()))
    }

    /// Serves `app` until `stop` resolves.
    pub(crate) fn serve(
        self,
        mut app: Router,
        stop: impl Future<Output = ()>,
    ) -> impl Future<Output = ()> {
        if self.tls.is_some() {
            app = app.layer(map_request(mark_as_https));
        }
        candor_runtime::server::serve(self.socket, self.tls, app, stop)
    }
}

/// Tells the pages that the connection is encrypted, as a proxy would, so that cookies are `Secure`.
async fn mark_as_https(mut request: Request) -> Request {
    let https = HeaderValue::from_static("https");
    request.headers_mut().insert("x-forwarded-proto", https);
    request
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[tokio::test]
    async fn an_address_beyond_loopback_needs_a_usable_certificate() {
        for (file, expected) in [(None, "without TLS"), (Some("gone.pem"), "`gone.pem`")] {
            let args = ListenArgs {
                listen: "0.0.0.0:0".parse().unwrap(),
                tls_certificate: file.map(PathBuf::from),
                tls_key: file.map(PathBuf::from),
            };
            let error = args.bind().await.err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
