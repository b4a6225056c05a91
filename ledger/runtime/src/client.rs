//! The set-up of every HTTP client, and bounded reads of responses.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Certificate, ClientBuilder, Response, Url};

use crate::pem;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts a client that gives up connecting after 10 seconds, and follows no redirect: that could
/// carry a credential to another host, or aim a request at the operator's own network. The caller
/// sets the timeout of a whole request, unless it relays streams.
pub fn builder() -> ClientBuilder {
    reqwest::Client::builder()
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
}

/// Like [`builder`], for requests to one server. It trusts only the certificates in the PEM file
/// `ca`, or else the system's, and reaches loopback without a proxy. The error names the file.
pub fn builder_for(url: &Url, ca: Option<&Path>) -> io::Result<ClientBuilder> {
    let mut builder = builder();
    if is_loopback(url) {
        builder = builder.no_proxy();
    }

    Ok(match ca {
        Some(ca) => builder.tls_certs_only(read_certificates(ca).map_err(io::Error::other)?),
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

/// Returns the delay that `Retry-After` requests, or `None` if that header is absent or invalid.
/// A date in the past gives zero. The server chooses the delay, so the caller has to cap it.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?;
    parse_retry_after(value, SystemTime::now())
}

/// Parses a number of seconds or an HTTP date (RFC 9110, section 10.2.3).
fn parse_retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let value = value.trim();
    if let Ok(seconds) = value.parse() {
        return Some(Duration::from_secs(seconds));
    }

    let date = httpdate::parse_http_date(value).ok()?;
    Some(date.duration_since(now).unwrap_or_default())
}

fn read_certificates(path: &Path) -> Result<Vec<Certificate>, String> {
    match Certificate::from_pem_bundle(pem::read(path)?.as_bytes()) {
        Ok(bundle) if !bundle.is_empty() => Ok(bundle),
        _ => Err(pem::invalid(path, &"no PEM certificate found")),
    }
}

#[cfg(test)]
mod tests {
    use reqwest::header::HeaderValue;

    use super::*;

    #[test]
    fn retry_after_is_a_number_of_seconds_or_a_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_mins(1);
        for (value, seconds) in [
            ("7", Some(7)),
            (" 0 ", Some(0)),
            ("18446744073709551615", Some(u64::MAX)),
            ("Thu, 01 Jan 1970 00:11:00 GMT", Some(600)),
            ("Thursday, 01-Jan-70 00:11:00 GMT", Some(600)),
            ("Thu, 01 Jan 1970 00:00:30 GMT", Some(0)),
            ("-1", None),
            ("soon", None),
            ("", None),
        ] {
            let expected = seconds.map(Duration::from_secs);
            assert_eq!(parse_retry_after(value, now), expected, "{value}");
        }

        let mut headers = HeaderMap::new();
        assert_eq!(retry_after(&headers), None);
        headers.insert(RETRY_AFTER, HeaderValue::from_static("7"));
        assert_eq!(retry_after(&headers), Some(Duration::from_secs(7)));
    }
}
