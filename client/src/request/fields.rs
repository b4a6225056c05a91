//! The fields that identify a computation and determine its fingerprint.
//!
//! Values may be in any common notation: `0.70`, `1e-05` and `0.0` are decimals, and 64 bare hex
//! digits are a SHA3-256 digest. The SDK normalizes them before hashing and rejects values that
//! have no canonical form. It never accepts a binary float and never rounds.

use candor_ledger::decimal::Decimal;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::SemanticMatch;
use candor_ledger::fingerprint as ledger;
use candor_ledger::fingerprint::{ExactFields, FieldError};
use candor_records::record::privacy::encode_name;

use crate::request::parameters::Parameters;

/// The fields of a computation that is identified by its complete prompt (pattern `exact`).
///
/// Everything else that can change the output (seed, token limit, stop words, tools, context and so
/// on) goes into [`FingerprintFields::with_parameters`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FingerprintFields {
    /// The provider's name for the model, or its path. Here and in the other names, spaces and
    /// anything but printable ASCII are percent-encoded: `my model` becomes `my%20model`.
    pub model_name: String,
    /// The model's exact version or checkpoint.
    pub model_version: String,
    /// Digest of the complete prompt as sent: `sha3-256:`, `sha-256:` or `hmac-sha3-256:` followed
    /// by 64 hex digits. Bare hex is read as SHA3-256.
    pub prompt_hash: String,
    /// A decimal as text. Empty for the provider's default, which differs from every number.
    pub temperature: String,
    /// Same format as `temperature`.
    pub top_p: String,
    /// Same format as `prompt_hash`. Empty if there is no system prompt, which differs from an
    /// empty system prompt.
    pub system_prompt_hash: String,
    /// The hardware that the model runs on, such as `a100-80gb`.
    pub hardware_class: String,
}

/// The seven fingerprint fields plus additional parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldsWithParameters {
    /// The seven fields.
    pub fields: FingerprintFields,
    /// Everything else that can change the output.
    pub parameters: Parameters,
}

/// The fields of a computation that is matched by similarity to a canonical prompt (pattern
/// `semantic`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SemanticFields {
    /// The fields, with the canonical prompt's digest as `prompt_hash`.
    pub canonical: FieldsWithParameters,
    /// Digest of the actual prompt. It is recorded with every get and set.
    pub original_prompt_hash: String,
    /// The similarity of the two prompts by the caller's measure, as decimal text.
    pub similarity: String,
}

/// The fields of a computation whose input must not be identified at all (pattern `result-only`).
///
/// Such a result exists only for audits. Its fingerprint does not identify the input, so a lookup
/// never returns it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultOnlyFields {
    /// The model's exact version or checkpoint.
    pub model_version: String,
    /// The kind of computation, such as `fraud-score`.
    pub computation_type: String,
    /// See [`FieldsWithParameters::parameters`].
    pub parameters: Parameters,
    /// See [`FingerprintFields::hardware_class`].
    pub hardware_class: String,
}

/// A description of a computation from which a fingerprint can be derived.
pub trait Fields {
    /// Returns the normalized fields that are hashed into the fingerprint.
    ///
    /// # Errors
    /// [`FieldError`] names the first field that cannot be normalized.
    fn to_fingerprint_fields(&self) -> Result<ledger::FingerprintFields, FieldError>;

    /// Returns how a semantic request maps to its canonical prompt, or `None` for other patterns.
    ///
    /// # Errors
    /// [`FieldError`] names the first field that cannot be normalized.
    fn semantic_match(&self) -> Result<Option<SemanticMatch>, FieldError> {
        Ok(None)
    }
}

impl FingerprintFields {
    /// Adds everything else that can change the output.
    pub fn with_parameters(self, parameters: Parameters) -> FieldsWithParameters {
        FieldsWithParameters {
            fields: self,
            parameters,
        }
    }

    fn exact(&self, parameters: &Parameters) -> Result<ExactFields, FieldError> {
        ExactFields {
            model_name: encode_name(&self.model_name),
            model_version: encode_name(&self.model_version),
            prompt_hash: self.prompt_hash.clone(),
            temperature: self.temperature.clone(),
            top_p: self.top_p.clone(),
            system_prompt_hash: self.system_prompt_hash.clone(),
            hardware_class: encode_name(&self.hardware_class),
            parameters: parameters.to_text(),
        }
        .normalise()
    }
}

impl FieldsWithParameters {
    /// Marks the prompt hash as that of a canonical prompt, which replaces the actual one.
    pub fn semantic(
        self,
        original_prompt_hash: impl Into<String>,
        similarity: impl Into<String>,
    ) -> SemanticFields {
        SemanticFields {
            canonical: self,
            original_prompt_hash: original_prompt_hash.into(),
            similarity: similarity.into(),
        }
    }
}

impl Fields for FingerprintFields {
    fn to_fingerprint_fields(&self) -> Result<ledger::FingerprintFields, FieldError> {
        let exact = self.exact(&Parameters::new())?;
        Ok(ledger::FingerprintFields::Exact(exact))
    }
}

impl Fields for FieldsWithParameters {
    fn to_fingerprint_fields(&self) -> Result<ledger::FingerprintFields, FieldError> {
        let exact = self.fields.exact(&self.parameters)?;
        Ok(ledger::FingerprintFields::Exact(exact))
    }
}

impl Fields for SemanticFields {
    fn to_fingerprint_fields(&self) -> Result<ledger::FingerprintFields, FieldError> {
        let exact = self.canonical.fields.exact(&self.canonical.parameters)?;
        Ok(ledger::FingerprintFields::Semantic(exact))
    }

    fn semantic_match(&self) -> Result<Option<SemanticMatch>, FieldError> {
        let invalid = |field, problem: String| FieldError { field, problem };
        Ok(Some(SemanticMatch {
            original_prompt_hash: TaggedDigest::parse(&self.original_prompt_hash)
                .map_err(|error| invalid("original_prompt_hash", format!("is invalid: {error}")))?,
            similarity: Decimal::normalise(&self.similarity)
                .map_err(|error| invalid("similarity", format!("is invalid: {error}")))?,
        }))
    }
}

impl Fields for ResultOnlyFields {
    fn to_fingerprint_fields(&self) -> Result<ledger::FingerprintFields, FieldError> {
        let fields = ledger::ResultOnlyFields {
            model_version: encode_name(&self.model_version),
            computation_type: encode_name(&self.computation_type),
            parameters: self.parameters.to_text(),
            hardware_class: encode_name(&self.hardware_class),
        };
        Ok(ledger::FingerprintFields::ResultOnly(fields.normalise()?))
    }
}

/// Allows fields read from the ledger to be used in a request.
impl Fields for ledger::FingerprintFields {
    fn to_fingerprint_fields(&self) -> Result<ledger::FingerprintFields, FieldError> {
        self.clone().normalise()
    }
}

impl<T: Fields + ?Sized> Fields for &T {
    fn to_fingerprint_fields(&self) -> Result<ledger::FingerprintFields, FieldError> {
        (**self).to_fingerprint_fields()
    }

    fn semantic_match(&self) -> Result<Option<SemanticMatch>, FieldError> {
        (**self).semantic_match()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    fn sample() -> FingerprintFields {
        FingerprintFields {
            model_name: "gpt-4-0613".to_owned(),
            model_version: "checkpoint-20260501".to_owned(),
            prompt_hash: "ab".repeat(32),
            temperature: 0.7_f32.to_string(),
            top_p: "1.0".to_owned(),
            system_prompt_hash: String::new(),
            hardware_class: "a100-80gb".to_owned(),
        }
    }

    fn fingerprint(fields: &impl Fields) -> String {
        fields
            .to_fingerprint_fields()
            .unwrap()
            .fingerprint()
            .to_string()
    }

    #[test]
    fn equivalent_notations_have_the_same_fingerprint() {
        let first = fingerprint(&sample());
        for (temperature, top_p, prompt) in [
            ("0.70", "1", "sha3-256:"),
            ("7e-1", "1.00", ""),
            (".7", "1e0", "sha3-256:"),
        ] {
            let prompt_hash = format!("{prompt}{}", "ab".repeat(32));
            let temperature = temperature.to_owned();
            let top_p = top_p.to_owned();
            let other = FingerprintFields {
                prompt_hash,
                temperature,
                top_p,
                ..sample()
            };
            assert_eq!(fingerprint(&other), first);
        }

        assert_eq!(
            fingerprint(&sample().with_parameters(Parameters::new())),
            first
        );
        let seeded = sample().with_parameters(Parameters::new().with("seed", 7));
        assert_ne!(fingerprint(&seeded), first);

        let semantic = sample()
            .with_parameters(Parameters::new())
            .semantic("cd".repeat(32), "0.930");
        assert_ne!(fingerprint(&semantic), first);
        let matched = semantic.semantic_match().unwrap().unwrap();
        let original = format!("sha3-256:{}", "cd".repeat(32));
        assert_eq!(matched.original_prompt_hash.to_string(), original);
        assert_eq!(matched.similarity.as_str(), "0.93");
    }

    #[test]
    fn names_are_percent_encoded_only_if_they_are_not_printable_ascii() {
        let recorded = |model_name: &str| {
            let model_name = model_name.to_owned();
            let fields = FingerprintFields {
                model_name,
                ..sample()
            };
            match fields.to_fingerprint_fields().unwrap() {
                ledger::FingerprintFields::Exact(fields) => fields.model_name,
                other => panic!("{other:?}"),
            }
        };
        for (name, written) in [
            ("gpt-4-0613", "gpt-4-0613"),
            ("/models/a%20b.gguf", "/models/a%20b.gguf"),
            ("/models/Llama 3.gguf", "/models/Llama%203.gguf"),
            ("模型", "%E6%A8%A1%E5%9E%8B"),
            ("50% é", "50%25%20%C3%A9"),
        ] {
            assert_eq!(recorded(name), written);
        }
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let invalid_field = |fields: &dyn Fields| {
            let invalid_field = fields.to_fingerprint_fields().map(|_| ());
            invalid_field
                .and_then(|()| fields.semantic_match().map(|_| ()))
                .unwrap_err()
                .field
        };
        let nan = FingerprintFields {
            temperature: f32::NAN.to_string(),
            ..sample()
        };
        assert_eq!(invalid_field(&nan), "temperature");

        let short = FingerprintFields {
            prompt_hash: "ab".to_owned(),
            ..sample()
        };
        assert_eq!(invalid_field(&short), "prompt_hash");

        let plain = || sample().with_parameters(Parameters::new());
        assert_eq!(
            invalid_field(&plain().semantic("what?", "1")),
            "original_prompt_hash"
        );
        assert_eq!(
            invalid_field(&plain().semantic("ab".repeat(32), "high")),
            "similarity"
        );

        let long = "x".repeat(16_384);
        let huge = sample().with_parameters(Parameters::new().with("stop", long));
        assert_eq!(invalid_field(&huge), "parameters");
        let nameless = ResultOnlyFields {
            model_version: "1".to_owned(),
            ..Default::default()
        };
        assert_eq!(invalid_field(&nameless), "computation_type");
    }
}
