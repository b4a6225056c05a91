//! Lifecycles: all entries about one subject.

use std::collections::BTreeSet;
use std::sync::Arc;

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry, Subject, Write};
use candor_ledger::evidence::{Claim, Evidence, EvidenceBuilder, EvidenceError};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::tree::NodeHash;
use candor_records::judge::timeline::irregular_model_events;
use candor_records::record::schema::{HoldAction, RecordKind, field};

use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::request::record::KEY_ROLE;

/// The entries about one subject, each proved to be included in the log, with no gaps between them.
///
/// It is not proved that the last entry listed is the latest one. See [`AuditTrail::caveat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditTrail {
    /// The log's origin.
    pub origin: String,
    /// The tenant that owns the entries.
    pub tenant: String,
    /// The subject of the entries.
    pub subject: Subject,
    /// The entries, oldest first, starting with the subject's first event.
    pub entries: Vec<TrailEntry>,
    /// The checkpoint for all proofs, or `None` if no entry is sealed yet.
    pub checkpoint: Option<Arc<VerifiedCheckpoint>>,
}

/// One event of a lifecycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrailEntry {
    /// The entry.
    pub entry: Entry,
    /// The entry's bytes, without LF.
    pub line: Vec<u8>,
    /// The verified inclusion path. `None` for an entry newer than the checkpoint, which only the
    /// responding node asserts.
    pub path: Option<Vec<NodeHash>>,
}

impl AuditTrail {
    /// States in plain language that the trail is not proved to be complete.
    pub fn caveat(&self) -> String {
        match &self.checkpoint {
            Some(checkpoint) => format!(
                "complete: not proved (events newer than the checkpoint of {} could exist)",
                checkpoint.sealed()
            ),
            None => "complete: not proved (no event is in a signed checkpoint yet)".to_owned(),
        }
    }

    /// Returns the record that placed this subject under legal hold, unless a later one lifted it.
    /// Contents under a hold must not be erased.
    pub fn hold(&self) -> Option<&TrailEntry> {
        standing_hold(&self.entries)
    }

    /// Returns whether the subject was under legal hold when this entry was written.
    pub(crate) fn was_held_at(&self, seq: Seq) -> bool {
        let earlier = self.entries.iter().filter(|event| event.entry.seq < seq);
        standing_hold(earlier).is_some()
    }

    /// Returns the model events that are irregular, such as a deployment without an approval, each
    /// with its entry and a description.
    pub fn irregular_model_events(&self) -> Vec<(Seq, String)> {
        irregular_model_events(self.entries.iter().map(|event| &event.entry))
    }

    /// Returns the digests of a record's contents that have not been erased. The content key comes
    /// last, because the others are unreadable without it.
    pub fn remaining_contents(&self, record: Seq) -> Vec<[u8; 32]> {
        let entry = self.entries.iter().find(|event| event.entry.seq == record);
        let Some(Body::RecordAdd(record)) = entry.map(|event| &event.entry.body) else {
            return Vec::new();
        };

        let is_erased = |digest: &[u8; 32]| {
            self.entries.iter().any(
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

    /// Returns the latest accepted write.
    pub fn newest_write(&self) -> Option<(&TrailEntry, &Write)> {
        self.writes().next_back()
    }

    /// Returns the subject, if it is a fingerprint.
    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        match self.subject {
            Subject::Fingerprint(fingerprint) => Some(fingerprint),
            _ => None,
        }
    }

    /// Returns the accepted writes, oldest first.
    pub(crate) fn writes(&self) -> impl DoubleEndedIterator<Item = (&TrailEntry, &Write)> {
        self.entries
            .iter()
            .filter_map(|event| match &event.entry.body {
                Body::Write(write) => Some((event, &**write)),
                _ => None,
            })
    }

    /// Returns the write that created a version. Later ones renew it.
    pub(crate) fn first_write_of(&self, version: u64) -> Option<&TrailEntry> {
        let (event, _) = self.writes().find(|(_, write)| write.version == version)?;
        Some(event)
    }

    /// Returns the revocation of the newest result, unless it was reinstated.
    pub(crate) fn standing_revocation(&self) -> Option<&TrailEntry> {
        let changes_state = |event: &&TrailEntry| {
            let body = &event.entry.body;
            matches!(body, Body::Write(_) | Body::Revoke(_) | Body::Reinstate(_))
        };
        let last = self.entries.iter().rev().find(changes_state)?;
        matches!(last.entry.body, Body::Revoke(_)).then_some(last)
    }

    /// Builds evidence that anyone with the public keys can verify offline, from the sealed events
    /// and the outputs that the caller supplies. It claims only what is provable: that these events
    /// have no gaps, and the values. Whether a newer event exists is for the verifier to judge. It
    /// includes the genesis entry, for a policy that pins it, and the receipts of membership
    /// changes, so that an older trust policy also verifies it.
    ///
    /// With a tenant key, the values must be the ciphertext from [`crate::TenantKey::seal`], not
    /// the plaintext that a get returned.
    ///
    /// # Errors
    /// [`EvidenceError`] if nothing is sealed yet, if no sealed write matches a value, or if a
    /// limit of the format is exceeded.
    pub fn evidence(&self, values: &[&[u8]]) -> Result<Evidence, EvidenceError> {
        let subject = self.subject.to_string();
        let mut builder = EvidenceBuilder::new(&self.origin, &self.tenant, &subject);
        let Some(checkpoint) = &self.checkpoint else {
            return builder.finish();
        };

        let note = checkpoint.note().encode();
        let sealed = || {
            self.entries
                .iter()
                .filter_map(|event| Some((event, event.path.as_ref()?)))
        };
        for (event, path) in sealed() {
            let line = String::from_utf8_lossy(&event.line);
            builder = builder.entry(&line, event.entry.seq, path, (&note, checkpoint.size()));
        }

        if let Some((line, path)) = &checkpoint.genesis {
            builder = builder.entry(line, Seq(0), path, (&note, checkpoint.size()));
        }
        if let (Some((first, _)), Some((last, _))) = (sealed().next(), sealed().next_back()) {
            builder = builder.claim(Claim::SubjectLifecycle {
                from_n: first.entry.n,
                to_n: last.entry.n,
            });
        }

        for (index, value) in values.iter().enumerate() {
            let seq = self.find_write(value).ok_or_else(|| EvidenceError::Field {
                at: format!("values[{index}]"),
                problem: "no sealed write of this subject matches it; if the result is stored \
                         encrypted, pass the ciphertext"
                    .to_owned(),
            })?;
            builder = builder.value(value).claim(Claim::Value { seq });
        }

        // Evidence about the log itself already includes these entries.
        if self.subject != Subject::Ledger {
            for change in &checkpoint.changes {
                let line = String::from_utf8_lossy(&change.entry);
                let proof = &change.proof;
                // The evidence keeps the size of its own checkpoint, which is at least as recent.
                let note = (&*proof.note.encode(), checkpoint.size());
                builder = builder.entry(&line, proof.index, &proof.path, note);
            }
        }
        builder.finish()
    }

    /// Proves each of the `shown` entries by itself, because they may have gaps.
    pub(crate) fn extract(mut self, shown: &BTreeSet<Seq>) -> Result<Evidence, EvidenceError> {
        self.entries
            .retain(|event| shown.contains(&event.entry.seq));
        let mut evidence = self.evidence(&[])?;
        let sealed = self.entries.iter().filter(|event| event.path.is_some());
        let claims = sealed.map(|event| Claim::Entry {
            seq: event.entry.seq,
        });
        evidence.claims = claims.collect();
        Ok(evidence)
    }

    /// Finds the latest sealed write of a value.
    fn find_write(&self, value: &[u8]) -> Option<Seq> {
        let digest = sha3_256(value);
        let writes_value = |event: &&TrailEntry| match &event.entry.body {
            Body::Write(write) => event.path.is_some() && write.output_hash == digest,
            _ => false,
        };
        let event = self.entries.iter().rev().find(writes_value)?;
        Some(event.entry.seq)
    }
}

/// Returns the last of these entries that is a hold, unless it lifts one.
fn standing_hold<'t>(entries: impl IntoIterator<Item = &'t TrailEntry>) -> Option<&'t TrailEntry> {
    let mut standing = None;
    for event in entries {
        if let Body::RecordAdd(record) = &event.entry.body
            && record.kind == RecordKind::Hold
        {
            let is_lifted = field::HOLD_ACTION.read(&record.record) == Some(HoldAction::Lift);
            standing = (!is_lifted).then_some(event);
        }
    }
    standing
}
