//! The set-up of every HTTP client, and bounded reads of responses.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Certificate, ClientBuilder, Response, Url};

use crate::pem;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts a client that gives up connecting after 10 seconds, and follows no redirect: that could
/// carry a credential to another host, or aim a request at the operator's own network. The caller
/// sets the timeout of a whole request, unless it relays streams.
pub fn builder() -> ClientBuilder {
    let builder = reqwest::Client::builder().redirect(Policy::none());
    builder.connect_timeout(CONNECT_TIMEOUT)
}

/// Like [`builder`], for requests to one server. It trusts only the certificates in the PEM file
/// `ca`, or else the system's, and reaches loopback without a proxy. The error names the file.
pub fn builder_for(url: &Url, ca: Option<&Path>) -> io::Result<ClientBuilder> {
    let mut builder = builder();
    if is_loopback(url) {
        builder = builder.no_proxy();
    }
    Ok(match ca {
        Some(ca) => builder.tls_certs_only(certificates(ca).map_err(io::Error::other)?),
        // A small container image may have no system certificates to load.
        None if url.scheme() == "http" => builder.tls_certs_only([]),
        None => builder,
    })
}

/// Returns whether a URL names this machine.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Reads a response's body, or returns `None` as soon as it exceeds `len_max` bytes. The error
/// omits the URL, which may contain a password.
pub async fn read_body(mut response: Response, len_max: usize) -> reqwest::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(reqwest::Error::without_url)?
    {
        if body.len() + chunk.len() > len_max {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body))
}

fn certificates(path: &Path) -> Result<Vec<Certificate>, String> {
    let bundle = Certificate::from_pem_bundle(pem::read(path)?.as_bytes()).ok();
    let bundle = bundle.filter(|bundle| !bundle.is_empty());
    bundle.ok_or_else(|| pem::invalid(path, &"no PEM certificate found"))
}
