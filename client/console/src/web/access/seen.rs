//! Refuses a form whose subject has changed since its page was shown.
//!
//! A form carries the state of its subject in the hidden field `seen`. After a refusal its page is
//! shown again, with what was typed and with the new state, so that it can be sent once more.

use std::fmt::Display;

use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use serde::Serialize;
use serde_json::Value;

use crate::web::page::form::{Fields, invalid};

const FIELD: &str = "seen";

impl Fields {
    /// Fails unless the page showed this state of `what`, such as "the draft".
    pub(in crate::web) fn require_seen(
        &self,
        state: impl Display,
        what: &str,
    ) -> anyhow::Result<()> {
        self.refuse_unless(self.get(FIELD) == state.to_string(), what)
    }

    /// Like [`Self::require_seen`], for a form whose typed values hide the saved ones when it is
    /// shown again. The error therefore lists those.
    pub(in crate::web) fn require_seen_values(
        &self,
        state: impl Display,
        what: &str,
        saved: &impl Serialize,
    ) -> anyhow::Result<()> {
        let Err(error) = self.require_seen(state, what) else {
            return Ok(());
        };
        let saved = describe(&serde_json::to_value(saved)?);
        let message = format!(
            "{error} This is saved now, and your form would replace it: {}.",
            escaped(&saved)
        );
        Err(invalid(FIELD, message))
    }

    /// Like [`Self::require_seen`], for a state that is the newest entry which the page showed.
    pub(in crate::web) fn require_seen_entry(&self, seq: Seq, what: &str) -> anyhow::Result<()> {
        self.refuse_unless(self.seen_entry() >= Some(seq), what)
    }

    pub(in crate::web) fn seen_entry(&self) -> Option<Seq> {
        self.get(FIELD).parse().ok().map(Seq)
    }

    fn refuse_unless(&self, is_current: bool, what: &str) -> anyhow::Result<()> {
        // A script has opened no page, and means its request.
        let is_script = !self.has("page") && !self.has(FIELD);
        if is_current || is_script {
            return Ok(());
        }
        Err(stale(what))
    }
}

/// Returns the error of a form whose user has not seen a change of `what`.
pub(in crate::web) fn stale(what: &str) -> anyhow::Error {
    let message = format!(
        "Nothing was recorded, because {what} changed after you had opened the page. Read it again, \
         and then decide."
    );
    invalid(FIELD, message)
}

/// Lists the parts of a value that are set.
fn describe(value: &Value) -> String {
    let parts: Vec<_> = match value {
        Value::Null | Value::Bool(false) => return String::new(),
        Value::Bool(true) => return "yes".to_owned(),
        Value::String(text) => return text.clone(),
        Value::Number(number) => return number.to_string(),
        Value::Array(items) => items.iter().map(describe).collect(),
        Value::Object(members) => {
            let described = members
                .iter()
                .map(|(name, member)| (name, describe(member)));
            let set = described.filter(|(_, text)| !text.is_empty());
            set.map(|(name, text)| format!("{} {text}", name.replace('_', " ")))
                .collect()
        }
    };
    match parts.as_slice() {
        [] | [_] => parts.concat(),
        _ => format!("({})", parts.join("; ")),
    }
}
