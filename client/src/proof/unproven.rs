//! The checks that a response can fail.

use candor_ledger::ids::{Seq, TreeSize};

/// The check that a response failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unproven {
    /// No consistency proof links the received checkpoint to the known one.
    #[error(
        "no consistency proof links the checkpoint of size {shown} to the known one of size \
         {known}"
    )]
    Consistency {
        /// Size of the known checkpoint.
        known: TreeSize,
        /// Size of the received checkpoint.
        shown: TreeSize,
    },
    /// The response does not match the request.
    #[error("{what} is `{got}`, expected `{want}`")]
    Differs {
        /// The item that differs.
        what: &'static str,
        /// The expected value.
        want: String,
        /// The value in the response.
        got: String,
    },
    /// The bytes are not a valid entry.
    #[error("entry {index} cannot be parsed: {problem}")]
    Entry {
        /// The entry's claimed position.
        index: Seq,
        /// The reason.
        problem: String,
    },
    /// The inclusion path does not lead to the checkpoint's root.
    #[error("invalid inclusion proof for entry {index} in the checkpoint of size {size}")]
    Inclusion {
        /// The entry's claimed position.
        index: Seq,
        /// The checkpoint's size.
        size: TreeSize,
    },
    /// A required part of the response is missing.
    #[error("the response lacks {0}")]
    Missing(&'static str),
    /// The note does not satisfy the trust policy.
    #[error("the checkpoint does not meet the trust policy: {0}")]
    Policy(String),
    /// The log signed the note, but too few of the members in the trust policy cosigned it.
    #[error(
        "the checkpoint does not meet the trust policy: {0}; if the membership changed, get \
             the current policy from someone you trust (`candor cluster policy`). After a restore, \
             replace your copy with the restored ledger's file `policy`"
    )]
    Quorum(String),
    /// The cluster's keys, members or genesis entry do not follow from the trust policy.
    #[error("{0}")]
    Succession(String),
}

impl Unproven {
    #[expect(
        clippy::needless_pass_by_value,
        reason = "accepts both values and references"
    )]
    pub(crate) fn differs(what: &'static str, want: impl ToString, got: impl ToString) -> Self {
        let want = want.to_string();
        let got = got.to_string();
        Self::Differs { what, want, got }
    }
}

/// Checks that a value in the response equals the expected one.
pub(crate) fn check_equal<T: ToString + PartialEq<U>, U: ToString>(
    what: &'static str,
    want: T,
    got: U,
) -> Result<(), Unproven> {
    if want == got {
        Ok(())
    } else {
        Err(Unproven::differs(what, want, got))
    }
}
