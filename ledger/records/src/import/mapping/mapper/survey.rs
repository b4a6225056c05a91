//! Finds what a whole file leaves open: its ids, model, time, prediction and person.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use candor_ledger::escape::escaped;
use serde_json::{Map, Value};

use super::ambiguous::{known_kind, map_option};
use super::id_columns::IdColumns;
use super::log_time::is_log_time;
use super::{Assignment, Mapper, OBSERVED_COLUMNS_MAX};
use crate::import::mapping::convert::is_missing;
use crate::import::mapping::path::as_text;
use crate::import::mapping::vocabulary::Vocabulary;
use crate::import::mapping::{Columns, call};
use crate::record::fields::{self, fold_name, snake_case};
use crate::record::personal::is_personal_name;
use crate::record::privacy::is_label;
use crate::record::warnings::is_misspelt_person;
use crate::record::{credentials, persons};
use crate::schema_of;
use crate::value::number;
use crate::value::time::{ALL_ORDERS, Clock, is_time_of_day};

/// Whether a column holds dates is judged by this many of its values.
const PROBES_MAX: u8 = 20;

const SAMPLE_CHARS_MAX: usize = 100;

/// Columns or values that one message lists.
const LISTED_MAX: usize = 8;

/// The last word of a name that suggests an id.
const ID_WORDS: [&str; 9] = [
    "id", "index", "key", "no", "nr", "number", "ref", "uid", "uuid",
];

/// Words of a name that suggest a model's prediction.
const PREDICTION_WORDS: [&str; 6] = [
    "answer",
    "pred",
    "predicted",
    "prediction",
    "result",
    "verdict",
];

/// A choice that an import needs, because a guess would be permanent.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ambiguity {
    /// What is unclear. It is safe to print.
    pub problem: String,
    /// The options of `candor record import`, each of which settles it.
    pub options: Vec<String>,
}

/// A field whose column is unclear, the question about it, and what happens without an answer.
type OpenField = (&'static str, Ambiguity, String);

/// What was seen in the rows of a file.
#[derive(Default)]
pub(super) struct Survey {
    columns: BTreeMap<String, Column>,
    /// The fields for which a column that the mapping names had a value.
    mapped: BTreeSet<String>,
    /// The kinds that rows state. `None` stands for a row that states none.
    kinds: BTreeSet<Option<String>>,
    /// The values because of which rows were skipped, by the filter's path.
    filtered: BTreeMap<String, BTreeSet<String>>,
    /// The columns that may be the ID, in the rows that are decisions.
    ids: IdColumns,
    /// The fields that were read from other columns of a call.
    read_from_calls: BTreeSet<&'static str>,
    /// The columns whose first value is a credential.
    with_credentials: BTreeSet<String>,
    /// Some row states a kind that has no schema.
    has_own_kind: bool,
    is_time_ambiguous: OnceLock<bool>,
    log_time: OnceLock<Option<String>>,
}

struct Column {
    position: usize,
    /// The first value, shortened.
    sample: Value,
    /// The number of values that were tested for being a time.
    probes: u8,
    has_only_times: bool,
}

/// A row with a value in every column of the file, after the fields have taken theirs.
struct SampleRow<'m> {
    mapper: &'m Mapper,
    assignments: Vec<Assignment>,
    rest: Columns,
}

impl Ambiguity {
    /// Creates an ambiguity.
    pub fn new(problem: impl Into<String>, options: Vec<String>) -> Self {
        let problem = problem.into();
        Self { problem, options }
    }
}

impl Mapper {
    pub(super) fn survey_row(&mut self, columns: &Columns, mapped: &[Assignment]) {
        if let Some((path, value)) = self.failed_filter(columns) {
            let values = self.survey.filtered.entry(path).or_default();
            if values.len() < LISTED_MAX {
                values.insert(shortened(&value));
            }
            return;
        }

        let default_kind = self.default_kind(false).to_owned();
        let survey = &mut self.survey;
        survey.log_time.take();
        survey
            .mapped
            .extend(mapped.iter().map(|assignment| assignment.field.clone()));

        let kind = mapped.iter().find(|assignment| assignment.field == "kind");
        let kind = kind.map(|assignment| &assignment.value).or_else(|| {
            let is_kind = |(name, _): &&(String, Value)| name.eq_ignore_ascii_case("kind");
            columns.iter().find(is_kind).map(|(_, value)| value)
        });
        let known = kind.and_then(known_kind);
        survey.has_own_kind |= known.is_none() && kind.is_some_and(|kind| !is_missing(None, kind));

        let row_kind = known.as_deref().unwrap_or(&default_kind);
        if row_kind == "decision" {
            survey.ids.observe(columns);
        }
        if survey.read_from_calls.len() < 3 {
            let cells = columns.iter().map(|(name, value)| (name, value));
            let readings = call::read(row_kind, &Map::new(), cells);
            survey
                .read_from_calls
                .extend(readings.iter().map(|reading| reading.field));
        }
        survey.kinds.insert(known);

        for (name, value) in columns.iter().filter(|(_, value)| !is_missing(None, value)) {
            let position = survey.columns.len();
            if position < OBSERVED_COLUMNS_MAX && !survey.columns.contains_key(name) {
                if value
                    .as_str()
                    .is_some_and(|text| credentials::is_likely(name, text))
                {
                    survey.with_credentials.insert(name.clone());
                }
                let column = Column::new(position, value);
                survey.columns.insert(name.clone(), column);
            }
            if let Some(column) = survey.columns.get_mut(name)
                && column.has_only_times
                && column.probes < PROBES_MAX
            {
                column.probes += 1;
                column.has_only_times = is_time(name, value, &self.clock);
            }
        }
    }

    /// Returns what the user must settle before any of the observed rows is imported.
    pub fn ambiguities(&self) -> Vec<Ambiguity> {
        let Some(row) = self.sample_row() else {
            return Vec::new();
        };
        if row.proceeds_unsettled() {
            return Vec::from_iter(row.misspelt_person_ambiguity());
        }

        let time = match self.log_time_column() {
            Some(_) => None,
            None => row.time_ambiguity(),
        };
        let all = [
            row.id_ambiguity(),
            row.model_ambiguity(),
            time,
            row.prediction_ambiguity(),
            row.person_ambiguity(),
            row.misspelt_person_ambiguity(),
        ];
        all.into_iter().flatten().collect()
    }

    /// Returns the column that is one typo from a person's field, if no other names the person.
    pub(super) fn misspelt_person_column(&self) -> Option<String> {
        self.sample_row()?
            .misspelt_person_column()
            .map(str::to_owned)
    }

    pub(super) fn open_fields(&self) -> Vec<OpenField> {
        self.sample_row()
            .map(|row| row.open_fields())
            .unwrap_or_default()
    }

    /// Returns what the user should know about the observed rows as a whole.
    pub fn notes(&self) -> Vec<String> {
        let mut notes: Vec<_> = self
            .survey
            .filtered
            .iter()
            .map(|(path, values)| self.explain_filter(path, values))
            .collect();
        if let Some(row) = self.sample_row() {
            notes.extend(row.notes());
        }
        notes
    }

    /// Returns the one column of times with a name that is usual in logs, if nothing else gives a time.
    pub(crate) fn log_time_column(&self) -> Option<&str> {
        let find = || self.sample_row()?.log_time_column().map(str::to_owned);
        self.survey.log_time.get_or_init(find).as_deref()
    }

    /// Returns the note about a row without a time, unless the user has said so, or is asked.
    pub(super) fn note_on_missing_time(&self) -> Option<String> {
        let is_ambiguous = || {
            self.sample_row()
                .is_some_and(|row| row.time_ambiguity().is_some())
        };
        let is_known = self.is_declared_absent("occurred")
            || self.log_time_column().is_some()
            || *self.survey.is_time_ambiguous.get_or_init(is_ambiguous);
        let note = "rows without a time are dated by their import; `--map occurred=COLUMN` or \
                    `--set occurred=DATE` states when they occurred";
        (!is_known).then(|| note.to_owned())
    }

    fn explain_filter(&self, path: &str, values: &BTreeSet<String>) -> String {
        let list = |values: &mut dyn Iterator<Item = &String>| {
            let quoted = values.map(|value| match value.as_str() {
                "" => "missing".to_owned(),
                value => format!("`{}`", escaped(value)),
            });
            quoted.collect::<Vec<_>>().join(" or ")
        };

        let wanted = self.mapping.only.get(path).into_iter();
        let reader = match &self.mapping.preset {
            Some(preset) => format!("this import with the preset `{preset}`"),
            None => "the mapping".to_owned(),
        };

        format!(
            "rows whose `{}` is {} are filtered out: {reader} reads only {}; `--only` changes that",
            escaped(path),
            list(&mut values.iter()),
            list(&mut wanted.flat_map(crate::Alternatives::as_slice)),
        )
    }

    /// Returns `None` if no row was selected.
    fn sample_row(&self) -> Option<SampleRow<'_>> {
        if self.survey.kinds.is_empty() {
            return None;
        }

        let mut columns = Vec::from_iter(&self.survey.columns);
        columns.sort_by_key(|(_, column)| column.position);
        let mut rest: Columns = columns
            .into_iter()
            .map(|(name, column)| (name.clone(), column.sample.clone()))
            .collect();

        // The row number 1 stands in for a generated id.
        let assignments =
            self.take_assignments(self.vocabulary, &mut rest, Some(1), &mut Vec::new());
        rest.retain(|(_, value)| !value.is_null());
        Some(SampleRow {
            mapper: self,
            assignments,
            rest,
        })
    }
}

impl Survey {
    /// Whether more than a third of the column names are numbers.
    fn has_values_as_names(&self) -> bool {
        let names = self.columns.keys();
        let numbers = names.filter(|name| number::normalize(name, 0).is_some());
        3 * numbers.count() > self.columns.len()
    }
}

impl Column {
    fn new(position: usize, value: &Value) -> Self {
        let sample = match value {
            Value::String(text) => shortened(text).into(),
            Value::Array(_) | Value::Object(_) => Map::new().into(),
            scalar => scalar.clone(),
        };
        Self {
            position,
            sample,
            probes: 0,
            has_only_times: true,
        }
    }
}

impl SampleRow<'_> {
    /// Whether an unclear time, prediction or person is only noted. Release 0.1.0 imported any file
    /// with ids and a model, and recurring imports must go on working.
    fn proceeds_unsettled(&self) -> bool {
        self.mapper.may_be_written_for_0_1()
            && self.id_ambiguity().is_none()
            && self.model_ambiguity().is_none()
    }

    /// Says what is unclear, what the import does about it, and how to choose.
    fn unsettled_notes(&self) -> Vec<String> {
        let mut open = self.open_fields();
        if self.mapper.log_time_column().is_some() {
            open.retain(|(field, ..)| *field != "occurred");
        }

        let notes = open.into_iter().map(|(_, question, choice)| {
            let options = question.options.join("` or `");
            format!(
                "{}, so {choice}; to choose, pass `{options}`",
                question.problem
            )
        });
        notes.collect()
    }

    fn open_fields(&self) -> Vec<OpenField> {
        let mut questions = vec![
            (
                "occurred",
                self.time_ambiguity(),
                "rows are dated by their import",
            ),
            ("person", self.person_ambiguity(), "none is taken"),
        ];
        // A column that is taken by a former alias gets its own note.
        let former = self.mapper.former_assignments(&self.rest);
        if !former
            .iter()
            .any(|assignment| assignment.field == "prediction")
        {
            questions.push(("prediction", self.prediction_ambiguity(), "none is taken"));
        }

        let mut open = Vec::new();
        for (field, question, without_column) in questions {
            let Some(question) = question else {
                continue;
            };
            let choice = match self.recognised_column(field) {
                Some(column) => format!("`{}` is taken", escaped(column)),
                None => without_column.to_owned(),
            };
            open.push((field, question, choice));
        }
        open
    }

    fn id_ambiguity(&self) -> Option<Ambiguity> {
        if self.has("decision") || self.has("event") {
            return self.repeating_id_ambiguity();
        }

        let is_id = |name: &str, _: &Value| {
            let is_named = words(name)
                .last()
                .is_some_and(|word| ID_WORDS.contains(&word.as_str()));
            (is_named || name == "column_1") && !is_personal_name(name)
        };

        let mut options = map_options("decision", &self.unassigned_columns(is_id));
        options.push("--generate-ids --id-prefix PREFIX".to_owned());
        Some(Ambiguity::new("no column is the decision id", options))
    }

    /// A column `decision` that repeats may have the results, if another tells the rows apart.
    fn repeating_id_ambiguity(&self) -> Option<Ambiguity> {
        let ids = &self.mapper.survey.ids;
        let taken = self.recognised_column("decision")?;
        if fold_name(taken) != "decision" || !ids.repeats(taken) {
            return None;
        }

        let unique = ids.unique_columns();
        let problem = format!(
            "it is unclear which column is the decision id: `{}` repeats, and `{}` differs in every row",
            escaped(taken),
            escaped(unique.first()?)
        );
        let usable = unique.into_iter().filter(|name| !is_personal_name(name));
        let columns: Vec<_> = usable.take(LISTED_MAX).chain([taken]).collect();

        let mut options = map_options("decision", &columns);
        options.push("--generate-ids --id-prefix PREFIX".to_owned());
        Some(Ambiguity::new(problem, options))
    }

    fn misspelt_person_column(&self) -> Option<&str> {
        if !self.lacks("person") || self.mapper.is_mapped("person") {
            return None;
        }

        let kind = self.mapper.default_kind(false);
        let is_misspelt = |name: &str, _: &Value| is_misspelt_person(kind, &schema_of(kind), name);
        self.unassigned_columns(is_misspelt).first().copied()
    }

    fn misspelt_person_ambiguity(&self) -> Option<Ambiguity> {
        let column = self.misspelt_person_column()?;
        let problem = format!(
            "`{}` is one typo from a person's field, so their erasure would miss these records",
            escaped(column)
        );
        let options = vec![map_option("person", column), "--without person".to_owned()];
        Some(Ambiguity::new(problem, options))
    }

    fn model_ambiguity(&self) -> Option<Ambiguity> {
        if self.has("model") || !(self.has_kind("decision") || self.has_kind("inference")) {
            return None;
        }
        if self.has("kind") && self.mapper.survey.has_own_kind {
            return None;
        }

        let columns = self.unassigned_columns(|name, _| fold_name(name).contains("model"));
        let mut options = vec!["--set model=NAME".to_owned()];
        options.extend(map_options("model", &columns));
        Some(Ambiguity::new("no column names the model", options))
    }

    pub(crate) fn log_time_column(&self) -> Option<&str> {
        let mapper = self.mapper;
        if !self.lacks("occurred") || !self.is_left_to_column_names("occurred") {
            return None;
        }

        let has_date = |value: &Value| {
            is_time("ts", value, &mapper.clock) && !value.as_str().is_some_and(is_time_of_day)
        };
        match self
            .unassigned_columns(|name, value| is_log_time(name) && has_date(value))
            .as_slice()
        {
            [column] => Some(column),
            _ => None,
        }
    }

    /// Names the columns of times beside the one that was taken for its name.
    fn note_on_other_times(&self) -> Option<String> {
        let taken = self.mapper.log_time_column()?;
        let others = self.unassigned_columns(|name, _| {
            let column = self.mapper.survey.columns.get(name);
            name != taken
                && column.is_some_and(|column| column.has_only_times)
                && !is_personal_name(name)
        });
        if others.is_empty() {
            return None;
        }

        let options = map_options("occurred", &others).join("` or `");
        Some(format!(
            "other columns have times too; if one is that of the event, pass `{options}`"
        ))
    }

    fn note_on_cost(&self) -> Option<String> {
        if !self.lacks("cost") || !self.has_kind("inference") {
            return None;
        }

        let columns = self.unassigned_columns(|name, _| has_word(name, &["cost"]));
        let option = map_option("cost", columns.first()?);
        Some(format!(
            "no column is taken for the cost, so these calls count in no sum of costs; `{option}` names one"
        ))
    }

    /// Names what a log of calls does not say, which must not pass for zero.
    fn notes_on_calls(&self) -> Vec<String> {
        let is_unknown = |field: &str| {
            let has_member = |known: &String| known.split('.').next() == Some(field);
            let survey = &self.mapper.survey;
            let mut assigned = self.assignments.iter().map(|assignment| &assignment.field);
            self.has_kind("inference")
                && !self.mapper.is_declared_absent(field)
                && !survey.read_from_calls.contains(field)
                && !survey.mapped.iter().any(has_member)
                && (field == "status" && self.recognised_column(field).is_some()
                    || !assigned.any(has_member))
        };

        let mut notes = Vec::new();
        if is_unknown("status") {
            notes.push(
                "no column has a status that Candor understands, so it is unknown which of these calls \
                 failed; `--map status=COLUMN` names one"
                    .to_owned(),
            );
        }
        if is_unknown("tokens") {
            notes.push(
                "no column has token counts, so these calls count in no sum of tokens; \
                 `--map tokens.input=COLUMN` and `--map tokens.output=COLUMN` name them"
                    .to_owned(),
            );
        }
        notes
    }

    fn note_on_model_calls(&self) -> Option<String> {
        let mapper = self.mapper;
        let has = |words: &[&str]| {
            mapper
                .survey
                .columns
                .keys()
                .any(|name| has_word(name, words))
        };
        let is_usage = mapper
            .survey
            .columns
            .get("usage")
            .is_some_and(|column| column.sample.is_object());
        let is_call = is_usage
            || has(&["tokens"])
            || (has(&["messages", "prompt"]) && has(&["completion", "output", "response"]));
        if !is_call
            || mapper.mapping.kind.is_some()
            || self.has("kind")
            || self.has("prediction")
            || !self.has_kind("decision")
        {
            return None;
        }

        Some("the rows look like model calls, but become decisions; `--kind inference` counts them as calls, \
             and `--map tokens=COLUMN` and `--map status=COLUMN` name their usage and failures".to_owned())
    }

    fn time_ambiguity(&self) -> Option<Ambiguity> {
        let mapper = self.mapper;
        let chosen_column = self.recognised_column("occurred");
        if !self.is_left_to_column_names("occurred")
            || chosen_column.is_some_and(|name| fold_name(name) == "occurred")
        {
            return None;
        }

        let is_exact = |name: &str| {
            let found = Vocabulary::Import.lookup(name);
            found.is_some_and(|found| found.field == "occurred" && !found.is_loose)
        };
        let may_be_time = |name: &str| {
            let is_named = has_word(name, &["date", "datetime", "datum", "timestamp"]);
            let column = mapper.survey.columns.get(name);
            (is_named || column.is_some_and(|column| column.has_only_times))
                && !is_personal_name(name)
        };

        let has_exact = chosen_column.is_some_and(is_exact);
        let alternatives =
            self.unassigned_columns(|name, _| is_exact(name) || (!has_exact && may_be_time(name)));

        let is_year = |name: &str, value: &Value| {
            let year = as_text(value).and_then(|text| text.parse::<u16>().ok());
            has_word(name, &["year"]) && year.is_some_and(|year| (1970..2100).contains(&year))
        };
        let years =
            self.unassigned_columns(|name, value| is_year(name, value) && !is_personal_name(name));

        if alternatives.is_empty() && (chosen_column.is_some() || years.is_empty()) {
            return None;
        }

        let columns: Vec<_> = chosen_column.into_iter().chain(alternatives).collect();
        let mut options = self.time_options(&columns);
        options.extend(["--set occurred=DATE", "--without occurred"].map(str::to_owned));
        let problem = match years.first() {
            Some(year) if columns.is_empty() => {
                format!("`{}` has only a year, and no column a date", escaped(year))
            }
            _ => "it is unclear which column has the time of the event".to_owned(),
        };
        Some(Ambiguity::new(problem, options))
    }

    /// Offers each date, and with it each time of day that the file has.
    fn time_options(&self, columns: &[&str]) -> Vec<String> {
        let is_clock = |name: &&str| {
            let column = self.mapper.survey.columns.get(*name);
            let sample = column.and_then(|column| column.sample.as_str());
            sample.is_some_and(is_time_of_day)
        };

        let (clocks, dates): (Vec<_>, Vec<_>) = columns.iter().copied().partition(is_clock);
        let paths = dates.into_iter().flat_map(|date| {
            let joined = clocks.iter().map(move |clock| format!("{date}+{clock}"));
            joined.chain([date.to_owned()])
        });
        let options = paths.map(|path| map_option("occurred", &path));
        options.take(LISTED_MAX).collect()
    }

    fn prediction_ambiguity(&self) -> Option<Ambiguity> {
        let columns = self.unassigned_columns(|name, value| {
            has_word(name, &PREDICTION_WORDS) && as_text(value).is_some_and(|text| is_label(&text))
        });
        let is_open = self.has_kind("decision") && self.lacks("prediction");
        if !is_open || !self.is_left_to_column_names("prediction") || columns.is_empty() {
            return None;
        }

        let mut options = map_options("prediction", &columns);
        options.push("--without prediction".to_owned());
        let problem = "it is unclear which column has the model's prediction";
        Some(Ambiguity::new(problem, options))
    }

    /// Asks about the columns that look like a person's, and name nobody beside the chosen one.
    fn person_ambiguity(&self) -> Option<Ambiguity> {
        let chosen_column = self
            .recognised_column("person")
            .filter(|name| fold_name(name) != "person")?;

        let mut columns = self.unassigned_columns(|name, _| {
            let is_person = fields::lookup(name).is_some_and(|found| found.field == "person");
            let is_taken_too =
                persons::admits_further(chosen_column) && persons::is_further_alias(name);
            is_person && !is_taken_too && fold_name(name) != fold_name(chosen_column)
        });
        if columns.is_empty() {
            return None;
        }

        columns.insert(0, chosen_column);
        let problem = "several columns may name the person concerned";
        Some(Ambiguity::new(problem, map_options("person", &columns)))
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.proceeds_unsettled() {
            notes.extend(self.unsettled_notes());
        }
        notes.extend(self.note_on_other_times());
        notes.extend(self.note_on_model_calls());
        notes.extend(self.note_on_cost());
        notes.extend(self.notes_on_calls());
        for name in
            self.unassigned_columns(|name, _| self.mapper.survey.with_credentials.contains(name))
        {
            notes.push(format!(
                "column `{}` has credentials, which are replaced with a placeholder",
                escaped(name)
            ));
        }
        if self.mapper.survey.has_values_as_names() {
            notes.push(
                "the first row was taken as the header, but looks like data: if the file has no \
                 header, add one"
                    .to_owned(),
            );
        }
        if self.lacks("person") && (self.has_kind("decision") || self.has_kind("inference")) {
            let columns = self.unassigned_columns(|name, _| may_name_person(name));
            notes.push(format!(
                "no column names the person concerned, so `erase --person` will not find these \
                 records; `{}` names one",
                map_option("person", columns.first().unwrap_or(&"COLUMN"))
            ));
        }

        if self.lacks("prediction")
            && self.has_kind("decision")
            && self.prediction_ambiguity().is_none()
        {
            notes.push(
                "no column has the model's prediction; `--map prediction=COLUMN` names one"
                    .to_owned(),
            );
        }

        let kind = self.mapper.default_kind(self.has_kind("model"));
        for (name, _) in &self.rest {
            if let Some(field) = crate::record::warnings::intended_field(kind, name)
                && self.lacks(field)
                && field != persons::FIELD
            {
                let option = map_option(field, name);
                let name = escaped(name);
                notes.push(format!(
                    "column `{name}` is erasable content; if it is `{field}`, pass `{option}`"
                ));
            }
        }
        notes
    }

    fn has(&self, field: &str) -> bool {
        self.mapper.survey.mapped.contains(field)
            || self
                .assignments
                .iter()
                .any(|assignment| assignment.field == field)
    }

    /// Whether the file has no such field, and the user has not said so.
    fn lacks(&self, field: &str) -> bool {
        !self.has(field) && !self.mapper.is_declared_absent(field)
    }

    /// Whether the field is left to the names of the columns.
    fn is_left_to_column_names(&self, field: &str) -> bool {
        self.mapper.mapping.auto != Some(false)
            && (self.lacks(field) || self.recognised_column(field).is_some())
    }

    fn has_kind(&self, kind: &str) -> bool {
        let is_event = self.has("event") && !self.has("decision");
        let default = self.mapper.default_kind(is_event);
        self.mapper
            .survey
            .kinds
            .iter()
            .any(|stated| stated.as_deref().unwrap_or(default) == kind)
    }

    /// Returns the column that a field has taken by its name.
    fn recognised_column(&self, field: &str) -> Option<&str> {
        let found = self
            .assignments
            .iter()
            .find(|assignment| assignment.field == field && assignment.is_automatic)?;
        found.column.as_deref()
    }

    /// Returns the first columns that no field has taken, and that pass a test.
    fn unassigned_columns(&self, test: impl Fn(&str, &Value) -> bool) -> Vec<&str> {
        self.rest
            .iter()
            .filter(|(name, value)| test(name, value))
            .map(|(name, _)| name.as_str())
            .take(LISTED_MAX)
            .collect()
    }
}

/// Returns a `--map` option for each column, or one with a placeholder if there is none.
fn map_options(field: &str, columns: &[&str]) -> Vec<String> {
    if columns.is_empty() {
        return vec![map_option(field, "COLUMN")];
    }
    columns
        .iter()
        .map(|column| map_option(field, column))
        .collect()
}

/// A number counts as a time only under a name that says so.
fn is_time(name: &str, value: &Value, clock: &Clock) -> bool {
    let Some(text) = as_text(value).filter(|text| text.len() <= SAMPLE_CHARS_MAX) else {
        return false;
    };
    let is_number = number::normalize(&text, 0).is_some();
    let mut orders = ALL_ORDERS.into_iter();
    (!is_number || has_word(name, &["at", "dt", "epoch", "on", "time", "ts"]))
        && orders.any(|order| clock.read(&text, &[order], None).is_ok())
}

fn words(name: &str) -> Vec<String> {
    snake_case(name).split('_').map(str::to_owned).collect()
}

fn may_name_person(column: &str) -> bool {
    const THINGS: [&str; 8] = [
        "agent", "file", "function", "host", "model", "product", "service", "tool",
    ];
    has_word(column, &["email", "name", "username"]) && !has_word(column, &THINGS)
}

fn has_word(name: &str, wanted: &[&str]) -> bool {
    words(name)
        .iter()
        .any(|word| wanted.contains(&word.as_str()))
}

fn shortened(text: &str) -> String {
    text.chars().take(SAMPLE_CHARS_MAX).collect()
}
