//! The single mapping from errors to gRPC statuses. `candor_proto` defines the codes and their
//! statuses, and `docs/reference/errors.md` explains them.

use std::collections::BTreeMap;
use std::time::Duration;

use candor_ledger::rules::ViewError;
pub use candor_proto::ErrorCode;
use candor_proto::{error_domain, error_metadata};
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::data::store::{ArchiveError, StoreError};

/// An API error that converts to a gRPC status.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The stable code.
    pub code: ErrorCode,
    /// A human-readable message.
    pub message: String,
    /// The request field at fault.
    pub field: Option<String>,
    /// Details that belong to the code.
    pub metadata: BTreeMap<String, String>,
}

impl ApiError {
    /// Creates an error without a field.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            field: None,
            metadata: BTreeMap::new(),
        }
    }

    /// Creates an `INVALID_FIELD` error.
    pub fn field(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self::at(ErrorCode::InvalidField, field, message)
    }

    /// Creates an error with any code about one field.
    pub fn at(code: ErrorCode, field: impl Into<String>, message: impl Into<String>) -> Self {
        let field = field.into();
        let message = message.into();
        let mut error = Self::new(code, format!("`{field}`: {message}"));
        error.field = Some(field);
        error
    }

    /// Adds a metadata entry.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<MetadataValue>) -> Self {
        self.metadata.insert(key.to_owned(), value.into().0);
        self
    }
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        let mut details = ErrorDetails::new();
        #[expect(
            clippy::disallowed_types,
            reason = "tonic-types accepts no other map, and encodes it immediately"
        )]
        let metadata: std::collections::HashMap<_, _> = error.metadata.into_iter().collect();
        details.set_error_info(error.code.as_str(), error_domain::CANDOR, metadata);

        if let Some(field) = error.field {
            details.add_bad_request_violation(field, error.message.clone());
        }
        if let Some(after) = retry_after(error.code) {
            details.set_retry_info(Some(after));
        }
        Status::with_error_details(error.code.grpc(), error.message, details)
    }
}

/// The reason why a submitted operation has no outcome. Only after [`SubmitError::Unknown`] may it
/// have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// No majority agrees with the clock of this leader, or of any other member.
    #[error("no majority of the members agrees with the leader's clock")]
    ClockUnsure,
    /// The leader's clock made a large step that no operator has accepted.
    #[error("the server's clock made a large step: run `candor cluster status` for details")]
    ClockStepped,
    /// This leader cannot reach enough members to commit.
    #[error(
        "a majority of the members is missing: {}",
        describe_unreachable(silent)
    )]
    NoMajority {
        /// The unreachable members.
        silent: Vec<u64>,
    },
    /// Another node is the leader, or there is none.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, as far as this node knows.
        leader: Option<u64>,
    },
    /// The queue has reached its limit of operations or bytes.
    #[error("the queue is full")]
    QueueFull,
    /// This leader's disk is nearly full.
    #[error("the ledger's disk is nearly full: no new data is recorded until space is freed")]
    StorageFull,
    /// A write to this leader's disk has stalled.
    #[error("the ledger's disk has stalled: nothing is recorded until the write completes")]
    StorageSlow,
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopping,
    /// The operation was proposed, but it is unknown whether it was committed.
    #[error("the outcome is unknown")]
    Unknown,
}

/// Formats "node 2 is unreachable" for any number of nodes.
pub(crate) fn describe_unreachable(nodes: &[u64]) -> String {
    match nodes {
        [] => "too few members are reachable".to_owned(),
        [node] => format!("node {node} is unreachable"),
        [others @ .., last] => {
            let others: Vec<String> = others.iter().map(u64::to_string).collect();
            format!("nodes {} and {last} are unreachable", others.join(", "))
        }
    }
}

impl From<SubmitError> for ApiError {
    fn from(error: SubmitError) -> Self {
        let message = error.to_string();
        match error {
            SubmitError::ClockUnsure | SubmitError::ClockStepped => {
                Self::new(ErrorCode::ClockUnsure, message)
            }
            SubmitError::NoMajority { .. } | SubmitError::NotLeader { leader: None } => {
                Self::new(ErrorCode::NoLeader, message)
            }
            SubmitError::NotLeader {
                leader: Some(leader),
            } => Self::new(ErrorCode::NotLeader, message).with(error_metadata::LEADER_ID, leader),
            SubmitError::StorageFull => Self::new(ErrorCode::StorageFull, message),
            SubmitError::StorageSlow => Self::new(ErrorCode::StorageSlow, message),
            SubmitError::QueueFull => Self::new(ErrorCode::QueueFull, message),
            SubmitError::Stopping => Self::new(ErrorCode::ShuttingDown, message),
            SubmitError::Unknown => Self::new(ErrorCode::OutcomeUnknown, message),
        }
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        let code = match error {
            StoreError::Beyond { .. } => ErrorCode::Behind,
            StoreError::Archive(ArchiveError::Damaged { .. }) => ErrorCode::ArchiveDamaged,
            StoreError::Archive(_) => ErrorCode::ArchiveUnavailable,
            _ => ErrorCode::StorageDamaged,
        };
        Self::new(code, error.to_string())
    }
}

impl From<ViewError> for ApiError {
    fn from(error: ViewError) -> Self {
        tracing::error!(%error, "cannot read the state");
        Self::new(ErrorCode::StorageDamaged, error.to_string())
    }
}

/// The value of an error's metadata entry.
#[derive(Clone, Debug)]
pub struct MetadataValue(String);

impl<T: std::fmt::Display> From<T> for MetadataValue {
    fn from(value: T) -> Self {
        Self(value.to_string())
    }
}

/// Returns how long a caller should wait before retrying. `None` means that it can retry
/// immediately or on another node, or that a retry is pointless.
fn retry_after(code: ErrorCode) -> Option<Duration> {
    match code {
        ErrorCode::QueueFull | ErrorCode::RulesMismatch | ErrorCode::NotSealed => {
            Some(Duration::from_millis(50))
        }
        ErrorCode::RateLimit
        | ErrorCode::ArchiveDamaged
        | ErrorCode::ArchiveUnavailable
        | ErrorCode::ClockUnsure
        | ErrorCode::NoLeader
        | ErrorCode::ShuttingDown => Some(Duration::from_millis(200)),
        ErrorCode::StorageFull | ErrorCode::StorageSlow => Some(Duration::from_secs(1)),
        _ => None,
    }
}
