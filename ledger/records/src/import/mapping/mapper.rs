//! Chooses a column for each field, and builds the records of a row.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::escape::escaped;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::Columns;
use super::convert::{Format, duration_shift, is_missing};
use super::options::Mapping;
use super::path::{self, as_text, resolve};
use super::profile::ColumnProfile;
use super::record::MappedRow;
use super::vocabulary::{Vocabulary, is_time_of_decision};
use crate::record::fields::{self, FieldType, Match, fold_name};
use crate::record::{names, persons, typed};
use crate::value::number::DecimalMark;
use crate::value::time::{ALL_ORDERS, Clock, is_time_of_day, parse_zone};

mod ambiguous;
pub(crate) mod build;
mod former;
mod frame;
mod id_columns;
mod log_time;
mod survey;

pub use frame::{FrameMapper, FrameRow};
pub use survey::Ambiguity;
use survey::Survey;

/// Spellings of known names are few, but a hostile file could have a new one in every row.
const OBSERVED_COLUMNS_MAX: usize = 10_000;

/// Maps rows to records. Call [`Mapper::observe`] with every row of a file first.
pub struct Mapper {
    mapping: Mapping,
    clock: Clock,
    /// By column or path.
    profiles: BTreeMap<String, ColumnProfile>,
    /// Fields that the user mapped, and for which no row has had a value yet.
    unresolved: BTreeSet<String>,
    /// The mark that the file's format implies, if its values show none.
    format_mark: Option<DecimalMark>,
    vocabulary: Vocabulary,
    is_json: bool,
    survey: Survey,
}

/// A value on its way to a field.
#[derive(Clone)]
pub(crate) struct Assignment {
    field: String,
    /// `None` for a constant.
    column: Option<String>,
    value: Value,
    /// The column was recognised by its name, and not named in the mapping.
    is_automatic: bool,
}

impl Assignment {
    /// Whether it takes the person from an alias, beside which further ones count too.
    fn admits_further_persons(&self) -> bool {
        self.field == persons::FIELD
            && self.is_automatic
            && self.column.as_deref().is_some_and(persons::admits_further)
    }
}

impl Mapper {
    /// Creates a mapper for rows that a program wrote for Candor, such as log lines.
    ///
    /// # Errors
    /// Names an unknown preset, time zone or unit.
    pub fn new(mapping: &Mapping) -> Result<Self, String> {
        let unresolved = mapping.map.keys().cloned().collect();
        let mapping = mapping.with_preset()?;
        let zone = match &mapping.timezone {
            None => TimeZone::UTC,
            Some(zone) => parse_zone(zone).ok_or_else(|| {
                format!("unknown time zone `{zone}`: expected UTC, Europe/Berlin or +05:30")
            })?,
        };

        for (name, unit) in &mapping.units {
            check_unit(&mapping, name, unit)?;
        }

        check_ids(&mapping)?;
        let is_unknown = |field: &&String| fields::type_in_any_kind(field).is_none();
        if let Some(field) = mapping.without.iter().find(is_unknown) {
            return Err(format!(
                "unknown field `{}` in `--without`: expected one such as `occurred` or `person`",
                escaped(field)
            ));
        }

        Ok(Self {
            mapping,
            clock: Clock::new(zone),
            profiles: BTreeMap::new(),
            unresolved,
            format_mark: Some(DecimalMark::Point),
            vocabulary: Vocabulary::Logs,
            is_json: false,
            survey: Survey::default(),
        })
    }

    /// Creates a mapper for one file of any origin. It leaves columns with ambiguous names erasable,
    /// and lists in [`Mapper::ambiguities`] what the user must settle.
    ///
    /// # Errors
    /// As [`Mapper::new`].
    pub fn for_import(mapping: &Mapping) -> Result<Self, String> {
        Ok(Self {
            vocabulary: Vocabulary::Import,
            ..Self::new(mapping)?
        })
    }

    /// Maps one object that is not part of a file, such as a log line.
    ///
    /// # Errors
    /// As [`Mapper::new`] and [`Mapper::map`].
    pub fn map_one(mapping: &Mapping, columns: Columns) -> Result<MappedRow, String> {
        let mut mapper = Self::new(mapping)?;
        mapper.observe(&columns);
        mapper.map(columns)
    }

    /// Returns the mapping, combined with its preset.
    pub fn mapping(&self) -> &Mapping {
        &self.mapping
    }

    /// Stops assuming a decimal point. Files that are separated by semicolons or tabs use either mark.
    pub fn expect_either_decimal_mark(&mut self) {
        self.format_mark = None;
    }

    /// States that the rows are JSON objects, which a program may have written for Candor.
    pub fn expect_json(&mut self) {
        self.is_json = true;
    }

    /// Whether a header cell names a column that this mapper would use.
    #[cfg(feature = "files")]
    pub(crate) fn knows_column(&self, name: &str) -> bool {
        let mut paths = self
            .mapping
            .map
            .values()
            .flat_map(super::Alternatives::as_slice);
        fields::lookup(name).is_some()
            || paths.any(|path| path.split(['.', '+']).any(|part| part == name) || path == name)
    }

    /// Learns from one row how its columns are formatted.
    pub fn observe(&mut self, columns: &Columns) {
        let vocabulary = self.vocabulary;
        let recognised = columns
            .iter()
            .filter_map(|(name, value)| match vocabulary.lookup(name) {
                Some(found) => Some((found.field, name, value)),
                None => log_time::is_log_time(name).then_some(("occurred", name, value)),
            });
        let mapped: Vec<_> = self.explicit_assignments(columns).collect();
        if vocabulary == Vocabulary::Import {
            self.survey_row(columns, &mapped);
        }

        let mapped = mapped.iter().filter_map(|assignment| {
            Some((
                assignment.field.as_str(),
                assignment.column.as_ref()?,
                &assignment.value,
            ))
        });

        let mut joined = None;
        if let Some(path) = date_and_time(columns) {
            joined = resolve(columns, &path).map(|value| (path, value));
        }
        let joined = joined
            .as_ref()
            .map(|(path, value)| ("occurred", path, &**value));

        for (field, _, _) in mapped.clone() {
            self.unresolved.remove(field);
        }

        for (field, column, value) in recognised.chain(mapped).chain(joined) {
            let field_type = type_of_target(field);
            if is_missing(field_type, value) || self.profiles.len() > OBSERVED_COLUMNS_MAX {
                continue;
            }

            let profile = self.profiles.entry(column.clone()).or_default();
            match field {
                "decision" => profile.observe_id(value),
                _ => profile.observe(column, field_type, value, &self.clock),
            }
        }
    }

    /// Checks the mapping against the observed rows.
    ///
    /// # Errors
    /// If no row has a value in a column that the user mapped, which is probably a typing error.
    pub fn check(&self) -> Result<(), String> {
        let Some((field, paths)) = self
            .unresolved
            .first()
            .and_then(|field| self.mapping.map.get_key_value(field))
        else {
            return Ok(());
        };

        Err(format!(
            "no row has a value in `{}`, which is mapped to `{field}`",
            paths.as_slice().join("` or `")
        ))
    }

    /// Builds the records of one row.
    ///
    /// # Errors
    /// Names the column whose value is invalid or ambiguous, and the option that settles it.
    pub fn map(&self, columns: Columns) -> Result<MappedRow, String> {
        self.map_as_typed(columns, None)
    }

    /// Like [`Mapper::map`]. `as_typed` is the same row of JSON with its numbers as they were
    /// written, from which a version such as `3.10` is taken.
    ///
    /// # Errors
    /// As [`Mapper::map`].
    pub fn map_as_typed(
        &self,
        columns: Columns,
        as_typed: Option<&Columns>,
    ) -> Result<MappedRow, String> {
        self.map_row(columns, as_typed, None)
    }

    /// Like [`Mapper::map_as_typed`]. `number` counts the file's rows from 1, and is the id if the
    /// mapping generates ids.
    ///
    /// # Errors
    /// As [`Mapper::map`].
    pub fn map_numbered(
        &self,
        columns: Columns,
        as_typed: Option<&Columns>,
        number: u64,
    ) -> Result<MappedRow, String> {
        self.map_row(columns, as_typed, Some(number))
    }

    fn map_row(
        &self,
        columns: Columns,
        as_typed: Option<&Columns>,
        number: Option<u64>,
    ) -> Result<MappedRow, String> {
        let mut row = self.map_with_former_aliases(columns, as_typed, number)?;
        self.fill_log_time(&mut row)?;
        Ok(row)
    }

    pub(crate) fn map_with_former_aliases(
        &self,
        columns: Columns,
        as_typed: Option<&Columns>,
        number: Option<u64>,
    ) -> Result<MappedRow, String> {
        let former = self.former_assignments(&columns);
        let mut row = self.map_by_vocabulary(columns, as_typed, number)?;

        if let Some(record) = row.records.first_mut() {
            for mut assignment in former {
                if let Some(text) = self.corrected_spelling(&assignment, as_typed) {
                    assignment.value = text.into();
                }
                self.fill_former_field(record, assignment, &mut row.notes);
            }
        }
        Ok(row)
    }

    pub(crate) fn map_by_vocabulary(
        &self,
        mut columns: Columns,
        as_typed: Option<&Columns>,
        number: Option<u64>,
    ) -> Result<MappedRow, String> {
        if self.failed_filter(&columns).is_some() {
            return Ok(MappedRow::default());
        }

        let mut notes = Vec::new();
        let mut assignments =
            self.take_assignments(self.vocabulary, &mut columns, number, &mut notes);
        for assignment in &mut assignments {
            if let Some(text) = self.corrected_spelling(assignment, as_typed) {
                assignment.value = text.into();
            }
        }

        let has_time = assignments
            .iter()
            .any(|assignment| assignment.field == "occurred");
        if self.vocabulary == Vocabulary::Import && !has_time {
            notes.extend(self.note_on_missing_time());
        }

        let records = build::records(self, self.vocabulary, assignments, columns, &mut notes)?;
        Ok(MappedRow { records, notes })
    }

    /// Takes the values for the fields out of a row.
    pub(crate) fn take_assignments(
        &self,
        vocabulary: Vocabulary,
        columns: &mut Columns,
        number: Option<u64>,
        notes: &mut Vec<String>,
    ) -> Vec<Assignment> {
        let constant = |(field, value): (&String, &String)| Assignment {
            field: field.clone(),
            column: None,
            value: value.as_str().into(),
            is_automatic: false,
        };

        let mut assignments: Vec<_> = self.mapping.set.iter().map(constant).collect();
        if let Some(number) = number
            && self.generates_ids()
        {
            assignments.push(constant((&"decision".to_owned(), &number.to_string())));
        }

        assignments.extend(
            self.explicit_assignments(columns)
                .filter(|assignment| !self.mapping.set.contains_key(&assignment.field)),
        );

        // A column whose values are replaced stays in the row, so that its original is kept as
        // content.
        let consumed = assignments
            .iter()
            .filter(|assignment| !self.mapping.values.contains_key(&assignment.field));
        for path in consumed
            .filter_map(|assignment| assignment.column.as_ref())
            .chain(&self.mapping.ignore)
        {
            path::remove(columns, path);
        }

        if self.mapping.auto != Some(false) {
            self.assign_by_name(vocabulary, columns, &mut assignments, notes);
        }

        for default in self.mapping.default.iter().map(constant) {
            if !assignments
                .iter()
                .any(|assignment| assignment.field == default.field)
            {
                assignments.push(default);
            }
        }
        assignments
    }

    pub(crate) fn generates_ids(&self) -> bool {
        self.mapping.generate_ids == Some(true)
    }

    /// Whether the user has stated, with `--without`, that the file has no such field.
    fn is_declared_absent(&self, field: &str) -> bool {
        self.mapping.without.iter().any(|name| name == field)
    }

    /// Returns the spelling of a model or a version, if it is not that of the value. The two can
    /// form a subject, so they cannot wait for [`super::MappedRecord::normalise`].
    fn corrected_spelling(
        &self,
        assignment: &Assignment,
        as_typed: Option<&Columns>,
    ) -> Option<String> {
        let Assignment { field, column, .. } = assignment;
        let is_version = typed::is_version(field) && type_of_target(field).is_some();
        if !(is_version || field == "model") || self.mapping.values.contains_key(field) {
            return None;
        }

        let parsed = as_text(&assignment.value)?;
        let original = match (as_typed, column) {
            (Some(row), Some(column)) if is_version => resolve(row, column),
            _ => None,
        };
        let original = original.as_deref().and_then(as_text);

        let spelling = names::normalise(original.as_ref().unwrap_or(&parsed));
        (spelling != parsed).then_some(spelling)
    }

    /// Returns the path and the value because of which the mapping skips a row.
    fn failed_filter(&self, columns: &Columns) -> Option<(String, String)> {
        self.mapping.only.iter().find_map(|(path, wanted)| {
            let value = resolve(columns, path);
            let text = value.as_deref().and_then(as_text).unwrap_or_default();
            let is_wanted = wanted.as_slice().iter().any(|wanted| *wanted == text);
            (!is_wanted).then(|| (path.clone(), text.into_owned()))
        })
    }

    /// Returns the values of the columns that the mapping names.
    fn explicit_assignments(&self, columns: &Columns) -> impl Iterator<Item = Assignment> {
        self.mapping.map.iter().filter_map(|(field, paths)| {
            paths.as_slice().iter().find_map(|path| {
                let value = resolve(columns, path)
                    .filter(|value| !is_missing(type_of_target(field), value))?;
                Some(Assignment {
                    field: field.clone(),
                    column: Some(path.clone()),
                    value: value.into_owned(),
                    is_automatic: false,
                })
            })
        })
    }

    /// Assigns columns by their names. Of several names for one field, the closest wins.
    fn assign_by_name(
        &self,
        vocabulary: Vocabulary,
        columns: &mut Columns,
        assignments: &mut Vec<Assignment>,
        notes: &mut Vec<String>,
    ) {
        if !self.is_declared_absent("occurred")
            && let Some(path) = date_and_time(columns)
            && let Some(value) = resolve(columns, &path).map(std::borrow::Cow::into_owned)
        {
            path.split('+').for_each(|part| path::remove(columns, part));
            columns.push((path, value));
        }

        let has_other_id = self.mapping.map.contains_key("decision")
            || self.generates_ids()
            || columns
                .iter()
                .any(|(name, _)| fold_name(name) == "decisionid");
        let candidates = columns
            .iter()
            .enumerate()
            .filter_map(|(position, (name, value))| {
                let found = self.match_column(vocabulary, name, has_other_id, columns, notes)?;
                let is_absent = self.is_declared_absent(found.field)
                    || is_missing(type_of_target(found.field), value);
                (!is_absent).then_some((found, position))
            });
        let mut candidates: Vec<_> = candidates.collect();

        // Of equal ranks, a name that every release knew wins: `timestamp` before `decision_date`.
        candidates.sort_by_cached_key(|(found, position)| {
            let is_newer_name = found.field == "occurred"
                && columns
                    .get(*position)
                    .is_some_and(|(name, _)| is_time_of_decision(&fold_name(name)));
            (found.rank, is_newer_name)
        });

        let origin = (vocabulary == Vocabulary::Import).then(|| self.origin(columns, &candidates));
        for (Match { field, .. }, position) in candidates {
            let is_taken = self.mapping.map.contains_key(field)
                || assignments
                    .iter()
                    .any(|assignment| assignment.field == field);
            if is_taken {
                continue;
            }
            let Some((name, value)) = columns.get_mut(position) else {
                continue;
            };
            if let Some(origin) = &origin
                && let Some(note) = self.ambiguity_note(origin, field, name, value)
            {
                notes.push(note);
                continue;
            }

            assignments.push(Assignment {
                field: field.to_owned(),
                column: Some(name.clone()),
                value: value.take(),
                is_automatic: true,
            });
        }
    }

    /// Returns the field that a column's name stands for, given the values that the column has.
    fn match_column(
        &self,
        vocabulary: Vocabulary,
        name: &str,
        has_other_id: bool,
        columns: &Columns,
        notes: &mut Vec<String>,
    ) -> Option<Match> {
        if name
            .split_once('+')
            .is_some_and(|(date, time)| fold_name(date) == "date" && fold_name(time) == "time")
        {
            return Some(Match {
                field: "occurred",
                rank: 2,
                is_loose: false,
            });
        }

        let found = vocabulary.lookup(name)?;
        let profile = self.profiles.get(name)?;
        if found.field == "decision" && fold_name(name) == "decision" {
            // A column of this name holds either the id or the verdict.
            let is_id = |name: &String| {
                fields::lookup(name)
                    .is_some_and(|other| other.is_loose && other.field == "decision")
            };
            let has_loose_id = columns.iter().any(|(name, _)| is_id(name));
            if has_other_id || !profile.fits() || (has_loose_id && !profile.has_id) {
                return Some(Match {
                    field: "prediction",
                    rank: 1,
                    is_loose: true,
                });
            }
        } else if found.is_loose
            && found.field != "decision"
            && !profile.fits()
            && self.unit(found.field, name).is_none()
        {
            let name = escaped(name);
            let field = found.field;
            notes.push(format!(
                "column `{name}` is erasable content, because its values do not look like `{field}`; \
                 `--map {field}={name}` overrides that"
            ));
            return None;
        }
        Some(found)
    }

    /// Returns the unit that the mapping states, or else the one in the column's name.
    fn unit(&self, field: &str, column: &str) -> Option<&str> {
        let stated = self
            .mapping
            .units
            .get(column)
            .or_else(|| self.mapping.units.get(field));
        if let Some(unit) = stated {
            return Some(unit);
        }

        let is_in_seconds =
            ["latencys", "latencysec", "latencyseconds"].contains(&fold_name(column).as_str());
        is_in_seconds.then_some("s")
    }

    /// Returns how to read a column's values. Options take precedence over what was observed.
    fn column_format(&self, field: &str, column: &str) -> Format<'_> {
        let profile = self.profiles.get(column);
        let mut marks = match profile.map(ColumnProfile::marks) {
            Some(marks) if !marks.is_empty() => marks.to_vec(),
            // The column's own values show no decimal mark, so the other columns decide.
            _ => self
                .profiles
                .values()
                .flat_map(ColumnProfile::marks)
                .copied()
                .collect(),
        };
        marks.dedup();

        let mark = match marks.as_slice() {
            [] => self.format_mark,
            [mark] => Some(*mark),
            _ => None,
        };
        let orders = match self.mapping.dates {
            Some(order) => vec![order],
            None => profile.map_or_else(|| ALL_ORDERS.to_vec(), ColumnProfile::orders),
        };
        Format {
            clock: &self.clock,
            orders,
            mark: self.mapping.decimal.or(mark),
            unit: self.unit(field, column),
        }
    }
}

/// Returns the type of anything that a column can be mapped to.
pub(crate) fn type_of_target(target: &str) -> Option<&'static FieldType> {
    match target.split_once('.') {
        Some(("tokens", _)) => Some(&FieldType::Count),
        Some(("content", _)) => Some(&FieldType::Label),
        Some((kind, field)) => fields::type_of(kind, field),
        None if target == "ended" => Some(&FieldType::Time),
        // It may be a percentage, and release 0.1.0 took the column by whether all values are shares.
        None if target == "score" => Some(&FieldType::Share),
        None => fields::type_in_any_kind(target),
    }
}

/// Returns the path `date+time` if the row has its timestamp in two columns.
fn date_and_time(columns: &Columns) -> Option<String> {
    let named = |wanted: &str| {
        columns
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(wanted))
    };
    let (date, _) = named("date")?;
    let (time, value) = named("time")?;
    is_time_of_day(value.as_str()?).then(|| format!("{date}+{time}"))
}

fn check_ids(mapping: &Mapping) -> Result<(), String> {
    let prefix = mapping.id_prefix.as_deref().unwrap_or_default();
    let is_valid = |char: char| char.is_ascii_alphanumeric() || "-_./".contains(char);
    if !prefix.chars().all(is_valid) || prefix.ends_with(|char: char| char.is_ascii_digit()) {
        // Otherwise the id 11 after `t1` would be the id 1 after `t11`.
        return Err(format!(
            "invalid id prefix `{}`: expected letters, digits and `-_./`, and no digit at the end, \
             such as `loans-2026-`",
            escaped(prefix)
        ));
    }

    if mapping.generate_ids != Some(true) {
        return Ok(());
    }

    if mapping.map.contains_key("decision") || mapping.set.contains_key("decision") {
        return Err("`--generate-ids` cannot be combined with a mapping of `decision`".to_owned());
    }
    if prefix.is_empty() {
        return Err(
            "`--generate-ids` numbers the rows from 1, so it needs an `--id-prefix` that no \
             other file has"
                .to_owned(),
        );
    }
    Ok(())
}

fn check_unit(mapping: &Mapping, name: &str, unit: &str) -> Result<(), String> {
    let field = mapping
        .map
        .iter()
        .find(|(_, paths)| paths.as_slice().iter().any(|path| path == name))
        .map(|(field, _)| field.as_str())
        .or_else(|| Some(Vocabulary::Import.lookup(name)?.field));

    let (is_valid, expected) = match type_of_target(field.unwrap_or(name)) {
        Some(FieldType::Time) => (
            ["s", "ms", "us", "ns", "excel"].contains(&unit),
            "s, ms, us, ns or excel",
        ),
        Some(FieldType::Decimal) if field.unwrap_or(name).ends_with("_ms") => {
            (duration_shift(unit).is_some(), "s, ms, us or ns")
        }
        Some(FieldType::Share) => (unit == "percent", "percent"),
        _ => {
            return Err(format!(
                "`{name}` has no unit: only timestamps, durations, `confidence` and `score` do"
            ));
        }
    };

    if is_valid {
        Ok(())
    } else {
        Err(format!(
            "invalid unit `{unit}` for `{name}`: expected {expected}"
        ))
    }
}
