//! Reads `alerts.toml`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use candor_ledger::escape::escaped;
use candor_ledger::text;
use candor_records::findings::Kind;
use candor_runtime::client::is_loopback;
use reqwest::Url;
use serde::Deserialize;

use crate::monitoring::saved::check_name;

/// The name of the file in the console's directory.
pub(crate) const FILE: &str = "alerts.toml";

const SECRET_PREFIX: &str = "whsec_";

/// The lengths of a secret that Standard Webhooks allows, in bytes.
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 24..=64;

const DEFAULT_NOTICE: Duration = Duration::from_hours(4);

pub(super) struct AlertSettings {
    /// The console's URL in messages, without a final slash.
    pub(super) address: Option<String>,
    /// How long before its deadline a review is nearly due.
    pub(super) review_notice: Duration,
    /// The only actors who can close a finding, unless it is empty.
    pub(super) resolvers: Vec<String>,
    pub(super) webhooks: Vec<Webhook>,
}

#[derive(Clone, PartialEq)]
pub(super) struct Webhook {
    pub(super) name: String,
    /// It may be a secret, as Slack's is, so no error or page shows it.
    pub(super) url: Url,
    /// Each signs every message, so that a secret can be replaced without a gap.
    pub(super) secrets: Vec<Vec<u8>>,
    pub(super) format: MessageFormat,
    pub(super) kinds: Vec<Kind>,
    pub(super) case_ids: bool,
    pub(super) ca_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
pub(super) enum MessageFormat {
    #[default]
    Standard,
    Slack,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SettingsFile {
    address: Option<String>,
    review_notice: Option<String>,
    resolvers: Vec<String>,
    webhook: Vec<WebhookTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WebhookTable {
    name: String,
    url: Option<String>,
    url_file: Option<PathBuf>,
    secret_file: Option<PathBuf>,
    #[serde(default)]
    format: MessageFormat,
    kinds: Option<Vec<String>>,
    #[serde(default)]
    case_ids: bool,
    ca_file: Option<PathBuf>,
}

/// Returns a new signing secret.
pub(super) fn new_secret() -> String {
    format!(
        "{SECRET_PREFIX}{}",
        STANDARD.encode(rand::random::<[u8; 32]>())
    )
}

impl AlertSettings {
    /// Reads the settings in the console's directory. Without the file, nothing is sent.
    pub(super) fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(FILE);
        let read = || {
            let text = match std::fs::read(&path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
                bytes => text::read(&bytes?)?,
            };

            // The parser's own message quotes the line, which may have a secret.
            let file = toml::from_str(&text).map_err(|error: toml::de::Error| {
                let before = error.span().and_then(|span| text.get(..span.start));
                let line = before.unwrap_or_default().matches('\n').count() + 1;
                anyhow!("line {line}: {}", error.message())
            })?;
            Self::from_file(file, folder)
        };
        read().with_context(|| format!("cannot use `{}`", path.display()))
    }

    fn from_file(file: SettingsFile, folder: &Path) -> anyhow::Result<Self> {
        let mut webhooks: Vec<Webhook> = Vec::new();
        for table in file.webhook {
            let name = table.name.clone();
            check_name(&name)?;
            ensure!(
                webhooks.iter().all(|webhook| webhook.name != name),
                "two webhooks have the name `{name}`"
            );
            webhooks.push(
                table
                    .into_webhook(folder)
                    .with_context(|| format!("the webhook `{name}`"))?,
            );
        }

        let notice = file
            .review_notice
            .as_deref()
            .map(candor_runtime::duration::parse)
            .transpose()
            .map_err(|error| anyhow!("invalid `review_notice`: {error}"))?;
        Ok(Self {
            address: file.address.as_deref().map(parse_address).transpose()?,
            review_notice: notice.unwrap_or(DEFAULT_NOTICE),
            resolvers: file.resolvers,
            webhooks,
        })
    }
}

fn parse_address(text: &str) -> anyhow::Result<String> {
    let is_plain = |url: &Url| {
        ["http", "https"].contains(&url.scheme()) && url.query().or(url.fragment()).is_none()
    };
    let url = Url::parse(text)
        .ok()
        .filter(is_plain)
        .context("invalid `address`: expected a URL such as https://console.example.net")?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

impl WebhookTable {
    /// Validates the table, and reads the files with its URL and its secrets.
    fn into_webhook(self, folder: &Path) -> anyhow::Result<Webhook> {
        let url = match (self.url, self.url_file) {
            (Some(url), None) => url,
            (None, Some(file)) => read_text(&folder.join(file))?,
            _ => bail!("it needs either `url` or `url_file`"),
        };
        let url = Url::parse(url.trim()).context("invalid URL")?;
        ensure!(
            url.scheme() == "https" || (url.scheme() == "http" && is_loopback(&url)),
            "its URL must start with https://, unless it names this machine"
        );

        let secrets = self
            .secret_file
            .map(|file| read_secrets(&folder.join(file)))
            .transpose()?;
        ensure!(
            secrets.is_some() || self.format == MessageFormat::Slack,
            "it needs a `secret_file`: `candor-console alerts secret` prints a new secret"
        );

        let kinds: Vec<_> = match self.kinds {
            Some(names) => names
                .iter()
                .map(|name| parse_kind(name))
                .collect::<anyhow::Result<_>>()?,
            None => Kind::ALL.into(),
        };
        ensure!(
            !kinds.is_empty(),
            "`kinds` is empty: remove it to send all kinds"
        );

        Ok(Webhook {
            name: self.name,
            url,
            secrets: secrets.unwrap_or_default(),
            format: self.format,
            kinds,
            case_ids: self.case_ids,
            ca_file: self.ca_file.map(|file| folder.join(file)),
        })
    }
}

fn parse_kind(name: &str) -> anyhow::Result<Kind> {
    Kind::named(name).with_context(|| {
        let known = Kind::ALL.map(Kind::name).join(", ");
        format!("unknown kind `{}`: expected one of {known}", escaped(name))
    })
}

fn read_text(path: &Path) -> anyhow::Result<String> {
    let read = || anyhow::Ok(text::read(&std::fs::read(path)?)?);
    read().with_context(|| format!("cannot read `{}`", path.display()))
}

/// Reads one secret from each line.
fn read_secrets(path: &Path) -> anyhow::Result<Vec<Vec<u8>>> {
    let decode = |line: &str| {
        let encoded = line.strip_prefix(SECRET_PREFIX).unwrap_or(line);
        STANDARD_NO_PAD
            .decode(encoded.trim_end_matches('='))
            .ok()
            .filter(|secret| SECRET_BYTES.contains(&secret.len()))
    };

    let secrets: Option<Vec<_>> = read_text(path)?.split_whitespace().map(decode).collect();
    secrets.filter(|secrets| !secrets.is_empty()).with_context(|| {
        let path = path.display();
        format!(
            "invalid secret in `{path}`: expected `{SECRET_PREFIX}` and 24 to 64 bytes in base64"
        )
    })
}
