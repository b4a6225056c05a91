//! Checks of checkpoints against the policy.

use super::{Fault, Finding, Judgement, NoteReport, Verdict, quoted};
use crate::audit::evidence::Evidence;
use crate::entry::Params;
use crate::trust::checkpoint::{Checkpoint, NoteError, check_line};
use crate::trust::keyset::KeySet;
use crate::trust::note::Note;
use crate::trust::policy::{Caveat, Policy, PolicyVerdict, Refusal};
use crate::trust::signature::Algorithm;

/// The time by which a cosignature may predate the seal without being reported, if the log's
/// `max_skew` is unknown: the default skew plus one second, since cosignatures use whole seconds.
pub(crate) const EARLY_MS: u64 = Params::DEFAULT.max_skew_ms + 1_000;

/// A note of the evidence after checking.
pub struct CheckedNote {
    /// The checkpoint, if it could be parsed, whether or not it was verified.
    pub checkpoint: Option<Checkpoint>,
    /// Whether the policy accepts the note.
    pub accepted: bool,
    /// What the report says about it.
    pub report: NoteReport,
}

/// Checks every note, then compares the notes with each other and with the file.
pub(crate) fn check_notes(
    evidence: &Evidence,
    check: impl Fn(&str, &[u8], &mut Vec<Finding>) -> CheckedNote,
    findings: &mut Vec<Finding>,
) -> Vec<CheckedNote> {
    let notes: Vec<CheckedNote> = evidence
        .notes
        .iter()
        .enumerate()
        .map(|(at, text)| check(&format!("notes[{at}]"), text.as_bytes(), findings))
        .collect();

    check_origin(evidence, &notes, findings);
    check_size(evidence, &notes, findings);
    check_no_fork(&notes, findings);
    notes
}

impl CheckedNote {
    /// Returns the log's name if all three log signatures verify. Without them, a tampered name
    /// cannot be detected.
    pub(crate) fn signed_origin(&self) -> Option<&str> {
        let checkpoint = self.checkpoint.as_ref()?;
        (!self.report.signatures.is_empty()).then_some(checkpoint.origin.as_str())
    }
}

/// Checks one note. `place` identifies it in the report and in findings.
pub fn check_note(
    place: String,
    bytes: &[u8],
    policy: &Policy,
    findings: &mut Vec<Finding>,
) -> CheckedNote {
    let note = match Note::parse(bytes) {
        Ok(note) => note,
        Err(error) => {
            let problem = error.to_string();
            let report = empty_report(place, &problem);
            let code = "note-not-readable";
            let place = report.place.clone();
            findings.push(Finding::new(Fault::NotUnderstood, code, place, problem));
            return CheckedNote {
                checkpoint: None,
                accepted: false,
                report,
            };
        }
    };

    let mut verdict = policy.check(&note);
    if verdict.checkpoint.is_none()
        && let Some(changed) = changed_text(&note, policy)
    {
        verdict.refusals = vec![changed];
    }

    let checkpoint = Checkpoint::parse(&note.text).ok();
    let mut report = report(place, &verdict, checkpoint.as_ref());
    let retired = checkpoint
        .as_ref()
        .and_then(|checkpoint| policy.retired_before(checkpoint));
    for refusal in &verdict.refusals {
        let (fault, mut code) = classify_refusal(refusal);
        let mut problem = escape_message(&refusal.to_string());
        if let (Refusal::UnknownKeySet { keyset, .. }, Some(last_size)) = (refusal, retired) {
            code = "keyset-retired";
            problem = format!("key set `{keyset}` was retired at size {last_size}");
            report.judgement = Judgement::new(Verdict::NotProved, problem.clone());
        }
        findings.push(Finding::new(fault, code, report.place.clone(), problem));
    }

    CheckedNote {
        accepted: verdict.accepted().is_some(),
        checkpoint,
        report,
    }
}

/// Looks for an invalid signature by one of the policy's log keys.
///
/// A note that names another log or key set, or cannot be parsed, may still be genuine: its
/// signatures are then valid or by other keys. An invalid signature by a known key means that the
/// text was changed after signing.
fn changed_text(note: &Note, policy: &Policy) -> Option<Refusal> {
    let keys = || policy.keysets().iter().flat_map(KeySet::keys);
    let mut checks = note.lines().flat_map(|(line, signature)| {
        let ours = keys().filter(|key| key.names(signature));
        ours.map(move |key| check_line(note, line, signature, key))
    });
    checks.find_map(Result::err).map(Refusal::Note)
}

fn empty_report(place: String, problem: &str) -> NoteReport {
    NoteReport {
        place,
        judgement: Judgement::new(Verdict::NotProved, problem),
        size: None,
        sealed: None,
        keyset: None,
        signatures: Vec::new(),
        vouched: Vec::new(),
        witnessed: Vec::new(),
        unknown: Vec::new(),
        early: Vec::new(),
        one_machine: false,
        distrusted: Vec::new(),
    }
}

fn report(place: String, verdict: &PolicyVerdict, checkpoint: Option<&Checkpoint>) -> NoteReport {
    let early = verdict.early(EARLY_MS).into_iter();
    let unknown = verdict.unknown.iter();
    NoteReport {
        judgement: judgement(verdict),
        size: checkpoint.map(|checkpoint| checkpoint.size),
        sealed: checkpoint.map(|checkpoint| checkpoint.sealed),
        keyset: checkpoint.map(|checkpoint| hex::encode(checkpoint.keyset)),
        signatures: match verdict.checkpoint {
            Some(_) => Algorithm::SUITE_1.to_vec(),
            None => Vec::new(),
        },
        vouched: verdict.vouched.iter().map(|vouched| vouched.node).collect(),
        witnessed: verdict
            .witnessed
            .iter()
            .map(|witness| witness.name.clone())
            .collect(),
        unknown: unknown
            .map(|(name, id)| format!("{name}+{}", hex::encode(id)))
            .collect(),
        early: early
            .map(|(name, time)| format!("{name} at {time} s"))
            .collect(),
        one_machine: verdict.caveats.contains(&Caveat::OneMachine),
        distrusted: distrusted(verdict),
        ..empty_report(place, "")
    }
}

fn distrusted(verdict: &PolicyVerdict) -> Vec<String> {
    let name = |caveat: &Caveat| match caveat {
        Caveat::Distrusted(algorithm) => Some(algorithm.to_string()),
        Caveat::OneMachine | Caveat::NotWitnessed => None,
    };
    verdict.caveats.iter().filter_map(name).collect()
}

fn judgement(verdict: &PolicyVerdict) -> Judgement {
    if verdict.accepted().is_some() {
        let mut reasons = vec![format!(
            "all three log signatures verify under a key set in the policy; {} and {} cosigned",
            count(verdict.vouched.len(), "node"),
            count(verdict.witnessed.len(), "outside witness"),
        )];
        reasons.extend(verdict.caveats.iter().map(ToString::to_string));
        return Judgement {
            verdict: Verdict::Proved,
            reasons,
        };
    }

    let refuted = verdict
        .refusals
        .iter()
        .map(classify_refusal)
        .any(|(fault, _)| fault == Fault::Tampered);
    Judgement {
        verdict: if refuted {
            Verdict::Refuted
        } else {
            Verdict::NotProved
        },
        reasons: verdict
            .refusals
            .iter()
            .map(|refusal| escape_message(&refusal.to_string()))
            .collect(),
    }
}

/// Formats a count with its noun: `1 node`, `2 nodes`, `2 outside witnesses`.
pub fn count(number: usize, noun: &str) -> String {
    let plural = match (number, noun.ends_with('s')) {
        (1, _) => "",
        (_, true) => "es",
        (_, false) => "s",
    };
    format!("{number} {noun}{plural}")
}

/// Escapes an entire message, which may contain untrusted names.
pub(super) fn escape_message(message: &str) -> String {
    crate::format::escape::escaped(message).to_string()
}

fn classify_refusal(refusal: &Refusal) -> (Fault, &'static str) {
    match refusal {
        Refusal::NothingTrusted => (Fault::PolicyNotMet, "all-families-distrusted"),
        Refusal::Note(NoteError::Checkpoint(_)) => {
            (Fault::NotUnderstood, "checkpoint-not-readable")
        }
        Refusal::Note(NoteError::BadSignature { .. }) => (Fault::Tampered, "signature-bad"),
        Refusal::Note(NoteError::Repeated { .. }) => (Fault::Tampered, "signature-repeated"),
        Refusal::Note(NoteError::Missing { .. }) => (Fault::PolicyNotMet, "signature-missing"),
        Refusal::Note(NoteError::KeySet { .. } | NoteError::Origin { .. })
        | Refusal::UnknownKeySet { .. } => (Fault::PolicyNotMet, "keyset-not-named"),
        Refusal::Pin { .. } => (Fault::Tampered, "pin-contradicted"),
        Refusal::Quorum { .. } => (Fault::PolicyNotMet, "quorum-not-met"),
    }
}

fn check_origin(evidence: &Evidence, notes: &[CheckedNote], findings: &mut Vec<Finding>) {
    for note in notes {
        let Some(checkpoint) = &note.checkpoint else {
            continue;
        };
        if checkpoint.origin != evidence.origin {
            let problem = "the checkpoint belongs to a different log than the evidence";
            let place = note.report.place.clone();
            let finding = Finding::new(Fault::Tampered, "note-foreign", place, problem);
            findings.push(finding.diff(quoted(&evidence.origin), quoted(&checkpoint.origin)));
        }
    }
}

fn check_size(evidence: &Evidence, notes: &[CheckedNote], findings: &mut Vec<Finding>) {
    // If a checkpoint is unreadable, the newest size is unknown.
    let sizes: Option<Vec<_>> = notes
        .iter()
        .map(|note| Some(note.checkpoint.as_ref()?.size))
        .collect();

    if let Some(sizes) = sizes
        && let Some(newest) = sizes.into_iter().max()
        && newest != evidence.size
    {
        let problem = "the evidence's size does not match its newest checkpoint";
        let finding = Finding::new(Fault::Tampered, "size-contradicted", "size", problem);
        findings.push(finding.diff(newest, evidence.size));
    }
}

/// INV-4: each size has one checkpoint text. Two signed texts prove that the log forked.
fn check_no_fork(notes: &[CheckedNote], findings: &mut Vec<Finding>) {
    let mut seen = std::collections::BTreeMap::new();
    for note in notes.iter().filter(|note| note.accepted) {
        let Some(checkpoint) = &note.checkpoint else {
            continue;
        };

        let text = checkpoint.text();
        let place = &note.report.place;
        let (first, first_text) = seen
            .entry(checkpoint.size)
            .or_insert_with(|| (place.clone(), text.clone()));
        if *first_text != text {
            let problem = format!(
                "the log signed two different histories of size {}: this checkpoint and {first}",
                checkpoint.size
            );
            let code = "two-histories";
            findings.push(Finding::new(Fault::Tampered, code, place.clone(), problem));
        }
    }
}
