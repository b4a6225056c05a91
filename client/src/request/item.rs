//! One output to record, under its conditions.

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::SemanticMatch;
use candor_ledger::fingerprint::{FieldError, FingerprintFields};

use crate::request::fields::{Fields, name};
use crate::request::options::SetOptions;
use crate::request::privacy::TenantKey;

/// One output to record.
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
    /// An output under its conditions.
    ///
    /// # Errors
    /// [`FieldError`] names the field: also `ttl_ms`, which is at least a millisecond.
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
                problem: format!("of {ttl:?} is too short: want at least 1 ms"),
            })?,
            options: SetOptions::default(),
        })
    }

    /// Media type and what is told; how to wait is the batch's to say.
    #[must_use]
    pub fn with_options(self, options: SetOptions) -> Self {
        Self { options, ..self }
    }

    /// The version that the provider named is compared with that of the fields.
    pub(crate) fn with_names(mut self) -> Self {
        let version = &mut self.options.told.observed_model_version;
        *version = version.as_deref().map(name);
        self
    }

    /// The same as nodes may see it: pseudonyms and ciphertext.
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
                told: key.conceal_told(self.options.told),
                ..self.options
            },
        })
    }

    pub(crate) fn media_type(&self) -> String {
        match self.options.media_type.as_deref() {
            Some(whole) if !whole.starts_with(';') => whole.to_owned(),
            parameters => {
                let found = match std::str::from_utf8(&self.output) {
                    Ok(_) => "text/plain; charset=utf-8",
                    Err(_) => "application/octet-stream",
                };
                format!("{found}{}", parameters.unwrap_or_default())
            }
        }
    }
}
