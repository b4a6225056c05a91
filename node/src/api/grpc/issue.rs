//! `candor.record.v1.IssueService`: a report's receipt, the end of evidence, and the outside proofs
//! of any file.

use std::time::Duration;

use candor_ledger::entry::reserved;
use candor_ledger::ids::Seq;
use candor_ledger::internal::issued;
use candor_ledger::rules::{self, Index, Key, Operation, Prefix};
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::record_v1::issue_service_server::IssueService;
use candor_proto::record_v1::{
    FindHeadRequest, FindHeadResponse, PollRoundRequest, PollRoundResponse, RecordEndRequest,
    RecordEndResponse, RecordReportRequest, RecordReportResponse, RequestRoundRequest,
    RequestRoundResponse, RoundState,
};
use tokio::time::timeout_at;

use super::audit::no_entries;
use super::cache::ProofOptions;
use super::call::Call;
use super::{Api, Rounds, convert};
use crate::api::drain::wait_for_stop;
use crate::env::Env;
use crate::env::gate::WriteGate;
use crate::error::{ApiError, ErrorCode};

/// The longest that a poll waits. It is well within a client's timeout for one attempt.
const POLL_WAIT: Duration = Duration::from_millis(500);

impl<E: Env> Api<E> {
    async fn record_report(
        &self,
        call: &Call,
        request: RecordReportRequest,
    ) -> Result<RecordReportResponse, ApiError> {
        let operation = issued::operation(&digest(&request.digest)?);
        let seq = self.issue(call, &request.request_id, operation).await?;
        Ok(RecordReportResponse { seq })
    }

    async fn record_end(
        &self,
        call: &Call,
        request: RecordEndRequest,
    ) -> Result<RecordEndResponse, ApiError> {
        let subject = convert::subject(&request.subject, "subject")?;
        let operation = issued::end_operation(&subject, digest(&request.digest)?)
            .ok_or_else(|| ApiError::field("subject", "is no case, model or fingerprint"))?;

        // Whoever may only read must not bring a subject into being.
        self.cluster.require_ready_leader().await?;
        let tenant = &call.principal.tenant;
        rules::lifecycle(&*self.ledger.state.read(), tenant, &subject)?.ok_or_else(no_entries)?;
        self.require_lifecycle_in_period(call, &subject).await?;

        let seq = self.issue(call, &request.request_id, operation).await?;
        Ok(RecordEndResponse { seq })
    }

    /// Appends an entry for a file, and returns its position.
    async fn issue(
        &self,
        call: &Call,
        request_id: &str,
        operation: Operation,
    ) -> Result<u64, ApiError> {
        if self.is_copy() {
            let message = "this directory is a copy, and an entry could start a second history";
            return Err(ApiError::new(ErrorCode::PermissionDenied, message));
        }

        let stage = ProofOptions::new(0, 0, Acknowledgement::Committed).stage;
        let submitted = self.submit(call, request_id, operation, stage).await?;
        let (recorded, _) = self.describe_entry(submitted, None)?;
        Ok(recorded.seq)
    }

    #[expect(clippy::unused_async, reason = "`methods!` awaits every method")]
    async fn request_round(
        &self,
        _: &Call,
        request: RequestRoundRequest,
    ) -> Result<RequestRoundResponse, ApiError> {
        self.cluster.require_leader()?;
        let env = &self.cluster.env;
        let size = request
            .size
            .min(self.ledger.applying.borrow().size.0)
            .max(1);

        let mut state = RoundState::NoAnchor;
        if !self.is_copy() {
            self.rounds.send_modify(|rounds| {
                state = rounds.request(size, request.is_expected, env.monotonic());
            });
        }

        // The anchor of a directory at rest starts only once it may write.
        if state == RoundState::Pending
            && let Some(gate) = env.gate()
        {
            gate.wake();
        }
        Ok(RequestRoundResponse {
            state: state.into(),
        })
    }

    async fn poll_round(
        &self,
        call: &Call,
        request: PollRoundRequest,
    ) -> Result<PollRoundResponse, ApiError> {
        self.cluster.require_leader()?;
        let env = &self.cluster.env;
        self.rounds.send_modify(|rounds| {
            rounds.finish(request.finished, request.has_failed, env.monotonic());
        });

        let mut changes = self.rounds.subscribe();
        let wanted = async { changes.wait_for(Rounds::is_wanted).await.is_ok() };
        tokio::select! {
            biased;
            _ = timeout_at(call.deadline.min(env.monotonic() + POLL_WAIT), wanted) => {}
            () = wait_for_stop(self.readiness.stopping.clone()) => {}
        }

        let mut size = None;
        self.rounds
            .send_modify(|rounds| size = rounds.start(env.monotonic()));
        Ok(PollRoundResponse {
            size: size.unwrap_or(0),
        })
    }

    /// The index lists the newest record first, so the oldest after a position takes a binary search.
    #[expect(clippy::unused_async, reason = "`methods!` awaits every method")]
    async fn find_head(
        &self,
        _: &Call,
        request: FindHeadRequest,
    ) -> Result<FindHeadResponse, ApiError> {
        let mut found = None;
        let mut low = request.after;
        let mut high = self.ledger.applying.borrow().size.0;
        while low < high {
            let middle = low.midpoint(high);
            match self.newest_head_before(Seq(middle + 1))? {
                Some(Seq(seq)) if seq > request.after => {
                    found = Some(seq);
                    high = seq;
                }
                _ => low = middle + 1,
            }
        }
        Ok(FindHeadResponse { seq: found })
    }

    fn newest_head_before(&self, seq: Seq) -> Result<Option<Seq>, ApiError> {
        let prefix = Prefix::indexed(reserved::TENANT, Index::Kind, reserved::HEAD);
        let start = Key::Indexed {
            tenant: reserved::TENANT.to_owned(),
            by: Index::Kind,
            name: reserved::HEAD.to_owned(),
            seq,
        };
        let keys = self.ledger.state.read().keys(&prefix, Some(&start), 1)?;
        Ok(match keys.first() {
            Some(Key::Indexed { seq, .. }) => Some(*seq),
            _ => None,
        })
    }

    fn is_copy(&self) -> bool {
        self.cluster.env.gate().is_some_and(WriteGate::is_copy)
    }
}

fn digest(bytes: &[u8]) -> Result<[u8; 32], ApiError> {
    bytes
        .try_into()
        .map_err(|_| ApiError::field("digest", "expected 32 bytes"))
}

methods! {
    impl IssueService in "candor.record.v1";
    record_report(RecordReportRequest) -> RecordReportResponse;
    record_end(RecordEndRequest) -> RecordEndResponse;
    request_round(RequestRoundRequest) -> RequestRoundResponse;
    poll_round(PollRoundRequest) -> PollRoundResponse;
    find_head(FindHeadRequest) -> FindHeadResponse;
}
