//! Delivers the announcements of findings to the webhooks.
//!
//! A cursor moves on only after the receiver has accepted a message. After a crash between the two,
//! that message is sent again under the same ID. No message is ever given up.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use candor_records::judge::findings::Kind;
use candor_records::judge::settings::MessageFormat;
use candor_runtime::{Backoff, now};
use candor_storage::file;
use reqwest::StatusCode;
use reqwest::header::{CONTENT_TYPE, USER_AGENT};
use serde::{Deserialize, Serialize};
use tokio::task::{AbortHandle, JoinSet, block_in_place};

use super::message::{Message, MessageBuilder};
use super::receipts::{Receipts, TURN_MS, message_key};
use super::settings::Webhook;
use super::store::FindingStatus;
use super::{DIRECTORY, Monitor};

const TICK: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(45));

/// The longest pause that a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);

/// Standard Webhooks asks a sender to stop after 410.
const GONE_PAUSE: Duration = Duration::from_hours(10 * 365 * 24);
const REASON_LEN_MAX: usize = 64;

const SLACK_PAUSE: Duration = Duration::from_secs(1);

/// The number of rejected messages that may wait for a retry while later ones go ahead.
const REJECTED_MAX: usize = 32;

/// The findings that depend on one console's own runs or files, so that another may lack them.
const LOCAL_KINDS: [Kind; 3] = [Kind::CheckFailed, Kind::RetentionFailed, Kind::Fairness];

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
    /// Identifies this directory in receipts, so that a console keeps its turn when it restarts.
    #[serde(default)]
    sender: String,
    /// The value of `after` when a new message last failed. While they are equal, it is retried.
    #[serde(default)]
    failed_after: Option<u64>,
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

/// A message that the receiver has not accepted yet.
struct PendingMessage {
    message: Message,
    /// The last finding in the message, and the number of its announcement.
    finding_id: String,
    number: u64,
    /// The keys of its announcements, for receipts.
    keys: Vec<String>,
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
    /// `None` for a webhook of `alerts.toml`.
    receipts: Option<Receipts>,
    /// Whether a finding that no other console may have has waited for a whole turn.
    is_starved: bool,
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
                    self.report(&receipts_task(name), Ok(()));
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
        let mut cursor = stored.unwrap_or_else(|| Cursor {
            since: monitor.store().last_number,
            ..Cursor::default()
        });
        if cursor.sender.is_empty() {
            cursor.sender = format!("c{}", hex::encode(rand::random::<[u8; 8]>()));
        }

        let receipts = webhook
            .is_shared
            .then(|| open_receipts(monitor, &webhook, &cursor));
        Ok(Self {
            receipts,
            is_starved: false,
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
        let is_finished = new.is_none() && rejected.is_none();
        let new = if self.new_timer.is_due() { new } else { None };
        let rejected = if self.rejected_timer.is_due() {
            rejected
        } else {
            None
        };
        let has_work = new.is_some() || rejected.is_some();

        if let Some(receipts) = &mut self.receipts {
            let must_wait = receipts.is_turn_of_another();

            // A retry takes no turn, or a receiver that is down would cause receipts without end.
            let is_retry = new.is_none() || self.cursor.failed_after == Some(self.cursor.after);
            if receipts.is_due(!is_retry && !must_wait, is_finished) {
                let monitor = self.monitor;
                let holds = !is_finished && !must_wait;
                let result = receipts
                    .record(&monitor.client, &monitor.receipts, holds)
                    .await;
                let risk = "cannot record what was sent, so another console would send it again";
                monitor.report(&receipts_task(&self.webhook.name), result.context(risk));

                // Another console may have sent these messages meanwhile.
                return true;
            }
            if must_wait && !self.is_starved {
                return false;
            }
        }

        if let Some(message) = rejected {
            self.resend_rejected(message).await;
        }
        if let Some(message) = new {
            self.send_new(message).await;
        }
        has_work
    }

    fn note_delivery(&mut self, keys: Vec<String>) {
        if let Some(receipts) = &mut self.receipts {
            for key in keys {
                receipts.add(key);
            }
        }
    }

    async fn resend_rejected(&mut self, rejected: PendingMessage) {
        let result = self.send(&rejected.message).await;
        if result.is_ok() {
            self.note_delivery(rejected.keys);
        }

        // A message that fails again goes to the back, so that it cannot block the others.
        if let Some(id) = self.cursor.rejected.pop_front()
            && result.is_err()
        {
            self.cursor.rejected.push_back(id);
        }
        self.rejected_timer
            .schedule_next(&result, self.webhook.format);
    }

    async fn send_new(&mut self, new: PendingMessage) {
        let result = self.send(&new.message).await;
        if result.is_ok() {
            self.note_delivery(new.keys);
        }

        // A message for Slack covers several findings, so it cannot be queued under one ID.
        let should_defer = result.as_ref().is_err_and(|failure| failure.is_rejection)
            && self.webhook.format == MessageFormat::Standard
            && self.cursor.rejected.len() < REJECTED_MAX;
        if result.is_ok() || should_defer {
            self.cursor.after = new.number;
            self.cursor.rejected.retain(|id| *id != new.finding_id);
        } else {
            self.cursor.failed_after = Some(self.cursor.after);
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
    fn next_messages(&mut self) -> (Option<PendingMessage>, Option<PendingMessage>) {
        if let Some(receipts) = &mut self.receipts {
            receipts.update(&self.monitor.receipts.lock());
        }

        let store = self.monitor.store();
        let webhook = &self.webhook;
        let since = self.cursor.since;
        let receipts = self.receipts.as_ref();
        let was_sent = |status: &FindingStatus<'_>| {
            receipts.is_some_and(|receipts| receipts.was_sent(&message_key(status)))
        };

        let is_pending = |status| is_wanted(webhook, since, &status) && !was_sent(&status);
        let rejected = &mut self.cursor.rejected;
        rejected.retain(|id| store.find(id).is_some_and(is_pending));
        let rejected: Vec<_> = rejected.iter().filter_map(|id| store.find(id)).collect();

        let mut new: Vec<_> = store
            .after(self.cursor.after)
            .filter(|status| is_wanted(webhook, since, status))
            .collect();
        new.sort_unstable_by_key(number);

        // The cursor passes what another console, or this one in an earlier directory, has sent.
        let passed = new.iter().take_while(|status| was_sent(status)).count();
        if let Some(last) = new.drain(..passed).next_back() {
            self.cursor.after = number(&last);
        }
        let batch_len = match webhook.format {
            MessageFormat::Standard => 1,
            MessageFormat::Slack => new.len(),
        };
        let mut batch: Vec<_> = new.iter().take(batch_len).copied().collect();
        batch.retain(|status| !was_sent(status));

        self.is_starved = new.iter().any(|status| {
            let is_overdue = status.finding.announced().plus_millis(TURN_MS) < now();
            LOCAL_KINDS.contains(&status.finding.facts.kind) && is_overdue && !was_sent(status)
        });
        self.update_progress(|progress| {
            progress.pending = new.len() + rejected.len();
            progress.oldest = new.iter().chain(&rejected).map(number).min();
            if progress.oldest.is_none() {
                progress.error = None;
            }
        });

        let retry = rejected.get(..1).unwrap_or_default();
        (self.message_for(&batch), self.message_for(retry))
    }

    /// Builds one message. Only one for Slack takes several findings.
    fn message_for(&self, statuses: &[FindingStatus<'_>]) -> Option<PendingMessage> {
        let last = statuses.last()?;
        let messages = MessageBuilder {
            ledger: &self.monitor.ledger,
            tenant: &self.monitor.tenant,
            address: &self.monitor.console_url(),
        };
        let message = match self.webhook.format {
            MessageFormat::Standard => messages.standard(&self.webhook, last.finding),
            MessageFormat::Slack => {
                let findings: Vec<_> = statuses.iter().map(|status| status.finding).collect();
                messages.slack(&self.webhook, &findings)
            }
        };
        Some(PendingMessage {
            message,
            finding_id: last.finding.facts.id.clone(),
            number: number(last),
            keys: statuses.iter().map(message_key).collect(),
        })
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

fn receipts_task(webhook: &str) -> String {
    format!("receipts of {webhook}")
}

fn number(status: &FindingStatus<'_>) -> u64 {
    status.finding.announcement.number
}

/// `since` is the last announcement from before the webhook existed.
fn is_wanted(webhook: &Webhook, since: u64, status: &FindingStatus<'_>) -> bool {
    let kind = status.finding.facts.kind;
    // Whoever can append can close a finding, so that alone must not silence it.
    let is_new = number(status) > since && kind != Kind::ReviewDue;
    webhook.kinds.contains(&kind) && (is_new || status.is_open())
}

/// Reads a webhook's receipts, and adds what the cursor has passed without one: before an import of
/// the settings, a change of the secret, or a crash.
fn open_receipts(monitor: &Monitor, webhook: &Webhook, cursor: &Cursor) -> Receipts {
    let mut receipts = Receipts::new(webhook, &cursor.sender);
    receipts.update(&monitor.receipts.lock());

    let store = monitor.store();
    for status in store.all() {
        let is_delivered =
            number(&status) <= cursor.after && !cursor.rejected.contains(&status.finding.facts.id);
        if is_delivered && is_wanted(webhook, cursor.since, &status) {
            receipts.add(message_key(&status));
        }
    }
    receipts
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
    let reason = reason_code(response).await.unwrap_or_default();
    if status == StatusCode::GONE {
        return Err(DeliveryError {
            error: anyhow!(
                "the receiver responded with {status}{reason}, so nothing more is sent until the \
                 webhook is changed or the console restarts"
            ),
            is_rejection: false,
            retry_after: GONE_PAUSE,
        });
    }

    Err(DeliveryError {
        error: anyhow!("the receiver responded with {status}{reason}"),
        is_rejection: status == StatusCode::INTERNAL_SERVER_ERROR
            || (status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS),
        retry_after: retry_after.unwrap_or_default().min(RETRY_AFTER_MAX),
    })
}

/// Returns a body that is one word, such as Slack's `channel_is_archived`, in parentheses.
async fn reason_code(mut response: reqwest::Response) -> Option<String> {
    let body = response.chunk().await.ok()??;
    let code = str::from_utf8(&body).ok()?.trim();
    let is_word = |byte: u8| byte.is_ascii_lowercase() || byte == b'_';
    let is_code = (1..=REASON_LEN_MAX).contains(&code.len()) && code.bytes().all(is_word);
    is_code.then(|| format!(" ({code})"))
}
