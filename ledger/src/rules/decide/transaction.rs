//! A command in progress: entries appended one by one, each against the state that the previous one
//! left.

use super::ruling::{DecideError, Ruling, SealDue, ValueName};
use crate::fast;
use crate::rules::evolve::{Digests, Effects, advance};
use crate::rules::expiry::Context;
use crate::rules::operation::{Request, Stamp};
use crate::rules::outcome::Outcome;
use crate::rules::overlay::Overlay;
use crate::rules::state::{
    Edits, Key, Lifecycle, LogState, Record, Response, ResultRecord, StateView, ViewError,
    get_lifecycle, get_log,
};
use candor_verify::digest::{ChainHash, sha3_256_parts};
use candor_verify::entry::{Body, ENTRY_LEN_MAX, Entry, LOG_ACTOR, Nonce, Seal, Subject};
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::{RequestId, Seq, TreeSize};
use candor_verify::time::Micros;

/// The entries of one command so far, and the state after them.
pub(super) struct Transaction<'a, V> {
    /// All records except the log's own, which every entry changes.
    view: Overlay<'a, V>,
    log: Option<LogState>,
    stamp: &'a Stamp,
    entries: Vec<(Entry, Vec<u8>)>,
    values: Vec<ValueName>,
    erased: Vec<(String, [u8; 32])>,
    /// That of the current item.
    pub(super) context: Context,
}

/// The tenant, subject, actor and request id of a new entry.
pub(super) struct Author<'a> {
    pub(super) tenant: &'a str,
    pub(super) subject: Subject,
    pub(super) actor: &'a str,
    pub(super) request_id: Option<RequestId>,
    /// The subject's lifecycle, if the caller has already read it; `n` is 0 if it has no entries.
    pub(super) before: Option<Lifecycle>,
    /// The request's digest, if the caller has already computed it.
    pub(super) digest: Option<[u8; 32]>,
}

/// An entry that was appended.
pub(super) struct AppendedEntry {
    pub(super) seq: Seq,
    pub(super) time: Micros,
    pub(super) response: Option<Response>,
}

impl<'a> Author<'a> {
    /// The author of the log's entries about itself.
    pub(super) fn log() -> Self {
        Self {
            tenant: "",
            subject: Subject::Ledger,
            actor: LOG_ACTOR,
            request_id: None,
            before: None,
            digest: None,
        }
    }

    /// The author of the log's entries about a tenant's subject.
    pub(super) fn log_about(tenant: &'a str, subject: Subject) -> Self {
        Self {
            tenant,
            subject,
            ..Author::log()
        }
    }
}

impl<'a, V: StateView> Transaction<'a, V> {
    pub(super) fn new(view: &'a V, stamp: &'a Stamp, items: usize) -> Result<Self, ViewError> {
        Ok(Self {
            view: Overlay::new(view),
            log: get_log(view)?,
            stamp,
            entries: Vec::with_capacity(items.saturating_add(1)),
            values: Vec::new(),
            erased: Vec::new(),
            context: Context::default(),
        })
    }

    /// Returns the state after the entries so far, except for the log's own record.
    pub(super) fn view(&self) -> &Overlay<'a, V> {
        &self.view
    }

    /// The log after the entries so far; `None` before genesis.
    pub(super) fn log(&self) -> Option<&LogState> {
        self.log.as_ref()
    }

    /// Returns the next entry's time, which never goes backwards.
    pub(super) fn time(&self) -> Micros {
        let last = self.log.as_ref().map_or(Micros(0), |log| log.time);
        self.stamp.time.max(last).min(Micros::MAX)
    }

    /// Schedules a value for storage outside the ledger.
    pub(super) fn schedule_value(&mut self, value: ValueName) {
        self.values.push(value);
    }

    /// Schedules a stored value for erasure.
    pub(super) fn erase(&mut self, tenant: &str, digest: [u8; 32]) {
        self.erased.push((tenant.to_owned(), digest));
    }

    /// Builds the next entry and applies it with `evolve`, so an entry that an audit would reject
    /// can never be appended.
    pub(super) fn append(
        &mut self,
        author: Author<'_>,
        body: Body,
    ) -> Result<AppendedEntry, DecideError> {
        let before = self.lifecycle_before(&author)?;
        let request = author.digest;
        let (entry, encoded) = self.compose(author, before, body);
        check_form(&entry, &encoded)?;

        // The subject of a write was computed from its fields.
        let fingerprint = match (&entry.body, &entry.subject) {
            (Body::Write(_), Subject::Fingerprint(fingerprint)) => Some(*fingerprint),
            _ => None,
        };
        let digests = Digests {
            head: ChainHash::of(&encoded),
            fingerprint,
            request,
        };
        let Effects { edits, response } =
            advance(&self.view, &mut self.log, &entry, &digests, &self.context)?;
        self.view.apply_edits(edits);

        let seq = entry.seq;
        let time = entry.time;
        self.entries.push((entry, encoded));
        Ok(AppendedEntry {
            seq,
            time,
            response,
        })
    }

    /// Appends a lookup's entry. The caller has read the result, and must record the new lifecycle
    /// with [`Self::update_lifecycle`]. This skips `evolve`, which would repeat those reads for
    /// each lookup; tests replay such commands through it.
    pub(super) fn append_lookup(
        &mut self,
        request: &Request,
        fingerprint: Fingerprint,
        before: Lifecycle,
        body: Body,
    ) -> AppendedEntry {
        let author = Author {
            tenant: &request.tenant,
            subject: Subject::Fingerprint(fingerprint),
            actor: &request.actor,
            request_id: Some(request.request_id),
            before: None,
            digest: None,
        };
        let before = Some(before).filter(|before| before.n > 0);
        let (entry, encoded) = self.compose(author, before, body);

        let seq = entry.seq;
        let time = entry.time;
        if let Some(log) = &mut self.log {
            log.advance_past(seq, time, ChainHash::of(&encoded));
        }

        self.entries.push((entry, encoded));
        AppendedEntry {
            seq,
            time,
            response: None,
        }
    }

    /// Stores a result's record in which only the lifecycle changed.
    pub(super) fn update_lifecycle(
        &mut self,
        tenant: &str,
        fingerprint: Fingerprint,
        result: ResultRecord,
    ) {
        let mut edits = Edits::default();
        let lifecycle = result.lifecycle;
        edits.update_lifecycle(tenant.to_owned(), fingerprint, result, lifecycle);
        self.view.apply_edits(edits);
    }

    /// The next entry and its bytes.
    fn compose(
        &self,
        author: Author<'_>,
        before: Option<Lifecycle>,
        body: Body,
    ) -> (Entry, Vec<u8>) {
        let (seq, prev) = match &self.log {
            None => (Seq(0), ChainHash::EMPTY),
            Some(log) => (Seq(log.size.0), log.head),
        };
        let entry = Entry {
            seq,
            prev,
            time: self.time(),
            tenant: author.tenant.to_owned(),
            subject: author.subject,
            n: before.map_or(0, |before| before.n).saturating_add(1),
            subject_prev: before.map(|before| before.last),
            actor: author.actor.to_owned(),
            request_id: author.request_id,
            nonce: self.nonce(),
            body,
        };

        let encoded = fast::encode(&entry);
        (entry, encoded)
    }

    /// Returns the subject's lifecycle before its next entry.
    fn lifecycle_before(&self, author: &Author<'_>) -> Result<Option<Lifecycle>, ViewError> {
        match (author.before, &author.subject) {
            (Some(before), _) => Ok(Some(before).filter(|before| before.n > 0)),
            (None, Subject::Ledger) => Ok(self.log.as_ref().map(|log| log.lifecycle)),
            (None, subject) => get_lifecycle(&self.view, author.tenant, subject),
        }
    }

    /// Appends the seal that closes the group; nothing before genesis.
    pub(super) fn seal(&mut self) -> Result<Option<SealDue>, DecideError> {
        let Some(LogState {
            keyset, last_seal, ..
        }) = self.log
        else {
            return Ok(None);
        };

        let seal = Seal {
            keyset: keyset.id,
            prev_seal: last_seal,
        };
        let appended = self.append(Author::log(), Body::Seal(seal))?;
        Ok(Some(SealDue {
            size: TreeSize(appended.seq.0.saturating_add(1)),
            time: appended.time,
            keyset: keyset.id,
            keyset_seq: keyset.seq,
        }))
    }

    pub(super) fn finish(self, outcomes: Vec<Outcome>, seal: Option<SealDue>) -> Ruling {
        let (size, head) = match &self.log {
            Some(log) => (log.size, log.head),
            None => (TreeSize(0), ChainHash::EMPTY),
        };

        let mut changes = self.view.into_changes();
        if let Some(log) = self.log
            && !self.entries.is_empty()
        {
            changes.put(Key::Log, Some(Record::Log(Box::new(log))));
        }

        Ruling {
            entries: self.entries,
            outcomes,
            changes,
            seal,
            values: self.values,
            erased: self.erased,
            size,
            head,
        }
    }

    /// The first half of `SHA3-256("candor.nonce.v1" || seed || u32 count)`, where `count` is the
    /// number of entries that the command has made so far.
    fn nonce(&self) -> Nonce {
        let count = u32::try_from(self.entries.len())
            .expect("invariant: a command has fewer than 2^32 entries");
        let hash = sha3_256_parts(&[b"candor.nonce.v1", &self.stamp.seed, &count.to_be_bytes()]);
        Nonce(*hash.first_chunk().expect("invariant: half of 32 bytes"))
    }
}

/// Checks that an entry can be parsed, since an unreadable one would stop every auditor. Client
/// requests were validated by the parser's own functions; the log's own entries are rare, so they
/// are parsed again here.
fn check_form(entry: &Entry, encoded: &[u8]) -> Result<(), DecideError> {
    if encoded.len() > ENTRY_LEN_MAX {
        let len = encoded.len();
        return Err(DecideError::Bug(format!("an entry of `{len}` bytes")));
    }
    if entry.op().is_of_the_log() && Entry::parse(encoded).as_ref() != Ok(entry) {
        let op = entry.op();
        return Err(DecideError::Bug(format!(
            "an entry `{op}` that cannot be read"
        )));
    }
    Ok(())
}
