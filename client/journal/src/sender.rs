//! Adds a round of pending records to the ledger, without duplicates.
//!
//! A record that the ledger rejects is sent again in a reduced form: without the contents that are
//! too large, or else as a stand-in. Only if the smallest stand-in is rejected too does the record
//! stay pending, because the cause then is not the record.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use candor_client::internal::{
    Attempt, ClientExt as _, ErasureGuardExt as _, Outgoing, ParsedRecord, Queued, Stored, Writer,
};
use candor_client::{
    ChangeOptions, Client, Error, ErrorCode, KeyError, NewContent, NewRecord, WaitFor,
};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{ENTRY_LEN_MAX, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::record::action::Observer;
use candor_records::record::schema::field;
use candor_runtime::locked;

use crate::dead_letter::DeadLetter;
use crate::derived::DerivedSubjects;
use crate::file::FIRST_INGEST_NUMBER;
use crate::health::Problem;
use crate::journaled::{JournaledRecord, Origin, PendingBatch};
use crate::kept::Placement;
use crate::oversized::{CONTENTS_BYTES_MAX, REQUEST_ROLE, shorten};
use crate::record::{DEAD_LETTER_KIND, PendingRecord, StandIn};
use crate::resolver::Resolver;

/// A round ends once it has this many records.
pub(crate) const ROUND_RECORDS: usize = 256;

/// The most that the SDK sends for one record, less room for encryption and for the fields that
/// its privacy policy moves into a content.
const MAX_CONTENT_BYTES: usize = (8 << 20) - (128 << 10);

/// The gRPC status for a message that is too large to decode. It comes without an [`ErrorCode`].
const OUT_OF_RANGE: &str = "OUT_OF_RANGE";

const OPTIONS: ChangeOptions = ChangeOptions {
    wait_for: Some(WaitFor::Committed),
    timeout: None,
};

pub(crate) struct Sender {
    client: Client,
    pub(crate) writer: Writer,
    pub(crate) resolvers: Vec<Box<dyn Resolver>>,
    has_warned: bool,
    /// The entry of the record that was added last.
    pub(crate) last_entry: Arc<Mutex<Option<Seq>>>,
    /// The cause of the last failure.
    pub(crate) problem: Option<Problem>,
}

/// The result of one round.
#[derive(Default)]
pub(crate) struct Round {
    /// The numbers of the batches that are completely in the ledger.
    pub(crate) recorded: Vec<u64>,
    /// The records, or parts of records, that the ledger did not take, each with its batch's number.
    pub(crate) dead_letters: Vec<(u64, DeadLetter)>,
    pub(crate) placement: Placement,
    /// The reason why the other batches are still pending.
    pub(crate) error: Option<String>,
}

/// A record on its way to the ledger.
struct OutgoingRecord<'a> {
    batch: &'a PendingBatch,
    pending: &'a JournaledRecord,
    /// The time from which erasures cover the record.
    since: Micros,
    request: RequestSize,
    /// The number of its largest contents that the nodes have rejected.
    oversized: usize,
    /// The contents that the form being sent lacks.
    omitted_contents: Vec<NewContent>,
    /// The version of the stand-in to send in the record's place.
    stand_in: Option<StandIn>,
    /// Whether the stand-in goes without the person, whose pseudonym no search would try.
    omits_person: bool,
    /// The reason why the record is not sent as it is.
    reason: Option<String>,
    /// The roles that an erasure has taken, or an empty list for all.
    erased: Option<Vec<String>>,
    /// Whether only its number is sent, because the ledger has its request under another.
    is_repeated: bool,
    /// The subjects of the form being sent, if its decision ID is derived.
    derived: Option<DerivedSubjects>,
}

/// The treatment of a proxied call's request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestSize {
    Normal,
    /// It is sent whole, in the hope that it fits once packed.
    Large,
    /// That was rejected, so it is shortened.
    TooLarge,
}

impl Sender {
    pub(crate) fn new(client: Client, writer: Writer) -> Self {
        Self {
            client,
            writer,
            resolvers: Vec::new(),
            has_warned: false,
            last_entry: Arc::default(),
            problem: None,
        }
    }

    /// Remembers the cause of a failure, and returns its message.
    pub(crate) fn note_failure(&mut self, error: &Error) -> String {
        self.problem = Some(Problem::of(error));
        error.to_string()
    }

    /// Applies the erasures that were requested while records were being sent.
    pub(crate) async fn settle(&mut self) {
        if let Err(error) = self.writer.settle().await {
            log_unsettled(&error);
        }

        if self.writer.erasures.is_denied() && !self.has_warned {
            self.has_warned = true;
            tracing::warn!(
                "the token lacks the right `read`, so erasures do not reach records that wait here"
            );
        }
    }

    /// Completes the known erasures for the records that were just sent.
    pub(crate) async fn settle_covered(&mut self) {
        if let Err(error) = self.writer.erasures.settle_covered().await {
            log_unsettled(&error);
        }
    }

    /// Deletes the damaged lines in a folder after any erasure, since nobody can tell whose they are.
    pub(crate) async fn delete_damaged(&mut self, folder: &Path) -> io::Result<()> {
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            if !entry.file_name().to_string_lossy().contains(".damaged") {
                continue;
            }

            let saved = entry.metadata()?.modified()?.duration_since(UNIX_EPOCH);
            let saved = saved.unwrap_or_default().as_micros();
            let saved = Micros(saved.try_into().unwrap_or(0));
            let is_due = self.writer.erasures.has_erased_since(saved).await;
            if is_due.map_err(io::Error::other)? {
                std::fs::remove_file(entry.path())?;
                tracing::info!(file = %entry.path().display(), "deleted damaged lines, which an erasure may cover");
            }
        }
        Ok(())
    }

    /// Sends the batches. `is_in_sync` means that none of them was sent before.
    pub(crate) async fn send(&mut self, batches: &[PendingBatch], is_in_sync: bool) -> Round {
        let mut items: Vec<_> = batches
            .iter()
            .flat_map(OutgoingRecord::from_batch)
            .collect();
        let mut round = Round::default();
        let mut failed = BTreeSet::new();
        while !items.is_empty() {
            let numbers: Vec<_> = items.iter().map(|item| item.batch.number).collect();
            items = match self
                .send_once(items, is_in_sync, &mut round, &mut failed)
                .await
            {
                Ok(rejected) => rejected,
                Err(error) => {
                    failed.extend(numbers);
                    round.error = Some(self.note_failure(&error));
                    Vec::new()
                }
            };
        }

        let numbers = batches.iter().map(|batch| batch.number);
        round.recorded = numbers.filter(|number| !failed.contains(number)).collect();
        round
    }

    /// Sends each item once. Returns those that must be sent again in a reduced form.
    async fn send_once<'a>(
        &mut self,
        items: Vec<OutgoingRecord<'a>>,
        is_in_sync: bool,
        round: &mut Round,
        failed: &mut BTreeSet<u64>,
    ) -> Result<Vec<OutgoingRecord<'a>>, Error> {
        let mut sent = Vec::with_capacity(items.len());
        let mut records = Vec::with_capacity(items.len());
        for mut item in items {
            let record = item.build(&self.client, is_in_sync);
            match item.reason.clone() {
                Some(reason) if item.batch.origin == Origin::Retry => {
                    round.dead_letters.push(item.whole_letter(reason));
                }
                _ => {
                    sent.push(item);
                    records.push(record);
                }
            }
        }
        let written = self.writer.add_queued(records, OPTIONS).await?;

        let mut again = Vec::new();
        for (mut item, written) in sent.into_iter().zip(written) {
            item.erased = written.erased;
            if let Ok(Stored::Present(seq)) = &written.result
                && let Some(seq) = seq.or(*locked(&self.last_entry))
            {
                round.placement.include(seq);
            }
            match written.result {
                Ok(Stored::Added(recorded)) => {
                    *locked(&self.last_entry) = Some(recorded.seq());
                    round.placement.add(item.batch.number, &recorded.entry);
                    round.dead_letters.extend(item.dead_letter());
                }
                // The process may have died between adding the stand-in and storing the dead letter.
                Ok(Stored::Present(_)) if !is_in_sync => {
                    round.dead_letters.extend(item.dead_letter());
                }
                Ok(Stored::Present(_)) => {}
                // Its number is recorded by itself, or it would look like a loss.
                Ok(Stored::Renumbered) => {
                    item.is_repeated = true;
                    again.push(item);
                }
                Err(error) if is_rejection(&error) && item.batch.origin == Origin::Retry => {
                    round
                        .dead_letters
                        .push(item.whole_letter(error.to_string()));
                }
                Err(error) if is_rejection(&error) && item.reduce(&error) => again.push(item),
                Err(error) => {
                    failed.insert(item.batch.number);
                    round.error = Some(self.note_failure(&error));
                }
            }
        }
        Ok(again)
    }
}

impl<'a> OutgoingRecord<'a> {
    fn from_batch(batch: &'a PendingBatch) -> impl Iterator<Item = Self> {
        batch.records.iter().map(move |pending| Self {
            batch,
            pending,
            since: batch.since,
            request: RequestSize::Normal,
            oversized: 0,
            omitted_contents: Vec::new(),
            stand_in: None,
            omits_person: false,
            reason: None,
            erased: None,
            is_repeated: false,
            derived: None,
        })
    }

    /// Whether the ledger cannot have the record yet.
    fn is_new(&self, is_in_sync: bool) -> bool {
        is_in_sync && matches!(self.batch.origin, Origin::Call | Origin::Program)
    }

    /// Whether it comes from [`Journal::ingest_numbered`](crate::Journal::ingest_numbered), and the
    /// ledger is to get the record itself.
    fn is_numbered_request(&self) -> bool {
        // Only a spool's batches have a schema.
        self.batch.origin == Origin::Redelivered
            && self.batch.schema.is_none()
            && self.batch.number < FIRST_INGEST_NUMBER
            && self.stand_in.is_none()
            && !self.is_repeated
    }

    /// Returns the form of the record that is to be sent next.
    fn build(&mut self, client: &Client, is_in_sync: bool) -> Outgoing {
        let mut parsed = if self.is_repeated {
            self.build_number(client)
        } else {
            self.build_as_stored(client)
        };

        self.derived = DerivedSubjects::detect(&parsed.record.subject, self.pending, client);
        let mut earlier_subjects = Vec::new();
        if let Some(derived) = &self.derived {
            parsed.record.subject = derived.subject.clone();
            earlier_subjects.clone_from(&derived.earlier);
        }

        let queued = Queued {
            since: self.since,
            may_be_recorded: !self.is_new(is_in_sync),
            earlier_subjects,
            is_numbered_request: self.is_numbered_request(),
            is_stand_in: self.stand_in.is_some(),
            erased: self.erased.clone(),
        };
        Outgoing {
            parsed,
            attempt: Attempt::Queued(queued),
            is_decided: true,
        }
    }

    /// Builds the record that uses up the number of a repeated request.
    fn build_number(&self, client: &Client) -> ParsedRecord {
        let source = self.pending.fields().get(field::SOURCE.name());
        let source = source.and_then(|name| name.as_str()).unwrap_or_default();
        let number = PendingRecord::repeated_request(source, self.batch.number);

        let schema = candor_records::schema_of(&number.kind);
        JournaledRecord::from(number)
            .parse(&schema, client.privacy_policy())
            .expect("invariant: a record with only a gateway's name and a number is valid")
    }

    /// Builds the record or its stand-in, before a derived decision ID is keyed.
    fn build_as_stored(&mut self, client: &Client) -> ParsedRecord {
        if self.stand_in.is_none() {
            match self.build_original(client) {
                Ok(record) => return record,
                Err(reason) => self.reason = Some(reason),
            }
        }

        let version = *self.stand_in.get_or_insert(StandIn::Complete);
        let mut record = self.pending.to_pending().stand_in(version);
        if self.omits_person {
            // An erasure of the person could not find the contents either.
            record.record.remove("person");
            record.contents.clear();
        }
        client.parse_record(&record)
    }

    /// Builds the record itself, or returns the reason why it needs a stand-in.
    fn build_original(&mut self, client: &Client) -> Result<ParsedRecord, String> {
        let pending = self.pending;
        let schema = self
            .batch
            .schema
            .clone()
            .unwrap_or_else(|| candor_records::schema_of(&pending.kind));
        let parsed = pending
            .parse(&schema, client.privacy_policy())
            .map_err(|error| error.to_string())?;
        let record = &parsed.record;

        // An erasure also covers the calls that were in flight, and spans that were not exported yet.
        if (self.batch.origin == Origin::Call || Observer::from_fields(&record.record).is_some())
            && let Some(occurred) = field::OCCURRED.text().read(&record.record)
            && let Ok(occurred) = Micros::parse(occurred)
            && occurred > Micros(0)
        {
            self.since = self.since.min(occurred);
        }

        // A node would drop a message that is far too large, which looks like a network failure.
        if pending.stored_len > ENTRY_LEN_MAX {
            let len = client.parsed_ledger_fields(&parsed).to_text().len();
            if len > ENTRY_LEN_MAX {
                return Err(format!(
                    "its permanent fields have {len} bytes, more than an entry can hold"
                ));
            }
        }

        if content_bytes(record) <= CONTENTS_BYTES_MAX && self.oversized == 0 {
            return Ok(parsed);
        }

        // A reduced record says so in a field, which the policy must see too.
        let mut record = parsed.record;
        self.fit_request(&mut record);
        if self.request != RequestSize::Large {
            self.leave_out_largest(&mut record);
        }
        Ok(client.parse_record(&record))
    }

    /// Notes a large request on the first attempt, and shortens it on later ones.
    fn fit_request(&mut self, record: &mut NewRecord) {
        let total = content_bytes(record);
        if self.batch.origin != Origin::Call || total <= CONTENTS_BYTES_MAX {
            return;
        }

        let mut contents = record.contents.iter_mut();
        let Some(request) = contents.find(|content| content.role == REQUEST_ROLE) else {
            return;
        };
        if self.request != RequestSize::TooLarge {
            self.request = RequestSize::Large;
            return;
        }

        let space = CONTENTS_BYTES_MAX.saturating_sub(total - request.value.len());
        request.value = shorten(&request.value, space).into();
        record
            .record
            .insert(field::CONTENTS.name().to_owned(), "partial".into());
    }

    /// Removes the largest contents until the record fits a message, and then one more for each time
    /// that the nodes have rejected it as too large.
    fn leave_out_largest(&mut self, record: &mut NewRecord) {
        self.omitted_contents.clear();

        let mut rejected = 0;
        while content_bytes(record) > MAX_CONTENT_BYTES || rejected < self.oversized {
            if content_bytes(record) <= MAX_CONTENT_BYTES {
                rejected += 1;
            }

            let contents = record.contents.iter().enumerate();
            let Some((largest, _)) = contents.max_by_key(|(_, content)| content.value.len()) else {
                break;
            };
            self.omitted_contents.push(record.contents.remove(largest));
        }

        if self.omitted_contents.is_empty() {
            return;
        }

        record
            .record
            .insert(field::CONTENTS.name().to_owned(), "too-long".into());
        let describe =
            |content: &NewContent| format!("`{}` ({} bytes)", content.role, content.value.len());
        let list: Vec<_> = self.omitted_contents.iter().map(describe).collect();
        let list = list.join(", ");
        self.reason = Some(format!(
            "too large for the ledger, which has the record without it: {list}"
        ));

        // The dead letter keeps its contents as long as the record does, so that needs one.
        if record.contents.is_empty() && rejected == self.oversized {
            record.contents.push(NewContent {
                role: "omitted".to_owned(),
                media_type: "text/plain; charset=utf-8".to_owned(),
                value: list.into(),
            });
        }
    }

    /// Selects a smaller form after a rejection. Returns `false` if there is none.
    fn reduce(&mut self, error: &Error) -> bool {
        let is_content_too_large = error.error_code() == Some(ErrorCode::TooLarge)
            && matches!(error, Error::Rejected { field: Some(field), .. } if field.ends_with("contents"));
        // One more than it has, because the privacy policy may add a content.
        let has_contents = self.omitted_contents.len() <= self.pending.contents.len()
            && self.oversized <= self.omitted_contents.len();
        self.omits_person |= is_under_unregistered_key(error);

        match self.stand_in {
            None if self.request == RequestSize::Large => self.request = RequestSize::TooLarge,
            None if is_content_too_large && has_contents => self.oversized += 1,
            None => {
                self.stand_in = Some(StandIn::Complete);
                self.reason = Some(error.to_string());
            }
            Some(version) => match version.smaller() {
                Some(smaller) => self.stand_in = Some(smaller),
                None => return false,
            },
        }
        true
    }

    /// Returns what the ledger lacks once it has the form that was sent.
    fn dead_letter(&self) -> Option<(u64, DeadLetter)> {
        let (number, letter) = match (&self.reason, self.stand_in) {
            (Some(reason), Some(_)) => self.whole_letter(reason.clone()),
            (Some(reason), None) => {
                let remainder = self.pending.to_pending().remainder(&self.omitted_contents);
                self.letter(&remainder, reason.clone())
            }
            // The gateway itself makes such a record of a line that it cannot convert.
            (None, _)
                if self.pending.kind == DEAD_LETTER_KIND
                    && self.batch.origin == Origin::Redelivered =>
            {
                let fields = self.pending.fields();
                self.whole_letter(fields.get("problem")?.as_str()?.to_owned())
            }
            (None, _) => return None,
        };

        match &self.erased {
            Some(roles) => Some((number, letter.without(roles))),
            None => Some((number, letter)),
        }
    }

    fn whole_letter(&self, reason: String) -> (u64, DeadLetter) {
        self.letter(&self.pending.to_pending(), reason)
    }

    /// Returns the batch's number, and a dead letter that holds `record`.
    fn letter(&self, record: &PendingRecord, reason: String) -> (u64, DeadLetter) {
        let mut letter = DeadLetter::new(record, reason, self.since);
        // The operator and erasures know a derived ID only as the ledger has it.
        if let Some(DerivedSubjects {
            subject: Subject::Decision(id),
            ..
        }) = &self.derived
            && TaggedDigest::parse(letter.subject.trim_start_matches("decision:")).is_ok()
        {
            letter.subject.clone_from(id);
        }
        (self.batch.number, letter)
    }
}

fn content_bytes(record: &NewRecord) -> usize {
    let lengths = record.contents.iter().map(|content| content.value.len());
    lengths.sum()
}

fn log_unsettled(error: &Error) {
    if error.error_code() == Some(ErrorCode::PermissionDenied) {
        tracing::error!(problem = %error, "failed to complete an erasure for a record that arrived after it; run `candor erase` again");
    } else {
        // The next call of `settle` repeats it.
        tracing::debug!(problem = %error, "failed to check for erasures");
    }
}

/// Whether the error may concern a single record, for which a retry would fail in the same way.
fn is_rejection(error: &Error) -> bool {
    matches!(
        error.error_code(),
        Some(ErrorCode::InvalidField | ErrorCode::PermissionDenied | ErrorCode::TooLarge)
    ) || error.code() == OUT_OF_RANGE
        || is_under_unregistered_key(error)
}

/// Such a record was queued before the program got the right key, and must not hold up later ones.
/// While the program's own key is wrong, all records wait.
fn is_under_unregistered_key(error: &Error) -> bool {
    matches!(error, Error::Key(KeyError::UnregisteredPerson(_)))
}
