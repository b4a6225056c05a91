//! Probes a node from its own machine.

use std::error::Error;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use candor_proto::tls::Tls;
use http_body_util::{BodyExt as _, Limited};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// Maximum size of a response. The probed pages have only a few lines.
const RESPONSE_LEN_MAX: usize = 1 << 20;

/// Requests a page from the node at this address. Returns whether the status is 200, and the body.
///
/// With `tls`, the node's certificate must be valid for the given host.
pub(crate) async fn get(
    address: SocketAddr,
    tls: Option<(&Tls, &str)>,
    path: &str,
) -> io::Result<(bool, String)> {
    let stream = TcpStream::connect(address).await?;
    match tls {
        Some((tls, host)) => request_page(tls.connect_http(host, stream).await?, path).await,
        None => request_page(stream, path).await,
    }
}

/// Returns the address for reaching a local listener, which is loopback if it listens on all
/// interfaces.
pub(crate) fn local_address(listening: SocketAddr) -> SocketAddr {
    let ip = match listening.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listening.port())
}

async fn request_page<S>(stream: S, path: &str) -> io::Result<(bool, String)>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let exchange = async {
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);

        let request = Request::get(path).header(HOST, "node");
        let response = sender.send_request(request.body(String::new())?).await?;
        let is_ok = response.status() == StatusCode::OK;
        let body = Limited::new(response.into_body(), RESPONSE_LEN_MAX);
        let text = String::from_utf8(body.collect().await?.to_bytes().into())?;
        Ok::<_, Box<dyn Error + Send + Sync>>((is_ok, text))
    };

    let foreign =
        |error| io::Error::other(format!("the response is not from a Candor node: {error}"));
    exchange.await.map_err(foreign)
}
