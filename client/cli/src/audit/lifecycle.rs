//! Renders a lifecycle: one line per event, and a footer with the verification result.

use std::collections::BTreeMap;

use candor_client::{AuditTrail, TrailEntry};
use candor_ledger::entry::{Body, Entry, Revocation, SemanticMatch, SupersedeBy, Write};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::FingerprintFields;
use candor_ledger::ids::Seq;
use candor_ledger::internal::{is_end, is_export};
use candor_ledger::policy::Policy;
use candor_ledger::signature::Algorithm;
use candor_ledger::time::Micros;
use candor_ledger::verify::{ExpectedEvidence, NoteReport, Outcome, Report, verify_evidence};
use serde_json::{Value, json};

use crate::common::output::Lines;

/// Number of hex digits in an abbreviated hash.
const SHORT_HASH_LEN: usize = 8;

/// The reasons of the entries that retired the results' models, by sequence number.
pub(crate) type Causes = BTreeMap<Seq, String>;

/// A lifecycle with the result of verifying it again, as an auditor would.
pub(crate) struct CheckedLifecycle {
    trail: AuditTrail,
    /// `None` if no event is sealed yet, in which case nothing can be verified.
    report: Option<Report>,
}

/// Verifies the sealed events of a trail as evidence, using only the public keys.
pub(crate) fn check(trail: AuditTrail, policy: &Policy) -> anyhow::Result<CheckedLifecycle> {
    if trail.entries.iter().all(|event| event.path.is_none()) {
        return Ok(CheckedLifecycle {
            trail,
            report: None,
        });
    }

    let expected = ExpectedEvidence {
        origin: Some(trail.origin.clone()),
        tenant: Some(trail.tenant.clone()),
        subject: Some(trail.subject.to_string()),
    };

    // The newest events cannot be witnessed yet, which is no fault of the lifecycle.
    let policy = &policy.without_witnessed().without_retired_algorithms();
    let report = Some(verify_evidence(&trail.evidence(&[])?, policy, &expected));
    Ok(CheckedLifecycle { trail, report })
}

impl CheckedLifecycle {
    /// Returns whether the lifecycle has no gaps and all its sealed events are proved.
    pub(crate) fn is_valid(&self) -> bool {
        let is_proved = match &self.report {
            None => true,
            Some(report) => report.outcome == Outcome::Proved,
        };
        is_proved && self.gap_count() == 0
    }

    /// Returns the verdict that an auditor can attest to.
    pub(crate) fn verdict(&self) -> candor_ledger::entry::Verdict {
        use candor_ledger::entry::Verdict;
        match self.report.as_ref().map(|report| report.outcome) {
            Some(Outcome::Proved) if self.is_valid() => Verdict::Proved,
            Some(Outcome::Tampered) => Verdict::Refuted,
            _ => Verdict::NotProved,
        }
    }

    /// Counts the places where an event is missing, between two events or before the first.
    fn gap_count(&self) -> usize {
        let mut previous: Option<&Entry> = None;
        let mut gaps = 0;
        for event in &self.trail.entries {
            let expected_n = previous.map_or(1, |entry| entry.n + 1);
            let expected_prev = previous.map(|entry| entry.seq);
            if event.entry.n != expected_n || event.entry.subject_prev != expected_prev {
                gaps += 1;
            }
            previous = Some(&event.entry);
        }
        gaps
    }

    /// Counts the entries that do not hash to the signed root.
    fn mismatch_count(&self) -> usize {
        let Some(report) = &self.report else { return 0 };
        let mut seqs: Vec<Seq> = report
            .findings
            .iter()
            .filter_map(|finding| finding.seq)
            .collect();
        seqs.sort_unstable();
        seqs.dedup();
        seqs.len()
    }

    /// Counts the sealed events. Only those have an inclusion path.
    fn sealed_count(&self) -> usize {
        self.trail
            .entries
            .iter()
            .filter(|event| event.path.is_some())
            .count()
    }

    /// Renders the lifecycle as text.
    pub(crate) fn text(&self, causes: &Causes, full: bool) -> String {
        let mut text = Lines::default();
        for event in &self.trail.entries {
            text.push(event_line(&self.trail, event, causes, full));
        }
        self.push_footer(&mut text);
        text.into_text()
    }

    fn push_footer(&self, text: &mut Lines) {
        let total = self.trail.entries.len();
        let sealed = self.sealed_count();
        let verdict = if sealed == 0 {
            "NOT PROVED YET"
        } else if self.is_valid() {
            "VALID"
        } else {
            "NOT VALID"
        };
        text.push(format_args!(
            "Chain integrity: {verdict} ({total} entries, {} gaps, {} hash mismatches)",
            self.gap_count(),
            self.mismatch_count()
        ));

        if sealed < total {
            let newest = match total - sealed {
                1 => "the newest event is".to_owned(),
                unsealed => format!("the newest {unsealed} events are"),
            };
            text.push(format_args!(
                "  not sealed  {newest} reported by the responding node, but not yet proved"
            ));
        }

        let Some(report) = &self.report else { return };
        for note in &report.notes {
            push_checkpoint_lines(text, note);
        }
        for finding in &report.findings {
            text.push(format_args!("  finding     {finding}"));
        }

        let caveat = self.trail.caveat();
        let caveat = caveat.trim_start_matches("complete: ");
        text.push(format_args!("  complete    {caveat}"));
        for caveat in &report.caveats {
            text.push(format_args!("              {caveat}"));
        }
    }

    /// Renders the lifecycle as JSON.
    pub(crate) fn to_json(&self) -> anyhow::Result<Value> {
        let mut events = Vec::new();
        for event in &self.trail.entries {
            let entry: Value = serde_json::from_slice(&event.line)?;
            let verified = match &event.entry.body {
                Body::ReadHit(_) => Some(is_write_verified(&self.trail, event)),
                _ => None,
            };
            let sealed = event.path.is_some();
            events.push(json!({ "entry": entry, "sealed": sealed, "write_verified": verified }));
        }

        let notes = self
            .report
            .iter()
            .flat_map(|report| &report.notes)
            .map(|note| {
                json!({
                    "size": note.size.map(|size| size.0),
                    "sealed": note.sealed.map(|time| time.to_string()),
                    "keyset": note.keyset,
                    "verdict": note.judgement.verdict.as_str(),
                    "signatures": algorithm_names(&note.signatures, Algorithm::name),
                    "vouched": note.vouched.iter().map(|node| node.0).collect::<Vec<_>>(),
                    "witnessed": note.witnessed,
                })
            });

        let report = self.report.as_ref();
        Ok(json!({
            "origin": self.trail.origin,
            "tenant": self.trail.tenant,
            "subject": self.trail.subject.to_string(),
            "valid": self.is_valid() && self.sealed_count() > 0,
            "entries": self.trail.entries.len(),
            "sealed": self.sealed_count(),
            "gaps": self.gap_count(),
            "hash_mismatches": self.mismatch_count(),
            "checkpoints": notes.collect::<Vec<_>>(),
            "findings": report.map_or_else(Vec::new, |report| {
                report.findings.iter().map(ToString::to_string).collect()
            }),
            "complete": "not proved",
            "caveat": self.trail.caveat(),
            "caveats": report.map(|report| report.caveats.clone()).unwrap_or_default(),
            "events": events,
        }))
    }
}

fn push_checkpoint_lines(text: &mut Lines, note: &NoteReport) {
    let size = note.size.map_or("?".to_owned(), |size| size.to_string());
    let sealed = note.sealed.map_or("?".to_owned(), |time| time.to_string());
    text.push(format_args!(
        "  checkpoint  size {size}, sealed {sealed}: {}",
        note.judgement.verdict.as_str()
    ));
    for reason in &note.judgement.reasons {
        text.push(format_args!("              {reason}"));
    }

    let join = |names: Vec<String>| match names.as_slice() {
        [] => "none".to_owned(),
        names => names.join(", "),
    };
    text.push(format_args!(
        "  signatures  {}",
        join(algorithm_names(&note.signatures, Algorithm::title))
    ));

    let nodes = join(note.vouched.iter().map(ToString::to_string).collect());
    let witnesses = note.witnessed.iter().map(|name| escaped(name).to_string());
    let witnesses = join(witnesses.collect());
    text.push(format_args!(
        "  cosigned    nodes {nodes}; witnesses {witnesses}"
    ));
}

fn algorithm_names(
    algorithms: &[Algorithm],
    name: impl Fn(Algorithm) -> &'static str,
) -> Vec<String> {
    algorithms
        .iter()
        .map(|algorithm| name(*algorithm).to_owned())
        .collect()
}

/// Renders an event's time, operation and main details. Strings from the entry are escaped.
fn event_line(trail: &AuditTrail, event: &TrailEntry, causes: &Causes, full: bool) -> String {
    let entry = &event.entry;
    let (label, details) = describe_event(trail, event, causes, full);
    let subject = match &entry.subject {
        candor_ledger::entry::Subject::Fingerprint(fingerprint) if full => {
            format!("fingerprint={}", fingerprint.to_hex())
        }
        candor_ledger::entry::Subject::Fingerprint(fingerprint) => {
            format!("fingerprint={}", abbreviate(&fingerprint.to_hex()))
        }
        other => format!("subject={}", escaped(&other.to_string())),
    };
    let position = if full {
        format!(" seq={} n={}", entry.seq, entry.n)
    } else {
        String::new()
    };
    let unsealed = if event.path.is_some() {
        ""
    } else {
        " (not sealed yet)"
    };

    format!(
        "{} {label:<9} {subject} {details}{position}{unsealed}",
        format_time(entry.time, full)
    )
}

/// Returns an event's label, such as `WRITE`, and its details.
fn describe_event(
    trail: &AuditTrail,
    event: &TrailEntry,
    causes: &Causes,
    full: bool,
) -> (&'static str, String) {
    let actor = escaped(&event.entry.actor);
    match &event.entry.body {
        Body::Write(write) => {
            let asked = describe_semantic(write.semantic.as_ref(), full);
            ("WRITE", describe_write(trail, event, write) + &asked)
        }
        _ if is_end(&event.entry) => ("EVIDENCE", format!("client={actor}")),
        Body::ReadAsOf(_) if is_export(&event.entry) => ("EXPORT", format!("client={actor}")),
        Body::ReadAsOf(read) => {
            let as_of = match read.time {
                Some(as_of) => format_time(as_of, true),
                None => format!("size {}", read.as_of),
            };
            (
                "AS_OF",
                format!("client={actor} as_of={}", quote_if_needed(&as_of)),
            )
        }
        Body::ReadHit(hit) => {
            let asked = describe_semantic(hit.semantic.as_ref(), full);
            let verified = if is_write_verified(trail, event) {
                "true"
            } else {
                "not-proved"
            };
            ("READ", format!("client={actor} verified={verified}{asked}"))
        }
        Body::ReadMiss(miss) => (
            "MISS",
            format!("client={actor} reason={}", miss.reason.as_str()),
        ),
        Body::WriteConflict(conflict) => (
            "CONFLICT",
            format!(
                "client={actor} held={} offered={}",
                abbreviate(&hex::encode(conflict.held)),
                abbreviate(&hex::encode(conflict.offered))
            ),
        ),
        Body::Refused(refused) => (
            "REFUSED",
            format!(
                "client={actor} requested={} status={} reason={}",
                refused.asked,
                refused.state.as_str().to_uppercase(),
                refused.refusal.code()
            ),
        ),
        _ => describe_change(event, causes),
    }
}

/// Like [`describe_event`], for everything but the writes and lookups of a result.
fn describe_change(event: &TrailEntry, causes: &Causes) -> (&'static str, String) {
    let actor = escaped(&event.entry.actor);
    match &event.entry.body {
        Body::Supersede(_) if event.entry.is_refresh() => ("REFRESH", format!("client={actor}")),
        Body::Supersede(body) => ("SUPERSEDE", describe_supersession(&body.by, causes)),
        Body::ModelSupersede(model) if event.entry.reinstates_model() => (
            "REINSTATE",
            format!("client={actor} reason={}", quote_if_needed(&model.reason)),
        ),
        Body::ModelSupersede(model) => (
            "SUPERSEDE",
            format!(
                "→ {} client={actor} reason={}",
                escaped(&model.to.to_string()),
                quote_if_needed(&model.reason)
            ),
        ),
        Body::Revoke(body) => ("REVOKE", describe_revocation(body, event)),
        Body::Reinstate(body) => ("REINSTATE", describe_revocation(body, event)),
        Body::Erase(erase) => (
            "ERASE",
            format!("client={actor} reason={}", quote_if_needed(&erase.reason)),
        ),
        Body::Expire(expire) => (
            "EXPIRE",
            format!("write={} status=EXPIRED", expire.write_seq),
        ),
        Body::Verify(attestation) => (
            "VERIFY",
            format!(
                "auditor={} by={actor} size={} result={}",
                abbreviate(&hex::encode(attestation.auditor)),
                attestation.size,
                attestation.result.as_str().to_uppercase()
            ),
        ),
        other => ("LEDGER", other.op().to_string()),
    }
}

fn describe_write(trail: &AuditTrail, event: &TrailEntry, write: &Write) -> String {
    let conditions = match &write.fields {
        FingerprintFields::Exact(fields) | FingerprintFields::Semantic(fields) => {
            let temperature = if fields.temperature.is_empty() {
                "default"
            } else {
                &fields.temperature
            };
            format!(
                "model={} temp={}",
                escaped(&fields.model_name),
                escaped(temperature)
            )
        }
        FingerprintFields::ResultOnly(fields) => format!(
            "model-version={} computation={}",
            escaped(&fields.model_version),
            escaped(&fields.computation_type)
        ),
    };

    let is_earlier = |other: &&TrailEntry| other.entry.seq < event.entry.seq;
    let is_renewal = trail.entries.iter().filter(is_earlier).any(
        |other| matches!(&other.entry.body, Body::Write(earlier) if earlier.version == write.version),
    );
    let renewed = if is_renewal { " renewed=true" } else { "" };
    format!(
        "{conditions} status=ACTIVE{renewed} client={}",
        escaped(&event.entry.actor)
    )
}

/// Describes the prompt that was asked, if a result stands for similar ones.
fn describe_semantic(semantic: Option<&SemanticMatch>, full: bool) -> String {
    let Some(semantic) = semantic else {
        return String::new();
    };

    let original = &semantic.original_prompt_hash;
    let original = if full {
        original.to_string()
    } else {
        abbreviate(&hex::encode(original.bytes))
    };
    format!(" original={original} similarity={}", semantic.similarity)
}

fn describe_supersession(by: &SupersedeBy, causes: &Causes) -> String {
    match by {
        SupersedeBy::Client {
            successor, reason, ..
        } => {
            format!(
                "→ {} reason={}",
                abbreviate(&successor.to_hex()),
                quote_if_needed(reason)
            )
        }
        SupersedeBy::Model { cause, successor } => {
            let why = match causes.get(cause) {
                Some(reason) => format!("reason={}", quote_if_needed(reason)),
                None => format!("cause={cause}"),
            };
            format!("→ model {} {why}", escaped(&successor.to_string()))
        }
    }
}

fn describe_revocation(body: &Revocation, event: &TrailEntry) -> String {
    format!(
        "client={} version={} output={} reason={}",
        escaped(&event.entry.actor),
        body.version,
        abbreviate(&hex::encode(body.output_hash)),
        quote_if_needed(&body.reason)
    )
}

/// Returns whether the write that a read returned has just been verified and matches the read.
fn is_write_verified(trail: &AuditTrail, event: &TrailEntry) -> bool {
    let Body::ReadHit(read) = &event.entry.body else {
        return false;
    };
    trail.entries.iter().any(|other| {
        other.entry.seq == read.write_seq
            && other.path.is_some()
            && matches!(&other.entry.body, Body::Write(write)
                if write.output_hash == read.output_hash && write.version == read.version)
    })
}

fn quote_if_needed(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("\"{}\"", escaped(text))
}

fn abbreviate(digits: &str) -> String {
    format!("{}...", digits.get(..SHORT_HASH_LEN).unwrap_or(digits))
}

/// Formats a timestamp, truncated to seconds unless `full` is set.
fn format_time(time: Micros, full: bool) -> String {
    let text = time.to_string();
    match text.split_once('.') {
        Some((seconds, _)) if !full => format!("{seconds}Z"),
        _ => text,
    }
}
