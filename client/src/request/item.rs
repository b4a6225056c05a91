//! An output to cache, with its fingerprint fields.

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::SemanticMatch;
use candor_ledger::fingerprint::{FieldError, FingerprintFields};
use candor_records::names;
use candor_records::privacy::encode_name;

use crate::request::fields::Fields;
use crate::request::options::SetOptions;
use crate::request::privacy::TenantKey;

/// An output to cache.
#[derive(Clone, Debug)]
pub struct SetItem {
    pub(crate) fields: FingerprintFields,
    pub(crate) semantic: Option<SemanticMatch>,
    pub(crate) output: Bytes,
    pub(crate) output_hash: [u8; 32],
    pub(crate) ttl_ms: u64,
    pub(crate) options: SetOptions,
}

impl SetItem {
    /// Creates an item from fingerprint fields, an output and a time to live.
    ///
    /// # Errors
    /// [`FieldError`] names the invalid field, or `ttl_ms` if `ttl` is below one millisecond.
    pub fn new(
        fields: &(impl Fields + ?Sized),
        output: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Self, FieldError> {
        let output = output.as_ref();
        let ttl_ms = u64::try_from(ttl.as_millis()).ok().filter(|ms| *ms > 0);
        Ok(Self {
            fields: fields.to_fingerprint_fields()?,
            semantic: fields.semantic_match()?,
            output_hash: sha3_256(output),
            output: Bytes::copy_from_slice(output),
            ttl_ms: ttl_ms.ok_or_else(|| FieldError {
                field: "ttl_ms",
                problem: format!("of {ttl:?} is too short: the minimum is 1 ms"),
            })?,
            options: SetOptions::default(),
        })
    }

    /// Sets the media type and metadata. The batch decides `wait_for` and the timeout.
    #[must_use]
    pub fn with_options(self, options: SetOptions) -> Self {
        Self { options, ..self }
    }

    /// Spells the metadata's names as the ledger stores them. The observed model version is encoded
    /// like the version in the fields, because nodes compare the two.
    pub(crate) fn with_encoded_names(mut self) -> Self {
        let metadata = &mut self.options.told;
        metadata.observed_model_version =
            metadata.observed_model_version.as_deref().map(encode_name);
        for name in [&mut metadata.decision, &mut metadata.trace_id] {
            *name = name.as_deref().map(names::name);
        }
        self
    }

    /// Replaces digests with pseudonyms and encrypts the output.
    pub(crate) fn concealed(self, key: &TenantKey) -> Result<Self, FieldError> {
        let (media_type, output) = key.seal(&self.media_type(), &self.output)?;
        Ok(Self {
            fields: key.conceal(self.fields)?,
            semantic: self.semantic.map(|semantic| key.conceal_match(semantic)),
            output_hash: sha3_256(&output),
            output,
            ttl_ms: self.ttl_ms,
            options: SetOptions {
                media_type: Some(media_type),
                told: key.conceal_metadata(self.options.told),
                ..self.options
            },
        })
    }

    pub(crate) fn media_type(&self) -> String {
        match self.options.media_type.as_deref() {
            Some(complete) if !complete.starts_with(';') => complete.to_owned(),
            parameters => {
                let detected = match std::str::from_utf8(&self.output) {
                    Ok(_) => "text/plain; charset=utf-8",
                    Err(_) => "application/octet-stream",
                };
                format!("{detected}{}", parameters.unwrap_or_default())
            }
        }
    }
}
