//! Adds records with packed contents, and remembers them as bases for the next turns.
//!
//! A packer builds only on what it has stored itself. So it never reads a content, and what it has
//! forgotten costs space, not correctness. `client/PRIVACY.md` specifies the format.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::packing::Form;
use candor_records::record::schema::{CaptureMethod, field};
use candor_records::transcript::wire::events::Framing;
use futures::StreamExt as _;
use tokio::time::Instant;

use self::bases::{Branches, NewPiece, Sharing};
use crate::client::Client;
use crate::error::{Error, Fault};
use crate::record::conceal::normalize_subject;
use crate::request::options::ChangeOptions;
use crate::request::parsed::ParsedRecord;
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;
use crate::write::prepare::{BYTES_MAX, PackedContents, PreparedRecords};

mod bases;
mod diff;
#[cfg(test)]
mod tests;

/// A shorter content is stored as it is.
const CONTENT_LEN_MIN: usize = 512;

/// Above this many remembered bytes, the cases that were idle longest are forgotten.
const MEMORY_BYTES_MAX: usize = 128 << 20;

/// The memory that a piece takes beside its bytes, roughly.
const PIECE_OVERHEAD_BYTES: usize = 1 << 10;

/// The time after which an idle case is forgotten, and with it any text that was erased since.
const IDLE_MAX: Duration = Duration::from_hours(1);

const SWEEP_INTERVAL: Duration = Duration::from_mins(1);
const CONCURRENT_CHECKS: usize = 32;
const DAY_MICROS: u64 = 86_400_000_000;

/// A writer that stores only what is new in each turn of a conversation.
pub(super) struct Packer {
    client: Client,
    cases: BTreeMap<Subject, CaseMemory>,
    /// An upper bound on the bytes in `cases`.
    bytes: usize,
    last_sweep: Instant,
    /// Whether the token may not list a case's entries, and so cannot tell that a base still exists.
    is_denied: bool,
}

struct CaseMemory {
    scopes: BTreeMap<Scope, Branches>,
    /// The day of the first piece. No chain spans two, so that retention waits less than a day for a
    /// later turn, and a token for certain days can read all their turns.
    day: u64,
    /// No entry of the case up to this one has erased a piece.
    checked: Seq,
    /// The position and time of the newest piece's entry.
    newest: (Seq, Micros),
    last_used: Instant,
}

/// The contents of one case that may share bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Scope {
    /// The fields that tell persons and callers apart, as JSON.
    parties: String,
    kind: String,
    role: String,
}

struct PackedContent {
    /// No two streams share enough to pay for comparing them.
    may_be_base: bool,
    scope: Scope,
    sharing: Sharing,
    whole: Bytes,
    piece: NewPiece,
}

/// Records that are sent together, so that none can be the base of another.
#[derive(Default)]
struct Batch {
    records: Vec<(ParsedRecord, Vec<PackedContent>)>,
    newest: BTreeMap<(Subject, Scope), Bytes>,
}

impl Packer {
    /// Creates a packer that remembers nothing yet.
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            cases: BTreeMap::new(),
            bytes: 0,
            last_sweep: Instant::now(),
            is_denied: false,
        }
    }

    /// Like [`Client::add_records`], but packs the contents if the ledger's rules allow it.
    #[compiled_once]
    pub(super) async fn add_records(
        &mut self,
        records: Vec<ParsedRecord>,
        options: ChangeOptions,
    ) -> Vec<Result<Recorded, Error>> {
        let count = records.len();
        let mut outcomes = Vec::with_capacity(count);
        if let Err(error) = self.add_in_batches(records, options, &mut outcomes).await {
            outcomes.resize(count, Err(error));
        }

        self.sweep();
        outcomes
    }

    /// Forgets idle cases. Call it from time to time, also while nothing is added.
    pub(super) fn sweep(&mut self) {
        if self.bytes <= MEMORY_BYTES_MAX && self.last_sweep.elapsed() < SWEEP_INTERVAL {
            return;
        }

        let mut cases = Vec::from_iter(std::mem::take(&mut self.cases));
        cases.sort_by_key(|(_, case)| case.last_used);
        self.bytes = 0;
        self.last_sweep = Instant::now();

        // Some room stays free, so that the next sweep is not due at once.
        for (subject, case) in cases.into_iter().rev() {
            let scopes = case.scopes.values();
            let bytes: usize = scopes
                .map(|branches| branches.bytes() + PIECE_OVERHEAD_BYTES)
                .sum();
            if self.bytes + bytes <= MEMORY_BYTES_MAX / 4 * 3 && case.last_used.elapsed() < IDLE_MAX
            {
                self.bytes += bytes;
                self.cases.insert(subject, case);
            }
        }
    }

    /// Adds the records in order. An error applies to all that have no outcome yet.
    async fn add_in_batches(
        &mut self,
        records: Vec<ParsedRecord>,
        options: ChangeOptions,
        outcomes: &mut Vec<Result<Recorded, Error>>,
    ) -> Result<(), Error> {
        let inner = &self.client.inner;
        let may_pack = records
            .iter()
            .any(|parsed| has_long_content(&parsed.record));
        if may_pack && inner.register.fetched().is_none() {
            inner.fetch_register(None).await?;
        }
        self.forget_unusable(&records).await;

        let mut batch = Batch::default();
        for parsed in records {
            let record = &parsed.record;
            let subject = normalize_subject(&record.subject);
            let mut contents = self.pack(&subject, &parsed);

            // A base must be in the ledger first, which may yet reject it.
            let has_better_base = contents
                .iter()
                .any(|content| batch.has_better_base(&subject, content));
            if has_better_base || (needs_base(record) && batch.has_case(&subject)) {
                self.send(std::mem::take(&mut batch), options, outcomes)
                    .await?;
                contents = self.pack(&subject, &parsed);
            }

            for content in contents.iter().filter(|content| content.may_be_base) {
                let key = (subject.clone(), content.scope.clone());
                batch.newest.insert(key, content.whole.clone());
            }
            batch.records.push((parsed, contents));
        }
        self.send(batch, options, outcomes).await
    }

    /// Forgets each case of these records, unless the ledger confirms that its pieces still exist.
    async fn forget_unusable(&mut self, records: &[ParsedRecord]) {
        let subjects: BTreeSet<_> = records
            .iter()
            .map(|parsed| &parsed.record)
            .filter(|record| has_long_content(record))
            .map(|record| normalize_subject(&record.subject))
            .collect();

        let client = &self.client;
        let mut checks = Vec::new();
        for subject in subjects {
            if let Some(case) = self.cases.remove(&subject)
                && case.day == day(candor_runtime::now())
            {
                checks.push(async move {
                    let entries = client.entries_since(&subject, case.checked).await;
                    (subject, case, entries)
                });
            }
        }

        let mut checks = futures::stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS);
        while let Some((subject, mut case, entries)) = checks.next().await {
            match entries {
                Ok(entries) if case.is_intact(&entries) => {
                    (case.checked, _) = case.newest;
                    self.cases.insert(subject, case);
                }
                Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => {
                    tracing::warn!(
                        "the token lacks the right `read`, so each turn of a conversation is stored whole"
                    );
                    self.is_denied = true;
                }
                _ => {}
            }
        }
    }

    fn pack(&self, subject: &Subject, parsed: &ParsedRecord) -> Vec<PackedContent> {
        let record = &parsed.record;
        if !has_long_content(record) || !self.client.inner.register.known().allows_packing() {
            return Vec::new();
        }

        let parties = parties(&record.record);
        let sharing = sharing(&record.record);
        let case = self.cases.get(subject);
        let no_branches = Branches::default();

        let mut packed = Vec::new();
        for content in record.contents.iter().cloned() {
            let scope = Scope {
                parties: parties.clone(),
                kind: record.kind.clone(),
                role: content.role,
            };
            let branches = case.and_then(|case| case.scopes.get(&scope));
            let whole = content.value;
            let compressed = parsed.compressed.get(&scope.role);
            if whole.len() >= CONTENT_LEN_MIN
                && let Some(piece) = branches
                    .unwrap_or(&no_branches)
                    .pack(&whole, compressed, sharing)
            {
                packed.push(PackedContent {
                    may_be_base: Framing::from_media_type(&content.media_type).is_none(),
                    scope,
                    sharing,
                    whole,
                    piece,
                });
            }
        }
        packed
    }

    /// Fails if the ledger is unavailable, so that the next batches do not each wait for it.
    async fn send(
        &mut self,
        batch: Batch,
        options: ChangeOptions,
        outcomes: &mut Vec<Result<Recorded, Error>>,
    ) -> Result<(), Error> {
        let (records, contents): (Vec<_>, Vec<_>) = batch.records.into_iter().unzip();
        let packed = contents.iter().map(|contents| by_role(contents)).collect();
        let prepared = PreparedRecords::packed(&self.client, records, packed);
        let added = self.client.add_prepared(&prepared, options).await;

        let mut result = Ok(());
        for (outcome, contents) in added.into_iter().zip(contents) {
            match &outcome {
                Ok(recorded) => self.remember(&recorded.entry, contents),
                Err(error) if error.fault() == Fault::World => result = Err(error.clone()),
                Err(_) => {}
            }
            outcomes.push(outcome);
        }
        result
    }

    fn remember(&mut self, entry: &Entry, mut contents: Vec<PackedContent>) {
        contents.retain(|content| content.may_be_base);
        if contents.is_empty() || self.is_denied {
            return;
        }

        let case = self.cases.entry(entry.subject.clone());
        let case = case.or_insert_with(|| CaseMemory {
            scopes: BTreeMap::new(),
            day: day(entry.time),
            checked: entry.seq,
            newest: (entry.seq, entry.time),
            last_used: Instant::now(),
        });
        case.newest = case.newest.max((entry.seq, entry.time));
        case.last_used = Instant::now();

        for PackedContent { scope, piece, .. } in contents {
            self.bytes += piece.piece.own_bytes + PIECE_OVERHEAD_BYTES;
            case.scopes.entry(scope).or_default().push(entry.seq, piece);
        }
    }
}

impl CaseMemory {
    /// Judges the case's entries from `checked` on.
    fn is_intact(&self, entries: &[Entry]) -> bool {
        // A ledger that was restored from a backup may have lost it.
        let has_newest = entries
            .iter()
            .any(|entry| (entry.seq, entry.time) == self.newest);
        let has_erasure = entries
            .iter()
            .any(|entry| matches!(entry.body, Body::Erase(_)));
        has_newest && !has_erasure
    }
}

impl Batch {
    fn has_case(&self, subject: &Subject) -> bool {
        self.newest.keys().any(|(other, _)| other == subject)
    }

    fn has_better_base(&self, subject: &Subject, content: &PackedContent) -> bool {
        let newest = self.newest.get(&(subject.clone(), content.scope.clone()));
        newest.is_some_and(|newest| {
            content
                .piece
                .would_gain_from(&content.whole, newest, content.sharing)
        })
    }
}

fn has_long_content(record: &NewRecord) -> bool {
    let mut contents = record.contents.iter();
    contents.any(|content| content.value.len() >= CONTENT_LEN_MIN)
}

/// Whether a content is too large to be stored without a base.
fn needs_base(record: &NewRecord) -> bool {
    let mut contents = record.contents.iter();
    contents.any(|content| content.value.len() > BYTES_MAX)
}

fn parties(fields: &Object) -> String {
    let mut names = vec![
        field::PERSON.name(),
        field::USER_PSEUDONYM.name(),
        field::GATEWAY_CALLER.name(),
    ];
    if !names_person(fields) {
        names.extend([
            field::CAPTURE.name(),
            field::CONVERSATION.name(),
            field::CREDENTIAL_PSEUDONYM.name(),
        ]);
    }

    let parties: Object = names
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), fields.get(name)?.clone())))
        .collect();
    parties.to_text()
}

/// The calls and spans of one case can name nobody, and later turn out to be about different persons.
/// Only those of one conversation are known to be about the same.
fn sharing(fields: &Object) -> Sharing {
    if names_person(fields) || is_proxied_conversation(fields) {
        Sharing::Any
    } else {
        Sharing::Extension
    }
}

fn names_person(fields: &Object) -> bool {
    fields.get(field::PERSON.name()).is_some()
}

/// Whether the proxy saw the call in a session, or found the turn that it continues.
fn is_proxied_conversation(fields: &Object) -> bool {
    let capture = fields.get(field::CAPTURE.name()).and_then(Value::as_str);
    let has_session = fields.get(field::CONVERSATION.name()).is_some();
    let previous_turn = fields
        .get(field::CANDOR_TURN.name())
        .and_then(Value::as_object)
        .and_then(|marks| marks.get("follows"));
    capture == Some(CaptureMethod::Gateway.name()) && (has_session || previous_turn.is_some())
}

fn by_role(contents: &[PackedContent]) -> PackedContents {
    let by_role = contents.iter().map(|PackedContent { scope, piece, .. }| {
        let form = Form::Packed(piece.base());
        (scope.role.clone(), (form, piece.encoded.clone()))
    });
    by_role.collect()
}

/// Returns the number of the day in UTC.
fn day(time: Micros) -> u64 {
    time.0 / DAY_MICROS
}
