//! Confirms that a cached result answers a request, for somebody who has that request.

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Entry};
use candor_ledger::fingerprint::{ExactFields, FieldError, FingerprintFields};
use candor_ledger::internal::revocation::is_of_request;

use crate::request::fields::{Fields as _, FieldsWithParameters};
use crate::request::key_ring::KeyRing;
use crate::request::parameters::Parameters;
use crate::request::privacy::TenantKey;

/// How a request relates to a cached result. A later variant says more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestMatch {
    /// No write is shown, or it is `result-only`, and identifies no request.
    NoRequest,
    /// Its prompt is a pseudonym, and no key was given.
    NeedsKey,
    /// The result is that of another prompt.
    OtherPrompt,
    /// The prompt is the same, but this field is not.
    OtherField(&'static str),
    /// The result was computed for a similar prompt, and served to this one in this entry.
    Similar(u64),
    /// The text is the result's prompt. A prompt alone says nothing about the other fields.
    Prompt,
    /// The body's model, prompts and parameters are those of the result.
    Request,
}

/// Compares a request's JSON body, or the text of a prompt, with the events of a fingerprint.
pub fn match_request(request: &[u8], entries: &[Entry], rings: &[KeyRing]) -> RequestMatch {
    let Some(recorded) = entries.iter().find_map(exact_fields) else {
        return RequestMatch::NoRequest;
    };
    if recorded.prompt_hash.starts_with("hmac-") && rings.is_empty() {
        return RequestMatch::NeedsKey;
    }

    let keys = rings.iter().flat_map(KeyRing::keys).map(|key| Some(&**key));
    let mut best = RequestMatch::OtherPrompt;
    for key in keys.chain([None]) {
        for body in bodies(request, recorded, key) {
            let found = match first_difference(&body, recorded) {
                None => RequestMatch::Request,
                Some("prompt_hash") => served_to(&body.prompt_hash, entries),
                Some(field) => RequestMatch::OtherField(field),
            };
            best = best.max(found);
        }

        // An editor ends a file with a line break.
        for prompt in [request, request.trim_ascii_end()] {
            let digest = TaggedDigest::sha3(sha3_256(prompt));
            let digest = key.map_or(digest, |key| key.pseudonym("prompt_hash", digest));
            best = best.max(match digest.to_string() {
                digest if digest == recorded.prompt_hash => RequestMatch::Prompt,
                digest => served_to(&digest, entries),
            });
        }
    }
    best
}

fn exact_fields(entry: &Entry) -> Option<&ExactFields> {
    let Body::Write(write) = &entry.body else {
        return None;
    };
    match &write.fields {
        FingerprintFields::Exact(fields) | FingerprintFields::Semantic(fields) => Some(fields),
        FingerprintFields::ResultOnly(_) => None,
    }
}

/// Returns the fields of a body in each layout that it may have. What no body states is taken from
/// `recorded`.
fn bodies(body: &[u8], recorded: &ExactFields, key: Option<&TenantKey>) -> Vec<ExactFields> {
    let read = |layout: Layout| {
        let version = &recorded.model_version;
        let mut fields = layout.read(body, version, &recorded.hardware_class).ok()?;
        if layout != Layout::Standard {
            fields.fields.model_name.clone_from(&recorded.model_name);
        }

        let mut fields = fields.to_fingerprint_fields().ok()?;
        if let Some(key) = key {
            fields = key.conceal(fields).ok()?;
        }
        match fields {
            FingerprintFields::Exact(fields) => Some(fields),
            _ => None,
        }
    };
    let layouts = [Layout::Standard, Layout::WithoutModel, Layout::Foreign];
    layouts.into_iter().filter_map(read).collect()
}

fn first_difference(given: &ExactFields, recorded: &ExactFields) -> Option<&'static str> {
    let of_body = |fields: &ExactFields| {
        let mut parameters = Parameters::parse(&fields.parameters).unwrap_or_default();
        parameters.retain(is_of_request);
        parameters
    };

    let comparisons = [
        ("prompt_hash", given.prompt_hash == recorded.prompt_hash),
        (
            "system prompt",
            given.system_prompt_hash == recorded.system_prompt_hash,
        ),
        ("model", given.model_name == recorded.model_name),
        ("temperature", given.temperature == recorded.temperature),
        ("top_p", given.top_p == recorded.top_p),
        ("set of parameters", of_body(given) == of_body(recorded)),
    ];
    let (name, _) = comparisons.into_iter().find(|(_, is_equal)| !is_equal)?;
    Some(name)
}

/// Looks for a semantic hit or write whose caller had this prompt.
fn served_to(prompt_hash: &str, entries: &[Entry]) -> RequestMatch {
    let has_asked = |entry: &&Entry| {
        let semantic = match &entry.body {
            Body::ReadHit(hit) => hit.semantic.as_ref(),
            Body::Write(write) => write.semantic.as_ref(),
            _ => None,
        };
        semantic.is_some_and(|asked| asked.original_prompt_hash.to_string() == prompt_hash)
    };
    match entries.iter().find(has_asked) {
        Some(entry) => RequestMatch::Similar(entry.seq.0),
        None => RequestMatch::OtherPrompt,
    }
}

/// The relation of a body to the layout that [`FieldsWithParameters::of_request`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// It has that layout.
    Standard,
    /// Only the path names the model.
    WithoutModel,
    /// The prompt has another name.
    Foreign,
}

impl Layout {
    /// Derives the fields of a body. The other layouts are wrapped to look like the standard one,
    /// with an empty model.
    ///
    /// # Errors
    /// See [`FieldsWithParameters::of_request`].
    pub fn read(
        self,
        body: &[u8],
        version: &str,
        hardware: &str,
    ) -> Result<FieldsWithParameters, FieldError> {
        let parse = |body: &[u8]| FieldsWithParameters::of_request(body, version, hardware);
        match (self, body.trim_ascii_start()) {
            (Self::Standard, _) => parse(body),
            (Self::WithoutModel, [b'{', members @ ..]) => {
                parse(&[br#"{"model":"","#, members].concat())
            }
            _ => parse(&[br#"{"model":"","input":"#, body, b"}"].concat()),
        }
    }
}
