//! Misbehaviour files, which a watcher writes, and `candor-audit misbehaviour`, which checks them.

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::escape::escaped;
use candor_ledger::evidence::EVIDENCE_LEN_MAX;
use candor_ledger::head::Head;
use candor_ledger::ids::Seq;
use candor_ledger::internal::entries::unreadable;
use candor_ledger::internal::parse_base64;
use candor_ledger::note::{Note, VerifierKey};
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::succession::PolicyFollower;
use candor_ledger::tree::{NodeHash, leaf_hash, verify_consistency, verify_inclusion};
use candor_ledger::verify::{Fault, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::args::Output;
use crate::args::misbehaviour::MisbehaviourArgs;
use crate::read::{self, ReadError};
use crate::report::TextReport;
use crate::{CommandResult, trust};

/// Version 1 is the file that the SDK writes.
pub(crate) const FORMAT: &str = "candor.misbehaviour.v2";

/// The contents of a misbehaviour file.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Misbehaviour {
    pub(crate) format: String,
    pub(crate) origin: String,
    /// The watcher's description, which proves nothing.
    pub(crate) explanation: String,
    pub(crate) proof: Proof,
    /// The receipts of membership changes and key rotations, for an older policy to follow.
    pub(crate) changes: Vec<String>,
}

/// Signed statements. Hashes and the entry are in base64.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "lowercase", tag = "type")]
pub(crate) enum Proof {
    /// The tree of `larger` had the root `root` at the size of `smaller`, as `path` shows, but
    /// `smaller` states another.
    Fork {
        smaller: String,
        larger: String,
        root: String,
        path: Vec<String>,
    },
    /// A faulty entry, with its inclusion path in the checkpoint `note`.
    Entry {
        note: String,
        index: u64,
        entry: String,
        path: Vec<String>,
    },
}

/// The keys that the checker of a file trusts.
enum TrustedKeys {
    Policy(Box<Policy>),
    Log(Box<VerifierKey>),
}

/// An outcome with its reason. Misbehaviour is proved if the outcome is [`Outcome::Tampered`].
pub(crate) type Judgement = (Outcome, String);

pub(crate) fn run(args: &MisbehaviourArgs, output: Output) -> CommandResult {
    let text = read::text(&args.file, EVIDENCE_LEN_MAX)?;
    let file = parse(&text).map_err(|error| ReadError::new(&args.file, error))?;
    let keys = match (&args.trust, &args.log) {
        (Some(path), _) => TrustedKeys::Policy(Box::new(policy_after_changes(
            &trust::read_policy(path)?,
            &file.changes,
        ))),
        (None, key) => TrustedKeys::Log(Box::new(
            key.clone()
                .expect("invariant: clap requires one of the two"),
        )),
    };

    let (outcome, reason) = judge(&file, &keys).unwrap_or_else(|judgement| judgement);
    if let Some(path) = &args.save_checkpoint {
        let (Proof::Entry { note, .. } | Proof::Fork { smaller: note, .. }) = &file.proof;
        std::fs::write(path, note).map_err(|error| ReadError::new(path, error))?;
    }

    read::print(&render(&file, outcome, &reason, output));
    Ok(outcome.exit_code())
}

/// Judges a file that was already read.
pub(crate) fn judge_text(text: &str, policy: &Policy) -> Result<Judgement, String> {
    let file = parse(text)?;
    let keys = TrustedKeys::Policy(Box::new(policy_after_changes(policy, &file.changes)));
    Ok(judge(&file, &keys).unwrap_or_else(|judgement| judgement))
}

fn parse(text: &str) -> Result<Misbehaviour, String> {
    let not_ours = |problem| format!("not a watcher's misbehaviour file ({FORMAT}): {problem}");
    let file: Misbehaviour =
        serde_json::from_str(text).map_err(|error| not_ours(error.to_string()))?;
    if file.format != FORMAT {
        return Err(not_ours(format!("its format is `{}`", file.format)));
    }
    Ok(file)
}

fn render(file: &Misbehaviour, outcome: Outcome, reason: &str, output: Output) -> String {
    if output == Output::Json {
        let report = json!({
            "report": "candor.audit.misbehaviour.v1",
            "outcome": outcome.as_str(),
            "exit_code": outcome.exit_code(),
            "origin": file.origin,
            "reported": file.explanation,
            "verified": reason,
        });
        return format!("{report:#}\n");
    }

    let mut page = TextReport::default();
    page.line("log", escaped(&file.origin));
    page.line("reported", escaped(&file.explanation));
    page.line("verified", escaped(reason));
    page.outcome(outcome);
    page.text
}

/// Returns the policy after the changes in the file.
fn policy_after_changes(policy: &Policy, changes: &[String]) -> Policy {
    let policy = policy.without_witnessed();
    let mut follower = PolicyFollower::new(&policy);
    for change in changes {
        // A change that cannot be followed adds no trust; it may predate the policy.
        if let Ok(receipt) = Receipt::parse(change.as_bytes()) {
            drop(follower.follow(&receipt));
        }
    }
    follower.policy_with_former()
}

/// The error is a judgement too: it lets `?` end the check early.
fn judge(file: &Misbehaviour, keys: &TrustedKeys) -> Result<Judgement, Judgement> {
    match &file.proof {
        Proof::Fork {
            smaller,
            larger,
            root,
            path,
        } => {
            let (smaller, _) = keys.accept(smaller, &file.origin)?;
            let (larger, _) = keys.accept(larger, &file.origin)?;
            judge_fork(
                &smaller,
                &larger,
                require_hash(root)?,
                &require_hashes(path)?,
            )
        }
        Proof::Entry {
            note,
            index,
            entry,
            path,
        } => {
            let (_, checkpoint) = keys.accept(note, &file.origin)?;
            let checkpoint =
                checkpoint.ok_or_else(|| proves_nothing("the note is not a checkpoint"))?;
            let line =
                parse_base64(entry).ok_or_else(|| proves_nothing("the entry is not base64"))?;
            judge_entry(&checkpoint, Seq(*index), &line, &require_hashes(path)?)
        }
    }
}

fn judge_fork(
    smaller: &Head,
    larger: &Head,
    root: NodeHash,
    path: &[NodeHash],
) -> Result<Judgement, Judgement> {
    verify_consistency(smaller.size, &root, larger.size, &larger.root, path)
        .map_err(|error| proves_nothing(&format!("the consistency path is invalid: {error}")))?;
    if root == smaller.root {
        return Err(proves_nothing("the two notes are consistent"));
    }

    let reason = format!(
        "the log signed two histories: its notes of size {0} and {1} disagree about the first {0} \
         entries",
        smaller.size, larger.size
    );
    Ok((Outcome::Tampered, reason))
}

fn judge_entry(
    checkpoint: &Checkpoint,
    seq: Seq,
    line: &[u8],
    path: &[NodeHash],
) -> Result<Judgement, Judgement> {
    verify_inclusion(
        &leaf_hash(line),
        seq,
        checkpoint.size,
        path,
        &checkpoint.root,
    )
    .map_err(|error| proves_nothing(&format!("the inclusion path is invalid: {error}")))?;

    let fault = match Entry::parse(line) {
        Ok(entry) if entry.seq != seq => Some("it states another position"),
        Ok(entry) if checkpoint.size.last() == Some(seq) => seal_fault(checkpoint, &entry, line),
        Err(error) if unreadable(seq, &error).fault == Fault::Tampered => Some("it is malformed"),
        Ok(_) | Err(_) => None,
    };

    let signed = format!("the log signed entry {seq}");
    Ok(match fault {
        Some(fault) => (Outcome::Tampered, format!("{signed}, and {fault}")),
        None => (
            Outcome::CouldNotCheck,
            format!(
                "{signed}; whether it is faulty depends on earlier entries: pass \
                 --save-checkpoint FILE, then run `candor-audit ledger --since FILE`"
            ),
        ),
    })
}

/// Describes how a checkpoint contradicts its last entry, if it does.
pub(crate) fn seal_fault(
    checkpoint: &Checkpoint,
    last: &Entry,
    line: &[u8],
) -> Option<&'static str> {
    let Body::Seal(seal) = &last.body else {
        return Some("a checkpoint ends with it although it is not a seal");
    };

    let is_consistent = checkpoint.chain == ChainHash::of(line)
        && checkpoint.keyset == seal.keyset
        && checkpoint.sealed == last.time;
    if is_consistent {
        None
    } else {
        Some("the checkpoint's `chain`, `keyset` or `sealed` line contradicts it")
    }
}

impl TrustedKeys {
    /// Returns the tree that a trusted note states, and its checkpoint unless it is only a head.
    fn accept(&self, note: &str, origin: &str) -> Result<(Head, Option<Checkpoint>), Judgement> {
        let note =
            Note::parse(note.as_bytes()).map_err(|error| proves_nothing(&error.to_string()))?;
        let head =
            Head::parse_prefix(&note.text).map_err(|error| proves_nothing(&error.to_string()))?;
        if head.origin != origin {
            return Err(proves_nothing("a note belongs to another log"));
        }

        let is_signed_by = |key: &VerifierKey| {
            let mut lines = note.signatures.iter().filter(|line| key.names(line));
            lines.any(|line| key.verify(&note.text, &line.blob).is_ok())
        };
        let (checkpoint, is_signed) = match self {
            Self::Log(key) => (None, is_signed_by(key)),
            Self::Policy(policy) => {
                let is_head = policy
                    .head_keys()
                    .iter()
                    .filter(|key| key.name() == origin)
                    .any(is_signed_by);
                (policy.check(&note).accepted().cloned(), is_head)
            }
        };

        if checkpoint.is_none() && !is_signed {
            let reason = format!("your keys do not accept the note of size {}", head.size);
            return Err((Outcome::PolicyNotMet, reason));
        }
        Ok((head, checkpoint))
    }
}

fn proves_nothing(reason: &str) -> Judgement {
    let reason = format!("the file proves nothing: {reason}");
    (Outcome::CouldNotCheck, reason)
}

/// Parses a hash in base64.
pub(crate) fn parse_hash(text: &str) -> Option<NodeHash> {
    parse_base64(text)?.try_into().ok().map(NodeHash)
}

fn require_hash(text: &str) -> Result<NodeHash, Judgement> {
    parse_hash(text).ok_or_else(|| proves_nothing("a hash is not 32 bytes in base64"))
}

fn require_hashes(path: &[String]) -> Result<Vec<NodeHash>, Judgement> {
    path.iter().map(|text| require_hash(text)).collect()
}
