//! Delivers the announcements of findings to the webhooks.
//!
//! A cursor moves on only after the receiver has accepted a message. After a crash between the two,
//! that message is sent again under the same ID. No message is ever given up.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use candor_records::findings::Kind;
use candor_runtime::{Backoff, now};
use candor_storage::file;
use reqwest::StatusCode;
use reqwest::header::{CONTENT_TYPE, USER_AGENT};
use serde::{Deserialize, Serialize};
use tokio::task::{AbortHandle, JoinSet, block_in_place};

use super::message::{Message, MessageBuilder};
use super::settings::{MessageFormat, Webhook};
use super::store::FindingStatus;
use super::{DIRECTORY, Monitor};

const TICK: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(45));

/// The longest pause that a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);

const SLACK_PAUSE: Duration = Duration::from_secs(1);

/// The number of rejected messages that may wait for a retry while later ones go ahead.
const REJECTED_MAX: usize = 32;

/// A webhook's position in the announcements.
#[derive(Default, Deserialize, Serialize)]
struct Cursor {
    /// The last announcement that was delivered, or queued in `rejected`.
    after: u64,
    /// The last announcement from before the webhook existed. Of those, it gets the open ones.
    since: u64,
    /// The findings whose message the receiver rejected.
    #[serde(rename = "refused")]
    rejected: VecDeque<String>,
}

/// The delivery statistics of a webhook.
#[derive(Clone, Default)]
pub(crate) struct DeliveryProgress {
    pub(crate) pending: usize,
    /// When the oldest pending message was announced.
    pub(crate) oldest: Option<u64>,
    pub(crate) delivered: u64,
    pub(crate) failures: u64,
    /// The error of the last attempt that failed, while a message is pending.
    pub(crate) error: Option<String>,
}

pub(super) struct DeliveryError {
    pub(super) error: anyhow::Error,
    /// Whether the receiver may object to this message alone.
    is_rejection: bool,
    retry_after: Duration,
}

/// When the next delivery may be attempted.
struct RetryTimer {
    backoff: Backoff,
    next_attempt: Instant,
}

/// A message about announcements that the cursor has not passed yet.
struct NewMessage {
    message: Message,
    /// The last finding in the message, and the number of its announcement.
    finding_id: String,
    number: u64,
}

/// Sends the messages of one webhook.
pub(super) struct WebhookSender<'m> {
    monitor: &'m Monitor,
    webhook: Webhook,
    http: reqwest::Client,
    cursor: Cursor,
    path: PathBuf,
    new_timer: RetryTimer,
    /// A separate timer, so that retrying a rejected message does not delay new ones.
    rejected_timer: RetryTimer,
}

impl Monitor {
    /// Keeps one task running for each webhook, so that a slow one delays no other.
    pub(crate) async fn deliver(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut running: BTreeMap<String, (Webhook, AbortHandle)> = BTreeMap::new();
        loop {
            let settings = self.settings();
            running.retain(|name, (webhook, task)| {
                let is_current = settings.webhooks.contains(webhook);
                if !is_current {
                    task.abort();
                    self.webhooks.lock().remove(name);
                    self.report(&format!("webhook {name}"), Ok(()));
                }
                is_current && !task.is_finished()
            });
            // Finished tasks stay in the set until they are joined.
            while tasks.try_join_next().is_some() {}

            for webhook in &settings.webhooks {
                if !self.may_send() {
                    continue;
                }
                running.entry(webhook.name.clone()).or_insert_with(|| {
                    let task = Arc::clone(&self).deliver_to(webhook.clone());
                    (webhook.clone(), tasks.spawn(task))
                });
            }

            tokio::time::sleep(TICK).await;
        }
    }

    async fn deliver_to(self: Arc<Self>, webhook: Webhook) {
        let task = format!("webhook {}", webhook.name);
        let mut sender = match WebhookSender::new(&self, webhook) {
            Ok(sender) => sender,
            Err(error) => {
                self.report(&task, Err(error));
                return tokio::time::sleep(TIMEOUT).await;
            }
        };

        let mut is_cursor_stored = false;
        loop {
            let has_attempted = sender.attempt().await;
            if has_attempted || !is_cursor_stored {
                is_cursor_stored = self.report(&task, block_in_place(|| sender.store_cursor()));
            }
            if !has_attempted {
                tokio::time::sleep(TICK).await;
            }
        }
    }
}

impl<'m> WebhookSender<'m> {
    pub(super) fn new(monitor: &'m Monitor, webhook: Webhook) -> anyhow::Result<Self> {
        let path = monitor
            .folder
            .join(DIRECTORY)
            .join(format!("{}.cursor", webhook.name));

        // Without its cursor, a webhook starts anew. The messages keep their IDs.
        let stored = std::fs::read(&path)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let cursor = stored.unwrap_or_else(|| Cursor {
            since: monitor.store().last_number,
            ..Cursor::default()
        });

        Ok(Self {
            monitor,
            http: http_client(&webhook)?,
            webhook,
            cursor,
            path,
            new_timer: RetryTimer::new(),
            rejected_timer: RetryTimer::new(),
        })
    }

    pub(super) fn store_cursor(&self) -> anyhow::Result<()> {
        file::replace(&self.path, serde_json::to_vec(&self.cursor)?)
            .with_context(|| format!("cannot write `{}`", self.path.display()))
    }

    /// Sends what is due. Returns whether it tried.
    pub(super) async fn attempt(&mut self) -> bool {
        let (new, rejected) = self.next_messages();
        let is_new_due = self.new_timer.is_due();
        let mut has_attempted = false;

        if let Some(message) = rejected
            && self.rejected_timer.is_due()
        {
            self.resend_rejected(&message).await;
            has_attempted = true;
        }
        if let Some(message) = new
            && is_new_due
        {
            self.send_new(message).await;
            has_attempted = true;
        }
        has_attempted
    }

    async fn resend_rejected(&mut self, message: &Message) {
        let result = self.send(message).await;

        // A message that fails again goes to the back, so that it cannot block the others.
        if let Some(id) = self.cursor.rejected.pop_front()
            && result.is_err()
        {
            self.cursor.rejected.push_back(id);
        }
        self.rejected_timer
            .schedule_next(&result, self.webhook.format);
    }

    async fn send_new(&mut self, new: NewMessage) {
        let result = self.send(&new.message).await;

        // A message for Slack covers several findings, so it cannot be queued under one ID.
        let should_defer = result.as_ref().is_err_and(|failure| failure.is_rejection)
            && self.webhook.format == MessageFormat::Standard
            && self.cursor.rejected.len() < REJECTED_MAX;
        if result.is_ok() || should_defer {
            self.cursor.after = new.number;
            self.cursor.rejected.retain(|id| *id != new.finding_id);
        }
        if should_defer {
            self.cursor.rejected.push_back(new.finding_id);
        }

        self.new_timer.schedule_next(&result, self.webhook.format);
        if result.is_err() {
            // The pause after a failure applies to the rejected messages too.
            self.rejected_timer.next_attempt = self
                .rejected_timer
                .next_attempt
                .max(self.new_timer.next_attempt);
        }
    }

    /// Returns the next new message, and the next rejected one.
    fn next_messages(&mut self) -> (Option<NewMessage>, Option<Message>) {
        let store = self.monitor.store();
        let address = self.monitor.console_url();
        let webhook = &self.webhook;
        let since = self.cursor.since;

        let is_wanted = |status: &FindingStatus<'_>| {
            let kind = status.finding.facts.kind;
            // Whoever can append can close a finding, so that alone must not silence it.
            let is_new = status.finding.announcement.number > since && kind != Kind::ReviewDue;
            webhook.kinds.contains(&kind) && (is_new || status.is_open())
        };
        self.cursor
            .rejected
            .retain(|id| store.find(id).is_some_and(|status| is_wanted(&status)));

        let rejected: Vec<_> = self
            .cursor
            .rejected
            .iter()
            .filter_map(|id| Some(store.find(id)?.finding))
            .collect();
        let mut new: Vec<_> = store
            .after(self.cursor.after)
            .filter(is_wanted)
            .map(|status| status.finding)
            .collect();
        new.sort_unstable_by_key(|finding| finding.announcement.number);

        self.update_progress(|progress| {
            progress.pending = new.len() + rejected.len();
            progress.oldest = new
                .iter()
                .chain(&rejected)
                .map(|finding| finding.announcement.number)
                .min();
            if progress.oldest.is_none() {
                progress.error = None;
            }
        });

        let messages = MessageBuilder {
            ledger: &self.monitor.ledger,
            tenant: &self.monitor.tenant,
            address: &address,
        };
        let next = match webhook.format {
            MessageFormat::Standard => new
                .first()
                .map(|first| (messages.standard(webhook, first), first)),
            MessageFormat::Slack => new.last().map(|last| (messages.slack(webhook, &new), last)),
        };
        let next = next.map(|(message, finding)| NewMessage {
            message,
            finding_id: finding.facts.id.clone(),
            number: finding.announcement.number,
        });
        let retry = rejected.first().map(|first| match webhook.format {
            MessageFormat::Standard => messages.standard(webhook, first),
            MessageFormat::Slack => messages.slack(webhook, &[first]),
        });
        (next, retry)
    }

    /// Posts a message, and counts the result. A repeated error is logged once.
    async fn send(&self, message: &Message) -> Result<(), DeliveryError> {
        let result = post(&self.http, &self.webhook, message).await;
        self.update_progress(|progress| match &result {
            Ok(()) => progress.delivered += 1,
            Err(failure) => {
                let error = Some(format!("{:#}", failure.error));
                if error != progress.error {
                    let name = &self.webhook.name;
                    tracing::warn!(
                        "cannot deliver to the webhook `{name}`, retrying: {:#}",
                        failure.error
                    );
                }
                progress.failures += 1;
                progress.error = error;
            }
        });

        result
    }

    fn update_progress(&self, change: impl FnOnce(&mut DeliveryProgress)) {
        let mut webhooks = self.monitor.webhooks.lock();
        change(webhooks.entry(self.webhook.name.clone()).or_default());
    }
}

impl RetryTimer {
    fn new() -> Self {
        Self {
            backoff: BACKOFF,
            next_attempt: Instant::now(),
        }
    }

    fn is_due(&self) -> bool {
        self.next_attempt <= Instant::now()
    }

    fn schedule_next(&mut self, result: &Result<(), DeliveryError>, format: MessageFormat) {
        let pause = if let Err(failure) = result {
            let jitter = rand::random_range(0.75..1.0);
            self.backoff
                .next_delay()
                .mul_f64(jitter)
                .max(failure.retry_after)
        } else {
            self.backoff.reset();
            if format == MessageFormat::Slack {
                SLACK_PAUSE
            } else {
                Duration::ZERO
            }
        };
        self.next_attempt = Instant::now() + pause;
    }
}

pub(super) fn http_client(webhook: &Webhook) -> anyhow::Result<reqwest::Client> {
    let builder = candor_runtime::client::builder_for(&webhook.url, webhook.ca_file.as_deref())?;
    Ok(builder.timeout(TIMEOUT).build()?)
}

/// Makes one attempt. Only a 2xx is a success, and no redirect is followed.
pub(super) async fn post(
    http: &reqwest::Client,
    webhook: &Webhook,
    message: &Message,
) -> Result<(), DeliveryError> {
    let seconds = now().as_seconds();
    let mut request = http
        .post(webhook.url.clone())
        .header(CONTENT_TYPE, "application/json")
        .header(
            USER_AGENT,
            concat!("candor-console/", env!("CARGO_PKG_VERSION")),
        )
        .header("webhook-id", &message.id)
        .header("webhook-timestamp", seconds);
    if !webhook.secrets.is_empty() {
        request = request.header(
            "webhook-signature",
            message.signature(&webhook.secrets, seconds),
        );
    }

    let response = request
        .body(message.body.clone())
        .send()
        .await
        .map_err(|error| DeliveryError {
            error: error.without_url().into(),
            is_rejection: false,
            retry_after: Duration::ZERO,
        })?;

    let status = response.status();
    if status.is_success() {
        return Ok(());
    }

    let retry_after = candor_runtime::client::retry_after(response.headers());
    Err(DeliveryError {
        error: anyhow!("the receiver responded with {status}"),
        is_rejection: status == StatusCode::INTERNAL_SERVER_ERROR
            || (status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS),
        retry_after: retry_after.unwrap_or_default().min(RETRY_AFTER_MAX),
    })
}
