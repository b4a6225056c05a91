//! The exporter's settings, from its options and OpenTelemetry's standard environment variables.
//!
//! Headers and URLs can hold credentials, so no error quotes them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_runtime::client::{builder_for, is_loopback};
use percent_encoding::percent_decode_str;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Identity, Url};
use zeroize::Zeroizing;

use super::OtlpOptions;
use crate::Usage;
use crate::files::read_text;

/// The default of the OpenTelemetry specification.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Shorter header values, such as a tenant number, would match all over a message.
const SECRET_LEN_MIN: usize = 6;

pub(super) struct ExporterSettings {
    pub(super) url: Url,
    /// The URL without its query, for messages.
    pub(super) name: String,
    pub(super) http: reqwest::Client,
    pub(super) gzip: bool,
    headers: HeaderMap,
    headers_file: Option<PathBuf>,
}

impl ExporterSettings {
    pub(super) fn read(options: &OtlpOptions) -> anyhow::Result<Self> {
        let usage = |error| Usage(format!("{error:#}"));
        let url = endpoint(&options.url, options.insecure).map_err(usage)?;
        let gzip = match setting("COMPRESSION") {
            Some((_, value)) if value == "gzip" => true,
            Some((name, value)) if value != "none" => bail!("`${name}` must be `gzip` or `none`"),
            _ => false,
        };

        let mut headers = HeaderMap::new();
        if let Some((name, list)) = setting("HEADERS") {
            for (key, value) in parse_pairs(&name, &list)? {
                insert_header(&mut headers, &key, &value)
                    .with_context(|| format!("`${name}` has an invalid header"))?;
            }
        }

        let settings = Self {
            name: format!("{}{}", url.origin().ascii_serialization(), url.path()),
            http: http_client(&url, options)?,
            url,
            gzip,
            headers,
            headers_file: options.headers_file.clone(),
        };
        // An unusable headers file fails the start, not the first request.
        settings.headers()?;
        Ok(settings)
    }

    /// Reads the file each time, so that a credential can be replaced without a restart.
    pub(super) fn headers(&self) -> anyhow::Result<HeaderMap> {
        let mut headers = self.headers.clone();
        let Some(path) = &self.headers_file else {
            return Ok(headers);
        };

        let text = Zeroizing::new(read_text(path)?);
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            if !line.is_empty() && !line.starts_with('#') {
                line.split_once(':')
                    .and_then(|(name, value)| insert_header(&mut headers, name, value))
                    .with_context(|| {
                        format!("line {number} of `{}` is not `Name: value`", path.display())
                    })?;
            }
        }
        Ok(headers)
    }

    /// Returns the texts to remove from a response, because some servers quote a wrong credential.
    pub(super) fn secrets(&self, headers: &HeaderMap) -> Vec<String> {
        let values = headers
            .values()
            .map(|value| String::from_utf8_lossy(value.as_bytes()))
            .chain(self.url.query_pairs().map(|(_, value)| value));
        let mut secrets: Vec<_> = self.url.query().into_iter().map(str::to_owned).collect();
        for value in values {
            // In `Bearer TOKEN`, the last word is the secret.
            secrets.extend(value.split_whitespace().last().map(str::to_owned));
        }
        secrets.retain(|secret| secret.len() >= SECRET_LEN_MIN);
        secrets
    }
}

/// Returns the resource attributes that the environment sets. Later ones override earlier ones.
pub(super) fn resource() -> anyhow::Result<Vec<(String, String)>> {
    const LIST: &str = "OTEL_RESOURCE_ATTRIBUTES";
    let mut attributes = parse_pairs(LIST, &variable(LIST).unwrap_or_default())?;
    if let Some(name) = variable("OTEL_SERVICE_NAME") {
        attributes.push(("service.name".to_owned(), name));
    }
    Ok(attributes)
}

/// Returns the URL for logs from the value of `--otlp` or, if that is empty, from the environment.
fn endpoint(flag: &str, allows_http: bool) -> anyhow::Result<Url> {
    let (source, text) = if flag.is_empty() {
        if let Some((name, _)) = setting("PROTOCOL").filter(|(_, value)| value == "grpc") {
            bail!("`${name}` is `grpc`, but the feed uses OTLP/HTTP: pass a URL to --otlp");
        }
        let (name, url) =
            setting("ENDPOINT").context("--otlp needs a URL, or `$OTEL_EXPORTER_OTLP_ENDPOINT`")?;
        (format!("`${name}`"), url)
    } else {
        ("--otlp".to_owned(), flag.to_owned())
    };

    let mut url = Url::parse(&text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
        .with_context(|| format!("{source} must be an http:// or https:// URL"))?;
    ensure!(
        url.username().is_empty() && url.password().is_none(),
        "{source} contains a user or password: put an `Authorization` header in --otlp-headers-file"
    );
    ensure!(
        url.scheme() == "https" || is_loopback(&url) || allows_http,
        "{source} would send entries and headers to another machine unencrypted: use https://, or \
         pass --otlp-insecure"
    );

    // The general variable is a base URL, and the one for logs is complete.
    let is_base = if flag.is_empty() {
        !source.contains("_LOGS_")
    } else {
        url.path() == "/"
    };
    if is_base {
        url.set_path(&format!("{}/v1/logs", url.path().trim_end_matches('/')));
    }
    Ok(url)
}

fn http_client(url: &Url, options: &OtlpOptions) -> anyhow::Result<reqwest::Client> {
    let path = |name| setting(name).map(|(_, path)| PathBuf::from(path));
    let ca = options.ca_file.clone().or_else(|| path("CERTIFICATE"));
    let mut builder = builder_for(url, ca.as_deref())?
        .user_agent(concat!("candor-feed/", env!("CARGO_PKG_VERSION")));

    let timeout = match setting("TIMEOUT") {
        Some((name, value)) => Duration::from_millis(
            value
                .parse()
                .with_context(|| format!("`${name}` must be a number of milliseconds"))?,
        ),
        None => TIMEOUT,
    };
    if !timeout.is_zero() {
        builder = builder.timeout(timeout);
    }

    match (path("CLIENT_CERTIFICATE"), path("CLIENT_KEY")) {
        (Some(certificate), Some(key)) => builder = builder.identity(identity(&certificate, &key)?),
        (None, None) => {}
        _ => bail!(
            "set both `$OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE` and `$OTEL_EXPORTER_OTLP_CLIENT_KEY`"
        ),
    }
    builder.build().context("cannot create an HTTP client")
}

fn identity(certificate: &Path, key: &Path) -> anyhow::Result<Identity> {
    let secret = Zeroizing::new(read_text(key)?);
    let pem = Zeroizing::new(format!("{}\n{}", read_text(certificate)?, *secret));
    Identity::from_pem(pem.as_bytes()).ok().with_context(|| {
        let certificate = certificate.display();
        let key = key.display();
        format!("`{certificate}` and `{key}` are not a PEM certificate and its key")
    })
}

/// Adds a header as a sensitive one. Returns `None` if its name or value is invalid.
fn insert_header(headers: &mut HeaderMap, name: &str, value: &str) -> Option<()> {
    let mut value = HeaderValue::from_str(value.trim()).ok()?;
    value.set_sensitive(true);
    headers.insert(HeaderName::try_from(name.trim()).ok()?, value);
    Some(())
}

/// Parses a variable of the form `key=value,key=value` with percent-encoding.
fn parse_pairs(name: &str, list: &str) -> anyhow::Result<Vec<(String, String)>> {
    let decode = |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into());
    let pair = |item: &str| {
        let (key, value) = item.split_once('=')?;
        decode(key).zip(decode(value))
    };
    list.split(',')
        .filter(|item| !item.trim().is_empty())
        .map(pair)
        .collect::<Option<_>>()
        .with_context(|| format!("`${name}` must have the form `key=value,key=value`"))
}

/// Returns the name and value of the variable for logs, or else of the general one.
fn setting(suffix: &str) -> Option<(String, String)> {
    ["LOGS_", ""].into_iter().find_map(|signal| {
        let name = format!("OTEL_EXPORTER_OTLP_{signal}{suffix}");
        variable(&name).map(|value| (name, value))
    })
}

fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
    Some(value.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn a_url_is_completed_and_refused_if_it_would_expose_credentials() {
        for (flag, expected) in [
            ("http://[::1]:4318", "http://[::1]:4318/v1/logs"),
            (
                "https://a.example/otlp/v1/logs",
                "https://a.example/otlp/v1/logs",
            ),
        ] {
            assert_eq!(endpoint(flag, false).unwrap().as_str(), expected);
        }

        endpoint("http://a.example", true).unwrap();
        for flag in [
            "http://a.example/?key=hunter2",
            "http://localhost.example/",
            "https://user:hunter2@a.example",
            "user:hunter2@a.example",
        ] {
            let error = format!("{:#}", endpoint(flag, false).unwrap_err());
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
