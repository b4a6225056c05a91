//! A revoked answer, as the reader of a case learns of it.

use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::internal::revocation;
use candor_records::record::view::seconds;

use crate::response::recorded::Recorded;

/// The calls that a sentence names.
const CALLS_NAMED_MAX: usize = 5;

/// An answer that some calls got, and that stands revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RevokedAnswer {
    /// The records of those calls, or else the writes that cached the answer.
    pub calls: Vec<Seq>,
    /// The entry that revoked it.
    pub revocation: Recorded,
}

impl RevokedAnswer {
    /// Returns the reason that was given.
    pub fn reason(&self) -> &str {
        revocation::reason(&self.revocation.entry).unwrap_or_default()
    }

    /// Returns the object that the command line and the JSON API show.
    pub fn to_json(&self) -> serde_json::Value {
        let entry = &self.revocation.entry;
        serde_json::json!({
            "calls": self.calls.iter().map(|seq| seq.0).collect::<Vec<_>>(),
            "entry": entry.seq.0,
            "time": entry.time.to_string(),
            "actor": entry.actor,
            "reason": self.reason(),
        })
    }

    /// Describes it in one sentence, which is escaped.
    pub fn describe(&self) -> String {
        let named = self.calls.iter().take(CALLS_NAMED_MAX);
        let mut calls: Vec<_> = named.map(|seq| format!("entry {seq}")).collect();
        if let more @ 1.. = self.calls.len() - calls.len() {
            calls.push(format!("{more} more"));
        }

        let entry = &self.revocation.entry;
        format!(
            "The answer in {} was revoked at {} by {}, with the reason \"{}\" (entry {}).",
            calls.join(", "),
            seconds(entry.time),
            escaped(&entry.actor),
            escaped(self.reason()),
            entry.seq
        )
    }
}
