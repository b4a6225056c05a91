//! What a caller should know before it destroys data on a schedule, and after an erasure. It is sent
//! in the headers of `GetCaller`, which needs no right and records nothing.

use candor_proto::access_v1::{GetCallerRequest, GetCallerResponse};
use candor_proto::header;
use candor_proto::internal::{CLOCK_DOUBT, SILENT_NODES};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};

use super::{Api, Service};
use crate::api::principal::Right;
use crate::env::Env;

impl<E: Env> Service<E> {
    pub(super) async fn caller_with_notices(
        &self,
        request: Request<GetCallerRequest>,
    ) -> Result<Response<GetCallerResponse>, Status> {
        let method = "/candor.access.v1.AccessService/get_caller";
        let mut may_erase = false;
        let mut may_audit = false;
        let mut response = self
            .handle(request, method, async |api, call, message| {
                may_erase = call.principal.may(Right::Write);
                may_audit = call.principal.may(Right::Audit);
                api.get_caller(call, message).await
            })
            .await?;

        let headers = response.metadata_mut();
        if let Some(doubt) = self.0.clock_doubt() {
            headers.insert_bin(CLOCK_DOUBT, MetadataValue::from_bytes(doubt.as_bytes()));
        }
        let backed_up = self.0.cluster.metrics.backup_created.get();
        if may_audit && backed_up > 0 {
            headers.insert(header::BACKUP_CREATED, backed_up.into());
        }
        if may_erase {
            self.0.describe_copies(headers);
        }
        Ok(response)
    }
}

impl<E: Env> Api<E> {
    /// Says which copies of the ledger may lack its newest entries.
    fn describe_copies(&self, headers: &mut MetadataMap) {
        let status = self.cluster.consensus.status();
        let reports = self.cluster.peers.reports();
        let silent: Vec<_> = status
            .peers
            .keys()
            .filter(|node| **node != status.node && !reports.has_responded(**node))
            .map(u64::to_string)
            .collect();
        if !silent.is_empty()
            && let Ok(nodes) = silent.join(",").parse()
        {
            headers.insert(SILENT_NODES, nodes);
        }

        let mut backup = self.backup.lock().clone();
        // In a directory, the erasure itself has waited for the backup.
        if self.cluster.env.gate().is_some() {
            backup.entries = None;
        }
        backup.write(headers);
    }
}
