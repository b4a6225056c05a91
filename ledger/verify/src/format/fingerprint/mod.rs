//! A fingerprint identifies a computation's conditions. It serves as cache key, audit id and
//! integrity anchor.
//!
//! ```text
//! SHA3-256( "candor.fingerprint.v1/" || pattern || 0x0A || for each field: u32 length || bytes )
//! ```
//!
//! with lengths big-endian and the fields of a pattern in this order:
//!
//! | pattern | fields |
//! | --- | --- |
//! | `exact` | `model_name`, `model_version`, `prompt_hash`, `temperature`, `top_p`, `system_prompt_hash`, `hardware_class`, `parameters` |
//! | `semantic` | the same, `prompt_hash` being that of the canonical prompt |
//! | `result-only` | `model_version`, `computation_type`, `parameters`, `hardware_class` |
//!
//! Every field is text in a canonical form. SDKs pass user input through `normalise`. The server
//! accepts only fields that pass [`FingerprintFields::validate`], because repairing them there
//! could let two clients disagree about what they requested.

use core::fmt;

use crate::format::canonical::{self, Object, Value};
use crate::format::decimal::Decimal;
use crate::format::digest::{TaggedDigest, sha3_256, write_tagged};
use crate::format::escape;
use crate::format::text::parse_hex;

/// Maximum length in bytes of a model name, version, hardware class or computation type.
pub const NAME_LEN_MAX: usize = 200;

/// Maximum length in bytes of `parameters`.
///
/// Its quotes and backslashes are escaped again inside an entry, giving up to 2 x 16 KiB. The four
/// names and four short fields take under 2 KiB, which leaves 26 of a body's 60 KiB.
pub const PARAMETERS_LEN_MAX: usize = 16 * 1024;

const _: () = assert!(2 * PARAMETERS_LEN_MAX + 4 * NAME_LEN_MAX + 4 * 100 < 34 * 1024);

/// A fingerprint, version 1.
///
/// Text form: `fingerprint:sha3-256:<64 lower-case hex>`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(pub [u8; 32]);

/// An error from parsing a fingerprint; holds the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a fingerprint: expected [fingerprint:][sha3-256:] and 64 lower-case hex digits"
)]
pub struct FingerprintError(pub String);

impl Fingerprint {
    /// Parses `fingerprint:sha3-256:<hex>`, `sha3-256:<hex>` or `<hex>`.
    ///
    /// # Errors
    /// Fails for any other text, including upper-case hex.
    pub fn parse(text: &str) -> Result<Self, FingerprintError> {
        let digits = ["fingerprint:sha3-256:", "sha3-256:"]
            .iter()
            .find_map(|prefix| text.strip_prefix(prefix))
            .unwrap_or(text);
        let bytes = parse_hex(digits).ok_or_else(|| FingerprintError(text.to_owned()))?;
        Ok(Self(bytes))
    }

    /// Computes the fingerprint of each set of fields.
    ///
    /// # Panics
    /// For a field of 4 GiB or more.
    pub fn of_each(fields: &[FingerprintFields]) -> Vec<Self> {
        fields.iter().map(FingerprintFields::fingerprint).collect()
    }

    /// The 64 lower-case hex digits alone.
    pub fn to_hex(&self) -> String {
        hex::encode(self.0)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_tagged("fingerprint:sha3-256", &self.0, f)
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The cache pattern, which determines how a result can be looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pattern {
    /// Looked up by exactly the same conditions.
    Exact,
    /// Never looked up, because the fingerprint does not cover the input. Recorded only for audit.
    ResultOnly,
    /// Looked up by a prompt that is similar to the canonical prompt.
    Semantic,
}

impl Pattern {
    /// Returns the name used in preimages and entries.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Exact => "exact",
            Self::ResultOnly => "result-only",
            Self::Semantic => "semantic",
        }
    }

    /// Parses a pattern's name.
    ///
    /// # Errors
    /// Fails for an unknown name; the error refers to the field `pattern`.
    pub fn parse(text: &str) -> Result<Self, FieldError> {
        [Self::Exact, Self::ResultOnly, Self::Semantic]
            .into_iter()
            .find(|pattern| pattern.as_str() == text)
            .ok_or_else(|| {
                let found = quote(text);
                FieldError::new(
                    "pattern",
                    format!("must be exact, semantic or result-only, not {found}"),
                )
            })
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A fingerprint's pattern and fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FingerprintFields {
    /// Pattern `exact`.
    Exact(ExactFields),
    /// Pattern `semantic`; `prompt_hash` is that of the canonical prompt.
    Semantic(ExactFields),
    /// Pattern `result-only`.
    ResultOnly(ResultOnlyFields),
}

/// The fields of the patterns `exact` and `semantic`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExactFields {
    /// Printable ASCII without spaces, 1 to [`NAME_LEN_MAX`] bytes.
    pub model_name: String,
    /// The same format as `model_name`.
    pub model_version: String,
    /// Tagged digest of the prompt.
    pub prompt_hash: String,
    /// A canonical decimal, or empty for the provider's default, which differs from every number.
    pub temperature: String,
    /// The same format as `temperature`.
    pub top_p: String,
    /// Tagged digest of the system prompt, or empty if there is none. No system prompt differs from
    /// an empty one.
    pub system_prompt_hash: String,
    /// The accelerator class, such as `a100-80gb`, in the same format as `model_name`.
    pub hardware_class: String,
    /// Everything else that can change the output: canonical JSON of an object of strings,
    /// integers and booleans, at most [`PARAMETERS_LEN_MAX`] bytes; `{}` when there is nothing.
    pub parameters: String,
}

/// The fields of the pattern `result-only`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultOnlyFields {
    /// The same format as [`ExactFields::model_name`].
    pub model_version: String,
    /// The same format as [`ExactFields::model_name`].
    pub computation_type: String,
    /// The same format as [`ExactFields::parameters`].
    pub parameters: String,
    /// The same format as [`ExactFields::hardware_class`].
    pub hardware_class: String,
}

/// An invalid field supplied by the caller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("field `{field}` {problem}")]
pub struct FieldError {
    /// The field's name.
    pub field: &'static str,
    /// A phrase that completes "field `x` ...".
    pub problem: String,
}

impl FingerprintFields {
    /// Returns the pattern that these fields belong to.
    pub fn pattern(&self) -> Pattern {
        match self {
            Self::Exact(_) => Pattern::Exact,
            Self::ResultOnly(_) => Pattern::ResultOnly,
            Self::Semantic(_) => Pattern::Semantic,
        }
    }

    /// Names and values in the order of the preimage.
    pub fn fields(&self) -> Vec<(&'static str, &str)> {
        match self {
            Self::Exact(fields) | Self::Semantic(fields) => fields.named_values().into(),
            Self::ResultOnly(fields) => fields.named_values().into(),
        }
    }

    /// Checks that every field is in canonical form and within its limit.
    ///
    /// # Errors
    /// Names the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        match self {
            Self::Exact(fields) | Self::Semantic(fields) => fields.validate(),
            Self::ResultOnly(fields) => fields.validate(),
        }
    }

    /// Converts every field to canonical form; see [`ExactFields::normalise`].
    ///
    /// # Errors
    /// Names the first field that has no canonical form.
    pub fn normalise(self) -> Result<Self, FieldError> {
        Ok(match self {
            Self::Exact(fields) => Self::Exact(fields.normalise()?),
            Self::ResultOnly(fields) => Self::ResultOnly(fields.normalise()?),
            Self::Semantic(fields) => Self::Semantic(fields.normalise()?),
        })
    }

    /// The bytes that are hashed. Meaningful for fields that [`Self::validate`] accepts.
    ///
    /// # Panics
    /// For a field of 4 GiB or more.
    pub fn preimage(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(512);
        append_preimage(self.pattern(), &self.fields(), &mut bytes);
        bytes
    }

    /// The fingerprint. Meaningful for fields that [`Self::validate`] accepts.
    ///
    /// # Panics
    /// For a field of 4 GiB or more.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint(sha3_256(&self.preimage()))
    }

    /// The fields as members of an entry's body: each a string under its own name. The pattern is
    /// not among them.
    pub fn to_object(&self) -> Object {
        self.fields()
            .into_iter()
            .map(|(name, value)| (name.to_owned(), Value::from(value)))
            .collect()
    }

    /// Extracts and validates the fields of an entry's body, ignoring other members.
    ///
    /// # Errors
    /// Names the first field that is missing, not a string, or invalid.
    pub fn from_object(pattern: Pattern, object: &Object) -> Result<Self, FieldError> {
        Self::from_texts(pattern, |field| match object.get(field) {
            Some(Value::Str(text)) => Ok(text.clone()),
            other => Err(not_a_string(field, other.map(Value::kind))),
        })
    }

    /// Like [`Self::from_object`], but gets each field's text from `read_text`.
    pub(crate) fn from_texts(
        pattern: Pattern,
        read_text: impl FnMut(&'static str) -> Result<String, FieldError>,
    ) -> Result<Self, FieldError> {
        let fields = match pattern {
            Pattern::Exact => Self::Exact(ExactFields::from_texts(read_text)?),
            Pattern::ResultOnly => Self::ResultOnly(ResultOnlyFields::from_texts(read_text)?),
            Pattern::Semantic => Self::Semantic(ExactFields::from_texts(read_text)?),
        };
        fields.validate()?;
        Ok(fields)
    }
}

impl ExactFields {
    /// Converts every field to canonical form: bare hex digests get their tag, decimals lose
    /// redundant characters, and `parameters` becomes canonical JSON, or `{}` if empty.
    ///
    /// # Errors
    /// Names the first field that has no canonical form. Nothing is rounded or dropped, and names
    /// are never changed.
    pub fn normalise(self) -> Result<Self, FieldError> {
        // Most callers already pass canonical fields.
        if self.validate().is_ok() {
            return Ok(self);
        }

        let fields = Self {
            prompt_hash: normalise_digest("prompt_hash", &self.prompt_hash)?,
            temperature: or_empty(&self.temperature, |text| {
                normalise_decimal("temperature", text)
            })?,
            top_p: or_empty(&self.top_p, |text| normalise_decimal("top_p", text))?,
            system_prompt_hash: or_empty(&self.system_prompt_hash, |text| {
                normalise_digest("system_prompt_hash", text)
            })?,
            parameters: normalise_parameters(&self.parameters)?,
            ..self
        };
        fields.validate()?;
        Ok(fields)
    }

    /// Appends the preimage of the `exact` fingerprint of another prompt under these settings.
    pub(crate) fn append_preimage_for(&self, prompt_hash: &str, bytes: &mut Vec<u8>) {
        let fields = self.named_values().map(|(name, value)| match name {
            "prompt_hash" => (name, prompt_hash),
            _ => (name, value),
        });
        append_preimage(Pattern::Exact, &fields, bytes);
    }

    pub(crate) fn validate(&self) -> Result<(), FieldError> {
        check_name("model_name", &self.model_name)?;
        check_name("model_version", &self.model_version)?;
        check_digest("prompt_hash", &self.prompt_hash)?;
        check_decimal("temperature", &self.temperature)?;
        check_decimal("top_p", &self.top_p)?;
        if !self.system_prompt_hash.is_empty() {
            check_digest("system_prompt_hash", &self.system_prompt_hash)?;
        }
        check_name("hardware_class", &self.hardware_class)?;
        check_parameters(&self.parameters)
    }

    /// Returns the names and values in preimage order.
    fn named_values(&self) -> [(&'static str, &str); 8] {
        [
            ("model_name", &self.model_name),
            ("model_version", &self.model_version),
            ("prompt_hash", &self.prompt_hash),
            ("temperature", &self.temperature),
            ("top_p", &self.top_p),
            ("system_prompt_hash", &self.system_prompt_hash),
            ("hardware_class", &self.hardware_class),
            ("parameters", &self.parameters),
        ]
    }

    fn from_texts(
        mut read_text: impl FnMut(&'static str) -> Result<String, FieldError>,
    ) -> Result<Self, FieldError> {
        Ok(Self {
            model_name: read_text("model_name")?,
            model_version: read_text("model_version")?,
            prompt_hash: read_text("prompt_hash")?,
            temperature: read_text("temperature")?,
            top_p: read_text("top_p")?,
            system_prompt_hash: read_text("system_prompt_hash")?,
            hardware_class: read_text("hardware_class")?,
            parameters: read_text("parameters")?,
        })
    }
}

impl ResultOnlyFields {
    /// Converts `parameters` to canonical JSON, or `{}` if empty, like [`ExactFields::normalise`].
    ///
    /// # Errors
    /// Names the first field that has no canonical form.
    pub fn normalise(self) -> Result<Self, FieldError> {
        let fields = Self {
            parameters: normalise_parameters(&self.parameters)?,
            ..self
        };
        fields.validate()?;
        Ok(fields)
    }

    fn validate(&self) -> Result<(), FieldError> {
        check_name("model_version", &self.model_version)?;
        check_name("computation_type", &self.computation_type)?;
        check_parameters(&self.parameters)?;
        check_name("hardware_class", &self.hardware_class)
    }

    /// Returns the names and values in preimage order.
    fn named_values(&self) -> [(&'static str, &str); 4] {
        [
            ("model_version", &self.model_version),
            ("computation_type", &self.computation_type),
            ("parameters", &self.parameters),
            ("hardware_class", &self.hardware_class),
        ]
    }

    fn from_texts(
        mut read_text: impl FnMut(&'static str) -> Result<String, FieldError>,
    ) -> Result<Self, FieldError> {
        Ok(Self {
            model_version: read_text("model_version")?,
            computation_type: read_text("computation_type")?,
            parameters: read_text("parameters")?,
            hardware_class: read_text("hardware_class")?,
        })
    }
}

impl FieldError {
    pub(crate) fn new(field: &'static str, problem: impl Into<String>) -> Self {
        let problem = problem.into();
        Self { field, problem }
    }
}

/// Returns the error for a field that is missing or not a string.
pub(crate) fn not_a_string(field: &'static str, kind: Option<&'static str>) -> FieldError {
    match kind {
        Some(kind) => FieldError::new(field, format!("is {kind}, not a string")),
        None => FieldError::new(field, "is missing"),
    }
}

/// Validates a name. An error is a phrase that completes "field `x` ...".
pub(crate) fn name_problem(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("is empty".to_owned());
    }
    if name.len() > NAME_LEN_MAX {
        let len = name.len();
        return Some(format!("has `{len}` bytes, more than {NAME_LEN_MAX}"));
    }
    if name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }

    let char = name.chars().find(|char| !char.is_ascii_graphic())?;
    let char = describe_char(char);
    Some(format!(
        "contains {char}: names must be printable ASCII without spaces"
    ))
}

/// Describes a character for a message: literally, or by its code point if it is invisible.
fn describe_char(char: char) -> String {
    let text = char.to_string();
    match char {
        ' ' => "a space".to_owned(),
        _ if escape::escaped(&text).to_string() == text => format!("`{text}`"),
        _ => format!("U+{:04X}", u32::from(char)),
    }
}

fn append_preimage(pattern: Pattern, fields: &[(&str, &str)], bytes: &mut Vec<u8>) {
    bytes.extend_from_slice(b"candor.fingerprint.v1/");
    bytes.extend_from_slice(pattern.as_str().as_bytes());
    bytes.push(b'\n');

    for (_, value) in fields {
        let len = u32::try_from(value.len()).expect("invariant: valid fields are short");
        bytes.extend_from_slice(&len.to_be_bytes());
        bytes.extend_from_slice(value.as_bytes());
    }
}

fn check_name(field: &'static str, name: &str) -> Result<(), FieldError> {
    match name_problem(name) {
        None => Ok(()),
        Some(problem) => Err(FieldError::new(field, problem)),
    }
}

fn check_digest(field: &'static str, text: &str) -> Result<(), FieldError> {
    if TaggedDigest::parse_tagged(text).is_some() {
        return Ok(());
    }
    check_canonical(field, text, &normalise_digest(field, text)?)
}

fn check_decimal(field: &'static str, text: &str) -> Result<(), FieldError> {
    // Most settings are `0`, `1` or `0.7`.
    if let [] | [b'0'..=b'9'] | [b'0'..=b'9', b'.', b'1'..=b'9'] = text.as_bytes() {
        return Ok(());
    }
    check_canonical(
        field,
        text,
        &or_empty(text, |text| normalise_decimal(field, text))?,
    )
}

fn check_parameters(text: &str) -> Result<(), FieldError> {
    // The limit applies to the canonical form, so longer text is rejected without parsing.
    let len = text.len();
    if len > PARAMETERS_LEN_MAX {
        let problem = format!("has `{len}` bytes, more than {PARAMETERS_LEN_MAX}");
        return Err(FieldError::new("parameters", problem));
    }
    if text == "{}" {
        return Ok(());
    }
    check_canonical("parameters", text, &normalise_parameters(text)?)
}

fn check_canonical(field: &'static str, found: &str, wanted: &str) -> Result<(), FieldError> {
    if found == wanted {
        return Ok(());
    }

    let found = quote(found);
    let wanted = quote(wanted);
    let problem = format!("must be written {wanted}, not {found}");
    Err(FieldError::new(field, problem))
}

/// Normalises text unless it is empty, which means "not given".
fn or_empty(
    text: &str,
    normalise: impl FnOnce(&str) -> Result<String, FieldError>,
) -> Result<String, FieldError> {
    match text {
        "" => Ok(String::new()),
        given => normalise(given),
    }
}

fn normalise_digest(field: &'static str, text: &str) -> Result<String, FieldError> {
    let digest = TaggedDigest::parse(text).map_err(|_| {
        let found = quote(text);
        let want = "sha3-256:, sha-256: or hmac-sha3-256: and 64 lower-case hex digits";
        FieldError::new(field, format!("must be {want}, not {found}"))
    })?;
    Ok(digest.to_string())
}

fn normalise_decimal(field: &'static str, text: &str) -> Result<String, FieldError> {
    let decimal = Decimal::normalise(text)
        .map_err(|error| FieldError::new(field, format!("is not a valid number: {error}")))?;
    Ok(decimal.to_string())
}

/// The canonical text of an object of strings, integers and booleans.
fn normalise_parameters(text: &str) -> Result<String, FieldError> {
    let invalid = |problem| FieldError::new("parameters", problem);
    if text.is_empty() {
        return Ok("{}".to_owned());
    }

    let value = canonical::parse(text.as_bytes())
        .map_err(|error| invalid(format!("is not valid JSON: {error}")))?;
    let Value::Object(object) = &value else {
        let kind = value.kind();
        return Err(invalid(format!("is {kind}, not an object")));
    };

    for (key, value) in object.iter() {
        if !matches!(value, Value::Str(_) | Value::Int(_) | Value::Bool(_)) {
            let key = quote(key);
            let kind = value.kind();
            return Err(invalid(format!(
                "contains {kind} under {key}: replace a list or object with its tagged digest"
            )));
        }
    }
    Ok(value.to_text())
}

/// Escapes and truncates text for a message.
fn quote(text: &str) -> String {
    const CHARS_MAX: usize = 80;
    let start: String = text.chars().take(CHARS_MAX).collect();
    let more = if start.len() < text.len() { " ..." } else { "" };
    format!("`{}`{more}", start.escape_debug())
}

#[cfg(test)]
mod tests;
