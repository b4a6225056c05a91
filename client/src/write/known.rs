//! Detects records that are already in the ledger, for callers that may send them twice.

use std::collections::{BTreeSet, HashMap, HashSet};

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::tenant::{self, COMMITMENT_FIELD, KEY_FIELD};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_macros::compiled_once;
use candor_records::record::digests::Keyed;
use candor_records::record::schema::{CaptureMethod, field};
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::Error;
use crate::record::conceal::{conceal, normalize_fields, normalize_subject};
use crate::record::search::{ANY_KIND, NextPage, SEARCHES_MAX, search_for};
use crate::request::key_ring::{KeyError, KeyRing};
use crate::request::parsed::ParsedRecord;
use crate::request::record::NewRecord;

/// Maximum cached digests. Beyond this, the cache is cleared and the ledger is queried again.
const KNOWN_MAX: usize = 100_000;

/// The kinds of the records that the gateway makes of telemetry.
const TELEMETRY_KINDS: [&str; 9] = [
    "agent",
    "agent_step",
    "guardrail",
    "inference",
    "prompt_template",
    "retrieval",
    "tool",
    "tool_permission",
    "user_prompt",
];

/// A filter that separates new records from duplicates.
///
/// Two records are duplicates if they have the same subject, kind, schema and fields. Contents are
/// encrypted and therefore not compared. If they matter, add a field that reflects them, such as a
/// digest in `source_id`.
///
/// A record with the capture `telemetry` is known by its span or its `source_id` instead, whatever
/// kind and fields a release or a price list gave it.
pub struct Deduplicator {
    client: Client,
    /// Digests of the known records, by subject and kind.
    known: HashMap<(Subject, String), HashSet<[u8; 32]>>,
    len: usize,
    /// The keys that those records name, and that the client lacks.
    foreign_keys: BTreeSet<String>,
}

impl Deduplicator {
    /// Creates a deduplicator with an empty cache.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            known: HashMap::new(),
            len: 0,
            foreign_keys: BTreeSet::new(),
        }
    }

    /// Returns, for each record, whether it duplicates one in the ledger or one passed to this
    /// method before. If a new record then fails to be added, call [`Deduplicator::clear`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn find_duplicates(&mut self, records: &[NewRecord]) -> Result<Vec<bool>, Error> {
        let records = self.parse_all(records).await?;
        self.find_parsed(&records).await
    }

    /// Like [`Deduplicator::find_duplicates`], for records that have passed the intake.
    #[compiled_once]
    pub(crate) async fn find_parsed(
        &mut self,
        records: &[ParsedRecord],
    ) -> Result<Vec<bool>, Error> {
        // A shipped log line is one record, whichever release mapped its fields.
        let by_source = |record: &NewRecord| {
            let (_, kind) = group_key(record);
            is_captured(&record.record, CaptureMethod::Shipped) || kind == ANY_KIND
        };
        self.fetch(records).await?;
        Ok(self.find_by(records, by_source, |_| Vec::new()))
    }

    /// Like [`Deduplicator::find_duplicates`], for the results of [`NewRecord::imported`]. They are
    /// compared by `source_id`, so a changed privacy policy does not make them new. `earlier_forms`
    /// returns the fields that earlier releases stored for the record at an index.
    ///
    /// # Errors
    /// [`KeyError::Missing`] if the ledger may have the rows under a key that the client lacks,
    /// unless that key is retired. See [`Error`] for the rest.
    pub async fn find_imported(
        &mut self,
        records: &[NewRecord],
        earlier_forms: impl Fn(usize) -> Vec<Object>,
    ) -> Result<Vec<bool>, Error> {
        let records = &self.parse_all(records).await?;
        self.fetch(records).await?;

        let state = self.client.inner.register.known();
        let missing: Vec<_> = self
            .foreign_keys
            .iter()
            .filter(|id| state.register.is_usable(id))
            .cloned()
            .collect();
        if !missing.is_empty() {
            return Err(KeyError::Missing(missing).into());
        }

        Ok(self.find_by(records, |_| true, earlier_forms))
    }

    /// Whether the next check will clear the cache. Records that are new must be added before it.
    pub fn is_full(&self) -> bool {
        self.len > KNOWN_MAX
    }

    /// Returns the records as [`Client::add_records`] would store them, and in the same cases.
    async fn parse_all(&self, records: &[NewRecord]) -> Result<Vec<ParsedRecord>, Error> {
        let parse = |record| self.client.parse_record(record);
        let mut records: Vec<_> = records.iter().map(parse).collect();
        self.client.place_repeated(&mut records).await?;
        Ok(records)
    }

    /// Returns, for each record, whether the cache has it, and adds it if not. `by_source` selects
    /// the records that their source identifies, rather than all their fields.
    fn find_by(
        &mut self,
        records: &[ParsedRecord],
        by_source: impl Fn(&NewRecord) -> bool,
        earlier_forms: impl Fn(usize) -> Vec<Object>,
    ) -> Vec<bool> {
        let inner = &*self.client.inner;
        let key = inner.tenant_key.as_deref();
        let state = inner.register.known();
        let fold_case = state.register.folds_case();

        let duplicates = records.iter().enumerate().map(|(index, parsed)| {
            let record = &parsed.record;
            let kind = &record.kind;
            let schema = &record.schema;
            // If the source identifies it, the other fields need no pseudonyms.
            let fields = if by_source(record)
                && let Some(source) = only_source(record)
            {
                source
            } else {
                record.record.clone()
            };
            let identity = |fields: Object| match source_digest(&fields) {
                Some(source) if by_source(record) => source,
                _ => digest(schema, fields),
            };

            let known = self.known.entry(group_key(record)).or_default();
            let stored = identity(conceal(
                record,
                normalize_fields(kind, fields.clone(), fold_case),
                key,
                Keyed::All,
            ));

            let has_any = |fields: &Object, identity: &dyn Fn(Object) -> [u8; 32]| {
                let is_known = |stored| known.contains(&identity(stored));
                self.client.any_stored_form(record, fields, &is_known)
            };
            let is_known_as_released = || {
                let mut released = parsed.released_fields.iter();
                released.any(|fields| has_any(fields, &identity))
            };
            let is_duplicate = !known.is_empty()
                && (has_any(&fields, &identity)
                    || (!by_source(record) && is_known_as_released())
                    || earlier_forms(index)
                        .iter()
                        .any(|fields| has_any(fields, &|fields| digest(schema, fields))));

            if !is_duplicate {
                known.insert(stored);
                self.len += 1;
            }
            is_duplicate
        });
        duplicates.collect()
    }

    /// Loads what the ledger has about each subject and kind that is not cached yet.
    async fn fetch(&mut self, records: &[ParsedRecord]) -> Result<(), Error> {
        if self.is_full() {
            self.clear();
        }
        if self.known.is_empty() && !records.is_empty() {
            self.client.read_barrier().await?;
            self.client.inner.fetch_register(None).await?;
        }

        let keys = records.iter().map(|parsed| group_key(&parsed.record));
        let unknown: Vec<_> = keys
            .filter(|(subject, _)| matches!(subject, Subject::Decision(_) | Subject::Model(_)))
            .filter(|key| !self.known.contains_key(key))
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();

        for keys in unknown.chunks(SEARCHES_MAX) {
            let searches: Vec<_> = keys.iter().map(search_for).collect();
            let pages = self.client.start_searches(&searches).await?;
            let mut found_keys = Vec::new();
            let mut reads = Vec::new();
            for (key, page) in keys.iter().zip(pages) {
                if page.has_more() {
                    found_keys.push(key);
                    reads.push(self.client.known_digests(&key.0, page));
                }
            }

            for (key, (digests, key_ids)) in found_keys.into_iter().zip(try_join_all(reads).await?)
            {
                let ring = self.client.key_ring();
                let is_foreign = |id: &String| ring.is_none_or(|ring| ring.key(id).is_none());
                self.foreign_keys
                    .extend(key_ids.into_iter().filter(is_foreign));
                self.len += digests.len();
                self.known.insert(key.clone(), digests);
            }
            self.len += keys.len();
        }
        Ok(())
    }

    /// Clears the cache, so that the next check queries the ledger.
    pub fn clear(&mut self) {
        self.known.clear();
        self.foreign_keys.clear();
        self.len = 0;
    }
}

impl Client {
    /// Returns whether an entry holds this record, under any key of the ring and any spelling. As in
    /// [`Deduplicator`], contents are not compared.
    pub fn is_recorded_in(&self, record: &NewRecord, entry: &Entry) -> bool {
        self.is_parsed_recorded_in(&self.parse_record(record), entry)
    }

    /// Like [`Client::is_recorded_in`], for a record that has passed the intake.
    pub(crate) fn is_parsed_recorded_in(&self, parsed: &ParsedRecord, entry: &Entry) -> bool {
        self.is_in_entry(parsed, entry, false)
    }

    /// Like [`Client::is_recorded_in`], but a record with a `source_id` is known by that alone.
    pub(crate) fn is_duplicate_of(&self, record: &NewRecord, entry: &Entry) -> bool {
        let has_source = field::SOURCE_ID.read(&record.record).is_some();
        self.is_in_entry(&self.parse_record(record), entry, has_source)
    }

    fn is_in_entry(&self, parsed: &ParsedRecord, entry: &Entry, by_source: bool) -> bool {
        let record = &parsed.record;
        let subjects = [record.subject.clone(), normalize_subject(&record.subject)];
        let add = match &entry.body {
            Body::RecordAdd(add) if add.kind == record.kind => add,
            _ => return false,
        };
        let mut fields = add.record.clone();
        fields.remove(KEY_FIELD);
        fields.remove(COMMITMENT_FIELD);

        let mut deduplicator = Deduplicator::new(self.clone());
        let mut known = HashSet::from_iter(source_digest(&fields));
        known.insert(digest(&add.schema, fields));
        deduplicator.known.insert(group_key(record), known);
        subjects.contains(&entry.subject)
            && deduplicator.find_by(std::slice::from_ref(parsed), |_| by_source, |_| Vec::new())
                == [true]
    }

    /// Returns whether the test passes for a form that the ledger may have of a record's fields:
    /// written by this release or an earlier one, under any key, or before there was one.
    pub(crate) fn any_stored_form(
        &self,
        record: &NewRecord,
        fields: &Object,
        test: &dyn Fn(Object) -> bool,
    ) -> bool {
        let ever_folded = self.inner.register.known().register.ever_folded();
        let mut spellings = vec![
            normalize_fields(&record.kind, fields.clone(), ever_folded),
            normalize_fields(&record.kind, fields.clone(), false),
            fields.clone(),
        ];
        spellings.dedup();
        let passes = |key, keyed| {
            spellings
                .iter()
                .any(|fields| test(conceal(record, fields.clone(), key, keyed)))
        };

        let keys = self.key_ring().map(KeyRing::keys).unwrap_or_default();
        for key in keys.iter().rev() {
            for keyed in [Keyed::All, Keyed::Contents, Keyed::None] {
                if passes(Some(&**key), keyed) {
                    return true;
                }
            }
        }
        passes(None, Keyed::None)
    }

    /// Returns the digests of a subject's records that a search finds, and the keys that they name.
    async fn known_digests(
        &self,
        subject: &Subject,
        first: NextPage,
    ) -> Result<(HashSet<[u8; 32]>, BTreeSet<String>), Error> {
        let mut next = Some(first);
        let mut known_digests = HashSet::new();
        let subjects = [subject.clone(), normalize_subject(subject)];
        let mut keys = BTreeSet::new();

        while let Some(request) = next {
            let page = self.find_more(&request).await?;
            for fetched in page.entries {
                let key = tenant::key_id(&fetched.entry).map(str::to_owned);
                match fetched.entry.body {
                    Body::RecordAdd(mut record) if subjects.contains(&fetched.entry.subject) => {
                        keys.extend(key);
                        record.record.remove(KEY_FIELD);
                        record.record.remove(COMMITMENT_FIELD);
                        known_digests.extend(source_digest(&record.record));
                        known_digests.insert(digest(&record.schema, record.record.clone()));
                        if remove_number(&mut record.record) {
                            known_digests.insert(digest(&record.schema, record.record));
                        }
                    }
                    _ => {}
                }
            }
            next = page.next;
        }
        Ok((known_digests, keys))
    }
}

/// Removes the number that a gateway has given a record of its JSON API, because a repeated request
/// gets another. Returns whether there was one.
pub fn remove_number(fields: &mut Object) -> bool {
    let is_from_api = is_captured(fields, CaptureMethod::Sdk)
        && field::GATEWAY_CALLER.read(fields).is_some()
        && field::SOURCE_ID.read(fields).is_some();
    if !is_from_api || fields.remove(field::SOURCE_SEQ.name()).is_none() {
        return false;
    }

    let source = field::SOURCE.name();
    fields.remove(source);
    if let Some(stated) = fields.remove(field::STATED_SOURCE.name()) {
        fields.insert(source.to_owned(), stated);
    }
    true
}

fn is_captured(fields: &Object, capture: CaptureMethod) -> bool {
    field::CAPTURE.read(fields) == Some(capture)
}

/// Returns the subject and the kind of the records that this one may duplicate.
fn group_key(record: &NewRecord) -> (Subject, String) {
    let is_telemetry = is_captured(&record.record, CaptureMethod::Telemetry)
        && TELEMETRY_KINDS.contains(&record.kind.as_str())
        && source_digest(&record.record).is_some();
    let kind = if is_telemetry { ANY_KIND } else { &record.kind };
    (record.subject.clone(), kind.to_owned())
}

/// Returns only the record's `source_id`, if it is a digest in the form that no policy changes.
fn only_source(record: &NewRecord) -> Option<Object> {
    let id = field::SOURCE_ID.read(&record.record)?;
    let is_canonical = TaggedDigest::parse(id).is_ok_and(|digest| digest.to_string() == id);
    is_canonical.then(|| Object::from([("source_id", id.into())]))
}

/// Identifies the row, line, log record or span that a record was made of.
fn source_digest(record: &Object) -> Option<[u8; 32]> {
    if let Some(id) = field::SOURCE_ID.read(record) {
        return Some(sha3_256(id.as_bytes()));
    }
    if !is_captured(record, CaptureMethod::Telemetry) {
        return None;
    }

    let span = format!(
        "span\n{}\n{}",
        field::TRACE_ID.read(record)?,
        field::SPAN_ID.read(record)?
    );
    Some(sha3_256(span.as_bytes()))
}

fn digest(schema: &str, mut record: Object) -> [u8; 32] {
    // Earlier releases stored the same record without them.
    for note in candor_records::import::intake::NOTES {
        record.remove(note);
    }
    let text = Value::Object(record).to_text();
    sha3_256(format!("{schema}\n{text}").as_bytes())
}
