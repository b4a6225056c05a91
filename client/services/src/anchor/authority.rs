//! A client of an RFC 3161 time-stamp authority.

use anyhow::{Context as _, anyhow, bail, ensure};
use candor_audit::timestamp;
use candor_ledger::internal::base64;
use candor_ledger::policy::TimestampAuthority;
use candor_ledger::time::Micros;
use reqwest::Url;

use super::config;
use super::http::{Http, Response};
use super::metrics::Metrics;
use super::pause::Pause;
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
    pause: Pause,
    metrics: Metrics,
}

impl AuthorityClient {
    pub(super) fn new(
        config: &config::Authority,
        http: &Http,
        pause: Pause,
        metrics: &Metrics,
    ) -> anyhow::Result<Self> {
        let certificate = read_certificate(&config.certificate)?;
        Ok(Self {
            name: config.name.clone(),
            url: config.url.clone(),
            pinned: [TimestampAuthority::new(&config.name, certificate)],
            http: http.clone(),
            pause,
            metrics: metrics.clone(),
        })
    }

    /// Returns a token over the note, after verifying it as an auditor will. Fails with `TimeAhead`
    /// if the note is `sealed` after the token's time: the local clock may be as wrong as the nodes'.
    pub(super) async fn stamp(&self, note: &[u8], sealed: Micros) -> anyhow::Result<Vec<u8>> {
        let name = &self.name;
        if let Some(reason) = self.pause.reason() {
            bail!("no time stamp from `{name}`: {reason}");
        }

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
            .await
            .inspect_err(|error| self.pause.after_error(error))?;

        let outcome = self.token_in(&response, note, nonce);
        let (token, time) = outcome
            .inspect_err(|error| self.pause.after_response(&response, format!("{error:#}")))?;
        require_past_by(sealed, "the authority's clock", time)?;
        Ok(token)
    }

    /// Returns the verified token in a response, and its time.
    fn token_in(
        &self,
        response: &Response,
        note: &[u8],
        nonce: u64,
    ) -> anyhow::Result<(Vec<u8>, Micros)> {
        ensure!(response.status.is_success(), "{}", response.describe());
        let token = timestamp::token_of(&response.body, nonce).map_err(|error| anyhow!(error))?;
        let stamp = timestamp::verify(&token, note, &self.pinned)?;
        Ok((token, stamp.time))
    }
}

/// Returns the line that pins an authority in a trust policy.
pub(super) fn policy_line(config: &config::Authority) -> anyhow::Result<String> {
    let certificate = base64(&read_certificate(&config.certificate)?);
    Ok(format!("tsa {} {certificate}", config.name))
}
