//! A minimal HTTP client for probing a node from its own machine.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use candor_proto::tls::Tls;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Maximum size of a response. The probed pages have only a few lines.
const RESPONSE_LEN_MAX: u64 = 1 << 20;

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

async fn request_page<S>(mut stream: S, path: &str) -> io::Result<(bool, String)>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let request = format!("GET {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;

    let mut response = String::new();
    let mut stream = stream.take(RESPONSE_LEN_MAX);
    stream.read_to_string(&mut response).await?;

    let (head, text) = response
        .split_once("\r\n\r\n")
        .filter(|(head, _)| head.starts_with("HTTP/1.1 "))
        .ok_or_else(|| io::Error::other("the response is not from a Candor node"))?;
    Ok((head.starts_with("HTTP/1.1 200"), text.to_owned()))
}
