//! The body of `cache.write`, and the metadata that a client sends with a result.

use super::EntryError;
use super::fields::{Fields, int, sha3};
use crate::format::canonical::{Object, Value};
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
    pub(super) fn to_object(&self) -> Object {
        let accepted = Object::from([
            ("media_type", self.media_type.as_str().into()),
            ("output_hash", sha3(&self.output_hash)),
            ("output_len", int(self.output_len)),
            ("pattern", self.fields.pattern().as_str().into()),
            ("request", sha3(&self.request)),
            ("ttl_ms", int(self.ttl_ms)),
            ("version", int(self.version)),
        ]);
        let semantic = SemanticMatch::optional_members(self.semantic.as_ref());
        let fields = self.fields.to_object();
        let metadata = self.told.to_object();
        fields.and(accepted).and(metadata).and(semantic)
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
    /// Returns the fields that are set, as members of the body.
    pub(crate) fn to_object(&self) -> Object {
        let text = |text: &Option<String>| text.as_deref().map(Value::from);
        let digest = |digest: Option<TaggedDigest>| digest.map(|digest| digest.to_string().into());
        Object::new()
            .with("decision", text(&self.decision))
            .with("input_tokens", self.input_tokens.map(int))
            .with("latency_ms", self.latency_ms.map(int))
            .with("model_checksum", digest(self.model_checksum))
            .with("observed_model_version", text(&self.observed_model_version))
            .with("output_tokens", self.output_tokens.map(int))
            .with("person", digest(self.person))
            .with("trace_id", text(&self.trace_id))
    }

    /// Validates the metadata. An error is the field's name and a phrase that completes "field `x`
    /// ...".
    #[doc(hidden)]
    pub fn problem(&self) -> Option<(&'static str, String)> {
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
    pub(crate) fn optional_members(semantic: Option<&Self>) -> Object {
        let similarity = |semantic: &Self| semantic.similarity.as_str().into();
        let original = |semantic: &Self| semantic.original_prompt_hash.to_string().into();
        Object::new()
            .with("original_prompt_hash", semantic.map(original))
            .with("similarity", semantic.map(similarity))
    }

    pub(super) fn read(fields: &mut Fields) -> Result<Self, EntryError> {
        Ok(Self {
            original_prompt_hash: fields.tagged("original_prompt_hash")?,
            similarity: fields.decimal("similarity")?,
        })
    }
}

/// Validates a media type. An error is a phrase that completes "field `x` ...".
#[doc(hidden)]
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
#[doc(hidden)]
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
