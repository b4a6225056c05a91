//! A single call: attempts across the endpoints until a response is verified or the deadline
//! passes.
//!
//! All attempts carry the same request id. An attempt with an unknown outcome may have taken
//! effect, so after one the id is never replaced, and a call that gives up reports the unknown
//! outcome.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::fmt;
use std::time::Duration;

use candor_ledger::ids::{RequestId, Seq, TreeSize};
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::internal::BACKUP_BEHIND;
use candor_proto::{Effect, ErrorCode, error_domain, error_metadata, header};
use tokio::time::Instant;
use tonic::{Code, Response, Status};
use tonic_types::StatusExt;

use crate::error::{Error, VerificationError};
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::{NodeChannel, invalid_field};
use crate::transport::inner::Inner;
use crate::transport::retry::Backoff;

/// Maximum number of times that a call replaces its id. The first replacement uses the ledger time
/// just learned. Another is needed only if that time moves by more than its tolerance within one
/// round trip.
const ID_REPLACEMENTS_MAX: u32 = 3;

/// Minimum remaining time for a retry. A node reserves 20 ms of a deadline for the response, and an
/// attempt that is cut off in flight turns a known outcome into an unknown one.
pub(crate) const RETRY_TIME_MIN: Duration = Duration::from_millis(50);

/// The least time after which a node counts as silent. A new connection to a distant one takes that.
const SILENCE_MIN: Duration = Duration::from_millis(200);

/// A request ID, with what its earlier attempts may have done.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrackedId {
    pub(crate) id: RequestId,
    pub(crate) may_have_applied: bool,
}

/// Whether a successful call changes state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// A lost attempt changes nothing that matters to the caller.
    Read,
    /// A lost attempt may have taken effect.
    Change,
}

/// The verified result of a call.
#[derive(Debug)]
pub(crate) struct CallResult<A> {
    pub(crate) value: A,
    /// The endpoint that responded.
    pub(crate) endpoint: String,
    /// Whether an earlier attempt with the same id has an unknown outcome.
    pub(crate) tried_before: bool,
}

impl Inner {
    pub(crate) fn new_id(&self) -> TrackedId {
        TrackedId {
            id: self.ids.generate(&self.env),
            may_have_applied: false,
        }
    }

    /// Like [`Self::call_with`], with a new request ID.
    pub(crate) fn call<R, A, SF, VF>(
        &self,
        kind: CallKind,
        deadline: Instant,
        send: impl Fn(NodeChannel, RequestId) -> SF + Send,
        verify: impl Fn(NodeChannel, RequestId, R) -> VF + Send,
    ) -> impl Future<Output = Result<CallResult<A>, Error>>
    where
        SF: Future<Output = Result<Response<R>, Status>> + Send,
        VF: Future<Output = Result<A, VerificationError>> + Send,
    {
        self.call_with(self.new_id(), kind, deadline, send, verify)
    }

    /// Retries until `verify` accepts a response.
    ///
    /// `send` makes one attempt. `verify` checks a response and may send further requests to the
    /// same endpoint.
    pub(crate) async fn call_with<R, A, SF, VF>(
        &self,
        id: TrackedId,
        kind: CallKind,
        deadline: Instant,
        send: impl Fn(NodeChannel, RequestId) -> SF + Send,
        verify: impl Fn(NodeChannel, RequestId, R) -> VF + Send,
    ) -> Result<CallResult<A>, Error>
    where
        SF: Future<Output = Result<Response<R>, Status>> + Send,
        VF: Future<Output = Result<A, VerificationError>> + Send,
    {
        if let Some(config) = &self.config
            && config.claim_check()
        {
            config.check(&self.endpoints, &self.tenant).await;
        }

        let mut attempts = Attempts::new(self, id, kind, deadline);
        loop {
            self.ensure_trusted()?;
            let channel = attempts.channel()?;
            let id = attempts.id;

            let outcome = tokio::select! {
                biased;
                response = send(channel.clone(), id) => Ok(response),
                failure = attempts.wait_for_timeout(&channel) => Err(failure),
            };
            let failure = match outcome {
                Err(failure) => failure,
                Ok(Err(status)) => AttemptError::from_status(&status, &channel),
                Ok(Ok(response)) => {
                    let leader = leader_address(&response);
                    if kind == CallKind::Change {
                        self.observe_backup(response.metadata().contains_key(BACKUP_BEHIND));
                    }
                    match verify(channel.clone(), id, response.into_inner()).await {
                        Ok(value) => {
                            self.budget.deposit();
                            self.endpoints
                                .record_response(channel.index, leader.as_deref());
                            let tried_before = attempts.may_have_applied;
                            return Ok(CallResult {
                                value,
                                endpoint: channel.uri,
                                tried_before,
                            });
                        }
                        Err(error) => AttemptError::Verification(error),
                    }
                }
            };

            attempts.after_failure(failure, &channel).await?;
        }
    }

    /// Makes a read-only call.
    pub(crate) async fn read<R, A, SF, VF>(
        &self,
        deadline: Option<Instant>,
        send: impl Fn(NodeChannel, RequestId) -> SF + Send,
        verify: impl Fn(NodeChannel, RequestId, R) -> VF + Send,
    ) -> Result<A, Error>
    where
        SF: Future<Output = Result<Response<R>, Status>> + Send,
        VF: Future<Output = Result<A, VerificationError>> + Send,
    {
        let deadline = deadline.unwrap_or_else(|| self.deadline(None));
        let result = self.call(CallKind::Read, deadline, send, verify).await?;
        Ok(result.value)
    }
}

/// Returns the leader's address if the node forwarded the request to it.
fn leader_address<R>(response: &Response<R>) -> Option<String> {
    let address = response.metadata().get(header::LEADER)?;
    Some(address.to_str().ok()?.to_owned())
}

/// The reason why an attempt failed.
enum AttemptError {
    /// The response was not accepted.
    Verification(VerificationError),
    /// A node or the transport returned an error.
    Status {
        code: Option<ErrorCode>,
        /// The error code as text, even if this version does not know it, or else the gRPC status.
        name: String,
        effect: Effect,
        retriable: bool,
        /// Whether the time ran out without an answer from a node.
        is_timeout: bool,
        /// The endpoint that returned the error. `None` if `message` is ours and already names it.
        endpoint: Option<String>,
        message: String,
        field: Option<String>,
        leader: Option<String>,
        ledger_time: Option<Micros>,
        wait: Duration,
    },
}

impl AttemptError {
    fn lost(message: String) -> Self {
        Self::Status {
            code: None,
            name: "NO_ANSWER".to_owned(),
            effect: Effect::Unknown,
            retriable: true,
            is_timeout: true,
            endpoint: None,
            message,
            field: None,
            leader: None,
            ledger_time: None,
            wait: Duration::ZERO,
        }
    }

    fn missed_deadline(&self) -> bool {
        matches!(
            self,
            Self::Status {
                code: Some(ErrorCode::DeadlinePassed),
                ..
            }
        )
    }

    fn is_unauthenticated(&self) -> bool {
        matches!(
            self,
            Self::Status {
                code: Some(ErrorCode::Unauthenticated),
                ..
            }
        )
    }

    fn is_timeout(&self) -> bool {
        matches!(
            self,
            Self::Status {
                is_timeout: true,
                ..
            }
        )
    }

    fn from_status(status: &Status, channel: &NodeChannel) -> Self {
        let details = status.get_error_details();
        let info = details
            .error_info()
            .filter(|info| info.domain == error_domain::CANDOR);
        let code = info.and_then(|info| ErrorCode::parse(&info.reason));
        let metadata_value = |key| info.and_then(|info| info.metadata.get(key));

        let message = status.message().to_owned();
        if metadata_value(error_metadata::ERASED).is_some_and(|value| value == "true") {
            return Self::Verification(VerificationError::Final(Error::Erased { message }));
        }

        let wait = details.retry_info().and_then(|retry| retry.retry_delay);
        let (effect, retriable) = match code {
            Some(code) => (code.effect(), code.is_retriable()),
            None => (transport_effect(status), transport_retriable(status.code())),
        };
        // Tonic reports an expired `grpc-timeout` as cancelled.
        let is_timeout =
            info.is_none() && matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded);

        Self::Status {
            code,
            name: info.map_or_else(|| grpc_name(status.code()), |info| info.reason.clone()),
            effect,
            retriable,
            is_timeout,
            endpoint: (!channel.is_local).then(|| channel.uri.clone()),
            message,
            field: invalid_field(&details),
            leader: metadata_value(error_metadata::LEADER_ADDRESS).cloned(),
            ledger_time: metadata_value(error_metadata::LEDGER_TIME)
                .and_then(|time| Micros::parse(time).ok()),
            wait: wait.unwrap_or_default(),
        }
    }
}

/// Classifies a transport error. An attempt that never connected had no effect; for any other the
/// effect is unknown.
fn transport_effect(status: &Status) -> Effect {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return Effect::None;
        }
        cause = error.source();
    }
    Effect::Unknown
}

fn transport_retriable(code: Code) -> bool {
    matches!(
        code,
        Code::Aborted
            | Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Internal
            | Code::ResourceExhausted
            | Code::Unavailable
            | Code::Unknown
    )
}

/// Formats a gRPC code, for example `Code::PermissionDenied` as `PERMISSION_DENIED`.
fn grpc_name(code: Code) -> String {
    let mut name = String::new();
    for char in format!("{code:?}").chars() {
        if char.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(char.to_ascii_uppercase());
    }
    name
}

/// The retry state of one call.
struct Attempts<'a> {
    inner: &'a Inner,
    kind: CallKind,
    deadline: Instant,
    id: RequestId,
    id_replacements: u32,
    /// Whether an attempt with this id may have taken effect.
    may_have_applied: bool,
    /// Index of the endpoint for the next attempt.
    next: usize,
    /// Attempts since the last backoff.
    in_round: usize,
    /// Endpoints whose responses failed verification. This call does not use them again.
    excluded: BTreeSet<usize>,
    /// The time after which a node that answers nothing is left, and how many have been.
    silence_max: Duration,
    silent_nodes: usize,
    backoff: Backoff,
    failures: Failures,
}

/// The failures to report if the call gives up, most serious first.
#[derive(Default)]
struct Failures {
    unproven: Option<(String, Unproven)>,
    stale: Option<(TreeSize, String)>,
    withheld: Option<Seq>,
    last: Option<String>,
}

impl<'a> Attempts<'a> {
    fn new(inner: &'a Inner, id: TrackedId, kind: CallKind, deadline: Instant) -> Self {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let silence_max = (timeout / 3).min(inner.attempt_timeout / 5);
        Self {
            inner,
            kind,
            deadline,
            id: id.id,
            id_replacements: 0,
            may_have_applied: id.may_have_applied,
            next: inner.endpoints.preferred(),
            in_round: 0,
            excluded: BTreeSet::new(),
            silence_max: silence_max.max(SILENCE_MIN),
            silent_nodes: 0,
            backoff: Backoff::default(),
            failures: Failures::default(),
        }
    }

    /// Returns the channel for the next attempt.
    ///
    /// # Errors
    /// Fails if no time is left.
    fn channel(&mut self) -> Result<NodeChannel, Error> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        let is_retry = self.failures.last.is_some();
        if remaining.is_zero() || (is_retry && remaining < RETRY_TIME_MIN) {
            return Err(self.give_up());
        }

        self.in_round += 1;
        let mut channel = self
            .inner
            .endpoints
            .channel(self.next, remaining.min(self.inner.attempt_timeout));
        channel.known = self.inner.checkpoints.newest();
        Ok(channel)
    }

    /// Returns once an attempt has timed out, or its node has fallen silent.
    #[compiled_once]
    async fn wait_for_timeout(&mut self, channel: &NodeChannel) -> AttemptError {
        // A cluster that works has fewer silent nodes than others. If more seem so, the network is
        // slow, and leaving one would only start the request over.
        let may_leave = self.silent_nodes < self.inner.endpoints.len() / 2;
        tokio::select! {
            biased;
            () = tokio::time::sleep(channel.timeout) => {}
            () = channel.silence(self.silence_max), if may_leave => self.silent_nodes += 1,
        }
        AttemptError::lost(format!("`{}` timed out", channel.uri))
    }

    /// Decides what to do after a failed attempt, and backs off if necessary.
    ///
    /// # Errors
    /// Returns the caller's error if there will be no further attempt.
    async fn after_failure(
        &mut self,
        failure: AttemptError,
        channel: &NodeChannel,
    ) -> Result<(), Error> {
        tracing::debug!(endpoint = channel.uri, request_id = %self.id, trouble = %failure, "attempt failed");

        // The token file may have been replaced just before the old token was revoked.
        let inner = self.inner;
        if let Some(config) = &inner.config
            && failure.is_unauthenticated()
        {
            config.check(&inner.endpoints, &inner.tenant).await;
            if inner.endpoints.token() != channel.token {
                return Ok(());
            }
        }

        // This attempt had too little time left, so the earlier errors are more informative.
        if failure.missed_deadline() && self.failures.last.is_some() {
            return Err(self.give_up());
        }

        // An attempt that the deadline cut short says less than the error before it. Its timeout can
        // arrive before that deadline, because a node that forwards a call gives the leader less time.
        let had_less_time = channel.timeout < self.inner.attempt_timeout;
        let is_cut_short = had_less_time && failure.is_timeout();
        if !is_cut_short || self.failures.last.is_none() {
            self.failures.last = Some(failure.to_string());
        }

        match failure {
            AttemptError::Verification(error) => self.after_rejected_response(error, channel).await,
            AttemptError::Status {
                code: Some(code @ (ErrorCode::RequestIdAhead | ErrorCode::RequestIdStale)),
                ledger_time,
                ..
            } => self.after_bad_id(code, ledger_time).await,
            AttemptError::Status {
                retriable: false,
                name,
                message,
                field,
                effect,
                ..
            } => {
                self.may_have_applied |= effect == Effect::Unknown;
                if self.outcome_is_unknown() {
                    return Err(self.give_up());
                }

                let endpoint = channel.shown_uri();
                Err(Error::Rejected {
                    code: name,
                    message,
                    field,
                    endpoint,
                })
            }
            AttemptError::Status {
                code,
                effect,
                leader,
                wait,
                ..
            } => {
                if code.is_none() || code == Some(ErrorCode::OutcomeUnknown) {
                    self.inner.endpoints.leave(channel.index);
                }
                self.may_have_applied |= effect == Effect::Unknown;

                // Each node has retried by itself, and all of them share the archive.
                if code == Some(ErrorCode::ArchiveUnavailable)
                    && self.in_round >= self.inner.endpoints.len()
                {
                    return Err(self.give_up());
                }

                let leader = leader
                    .and_then(|address| self.inner.endpoints.learn(&address))
                    .filter(|index| *index != channel.index);
                self.prepare_retry(leader, channel, wait).await
            }
        }
    }

    async fn after_rejected_response(
        &mut self,
        rejection: VerificationError,
        channel: &NodeChannel,
    ) -> Result<(), Error> {
        // An unverified response says nothing about whether the request took effect.
        self.may_have_applied = true;
        match rejection {
            // The change was made, so its caller must not repeat it as a new one.
            VerificationError::Final(error @ Error::Memory { .. }) if self.outcome_is_unknown() => {
                self.failures.last = Some(format!("UNPROVEN: {error}"));
                return Err(self.give_up());
            }
            VerificationError::Final(error) => return Err(error),
            VerificationError::Misbehaviour(proof) => return Err(self.inner.distrust(*proof)),
            VerificationError::Behind { received, known } => {
                let problem = format!("`{}` is behind the known size {known}", channel.uri);
                self.failures.stale = Some((received, problem));
            }
            VerificationError::ProofUnavailable(_) => {}
            VerificationError::TooOld { received, sealed } => {
                let problem = format!("`{}` returned a checkpoint sealed at {sealed}", channel.uri);
                self.failures.stale = Some((received, problem));
            }
            VerificationError::Withheld { write_seq } => self.failures.withheld = Some(write_seq),
            VerificationError::Unproven(problem) => {
                tracing::warn!(endpoint = channel.uri, %problem, "response failed verification");
                let penalties = &self.inner.penalties;
                penalties.add(Some(&channel.uri), problem.to_string());
                self.failures.unproven = Some((channel.uri.clone(), problem));
                self.excluded.insert(channel.index);
            }
        }
        self.prepare_retry(None, channel, Duration::ZERO).await
    }

    /// Handles a rejected request id. An id that was sent only once had no effect, and is replaced
    /// by one with the ledger's time. An id with an earlier attempt may have taken effect, or still
    /// may.
    async fn after_bad_id(
        &mut self,
        code: ErrorCode,
        ledger_time: Option<Micros>,
    ) -> Result<(), Error> {
        let inner = self.inner;
        if let Some(ledger_time) = ledger_time {
            inner.ids.learn(ledger_time, inner.env.now());
        }

        if self.may_have_applied {
            return match code {
                // The ledger time advances, and an earlier attempt may still arrive.
                ErrorCode::RequestIdAhead => self.pause(Duration::ZERO).await,
                _ => Err(self.give_up()),
            };
        }

        if self.id_replacements == ID_REPLACEMENTS_MAX {
            return Err(self.give_up());
        }
        self.id_replacements += 1;
        self.id = inner.ids.generate(&inner.env);
        Ok(())
    }

    /// Selects the reported leader, or else the next endpoint. Backs off after a full round.
    async fn prepare_retry(
        &mut self,
        leader: Option<usize>,
        channel: &NodeChannel,
        wait: Duration,
    ) -> Result<(), Error> {
        let count = self.inner.endpoints.len();
        let others = (1..=count).map(|step| (channel.index + step) % count);
        let next = leader
            .into_iter()
            .chain(others)
            .find(|index| !self.excluded.contains(index));
        let Some(next) = next else {
            return Err(self.give_up());
        };
        if !self.inner.budget.withdraw() {
            return Err(self.give_up());
        }

        self.next = next;
        if self.in_round < count && wait.is_zero() {
            return Ok(());
        }
        self.in_round = 0;
        self.pause(wait).await
    }

    /// # Errors
    /// Fails if the deadline would pass during the backoff.
    async fn pause(&mut self, at_least: Duration) -> Result<(), Error> {
        let wait = self.backoff.next(&self.inner.env, at_least);
        if Instant::now() + wait + RETRY_TIME_MIN >= self.deadline {
            return Err(self.give_up());
        }
        tokio::time::sleep(wait).await;
        Ok(())
    }

    fn outcome_is_unknown(&self) -> bool {
        self.may_have_applied && self.kind == CallKind::Change
    }

    fn give_up(&mut self) -> Error {
        let failures = std::mem::take(&mut self.failures);
        let last = failures
            .last
            .unwrap_or_else(|| "the deadline had passed".to_owned());
        if self.outcome_is_unknown() {
            let request_id = self.id;
            // A response arrived but failed verification, which is what the caller must
            // investigate.
            let last = match failures.unproven {
                Some((endpoint, problem)) => format!("UNPROVEN: `{endpoint}`: {problem}"),
                None => last,
            };
            return Error::OutcomeUnknown { request_id, last };
        }

        if let Some((endpoint, problem)) = failures.unproven {
            Error::Unproven { endpoint, problem }
        } else if let Some((seen, problem)) = failures.stale {
            Error::Stale { seen, problem }
        } else if let Some(write_seq) = failures.withheld {
            Error::Withheld { write_seq }
        } else {
            Error::Unavailable { last }
        }
    }
}

/// The failure after which a call gave up. The released variants of [`Error`] hold it only as the
/// text that `AttemptError` displays.
#[derive(Clone, Copy, Debug)]
pub struct LastFailure<'a>(&'a str);

impl LastFailure<'_> {
    /// Returns the code with which the attempt itself failed.
    pub fn code(self) -> Option<ErrorCode> {
        let (name, _) = self.0.split_once(": ")?;
        ErrorCode::parse(name)
    }

    /// Returns whether the attempt failed with this code, or a request that it depended on did, such
    /// as that for a consistency proof.
    pub fn involves(self, code: ErrorCode) -> bool {
        self.0.contains(code.as_str())
    }
}

impl Error {
    /// Returns whether a read failed because it needs entries from an archive that is unreachable.
    pub(crate) fn is_archive_outage(&self) -> bool {
        let last = self.last_failure();
        last.is_some_and(|last| last.involves(ErrorCode::ArchiveUnavailable))
    }

    /// Returns the last failure of a call that gave up retrying.
    pub(crate) fn last_failure(&self) -> Option<LastFailure<'_>> {
        match self {
            Self::Unavailable { last } | Self::OutcomeUnknown { last, .. } => {
                Some(LastFailure(last))
            }
            _ => None,
        }
    }
}

// `LastFailure` reads the code back from this format.
impl fmt::Display for AttemptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status {
                name,
                endpoint: Some(endpoint),
                message,
                ..
            } => write!(f, "{name}: `{endpoint}`: {message}"),
            Self::Status { name, message, .. } => write!(f, "{name}: {message}"),
            Self::Verification(error) => fmt::Display::fmt(error, f),
        }
    }
}
