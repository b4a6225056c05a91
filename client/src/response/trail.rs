//! Lifecycles: all entries about one subject.

use std::sync::Arc;

use candor_ledger::canonical::Value;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry, Subject, Write};
use candor_ledger::evidence::{Claim, Evidence, EvidenceBuilder, EvidenceError};
use candor_ledger::ids::Seq;
use candor_ledger::tree::NodeHash;

use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::request::record::KEY_ROLE;

/// The entries about one subject, each proved to lie in the log, without a hole between them.
///
/// That the newest shown is the newest there is, is not proved: see [`AuditTrail::caveat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditTrail {
    /// The log.
    pub origin: String,
    /// Whose entries.
    pub tenant: String,
    /// About what.
    pub subject: Subject,
    /// Oldest first; the first is the subject's first event.
    pub entries: Vec<TrailEntry>,
    /// The checkpoint of all proofs; `None` when no entry is sealed yet.
    pub checkpoint: Option<Arc<VerifiedCheckpoint>>,
}

/// One event of a lifecycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrailEntry {
    /// The entry.
    pub entry: Entry,
    /// Its bytes, without LF.
    pub line: Vec<u8>,
    /// Its verified inclusion path; `None` for an entry newer than the checkpoint, which is the
    /// answering node's word.
    pub path: Option<Vec<NodeHash>>,
}

impl AuditTrail {
    /// Where the verified list ends, in words: what it does not prove.
    pub fn caveat(&self) -> String {
        match &self.checkpoint {
            Some(under) => format!(
                "complete: not proved (events newer than the checkpoint of {} could exist)",
                under.sealed()
            ),
            None => "complete: not proved (no event is under a checkpoint yet)".to_owned(),
        }
    }

    /// The record that put this case on hold, if no later one has lifted it: its texts must not be erased.
    pub fn hold(&self) -> Option<&TrailEntry> {
        let holds = |event: &&TrailEntry| match &event.entry.body {
            Body::RecordAdd(record) => record.kind == "hold",
            _ => false,
        };
        let last = self.entries.iter().rev().find(holds)?;
        let Body::RecordAdd(record) = &last.entry.body else {
            return None;
        };
        let action = record.record.get("action").and_then(Value::as_str);
        (action != Some("lift")).then_some(last)
    }

    /// The digests of what a record has beside the ledger and nobody has erased. The key, without which nothing else
    /// of it can be read, comes last.
    pub fn contents_left(&self, record: Seq) -> Vec<[u8; 32]> {
        let entry = self.entries.iter().find(|event| event.entry.seq == record);
        let Some(Body::RecordAdd(record)) = entry.map(|event| &event.entry.body) else {
            return Vec::new();
        };
        let is_erased = |digest: &[u8; 32]| {
            let mut entries = self.entries.iter();
            entries.any(
                |event| matches!(&event.entry.body, Body::Erase(erase) if erase.digest == *digest),
            )
        };
        let (keys, others): (Vec<_>, Vec<_>) = record
            .content
            .iter()
            .partition(|(role, _)| *role == KEY_ROLE);
        let digests = others
            .into_iter()
            .chain(keys)
            .map(|(_, content)| content.digest);
        digests.filter(|digest| !is_erased(digest)).collect()
    }

    /// The newest accepted write.
    pub fn newest_write(&self) -> Option<(&TrailEntry, &Write)> {
        self.entries
            .iter()
            .rev()
            .find_map(|event| match &event.entry.body {
                Body::Write(write) => Some((event, &**write)),
                _ => None,
            })
    }

    /// The sealed events in the form that anyone with the public keys can check offline, with the
    /// bytes of outputs that the caller adds. It claims what can be proved: that these events are
    /// unbroken, and the values. That no newer one exists is for the verifier to judge. It includes
    /// the receipts of membership changes, so that an older policy verifies it too.
    ///
    /// With a tenant key the values are ciphertext: what [`crate::TenantKey::seal`] gives, not what a
    /// get returned.
    ///
    /// # Errors
    /// [`EvidenceError`] when nothing is sealed yet, for a value that no sealed write names, and when a
    /// limit of the format is reached.
    pub fn evidence(&self, values: &[&[u8]]) -> Result<Evidence, EvidenceError> {
        let subject = self.subject.to_string();
        let mut builder = EvidenceBuilder::new(&self.origin, &self.tenant, &subject);
        if let Some(under) = &self.checkpoint {
            let note = under.note().encode();
            let sealed = || {
                self.entries
                    .iter()
                    .filter_map(|event| Some((event, event.path.as_ref()?)))
            };
            for (event, path) in sealed() {
                let line = String::from_utf8_lossy(&event.line);
                builder = builder.entry(&line, event.entry.seq, path, (&note, under.size()));
            }
            if let (Some((first, _)), Some((last, _))) = (sealed().next(), sealed().next_back()) {
                builder = builder.claim(Claim::SubjectLifecycle {
                    from_n: first.entry.n,
                    to_n: last.entry.n,
                });
            }
            for (at, value) in values.iter().enumerate() {
                let seq = self.write_of(value).ok_or_else(|| EvidenceError::Field {
                    at: format!("values[{at}]"),
                    problem: "no sealed write of this subject names it; is it plain text of what \
                              is stored as ciphertext?"
                        .to_owned(),
                })?;
                builder = builder.value(value).claim(Claim::Value { seq });
            }
            // Evidence about the log itself has these entries already.
            for change in under
                .changes
                .iter()
                .filter(|_| self.subject != Subject::Ledger)
            {
                let (line, proof) = (String::from_utf8_lossy(&change.entry), &change.proof);
                // The size of the evidence stays that of its own checkpoint, which is no older.
                let note = (&*proof.note.encode(), under.size());
                builder = builder.entry(&line, proof.index, &proof.path, note);
            }
        }
        builder.finish()
    }

    /// The newest sealed write that names a value.
    fn write_of(&self, value: &[u8]) -> Option<Seq> {
        let digest = sha3_256(value);
        let names = |event: &&TrailEntry| match &event.entry.body {
            Body::Write(write) => event.path.is_some() && write.output_hash == digest,
            _ => false,
        };
        let event = self.entries.iter().rev().find(names)?;
        Some(event.entry.seq)
    }
}
