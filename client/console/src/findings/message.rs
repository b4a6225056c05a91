//! The messages of webhooks, and their signatures.
//!
//! The format is [Standard Webhooks](https://www.standardwebhooks.com) 1.0.0. A message leaves the
//! console's control, so it quotes no record of a case, and names no person and no actor.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_records::judge::settings::MessageFormat;
use candor_runtime::now;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};
use sha2::Sha256;

use super::measures::quote;
use super::settings::Webhook;
use super::store::{StoredFinding, short_digest};

/// The number of findings that one message for Slack lists. It counts the others.
const SLACK_LINES_MAX: usize = 10;

pub(super) struct Message {
    /// The same in every attempt, and after the console's directory was rebuilt.
    pub(super) id: String,
    pub(super) body: String,
}

/// Builds the messages of one console.
pub(super) struct MessageBuilder<'s> {
    /// Its origin and tenant.
    pub(super) ledger: &'s str,
    pub(super) tenant: &'s str,
    pub(super) address: &'s str,
}

impl MessageBuilder<'_> {
    /// Announces one finding in the standard format.
    pub(super) fn standard(&self, webhook: &Webhook, finding: &StoredFinding) -> Message {
        let facts = &finding.facts;
        let mut data = json!({
            "id": facts.id,
            "kind": facts.kind.name(),
            "summary": facts.summary,
            "tenant": self.tenant,
            "model": facts.model,
            "model_version": facts.version,
            "month": facts.month,
            "entry": facts.entry.as_ref().map(|(seq, _)| seq),
            "cases": facts.case_count(),
            "url": self.finding_url(finding),
        });
        if webhook.case_ids
            && let Some(data) = data.as_object_mut()
        {
            data.insert("case".to_owned(), facts.first_case().into());
        }

        let event_type = if finding.announcement.is_first {
            "finding.opened"
        } else {
            "finding.reopened"
        };
        let body = json!({ "type": event_type, "timestamp": finding.announced().to_string(), "data": data });
        Message {
            id: self.message_id(&[finding]),
            body: body.to_string(),
        }
    }

    /// Announces any number of findings at once, because Slack takes one message per second.
    pub(super) fn slack(&self, webhook: &Webhook, findings: &[&StoredFinding]) -> Message {
        let mut by_urgency = findings.to_vec();
        by_urgency.sort_by_key(|finding| finding.facts.kind);

        let mut lines: Vec<_> = by_urgency
            .iter()
            .take(SLACK_LINES_MAX)
            .map(|finding| self.slack_line(webhook, finding))
            .collect();
        if findings.len() > lines.len() {
            let more = findings.len() - lines.len();
            let url = escape_slack(self.address);
            lines.push(format!(
                "And {more} more. <{url}/findings|Open all findings>"
            ));
        }

        Message {
            id: self.message_id(findings),
            body: slack_body(&lines.join("\n")).to_string(),
        }
    }

    pub(super) fn test(&self, webhook: &Webhook) -> Message {
        let text = "This is a test message from the Candor console.";
        let body = match webhook.format {
            MessageFormat::Slack => slack_body(text),
            MessageFormat::Standard => json!({
                "type": "test", "timestamp": now().to_string(), "data": { "summary": text, "tenant": self.tenant },
            }),
        };

        let id = format!("msg_{}", hex::encode(rand::random::<[u8; 10]>()));
        Message {
            id,
            body: body.to_string(),
        }
    }

    fn slack_line(&self, webhook: &Webhook, finding: &StoredFinding) -> String {
        let facts = &finding.facts;
        let mut names = vec![format!("tenant {}", quote(self.tenant))];
        if let Some(model) = facts.model_version() {
            names.push(format!("model {}", quote(&model)));
        }
        if webhook.case_ids
            && let Some(case) = facts.first_case()
        {
            let label = if facts.case_count() > Some(1) {
                "first case"
            } else {
                "case"
            };
            names.push(format!("{label} {}", quote(case)));
        }
        let names = names.join(", ");

        let again = if finding.announcement.is_first {
            ""
        } else {
            ", open again"
        };
        let text = format!("*{}{again}* ({names}): {}", facts.kind, facts.summary);
        let url = escape_slack(&self.finding_url(finding));
        format!("{} <{url}|Open the finding>", escape_slack(&text))
    }

    fn finding_url(&self, finding: &StoredFinding) -> String {
        format!("{}/finding?id={}", self.address, finding.facts.id)
    }

    /// Derives the ID from the findings and their causes, so that a receiver can drop duplicates.
    fn message_id(&self, findings: &[&StoredFinding]) -> String {
        let names = findings.iter().map(|finding| {
            let basis = &finding.announcement.basis;
            let after = finding.announcement.after.unwrap_or(0);
            format!("{} {basis} {after}\n", finding.facts.id)
        });
        format!(
            "msg_{}",
            short_digest(&[self.ledger, &names.collect::<String>()])
        )
    }
}

fn slack_body(text: &str) -> Value {
    json!({ "text": text, "unfurl_links": false })
}

/// Keeps recorded text from becoming a link or a mention, such as `<!channel>`.
fn escape_slack(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

impl Message {
    /// Returns the header `webhook-signature`: for each secret, the HMAC-SHA256 of
    /// `<id>.<seconds>.<body>`.
    pub(super) fn signature(&self, secrets: &[Vec<u8>], seconds: u64) -> String {
        let signed = format!("{}.{seconds}.{}", self.id, self.body);
        let signatures = secrets.iter().map(|secret| {
            let mac = Hmac::<Sha256>::new_from_slice(secret)
                .expect("invariant: HMAC takes keys of any length");
            format!(
                "v1,{}",
                STANDARD.encode(mac.chain_update(&signed).finalize().into_bytes())
            )
        });
        signatures.collect::<Vec<_>>().join(" ")
    }
}
