//! The body of `cache.write`, and the metadata that a client sends with a result.

use super::EntryError;
use super::fields::{Fields, int};
use crate::format::canonical::Value;
use crate::format::canonical::view::ObjectView;
use crate::format::decimal::Decimal;
use crate::format::digest::TaggedDigest;
use crate::format::fingerprint::{FingerprintFields, Pattern, name_problem, not_a_string};

/// Maximum length in bytes of a media type, such as `text/plain; charset=utf-8`.
pub const MEDIA_TYPE_LEN_MAX: usize = 200;

/// `cache.write`: a new result was accepted, or a stored one was renewed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The fields that identify the computation. Their fingerprint is the entry's subject.
    pub fields: FingerprintFields,
    /// SHA3-256 of the value, which is stored outside the ledger.
    pub output_hash: [u8; 32],
    /// Length of the value in bytes.
    pub output_len: u64,
    /// The value's media type.
    pub media_type: String,
    /// The time to live, counted from the entry's time.
    pub ttl_ms: u64,
    /// Ordinal of the result under its fingerprint, from 1; a renewal keeps it.
    pub version: u64,
    /// Optional metadata from the client.
    pub told: Metadata,
    /// The match between the caller's prompt and the canonical prompt. Present if and only if the
    /// pattern is `semantic`.
    pub semantic: Option<SemanticMatch>,
    /// Digest of the canonical request.
    pub request: [u8; 32],
}

/// Optional metadata that a client sends with a result. Only its format is checked, and that
/// `observed_model_version` matches the fingerprint fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The caller's id for the decision that used the result; must be a valid name.
    pub decision: Option<String>,
    /// Tokens of the prompt as the provider counted them.
    pub input_tokens: Option<u64>,
    /// Duration of the inference.
    pub latency_ms: Option<u64>,
    /// Checksum of the model's weights.
    pub model_checksum: Option<TaggedDigest>,
    /// The model version named in the provider's response.
    pub observed_model_version: Option<String>,
    /// Tokens of the output as the provider counted them.
    pub output_tokens: Option<u64>,
    /// Pseudonym of the person concerned.
    pub person: Option<TaggedDigest>,
    /// A W3C trace id or the caller's own; must be a valid name.
    pub trace_id: Option<String>,
}

/// The match between a prompt and the canonical prompt of a semantic fingerprint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SemanticMatch {
    /// Hash of the caller's original prompt.
    pub original_prompt_hash: TaggedDigest,
    /// Similarity to the canonical prompt, by the client's measure.
    pub similarity: Decimal,
}

impl Write {
    pub(super) fn view(&self) -> ObjectView<'_> {
        let mut view = ObjectView::new()
            .with("media_type", self.media_type.as_str())
            .with("output_hash", TaggedDigest::sha3(self.output_hash))
            .with("output_len", int(self.output_len))
            .with("pattern", self.fields.pattern().as_str())
            .with("request", TaggedDigest::sha3(self.request))
            .with("ttl_ms", int(self.ttl_ms))
            .with("version", int(self.version));
        for (name, value) in self.fields.fields() {
            view = view.with(name, value);
        }
        SemanticMatch::add_to(self.told.add_to(view), self.semantic.as_ref())
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        let pattern = read_pattern(fields)?;
        let computation =
            FingerprintFields::from_texts(pattern, |field| match fields.take_any(field) {
                Some(Value::Str(text)) => Ok(text),
                other => Err(not_a_string(field, other.as_ref().map(Value::kind))),
            })
            .map_err(|error| fields.malformed(error.field, error.problem))?;

        Ok(Self {
            output_hash: fields.sha3("output_hash")?,
            output_len: fields.int("output_len")?,
            media_type: read_media_type(fields)?,
            ttl_ms: fields.int("ttl_ms")?,
            version: fields.int("version")?,
            told: Metadata::read(fields)?,
            semantic: match pattern {
                Pattern::Semantic => Some(SemanticMatch::read(fields)?),
                Pattern::Exact | Pattern::ResultOnly => None,
            },
            request: fields.sha3("request")?,
            fields: computation,
        })
    }
}

impl Metadata {
    /// Adds the fields that are set to the members of the body.
    fn add_to<'a>(&'a self, body: ObjectView<'a>) -> ObjectView<'a> {
        let observed = self.observed_model_version.as_deref();
        body.with_some("decision", self.decision.as_deref())
            .with_some("input_tokens", self.input_tokens.map(int))
            .with_some("latency_ms", self.latency_ms.map(int))
            .with_some("model_checksum", self.model_checksum)
            .with_some("observed_model_version", observed)
            .with_some("output_tokens", self.output_tokens.map(int))
            .with_some("person", self.person)
            .with_some("trace_id", self.trace_id.as_deref())
    }

    /// Validates the metadata. An error is the field's name and a phrase that completes "field `x`
    /// ...".
    pub(crate) fn problem(&self) -> Option<(&'static str, String)> {
        let names = [
            ("decision", &self.decision),
            ("observed_model_version", &self.observed_model_version),
            ("trace_id", &self.trace_id),
        ];
        let numbers = [
            ("input_tokens", self.input_tokens),
            ("latency_ms", self.latency_ms),
            ("output_tokens", self.output_tokens),
        ];

        let bad_name = names
            .into_iter()
            .find_map(|(field, name)| Some((field, name_problem(name.as_deref()?)?)));
        let bad_number = || {
            numbers
                .into_iter()
                .find_map(|(field, number)| Some((field, number_problem(number?)?)))
        };
        bad_name.or_else(bad_number)
    }

    fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            decision: fields.optional("decision", Fields::name)?,
            input_tokens: fields.optional("input_tokens", Fields::int)?,
            latency_ms: fields.optional("latency_ms", Fields::int)?,
            model_checksum: fields.optional("model_checksum", Fields::tagged)?,
            observed_model_version: fields.optional("observed_model_version", Fields::name)?,
            output_tokens: fields.optional("output_tokens", Fields::int)?,
            person: fields.optional("person", Fields::tagged)?,
            trace_id: fields.optional("trace_id", Fields::name)?,
        })
    }
}

impl SemanticMatch {
    /// Adds a match, if there is one, to the members of a body.
    pub(super) fn add_to<'a>(body: ObjectView<'a>, semantic: Option<&'a Self>) -> ObjectView<'a> {
        match semantic {
            Some(semantic) => body
                .with("original_prompt_hash", semantic.original_prompt_hash)
                .with("similarity", semantic.similarity.as_str()),
            None => body,
        }
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            original_prompt_hash: fields.tagged("original_prompt_hash")?,
            similarity: fields.decimal("similarity")?,
        })
    }
}

/// Validates a media type. An error is a phrase that completes "field `x` ...".
pub fn media_type_problem(text: &str) -> Option<String> {
    let printable = |byte: u8| (0x20..=0x7e).contains(&byte);
    if text.is_empty() || text.len() > MEDIA_TYPE_LEN_MAX {
        let len = text.len();
        Some(format!("has `{len}` bytes, not 1 to {MEDIA_TYPE_LEN_MAX}"))
    } else if text.bytes().all(printable) {
        None
    } else {
        Some("contains characters that are not printable ASCII".to_owned())
    }
}

/// Checks that a number fits in an entry. An error is a phrase that completes "field `x` ...".
pub fn number_problem(number: u64) -> Option<String> {
    let error = Value::try_from(number).err()?;
    Some(format!("is too large: {error}"))
}

fn read_pattern(fields: &mut Fields) -> Result<Pattern, EntryError> {
    let word = fields.text("pattern")?;
    Pattern::parse(&word).map_err(|_| fields.not_understood("pattern", &word))
}

pub(super) fn read_media_type(fields: &mut Fields) -> Result<String, EntryError> {
    let media_type = fields.text("media_type")?;
    match media_type_problem(&media_type) {
        None => Ok(media_type),
        Some(problem) => Err(fields.malformed("media_type", problem)),
    }
}
