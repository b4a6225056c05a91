//! Sends lines as OTLP logs over HTTP, in the protobuf encoding.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message as _;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};

use super::line::FeedLine;
use super::outcome::Outcome;

mod records;
mod response;
mod settings;

use records::Encoder;
use response::OtlpResponse;
use settings::ExporterSettings;

/// The options of an OTLP/HTTP receiver. OpenTelemetry's environment variables supply the rest.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct OtlpOptions {
    /// The receiver's URL. If it is empty, the environment must name one.
    pub url: String,
    /// A file with one `Name: value` header on each line, read before each request.
    pub headers_file: Option<PathBuf>,
    /// The CA certificates for verifying the receiver.
    pub ca_file: Option<PathBuf>,
    /// Allows an unencrypted URL of another machine.
    pub insecure: bool,
    /// The timestamp of each log record.
    pub timestamp: Timestamp,
}

/// The timestamp of a log record.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub enum Timestamp {
    /// The time of the entry.
    #[default]
    Entry,
    /// The time of sending, for a receiver that rejects old records.
    Sent,
}

pub(super) struct Exporter {
    settings: ExporterSettings,
    encoder: Encoder,
}

impl Exporter {
    pub(super) fn new(options: &OtlpOptions, origin: &str) -> anyhow::Result<Self> {
        Ok(Self {
            settings: ExporterSettings::read(options)?,
            encoder: Encoder::new(origin, settings::resource()?, options.timestamp),
        })
    }

    pub(super) async fn export(&self, lines: &[FeedLine]) -> anyhow::Result<Outcome> {
        let settings = &self.settings;
        let mut headers = settings.headers()?;
        let secrets = settings.secrets(&headers);

        let mut body = self.encoder.request(lines).encode_to_vec();
        let protobuf = HeaderValue::from_static("application/x-protobuf");
        headers.insert(CONTENT_TYPE, protobuf);
        if settings.gzip {
            body = gzip(&body).context("cannot compress the request")?;
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }

        let request = settings.http.post(settings.url.clone()).headers(headers);
        let exchange = async { OtlpResponse::read(request.body(body).send().await?).await };
        match exchange.await {
            Ok(response) => response.outcome(&settings.name, &secrets),
            Err(error) => {
                // The URL's query may hold a credential.
                let error = anyhow::Error::new(error.without_url());
                Ok(Outcome::Unavailable {
                    reason: format!("no response from `{}`: {error:#}", settings.name),
                    retry_after: Duration::ZERO,
                })
            }
        }
    }
}

fn gzip(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes)?;
    encoder.finish()
}
