//! Applies an import's mapper to a data frame, and words its questions as warnings for Python.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::escape::escaped;
use serde_json::{Map, Value};

use super::ambiguous::map_option;
use super::{Assignment, Mapper, build};
use crate::import::mapping::call;
use crate::import::mapping::convert::{convert, further_persons, is_missing};
use crate::import::mapping::record::persons_in;
use crate::import::mapping::vocabulary::released_frame_field;
use crate::import::mapping::{Alternatives, Columns, Mapping, Source};
use crate::record::fields::{self, FieldType, field_of, fold_name};
use crate::record::persons;
use crate::record::privacy::{PrivacyPolicy, Storage};
use crate::record::warnings::{NO_ZONE, about_erasable};
use crate::value::json;
use crate::value::number::is_digits;
use crate::value::time::is_utc_time;

/// Maps the rows of a data frame, each given as a JSON object without the id.
pub struct FrameMapper {
    mapper: Mapper,
    kind: String,
    names: Vec<String>,
    stated: BTreeMap<String, String>,
    warnings: BTreeSet<String>,
}

/// What the mapper has read in a row.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct FrameRow {
    /// Replacements for the values of [stated](FrameMapper::stated) fields, as a JSON object.
    pub converted: String,
    /// Further fields, each with its column and its value as JSON.
    pub recognised: Vec<(String, String, String)>,
}

impl FrameMapper {
    /// Creates a mapper for the columns in `names`. `chosen` has the caller's column for a field, or
    /// `None` if no column is to fill it. `constants` are the fields that all rows share.
    ///
    /// # Errors
    /// If a field has two sources. The message continues a sentence about the argument `columns`.
    pub fn new(
        kind: &str,
        names: Vec<String>,
        chosen: &BTreeMap<String, Option<String>>,
        constants: &[String],
    ) -> Result<Self, String> {
        let stated = stated_columns(kind, &names, chosen, constants)?;

        // With a prefix, an import takes no column whose name can mean something else.
        let mut mapping = Mapping {
            id_prefix: Some(String::new()),
            ..Mapping::default()
        };
        for name in constants {
            mapping.set.insert(field_of(name).to_owned(), String::new());
        }
        mapping.set.insert("kind".to_owned(), kind.to_owned());

        // The caller reads the ids, so a column `decision` can only hold the verdict.
        let no_column = Alternatives::Many(Vec::new());
        mapping.map.insert("decision".to_owned(), no_column);

        for (name, column) in chosen {
            let field = field_of(name).to_owned();
            if let Some(column) = column {
                mapping.map.insert(field, Alternatives::One(column.clone()));
            } else if fields::type_in_any_kind(&field).is_some() {
                mapping.without.push(field);
            } else {
                return Err(format!("has `None` for the unknown field `{field}`"));
            }
        }

        Ok(Self {
            mapper: Mapper::for_import(&mapping)?,
            kind: kind.to_owned(),
            names,
            stated,
            warnings: BTreeSet::new(),
        })
    }

    /// Returns the column of each field that needs no warning. All others are in the content `input`.
    pub fn stated(&self) -> &BTreeMap<String, String> {
        &self.stated
    }

    /// Reads all rows, and returns them with the warnings.
    ///
    /// # Errors
    /// If a row is not a JSON object, or a column may be a misspelt person's. The message continues a
    /// sentence about the argument `columns`.
    pub fn map(
        &mut self,
        rows: &[String],
        policy: &PrivacyPolicy,
    ) -> Result<(Vec<FrameRow>, Vec<String>), String> {
        for row in rows {
            self.mapper.observe(&parse_row(row)?);
        }

        if let Some(column) = self.mapper.misspelt_person_column() {
            return Err(format!(
                "must say whether `{column}` names the person concerned, because it is one typo from a \
                 person's field: pass {{\"person\": {column:?}}} or {{\"person\": None}}"
            ));
        }

        let mut mapped = Vec::with_capacity(rows.len());
        for row in rows {
            let columns = parse_row(row)?;
            mapped.push(FrameRow {
                converted: Value::from(self.convert_stated(&columns)).to_string(),
                recognised: self.recognise(columns, policy),
            });
        }

        let mut warnings = self.questions();
        warnings.extend(std::mem::take(&mut self.warnings));
        Ok((mapped, warnings))
    }

    /// Reads times, numbers and flags in their column's format. The intake judges what is left.
    fn convert_stated(&mut self, columns: &Columns) -> Map<String, Value> {
        let mut converted = Map::new();
        for (name, column) in self.stated.clone() {
            let field = field_of(&name);
            let field_type = fields::type_of(&self.kind, field);
            let Some(field_type) = field_type.filter(|field_type| has_formats(field_type)) else {
                continue;
            };
            let Some((_, value)) = columns.iter().find(|(other, _)| *other == column) else {
                continue;
            };

            // As in a single record, a value that the schema accepts keeps its spelling.
            let is_spelled = value.as_str().is_some_and(|text| match field_type {
                FieldType::Decimal | FieldType::Share => text.splitn(2, '.').all(is_digits),
                FieldType::Time => is_utc_time(text),
                _ => false,
            });
            if is_spelled {
                continue;
            }

            if let Some(value) = self.read(field_type, field, &column, value) {
                converted.insert(name, value);
            } else if is_missing(Some(field_type), value) {
                converted.insert(name, Value::Null);
            }
        }
        converted
    }

    fn recognise(
        &mut self,
        mut columns: Columns,
        policy: &PrivacyPolicy,
    ) -> Vec<(String, String, String)> {
        let vocabulary = self.mapper.vocabulary;
        let assignments =
            self.mapper
                .take_assignments(vocabulary, &mut columns, None, &mut Vec::new());

        let mut values = Map::new();
        let mut sources = BTreeMap::new();
        for assignment in &assignments {
            let Assignment { field, column, .. } = assignment;
            let (outer, member) = field.split_once('.').unwrap_or((field, ""));
            if let Some(column) = column
                && assignment.is_automatic
                && !self.stated.values().any(|stated| stated == column)
                && !self.mapper.is_declared_absent(outer)
                && let Some(value) = self.read_recognised(assignment, column)
            {
                build::insert(&mut values, outer, member, value);
                sources.insert(outer, column);
            }
        }

        let unread = assignments.iter().filter_map(|assignment| {
            let is_read = values.contains_key(&assignment.field) || !assignment.is_automatic;
            if is_read {
                return None;
            }
            Some((assignment.column.as_ref()?, &assignment.value))
        });
        let rest = columns.iter().map(|(name, value)| (name, value));
        let readings = call::read(&self.kind, &values, rest.chain(unread));
        for reading in &readings {
            if !self.mapper.is_declared_absent(reading.field) {
                values.insert(reading.field.to_owned(), reading.value.clone());
                sources.insert(reading.field, &reading.column);
            }
        }

        if values.contains_key(persons::FIELD)
            && assignments.iter().any(Assignment::admits_further_persons)
        {
            self.add_further_aliases(&mut values, &columns);
        }

        let mut recognised = Vec::from_iter(self.further_persons(&columns));
        for (field, column) in sources {
            let Some(value) = values.get(field) else {
                continue;
            };
            if policy.storage(&self.kind, field, value) != Storage::Erasable {
                recognised.push((field.to_owned(), column.clone(), value.to_string()));
            } else if !policy.keeps_erasable(&self.kind, field)
                && let Some(field_type) = fields::type_of(&self.kind, field)
            {
                self.warnings.insert(about_erasable(field, field_type));
            }
        }
        recognised
    }

    fn add_further_aliases(&mut self, values: &mut Map<String, Value>, rest: &Columns) {
        for (column, value) in rest {
            let further = further_persons(column, value);
            if !further.is_empty() {
                self.warnings.insert(persons::further_warning(column));
                persons::gather(values, further);
            }
        }
    }

    fn further_persons(&self, rest: &Columns) -> Option<(String, String, String)> {
        if self.mapper.is_declared_absent("person") || self.mapper.is_mapped("person") {
            return None;
        }

        rest.iter().find_map(|(column, value)| {
            let source = Source {
                column: None,
                field: column.clone(),
            };
            // The intake refuses a list that does not parse.
            let persons = if persons::is_plural(column) && persons::is_broken_list(value) {
                value.clone()
            } else {
                persons_in(&source, value)?.into()
            };
            Some(("persons".to_owned(), column.clone(), persons.to_string()))
        })
    }

    fn read_recognised(&mut self, assignment: &Assignment, column: &str) -> Option<Value> {
        let field = &assignment.field;
        let vocabulary = self.mapper.vocabulary;
        let field_type = build::target_type(&self.mapper, vocabulary, &self.kind, assignment)?;

        let value = self.read(field_type, field, column, &assignment.value);
        let is_read_later =
            call::is_call(&self.kind) && call::status_in(column, &assignment.value).is_some();
        if value.is_none() && !(field == "status" && is_read_later) {
            self.warnings.insert(format!(
                "column `{}` has values that are invalid or ambiguous as `{field}`, so their \
                 records lack that field",
                escaped(column)
            ));
        }
        value.filter(|value| field != "context" || build::is_context(value))
    }

    fn read(
        &mut self,
        field_type: &FieldType,
        field: &str,
        column: &str,
        value: &Value,
    ) -> Option<Value> {
        let format = self.mapper.column_format(field, column);
        let converted = convert(field_type, value, &format).ok()?;

        if converted.is_assumed && *field_type == FieldType::Time {
            self.warnings.insert(format!(
                "column `{}` {NO_ZONE}; `tz_localize` sets another",
                escaped(column)
            ));
        } else if converted.is_assumed
            && fold_name(column) == "latency"
            && !self.mapper.is_mapped(field)
        {
            self.warnings.insert(format!(
                "column `{}` has no unit and is read as milliseconds",
                escaped(column)
            ));
        }
        Some(converted.value)
    }

    /// Returns what an import would ask. Release 0.2.0 accepted such frames, so it is no error.
    fn questions(&self) -> Vec<String> {
        let mut questions = Vec::new();
        for (field, ambiguity, outcome) in self.mapper.open_fields() {
            let choices: Vec<_> = self
                .names
                .iter()
                .filter(|name| ambiguity.options.contains(&map_option(field, name)))
                .map(|name| format!("{name:?}"))
                .chain(["None".to_owned()])
                .map(|choice| format!("`columns={{{field:?}: {choice}}}`"))
                .collect();
            questions.push(format!(
                "{}, so {outcome}; to choose, pass {}",
                ambiguity.problem,
                choices.join(" or ")
            ));
        }

        for name in self.stated.keys() {
            if let Some((kind, _)) = name.split_once('.')
                && build::COMPANIONS.contains(&kind)
            {
                questions.push(format!(
                    "`{}` adds no {kind}: pass the frame again with `kind={kind:?}`",
                    escaped(name)
                ));
            }
        }
        questions
    }
}

/// Adds to the caller's choices the columns that have filled a field in every release.
fn stated_columns(
    kind: &str,
    names: &[String],
    chosen: &BTreeMap<String, Option<String>>,
    constants: &[String],
) -> Result<BTreeMap<String, String>, String> {
    let is_constant = |field: &str| constants.iter().any(|name| field_of(name) == field);
    let mut stated = BTreeMap::new();
    for (name, column) in chosen {
        let Some(column) = column else { continue };
        if is_constant(field_of(name)) {
            return Err(format!("sets `{}`, and so does `fields`", field_of(name)));
        }
        stated.insert(name.clone(), column.clone());
    }

    for name in names {
        let Some(field) = released_frame_field(kind, name) else {
            continue;
        };
        let is_chosen = chosen
            .iter()
            .any(|(other, column)| field_of(other) == field || column.as_ref() == Some(name));
        if is_chosen {
            continue;
        }

        let other = match stated.insert(field.to_owned(), name.clone()) {
            Some(other) => format!("the column `{other}`"),
            None if is_constant(field) => "`fields`".to_owned(),
            None => continue,
        };
        return Err(format!(
            "`{field}` could come from the column `{name}` or from {other}: drop one, or choose \
             with {{'{field}': COLUMN}}"
        ));
    }
    Ok(stated)
}

/// Names and labels are text in any format, so a frame's own missing values are their only ones.
fn has_formats(field_type: &FieldType) -> bool {
    matches!(
        field_type,
        FieldType::Choice(_)
            | FieldType::Count
            | FieldType::Decimal
            | FieldType::Flag
            | FieldType::Share
            | FieldType::Time
    )
}

fn parse_row(text: &str) -> Result<Columns, String> {
    match json::parse(text)? {
        Value::Object(members) => Ok(members.into_iter().collect()),
        _ => Err("not a JSON object".to_owned()),
    }
}
