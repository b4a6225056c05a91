//! The options of an import, as flags, a mapping file or a preset state them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::value::number::DecimalMark;
use crate::value::time::DateOrder;

/// The built-in mappings, by name, as TOML.
pub const PRESETS: [(&str, &str); 7] = [
    ("bedrock", include_str!("../../../presets/bedrock.toml")),
    ("langfuse", include_str!("../../../presets/langfuse.toml")),
    ("langsmith", include_str!("../../../presets/langsmith.toml")),
    ("litellm", include_str!("../../../presets/litellm.toml")),
    ("mlflow", include_str!("../../../presets/mlflow.toml")),
    (
        "openai-batch",
        include_str!("../../../presets/openai-batch.toml"),
    ),
    ("sagemaker", include_str!("../../../presets/sagemaker.toml")),
];

/// How to read a file, and which column becomes which field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Mapping {
    /// The built-in mapping that this one extends.
    pub preset: Option<String>,
    /// The kind of the records, unless a row states it. Default: `decision`.
    pub kind: Option<String>,
    /// Whether columns are also recognised by their names. Default: `true`.
    pub auto: Option<bool>,
    /// The zone of timestamps without an offset. Default: UTC.
    pub timezone: Option<String>,
    /// The order of day, month and year.
    pub dates: Option<DateOrder>,
    /// The decimal mark.
    pub decimal: Option<DecimalMark>,
    /// The text encoding of a file without a byte order mark. Default: UTF-8.
    pub encoding: Option<String>,
    /// The worksheet of a spreadsheet.
    pub sheet: Option<String>,
    /// The path to the list of rows inside a JSON object.
    pub rows: Option<Alternatives>,
    /// The text that is put before every decision id.
    pub id_prefix: Option<String>,
    /// Whether a row's number is its decision id. It needs `id_prefix`. Default: `false`.
    pub generate_ids: Option<bool>,
    /// Whether every CSV row with fewer cells than its header is invalid. Default: `false`.
    pub reject_short_rows: Option<bool>,
    /// Fields that the file does not have, whatever its columns are called.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<String>,
    /// Columns outside the schema that are stored permanently.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub permanent: Vec<String>,
    /// Columns that are not stored at all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ignore: Vec<String>,
    /// For each field, the column or path that it comes from. The first one with a value wins.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub map: BTreeMap<String, Alternatives>,
    /// Fields that have the same value in every record.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub set: BTreeMap<String, String>,
    /// Values for fields that a row lacks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub default: BTreeMap<String, String>,
    /// The unit of a field, or of one column that it comes from.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub units: BTreeMap<String, String>,
    /// For each field, replacements of its values. The key `*` matches any other value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, BTreeMap<String, String>>,
    /// Rows are skipped unless each of these columns has one of its values. `""` matches no value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub only: BTreeMap<String, Alternatives>,
}

/// One text, or a list of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a text or a list of texts")]
#[non_exhaustive]
pub enum Alternatives {
    /// One text.
    One(String),
    /// A list.
    Many(Vec<String>),
}

impl Alternatives {
    /// Returns the texts.
    pub fn as_slice(&self) -> &[String] {
        match self {
            Self::One(text) => std::slice::from_ref(text),
            Self::Many(texts) => texts,
        }
    }

    /// Adds a text.
    pub fn push(&mut self, text: String) {
        *self = Self::Many([self.as_slice(), &[text]].concat());
    }
}

impl Mapping {
    /// Parses a mapping file.
    ///
    /// # Errors
    /// Names the invalid key or value.
    pub fn parse(text: &str) -> Result<Self, String> {
        toml::from_str(text).map_err(|error| error.to_string())
    }

    /// Returns the text of a mapping file.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("invariant: a mapping has only texts, lists and tables")
    }

    /// Fills in what this mapping leaves open from `base`.
    #[must_use]
    pub fn over(self, mut base: Self) -> Self {
        // A constant of the base must not hide a column that was chosen later.
        base.set.retain(|field, _| !self.map.contains_key(field));
        Self {
            preset: self.preset.or(base.preset),
            kind: self.kind.or(base.kind),
            auto: self.auto.or(base.auto),
            timezone: self.timezone.or(base.timezone),
            dates: self.dates.or(base.dates),
            decimal: self.decimal.or(base.decimal),
            encoding: self.encoding.or(base.encoding),
            sheet: self.sheet.or(base.sheet),
            rows: self.rows.or(base.rows),
            id_prefix: self.id_prefix.or(base.id_prefix),
            generate_ids: self.generate_ids.or(base.generate_ids),
            reject_short_rows: self.reject_short_rows.or(base.reject_short_rows),
            without: [base.without, self.without].concat(),
            permanent: [base.permanent, self.permanent].concat(),
            ignore: [base.ignore, self.ignore].concat(),
            map: base.map.into_iter().chain(self.map).collect(),
            set: base.set.into_iter().chain(self.set).collect(),
            default: base.default.into_iter().chain(self.default).collect(),
            units: base.units.into_iter().chain(self.units).collect(),
            values: base.values.into_iter().chain(self.values).collect(),
            only: base.only.into_iter().chain(self.only).collect(),
        }
    }

    /// Returns this mapping combined with its preset.
    ///
    /// # Errors
    /// If the preset is unknown.
    pub(crate) fn with_preset(&self) -> Result<Self, String> {
        let Some(name) = &self.preset else {
            return Ok(self.clone());
        };
        let Some((_, text)) = PRESETS.iter().find(|(preset, _)| preset == name) else {
            let names = PRESETS.map(|(name, _)| name).join(", ");
            return Err(format!("unknown preset `{name}`: expected one of {names}"));
        };
        Ok(self.clone().over(Self::parse(text)?))
    }
}
