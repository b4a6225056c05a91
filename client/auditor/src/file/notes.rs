//! Signed notes that stand alone: checkpoints, heads, their time stamps, and daily anchors.

use std::path::{Path, PathBuf};

use candor_ledger::anchoring::{AuditOptions, LinkedTimestamp, OutsideProofs, OutsideReport};
use candor_ledger::escape::escaped;
use candor_ledger::head::Head;
use candor_ledger::ids::TreeSize;
use candor_ledger::internal::Observations;
use candor_ledger::internal::algorithms::head_retired;
use candor_ledger::internal::caveat::Caveat;
use candor_ledger::internal::clock::{ClockCheck, check_dates};
use candor_ledger::internal::known_trees::{read_head, rewritten};
use candor_ledger::policy::{GENESIS_SIZE, Policy};
use candor_ledger::time::Micros;
use candor_ledger::verify::{CheckpointVerdict, Fault, Finding, verify_checkpoint};
use candor_report::summary::Age;

use super::kind::{DER_SEQUENCE, daily_anchors};
use super::verdict::Verdict;
use crate::anchors::{Anchors, CHECKPOINT_EXTENSION};
use crate::args::Trust;
use crate::read::ReadError;
use crate::report::count;
use crate::saved_heads;

/// A policy for files that cannot show the genesis entry, which a pin of it would demand.
pub(super) struct UnpinnedPolicy {
    pub(super) policy: Policy,
    /// States that a pin was left out, if there was one.
    pub(super) caveat: Option<String>,
}

impl UnpinnedPolicy {
    pub(super) fn new(original: &Policy, trust: &Trust) -> Result<Self, ReadError> {
        let mut text = original.to_text();
        let mut caveat = None;
        for pin in original
            .pins()
            .iter()
            .filter(|pin| pin.size == GENESIS_SIZE)
        {
            let line = format!("\npin {} {} {}\n", pin.origin, pin.size, pin.root);
            text = text.replace(&line, "\n");
            caveat = Some(Caveat::NoGenesis.into());
        }

        let mut policy =
            Policy::parse(&text).map_err(|error| ReadError::new(&trust.policy, error))?;
        for algorithm in trust.distrusted() {
            policy.distrust(algorithm);
        }
        Ok(Self { policy, caveat })
    }
}

/// Names the usual cause of a note that cannot be parsed. The dash is its only character outside
/// ASCII.
pub(super) fn require_dash(text: &str) -> Result<(), &'static str> {
    let problem = "no signature line starts with a dash (U+2014): the file is cut off, or was \
         converted to another encoding, as by `>` in Windows PowerShell; write it with `--out`";
    let has_dash = text.contains('—') || text.contains("\\u2014");
    if has_dash { Ok(()) } else { Err(problem) }
}

/// Verifies a checkpoint for all the entries that it covers.
pub(super) fn check(
    note: &str,
    proofs: &OutsideProofs,
    policy: &Policy,
    options: &AuditOptions,
) -> CheckpointVerdict {
    let needed = Head::parse_prefix(note)
        .map(|head| head.size)
        .unwrap_or_default();
    let mut checked = verify_checkpoint(note.as_bytes(), &[], proofs, needed, policy, options);
    let outside = (&mut checked.outside, policy);
    check_dates(outside, &checked.note, [], &mut checked.findings);
    checked
}

/// Verifies a checkpoint that comes without entries or outside evidence.
pub(super) fn verify_lone_checkpoint(
    note: &str,
    unpinned: UnpinnedPolicy,
    options: &AuditOptions,
) -> Verdict {
    let mut verdict = Verdict::new(format!("the log signed {}", describe(note)));
    let checked = check(note, &OutsideProofs::default(), &unpinned.policy, options);
    verdict.add_checkpoint("checkpoint", checked);
    verdict.caveats.push(Caveat::CheckpointOnly.into());
    verdict.caveats.extend(unpinned.caveat);
    verdict
}

/// Verifies that the log's head key or a witness signed a head, and that it meets the policy.
pub(super) fn verify_head(note: &str, policy: &Policy) -> Verdict {
    let mut verdict = Verdict::new(format!("keys in your policy signed {}", describe(note)));
    let verified = match read_head("head", note.as_bytes(), policy) {
        Ok(verified) => verified,
        Err(finding) => {
            verdict.findings.push(*finding);
            return verdict;
        }
    };

    let head = &verified.head;
    let mut signers = Vec::new();
    if verified.signed {
        signers.push("the log's head key");
    }
    signers.extend(
        verified
            .cosignatures
            .iter()
            .map(|cosignature| cosignature.name.as_str()),
    );

    let is_known = policy
        .keysets()
        .iter()
        .any(|keyset| keyset.origin() == head.origin);
    let unmet = |code, problem| Finding::new(Fault::PolicyNotMet, code, "head", problem);
    if signers.is_empty() || !is_known {
        let problem =
            "no head key or witness in your policy signed it for one of the policy's logs";
        verdict.findings.push(unmet("signature-missing", problem));
        return verdict;
    }

    let signers = signers.join(", ");
    verdict.claim = format!("{} signed {}", escaped(&signers), describe(note));
    if policy.witnessed().is_some() && !verified.witnessed {
        let problem = "the witnesses that your policy requires have not all cosigned it";
        verdict.findings.push(unmet("signature-missing", problem));
    }

    verdict.findings.extend(head_retired(policy, &verified));
    verdict.findings.extend(contradicted_pin(head, policy));

    let mut observations = Observations::default();
    observations.add_head(head.size, &verified.cosignatures);
    let outside = observations.report(policy, head.size);
    verdict.age = Some(Age::of_head(&outside));
    verdict.outside = Some(outside);

    verdict.caveats.push(Caveat::HeadOnly.into());
    verdict
}

/// Returns a finding if the policy pins another root at this size.
pub(super) fn contradicted_pin(head: &Head, policy: &Policy) -> Option<Finding> {
    let pin = policy
        .pins()
        .iter()
        .find(|pin| pin.size == head.size && pin.origin == head.origin && pin.root != head.root)?;
    Some(rewritten(
        "a pin in the policy",
        pin.size,
        pin.root,
        head.root,
    ))
}

/// Verifies a token together with the checkpoint that it stamps.
pub(super) fn verify_timestamp(
    token: &[u8],
    path: &Path,
    checkpoint_path: Option<&Path>,
    unpinned: UnpinnedPolicy,
) -> Result<Verdict, ReadError> {
    let missing = "this is a time-stamp token, which cannot be verified alone: pass the checkpoint \
                   that it stamps with --checkpoint";
    let checkpoint_path = checkpoint_path
        .map(Path::to_owned)
        .or_else(|| anchor_beside(path))
        .ok_or_else(|| ReadError::new(path, missing))?;
    let (place, note) = read_note(&checkpoint_path)?;

    let mut proofs = OutsideProofs::default();
    let token = without_line_ends(token).to_vec();
    let linked = LinkedTimestamp::new(note.clone(), token, Vec::new());
    proofs.timestamps.push(linked);

    // The claim rests on the authority, not on witnesses.
    let policy = unpinned.policy.without_witnessed();
    let checked = check(&note, &proofs, &policy, &saved_heads::options(&[])?);
    let is_ignored = checked.findings.is_empty() && checked.outside.timestamps.is_empty();

    let mut verdict = Verdict::new(format!("an authority stamped {}", describe(&note)));
    verdict.add_checkpoint(&place, checked);
    if is_ignored {
        let problem = "no time-stamp authority in your policy stands behind it";
        let finding = Finding::new(Fault::PolicyNotMet, "timestamp-untrusted", "token", problem);
        verdict.findings.push(finding);
    }
    verdict.caveats.extend(unpinned.caveat);
    Ok(verdict)
}

/// Removes the line ends that a transfer added after a token, whose header states its length.
fn without_line_ends(token: &[u8]) -> &[u8] {
    const TWO_LENGTH_BYTES: u8 = 0x82;
    const HEADER_LEN: usize = 4;

    let [DER_SEQUENCE, TWO_LENGTH_BYTES, high, low, ..] = token else {
        return token;
    };
    match token.split_at_checked(HEADER_LEN + usize::from(u16::from_be_bytes([*high, *low]))) {
        Some((token, rest)) if rest.trim_ascii().is_empty() => token,
        _ => token,
    }
}

/// Returns `DAY.checkpoint` for `DAY.NAME.tst`, if that exists.
fn anchor_beside(token: &Path) -> Option<PathBuf> {
    let (day, _) = token.file_name()?.to_str()?.split_once('.')?;
    let anchor = token.with_file_name(format!("{day}.{CHECKPOINT_EXTENSION}"));
    anchor.is_file().then_some(anchor)
}

/// Verifies the signatures, dates and tokens of daily anchors, and that no day between is missing.
pub(super) fn verify_anchors(dir: &Path, unpinned: UnpinnedPolicy) -> Result<Verdict, ReadError> {
    let files = daily_anchors(dir).map_err(|error| ReadError::new(dir, error))?;
    let anchors = count(u64::try_from(files.len()).unwrap_or(u64::MAX), "anchor");
    let mut verdict = Verdict::new(format!("the log signed {anchors}, one for each day"));

    // The ledger's audit does not ask for witnesses of its anchors either.
    let policy = unpinned.policy.without_witnessed();
    let proofs = OutsideProofs::default();
    let options = AuditOptions::default();

    let mut newest = None;
    let mut seals = Vec::new();
    for file in files {
        let (place, note) = read_note(&file)?;
        let checked = check(&note, &proofs, &policy, &options);
        if let Some(checkpoint) = &checked.checkpoint {
            newest = newest.max(Some(checkpoint.sealed));
            seals.push((checkpoint.size, checkpoint.sealed));
        }
        verdict.add_checkpoint(&place, checked);
    }

    let authorities = policy.timestamp_authorities();
    let anchors = Anchors::inspect(dir, authorities, newest.unwrap_or_default())
        .map_err(|problem| ReadError::new(dir, problem))?;
    let stamps = anchors.timestamps.len();
    verdict.claim = format!("{}; valid time stamps: {stamps}", verdict.claim);
    verdict.outside = Some(timestamp_report(&anchors, &seals, &policy));
    verdict.findings.extend(anchors.findings);
    verdict.caveats.extend(anchors.remarks);

    verdict.caveats.push(Caveat::AnchorsOnly.into());
    verdict.caveats.extend(unpinned.caveat);
    Ok(verdict)
}

/// Returns what the time stamps of daily anchors show about the seals of these sizes and times.
fn timestamp_report(
    anchors: &Anchors,
    seals: &[(TreeSize, Micros)],
    policy: &Policy,
) -> OutsideReport {
    let mut observations = Observations::default();
    for (_, note, stamp) in &anchors.timestamps {
        if let Ok(head) = Head::parse_prefix(&String::from_utf8_lossy(note)) {
            observations.add_timestamp(head.size, stamp);
        }
    }

    let mut clock = ClockCheck::default();
    for (size, sealed) in seals {
        if let Some(last_seq) = size.last() {
            clock.measure(policy, &observations, (last_seq, *sealed));
        }
    }

    let needed = seals.iter().map(|(size, _)| *size).max();
    let mut outside = observations.report(policy, needed.unwrap_or_default());
    clock.finish(&mut outside);
    outside
}

/// Returns a file's name for reports, and the note in it as text.
fn read_note(path: &Path) -> Result<(String, String), ReadError> {
    let (place, note) = saved_heads::read_note(path)?;
    Ok((place, String::from_utf8_lossy(&note).into_owned()))
}

fn describe(note: &str) -> String {
    let Ok(head) = Head::parse_prefix(note) else {
        return "this note".to_owned();
    };
    let origin = escaped(&head.origin);
    let size = head.size;
    let root = head.root;
    format!("the state of {origin} at size {size}, with root {root}")
}
