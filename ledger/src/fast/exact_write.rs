//! A single-pass parser for writes with pattern `exact`, a cache's most frequent entries after
//! lookups.

use core::str::from_utf8;
use std::sync::Arc;

use super::envelope::{Caller, Envelope, RecentCache};
use super::hash_with;
use super::line::{LineCursor, parse_name};
use super::time::TimeParser;
use candor_verify::canonical::parse_canonical;
use candor_verify::digest::TaggedDigest;
use candor_verify::entry::{Body, Entry, Metadata, Op, Write};
use candor_verify::fingerprint::{ExactFields, FingerprintFields};
use candor_verify::internal::{ExactFieldsExt as _, TaggedDigestExt as _, media_type_problem};

/// An entry with a [`Write`] of pattern `exact`.
#[derive(Clone, Debug)]
pub(crate) struct ExactWrite {
    pub(crate) envelope: Envelope,
    pub(crate) settings: Arc<Settings>,
    pub(crate) unique: UniqueFields,
}

/// The members of the body that many writes share.
#[derive(Debug)]
pub(crate) struct Settings {
    /// The fingerprint fields, with an empty `prompt_hash`.
    pub(crate) fields: ExactFields,
    pub(crate) media_type: String,
    /// The parameters as written in an entry, with quotes and escapes.
    quoted_parameters: Vec<u8>,
}

/// The members of the body that differ from write to write.
#[derive(Clone, Debug)]
pub(crate) struct UniqueFields {
    prompt_hash: TaggedDigest,
    pub(crate) output_hash: [u8; 32],
    pub(crate) output_len: u64,
    pub(crate) ttl_ms: u64,
    pub(crate) version: u64,
    pub(crate) request: [u8; 32],
    pub(crate) metadata: Metadata,
}

/// A parser for a sequence of writes.
#[derive(Debug, Default)]
pub(crate) struct ExactWriteParser {
    times: TimeParser,
    callers: RecentCache<Caller>,
    settings: RecentCache<Settings>,
    buffer: Vec<u8>,
}

impl ExactWriteParser {
    /// Parses a write, and computes its fingerprint and request digest for the caller to compare.
    pub(crate) fn read(&mut self, bytes: &[u8]) -> Option<(ExactWrite, [[u8; 32]; 2])> {
        let line = &mut LineCursor(bytes);
        let actor = line.consume(b"{\"actor\":\"")?.text()?;
        let mut raw = RawBody::default();
        let unique = raw.read(line.consume(b",\"body\":{")?)?;

        let caller = |tenant: &[u8]| self.callers.read(tenant, actor);
        let times = &mut self.times;
        let envelope =
            Envelope::read(line, Op::CacheWrite, times, LineCursor::fingerprint, caller)?;
        let settings = self
            .settings
            .find_or_add(|cached| raw.matches(cached), || raw.parse_settings())?;

        let fingerprint = hash_with(&mut self.buffer, |bytes| {
            settings.fields.append_preimage_for(raw.prompt_hash, bytes);
        });
        let request = hash_with(&mut self.buffer, |bytes| {
            raw.append_request(&envelope, bytes);
        });

        let write = ExactWrite {
            envelope,
            settings,
            unique,
        };
        Some((write, [fingerprint, request]))
    }
}

impl ExactWrite {
    pub(crate) fn to_entry(&self) -> Entry {
        let Self {
            envelope,
            settings,
            unique,
        } = self;
        let write = Write {
            fields: FingerprintFields::Exact(ExactFields {
                prompt_hash: unique.prompt_hash.to_string(),
                ..settings.fields.clone()
            }),
            output_hash: unique.output_hash,
            output_len: unique.output_len,
            media_type: settings.media_type.clone(),
            ttl_ms: unique.ttl_ms,
            version: unique.version,
            told: unique.metadata.clone(),
            semantic: None,
            request: unique.request,
        };
        envelope.to_entry(Body::Write(Box::new(write)))
    }
}

/// Raw slices of a body.
#[derive(Default)]
struct RawBody<'a> {
    hardware_class: &'a [u8],
    media_type: &'a [u8],
    model_name: &'a [u8],
    model_version: &'a [u8],
    quoted_parameters: &'a [u8],
    prompt_hash: &'a str,
    system_prompt_hash: &'a [u8],
    temperature: &'a [u8],
    top_p: &'a [u8],
    /// The bytes from the start of the body up to `request`.
    before_request: &'a [u8],
    /// The bytes after `request`, up to `version`.
    after_request: &'a [u8],
}

impl<'a> RawBody<'a> {
    /// Reads a body: stores its raw slices in `self`, and returns the members that are not shared.
    fn read(&mut self, line: &mut LineCursor<'a>) -> Option<UniqueFields> {
        let start = line.0;
        let mut metadata = self.read_up_to_output(line)?;
        let output_hash = line.consume(b",\"output_hash\":\"")?.digest()?;
        let output_len = line.consume(b",\"output_len\":")?.number()?;
        if let Some(line) = line.consume(b",\"output_tokens\":") {
            metadata.output_tokens = Some(line.number()?);
        }

        self.quoted_parameters = line.consume(b",\"parameters\":")?.quoted()?;
        line.consume(b",\"pattern\":\"exact\"")?;
        if let Some(line) = line.consume(b",\"person\":\"") {
            metadata.person = Some(parse_tagged_digest(line.text()?)?);
        }

        self.prompt_hash = from_utf8(line.consume(b",\"prompt_hash\":\"")?.text()?).ok()?;
        self.before_request = line.since(start)?;
        let request = line.consume(b",\"request\":\"")?.digest()?;

        let start = line.0;
        self.system_prompt_hash = line.consume(b",\"system_prompt_hash\":\"")?.text()?;
        self.temperature = line.consume(b",\"temperature\":\"")?.text()?;
        self.top_p = line.consume(b",\"top_p\":\"")?.text()?;
        if let Some(line) = line.consume(b",\"trace_id\":\"") {
            metadata.trace_id = Some(parse_name(line.text()?)?);
        }

        let ttl_ms = line.consume(b",\"ttl_ms\":")?.number()?;
        self.after_request = line.since(start)?;

        Some(UniqueFields {
            prompt_hash: TaggedDigest::parse_tagged(self.prompt_hash)?,
            output_hash,
            output_len,
            ttl_ms,
            version: line.consume(b",\"version\":")?.number()?,
            request,
            metadata,
        })
    }

    fn read_up_to_output(&mut self, line: &mut LineCursor<'a>) -> Option<Metadata> {
        let mut metadata = Metadata::default();
        if let Some(line) = line.consume(b"\"decision\":\"") {
            metadata.decision = Some(parse_name(line.text()?)?);
            line.consume(b",")?;
        }

        self.hardware_class = line.consume(b"\"hardware_class\":\"")?.text()?;
        if let Some(line) = line.consume(b",\"input_tokens\":") {
            metadata.input_tokens = Some(line.number()?);
        }
        if let Some(line) = line.consume(b",\"latency_ms\":") {
            metadata.latency_ms = Some(line.number()?);
        }

        self.media_type = line.consume(b",\"media_type\":\"")?.text()?;
        if let Some(line) = line.consume(b",\"model_checksum\":\"") {
            metadata.model_checksum = Some(parse_tagged_digest(line.text()?)?);
        }
        self.model_name = line.consume(b",\"model_name\":\"")?.text()?;
        self.model_version = line.consume(b",\"model_version\":\"")?.text()?;
        if let Some(line) = line.consume(b",\"observed_model_version\":\"") {
            metadata.observed_model_version = Some(parse_name(line.text()?)?);
        }
        Some(metadata)
    }

    fn matches(&self, settings: &Settings) -> bool {
        let fields = &settings.fields;
        self.quoted_parameters == settings.quoted_parameters
            && self.media_type == settings.media_type.as_bytes()
            && self.hardware_class == fields.hardware_class.as_bytes()
            && self.model_name == fields.model_name.as_bytes()
            && self.model_version == fields.model_version.as_bytes()
            && self.system_prompt_hash == fields.system_prompt_hash.as_bytes()
            && self.temperature == fields.temperature.as_bytes()
            && self.top_p == fields.top_p.as_bytes()
    }

    /// Returns the shared settings, or `None` if they are invalid.
    fn parse_settings(&self) -> Option<Settings> {
        let text = |bytes| from_utf8(bytes).ok().map(str::to_owned);
        let parameters = parse_canonical(self.quoted_parameters).ok()?;
        let mut fields = ExactFields {
            model_name: text(self.model_name)?,
            model_version: text(self.model_version)?,
            prompt_hash: self.prompt_hash.to_owned(),
            temperature: text(self.temperature)?,
            top_p: text(self.top_p)?,
            system_prompt_hash: text(self.system_prompt_hash)?,
            hardware_class: text(self.hardware_class)?,
            parameters: parameters.as_str()?.to_owned(),
        };
        fields.validate().ok()?;
        fields.prompt_hash.clear();

        Some(Settings {
            fields,
            media_type: text(self.media_type)
                .filter(|media_type| media_type_problem(media_type).is_none())?,
            quoted_parameters: self.quoted_parameters.to_owned(),
        })
    }

    /// Appends the canonical request, whose arguments are the body without `request` and `version`.
    fn append_request(&self, envelope: &Envelope, bytes: &mut Vec<u8>) {
        let mut digits = hex::Buffer::<32>::new();
        let digits = digits.format(&envelope.subject.0).as_bytes();
        let subject = [b"fingerprint:sha3-256:", digits];
        let caller = &envelope.caller;
        let args = [self.before_request, self.after_request];
        caller.append_request(&args, Op::CacheWrite, &subject, bytes);
    }
}

fn parse_tagged_digest(text: &[u8]) -> Option<TaggedDigest> {
    TaggedDigest::parse_tagged(from_utf8(text).ok()?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::fast::line::mutations;
    use crate::rules::Digests;

    const PLAIN: &str = r#""hardware_class":"cpu","media_type":"text/plain","model_name":"m",
        "model_version":"1","output_hash":"sha3-256:HEX","output_len":10,"parameters":"{}",
        "pattern":"exact","prompt_hash":"sha3-256:HEX","request":"sha3-256:HEX",
        "system_prompt_hash":"","temperature":"0","top_p":"","ttl_ms":1000,"version":1"#;

    const FULL: &str = r#""decision":"d","hardware_class":"cpu","input_tokens":0,"latency_ms":12,
        "media_type":"t","model_checksum":"sha-256:HEX","model_name":"m","model_version":"1",
        "observed_model_version":"1","output_hash":"sha3-256:HEX","output_len":10,"output_tokens":3,
        "parameters":"{\"seed\":7,\"stop\":\"é\\n\"}","pattern":"exact","person":"hmac-sha3-256:HEX",
        "prompt_hash":"hmac-sha3-256:HEX","request":"sha3-256:HEX","system_prompt_hash":"sha-256:HEX",
        "temperature":"0.25","top_p":"1","trace_id":"t","ttl_ms":1000,"version":2"#;

    const ENTRY: &str = r#"{"actor":"a","body":{BODY},"n":2,"nonce":"C_fTH6bMRNyOR06ckLjIWA",
        "op":"cache.write","prev":"sha3-256:HEX","request_id":"019e25ee-8300-7000-8000-00000012ff86",
        "seq":12,"subject":"fingerprint:sha3-256:HEX","subject_prev":9,"tenant":"acme",
        "time":"2026-05-14T10:00:48.640000Z","v":1}"#;

    #[test]
    fn the_fast_path_parses_and_hashes_writes_like_the_general_parser() {
        for body in [PLAIN, FULL] {
            let text = ENTRY.replace("BODY", body).replace("HEX", &"5a".repeat(32));
            let line = text.replace([' ', '\n'], "").into_bytes();
            for changed in mutations(&line) {
                // Parse the original first, so that its settings are cached.
                let mut writes = ExactWriteParser::default();
                assert!(is_accepted(&mut writes, &line));
                is_accepted(&mut writes, &changed);
            }
        }
    }

    /// Returns whether the fast path accepts the line. Panics if it disagrees with the general
    /// parser.
    fn is_accepted(writes: &mut ExactWriteParser, line: &[u8]) -> bool {
        let Some((write, [fingerprint, request])) = writes.read(line) else {
            return false;
        };
        let entry = Entry::parse(line).unwrap();
        assert_eq!(write.to_entry(), entry);
        let digests = Digests::compute(&entry, line);
        assert_eq!(digests.fingerprint.unwrap().0, fingerprint);
        assert_eq!(digests.request, Some(request));
        true
    }
}
