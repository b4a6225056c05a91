//! Bounded HTTP requests to witnesses and time-stamp authorities, which are not trusted.

use std::time::Duration;

use anyhow::Context as _;
use candor_ledger::escape::escaped;
use candor_runtime::client;
use reqwest::header::CONTENT_TYPE;
use reqwest::{StatusCode, Url};

/// Enough for a token with its chain, or for many post-quantum cosignatures.
const RESPONSE_LEN_MAX: usize = 64 << 10;
const EXCERPT_LEN: usize = 200;

#[derive(Clone, Debug)]
pub(super) struct Http(reqwest::Client);

pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) retry_after: Option<Duration>,
    pub(super) body: Vec<u8>,
}

impl Http {
    pub(super) fn new(timeout: Duration) -> anyhow::Result<Self> {
        let client = client::builder()
            .timeout(timeout)
            .connect_timeout(timeout)
            // Requests are minutes apart, and servers close idle connections much sooner.
            .pool_max_idle_per_host(0)
            .user_agent(concat!("candor-anchor/", env!("CARGO_PKG_VERSION")));
        Ok(Self(
            client.build().context("cannot create an HTTP client")?,
        ))
    }

    pub(super) async fn post(
        &self,
        url: &Url,
        media_type: &str,
        body: Vec<u8>,
    ) -> anyhow::Result<Response> {
        let request = self.0.post(url.clone()).header(CONTENT_TYPE, media_type);
        // The URL may contain a password.
        let response = request
            .body(body)
            .send()
            .await
            .map_err(reqwest::Error::without_url)?;

        let retry_after = client::retry_after(response.headers());
        let status = response.status();
        let body = client::read_body(response, RESPONSE_LEN_MAX)
            .await?
            .with_context(|| format!("the response has more than {RESPONSE_LEN_MAX} bytes"))?;
        Ok(Response {
            status,
            retry_after,
            body,
        })
    }
}

impl Response {
    /// Returns the status and the start of the body, safe to print.
    pub(super) fn describe(&self) -> String {
        let body = String::from_utf8_lossy(&self.body);
        let excerpt: String = body.trim().chars().take(EXCERPT_LEN).collect();
        format!("HTTP {} `{}`", self.status.as_u16(), escaped(&excerpt))
    }
}
