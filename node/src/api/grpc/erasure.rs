//! Erases values: `RecordService.Erase`, and `candor.record.v1.ErasureService`.

use candor_ledger::rules::{EraseValue, Operation};
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::record_v1::erasure_service_server::ErasureService;
use candor_proto::record_v1::{
    BatchEraseRequest, BatchEraseResponse, EraseItem, EraseRequest, EraseResponse, EraseResult,
};

use super::cache::{ProofOptions, check_batch_size, is_proved, item_error, require_local_leader};
use super::call::Call;
use super::convert::FieldPrefix;
use super::{Api, convert};
use crate::env::Env;
use crate::error::ApiError;

impl<E: Env> Api<E> {
    pub(super) async fn erase(
        &self,
        call: &Call,
        request: EraseRequest,
    ) -> Result<EraseResponse, ApiError> {
        let item = EraseItem {
            request_id: request.request_id,
            subject: request.subject,
            digest: request.digest,
            reason: request.reason,
            approver: request.approver,
        };
        let operation = parse_erasure(&item, FieldPrefix::Call)?;
        let roles = Box::pin(self.read_roles(call)).await?;
        self.authorize_role(call, &operation, &roles)?;
        self.load_holds(call).await?;

        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );
        let (recorded, _, checkpoint) = self
            .submit_change(call, &item.request_id, operation, &options)
            .await?;
        Ok(EraseResponse {
            recorded: Some(recorded),
            checkpoint,
        })
    }

    pub(super) async fn batch_erase(
        &self,
        call: &Call,
        request: BatchEraseRequest,
    ) -> Result<BatchEraseResponse, ApiError> {
        check_batch_size(request.items.len())?;
        let roles = Box::pin(self.read_roles(call)).await?;
        self.load_holds(call).await?;

        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );

        // Erasures that are queued together share a command, so the pipeline is emptied only once.
        let log = self.log_state();
        let queue = |(number, item): (usize, &EraseItem)| {
            let at = FieldPrefix::Items(number);
            let operation = parse_erasure(item, at)?;
            self.authorize_role(call, &operation, &roles)?;
            let submission = (operation, None);
            self.queue(call, &log, &item.request_id, submission, options.stage, at)
        };
        let queued = request.items.iter().enumerate().map(queue).collect();

        let decided = self.wait_for_outcomes(call, queued).await;
        require_local_leader(&decided)?;
        let base = self.sealed_base(call, &options, &decided).await?;

        let mut proved = false;
        let mut results = Vec::with_capacity(decided.len());
        for applied in decided {
            let mut result = EraseResult::default();
            match applied.and_then(|applied| self.describe_entry(applied, base.as_ref())) {
                Ok((recorded, _)) => {
                    proved |= is_proved(&recorded);
                    result.recorded = Some(recorded);
                }
                Err(error) => result.error = Some(item_error(error)),
            }
            results.push(result);
        }
        Ok(BatchEraseResponse {
            results,
            checkpoint: self.proof_if(proved, base, &options)?,
        })
    }

    async fn load_holds(&self, call: &Call) -> Result<(), ApiError> {
        let loaded = self.cluster.prepare_erasure(&call.principal.tenant);
        match tokio::time::timeout_at(call.deadline, loaded).await {
            Ok(loaded) => loaded,
            Err(_) if self.ledger.reader.archived_size().0 > 0 => {
                Err(self.archive_timeout().into())
            }
            // Submitting reports the passed deadline.
            Err(_) => Ok(()),
        }
    }
}

fn parse_erasure(item: &EraseItem, at: FieldPrefix) -> Result<Operation, ApiError> {
    Ok(Operation::Erase(Box::new(EraseValue {
        digest: convert::sha3(&item.digest, &format!("{at}digest"))?,
        subject: convert::subject(&item.subject, &format!("{at}subject"))?,
        reason: item.reason.clone(),
        approver: item.approver.clone(),
    })))
}

methods! {
    impl ErasureService in "candor.record.v1", forwarded by forwarded_erasure;
    batch_erase(BatchEraseRequest) -> BatchEraseResponse;
}
