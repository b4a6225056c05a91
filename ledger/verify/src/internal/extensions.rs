//! The methods of documented types that only Candor's own crates need. Each is described where it is
//! defined.

use candor_macros::forward_to;

use crate::audit::evidence::disclosed::DisclosedRecord;
use crate::audit::export::check::ExportCheck;
use crate::audit::index::file::IndexEvidence;
use crate::audit::index::verdict::ExpectedIndex;
use crate::audit::verify::Finding;
use crate::audit::verify::clock::EntryDate;
use crate::audit::verify::contents::Contents;
use crate::audit::verify::report::{Judgement, Report};
use crate::entry::cache::Attestation;
use crate::entry::refusal::Refusal;
use crate::entry::subject::Subject;
use crate::entry::write::Metadata;
use crate::entry::{Body, Entry, EntryError};
use crate::format::canonical::view::ValueView;
use crate::format::canonical::{JsonError, Object, Value};
use crate::format::digest::TaggedDigest;
use crate::format::fingerprint::{ExactFields, FieldError};
use crate::format::ids::{RequestId, Seq};
use crate::format::time::Micros;
use crate::trust::policy::Policy;
use crate::trust::signature::{InvalidSignature, PublicKey};

#[forward_to(Attestation)]
pub trait AttestationExt {
    fn is_signed(&self, origin: &str, tenant: &str, subject: &Subject) -> bool;
}

#[forward_to(Body)]
pub trait BodyExt {
    fn view_without(&self, keys: &[&str]) -> ValueView<'_>;
}

#[forward_to(Contents)]
pub trait ContentsExt {
    fn open<'e>(
        records: &[DisclosedRecord],
        find_entry: impl Fn(Seq) -> Option<&'e Entry>,
    ) -> Result<Self, Box<Finding>>;
    fn add(
        &mut self,
        entry: &Entry,
        key: &[u8; 32],
        role: &str,
        stored: &[u8],
    ) -> Result<(), Box<Finding>>;
    fn caveat(&self) -> Option<String>;
}

#[forward_to(ExactFields)]
pub trait ExactFieldsExt {
    fn append_preimage_for(&self, prompt_hash: &str, bytes: &mut Vec<u8>);
    fn validate(&self) -> Result<(), FieldError>;
}

#[forward_to(ExpectedIndex)]
pub trait ExpectedIndexExt {
    fn takes_operators_word(&self, policy: &Policy) -> bool;
}

#[forward_to(ExportCheck<'_>)]
pub trait ExportCheckExt {
    fn has_met_removal(&self) -> bool;
}

#[forward_to(FieldError)]
pub trait FieldErrorExt {
    fn new(field: &'static str, problem: impl Into<String>) -> Self;
}

#[forward_to(IndexEvidence)]
pub trait IndexEvidenceExt {
    fn dates(&self) -> impl Iterator<Item = EntryDate>;
}

#[forward_to(Judgement)]
pub trait JudgementExt {
    fn of_most_severe(findings: &[Finding]) -> Option<Self>;
}

#[forward_to(Metadata)]
pub trait MetadataExt {
    fn problem(&self) -> Option<(&'static str, String)>;
}

#[forward_to(Micros)]
pub trait MicrosExt {
    fn to_ascii(self) -> [u8; 27];
}

#[forward_to(Object)]
pub trait ObjectExt {
    fn parse_encoded(text: &str) -> Result<Value, JsonError>;
    fn from_canonical(text: &str) -> Option<Self>;
    #[must_use]
    fn encoded(self) -> Self;
    #[must_use]
    fn with(self, key: &str, value: Option<Value>) -> Self;
    fn write_with(&self, key: &str, write: impl Fn(&mut String), out: &mut String);
}

#[forward_to(Policy)]
pub trait PolicyExt {
    #[must_use]
    fn with_keys_of(&self, rotated: &Self) -> Self;
}

#[forward_to(PublicKey)]
pub trait PublicKeyExt {
    fn verify_with_context(
        &self,
        message: &[u8],
        context: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature>;
}

#[forward_to(Refusal)]
pub trait RefusalExt {
    fn to_text(&self) -> String;
    fn parse(text: &str) -> Result<Self, EntryError>;
}

#[forward_to(Report)]
pub trait ReportExt {
    fn add_unmet(&mut self, finding: Finding);
}

#[forward_to(RequestId)]
pub trait RequestIdExt {
    fn read(text: &[u8; 36]) -> Option<Self>;
    fn to_ascii(self) -> [u8; 36];
}

#[forward_to(TaggedDigest)]
pub trait TaggedDigestExt {
    fn parse_tagged(text: &str) -> Option<Self>;
}

#[forward_to(Value)]
pub trait ValueExt {
    fn number(number: u64) -> Self;
}
