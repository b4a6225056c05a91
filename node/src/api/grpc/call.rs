//! The context of one call: the caller, the deadline, and whether another node forwarded it.

use std::time::Duration;

use candor_ledger::time::Micros;
use candor_proto::header;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::api::principal::{Principal, Right};
use crate::error::{ApiError, ErrorCode};

/// The header that marks a forwarded call, which is never forwarded again.
pub(crate) const FORWARDED: &str = "candor-forwarded";
/// The bearer token's header.
pub const AUTHORIZATION: &str = "authorization";
/// gRPC's own deadline header: at most 8 digits and a unit.
pub const TIMEOUT: &str = "grpc-timeout";
/// Bounds of the time reserved for sending the response, which is a twentieth of the timeout. Each
/// hop reserves its own margin, so that a last-moment response from the leader arrives before the
/// forwarding node and the client time out.
const RESPONSE_MARGIN_MIN: Duration = Duration::from_millis(20);
const RESPONSE_MARGIN_MAX: Duration = Duration::from_millis(250);

/// The context of a call, derived from its headers.
#[derive(Clone, Debug)]
pub struct Call {
    /// The authenticated caller.
    pub principal: Principal,
    /// The caller's deadline, minus the time reserved for sending the response.
    pub deadline: Instant,
    /// Whether another node forwarded the call.
    pub forwarded: bool,
    /// The writes whose entries the caller has already verified, in ascending order.
    pub known_writes: Vec<u64>,
}

impl Call {
    /// Returns the tracing span of this call. It names the method and the caller, never a value or
    /// a token. Request IDs are in the spans of the operations.
    pub fn span(&self, method: &str) -> tracing::Span {
        let Principal { tenant, actor, .. } = &self.principal;
        let forwarded = self.forwarded;
        tracing::info_span!("call", method, tenant, actor, forwarded)
    }

    /// Checks that the principal has one of `rights` and that the deadline is valid.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`, `DEADLINE_MISSING`, `DEADLINE_PASSED`, `INVALID_FIELD` for a deadline longer
    /// than `max_timeout`.
    pub fn admit(
        metadata: &MetadataMap,
        principal: Principal,
        rights: &[Right],
        now: Instant,
        max_timeout: Duration,
    ) -> Result<Self, ApiError> {
        require_right(&principal, rights)?;
        let timeout = timeout(metadata)?;
        if timeout > max_timeout {
            let max_ms = max_timeout.as_millis();
            return Err(ApiError::field(
                "grpc-timeout",
                format!("expected at most {max_ms} ms"),
            ));
        }

        let remaining = time_to_respond(timeout).ok_or_else(|| {
            ApiError::new(
                ErrorCode::DeadlinePassed,
                "the deadline leaves no time to respond",
            )
        })?;
        Ok(Self {
            principal,
            deadline: now + remaining,
            forwarded: metadata.get(FORWARDED).is_some(),
            known_writes: known_writes(metadata),
        })
    }

    /// Ends the call by the time in [`header::NOT_AFTER`], if it has that header.
    pub(super) fn limit_deadline(
        mut self,
        metadata: &MetadataMap,
        now: Instant,
        wall: impl FnOnce() -> Micros,
    ) -> Result<Self, ApiError> {
        let Some(value) = metadata.get(header::NOT_AFTER) else {
            return Ok(self);
        };

        let expected = "expected a time such as 2026-05-14T10:00:00.000000Z";
        let end = value
            .to_str()
            .ok()
            .and_then(|text| Micros::parse(text).ok())
            .ok_or_else(|| ApiError::field(header::NOT_AFTER, expected))?;

        let remaining = Duration::from_micros(end.0.saturating_sub(wall().0));
        if remaining.is_zero() {
            let message = format!("the call was only valid until {end}");
            return Err(ApiError::new(ErrorCode::DeadlinePassed, message));
        }
        self.deadline = now + remaining.min(self.deadline.saturating_duration_since(now));
        Ok(self)
    }
}

fn known_writes(metadata: &MetadataMap) -> Vec<u64> {
    let mut known = metadata
        .get_bin(header::KNOWN_WRITES)
        .and_then(|value| value.to_bytes().ok())
        .map(|value| header::read_known_writes(&value))
        .unwrap_or_default();
    known.sort_unstable();
    known
}

/// Subtracts the response margin from a timeout. Returns `None` if nothing remains.
pub(super) fn time_to_respond(timeout: Duration) -> Option<Duration> {
    let margin = (timeout / 20).clamp(RESPONSE_MARGIN_MIN, RESPONSE_MARGIN_MAX);
    timeout.checked_sub(margin)
}

/// # Errors
/// `PERMISSION_DENIED` if the principal has none of these rights.
pub(crate) fn require_right(principal: &Principal, rights: &[Right]) -> Result<(), ApiError> {
    if rights.iter().any(|right| principal.may(*right)) {
        return Ok(());
    }
    Err(missing_right("this call", rights))
}

/// Returns the error for an action that needs one of these rights.
pub(super) fn missing_right(action: &str, rights: &[Right]) -> ApiError {
    let names: Vec<_> = rights.iter().map(|right| right.as_str()).collect();
    let flags = match rights.first() {
        Some(Right::Read | Right::Append) => "--for application".to_owned(),
        Some(Right::Write) => "--for officer".to_owned(),
        Some(Right::Audit) => "--for auditor".to_owned(),
        Some(Right::Operate | Right::Admin) => "--for operator".to_owned(),
        first => format!("--rights {}", first.map_or("RIGHT", |right| right.as_str())),
    };
    let mut message = format!(
        "{action} requires the right `{}`: an administrator can run `candor token create {flags} --actor NAME`",
        names.join("` or `")
    );
    // Erasing and closing a finding begin with a record too, and then need more.
    if rights.first() == Some(&Right::Append) {
        message.push_str(", or `--for officer` for somebody who also erases and resolves");
    }
    ApiError::new(ErrorCode::PermissionDenied, message)
}

/// Parses the `grpc-timeout` header of gRPC over HTTP/2: 1 to 8 digits and one of `HMSmun`.
pub(super) fn timeout(metadata: &MetadataMap) -> Result<Duration, ApiError> {
    let header = metadata.get(TIMEOUT).ok_or_else(|| {
        ApiError::new(
            ErrorCode::DeadlineMissing,
            "every call requires a deadline: set `grpc-timeout`",
        )
    })?;

    let malformed = || ApiError::field(TIMEOUT, "expected 1 to 8 digits and one of H M S m u n");
    let text = header.to_str().map_err(|_| malformed())?;
    let (digits, unit) = text
        .split_at_checked(text.len().saturating_sub(1))
        .ok_or_else(malformed)?;
    if digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(malformed());
    }

    let count: u64 = digits.parse().map_err(|_| malformed())?;
    Ok(match unit {
        "H" => Duration::from_hours(count),
        "M" => Duration::from_mins(count),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return Err(malformed()),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    fn admit(timeout: Option<&str>, right: Right) -> Result<Call, ApiError> {
        let mut metadata = MetadataMap::new();
        if let Some(timeout) = timeout {
            metadata.insert(TIMEOUT, timeout.parse().unwrap());
        }
        let principal = Principal::forwarded("acme".to_owned(), "a".to_owned(), vec![Right::Read]);
        let max_timeout = Duration::from_mins(1);
        Call::admit(&metadata, principal, &[right], Instant::now(), max_timeout)
    }

    #[test]
    fn a_call_needs_a_sensible_deadline() {
        for good in ["5S", "900m"] {
            assert!(!admit(Some(good), Right::Read).unwrap().forwarded);
        }

        for (timeout, code) in [
            (None, ErrorCode::DeadlineMissing),
            (Some("1m"), ErrorCode::DeadlinePassed),
            (Some("61S"), ErrorCode::InvalidField),
            (Some("5"), ErrorCode::InvalidField),
            (Some("+5S"), ErrorCode::InvalidField),
            (Some("123456789m"), ErrorCode::InvalidField),
        ] {
            let error = admit(timeout, Right::Read).unwrap_err();
            assert_eq!(error.code, code, "{timeout:?}");
        }
    }

    #[test]
    fn an_absolute_deadline_only_shortens_a_call() {
        let call = admit(Some("5S"), Right::Read).unwrap();
        let now = call.deadline.checked_sub(Duration::from_secs(4)).unwrap();
        let seconds = |end: String| {
            let mut metadata = MetadataMap::new();
            metadata.insert(header::NOT_AFTER, end.parse().unwrap());
            let wall = || Micros::from_millis(10_000);
            let limited = call.clone().limit_deadline(&metadata, now, wall);
            limited
                .map(|call| (call.deadline - now).as_secs())
                .map_err(|error| error.code)
        };
        let at = |ms| Micros::from_millis(ms).to_string();
        assert_eq!(seconds(at(12_000)), Ok(2));
        assert_eq!(seconds(at(99_000)), Ok(4));
        assert_eq!(seconds(at(10_000)), Err(ErrorCode::DeadlinePassed));
        assert_eq!(seconds("soon".to_owned()), Err(ErrorCode::InvalidField));
    }

    #[test]
    fn every_hop_reserves_time_for_the_response() {
        let millis =
            |ms| time_to_respond(Duration::from_millis(ms)).map(|remaining| remaining.as_millis());
        assert_eq!(millis(19), None);
        assert_eq!(millis(100), Some(80));
        assert_eq!(millis(2_000), Some(1_900));
        assert_eq!(millis(60_000), Some(59_750));
    }

    #[test]
    fn one_right_does_not_imply_another() {
        let denied = admit(Some("5S"), Right::Write).unwrap_err();
        assert_eq!(denied.code, ErrorCode::PermissionDenied);
        assert!(denied.message.contains("`write`"));
    }
}
