//! Verified values, and the types that they convert to.

use bytes::Bytes;
use candor_ledger::entry::{Entry, MissReason};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::time::Micros;

use crate::error::Error;
use crate::proof::checkpoint::AsOf;
use crate::request::finish_reason::finish_reason;

/// A value that passed every check. Only verification can create one.
///
/// It proves that, as of the checkpoint `as_of`, which the trust policy accepts, these bytes were
/// recorded under exactly the requested fingerprint and have not expired. That the result was still
/// ACTIVE when it was read is asserted by the responding node and recorded as entry `read_seq`.
/// Wait for the read's seal to prove that too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified<V = Bytes> {
    pub(crate) value: V,
    pub(crate) provenance: Provenance,
}

/// The outcome of a get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// A verified value.
    Hit(Box<Verified>),
    /// No result can be served.
    Miss(Box<CacheMiss>),
}

/// A cache miss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheMiss {
    /// The `cache.read_miss` entry.
    pub seq: Seq,
    /// The reason for the miss.
    pub reason: MissReason,
    /// The entry.
    pub entry: Entry,
}

/// The origin of a verified value, and the entries that prove it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// The requested fingerprint, recomputed from the fields in the write entry.
    pub fingerprint: Fingerprint,
    /// Version of the result under this fingerprint, starting at 1.
    pub version: u64,
    /// The media type that the writer declared.
    pub media_type: String,
    /// The `cache.write` entry.
    pub write_seq: Seq,
    /// The principal that wrote the result, according to the log.
    pub writer: String,
    /// The ledger time of the write.
    pub written: Micros,
    /// The time at which the result expires.
    pub expires: Micros,
    /// The `cache.read_hit` entry of this read.
    pub read_seq: Seq,
    /// The request id in the read entry.
    pub request_id: RequestId,
    /// Whether the read entry was sealed and its proof verified.
    pub read_sealed: bool,
    /// The checkpoint that covers the write.
    pub as_of: AsOf,
    /// Prompt tokens, as reported by the writer.
    pub input_tokens: Option<u64>,
    /// Output tokens, as reported by the writer.
    pub output_tokens: Option<u64>,
    /// Inference latency in milliseconds, as reported by the writer.
    pub latency_ms: Option<u64>,
}

impl<V> Verified<V> {
    /// The value.
    pub fn value(&self) -> &V {
        &self.value
    }

    /// Returns the value without its provenance.
    pub fn into_value(self) -> V {
        self.value
    }

    /// Returns why the model stopped, in the provider's terms such as `stop` or `length`, or `None`
    /// if neither the writer nor the value states it. [`is_truncated`](crate::is_truncated)
    /// recognizes the reasons for an incomplete output.
    pub fn finish_reason(&self) -> Option<String>
    where
        V: AsRef<[u8]>,
    {
        finish_reason(&self.provenance.media_type, self.value.as_ref())
    }

    /// The value's origin, and the entries that prove it.
    pub fn provenance(&self) -> &Provenance {
        &self.provenance
    }
}

/// A type that [`crate::Client::get_verified`] can return.
///
/// `String` and `Verified<String>` require UTF-8. The other types accept any bytes.
pub trait FromOutput: Sized {
    /// Converts a verified value.
    ///
    /// # Errors
    /// [`Error::NotText`] if the type requires text and the value is not UTF-8.
    fn from_output(verified: Verified) -> Result<Self, Error>;
}

impl FromOutput for Verified {
    fn from_output(verified: Verified) -> Result<Self, Error> {
        Ok(verified)
    }
}

impl FromOutput for Verified<String> {
    fn from_output(verified: Verified) -> Result<Self, Error> {
        let Verified { value, provenance } = verified;
        match String::from_utf8(value.into()) {
            Ok(value) => Ok(Self { value, provenance }),
            Err(_) => Err(Error::NotText {
                seq: provenance.write_seq,
                media_type: provenance.media_type,
            }),
        }
    }
}

impl FromOutput for String {
    fn from_output(verified: Verified) -> Result<Self, Error> {
        Verified::<Self>::from_output(verified).map(Verified::into_value)
    }
}

impl FromOutput for Bytes {
    fn from_output(verified: Verified) -> Result<Self, Error> {
        Ok(verified.into_value())
    }
}

impl FromOutput for Vec<u8> {
    fn from_output(verified: Verified) -> Result<Self, Error> {
        Ok(verified.into_value().into())
    }
}
