//! Per-call options: the acknowledgement to wait for, timeouts and points in time.

use std::time::Duration;

/// Optional metadata about an output, such as token counts, latency and trace id.
pub use candor_ledger::entry::Metadata;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_proto::audit_v1::Acknowledgement;

use crate::request::finish_reason;

/// The stage that an entry must reach before the node responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitFor {
    /// The entry is on the disks of a quorum.
    Committed,
    /// The entry is in a fully signed checkpoint. The response includes the proof.
    Sealed,
}

/// Options for a get.
#[derive(Clone, Copy, Debug, Default)]
pub struct GetOptions {
    /// The stage to await for the read's own entry. Defaults to `Committed`. With `Sealed`, a
    /// majority of the cluster confirms that the result was ACTIVE when it was read.
    pub wait_for: Option<WaitFor>,
    /// Maximum age of the checkpoint. Defaults to the client's setting.
    pub max_age: Option<Duration>,
    /// Timeout of the call. Defaults to the client's setting.
    pub timeout: Option<Duration>,
}

impl GetOptions {
    /// Whether all options have their defaults.
    pub(crate) fn is_default(self) -> bool {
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

/// Options for a set.
#[derive(Clone, Debug, Default)]
pub struct SetOptions {
    /// The output's media type. Defaults to `text/plain; charset=utf-8` for UTF-8 and to
    /// `application/octet-stream` otherwise. A value that starts with `;` adds parameters to the
    /// default.
    pub media_type: Option<String>,
    /// Metadata about how the output was produced, as stated by the caller.
    pub told: Metadata,
    /// The stage to await. Defaults to `Sealed`.
    pub wait_for: Option<WaitFor>,
    /// Timeout of the call. Defaults to the client's setting.
    pub timeout: Option<Duration>,
}

impl SetOptions {
    /// Records why the model stopped, in the provider's terms such as `stop` or `length`, as a
    /// media type parameter. Readers get it from
    /// [`Verified::finish_reason`](crate::Verified::finish_reason).
    ///
    /// This is unnecessary if the output is a provider's complete response, which includes the
    /// reason.
    ///
    /// # Errors
    /// [`FieldError`] if `reason` is not a single word.
    pub fn with_finish_reason(mut self, reason: &str) -> Result<Self, FieldError> {
        let parameter = finish_reason::parameter(reason)?;
        self.media_type.get_or_insert_default().push_str(&parameter);
        Ok(self)
    }
}

/// Options for a state change.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangeOptions {
    /// The stage to await. Defaults to `Sealed`.
    pub wait_for: Option<WaitFor>,
    /// Timeout of the call. Defaults to the client's setting.
    pub timeout: Option<Duration>,
}

/// A point in the ledger's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// Immediately after this entry, at the entry's time.
    After(Seq),
    /// At this time, after all entries that are not later.
    At(Micros),
}

/// Converts to the protobuf value.
pub(crate) fn acknowledgement(wait_for: Option<WaitFor>) -> i32 {
    let acknowledgement = match wait_for {
        None => Acknowledgement::Unspecified,
        Some(WaitFor::Committed) => Acknowledgement::Committed,
        Some(WaitFor::Sealed) => Acknowledgement::Sealed,
    };
    acknowledgement.into()
}
