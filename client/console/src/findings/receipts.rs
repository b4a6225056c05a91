//! Records in the ledger what a webhook was sent, and which console is sending. So a console that
//! lost its directory repeats nothing, and of two consoles only one sends.
//!
//! Any application can append, so a receipt counts only with a signature under the webhook's secret.
//! While the ledger takes no receipts, messages are still sent: a duplicate is better than silence.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::internal::ClientExt as _;
use candor_client::{ChangeOptions, Client, NewRecord};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::judge::findings::Cause;
use candor_records::record::schema::RecordKind;
use candor_records::value::zone::Zone;
use candor_runtime::now;
use hmac::{Hmac, KeyInit as _, Mac as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use super::settings::Webhook;
use super::store::{FindingStatus, short_digest};
use crate::replica::Snapshot;

const KIND: &str = RecordKind::ConsoleTask.name();
const TASK: &str = "webhook_delivery";

/// All are permanent, whatever the client's list of permanent fields.
const FIELDS: [&str; 7] = [
    "task",
    "webhook",
    "sender",
    "sent",
    "holds",
    "written",
    "signature",
];

/// How long a console keeps its turn without a further receipt. It gives the turn up when it has
/// sent everything, so others wait this long only after a crash or a failed delivery.
pub(super) const TURN_MS: u64 = 5 * 60_000;

/// A turn is renewed this long before its end, which covers a request and its receipt.
const RENEWAL_MS: u64 = 60_000;

/// The number of messages in one receipt. It bounds what a successor repeats after a crash.
const SENT_MAX: usize = 200;

/// The time allowed for recording a receipt, and again for its arrival in the replica.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The pause after a receipt could not be recorded.
const PAUSE: Duration = Duration::from_mins(1);

#[derive(Deserialize, Serialize)]
struct Receipt {
    task: String,
    webhook: String,
    /// Identifies a console's directory.
    sender: String,
    /// The [keys](message_key) of the messages that the receiver has accepted.
    sent: Vec<String>,
    /// Whether the sender asks for the turn or keeps it, and does not give it up.
    holds: bool,
    /// In microseconds. It keeps a copy of an old receipt from taking the turn.
    written: u64,
    /// In base64. A client with a tenant key would take hex for a digest, and replace it.
    signature: String,
}

/// The receipts of all webhooks in the replica, with their recorded times. They are not verified.
#[derive(Default)]
pub(super) struct ReceiptLog {
    receipts: Vec<(Micros, Receipt)>,
    /// The first entry that was not examined.
    next: u64,
}

/// One console's view of one webhook's receipts.
pub(super) struct Receipts {
    webhook: String,
    keys: Vec<Vec<u8>>,
    sender: String,
    /// The number of the log's receipts that were examined.
    examined: usize,
    sent: HashSet<String>,
    /// The sender whose turn it is, and its end.
    turn: Option<(String, Micros)>,
    /// Whether this console's last receipt arrived during another's turn.
    was_too_late: bool,
    /// The messages that this console has sent, and that no receipt lists yet.
    unrecorded: Vec<String>,
    paused_until: Instant,
}

/// Identifies an announcement in the same way in every console, whenever that found it.
pub(super) fn message_key(status: &FindingStatus<'_>) -> String {
    let finding = status.finding;
    let announcement = &finding.announcement;

    // A rebuilt store first meets a finding after it was opened again.
    let mut reopened_after = announcement.after;
    if announcement.is_first {
        reopened_after = status.lifecycle.outdated.map(|step| step.seq.0);
    }

    // The basis of a cause moves with each of its records, without a new message.
    let is_cause = Cause::is_earlier(&announcement.basis, &Cause::basis(Seq(u64::MAX)));
    let is_growing = is_cause && (announcement.is_first || reopened_after.is_some());
    let basis = if is_growing { "" } else { &announcement.basis };

    let after = reopened_after.unwrap_or(0).to_string();
    format!("m{}", short_digest(&[&finding.facts.id, basis, &after]))
}

impl ReceiptLog {
    /// Reads the snapshot's new receipts.
    pub(super) fn update(&mut self, snapshot: &Snapshot) -> anyhow::Result<()> {
        for part in snapshot.parts() {
            if part.seqs.end <= self.next {
                continue;
            }

            let mut found = Vec::new();
            part.each_line(&[KIND], |line| {
                let entry = Entry::parse(line.as_bytes())?;
                if entry.seq.0 >= self.next {
                    found.extend(Receipt::of(&entry).map(|receipt| (entry.time, receipt)));
                }
                Ok(())
            })?;
            self.receipts.append(&mut found);
            self.next = part.seqs.end;
        }
        Ok(())
    }
}

impl Receipt {
    fn of(entry: &Entry) -> Option<Self> {
        let Body::RecordAdd(add) = &entry.body else {
            return None;
        };
        let receipt: Self = serde_json::from_str(&add.record.to_text()).ok()?;
        (receipt.task == TASK).then_some(receipt)
    }

    fn mac(&self, key: &[u8]) -> Hmac<Sha256> {
        // A message's signature covers a text that starts with its ID, so neither fits the other.
        let signed = (
            TASK,
            &self.webhook,
            &self.sender,
            &self.sent,
            self.holds,
            self.written,
        );
        let signed = serde_json::to_vec(&signed).expect("invariant: texts and numbers serialize");
        Hmac::new_from_slice(key)
            .map(|mac: Hmac<Sha256>| mac.chain_update(signed))
            .expect("invariant: HMAC takes keys of any length")
    }

    fn is_signed_with(&self, key: &[u8]) -> bool {
        let tag = STANDARD.decode(&self.signature);
        tag.is_ok_and(|tag| self.mac(key).verify_slice(&tag).is_ok())
    }
}

impl Receipts {
    pub(super) fn new(webhook: &Webhook, sender: &str) -> Self {
        // Slack has no secret but its URL.
        let mut keys = webhook.secrets.clone();
        if keys.is_empty() {
            keys.push(webhook.url.as_str().into());
        }

        Self {
            webhook: webhook.name.clone(),
            keys,
            sender: sender.to_owned(),
            examined: 0,
            sent: HashSet::new(),
            turn: None,
            was_too_late: false,
            unrecorded: Vec::new(),
            paused_until: Instant::now(),
        }
    }

    /// Applies the log's new receipts. Every console gets the same turns, from the ledger's order.
    pub(super) fn update(&mut self, log: &ReceiptLog) {
        for (time, receipt) in log.receipts.iter().skip(self.examined) {
            let is_signed = || self.keys.iter().any(|key| receipt.is_signed_with(key));
            if receipt.webhook != self.webhook || !is_signed() {
                continue;
            }
            self.sent.extend(receipt.sent.iter().cloned());

            let is_fresh = *time <= Micros(receipt.written).plus_millis(TURN_MS);
            let holder = self.holder(*time);
            let is_free = holder.is_none_or(|holder| holder == receipt.sender);
            if receipt.sender == self.sender {
                self.was_too_late = !is_free;
            }
            if is_fresh && is_free {
                let turn = (receipt.sender.clone(), time.plus_millis(TURN_MS));
                self.turn = receipt.holds.then_some(turn);
            }
        }
        self.examined = log.receipts.len();
    }

    fn holder(&self, time: Micros) -> Option<&str> {
        let (holder, end) = self.turn.as_ref()?;
        (time < *end).then_some(holder.as_str())
    }

    pub(super) fn was_sent(&self, key: &str) -> bool {
        self.sent.contains(key)
    }

    /// Notes a message that the receiver has accepted.
    pub(super) fn add(&mut self, key: String) {
        if !self.was_sent(&key) {
            self.unrecorded.push(key);
        }
    }

    pub(super) fn is_turn_of_another(&self) -> bool {
        self.holder(now())
            .is_some_and(|holder| holder != self.sender)
    }

    /// Returns whether a receipt must be recorded now. `needs_turn` says that a message is due for
    /// its first attempt, and `is_finished` that none is left.
    pub(super) fn is_due(&self, needs_turn: bool, is_finished: bool) -> bool {
        let has_turn = |time| self.holder(time) == Some(self.sender.as_str());
        if Instant::now() < self.paused_until {
            false
        } else if needs_turn {
            !has_turn(now().plus_millis(RENEWAL_MS)) || self.unrecorded.len() >= SENT_MAX
        } else {
            !self.unrecorded.is_empty() || (is_finished && has_turn(now()))
        }
    }

    /// Records a receipt, and waits until the log has it. That decides whose turn it is.
    pub(super) async fn record(
        &mut self,
        client: &Client,
        log: &Mutex<ReceiptLog>,
        holds: bool,
    ) -> anyhow::Result<()> {
        let result = self.record_and_wait(client, log, holds).await;
        if result.is_err() {
            self.paused_until = Instant::now() + PAUSE;
        }
        result
    }

    async fn record_and_wait(
        &mut self,
        client: &Client,
        log: &Mutex<ReceiptLog>,
        holds: bool,
    ) -> anyhow::Result<()> {
        let count = self.unrecorded.len().min(SENT_MAX);
        let sent = self.unrecorded.iter().take(count).cloned().collect();
        let record = self.to_record(sent, holds)?;
        let seq = tokio::time::timeout(TIMEOUT, Box::pin(append(client, record)));
        let seq = seq.await.context("the ledger did not respond")??;
        self.unrecorded.drain(..count);

        let arrival = async {
            while log.lock().next <= seq {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let arrival = tokio::time::timeout(TIMEOUT, arrival).await;
        arrival.context("the console's copy is behind the ledger")?;

        // Without this check, a wrong clock would add receipts without end.
        self.update(&log.lock());
        let renewal = now().plus_millis(RENEWAL_MS);
        let is_as_asked = if holds {
            self.holder(renewal) == Some(self.sender.as_str())
        } else {
            self.holder(now()).is_none()
        };
        // The other console may have finished its turn already.
        if !is_as_asked && !self.was_too_late && !self.is_turn_of_another() {
            bail!("the console's clock differs from the ledger's by minutes");
        }
        Ok(())
    }

    fn to_record(&self, sent: Vec<String>, holds: bool) -> anyhow::Result<NewRecord> {
        let mut receipt = Receipt {
            task: TASK.to_owned(),
            webhook: self.webhook.clone(),
            sender: self.sender.clone(),
            sent,
            holds,
            written: now().0,
            signature: String::new(),
        };
        let key = self.keys.first().context("the webhook has no secret")?;
        receipt.signature = STANDARD.encode(receipt.mac(key).finalize().into_bytes());

        // A subject for each day, because the console reads all of a subject when it changes.
        let day = Zone::default().day(now());
        let subject = Subject::Decision(format!("console-webhooks-{day}"));
        let schema = candor_records::schema_of(KIND);
        let fields = serde_json::to_string(&receipt)?;
        Ok(NewRecord::new(subject, KIND, &schema, &fields)?)
    }
}

/// Returns the record's entry.
async fn append(client: &Client, record: NewRecord) -> anyhow::Result<u64> {
    // Asking first keeps a denial for each attempt out of the access trail.
    let caller = client.whoami().await?;
    if !caller.may("append") && !caller.may("write") {
        bail!(
            "the console's token lacks the right `append`: create one with `candor token create --rights audit,append`"
        );
    }

    let client = client
        .clone()
        .with_permanent_fields(&FIELDS.map(String::from));
    let recorded = client.add_record(record, ChangeOptions::default()).await?;
    Ok(recorded.seq().0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]

    use candor_records::judge::settings::MessageFormat;

    use super::*;

    fn view(sender: &str, secret: &str) -> Receipts {
        let webhook = Webhook {
            name: "pager".to_owned(),
            url: "https://example.net".parse().unwrap(),
            secrets: vec![secret.into()],
            format: MessageFormat::Standard,
            kinds: Vec::new(),
            case_ids: false,
            ca_file: None,
            is_shared: true,
        };
        Receipts::new(&webhook, sender)
    }

    #[test]
    fn the_first_claim_wins_until_it_ends_and_a_forged_or_copied_receipt_silences_nothing() {
        let mut log = ReceiptLog::default();
        let mut reader = view("reader", "secret");
        let mut add = |writer: Receipts, holds, delay_ms| {
            let record = writer.to_record(vec![writer.sender.clone()], holds);
            let receipt = serde_json::from_str(&record.unwrap().record.to_text()).unwrap();
            let time = now().plus_millis(delay_ms);
            log.receipts.push((time, receipt));
            reader.update(&log);
            let holder = reader.holder(time).unwrap_or("nobody");
            format!("{holder} {}", reader.was_sent(&writer.sender))
        };

        assert_eq!(add(view("app", "guess"), true, 0), "nobody false");
        assert_eq!(add(view("a", "secret"), true, 0), "a true");
        assert_eq!(add(view("b", "secret"), true, 1), "a true");
        assert_eq!(add(view("b", "secret"), false, 2), "a true");
        assert_eq!(add(view("a", "secret"), false, 3), "nobody true");
        assert_eq!(add(view("b", "secret"), true, 4), "b true");
        assert_eq!(add(view("b", "secret"), true, 2 * TURN_MS), "nobody true");
    }
}
