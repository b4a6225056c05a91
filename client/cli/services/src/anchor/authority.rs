//! A client of an RFC 3161 time-stamp authority.

use anyhow::{Context as _, anyhow, ensure};
use candor_audit::timestamp;
use candor_ledger::policy::TimestampAuthority;
use candor_ledger::text::base64;
use candor_ledger::time::Micros;
use reqwest::Url;

use super::config;
use super::http::Http;
use super::metrics::Metrics;
use crate::clock::require_past_by;
use crate::files::read_certificate;
use crate::secrets::fill_random;

#[derive(Clone)]
pub(super) struct AuthorityClient {
    pub(super) name: String,
    url: Url,
    /// Only this authority, as an auditor's policy pins it.
    pinned: [TimestampAuthority; 1],
    http: Http,
    metrics: Metrics,
}

impl AuthorityClient {
    pub(super) fn new(
        config: &config::Authority,
        http: &Http,
        metrics: &Metrics,
    ) -> anyhow::Result<Self> {
        let certificate = read_certificate(&config.certificate)?;
        Ok(Self {
            name: config.name.clone(),
            url: config.url.clone(),
            pinned: [TimestampAuthority::new(&config.name, certificate)],
            http: http.clone(),
            metrics: metrics.clone(),
        })
    }

    /// Returns a token over the note, after verifying it as an auditor will. Fails with `TimeAhead`
    /// if the note is `sealed` after the token's time: the local clock may be as wrong as the nodes'.
    pub(super) async fn stamp(&self, note: &[u8], sealed: Micros) -> anyhow::Result<Vec<u8>> {
        let name = &self.name;
        let token = self.request(note, sealed).await;
        self.metrics.count_token(name, token.is_ok());
        token.with_context(|| format!("no time stamp from `{name}`"))
    }

    async fn request(&self, note: &[u8], sealed: Micros) -> anyhow::Result<Vec<u8>> {
        let mut nonce = [0; 8];
        fill_random(&mut nonce);
        let nonce = u64::from_le_bytes(nonce);

        let request = timestamp::request(note, nonce);
        let response = self
            .http
            .post(&self.url, "application/timestamp-query", request)
            .await?;
        ensure!(response.status.is_success(), "{}", response.describe());

        let token = timestamp::token_of(&response.body, nonce).map_err(|error| anyhow!(error))?;
        let stamp = timestamp::verify(&token, note, &self.pinned)?;
        require_past_by(sealed, "the authority's clock", stamp.time)?;
        Ok(token)
    }
}

/// Returns the line that pins an authority in a trust policy.
pub(super) fn policy_line(config: &config::Authority) -> anyhow::Result<String> {
    let certificate = base64(&read_certificate(&config.certificate)?);
    Ok(format!("tsa {} {certificate}", config.name))
}
