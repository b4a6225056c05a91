//! The mock cluster's record services, which search by one decision, trace, person or kind.

use candor_ledger::entry::Body;
use candor_ledger::internal::search_names;
use candor_ledger::rules::{self, Index};
use candor_proto::record_v1 as wire;
use candor_proto::record_v1::read_service_server::ReadService;
use candor_proto::record_v1::record_service_server::RecordService;
use candor_proto::record_v1::search_service_server::SearchService;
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
        let others = [&rpc.model, &rpc.actor];
        let name = match (rpc.decision.is_empty(), rpc.trace_id.is_empty()) {
            _ if others.iter().any(|name| !name.is_empty()) => None,
            (true, true) if !rpc.person.is_empty() => Some((Index::Person, rpc.person)),
            _ if !rpc.person.is_empty() => None,
            (false, true) => Some((Index::Decision, rpc.decision)),
            (true, false) => Some((Index::Trace, rpc.trace_id)),
            (true, true) if !rpc.kind.is_empty() => Some((Index::Kind, rpc.kind.clone())),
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
                && (rules::names(&entry).contains(&name)
                    || (name.0 == Index::Trace && search_names::of(&entry).contains(&name.1)))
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

#[tonic::async_trait]
impl SearchService for Node {
    async fn batch_find(
        &self,
        rpc: Rpc<wire::BatchFindRequest>,
    ) -> Result<Response<wire::BatchFindResponse>, Status> {
        let rpc = rpc.into_inner();
        let mut response = wire::BatchFindResponse::default();
        for mut search in rpc.searches {
            search.known_size = rpc.known_size;
            let page = self.find(Rpc::new(search)).await?.into_inner();
            response.checkpoint = page.checkpoint;
            response.results.push(wire::FindResult {
                entries: page.entries,
                next_page_token: page.next_page_token,
            });
        }
        Ok(Response::new(response))
    }
}

#[tonic::async_trait]
impl ReadService for Node {
    async fn search(
        &self,
        rpc: Rpc<wire::SearchRequest>,
    ) -> Result<Response<wire::SearchResponse>, Status> {
        let search = rpc.into_inner().find.unwrap_or_default();
        let page = self.find(Rpc::new(search)).await?.into_inner();
        Ok(Response::new(wire::SearchResponse { page: Some(page) }))
    }

    async fn batch_read(
        &self,
        _: Rpc<wire::BatchReadRequest>,
    ) -> Result<Response<wire::BatchReadResponse>, Status> {
        Err(Status::unimplemented("the mock only searches"))
    }
}
