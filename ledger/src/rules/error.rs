//! The rules by name, and how an entry can break them.

use super::state::ViewError;
use candor_verify::ids::Seq;
use candor_verify::words;

/// Why an entry could not be taken into the state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvolveError {
    /// The cluster appended what the rules do not allow there.
    #[error(
        "rule broken by the cluster at seq `{seq}`: {rule}: expected {expected}, found {found}"
    )]
    Broken {
        /// Where the entry stands, whatever position it claims.
        seq: Seq,
        /// Which rule.
        rule: Rule,
        /// What the rules allow there.
        expected: String,
        /// What the entry says.
        found: String,
    },
    /// The entry rests on something that this version does not know: it could not be checked.
    #[error("could not check seq `{seq}`: {what}")]
    NotUnderstood {
        /// The entry.
        seq: Seq,
        /// What is unknown.
        what: String,
    },
    /// The state could not be read; no fault of the entry.
    #[error(transparent)]
    View(#[from] ViewError),
}

words! {
    /// A rule of the ledger, by what it is about.
    pub enum Rule {
        /// Who may do what: `log` the log's own operations, clients all others.
        Actor = "actor",
        /// A question about the past names a moment that is past.
        AsOf = "as of",
        /// What a supersession by the log follows from.
        Cause = "cause",
        /// Changes of the log change something, and only to what is allowed.
        Change = "change",
        /// Only what is overdue expires.
        Deadline = "deadline",
        /// The subject is the fingerprint of the fields.
        Fingerprint = "fingerprint",
        /// The first entry, and no other, is the genesis.
        Genesis = "genesis",
        /// Seals name the keys in force.
        Keyset = "keyset",
        /// Ordinal and predecessor within the lifecycle.
        Lifecycle = "lifecycle",
        /// Numbers stay within the ledger's parameters.
        Limit = "limit",
        /// The rules in force have the operation.
        Operation = "operation",
        /// What the log does by itself has an order.
        Order = "order",
        /// Which bytes a result has.
        Output = "output",
        /// The hash of the entry before.
        Prev = "prev",
        /// Which seal came before.
        PrevSeal = "prev_seal",
        /// A lookup's miss says why.
        Reason = "reason",
        /// What the state forbids is refused, and nothing else.
        Refusal = "refusal",
        /// The request's digest is that of what the entry says.
        RequestDigest = "request digest",
        /// A request id takes effect once, and not when it is too old or too new.
        RequestId = "request id",
        /// Lookups by similarity say how, others do not.
        Semantic = "semantic",
        /// Positions have no gaps.
        Seq = "seq",
        /// An attestation carries its auditor's signature.
        Signature = "signature",
        /// What the subject's state allows.
        State = "state",
        /// Which subjects an operation may be about, and whose.
        Subject = "subject",
        /// Time does not go back.
        Time = "time",
        /// Versions count up by one, and an entry names the one that it is about.
        Version = "version",
        /// Which write a result rests on.
        WriteSeq = "write_seq",
    }
}
