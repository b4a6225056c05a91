//! What `get_or_compute` returns.

use bytes::Bytes;
use candor_ledger::fingerprint::Fingerprint;

use crate::error::Error;
use crate::response::output::Provenance;
use crate::response::recorded::Attested;

/// An output, and where it came from.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Answer<T> {
    /// The output.
    pub value: T,
    /// The output's media type.
    pub media_type: String,
    /// The request's fingerprint, by which the output is audited and proved.
    pub fingerprint: Fingerprint,
    /// Where the output came from.
    pub source: AnswerSource,
    /// Whether the call's record lacks its copy of the output, because that is too large.
    pub is_left_out: bool,
}

/// The origin of an [`Answer`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum AnswerSource {
    /// It was cached, and is verified.
    Cache(Box<Provenance>),
    /// This call computed and cached it.
    Computed(Box<Attested>),
    /// This call computed it, and the ledger refused to cache it: the same output is revoked or
    /// erased, or the model is retired.
    Barred(Error),
    /// The ledger has not confirmed the call. Only [`Recording::BestEffort`](crate::Recording::BestEffort)
    /// returns such an answer.
    Unrecorded(Error),
}

/// The reason why `get_or_compute` returned no answer. `E` is the error of the computation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ComputeError<E> {
    /// The computation failed.
    #[error(transparent)]
    Compute(E),
    /// The lookup failed, or could not be recorded. Nothing was computed.
    #[error(transparent)]
    Ledger(#[from] Error),
    /// The output was computed, but the ledger has not confirmed it. If the cause is
    /// [`Error::OutcomeUnknown`], it may be recorded all the same.
    #[error("the output was computed, but {}: {cause}", describe_failure(cause))]
    NotRecorded {
        /// The output, for which the caller may have paid.
        output: Bytes,
        /// The reason.
        cause: Error,
    },
}

fn describe_failure(cause: &Error) -> &'static str {
    match cause {
        Error::OutcomeUnknown { .. } => "the ledger cannot tell yet whether it is recorded",
        _ => "recording the call has failed",
    }
}

/// A type that `get_or_compute` can store and return.
pub trait Cacheable: Sized {
    /// The media type that is stored with the bytes.
    const MEDIA_TYPE: &'static str;

    /// Returns the bytes to store.
    fn into_bytes(self) -> Bytes;

    /// Converts stored bytes, unless they are no value of this type.
    fn from_bytes(bytes: Bytes) -> Option<Self>;
}

impl Cacheable for String {
    const MEDIA_TYPE: &'static str = "text/plain; charset=utf-8";

    fn into_bytes(self) -> Bytes {
        self.into()
    }

    fn from_bytes(bytes: Bytes) -> Option<Self> {
        Self::from_utf8(bytes.into()).ok()
    }
}

impl Cacheable for Bytes {
    const MEDIA_TYPE: &'static str = "application/octet-stream";

    fn into_bytes(self) -> Bytes {
        self
    }

    fn from_bytes(bytes: Bytes) -> Option<Self> {
        Some(bytes)
    }
}

impl Cacheable for Vec<u8> {
    const MEDIA_TYPE: &'static str = Bytes::MEDIA_TYPE;

    fn into_bytes(self) -> Bytes {
        self.into()
    }

    fn from_bytes(bytes: Bytes) -> Option<Self> {
        Some(bytes.into())
    }
}

impl Cacheable for serde_json::Value {
    const MEDIA_TYPE: &'static str = "application/json";

    fn into_bytes(self) -> Bytes {
        // With `preserve_order`, equal values would otherwise be different outputs.
        let mut value = self;
        value.sort_all_objects();
        value.to_string().into()
    }

    fn from_bytes(bytes: Bytes) -> Option<Self> {
        serde_json::from_slice(&bytes).ok()
    }
}
