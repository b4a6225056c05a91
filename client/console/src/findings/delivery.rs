//! Delivers the board's announcements to the webhooks.
//!
//! A cursor moves on only after the receiver has accepted a message. After a crash between the two,
//! that message is sent again under the same ID. No message is ever given up.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use candor_records::findings::Kind;
use candor_runtime::Backoff;
use candor_storage::file;
use reqwest::StatusCode;
use reqwest::header::{CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use serde::{Deserialize, Serialize};
use tokio::task::{AbortHandle, JoinSet, block_in_place};

use super::board::Standing;
use super::message::{Message, Sender};
use super::settings::{Format, Webhook};
use super::{DIRECTORY, Monitor, locked};
use crate::replica::now;

const TICK: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(45));

/// The longest pause that a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);

const SLACK_PAUSE: Duration = Duration::from_secs(1);

/// The number of refused messages that may wait aside while later ones go ahead.
const REFUSED_MAX: usize = 32;

/// What a webhook has been sent.
#[derive(Default, Deserialize, Serialize)]
struct Cursor {
    /// The last announcement that was delivered or put aside.
    after: u64,
    /// The last announcement from before the webhook existed. Of those, it gets the open ones.
    since: u64,
    /// The findings whose message the receiver refused.
    refused: VecDeque<String>,
}

/// How a webhook is doing.
#[derive(Clone, Default)]
pub(crate) struct Progress {
    pub(crate) pending: usize,
    /// When the oldest pending message was announced.
    pub(crate) oldest: Option<u64>,
    pub(crate) delivered: u64,
    pub(crate) failures: u64,
    /// The error of the last attempt that failed, while a message is pending.
    pub(crate) error: Option<String>,
}

pub(super) struct Failure {
    pub(super) error: anyhow::Error,
    /// Whether the receiver may object to this message alone.
    is_refusal: bool,
    retry_after: Duration,
}

/// The schedule of one kind of attempts.
struct Pace {
    backoff: Backoff,
    next: Instant,
}

/// The delivery to one webhook.
pub(super) struct Courier<'m> {
    monitor: &'m Monitor,
    webhook: Webhook,
    http: reqwest::Client,
    cursor: Cursor,
    path: PathBuf,
    new: Pace,
    refused: Pace,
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
                    locked(&self.webhooks).remove(name);
                    self.report(&format!("webhook {name}"), Ok(()));
                }
                is_current && !task.is_finished()
            });
            while tasks.try_join_next().is_some() {}
            for webhook in settings.webhooks.iter().filter(|_| self.may_send()) {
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
        let mut courier = match Courier::new(&self, webhook) {
            Ok(courier) => courier,
            Err(error) => {
                self.report(&task, Err(error));
                return tokio::time::sleep(TIMEOUT).await;
            }
        };
        let mut is_stored = false;
        loop {
            let has_sent = courier.attempt().await;
            if has_sent || !is_stored {
                is_stored = self.report(&task, block_in_place(|| courier.store()));
            }
            if !has_sent {
                tokio::time::sleep(TICK).await;
            }
        }
    }
}

impl<'m> Courier<'m> {
    pub(super) fn new(monitor: &'m Monitor, webhook: Webhook) -> anyhow::Result<Self> {
        let path = monitor
            .folder
            .join(DIRECTORY)
            .join(format!("{}.cursor", webhook.name));

        // Without its cursor, a webhook starts anew. The messages keep their IDs.
        let stored = std::fs::read(&path)
            .ok()
            .and_then(|it| serde_json::from_slice(&it).ok());
        let cursor = stored.unwrap_or_else(|| Cursor {
            since: monitor.board().last_number,
            ..Cursor::default()
        });
        let [new, refused] = [(); 2].map(|()| Pace {
            backoff: BACKOFF,
            next: Instant::now(),
        });
        Ok(Self {
            monitor,
            http: http_client(&webhook)?,
            webhook,
            cursor,
            path,
            new,
            refused,
        })
    }

    pub(super) fn store(&self) -> anyhow::Result<()> {
        file::replace(&self.path, serde_json::to_vec(&self.cursor)?)
            .with_context(|| format!("cannot write `{}`", self.path.display()))
    }

    /// Sends what is due. Returns whether it tried.
    pub(super) async fn attempt(&mut self) -> bool {
        let (new, refused) = self.next_messages();
        let new = new.filter(|_| self.new.is_due());
        let refused = refused.filter(|_| self.refused.is_due());
        let is_due = new.is_some() || refused.is_some();
        if let Some(message) = refused {
            let sent = self.send(&message).await;
            let id = self.cursor.refused.pop_front();
            self.cursor.refused.extend(id.filter(|_| sent.is_err()));
            self.refused.note(&sent, self.webhook.format);
        }

        if let Some((message, id, number)) = new {
            let sent = self.send(&message).await;
            let is_put_aside = sent.as_ref().is_err_and(|failure| failure.is_refusal)
                && self.webhook.format == Format::Standard
                && self.cursor.refused.len() < REFUSED_MAX;
            if sent.is_ok() || is_put_aside {
                self.cursor.after = number;
                self.cursor.refused.retain(|other| *other != id);
                self.cursor.refused.extend(is_put_aside.then_some(id));
            }

            self.new.note(&sent, self.webhook.format);
            if sent.is_err() {
                self.refused.next = self.refused.next.max(self.new.next);
            }
        }
        is_due
    }

    /// Returns the next new message, with its finding and its last number, and the next refused one.
    fn next_messages(&mut self) -> (Option<(Message, String, u64)>, Option<Message>) {
        let board = self.monitor.board();
        let address = self.monitor.address();
        let webhook = &self.webhook;
        let since = self.cursor.since;
        let is_wanted = |one: &Standing<'_>| {
            let kind = one.finding.facts.kind;
            // Whoever can append can close a finding, so that alone must not silence it.
            let is_news = one.finding.announcement.number > since && kind != Kind::ReviewDue;
            webhook.kinds.contains(&kind) && (is_news || one.is_open())
        };
        self.cursor
            .refused
            .retain(|id| board.find(id).is_some_and(|one| is_wanted(&one)));

        let refused = self
            .cursor
            .refused
            .iter()
            .filter_map(|id| Some(board.find(id)?.finding));
        let refused: Vec<_> = refused.collect();
        let mut new: Vec<_> = board
            .after(self.cursor.after)
            .filter(is_wanted)
            .map(|it| it.finding)
            .collect();
        new.sort_unstable_by_key(|finding| finding.announcement.number);
        self.update(|progress| {
            progress.pending = new.len() + refused.len();
            progress.oldest = new
                .iter()
                .chain(&refused)
                .map(|it| it.announcement.number)
                .min();
            progress.error = progress.error.take().filter(|_| progress.oldest.is_some());
        });

        let sender = Sender {
            ledger: &self.monitor.ledger,
            tenant: &self.monitor.tenant,
            address: &address,
        };
        let next = match webhook.format {
            Format::Standard => new
                .first()
                .map(|first| (sender.standard(webhook, first), first)),
            Format::Slack => new.last().map(|last| (sender.slack(webhook, &new), last)),
        };
        let next = next.map(|(message, it)| (message, it.facts.id.clone(), it.announcement.number));
        let again = refused.first().map(|first| match webhook.format {
            Format::Standard => sender.standard(webhook, first),
            Format::Slack => sender.slack(webhook, &[first]),
        });
        (next, again)
    }

    async fn send(&self, message: &Message) -> Result<(), Failure> {
        let sent = post(&self.http, &self.webhook, message).await;
        self.update(|progress| match &sent {
            Ok(()) => progress.delivered += 1,
            Err(failure) => {
                let error = Some(format!("{:#}", failure.error));
                if error != progress.error {
                    let name = &self.webhook.name;
                    eprintln!(
                        "cannot deliver to the webhook `{name}`, retrying: {:#}",
                        failure.error
                    );
                }
                (progress.failures, progress.error) = (progress.failures + 1, error);
            }
        });
        sent
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        let mut all = locked(&self.monitor.webhooks);
        change(all.entry(self.webhook.name.clone()).or_default());
    }
}

impl Pace {
    fn is_due(&self) -> bool {
        self.next <= Instant::now()
    }

    fn note(&mut self, sent: &Result<(), Failure>, format: Format) {
        let pause = if let Err(failure) = sent {
            let delay = self
                .backoff
                .next_delay()
                .mul_f64(rand::random_range(0.75..1.0));
            delay.max(failure.retry_after)
        } else {
            self.backoff.reset();
            if format == Format::Slack {
                SLACK_PAUSE
            } else {
                Duration::ZERO
            }
        };
        self.next = Instant::now() + pause;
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
) -> Result<(), Failure> {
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
        .map_err(|error| Failure {
            error: error.without_url().into(),
            is_refusal: false,
            retry_after: Duration::ZERO,
        })?;
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }

    let asked = response.headers().get(RETRY_AFTER);
    let asked = asked.and_then(|value| value.to_str().ok()?.parse().ok());
    Err(Failure {
        error: anyhow!("the receiver responded with {status}"),
        is_refusal: status == StatusCode::INTERNAL_SERVER_ERROR
            || (status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS),
        retry_after: Duration::from_secs(asked.unwrap_or(0)).min(RETRY_AFTER_MAX),
    })
}
