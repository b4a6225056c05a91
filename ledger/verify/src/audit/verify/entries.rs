//! Checks of single entries: inclusion, format, tenant and subject.

use std::collections::BTreeSet;

use super::notes::CheckedNote;
use super::{Fault, Finding, quoted};
use crate::audit::evidence::{Evidence, EvidenceEntry};
use crate::entry::{Body, Entry, EntryError, Refusal, Subject};
use crate::format::digest::{ChainHash, TaggedDigest, sha3_256};
use crate::format::ids::{Seq, TreeSize};
use crate::tree::{leaf_hash, verify_inclusion};

/// The verdict on an entry by itself, before it is compared with other entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryVerdict {
    /// Valid, and included in a checkpoint that the policy accepts.
    Proved,
    /// Included in a checkpoint that the policy does not accept.
    NotTrusted,
    /// Could not be checked.
    NotUnderstood,
    /// Contradicts the checkpoint or the format.
    Refuted,
}

/// An entry of the evidence after checking.
pub(super) struct CheckedEntry<'a> {
    pub(super) source: &'a EvidenceEntry,
    pub(super) verdict: EntryVerdict,
    /// The entry, if it is committed and could be parsed.
    pub(super) entry: Option<Entry>,
    /// Whether the entry has the evidence's tenant and subject.
    pub(super) about_subject: bool,
    /// The size of the entry's checkpoint, if that could be parsed.
    pub(super) size: Option<TreeSize>,
}

impl CheckedEntry<'_> {
    pub(super) fn seq(&self) -> Seq {
        self.source.index
    }
}

/// Checks every entry and records the findings. Evidence that `has_outputs` may also show why their
/// model was superseded.
pub(super) fn check_entries<'a>(
    evidence: &'a Evidence,
    has_outputs: bool,
    notes: &[CheckedNote],
    findings: &mut Vec<Finding>,
) -> Vec<CheckedEntry<'a>> {
    let check = |source| check_entry(source, evidence, has_outputs, notes, findings);
    evidence.entries.iter().map(check).collect()
}

/// Checks that every value matches its hash and that an entry refers to that hash.
pub(super) fn check_values(
    evidence: &Evidence,
    entries: &[CheckedEntry<'_>],
    findings: &mut Vec<Finding>,
) {
    let parsed: Vec<&Entry> = entries
        .iter()
        .filter_map(|checked| checked.entry.as_ref())
        .collect();
    // An entry that could not be parsed may refer to the value, and already has its own finding.
    let all_parsed = parsed.len() == entries.len();
    let referenced: BTreeSet<[u8; 32]> = parsed
        .iter()
        .flat_map(|entry| outputs(&entry.body))
        .collect();

    for (at, value) in evidence.values.iter().enumerate() {
        let found = sha3_256(&value.bytes);
        if found != value.output_hash {
            let problem = "the value does not match its `output_hash`";
            let place = format!("values[{at}]");
            let finding = Finding::new(Fault::Tampered, "value-changed", place, problem);
            findings.push(finding.diff(
                TaggedDigest::sha3(value.output_hash),
                TaggedDigest::sha3(found),
            ));
        } else if all_parsed && !referenced.contains(&found) {
            let problem = "no entry in the file refers to this value, so its source is unknown";
            let code = "value-not-named";
            let place = format!("values[{at}]");
            let finding = Finding::new(Fault::NotUnderstood, code, place, problem);
            findings.push(finding);
        }
    }
}

/// Returns the hashes of the values that an entry refers to.
fn outputs(body: &Body) -> Vec<[u8; 32]> {
    match body {
        Body::Erase(erase) => vec![erase.digest],
        Body::RecordAdd(record) => record
            .content
            .values()
            .map(|content| content.digest)
            .collect(),
        Body::RecordRead(read) => vec![read.digest],
        Body::Write(write) => vec![write.output_hash],
        Body::ReadHit(hit) => vec![hit.output_hash],
        Body::WriteConflict(conflict) => vec![conflict.held, conflict.offered],
        Body::Revoke(revoked) | Body::Reinstate(revoked) => vec![revoked.output_hash],
        Body::Refused(refused) => match refused.refusal {
            Refusal::NotRevoked { output_hash }
            | Refusal::OutputErased { output_hash }
            | Refusal::OutputMismatch { output_hash }
            | Refusal::OutputRevoked { output_hash }
            | Refusal::VersionActive { output_hash } => vec![output_hash],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

fn check_entry<'a>(
    source: &'a EvidenceEntry,
    evidence: &Evidence,
    has_outputs: bool,
    notes: &[CheckedNote],
    findings: &mut Vec<Finding>,
) -> CheckedEntry<'a> {
    let note = usize::try_from(source.note)
        .ok()
        .and_then(|at| notes.get(at));
    let checkpoint = note.and_then(|note| note.checkpoint.as_ref());
    let mut checked = CheckedEntry {
        source,
        verdict: EntryVerdict::NotUnderstood,
        entry: None,
        about_subject: false,
        size: checkpoint.map(|checkpoint| checkpoint.size),
    };
    let (Some(note), Some(checkpoint)) = (note, checkpoint) else {
        return checked;
    };

    let line = source.line.as_bytes();
    let leaf = leaf_hash(line);
    let index = source.index;
    let size = checkpoint.size;
    if let Err(error) = verify_inclusion(&leaf, index, size, &source.path, &checkpoint.root) {
        let problem = format!(
            "the entry does not match the checkpoint of size {size} at this position: {error}"
        );
        findings.push(Finding::tampered("entry-not-committed", index, problem));
        checked.verdict = EntryVerdict::Refuted;
        return checked;
    }

    match Entry::parse(line) {
        Ok(entry) => {
            let problem = content_problems(&entry, source, evidence, has_outputs, note)
                .or_else(|| seal_problem(&entry, line, note));
            checked.about_subject = is_about(&entry, evidence);
            checked.entry = Some(entry);
            checked.verdict = match problem {
                Some(finding) => {
                    findings.push(finding);
                    EntryVerdict::Refuted
                }
                None if note.accepted => EntryVerdict::Proved,
                None => EntryVerdict::NotTrusted,
            };
        }
        Err(error) => {
            let finding = unreadable(index, &error);
            if finding.fault == Fault::Tampered {
                checked.verdict = EntryVerdict::Refuted;
            }
            let problem = format!(
                "committed, but not a valid version 1 entry: {}",
                finding.problem
            );
            findings.push(Finding { problem, ..finding });
        }
    }
    checked
}

/// Converts a parse error into a finding. It counts as tampering unless a newer version could have
/// written the entry.
pub fn unreadable(seq: Seq, error: &EntryError) -> Finding {
    let (fault, code) = match error {
        EntryError::NotUnderstood { .. } => (Fault::NotUnderstood, "entry-not-understood"),
        _ => (Fault::Tampered, "entry-malformed"),
    };
    Finding::at(fault, code, seq, quoted(&error.to_string()))
}

/// Checks a committed entry against its position, the evidence and its own fields.
fn content_problems(
    entry: &Entry,
    source: &EvidenceEntry,
    evidence: &Evidence,
    has_outputs: bool,
    note: &CheckedNote,
) -> Option<Finding> {
    let tampered = |code, problem: &str| Finding::tampered(code, source.index, problem);
    if entry.seq != source.index {
        let problem = "the entry's `seq` does not match its position in the tree";
        return Some(tampered("entry-seq", problem).diff(source.index, entry.seq));
    }

    let is_cause = has_outputs
        && entry.tenant == evidence.tenant
        && matches!(entry.body, Body::ModelSupersede(_));
    if !belongs(entry, evidence) && !is_cause {
        let problem = "the entry belongs to a different tenant or subject than the evidence";
        let expected = format!(
            "{} of {}",
            quoted(&evidence.subject),
            quoted(&evidence.tenant)
        );
        let found = format!(
            "{} of {}",
            quoted(&entry.subject.to_string()),
            quoted(&entry.tenant)
        );
        return Some(tampered("entry-foreign", problem).diff(expected, found));
    }

    fingerprint_problem(entry).or_else(|| attestation_problem(entry, note.signed_origin()?))
}

/// Verifies an attestation's signature, which also covers the log's name. `origin` must come from a
/// signed checkpoint: with a tampered name, every genuine attestation would look forged.
pub(crate) fn attestation_problem(entry: &Entry, origin: &str) -> Option<Finding> {
    let Body::Verify(attestation) = &entry.body else {
        return None;
    };
    if attestation.is_signed(origin, &entry.tenant, &entry.subject) {
        return None;
    }

    let problem = "the attestation's signature does not verify under its `auditor` key";
    Some(Finding::tampered("entry-attestation", entry.seq, problem))
}

/// Checks that a write's subject is the fingerprint of its fields.
pub(crate) fn fingerprint_problem(entry: &Entry) -> Option<Finding> {
    let Body::Write(write) = &entry.body else {
        return None;
    };
    let computed = write.fields.fingerprint();
    if entry.subject == Subject::Fingerprint(computed) {
        return None;
    }

    let problem = "the fingerprint of the write's fields does not match its subject";
    let finding = Finding::tampered("entry-fingerprint", entry.seq, problem);
    Some(finding.diff(computed, quoted(&entry.subject.to_string())))
}

/// Checks that the checkpoint's lines after the root match the seal. If one differs, this
/// checkpoint alone proves misbehaviour.
pub(crate) fn seal_problem(entry: &Entry, line: &[u8], note: &CheckedNote) -> Option<Finding> {
    let checkpoint = note.checkpoint.as_ref()?;
    if checkpoint.size.last() != Some(entry.seq) {
        return None;
    }

    let contradiction = |what: &str| {
        let problem = format!("the checkpoint contradicts this seal: {what}");
        Finding::tampered("checkpoint-contradicts-seal", entry.seq, problem)
    };
    let Body::Seal(seal) = &entry.body else {
        let what = "its last entry must be a ledger.seal";
        return Some(contradiction(what).diff("ledger.seal", entry.op()));
    };

    let chain = ChainHash::of(line);
    if chain != checkpoint.chain {
        return Some(contradiction("its `chain` line differs").diff(chain, checkpoint.chain));
    }
    if seal.keyset != checkpoint.keyset {
        let expected = TaggedDigest::sha3(seal.keyset);
        let found = TaggedDigest::sha3(checkpoint.keyset);
        return Some(contradiction("its `keyset` line differs").diff(expected, found));
    }
    if entry.time != checkpoint.sealed {
        return Some(
            contradiction("its `sealed` line differs").diff(entry.time, checkpoint.sealed),
        );
    }
    None
}

/// Returns whether the entry may appear in this evidence. Evidence about the log may contain any
/// entry; other evidence only its subject's and the log's own.
fn belongs(entry: &Entry, evidence: &Evidence) -> bool {
    is_about(entry, evidence) || is_of_the_log(entry) || is_about_the_log(evidence)
}

pub(super) fn is_about(entry: &Entry, evidence: &Evidence) -> bool {
    entry.tenant == evidence.tenant && entry.subject.to_string() == evidence.subject
}

fn is_of_the_log(entry: &Entry) -> bool {
    entry.tenant.is_empty() && entry.subject == Subject::Ledger
}

/// Whether the evidence is about the log itself.
pub(super) fn is_about_the_log(evidence: &Evidence) -> bool {
    evidence.tenant.is_empty() && evidence.subject == "ledger"
}
