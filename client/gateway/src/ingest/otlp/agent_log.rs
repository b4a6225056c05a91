//! The records that the logs of all coding agents become.
//!
//! An agent may put personal data into any attribute. So only listed attributes are read, and
//! only single words of them become permanent.

use candor_ledger::time::Micros;
use candor_records::record::schema::RecordKind;

use super::attributes::{Attributes, is_word};
use super::draft::{Draft, PROMPT};
use crate::json::record_fields;

/// Stands for a name that is missing, or that is not safe to make permanent.
const UNKNOWN: &str = "unknown";

/// One log record or span of an agent.
pub(super) struct Event<'a> {
    /// The event's name, without the agent's prefix.
    pub(super) name: &'a str,
    pub(super) time: Micros,
    pub(super) attributes: &'a Attributes,
}

impl Event<'_> {
    pub(super) fn name_or_unknown(&self, attribute: &str) -> String {
        self.attributes
            .word(&[attribute])
            .unwrap_or_else(|| UNKNOWN.to_owned())
    }

    /// Returns the model, whose name may have an organisation before it and a version after it.
    pub(super) fn model(&self) -> String {
        let is_model = |text: &String| {
            let (name, version) = text.split_once('@').unwrap_or((text, ""));
            let is_part = |part: &str| is_word(part) && part.starts_with(char::is_alphanumeric);
            name.split('/').all(is_part) && version.bytes().all(|byte| byte.is_ascii_digit())
        };
        let model = self.attributes.text(&["model", "model_name"]);
        // Claude Code appends the size of a larger context window, which is no part of the name.
        model
            .map(|name| name.trim_end_matches("[1m]").to_owned())
            .filter(is_model)
            .unwrap_or_else(|| UNKNOWN.to_owned())
    }

    pub(super) fn duration_ms(&self) -> Option<u64> {
        self.attributes.count(&["duration_ms"])
    }

    /// Returns the time at which the work began that the event reports.
    pub(super) fn start(&self) -> String {
        let micros = self.duration_ms().unwrap_or(0).saturating_mul(1_000);
        Micros(self.time.0.saturating_sub(micros)).to_string()
    }

    pub(super) fn is_success(&self) -> Option<bool> {
        self.attributes.text(&["success"])?.parse().ok()
    }

    /// Returns a text, unless the agent was told to withhold it.
    pub(super) fn content(&self, attribute: &str) -> Option<String> {
        let text = self.attributes.text(&[attribute]);
        text.filter(|text| !matches!(text.as_str(), "[REDACTED]" | "<REDACTED>"))
    }

    pub(super) fn prompt(&self) -> Draft {
        let fields = record_fields! { PROMPT_LENGTH: self.attributes.count(&["prompt_length"]) };
        Draft::new(RecordKind::UserPrompt, fields).with_content(PROMPT, self.content("prompt"))
    }

    /// Builds the record of a permission decision. It is never a `review`, and names no approver:
    /// with nobody present, agents still give the user as the source.
    pub(super) fn permission(&self, allowed: &[&str], denied: &[&str]) -> Draft {
        let stated = self.attributes.word(&["decision"]);
        let permission = match stated.as_deref() {
            Some(word) if allowed.contains(&word) => "allowed",
            Some(word) if denied.contains(&word) => "denied",
            _ => UNKNOWN,
        };

        let fields = record_fields! {
            STATED_DECIDER: self.attributes.word(&["source"]),
            STATED_PERMISSION: stated,
            TOOL_PERMISSION: permission,
        };
        Draft::new(RecordKind::ToolPermission, fields)
    }
}
