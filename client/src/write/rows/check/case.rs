//! The records of one case, with an index that keeps the cost of a row independent of their number.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::tenant::KEY_FIELD;
use candor_ledger::ids::Seq;
use candor_records::record::schema::field;
use candor_records::value::label::Label;

use super::{ImportedFile, KEYED_FIELDS, LABEL_FIELDS, SeenRecord, is_follow_up, step_ids};

/// A case of at most this many records is scanned, which is cheaper than indexing it.
const SCANNED_MAX: usize = 8;

/// The records from the ledger, oldest first, and then the rows that were accepted.
#[derive(Default)]
pub(super) struct Case {
    records: Vec<SeenRecord>,
    index: Option<Box<Index>>,
}

/// A property by which records are looked up. Retracted ones lack it, unless it says otherwise.
pub(super) enum Facet<'f> {
    /// It names this person or, with `None`, anybody.
    Person(Option<&'f str>),
    /// It is of this kind and has contents, even if it is retracted.
    Contents(&'f str),
    /// It does more than refer to a decision.
    Substance,
    /// It is of this kind, and of this model if there is one.
    Kind(&'f str, Option<&'f str>),
    /// Like `Kind`, but it is retracted and names a person.
    RetractedKind(&'f str, Option<&'f str>),
    /// It is of this kind, and has the model and the step IDs of these fields.
    Step(&'f str, &'f Object),
    /// It is of this kind, and has these fields.
    Fields(&'f str, &'f Object),
    /// Like `Fields`, but it was written under this key, so its digests may differ.
    FieldsUnder(&'f str, &'f Object, Option<&'f str>),
}

#[derive(Default)]
struct Index {
    /// The hash of a facet, the [`file_rank`] of a record that has it, and the record's position.
    entries: BTreeSet<(u64, usize, usize)>,
    keys: BTreeSet<Option<String>>,
    persons: BTreeSet<String>,
}

/// A superset of the records that have a facet. The caller tests each of them.
type Candidates<'c> = Box<dyn Iterator<Item = &'c SeenRecord> + 'c>;

impl Case {
    pub(super) fn records(&self) -> &[SeenRecord] {
        &self.records
    }

    pub(super) fn lone_record(&mut self) -> Option<&mut SeenRecord> {
        match self.records.as_mut_slice() {
            [only] => Some(only),
            _ => None,
        }
    }

    /// Returns the oldest entry among the records.
    pub(super) fn first_entry(&self) -> Option<Seq> {
        self.records.first()?.seq
    }

    pub(super) fn push(&mut self, seen: SeenRecord) {
        self.records.push(seen);
        if self.records.len() <= SCANNED_MAX {
            return;
        }

        let unindexed = match self.index {
            Some(_) => 1,
            None => self.records.len(),
        };
        let index = self.index.get_or_insert_default();
        for seen in self.records.iter().rev().take(unindexed) {
            index.insert(seen);
        }
    }

    /// Remembers that a file has the record at this position, and returns the record.
    pub(super) fn assign(&mut self, position: usize, file: usize) -> Option<&SeenRecord> {
        let seen = self.records.get_mut(position)?;
        let before = file_rank(seen.file.replace(file));
        let after = file_rank(seen.file);
        if let Some(index) = &mut self.index
            && before != after
        {
            for facet in facets(seen) {
                let hash = facet.hash();
                index.entries.remove(&(hash, before, position));
                index.entries.insert((hash, after, position));
            }
        }
        Some(seen)
    }

    /// Returns the persons that any record names.
    pub(super) fn persons(&self) -> Vec<String> {
        if let Some(index) = &self.index {
            return index.persons.iter().cloned().collect();
        }
        let persons = self.records.iter().flat_map(SeenRecord::persons);
        persons.map(str::to_owned).collect()
    }

    /// Returns every record that has a facet, and maybe others.
    pub(super) fn candidates(&self, facet: &Facet<'_>) -> Candidates<'_> {
        self.candidates_except(facet, None)
    }

    /// Like [`Self::candidates`], but without the records of one file.
    pub(super) fn candidates_except(
        &self,
        facet: &Facet<'_>,
        file: Option<ImportedFile>,
    ) -> Candidates<'_> {
        let is_wanted = move |seen: &&SeenRecord| file.is_none_or(|file| !seen.is_from(file));
        let Some(index) = &self.index else {
            return Box::new(self.records.iter().filter(is_wanted));
        };

        let hash = facet.hash();
        let ranked = move |ranks: Range<usize>| {
            let entries = index
                .entries
                .range((hash, ranks.start, 0)..(hash, ranks.end, 0));
            entries.filter_map(move |(_, _, position)| self.records.get(*position))
        };
        let Some(file) = file else {
            return Box::new(ranked(0..usize::MAX));
        };

        // Of the records that no row has matched, those that this import has added come last.
        let unmatched = ranked(0..1).take_while(is_wanted);
        let own = file_rank(Some(file.number));
        let of_other_files = ranked(1..own).chain(ranked(own + 1..usize::MAX));
        Box::new(unmatched.chain(of_other_files.filter(is_wanted)))
    }

    /// Returns the candidates for having the same fields, as far as two keys let them be compared.
    pub(super) fn alike(
        &self,
        kind: &str,
        fields: &Object,
        except: Option<ImportedFile>,
    ) -> Candidates<'_> {
        let mut found = vec![self.candidates_except(&Facet::Fields(kind, fields), except)];
        for key in self.index.iter().flat_map(|index| &index.keys) {
            if key.as_deref() != key_of(fields) {
                let facet = Facet::FieldsUnder(kind, fields, key.as_deref());
                found.push(self.candidates_except(&facet, except));
            }
        }
        Box::new(found.into_iter().flatten())
    }
}

impl Index {
    fn insert(&mut self, seen: &SeenRecord) {
        let rank = file_rank(seen.file);
        for facet in facets(seen) {
            self.entries.insert((facet.hash(), rank, seen.position));
        }
        self.keys.insert(key_of(&seen.fields).map(str::to_owned));
        self.persons.extend(seen.persons().map(str::to_owned));
    }
}

impl Facet<'_> {
    /// A collision only adds candidates.
    fn hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        std::mem::discriminant(self).hash(&mut hasher);
        match *self {
            Self::Person(person) => person.hash(&mut hasher),
            Self::Contents(kind) => kind.hash(&mut hasher),
            Self::Substance => {}
            Self::Kind(kind, model) | Self::RetractedKind(kind, model) => {
                (kind, model).hash(&mut hasher);
            }
            Self::Step(kind, fields) => {
                let ids = step_ids(fields).map(|ids| ids.map(|id| id.map(Value::to_text)));
                (kind, field::MODEL.read(fields), ids).hash(&mut hasher);
            }
            Self::Fields(kind, fields) => {
                kind.hash(&mut hasher);
                hash_fields(fields, |_| true, &mut hasher);
            }
            Self::FieldsUnder(kind, fields, key) => {
                (kind, key).hash(&mut hasher);
                let has_no_digest = |text: &str| !text.contains("hmac-") && !text.contains("sha");
                hash_fields(fields, has_no_digest, &mut hasher);
            }
        }
        hasher.finish()
    }
}

fn facets(seen: &SeenRecord) -> Vec<Facet<'_>> {
    let kind = seen.kind.as_str();
    let fields = &seen.fields;
    let model = field::MODEL.read(fields);

    let mut facets = Vec::new();
    if seen.has_contents {
        facets.push(Facet::Contents(kind));
    }
    if seen.is_retracted {
        if seen.has_person() {
            facets.push(Facet::RetractedKind(kind, None));
            facets.push(Facet::RetractedKind(kind, model));
        }
        return facets;
    }

    if seen.has_person() {
        facets.push(Facet::Person(None));
        facets.extend(seen.persons().map(|person| Facet::Person(Some(person))));
    }
    if !is_follow_up(kind) {
        facets.push(Facet::Substance);
    }
    facets.extend([
        Facet::Kind(kind, None),
        Facet::Kind(kind, model),
        Facet::Step(kind, fields),
        Facet::Fields(kind, fields),
        Facet::FieldsUnder(kind, fields, key_of(fields)),
    ]);
    facets
}

/// Hashes the fields that [`super::differences`] compares, if `counts` accepts their values.
fn hash_fields(fields: &Object, counts: impl Fn(&str) -> bool, hasher: &mut DefaultHasher) {
    for (name, value) in fields.iter() {
        if LABEL_FIELDS.contains(&name) {
            (name, Label::from_value(value)).hash(hasher);
        } else if !KEYED_FIELDS.contains(&name) {
            let text = value.to_text();
            if counts(&text) {
                (name, text).hash(hasher);
            }
        }
    }
}

fn key_of(fields: &Object) -> Option<&str> {
    fields.get(KEY_FIELD)?.as_str()
}

/// Orders the records with one facet by file, so that a lookup can skip those of a file.
fn file_rank(file: Option<usize>) -> usize {
    file.map_or(0, |number| number + 1)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::internal::ObjectExt as _;

    use super::*;

    /// Returns a case of inferences, as read from the entries 0, 1 and so on.
    fn case_of(fields: impl Iterator<Item = String>) -> Case {
        let mut case = Case::default();
        for (position, fields) in fields.enumerate() {
            case.push(SeenRecord {
                position,
                seq: Some(Seq(position.try_into().unwrap())),
                kind: "inference".to_owned(),
                fields: Object::from_canonical(&fields).unwrap(),
                series: None,
                has_contents: false,
                is_imported: true,
                is_retracted: false,
                file: None,
            });
        }
        case
    }

    fn positions(candidates: Candidates<'_>) -> Vec<usize> {
        candidates.map(|seen| seen.position).collect()
    }

    #[test]
    fn a_long_case_offers_only_the_records_that_can_match() {
        let case = case_of((0..100).map(|step| {
            format!(r#"{{"{KEY_FIELD}":"old","digest":"hmac-a","prediction":1,"step":{step}}}"#)
        }));
        let row = |key: &str, digest: &str, step: usize| {
            Object::from([
                ("digest", digest.into()),
                (KEY_FIELD, key.into()),
                ("prediction", "1.0".into()),
                ("step", u32::try_from(step).unwrap().into()),
            ])
        };
        let alike = |fields| positions(case.alike("inference", &fields, None));

        for step in [0, SCANNED_MAX, 99] {
            assert_eq!(alike(row("old", "hmac-a", step)), [step]);
            assert_eq!(alike(row("new", "hmac-b", step)), [step]);
            assert!(alike(row("old", "hmac-b", step)).is_empty());

            let changed = row("old", "hmac-b", step);
            let same_step = case.candidates(&Facet::Step("inference", &changed));
            assert_eq!(positions(same_step), [step]);
        }
    }

    #[test]
    fn the_records_of_a_file_are_skipped_whether_it_matched_or_added_them() {
        for len in [SCANNED_MAX, 100] {
            let mut case = case_of((0..len).map(|_| "{}".to_owned()));
            case.assign(0, 1);
            case.assign(1, 0);
            case.assign(2, 2);

            let file = ImportedFile::new(1, Some(Seq(5)));
            let mut others = positions(case.candidates_except(&Facet::Substance, Some(file)));
            others.sort_unstable();
            assert_eq!(others, [1, 2, 3, 4]);
            assert_eq!(case.candidates(&Facet::Substance).count(), len);
        }
    }
}
