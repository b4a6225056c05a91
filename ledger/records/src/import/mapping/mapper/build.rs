//! Converts a row's assigned values, and assembles its records.

use candor_ledger::entry::{Model, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use serde_json::{Map, Value};

use super::ambiguous::{map_option, permanent_note};
use super::{Assignment, Mapper};
use crate::import::mapping::Columns;
use crate::import::mapping::call;
use crate::import::mapping::convert::{convert, further_persons, identifier, is_missing};
use crate::import::mapping::explicit::move_explanation_reference;
use crate::import::mapping::path::{as_text, embedded_json};
use crate::import::mapping::record::{MappedRecord, Source};
use crate::import::mapping::vocabulary::{Vocabulary, is_time_of_decision};
use crate::record::fields::{self, FieldType, snake_case};
use crate::record::personal::is_personal_id;
use crate::record::persons;
use crate::record::privacy::{Fields, Storage, intake_policy, unique_name};
use crate::record::schema::Status;
use crate::record::subject::is_totals_label;
use crate::record::warnings::{NO_ZONE, about_erasable};
use crate::value::json::ExactMembers;
use crate::value::number;

/// Kinds of which a row can have a second record, through fields such as `outcome.truth`.
pub(super) const COMPANIONS: [&str; 2] = ["review", "outcome"];

/// Fields with names so common that another meaning is likely. A value that does not fit is stored
/// as erasable content, where for other fields it is an error.
const COMMON_NAMES: [&str; 8] = [
    "capture",
    "context",
    "risk",
    "score",
    "served_from",
    "status",
    "step",
    "tokens",
];

/// Builds a row's own record, then its review and outcome, if any. The columns in `rest`, which no
/// field has taken, become erasable content.
pub(crate) fn records(
    mapper: &Mapper,
    vocabulary: Vocabulary,
    mut assignments: Vec<Assignment>,
    rest: Columns,
    notes: &mut Vec<String>,
) -> Result<Vec<MappedRecord>, String> {
    for assignment in &mut assignments {
        replace_value(mapper, assignment);
        strip_arn(assignment);
    }

    assignments.retain(|assignment| assignment.value != "");
    let mut main = empty_record(mapper, &mut assignments)?;
    if !fields::is_known_kind(&main.kind) {
        notes.push(fields::unknown_kind_warning(&main.kind));
    }

    let mut companions = COMPANIONS.map(|kind| MappedRecord {
        kind: kind.to_owned(),
        sources: Vec::new(),
        ..main.clone()
    });
    for mut assignment in assignments {
        let target = assignment.field.clone();
        let (prefix, field) = target.split_once('.').unwrap_or_default();
        let record = match companions.iter_mut().find(|record| record.kind == prefix) {
            Some(record) => {
                field.clone_into(&mut assignment.field);
                record
            }
            None => &mut main,
        };
        assign(mapper, vocabulary, record, &assignment, notes)?;
    }

    for (column, value) in rest {
        if main.admits_further_persons
            && vocabulary == Vocabulary::Import
            && !further_persons(&column, &value).is_empty()
        {
            notes.push(format!(
                "column `{}` names a further person, so erasing either person erases the row's \
                 contents; `{}` takes only that one",
                escaped(&column),
                map_option(persons::FIELD, &column)
            ));
        }
        if !value.is_null() {
            keep_as_content(&mut main, &snake_case(&column), Some(column), value);
        }
    }

    derive_fields(&mut main);

    // Constants alone do not make a review or an outcome.
    let companions = companions
        .into_iter()
        .filter(|record| record.sources.iter().any(|source| source.column.is_some()));
    Ok([main]
        .into_iter()
        .chain(companions.map(with_default_action))
        .collect())
}

/// Applies the mapping's `values` table to a value that comes from a column.
pub(super) fn replace_value(mapper: &Mapper, assignment: &mut Assignment) {
    if assignment.column.is_none() {
        return;
    }
    let Some(values) = mapper.mapping.values.get(&assignment.field) else {
        return;
    };

    let exact = as_text(&assignment.value).and_then(|text| values.get(&*text));
    if let Some(replacement) = exact.or_else(|| values.get("*")) {
        assignment.value = replacement.as_str().into();
    }
}

/// An Amazon resource name ends with the model's id. The account number before it is not needed.
fn strip_arn(assignment: &mut Assignment) {
    if assignment.field == "model"
        && let Some(name) = assignment.value.as_str()
        && name.starts_with("arn:")
        && let Some((_, id)) = name.rsplit_once('/')
    {
        assignment.value = id.into();
    }
}

/// Takes the assignments that determine the kind and the subject.
fn empty_record(
    mapper: &Mapper,
    assignments: &mut Vec<Assignment>,
) -> Result<MappedRecord, String> {
    let has = |field: &str| {
        assignments
            .iter()
            .any(|assignment| assignment.field == field)
    };
    let is_model_event =
        has("event") && (!has("decision") || mapper.mapping.kind.as_deref() == Some("model"));

    let mut sources = Vec::new();
    let mut take = |field: &str| {
        let assignment = assignments.remove(
            assignments
                .iter()
                .position(|assignment| assignment.field == field)?,
        );
        sources.push(Source {
            column: assignment.column.clone(),
            field: assignment.field.clone(),
        });
        Some(assignment)
    };
    let text =
        |assignment: Assignment| as_text(&assignment.value).map(std::borrow::Cow::into_owned);

    let default = if is_model_event {
        "model"
    } else {
        mapper.mapping.kind.as_deref().unwrap_or("decision")
    };
    let kind = take("kind")
        .and_then(text)
        .unwrap_or_else(|| default.to_owned());
    let lower = kind.to_lowercase();
    let kind = if fields::is_known_kind(&lower) {
        lower
    } else {
        kind
    };

    let subject = if is_model_event {
        let model = take("model")
            .and_then(text)
            .zip(take("model_version").and_then(text));
        let (name, version) = model.ok_or("a model event needs `model` and `model_version`")?;
        let encode = crate::record::privacy::encode_name;
        Subject::Model(Model {
            name: encode(&name),
            version: encode(&version),
        })
    } else {
        let id = take("decision").ok_or("no decision id: pass `--map decision=COLUMN`")?;
        decision_subject(mapper, &id)?
    };

    Ok(MappedRecord {
        subject,
        kind,
        fields: Fields::default(),
        contents: Vec::new(),
        sources,
        is_confidence_copied: false,
        admits_further_persons: assignments.iter().any(Assignment::admits_further_persons),
        given: ExactMembers::new(),
        declared_absent: mapper.mapping.without.clone(),
        is_from_cells: false,
    })
}

fn decision_subject(mapper: &Mapper, assignment: &Assignment) -> Result<Subject, String> {
    let id =
        identifier(&assignment.value).map_err(|error| invalid_value_message(assignment, &error))?;
    if is_totals_label(&id) {
        return Err(invalid_value_message(
            assignment,
            "is a row of totals, not a decision",
        ));
    }
    // Nobody can correct a shipped line, so its writer stores it under the ID's pseudonym.
    if mapper.vocabulary != Vocabulary::Logs && is_personal_id(&id) {
        return Err(invalid_value_message(
            assignment,
            "is personal data, and a decision id is permanent: pass `--map decision=COLUMN`",
        ));
    }

    let prefix = mapper.mapping.id_prefix.as_deref();
    match (crate::record::subject::parse_subject(&id)?, prefix) {
        (Subject::Decision(id), Some(prefix)) => {
            crate::record::subject::parse_subject(&format!("{prefix}{id}"))
        }
        (subject, _) => Ok(subject),
    }
}

/// Stores one value in the record: as a content, as a converted field, or as an erasable field.
fn assign(
    mapper: &Mapper,
    vocabulary: Vocabulary,
    record: &mut MappedRecord,
    assignment: &Assignment,
    notes: &mut Vec<String>,
) -> Result<(), String> {
    let Assignment {
        field,
        column,
        value,
        is_automatic,
    } = assignment;

    if let Some(role) = field.strip_prefix("content.") {
        let content = embedded_json(value).unwrap_or_else(|| value.clone());
        record.contents.push((role.to_owned(), content));
        record.sources.push(Source {
            column: column.clone(),
            field: field.clone(),
        });
        return Ok(());
    }

    let (outer, member) = field.split_once('.').unwrap_or((field, ""));
    let name = column.as_deref().unwrap_or_default();
    let field_type = target_type(mapper, vocabulary, &record.kind, assignment);
    let Some(field_type) = field_type.filter(|field_type| !is_missing(Some(field_type), value))
    else {
        let name = match column {
            Some(column) if *is_automatic && field != "features" => column,
            _ => field,
        };
        keep_as_content(record, &snake_case(name), column.clone(), value.clone());
        return Ok(());
    };

    // Release 0.1.0 kept these columns as erasable content, whatever their values were.
    let is_added_time = *is_automatic
        && field == "occurred"
        && mapper.may_be_written_for_0_1()
        && is_time_of_decision(&fields::fold_name(name));
    let is_added_field = || fields::is_added(&record.kind, field);

    match convert(field_type, value, &mapper.column_format(field, name)) {
        Ok(converted) if field == "context" && !is_context(&converted.value) => {
            keep_as_content(record, field, column.clone(), value.clone());
        }
        // Releases read only JSON here, and a row must keep its `source_id`.
        Ok(_) if field == "context" && value.is_string() && embedded_json(value).is_none() => {
            notes.push(format!(
                "values of column `{}` that are not JSON are erasable content",
                escaped(name)
            ));
            keep_as_content(record, field, column.clone(), value.clone());
        }
        Ok(converted) => {
            notes.extend(prose_note(&record.kind, field, &converted.value));
            if is_added_time {
                notes.push(permanent_note(field, name));
            }
            if converted.is_assumed {
                notes.extend(assumption_note(mapper, field, name));
            }
            insert(&mut record.fields.permanent, outer, member, converted.value);
            record.sources.push(Source {
                column: column.clone(),
                field: field.clone(),
            });
        }
        // The record reads it later, when its `source_id` is computed.
        Err(_) if field == "status" && is_status_of_call(record, name, value) => {
            keep_status(record, assignment);
        }
        Err(error) if is_added_time => {
            notes.push(format!(
                "column `{}` is erasable content, and not the time of the event, where it {error}",
                escaped(name)
            ));
            keep_as_content(record, &snake_case(name), column.clone(), value.clone());
        }
        Err(_) if is_added_field() || (*is_automatic && COMMON_NAMES.contains(&field.as_str())) => {
            notes.push(format!(
                "values of column `{}` that are not valid for `{field}` are erasable content",
                escaped(name)
            ));
            keep_as_content(record, field, column.clone(), value.clone());
        }
        Err(error) => return Err(invalid_value_message(assignment, &error)),
    }
    Ok(())
}

/// A flag keeps its column's name, which says what `true` means.
fn keep_status(record: &mut MappedRecord, assignment: &Assignment) {
    let Assignment { column, value, .. } = assignment;
    let name = match column {
        Some(column) if Status::read(value).is_none() => snake_case(column),
        _ => "status".to_owned(),
    };
    keep_as_content(record, &name, column.clone(), value.clone());
}

fn is_status_of_call(record: &MappedRecord, column: &str, value: &Value) -> bool {
    call::is_call(&record.kind) && call::status_in(column, value).is_some()
}

/// Returns the type to convert a value to, or `None` if it is erasable content.
pub(super) fn target_type(
    mapper: &Mapper,
    vocabulary: Vocabulary,
    kind: &str,
    assignment: &Assignment,
) -> Option<&'static FieldType> {
    let field = assignment.field.as_str();
    let column = assignment.column.as_deref().unwrap_or_default();
    let text = assignment.value.as_str().unwrap_or_default();
    let (outer, member) = field.split_once('.').unwrap_or((field, ""));

    match (field, vocabulary.type_of(kind, outer)) {
        ("ended", _) => Some(&FieldType::Time),
        // The importer computes this one.
        ("source_id", _) => None,
        // Only a URL counts as a reference: `arrears/jobless` looks like a path, but is none.
        ("explanation", _) if vocabulary != Vocabulary::Former && !text.contains("://") => None,
        ("score", Some(_)) if text.ends_with('%') || mapper.unit(field, column).is_some() => {
            Some(&FieldType::Share)
        }
        ("score", Some(_)) => Some(&FieldType::Decimal),
        (_, field_type) if member.is_empty() => field_type,
        (_, Some(FieldType::Tokens)) => Some(&FieldType::Count),
        _ => None,
    }
}

/// The schema's `context` lists sources. Any other is what the model was given, which is content.
pub(super) fn is_context(value: &Value) -> bool {
    let is_source = |item: &Value| {
        let mut names = item.as_object().into_iter().flat_map(Map::keys);
        item.get("source").is_some()
            && names.all(|name| ["source", "snapshot", "digest"].contains(&name.as_str()))
    };
    value
        .as_array()
        .is_some_and(|items| items.iter().all(is_source))
}

/// Tells of a field of the schema that the privacy policy will move out of the entry.
fn prose_note(kind: &str, field: &str, value: &Value) -> Option<String> {
    let field_type = fields::type_of(kind, field)?;
    let storage = intake_policy().storage(kind, field, value);
    (storage == Storage::Erasable).then(|| about_erasable(field, field_type))
}

pub(super) fn assumption_note(mapper: &Mapper, field: &str, column: &str) -> Option<String> {
    let has_unit_in_name = fields::fold_name(column).ends_with("ms");
    let column = escaped(column);
    match field {
        "occurred" if mapper.mapping.timezone.is_none() => Some(format!(
            "column `{column}` {NO_ZONE}; `--timezone` sets another"
        )),
        _ if field.ends_with("_ms") && !has_unit_in_name => Some(format!(
            "column `{column}` has no unit and is read as milliseconds; `--unit {field}=s` sets seconds"
        )),
        _ => None,
    }
}

/// Sets a field, or one member of it, as for `tokens.input`. Objects are merged.
pub(super) fn insert(fields: &mut Map<String, Value>, field: &str, member: &str, value: Value) {
    let slot = fields.entry(field).or_insert(Value::Null);
    match (slot, value) {
        (Value::Object(members), Value::Object(more)) => members.extend(more),
        (Value::Object(members), value) => {
            members.insert(member.to_owned(), value);
        }
        (slot, value) if member.is_empty() => *slot = value,
        (slot, value) => *slot = Map::from_iter([(member.to_owned(), value)]).into(),
    }
}

fn keep_as_content(record: &mut MappedRecord, name: &str, column: Option<String>, value: Value) {
    let field = unique_name(
        &record.fields.erasable,
        if name.is_empty() { "column" } else { name },
    );
    record.fields.erasable.insert(field.clone(), value);
    record.sources.push(Source { column, field });
}

/// Moves a reference to `explanation`, and derives the latency from the pseudo-field `ended`.
fn derive_fields(record: &mut MappedRecord) {
    let fields = &mut record.fields.permanent;
    move_explanation_reference(fields);

    let time = |value: Option<&Value>| Some(Micros::parse(value?.as_str()?).ok()?.0);
    let started = time(fields.get("occurred"));
    let ended = time(fields.remove("ended").as_ref());
    let micros = started
        .zip(ended)
        .and_then(|(started, ended)| ended.checked_sub(started));
    let latency = micros.and_then(|micros| number::normalize(&micros.to_string(), -3));
    if let Some(latency) = latency
        && !fields.contains_key("latency_ms")
    {
        fields.insert("latency_ms".to_owned(), number::to_json(latency));
        for source in &mut record.sources {
            if source.field == "ended" {
                "latency_ms".clone_into(&mut source.field);
            }
        }
    }
    record.sources.retain(|source| source.field != "ended");
}

fn with_default_action(mut record: MappedRecord) -> MappedRecord {
    if record.kind == "outcome" {
        record
            .fields
            .permanent
            .entry("action")
            .or_insert_with(|| "observed".into());
    }
    record
}

fn invalid_value_message(assignment: &Assignment, error: &str) -> String {
    const QUOTED_CHARS_MAX: usize = 60;

    let value: String = as_text(&assignment.value)
        .unwrap_or_else(|| assignment.value.to_string().into())
        .chars()
        .take(QUOTED_CHARS_MAX)
        .collect();

    match &assignment.column {
        Some(column) => format!(
            "column `{}`: `{}` {error}",
            escaped(column),
            escaped(&value)
        ),
        None => format!(
            "field `{}`: `{}` {error}",
            assignment.field,
            escaped(&value)
        ),
    }
}
