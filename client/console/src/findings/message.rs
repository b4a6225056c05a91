//! The messages of webhooks, and their signatures.
//!
//! The format is [Standard Webhooks](https://www.standardwebhooks.com) 1.0.0. A message leaves the
//! console's control, so it quotes no record of a case, and names no person and no actor.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};
use sha2::Sha256;

use super::board::{Finding, digest_of};
use super::measures::quoted;
use super::settings::{Format, Webhook};
use crate::replica::now;

/// The number of findings that one message for Slack lists. It counts the others.
const SLACK_LINES_MAX: usize = 10;

pub(super) struct Message {
    /// The same in every attempt, and after the console's directory was rebuilt.
    pub(super) id: String,
    pub(super) body: String,
}

/// The console that messages come from.
pub(super) struct Sender<'s> {
    /// Its origin and tenant.
    pub(super) ledger: &'s str,
    pub(super) tenant: &'s str,
    pub(super) address: &'s str,
}

impl Sender<'_> {
    /// Announces one finding in the standard format.
    pub(super) fn standard(&self, webhook: &Webhook, finding: &Finding) -> Message {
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
            "url": self.url_of(finding),
        });
        if let Some(data) = data.as_object_mut().filter(|_| webhook.case_ids) {
            data.insert("case".to_owned(), facts.case.clone().into());
        }

        let name = if finding.announcement.is_first {
            "finding.opened"
        } else {
            "finding.reopened"
        };
        let body =
            json!({ "type": name, "timestamp": finding.announced().to_string(), "data": data });
        Message {
            id: self.id_of(&[finding]),
            body: body.to_string(),
        }
    }

    /// Announces any number of findings at once, because Slack takes one message per second.
    pub(super) fn slack(&self, webhook: &Webhook, findings: &[&Finding]) -> Message {
        let mut urgent = findings.to_vec();
        urgent.sort_by_key(|finding| finding.facts.kind);
        let listed = urgent.iter().take(SLACK_LINES_MAX);
        let mut lines: Vec<_> = listed
            .map(|finding| self.slack_line(webhook, finding))
            .collect();
        if findings.len() > lines.len() {
            let more = findings.len() - lines.len();
            let url = slack_escaped(self.address);
            lines.push(format!(
                "And {more} more. <{url}/findings|Open all findings>"
            ));
        }

        Message {
            id: self.id_of(findings),
            body: slack_body(&lines.join("\n")).to_string(),
        }
    }

    pub(super) fn test(&self, webhook: &Webhook) -> Message {
        let text = "This is a test message from the Candor console.";
        let body = match webhook.format {
            Format::Slack => slack_body(text),
            Format::Standard => json!({
                "type": "test", "timestamp": now().to_string(), "data": { "summary": text, "tenant": self.tenant },
            }),
        };
        let id = format!("msg_{}", hex::encode(rand::random::<[u8; 10]>()));
        Message {
            id,
            body: body.to_string(),
        }
    }

    fn slack_line(&self, webhook: &Webhook, finding: &Finding) -> String {
        let facts = &finding.facts;
        let names = [
            Some(("tenant", self.tenant.to_owned())),
            facts.model_version().map(|model| ("model", model)),
            facts
                .case
                .clone()
                .filter(|_| webhook.case_ids)
                .map(|case| ("case", case)),
        ];
        let names = names
            .iter()
            .flatten()
            .map(|(what, name)| format!("{what} {}", quoted(name)));
        let again = if finding.announcement.is_first {
            ""
        } else {
            ", open again"
        };
        let names = names.collect::<Vec<_>>().join(", ");
        let text = format!("*{}{again}* ({names}): {}", facts.kind, facts.summary);
        let url = slack_escaped(&self.url_of(finding));
        format!("{} <{url}|Open the finding>", slack_escaped(&text))
    }

    fn url_of(&self, finding: &Finding) -> String {
        format!("{}/finding?id={}", self.address, finding.facts.id)
    }

    fn id_of(&self, findings: &[&Finding]) -> String {
        let names = findings.iter().map(|it| {
            let basis = &it.announcement.basis;
            let after = it.announcement.after.unwrap_or(0);
            format!("{} {basis} {after}\n", it.facts.id)
        });
        format!(
            "msg_{}",
            digest_of(&[self.ledger, &names.collect::<String>()])
        )
    }
}

fn slack_body(text: &str) -> Value {
    json!({ "text": text, "unfurl_links": false })
}

/// Keeps recorded text from becoming a link or a mention, such as `<!channel>`.
fn slack_escaped(text: &str) -> String {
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
            let mac = Hmac::<Sha256>::new_from_slice(secret);
            let mac = mac.expect("invariant: HMAC takes keys of any length");
            format!(
                "v1,{}",
                STANDARD.encode(mac.chain_update(&signed).finalize().into_bytes())
            )
        });
        signatures.collect::<Vec<_>>().join(" ")
    }
}
