//! Compares the rows of an import with what the ledger has under their ids.

use std::cell::{Cell, LazyCell};
use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::tenant::{self, COMMITMENT_FIELD, KEY_FIELD, PERSONS_FIELD};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::TaggedDigestExt as _;
use candor_macros::compiled_once;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use candor_records::record::{names, retraction};
use candor_records::value::label::Label;

use crate::client::Client;
use crate::error::Error;
use crate::record::conceal::normalize_subject;
use crate::record::person::stated_persons;
use crate::record::search::{ANY_KIND, search_for};
use crate::request::key_ring::KeyError;
use crate::request::record::NewRecord;
use crate::write::stored_form::StoredForm;

mod case;
mod erased;
mod returns;
mod unmatched;

use case::{Case, Facet};
pub(crate) use returns::{ExportSurvey, Repetition};
use returns::{Series, SeriesId, series_id};
pub(crate) use unmatched::UnmatchedOutcomes;

/// Cached cases and records, at about a kilobyte each. Beyond this, the ledger is searched again.
const KNOWN_MAX: usize = 60_000;

/// The records of one event among which a change looks for the most similar.
const COMPARED_MAX: usize = 32;

/// The kinds that only refer to a decision.
const FOLLOW_UPS: [RecordKind; 4] = [
    RecordKind::Hold,
    RecordKind::ImportRetraction,
    RecordKind::Outcome,
    RecordKind::Review,
];

/// The fields that tell the steps of one case apart.
const STEP_FIELDS: [&str; 4] = [
    field::CALL_ID.name(),
    field::RESPONSE_ID.name(),
    field::SPAN_ID.name(),
    field::STEP.name(),
];

/// The fields that are compared by other means than their value.
const KEYED_FIELDS: [&str; 4] = [
    KEY_FIELD,
    PERSONS_FIELD,
    field::PERSON.name(),
    field::SOURCE_ID.name(),
];

/// The fields in which `1`, `"1"` and `"1.0"` are the same.
const LABEL_FIELDS: [&str; 3] = [
    field::HUMAN_DECISION.name(),
    field::PREDICTION.name(),
    field::TRUTH.name(),
];

/// The ledger's records under the ids of an import, and the rows that the import has accepted.
///
/// Call [`load`](Self::load) for a batch of [`NewRecord::imported`] records. Then ask for each, in
/// order, whether it is [present](Self::find), in [conflict](Self::conflict) or a
/// [change](Self::change), and [`accept`](Self::accept) those that will be added. If one of them then
/// is not added, start over with a new check. Retracted records count as absent.
pub struct ImportCheck {
    client: Client,
    cases: HashMap<Group, Case>,
    /// The records that are not retracted.
    sources: SourceIndex,
    retracted_sources: SourceIndex,
    series: HashMap<SeriesId, Series>,
    len: usize,
    /// The most that one load has added to `len`.
    largest_load: usize,
    /// Whether searches see everything that was added before.
    is_current: bool,
    erasures: erased::Erasures,
}

/// The file that a row comes from. Its own rows may repeat an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportedFile {
    /// Its position among the files of the import.
    pub number: usize,
    /// The first entry that this import has added for it.
    pub first_entry: Option<Seq>,
}

/// The use of a row's id for another decision. Entries are `None` for a row of the same import.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowConflict {
    /// The other record.
    pub entry: Option<Seq>,
    /// Its model, or `None` if the conflict is that it names another person.
    pub model: Option<String>,
}

/// The difference between a row and the record of the same event.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowChange {
    /// That record, or `None` for a row of the same import.
    pub entry: Option<Seq>,
    /// The permanent fields that differ. Without any, only erasable contents do.
    pub fields: Vec<String>,
}

/// A subject, and a kind unless the subject is a decision.
type Group = (Subject, String);

/// The last position of a record in its case, by kind and `source_id`.
type SourceIndex = HashMap<(Group, String, String), usize>;

/// A record in the ledger, or a row that was accepted.
struct SeenRecord {
    /// Its position in its case.
    position: usize,
    seq: Option<Seq>,
    kind: String,
    fields: Object,
    series: Option<SeriesId>,
    has_contents: bool,
    is_imported: bool,
    is_retracted: bool,
    /// The last file that had this very row.
    file: Option<usize>,
}

impl ImportedFile {
    /// Describes a file.
    pub fn new(number: usize, first_entry: Option<Seq>) -> Self {
        Self {
            number,
            first_entry,
        }
    }
}

impl ImportCheck {
    /// Creates a check that knows nothing yet.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            cases: HashMap::new(),
            sources: HashMap::new(),
            retracted_sources: HashMap::new(),
            series: HashMap::new(),
            len: 0,
            largest_load: 0,
            is_current: false,
            erasures: erased::Erasures::default(),
        }
    }

    /// Whether the next [`load`](Self::load) forgets the accepted rows. Add them before it.
    pub fn is_full(&self) -> bool {
        // A case that fills the cache by itself would otherwise be read again for every batch.
        self.len > KNOWN_MAX + 2 * self.largest_load
    }

    /// Forgets all rows, none of which may have been added, for another pass over the files.
    pub fn rewind(&mut self) {
        self.cases.clear();
        self.sources.clear();
        self.retracted_sources.clear();
        self.series.clear();
        self.erasures.forget_cases();
        self.len = 0;
        self.largest_load = 0;
    }

    /// Fetches what the ledger has about the subjects of these records.
    ///
    /// # Errors
    /// [`KeyError::Missing`] if the ledger may have the rows under a key that the client lacks,
    /// unless that key is retired. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn load(&mut self, records: &[&NewRecord]) -> Result<(), Error> {
        if self.is_full() {
            self.rewind();
            self.is_current = false;
        }

        let groups: BTreeSet<_> = records.iter().map(|record| group_key(record)).collect();
        let mut groups = Vec::from_iter(groups);
        groups.retain(|group| !self.cases.contains_key(group));
        if !self.is_current && !groups.is_empty() {
            self.client.read_barrier().await?;
            self.client.inner.fetch_register(None).await?;
            self.is_current = true;
        }

        let searches: Vec<_> = groups.iter().map(search_for).collect();
        let found = self.client.find_each(&searches).await?;
        let len_before = self.len;
        for (group, found) in groups.into_iter().zip(found) {
            let (subject, _) = &group;
            let subjects = [subject, &normalize_subject(subject)];
            let entries: Vec<_> = found
                .iter()
                .rev()
                .map(|item| &item.entry)
                .filter(|entry| subjects.contains(&&entry.subject))
                .collect();
            self.ensure_keys(&entries)?;

            let retracted = retraction::retracted(&entries);
            self.cases.insert(group.clone(), Case::default());
            self.len += 1;
            for record in entries.into_iter().filter_map(Record::of) {
                let seen =
                    SeenRecord::from_record(record, retracted.contains_key(&record.entry.seq));
                self.insert(group.clone(), seen);
            }
        }
        self.largest_load = self.largest_load.max(self.len - len_before);
        Ok(())
    }

    /// Whether the ledger has any record about this one's subject.
    pub fn has_records(&self, record: &NewRecord) -> bool {
        self.case(record).first_entry().is_some()
    }

    /// Whether the ledger or an accepted row has a record of this one's subject and kind.
    pub(crate) fn has_kind(&self, record: &NewRecord) -> bool {
        self.case(record)
            .candidates(&Facet::Kind(&record.kind, None))
            .any(|seen| seen.kind == record.kind && !seen.is_retracted)
    }

    /// Looks for this very row, by its `source_id`. Returns whether it is present, and its entry.
    pub fn find(&mut self, record: &NewRecord, file: ImportedFile) -> (bool, Option<Seq>) {
        match self.position_by_source(record) {
            Some(position) => (true, self.assign_to_file(record, position, file)),
            None => (false, None),
        }
    }

    /// Returns the position in its case of the last record with the same `source_id`, under any key.
    fn position_by_source(&self, record: &NewRecord) -> Option<usize> {
        self.position_in(&self.sources, record)
    }

    fn position_in(&self, index: &SourceIndex, record: &NewRecord) -> Option<usize> {
        let id = field::SOURCE_ID
            .read(&record.record)
            .and_then(TaggedDigest::parse_tagged)?;
        if self.case(record).records().is_empty() {
            return None;
        }

        self.client
            .under_each_key(id)
            .iter()
            .filter_map(|id| {
                let key = (group_key(record), record.kind.clone(), id.to_string());
                index.get(&key).copied()
            })
            .max()
    }

    /// Looks for a record with exactly these fields, as releases before 0.1.0 stored the row.
    pub fn find_fields(&mut self, record: &NewRecord, fields: &Object, file: ImportedFile) -> bool {
        let case = self.case(record);
        let position = Cell::new(None);
        self.client.any_stored_form(record, fields, &|stored| {
            let is_same = |seen: &SeenRecord| {
                let fields = seen.fields.iter().filter(|(name, _)| *name != KEY_FIELD);
                seen.kind == record.kind && !seen.is_retracted && fields.eq(stored.iter())
            };
            let same = case
                .candidates(&Facet::Fields(&record.kind, &stored))
                .find(|seen| is_same(seen));
            position.set(same.map(|seen| seen.position));
            position.get().is_some()
        });

        let Some(position) = position.get() else {
            return false;
        };
        self.assign_to_file(record, position, file);
        true
    }

    /// Returns a record under the same id that is about another person, or that is a decision of
    /// another model. Erasing the one decision would destroy the contents of the other.
    pub fn conflict(&self, record: &NewRecord, file: ImportedFile) -> Option<RowConflict> {
        self.case_to_compare(record)?;
        self.conflict_in_form(record, &self.client.stored_form(record), file)
    }

    /// Like [`Self::conflict`], for a caller that keeps the record's form.
    pub(crate) fn conflict_in_form(
        &self,
        record: &NewRecord,
        form: &StoredForm,
        file: ImportedFile,
    ) -> Option<RowConflict> {
        let case = self.case_to_compare(record)?;
        let pseudonyms = self.pseudonyms(record);
        let names_somebody = |seen: &&SeenRecord| !seen.is_retracted && seen.has_person();
        let is_named = |person: &String| {
            case.candidates(&Facet::Person(Some(person)))
                .any(|seen| !seen.is_retracted && seen.names_any(&pseudonyms))
        };
        if !pseudonyms.is_empty()
            && let Some(other) = case.candidates(&Facet::Person(None)).find(names_somebody)
            && !pseudonyms.iter().any(is_named)
        {
            return Some(RowConflict {
                entry: other.seq,
                model: None,
            });
        }

        // The calls of one run may go to several models.
        let kind = &record.kind;
        let is_call = *kind == RecordKind::Inference && step_ids(&record.record).is_none();
        if !is_call && *kind != RecordKind::Decision {
            return None;
        }

        let except = is_call.then_some(file);
        let first_of = |model: Option<&str>| {
            let matches = |seen: &&SeenRecord| {
                seen.kind == *kind && (model.is_none() || field::MODEL.read(&seen.fields) == model)
            };
            let current = case
                .candidates_except(&Facet::Kind(kind, model), except)
                .find(|seen| !seen.is_retracted && matches(seen));
            if current.is_some() || !pseudonyms.is_empty() {
                return current;
            }

            // Erasing the person of a retracted record still reaches the records that name nobody.
            case.candidates_except(&Facet::RetractedKind(kind, model), except)
                .find(|seen| seen.has_person() && matches(seen))
        };

        let other = first_of(None)?;
        let model = field::MODEL.read(form.fields())?;
        if first_of(Some(model)).is_some() {
            return None;
        }

        Some(RowConflict {
            entry: other.seq,
            model: Some(
                names::display(field::MODEL.read(&other.fields).unwrap_or_default()).into_owned(),
            ),
        })
    }

    /// Returns how a row that is not present differs from the record of the same event, if there is
    /// one: the decision of the same model, the step with the same id, or else a record that differs
    /// only in its contents.
    pub fn change(&self, record: &NewRecord, file: ImportedFile) -> Option<RowChange> {
        self.case_to_compare(record)?;
        self.change_in_form(record, &self.client.stored_form(record), file)
    }

    /// Like [`Self::change`], for a caller that keeps the record's form.
    pub(crate) fn change_in_form(
        &self,
        record: &NewRecord,
        form: &StoredForm,
        file: ImportedFile,
    ) -> Option<RowChange> {
        let case = self.case_to_compare(record)?;
        let fields = form.fields();
        let pseudonyms = LazyCell::new(|| self.pseudonyms(record));
        let is_decision = record.kind == RecordKind::Decision;
        let step = step_ids(fields);
        let has_identity = is_decision || step.is_some();

        // pandas writes `1` as `1.0` in an export with gaps. Without contents, nothing else can differ.
        let is_bare_truth = !has_identity
            && field::TRUTH.read(fields).is_some()
            && form.after_policy(record).contents.is_empty();

        let compare = |seen: &SeenRecord| {
            let is_same_step = seen.kind == record.kind
                && step_ids(&seen.fields) == step
                && field::MODEL.read(&seen.fields) == field::MODEL.read(fields);
            if !is_same_step || seen.is_retracted || (is_bare_truth && !seen.has_contents) {
                return None;
            }

            let row_has_person = !pseudonyms.is_empty();
            if seen.has_person() && row_has_person && !seen.names_any(&pseudonyms) {
                return None;
            }

            let mut differing = differences(&seen.fields, fields);
            let is_identified = has_identity && !seen.is_from(file);
            if !is_identified && differing.next().is_some() {
                return None;
            }

            let mut fields: BTreeSet<_> = differing.map(str::to_owned).collect();
            if seen.has_person() != row_has_person {
                fields.insert("person".to_owned());
            }
            Some(RowChange {
                entry: seen.seq,
                fields: Vec::from_iter(fields),
            })
        };

        // A file may repeat any event but a decision.
        let except = if is_decision { None } else { Some(file) };
        let alike = case.alike(&record.kind, fields, except);
        let mut changes: Vec<_> = alike.filter_map(compare).take(COMPARED_MAX).collect();
        if has_identity {
            let same_step = case.candidates_except(&Facet::Step(&record.kind, fields), Some(file));
            changes.extend(same_step.filter_map(compare).take(COMPARED_MAX));
        }
        changes.into_iter().min_by_key(|change| change.fields.len())
    }

    /// Returns the case of a record about a decision, unless it is empty.
    fn case_to_compare(&self, record: &NewRecord) -> Option<&Case> {
        let case = self.case(record);
        let is_about_decision = matches!(record.subject, Subject::Decision(_));
        (is_about_decision && !case.records().is_empty()).then_some(case)
    }

    /// Notes that a row will be added.
    pub fn accept(&mut self, record: &NewRecord, file: ImportedFile) {
        let form = self.client.stored_form(record);
        self.accept_in_form(record, &form, file);
    }

    /// Like [`Self::accept`], for a caller that keeps the record's form.
    pub(crate) fn accept_in_form(
        &mut self,
        record: &NewRecord,
        form: &StoredForm,
        file: ImportedFile,
    ) {
        let seen = SeenRecord {
            position: 0,
            seq: None,
            kind: record.kind.clone(),
            fields: form.fields().clone(),
            series: None,
            has_contents: false,
            is_imported: true,
            is_retracted: false,
            file: Some(file.number),
        };
        self.insert(group_key(record), seen);
    }

    fn insert(&mut self, group: Group, mut seen: SeenRecord) {
        let case = self.cases.entry(group.clone()).or_default();
        let position = case.records().len();
        seen.position = position;

        // Most cases are one decision, which nothing can have replaced.
        let (subject, _) = &group;
        if let Some(first) = case.lone_record() {
            join_series(&mut self.series, subject, first);
        }
        if position > 0 || seen.kind != RecordKind::Decision {
            join_series(&mut self.series, subject, &mut seen);
        }

        if let Some(id) = field::SOURCE_ID.read(&seen.fields) {
            let index = if seen.is_retracted {
                &mut self.retracted_sources
            } else {
                &mut self.sources
            };
            index.insert((group, seen.kind.clone(), id.to_owned()), position);
        }

        case.push(seen);
        self.len += 1;
    }

    /// Remembers that `file` has the record at this position of the case, and returns its entry.
    fn assign_to_file(
        &mut self,
        record: &NewRecord,
        position: usize,
        file: ImportedFile,
    ) -> Option<Seq> {
        let case = self.cases.get_mut(&group_key(record))?;
        case.assign(position, file.number)?.seq
    }

    fn case(&self, record: &NewRecord) -> &Case {
        static EMPTY: LazyLock<Case> = LazyLock::new(Case::default);
        self.cases.get(&group_key(record)).unwrap_or(&EMPTY)
    }

    /// Returns every pseudonym that the ledger may have of a row's persons.
    fn pseudonyms(&self, record: &NewRecord) -> Vec<String> {
        let state = self.client.inner.register.known();
        stated_persons(&record.record)
            .into_iter()
            .flat_map(|person| self.client.pseudonyms_under(&state.register, person))
            .collect()
    }

    fn ensure_keys(&self, entries: &[&Entry]) -> Result<(), KeyError> {
        let ring = self.client.key_ring();
        let state = self.client.inner.register.known();
        let is_missing = |id: &&str| {
            ring.is_none_or(|ring| ring.key(id).is_none()) && state.register.is_usable(id)
        };

        let records = entries.iter().filter(|entry| Record::of(entry).is_some());
        let ids = records.filter_map(|entry| tenant::key_id(entry));
        let missing: BTreeSet<_> = ids.filter(is_missing).map(str::to_owned).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(KeyError::Missing(Vec::from_iter(missing)))
    }
}

impl SeenRecord {
    fn from_record(record: Record<'_>, is_retracted: bool) -> Self {
        Self {
            position: 0,
            seq: Some(record.entry.seq),
            kind: record.body.kind.clone(),
            fields: without_content_fields(record.body.record.clone()),
            series: None,
            has_contents: !record.body.content.is_empty(),
            is_imported: retraction::is_imported(record),
            is_retracted,
            file: None,
        }
    }

    fn is_from(&self, file: ImportedFile) -> bool {
        if self.file == Some(file.number) {
            return true;
        }
        match (file.first_entry, self.seq) {
            (Some(first), Some(seq)) => first <= seq,
            _ => false,
        }
    }

    fn persons(&self) -> impl Iterator<Item = &str> {
        tenant::persons_of(&self.fields)
    }

    fn names_any(&self, pseudonyms: &[String]) -> bool {
        self.persons()
            .any(|person| pseudonyms.iter().any(|pseudonym| pseudonym == person))
    }

    fn has_person(&self) -> bool {
        self.persons().next().is_some()
    }
}

/// Makes a record the latest of its series.
fn join_series(all: &mut HashMap<SeriesId, Series>, subject: &Subject, seen: &mut SeenRecord) {
    seen.series = series_id(subject, &seen.kind, &seen.fields);
    if !seen.is_retracted
        && let Some(id) = seen.series
    {
        let series = all.entry(id).or_insert(Series {
            first: seen.position,
            latest: seen.position,
        });
        series.latest = seen.position;
    }
}

/// A search for a model's records of all kinds would find all its decisions.
fn group_key(record: &NewRecord) -> Group {
    let kind = match record.subject {
        Subject::Decision(_) => ANY_KIND,
        _ => &record.kind,
    };
    (record.subject.clone(), kind.to_owned())
}

fn is_follow_up(kind: &str) -> bool {
    FOLLOW_UPS.iter().any(|follow_up| follow_up.name() == kind)
}

/// Removes what the SDK derives from a record's contents when it sends them.
fn without_content_fields(mut fields: Object) -> Object {
    fields.remove(candor_ledger::internal::mentions::FIELD);
    fields.remove(COMMITMENT_FIELD);
    fields
}

fn step_ids(fields: &Object) -> Option<[Option<&Value>; STEP_FIELDS.len()]> {
    let ids = STEP_FIELDS.map(|name| fields.get(name));
    ids.iter().any(Option::is_some).then_some(ids)
}

/// Returns the names of the fields that differ, some of them twice. Hashes under two keys cannot be
/// compared.
fn differences<'f>(first: &'f Object, second: &'f Object) -> impl Iterator<Item = &'f str> {
    let has_two_keys = first.get(KEY_FIELD) != second.get(KEY_FIELD);
    let names = first.iter().chain(second.iter()).map(|(name, _)| name);
    names.filter(move |name| {
        let first_value = first.get(name);
        let second_value = second.get(name);
        if KEYED_FIELDS.contains(name) || first_value == second_value {
            return false;
        }

        if LABEL_FIELDS.contains(name) {
            return first_value.map(Label::from_value) != second_value.map(Label::from_value);
        }

        let is_keyed = |value: &Value| value.to_text().contains("hmac-");
        let is_incomparable = has_two_keys
            && (first_value.is_some_and(is_keyed) || second_value.is_some_and(is_keyed));
        !is_incomparable
    })
}
