//! The steps that requests share: the test's gate, the rules, sealing and error statuses.

use std::collections::HashMap;

use candor_ledger::entry::Subject;
use candor_ledger::ids::RequestId;
use candor_ledger::rules::{Operation, Outcome, RecordedResponse, Request};
use candor_proto::audit_v1::{Acknowledgement, CheckpointProof, Recorded};
use candor_proto::{ErrorCode, error_domain, error_metadata, timestamp};
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt};

use super::{ACTOR, MockCluster, TENANT};

impl MockCluster {
    /// Builds an error status like a node does.
    pub fn refused(&self, code: ErrorCode) -> Status {
        self.refused_with(code, &[])
    }

    pub fn refused_with(&self, code: ErrorCode, facts: &[(&str, &str)]) -> Status {
        let time = self.now.to_string();
        let time = (error_metadata::LEDGER_TIME, time.as_str());
        let facts: HashMap<_, _> = facts
            .iter()
            .copied()
            .chain([time])
            .map(|(key, fact)| (key.to_owned(), fact.to_owned()))
            .collect();
        let details = ErrorDetails::with_error_info(code.as_str(), error_domain::CANDOR, facts);
        Status::with_error_details(code.grpc(), "injected by the test", details)
    }

    /// Logs a request, and lets the test's gate fail it.
    pub(super) fn enter(&mut self, method: &str, request: Option<&Request>) -> Result<(), Status> {
        if let Some(request) = request {
            self.requests.push((method.to_owned(), request.request_id));
        }

        // The hook is taken out while it runs, because it borrows the whole cluster.
        let Some(mut gate) = self.gate.take() else {
            return Ok(());
        };
        let refused = gate(self, method, request);
        self.gate = Some(gate);
        refused.map_or(Ok(()), Err)
    }

    /// Chooses the checkpoint for a response: the known one if it is large and recent enough, else
    /// the latest, else a new one.
    pub(super) fn choose_checkpoint(
        &mut self,
        known: u64,
        covers: u64,
        max_age_ms: u64,
    ) -> Option<u64> {
        let is_usable = |cluster: &Self, size: u64| {
            let fresh_until = cluster.entry(size - 1).time.plus_millis(max_age_ms);
            covers < size && fresh_until >= cluster.now
        };
        if self.notes.contains_key(&known) && is_usable(self, known) {
            return Some(known);
        }

        let newest = self.sealed_size();
        if is_usable(self, newest) {
            return Some(newest);
        }
        self.seals.then(|| self.seal())
    }

    pub(super) fn recorded(
        &self,
        seq: u64,
        size: u64,
        subject: &Subject,
        replayed: bool,
    ) -> Recorded {
        let proof = self.proof(seq, size);
        let acknowledgement = if proof.size == 0 {
            Acknowledgement::Committed
        } else {
            Acknowledgement::Sealed
        };
        Recorded {
            seq,
            acknowledgement: acknowledgement.into(),
            subject: subject.to_string(),
            ledger_time: Some(timestamp(self.now.0)),
            replayed,
            proof: Some(proof),
        }
    }

    /// Applies a state-changing request and waits for the requested stage.
    pub(super) fn change(
        &mut self,
        method: &str,
        request_id: &str,
        subject: &Subject,
        operation: Operation,
        (wait_for, known): (Acknowledgement, u64),
    ) -> Result<(RecordedResponse, Recorded, Option<CheckpointProof>), Status> {
        let request = Request {
            tenant: TENANT.to_owned(),
            actor: ACTOR.to_owned(),
            request_id: RequestId::parse(request_id).unwrap(),
            operation,
        };

        self.enter(method, Some(&request))?;
        let answered = match self.request(request) {
            Outcome::Answered(answered) => answered,
            other => return Err(self.not_admitted(&other)),
        };
        self.enter(&format!("{method} decided"), None)?;

        let sealed = wait_for != Acknowledgement::Committed && self.seals;
        let size = if !sealed {
            0
        } else if answered.seq.0 < self.sealed_size() {
            self.sealed_size()
        } else {
            self.seal()
        };
        let recorded = self.recorded(answered.seq.0, size, subject, answered.replayed);
        let checkpoint = (size > 0).then(|| self.checkpoint(size, known));
        Ok((answered, recorded, checkpoint))
    }

    pub(super) fn not_admitted(&self, outcome: &Outcome) -> Status {
        match outcome {
            Outcome::RequestIdAhead { .. } => self.refused(ErrorCode::RequestIdAhead),
            Outcome::RequestIdReused { .. } => self.refused(ErrorCode::RequestIdReused),
            Outcome::RequestIdStale { .. } => self.refused(ErrorCode::RequestIdStale),
            other => Status::invalid_argument(format!("{other:?}")),
        }
    }
}
