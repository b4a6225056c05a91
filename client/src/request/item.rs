//! An output to cache, with its fingerprint fields.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::SemanticMatch;
use candor_ledger::fingerprint::{FieldError, Fingerprint, FingerprintFields, Pattern};
use candor_records::record::names;
use candor_records::record::privacy::encode_name;

use crate::request::fields::Fields;
use crate::request::forms;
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
    /// Whether it replaces another output that is ACTIVE.
    pub(crate) is_refresh: bool,
    /// Whether a conflict with such an output is an outcome, and no error.
    pub(crate) accepts_conflict: bool,
    /// The requests whose revocation keeps it out of the cache, whatever their output was.
    pub(crate) guards: Vec<FingerprintFields>,
    /// More of those, as the ledger names them.
    pub(crate) guarding_results: Vec<Fingerprint>,
    /// The earlier outputs with the same words, whose revocation does that too.
    pub(crate) same_words: BTreeSet<(Fingerprint, [u8; 32])>,
}

/// The key under which an output is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutputForm {
    /// The tenant key. Equal outputs of different requests are one stored value.
    Shared,
    /// A key of its own, with the number of its salt. Once retention has erased an output, the same
    /// one gets the next.
    OwnKey(u32),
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
            is_refresh: false,
            accepts_conflict: false,
            guards: Vec::new(),
            guarding_results: Vec::new(),
            same_words: BTreeSet::new(),
        })
    }

    /// Sets the media type and metadata. The batch decides `wait_for` and the timeout.
    #[must_use]
    pub fn with_options(self, options: SetOptions) -> Self {
        Self { options, ..self }
    }

    pub(crate) fn with_output(self, output: Bytes) -> Self {
        Self {
            output_hash: sha3_256(&output),
            output,
            ..self
        }
    }

    /// Sets whether the output replaces another one that is cached.
    #[must_use]
    pub(crate) fn with_refresh(self, is_refresh: bool) -> Self {
        Self { is_refresh, ..self }
    }

    /// Keeps the output out of the cache while the result of `fields` is revoked, in any of its
    /// forms, unless a record says which words that revocation bars.
    ///
    /// # Errors
    /// [`FieldError`] names the invalid field.
    pub(crate) fn unless_revoked(mut self, fields: &impl Fields) -> Result<Self, FieldError> {
        let fields = fields.to_fingerprint_fields()?;
        self.guards.extend(forms::others(&fields));
        self.guards.push(fields);
        Ok(self)
    }

    /// Keeps the output out of the cache while one of these results or answers is revoked.
    #[must_use]
    pub(crate) fn unless_any_revoked(self, guarding_results: Vec<Fingerprint>) -> Self {
        Self {
            guarding_results,
            ..self
        }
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
    pub(crate) fn concealed(
        &self,
        key: &TenantKey,
        form: OutputForm,
        fill_random: &dyn Fn(&mut [u8]),
    ) -> Result<Self, FieldError> {
        let fields = key.conceal(self.fields.clone())?;
        let media_type = self.media_type();
        let (media_type, output) = match form {
            OutputForm::Shared => key.seal(&media_type, &self.output)?,
            OutputForm::OwnKey(number) => {
                let mut salt = [0; 32];
                if fields.pattern() == Pattern::ResultOnly {
                    // Strangers share its fingerprint.
                    fill_random(&mut salt);
                } else {
                    salt = key.output_salt(
                        fields.fingerprint(),
                        self.output_hash,
                        &media_type,
                        number,
                    )?;
                }
                key.seal_with_own_key(&salt, &media_type, &self.output)?
            }
        };

        let semantic = self.semantic.clone();
        Ok(Self {
            fields,
            semantic: semantic.map(|semantic| key.conceal_match(semantic)),
            output_hash: sha3_256(&output),
            output,
            ttl_ms: self.ttl_ms,
            options: SetOptions {
                media_type: Some(media_type),
                told: key.conceal_metadata(self.options.told.clone()),
                ..self.options
            },
            is_refresh: self.is_refresh,
            accepts_conflict: self.accepts_conflict,
            guards: Vec::new(),
            guarding_results: Vec::new(),
            same_words: BTreeSet::new(),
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
