//! Sends lines as OTLP logs over HTTP, in the protobuf encoding.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message as _;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};

use super::line::Line;
use super::outcome::Outcome;

mod records;
mod response;
mod settings;

use records::Encoder;
use response::Response;
use settings::Settings;

#[derive(Args)]
#[command(next_help_heading = "OTLP")]
pub(super) struct OtlpArgs {
    /// Send OTLP/HTTP logs to this URL. A URL without a path gets `/v1/logs`. Without a value:
    /// `$OTEL_EXPORTER_OTLP_LOGS_ENDPOINT`, then `$OTEL_EXPORTER_OTLP_ENDPOINT`.
    #[arg(
        id = "otlp",
        long = "otlp",
        value_name = "URL",
        num_args = 0..=1,
        default_missing_value = "",
        requires = "cursor"
    )]
    url: Option<String>,
    /// File with one `Name: value` header on each line, read before each request. It overrides
    /// `$OTEL_EXPORTER_OTLP_HEADERS`.
    #[arg(long = "otlp-headers-file", value_name = "FILE", requires = "otlp")]
    headers_file: Option<PathBuf>,
    /// CA certificates for verifying the receiver. Default: `$OTEL_EXPORTER_OTLP_CERTIFICATE`, then
    /// the system's.
    #[arg(long = "otlp-ca", value_name = "FILE", requires = "otlp")]
    ca_file: Option<PathBuf>,
    /// Allow an unencrypted http:// URL of another machine.
    #[arg(long = "otlp-insecure", requires = "otlp")]
    insecure: bool,
    /// The timestamp of each log record.
    #[arg(
        long = "otlp-time",
        value_name = "TIME",
        value_enum,
        default_value_t = Timestamp::Entry,
        requires = "otlp"
    )]
    timestamp: Timestamp,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Timestamp {
    /// The time of the entry.
    Entry,
    /// The time of sending, for a receiver that rejects old records.
    Sent,
}

pub(super) struct Exporter {
    settings: Settings,
    encoder: Encoder,
}

impl Exporter {
    /// Returns `None` without `--otlp`.
    pub(super) fn from_args(args: &OtlpArgs, origin: &str) -> anyhow::Result<Option<Self>> {
        let exporter = |url| {
            Ok(Self {
                settings: Settings::read(url, args)?,
                encoder: Encoder::new(origin, settings::resource()?, args.timestamp),
            })
        };
        args.url.as_deref().map(exporter).transpose()
    }

    pub(super) async fn export(&self, lines: &[Line]) -> anyhow::Result<Outcome> {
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
        let exchange = async { Response::read(request.body(body).send().await?).await };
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
