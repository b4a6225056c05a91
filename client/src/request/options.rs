//! What may be said beside a question: how to wait, how long, as of when.

use std::time::Duration;

use candor_ledger::entry::Told;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_proto::audit_v1::Acknowledgement;

use crate::request::finish_reason;

/// Until when a reply waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitFor {
    /// On the disks of a quorum.
    Committed,
    /// Under a checkpoint with all signatures; the reply brings the proof.
    Sealed,
}

/// How to get.
#[derive(Clone, Copy, Debug, Default)]
pub struct GetOptions {
    /// Wait for the read's own entry; `Committed` when not said. `Sealed` has the cluster's majority
    /// vouch that the result was ACTIVE when it was read.
    pub wait_for: Option<WaitFor>,
    /// How old the checkpoint may be; the client's setting when not said.
    pub max_age: Option<Duration>,
    /// How long the call may take; the client's setting when not said.
    pub timeout: Option<Duration>,
}

impl GetOptions {
    /// Whether nothing was asked for but the client's own settings.
    pub(crate) fn is_usual(self) -> bool {
        matches!(
            self,
            Self {
                wait_for: None,
                max_age: None,
                timeout: None,
            }
        )
    }
}

/// How to set.
#[derive(Clone, Debug, Default)]
pub struct SetOptions {
    /// Media type; when not said, `text/plain; charset=utf-8` for UTF-8 and
    /// `application/octet-stream` for other bytes. A text that begins with `;` adds parameters to
    /// that one.
    pub media_type: Option<String>,
    /// What the caller says about how the output came about.
    pub told: Told,
    /// `Sealed` when not said.
    pub wait_for: Option<WaitFor>,
    /// How long the call may take; the client's setting when not said.
    pub timeout: Option<Duration>,
}

impl SetOptions {
    /// Records why the model stopped, in its provider's word such as `stop` or `length`, as a
    /// parameter of the media type. Whoever gets the result can ask for it, see
    /// [`Verified::finish_reason`](crate::Verified::finish_reason).
    ///
    /// An output that is the whole response of a provider says it by itself.
    ///
    /// # Errors
    /// [`FieldError`] for what is not one word.
    pub fn finished(mut self, reason: &str) -> Result<Self, FieldError> {
        let parameter = finish_reason::parameter(reason)?;
        self.media_type.get_or_insert_default().push_str(&parameter);
        Ok(self)
    }
}

/// How to change the state of a result.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangeOptions {
    /// `Sealed` when not said.
    pub wait_for: Option<WaitFor>,
    /// How long the call may take; the client's setting when not said.
    pub timeout: Option<Duration>,
}

/// A moment in the life of the ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// Directly after this entry, at its time.
    After(Seq),
    /// At this time: after the last entry that is not later.
    At(Micros),
}

/// As the nodes are told.
pub(crate) fn acknowledgement(wait_for: Option<WaitFor>) -> i32 {
    let acknowledgement = match wait_for {
        None => Acknowledgement::Unspecified,
        Some(WaitFor::Committed) => Acknowledgement::Committed,
        Some(WaitFor::Sealed) => Acknowledgement::Sealed,
    };
    acknowledgement.into()
}
