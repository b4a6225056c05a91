//! What a caller should know before it destroys data on a schedule, and after an erasure. It is sent
//! in the headers of `GetCaller`, which needs no right and records nothing.

use candor_ledger::digest::sha3_256;
use candor_proto::access_v1::{GetCallerRequest, GetCallerResponse};
use candor_proto::header;
use candor_proto::internal::{CLOCK_DOUBT, HISTORY, SILENT_NODES};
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
            self.0.name_silent_nodes(headers);
        }
        self.0.describe_backup(headers, may_erase);
        Ok(response)
    }
}

impl<E: Env> Api<E> {
    /// Says which nodes may lack the newest entries.
    fn name_silent_nodes(&self, headers: &mut MetadataMap) {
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
    }

    /// Says what the backup holds. Erasures and journals wait for it.
    fn describe_backup(&self, headers: &mut MetadataMap, may_erase: bool) {
        let mut backup = self.backup.state();
        if !may_erase {
            backup.second_writer = None;
        }

        // A directory's journal is on the ledger's disk, so it keeps nothing, and gets no history.
        if let Some(gate) = self.cluster.env.gate() {
            backup.entries = gate.backed_up();
            backup.is_continuous = backup.entries.is_some();
        } else if let Ok(log) = self.log_state() {
            let keys: Vec<_> = log
                .members
                .iter()
                .flat_map(|member| member.cosigner)
                .collect();
            if let Ok(history) = format!("{:.16}", hex::encode(sha3_256(&keys))).parse() {
                headers.insert(HISTORY, history);
            }
        }
        backup.write(headers);
    }
}
