//! The mock cluster's record service, which searches by one decision or one trace.

use candor_ledger::entry::Body;
use candor_ledger::rules::{self, Index};
use candor_proto::record_v1 as wire;
use candor_proto::record_v1::record_service_server::RecordService;
use tonic::{Request as Rpc, Response, Status};

use super::service::Node;
use super::{TENANT, lock};

#[tonic::async_trait]
impl RecordService for Node {
    async fn find(
        &self,
        rpc: Rpc<wire::FindRequest>,
    ) -> Result<Response<wire::FindResponse>, Status> {
        let rpc = rpc.into_inner();
        let others = [&rpc.person, &rpc.model, &rpc.actor];
        let name = match (rpc.decision.is_empty(), rpc.trace_id.is_empty()) {
            _ if others.iter().any(|name| !name.is_empty()) => None,
            (false, true) => Some((Index::Decision, rpc.decision)),
            (true, false) => Some((Index::Trace, rpc.trace_id)),
            _ => None,
        };
        let name = name.ok_or_else(|| Status::unimplemented("the mock has no such search"))?;

        let cluster = lock(&self.cluster);
        let size = cluster.sealed_size();
        let found = (0..size).rev().filter(|seq| {
            let entry = cluster.entry(*seq);
            let has_kind = matches!(&entry.body, Body::RecordAdd(add) if add.kind == rpc.kind);
            entry.tenant == TENANT
                && (has_kind || rpc.kind.is_empty())
                && rules::names(&entry).contains(&name)
        });
        Ok(Response::new(wire::FindResponse {
            entries: found.map(|seq| cluster.proof(seq, size)).collect(),
            checkpoint: Some(cluster.checkpoint(size, rpc.known_size)),
            next_page_token: String::new(),
        }))
    }

    async fn batch_add(
        &self,
        _: Rpc<wire::BatchAddRequest>,
    ) -> Result<Response<wire::BatchAddResponse>, Status> {
        Err(Status::unimplemented("the mock only searches"))
    }

    async fn read_content(
        &self,
        _: Rpc<wire::ReadContentRequest>,
    ) -> Result<Response<wire::ReadContentResponse>, Status> {
        Err(Status::unimplemented("the mock only searches"))
    }

    async fn erase(
        &self,
        _: Rpc<wire::EraseRequest>,
    ) -> Result<Response<wire::EraseResponse>, Status> {
        Err(Status::unimplemented("the mock only searches"))
    }
}
