//! The names of the rules, and the errors for breaking them.

use super::state::ViewError;
use candor_verify::ids::Seq;
use candor_verify::words;

/// An error from applying an entry to the state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvolveError {
    /// The cluster appended an entry that the rules do not allow.
    #[error(
        "rule broken by the cluster at seq `{seq}`: {rule}: expected {expected}, found {found}"
    )]
    Broken {
        /// The entry's actual position, whatever `seq` it claims.
        seq: Seq,
        /// The broken rule.
        rule: Rule,
        /// The value that the rules allow.
        expected: String,
        /// The value in the entry.
        found: String,
    },
    /// The entry depends on something that this version does not know, so it could not be checked.
    #[error("could not check seq `{seq}`: {what}")]
    NotUnderstood {
        /// The entry's position.
        seq: Seq,
        /// A description of the unknown feature.
        what: String,
    },
    /// The state could not be read, which is not the entry's fault.
    #[error(transparent)]
    View(#[from] ViewError),
}

words! {
    /// A rule of the ledger.
    pub enum Rule {
        /// The actor `log` performs the log's own operations, and clients all others.
        Actor = "actor",
        /// A point-in-time lookup does not refer to the future.
        AsOf = "as of",
        /// A supersession by the log refers to the `model.supersede` that caused it.
        Cause = "cause",
        /// A change to the log changes something, and is valid.
        Change = "change",
        /// Only overdue results expire.
        Deadline = "deadline",
        /// The subject is the fingerprint of the fields.
        Fingerprint = "fingerprint",
        /// The first entry, and no other, is the genesis.
        Genesis = "genesis",
        /// Seals name the keys in force.
        Keyset = "keyset",
        /// `n` and `subject_prev` continue the subject's lifecycle.
        Lifecycle = "lifecycle",
        /// Numbers stay within the ledger's parameters.
        Limit = "limit",
        /// The operation exists in the rules version in force.
        Operation = "operation",
        /// The log appends its own entries in the prescribed order.
        Order = "order",
        /// An entry names the result's actual output.
        Output = "output",
        /// `prev` is the hash of the previous entry.
        Prev = "prev",
        /// `prev_seal` is the position of the previous seal.
        PrevSeal = "prev_seal",
        /// A miss gives the correct reason.
        Reason = "reason",
        /// Exactly the operations that the state forbids are refused.
        Refusal = "refusal",
        /// The request digest matches the entry's contents.
        RequestDigest = "request digest",
        /// A request id takes effect once, and not when it is too old or too new.
        RequestId = "request id",
        /// Semantic lookups carry a similarity, and others do not.
        Semantic = "semantic",
        /// Positions have no gaps.
        Seq = "seq",
        /// An attestation carries its auditor's signature.
        Signature = "signature",
        /// The subject's state allows the operation.
        State = "state",
        /// The subject and tenant are valid for the operation.
        Subject = "subject",
        /// Time does not go backwards.
        Time = "time",
        /// Versions increase by one, and an entry names the version that it concerns.
        Version = "version",
        /// `write_seq` is the position of the result's newest write.
        WriteSeq = "write_seq",
    }
}
