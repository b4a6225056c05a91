//! The results of a fingerprint, as a verdict tells them: what produced each, who received it, and
//! how it ended.

use std::collections::BTreeMap;

use candor_ledger::contents::Contents;
use candor_ledger::entry::tenant::{ENCRYPTED_MEDIA_TYPE, has_own_key};
use candor_ledger::entry::{Body, Entry, ReadHit, Supersede, SupersedeBy, Write};
use candor_ledger::evidence::Evidence;
use candor_ledger::fingerprint::FingerprintFields;
use candor_ledger::ids::Seq;
use candor_ledger::internal::output::OUTPUT_ROLE;
use candor_ledger::internal::{base64, without_repeated_lookups};
use candor_ledger::time::Micros;
use candor_records::judge::timeline::seconds;
use candor_records::transcript::{Content, role};
use serde::Serialize;

const REVOKED: &str = "revoked";
const ERASED: &str = "erased";

/// One version of a cached result. Nothing in it is escaped.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ShownResult {
    pub version: u64,
    /// Its first write. Later ones only renew it.
    pub entry: u64,
    pub stored: String,
    pub stored_by: String,
    /// The case that it was computed for.
    pub decision: Option<String>,
    pub pattern: &'static str,
    /// The fields of its fingerprint, such as `model_name` and `hardware_class`.
    pub fields: BTreeMap<&'static str, String>,
    pub deliveries: Vec<ShownDelivery>,
    /// What stopped it from being served, and what followed. It is empty while it is served.
    pub endings: Vec<String>,
    pub expires: String,
    /// Why the file does not prove the output, if it does not.
    pub missing: Option<&'static str>,
}

/// One hit.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ShownDelivery {
    pub entry: u64,
    pub time: String,
    pub actor: String,
    /// For a semantic hit, the digest of the prompt that was asked, and its similarity.
    pub original_prompt_hash: Option<String>,
    pub similarity: Option<String>,
}

/// The entries about one version.
struct Version<'e> {
    first: &'e Entry,
    write: &'e Write,
    expires: Micros,
    deliveries: Vec<ShownDelivery>,
    endings: Vec<String>,
    /// Whether an entry has stopped it from being served.
    has_ended: bool,
    is_erased: bool,
}

/// A result with its labelled texts, each of which may have bytes in base64.
pub(super) struct Told {
    pub(super) result: ShownResult,
    pub(super) is_erased: bool,
    pub(super) texts: Vec<(&'static str, String, Option<String>)>,
}

/// Returns the results that `entries`, the events of a fingerprint, write.
pub(super) fn tell(evidence: &Evidence, entries: &[&Entry], proved: &Contents) -> Vec<Told> {
    let newest = entries.last().map(|entry| entry.time).unwrap_or_default();
    let mut all = Vec::new();
    for mut version in versions(evidence, entries) {
        version.note_expiry(newest);
        let has_value = evidence.value(&version.write.output_hash).is_some();
        let (mut texts, missing) = match proved.get(version.first.seq, OUTPUT_ROLE) {
            Some(output) => (output_texts(output.media_type(), &output.to_bytes()), None),
            None => (Vec::new(), Some(version.why_missing(has_value))),
        };

        let result = version.to_shown(missing);
        let facts = result.facts().into_iter();
        texts.extend(facts.map(|(label, text)| (label, text, None)));
        all.push(Told {
            result,
            is_erased: version.is_erased,
            texts,
        });
    }
    all
}

impl ShownResult {
    /// Says what produced it, and how often it was served.
    pub(crate) fn origin(&self) -> String {
        let served = match self.deliveries.len() {
            0 => "never served from the cache".to_owned(),
            1 => "served once".to_owned(),
            count => format!("served {count} times"),
        };
        let model = self.model();
        let hardware = self.condition("hardware_class");
        let stored = &self.stored;
        format!("an output of {model} on hardware {hardware}, stored {stored}, {served}")
    }

    /// Says what became of it, unless it is still served.
    pub(crate) fn ending(&self) -> Option<String> {
        match self.endings.as_slice() {
            [] => None,
            // An erasure must not hide that the output was wrong.
            [.., revoked, erased] if revoked.starts_with(REVOKED) && erased.starts_with(ERASED) => {
                Some(format!("{revoked}; {erased}"))
            }
            [.., last] => Some(last.clone()),
        }
    }

    fn condition(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    fn model(&self) -> String {
        let version = self.condition("model_version");
        match self.fields.get("model_name") {
            Some(name) => format!("model {name}, version {version},"),
            None => format!(
                "{}, model version {version},",
                self.condition("computation_type")
            ),
        }
    }

    /// Returns labelled texts for everything but the output.
    fn facts(&self) -> Vec<(&'static str, String)> {
        let mut conditions = vec![format!("pattern: {}", self.pattern)];
        for (name, value) in &self.fields {
            let value = if value.is_empty() { "(not set)" } else { value };
            conditions.push(format!("{}: {value}", name.replace('_', " ")));
        }

        let case = self.decision.as_ref().map(|id| format!(" for case {id}"));
        let mut deliveries = vec![format!(
            "{} computed by {}{}, and stored as version {}",
            self.stored,
            self.stored_by,
            case.unwrap_or_default(),
            self.version
        )];
        deliveries.extend(self.deliveries.iter().map(ShownDelivery::describe));

        let ending = if self.endings.is_empty() {
            format!("No entry in the file ends it. It expires {}.", self.expires)
        } else {
            self.endings.join("\n")
        };

        let missing = self
            .missing
            .map(|why| format!("The output is not proved: {why}."));
        let mut facts = Vec::from_iter(missing.map(|note| ("Note", note)));
        facts.push((
            "Produced under, as its writer stated",
            conditions.join("\n"),
        ));
        facts.push(("Deliveries", deliveries.join("\n")));
        facts.push(("Ending", ending));
        facts
    }
}

impl ShownDelivery {
    fn new(entry: &Entry, hit: &ReadHit) -> Self {
        let semantic = hit.semantic.as_ref();
        Self {
            entry: entry.seq.0,
            time: seconds(entry.time),
            actor: entry.actor.clone(),
            original_prompt_hash: semantic.map(|asked| asked.original_prompt_hash.to_string()),
            similarity: semantic.map(|asked| asked.similarity.to_string()),
        }
    }

    fn describe(&self) -> String {
        let served = format!(
            "{} served to {} (entry {})",
            self.time, self.actor, self.entry
        );
        match self
            .original_prompt_hash
            .as_ref()
            .zip(self.similarity.as_ref())
        {
            Some((prompt, similarity)) => {
                format!("{served} for the prompt {prompt}, of similarity {similarity}")
            }
            None => served,
        }
    }
}

impl Version<'_> {
    fn end(&mut self, ending: String) {
        self.endings.push(ending);
        self.has_ended = true;
    }

    /// A result expires by itself, whether or not an entry says so.
    fn note_expiry(&mut self, now: Micros) {
        if !self.has_ended && self.expires <= now {
            self.end(format!("expired {}", seconds(self.expires)));
        }
    }

    fn why_missing(&self, has_value: bool) -> &'static str {
        let media_type = &self.write.media_type;
        let is_encrypted = media_type.starts_with(ENCRYPTED_MEDIA_TYPE);
        match (has_value, is_encrypted) {
            (true, true) => "the file has its ciphertext, but no key",
            (true, false) => "the file has it only among its values",
            _ if self.is_erased => "it was erased",
            (false, true) if !has_own_key(media_type) => {
                "it has no key of its own, and the tenant's key would open all others"
            }
            (false, _) => "it is not in this file",
        }
    }

    fn to_shown(&self, missing: Option<&'static str>) -> ShownResult {
        let fields = self.write.fields.fields().into_iter();
        ShownResult {
            version: self.write.version,
            entry: self.first.seq.0,
            stored: seconds(self.first.time),
            stored_by: self.first.actor.clone(),
            decision: self.write.told.decision.clone(),
            pattern: match self.write.fields {
                FingerprintFields::Exact(_) => "exact",
                FingerprintFields::Semantic(_) => "semantic",
                FingerprintFields::ResultOnly(_) => "result-only",
            },
            fields: fields
                .map(|(name, value)| (name, value.to_owned()))
                .collect(),
            deliveries: self.deliveries.clone(),
            endings: self.endings.clone(),
            expires: seconds(self.expires),
            missing,
        }
    }
}

/// Divides a fingerprint's events among the versions that they are about.
fn versions<'e>(evidence: &Evidence, entries: &[&'e Entry]) -> Vec<Version<'e>> {
    let mut versions = BTreeMap::<u64, Version<'e>>::new();
    for entry in without_repeated_lookups(entries.iter().copied()) {
        let number = match &entry.body {
            Body::Write(write) => {
                let version = versions.entry(write.version).or_insert_with(|| Version {
                    first: entry,
                    write,
                    expires: entry.time,
                    deliveries: Vec::new(),
                    endings: Vec::new(),
                    has_ended: false,
                    is_erased: false,
                });
                version.expires = entry.time.plus_millis(write.ttl_ms);
                continue;
            }
            Body::Erase(erase) => {
                let erased = versions.values_mut();
                for version in erased.filter(|version| version.write.output_hash == erase.digest) {
                    version.note_expiry(entry.time);
                    version.end(describe_change(ERASED, entry, &erase.reason));
                    version.is_erased = true;
                }
                continue;
            }
            Body::ReadHit(hit) => hit.version,
            Body::Revoke(change) | Body::Reinstate(change) => change.version,
            Body::Supersede(supersede) => supersede.version,
            _ => continue,
        };
        let Some(version) = versions.get_mut(&number) else {
            continue;
        };

        version.note_expiry(entry.time);
        match &entry.body {
            Body::ReadHit(hit) => version.deliveries.push(ShownDelivery::new(entry, hit)),
            Body::Revoke(change) => version.end(describe_change(REVOKED, entry, &change.reason)),
            Body::Reinstate(change) => {
                version.end(describe_change("reinstated", entry, &change.reason));
                version.has_ended = false;
            }
            Body::Supersede(body) => version.end(describe_supersession(evidence, entry, body)),
            _ => {}
        }
    }
    versions.into_values().collect()
}

fn describe_change(verb: &str, entry: &Entry, reason: &str) -> String {
    format!(
        "{verb} {} by {}: {reason}",
        seconds(entry.time),
        entry.actor
    )
}

fn describe_supersession(evidence: &Evidence, entry: &Entry, body: &Supersede) -> String {
    match &body.by {
        SupersedeBy::Client { reason, .. } if entry.is_refresh() => {
            describe_change("replaced", entry, reason)
        }
        SupersedeBy::Client {
            successor, reason, ..
        } => describe_change(&format!("superseded by {successor},"), entry, reason),
        SupersedeBy::Model { cause, successor } => {
            let verb = format!("ended when its model gave way to {successor},");
            match retirement(evidence, *cause) {
                Some((cause, reason)) => describe_change(&verb, &cause, &reason),
                None => format!("{verb} {}", seconds(entry.time)),
            }
        }
    }
}

/// Returns the entry that superseded a model and its reason, if the file shows it.
fn retirement(evidence: &Evidence, seq: Seq) -> Option<(Entry, String)> {
    let entry = Entry::parse(evidence.entry(seq)?.line.as_bytes()).ok()?;
    let Body::ModelSupersede(body) = &entry.body else {
        return None;
    };
    let reason = body.reason.clone();
    Some((entry, reason))
}

/// Returns an output exactly as it was stored, and its words if it is a provider's response.
fn output_texts(media_type: &str, bytes: &[u8]) -> Vec<(&'static str, String, Option<String>)> {
    let Ok(text) = std::str::from_utf8(bytes) else {
        let description = format!("{} bytes, {media_type}", bytes.len());
        return vec![("Output", description, Some(base64(bytes)))];
    };

    let mut texts = vec![("Output", text.to_owned(), None)];
    if !media_type.starts_with("text/plain") {
        let words = Content::new(role::ANSWER, media_type, bytes).answer_text();
        let is_json = || serde_json::from_str::<serde_json::Value>(&words).is_ok();
        if !words.is_empty() && words != text && !is_json() {
            texts.push(("The answer in that output", words, None));
        }
    }
    texts
}
