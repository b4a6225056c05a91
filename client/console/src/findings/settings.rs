//! Combines the settings of alerts with their secrets.
//!
//! A webhook's URL is always a file of this console. So the ledger keeps no secret, and changing the
//! settings cannot make a console send requests to a place that its operator has not named.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use candor_ledger::escape::escaped;
use candor_ledger::text;
use candor_records::judge::findings::Kind;
use candor_records::judge::settings as recorded;
use candor_records::judge::settings::{Alerts, MessageFormat, Settings};
use candor_runtime::client::is_loopback;
use reqwest::Url;
use serde::Deserialize;

use crate::legacy;
use crate::monitoring::saved::check_name;

/// The default directory of the webhooks' URLs and secrets, in the console's directory.
pub(crate) const SECRETS: &str = "secrets";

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
    /// The ledger's webhooks whose URL or secret this console lacks, each with the reason.
    pub(super) unusable: Vec<(String, String)>,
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
    /// Whether it is the ledger's, so that other consoles may have it too.
    pub(super) is_shared: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SettingsFile {
    address: Option<String>,
    review_notice: Option<String>,
    resolvers: Vec<String>,
    webhook: Vec<WebhookTable>,
}

#[derive(Default, Deserialize)]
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

/// Returns the ledger's form of `alerts.toml`.
pub(crate) fn from_file(folder: &Path) -> anyhow::Result<Alerts> {
    let file = SettingsFile::read(folder)?;
    let convert = |table: WebhookTable| recorded::Webhook {
        name: table.name,
        format: table.format,
        kinds: table.kinds.unwrap_or_default(),
        case_ids: table.case_ids,
    };
    Ok(Alerts {
        address: file.address,
        review_notice: file.review_notice,
        resolvers: file.resolvers,
        webhooks: file.webhook.into_iter().map(convert).collect(),
    })
}

/// Checks a value before it becomes permanent.
pub(crate) fn check(alerts: &Alerts) -> anyhow::Result<()> {
    parse_notice(alerts.review_notice.as_deref())?;
    if let Some(address) = &alerts.address {
        let url = Url::parse(&parse_address(address)?)?;
        ensure!(
            url.username().is_empty() && url.password().is_none(),
            "`address` must have no user or password, because it becomes permanent"
        );
    }
    Ok(())
}

impl Default for AlertSettings {
    fn default() -> Self {
        Self {
            address: None,
            review_notice: DEFAULT_NOTICE,
            resolvers: Vec::new(),
            webhooks: Vec::new(),
            unusable: Vec::new(),
        }
    }
}

impl AlertSettings {
    /// Returns the ledger's settings if it has any, and else those of the file.
    pub(super) fn in_force(
        settings: &Settings,
        folder: &Path,
        secrets: &Path,
    ) -> anyhow::Result<Self> {
        let Some(alerts) = settings.get::<Alerts>().map_err(anyhow::Error::msg)? else {
            return Self::read(folder);
        };

        let mut webhooks = Vec::new();
        let mut unusable = Vec::new();
        for webhook in alerts.webhooks {
            match complete(&webhook, folder, secrets) {
                Ok(webhook) => webhooks.push(webhook),
                Err(error) => unusable.push((webhook.name, format!("{error:#}"))),
            }
        }
        Ok(Self {
            address: alerts.address.as_deref().map(parse_address).transpose()?,
            review_notice: parse_notice(alerts.review_notice.as_deref())?,
            resolvers: alerts.resolvers,
            webhooks,
            unusable,
        })
    }

    /// Reads the settings in the console's directory. Without the file, nothing is sent.
    pub(super) fn read(folder: &Path) -> anyhow::Result<Self> {
        legacy::read(folder, legacy::ALERTS, |text| {
            Self::from_file(SettingsFile::parse(text)?, folder)
        })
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

        Ok(Self {
            address: file.address.as_deref().map(parse_address).transpose()?,
            review_notice: parse_notice(file.review_notice.as_deref())?,
            resolvers: file.resolvers,
            webhooks,
            unusable: Vec::new(),
        })
    }
}

impl SettingsFile {
    fn read(folder: &Path) -> anyhow::Result<Self> {
        legacy::read(folder, legacy::ALERTS, Self::parse)
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        // The parser's own message quotes the line, which may have a secret.
        toml::from_str(text).map_err(|error: toml::de::Error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.unwrap_or_default().matches('\n').count() + 1;
            anyhow!("line {line}: {}", error.message())
        })
    }
}

/// Gives a webhook of the ledger its URL and its secrets: from their directory, or else from the
/// table of that name in `alerts.toml`.
fn complete(webhook: &recorded::Webhook, folder: &Path, secrets: &Path) -> anyhow::Result<Webhook> {
    let name = &webhook.name;
    let path = |extension: &str| secrets.join(format!("{name}.{extension}"));
    let existing = |extension: &str| Some(path(extension)).filter(|path| path.exists());

    let (mut table, directory) = if let Some(url_file) = existing("url") {
        let secret_file = match webhook.format {
            MessageFormat::Slack => existing("secret"),
            MessageFormat::Standard => Some(path("secret")),
        };
        let table = WebhookTable {
            name: name.clone(),
            url_file: Some(url_file),
            secret_file,
            ca_file: existing("crt"),
            ..WebhookTable::default()
        };
        (table, Path::new(""))
    } else {
        let file = SettingsFile::read(folder)?;
        let table = file.webhook.into_iter().find(|table| table.name == *name);
        let missing = || {
            format!(
                "its URL is missing: put it into `{}`",
                path("url").display()
            )
        };
        (table.with_context(missing)?, folder)
    };

    table.format = webhook.format;
    table.kinds = Some(webhook.kinds.clone()).filter(|kinds| !kinds.is_empty());
    table.case_ids = webhook.case_ids;
    Ok(Webhook {
        is_shared: true,
        ..table.into_webhook(directory)?
    })
}

fn parse_notice(text: Option<&str>) -> anyhow::Result<Duration> {
    text.map_or(Ok(DEFAULT_NOTICE), candor_runtime::duration::parse)
        .map_err(|error| anyhow!("invalid `review_notice`: {error}"))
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
            "it needs a `secret_file`: `candor findings secret` prints a new secret"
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
            is_shared: false,
        })
    }
}

fn parse_kind(name: &str) -> anyhow::Result<Kind> {
    Kind::named(name).with_context(|| {
        let known = Kind::known_names();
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
