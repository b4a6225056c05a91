//! Decision IDs that are derived from a record itself, for want of an ID of its own.
//!
//! On disk such an ID is the hex digits of the record's `source_id`, a plain digest of a log line
//! or the like. Anybody could test guesses against it, so the ledger gets it keyed.

use candor_client::Client;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Subject;

use crate::journaled::JournaledRecord;

/// The subjects that stand for one derived ID.
pub(crate) struct DerivedSubjects {
    /// The subject to write.
    pub(crate) subject: Subject,
    /// Those under which earlier keys, or none, may have recorded it.
    pub(crate) earlier: Vec<Subject>,
}

impl DerivedSubjects {
    /// Returns `None` unless `subject` is derived from `pending`, or from its stand-in.
    pub(crate) fn detect(
        subject: &Subject,
        pending: &JournaledRecord,
        client: &Client,
    ) -> Option<Self> {
        let Subject::Decision(id) = subject else {
            return None;
        };

        let digest = TaggedDigest::parse(id).ok()?;
        let source_id = pending.fields().get("source_id");
        let is_source_id = source_id.is_some_and(|id| *id == digest.to_string());
        if !is_source_id && digest != pending.to_pending().digest() {
            return None;
        }

        let mut subjects = client
            .under_each_key(digest)
            .into_iter()
            .map(|digest| Subject::Decision(hex::encode(digest.bytes)));
        Some(Self {
            subject: subjects.next()?,
            earlier: subjects.collect(),
        })
    }
}
