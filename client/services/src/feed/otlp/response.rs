//! Interprets a receiver's response by the rules of OTLP/HTTP.

use std::time::Duration;

use anyhow::bail;
use candor_runtime::client;
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceResponse,
};
use prost::Message as _;
use reqwest::header::CONTENT_TYPE;
use serde::Deserialize;

use crate::feed::outcome::Outcome;

const BODY_LEN_MAX: usize = 64 << 10;
const EXCERPT_LEN: usize = 400;

/// A wrong clock or header must not silence the feed for longer.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);

pub(super) struct OtlpResponse {
    status: u16,
    content_type: String,
    retry_after: Option<Duration>,
    /// At most about [`BODY_LEN_MAX`] bytes. A cut acknowledgement does not parse.
    body: Vec<u8>,
}

/// The part of `google.rpc.Status` that OTLP uses.
#[derive(prost::Message)]
struct RpcStatus {
    #[prost(string, tag = "2")]
    message: String,
}

/// An acknowledgement from a receiver that responds in JSON whatever the request's encoding.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct JsonResponse {
    #[serde(alias = "partial_success")]
    partial_success: Option<JsonPartialSuccess>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JsonPartialSuccess {
    /// A number, or a number in a string.
    #[serde(alias = "rejected_log_records")]
    rejected_log_records: Option<serde_json::Value>,
    #[serde(alias = "error_message")]
    error_message: String,
}

impl OtlpResponse {
    pub(super) async fn read(mut response: reqwest::Response) -> reqwest::Result<Self> {
        let mut body = Vec::new();
        while body.len() <= BODY_LEN_MAX
            && let Some(chunk) = response.chunk().await?
        {
            body.extend_from_slice(&chunk);
        }

        let headers = response.headers();
        let content_type = headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        Ok(Self {
            status: response.status().as_u16(),
            content_type: content_type.to_ascii_lowercase(),
            retry_after: client::retry_after(headers),
            body,
        })
    }

    /// `name` is the receiver's URL. `secrets` are removed from everything that it wrote.
    pub(super) fn outcome(&self, name: &str, secrets: &[String]) -> anyhow::Result<Outcome> {
        let status = self.status;
        let reason = || {
            let message = excerpt(&self.error_message(), secrets);
            format!("`{name}` responded with HTTP {status}{message}")
        };

        Ok(match status {
            // Loki acknowledges with 204. It responds with 260 when it discards what it is sent.
            200 | 202 | 204 => {
                let Some(partial) = self.acknowledgement() else {
                    bail!("{}, which is not an OTLP response: check the URL", reason());
                };

                let message = excerpt(&partial.error_message, secrets);
                if partial.rejected_log_records != 0 {
                    let count = partial.rejected_log_records;
                    let reason = format!("`{name}` rejected {count} of the records{message}");
                    return Ok(Outcome::Rejected(reason));
                }

                Outcome::Accepted {
                    warning: message.strip_prefix(": ").map(str::to_owned),
                }
            }
            429 | 502..=504 => Outcome::Unavailable {
                reason: reason(),
                retry_after: self.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX),
            },
            413 => Outcome::TooLarge(reason()),
            400 | 422 => Outcome::Rejected(reason()),
            300..400 => bail!(
                "`{name}` responded with HTTP {status}, and the feed follows no redirects: \
                 configure the final URL"
            ),
            401 | 403 => bail!("{}: check the credentials", reason()),
            404 | 405 | 415 => bail!("{}: check that the URL is for OTLP/HTTP logs", reason()),
            _ => bail!("{}", reason()),
        })
    }

    /// Returns `None` for anything else that comes with a success status, such as a login page.
    fn acknowledgement(&self) -> Option<ExportLogsPartialSuccess> {
        if self.content_type.contains("html") && self.status != 204 {
            return None;
        }

        if self.body.is_empty() || !self.content_type.contains("json") {
            let response = ExportLogsServiceResponse::decode(&*self.body).ok()?;
            // Short texts can parse as a message of unknown fields.
            let is_protobuf = self.body.is_empty() || self.content_type.contains("protobuf");
            return match response.partial_success {
                None if is_protobuf => Some(ExportLogsPartialSuccess::default()),
                partial => partial,
            };
        }

        let response: JsonResponse = serde_json::from_slice(&self.body).ok()?;
        let partial = response.partial_success.unwrap_or_default();
        let count = partial.rejected_log_records.unwrap_or(0.into());
        Some(ExportLogsPartialSuccess {
            rejected_log_records: count.as_i64().or_else(|| count.as_str()?.parse().ok())?,
            error_message: partial.error_message,
        })
    }

    /// Ignores the content type, which Loki does not set for a `Status`.
    fn error_message(&self) -> String {
        match RpcStatus::decode(&*self.body) {
            Ok(status) if !status.message.is_empty() => status.message,
            _ => String::from_utf8_lossy(&self.body).into_owned(),
        }
    }
}

/// Returns the start of a receiver's message after a colon, or nothing if it is empty.
fn excerpt(message: &str, secrets: &[String]) -> String {
    let redact = |text: String, secret: &String| text.replace(secret, "[redacted]");
    let message = secrets.iter().fold(message.trim().to_owned(), redact);
    if message.is_empty() {
        return message;
    }
    let start: String = message.chars().take(EXCERPT_LEN).collect();
    format!(": `{start}`")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::time::SystemTime;

    use reqwest::header::{HeaderMap, RETRY_AFTER};

    use super::*;

    fn response(status: u16, content_type: &str, body: &str) -> OtlpResponse {
        OtlpResponse {
            status,
            content_type: content_type.to_owned(),
            retry_after: None,
            body: body.into(),
        }
    }

    #[test]
    fn only_an_otlp_acknowledgement_counts_as_delivery() {
        const JSON: &str = "application/json";
        for (status, content_type, body, is_accepted) in [
            (200, "application/x-protobuf", "", true),
            (200, "application/x-protobuf", "\n\0", true),
            (204, "", "", true),
            (200, JSON, r#"{"partialSuccess":{}}"#, true),
            (
                200,
                JSON,
                r#"{"partialSuccess":{"rejectedLogRecords":"2"}}"#,
                false,
            ),
            (
                200,
                JSON,
                r#"{"partial_success":{"rejected_log_records":2}}"#,
                false,
            ),
            (200, JSON, r#"{"errors":true}"#, false),
            (200, "text/html", "", false),
            (200, "text/plain", "hi", false),
            (260, "", "", false),
            (500, "", "", false),
        ] {
            let outcome = response(status, content_type, body).outcome("url", &[]);
            let accepted = matches!(outcome, Ok(Outcome::Accepted { .. }));
            assert_eq!(accepted, is_accepted, "{status} {content_type} {body}");
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_and_is_capped() {
        let in_ten_minutes = httpdate::fmt_http_date(SystemTime::now() + Duration::from_mins(10));
        for (header, seconds) in [
            ("7", 7..=7),
            (in_ten_minutes.as_str(), 500..=600),
            ("Wed, 21 Oct 2015 07:28:00 GMT", 0..=0),
            ("soon", 0..=0),
            ("18446744073709551615", 3_600..=3_600),
        ] {
            let mut response = response(503, "", "");
            let headers = HeaderMap::from_iter([(RETRY_AFTER, header.parse().unwrap())]);
            response.retry_after = client::retry_after(&headers);
            let outcome = response.outcome("url", &[]).unwrap();
            let Outcome::Unavailable { retry_after, .. } = outcome else {
                panic!("{outcome:?}");
            };
            assert!(seconds.contains(&retry_after.as_secs()), "{header}");
        }
    }
}
