//! The services that a client asks on the side. The mock cluster has no register, no gateways and
//! no anchor.

use candor_ledger::entry::Subject;
use candor_ledger::internal::issued;
use candor_ledger::rules::RULES_V1;
use candor_proto::audit_v1::Acknowledgement;
use candor_proto::record_v1 as wire;
use candor_proto::record_v1::gateway_service_server::GatewayService;
use candor_proto::record_v1::issue_service_server::IssueService;
use candor_proto::record_v1::tenant_service_server::TenantService;
use tonic::{Request as Rpc, Response, Status};

use super::lock;
use super::service::Node;

/// Implements a service whose calls each have one response.
macro_rules! constant_service {
    ($service:ident { $($call:ident($request:ident) -> $response:ident = $result:expr;)* }) => {
        #[tonic::async_trait]
        impl $service for Node {
            $(async fn $call(&self, _: Rpc<wire::$request>) -> Result<Response<wire::$response>, Status> {
                $result.map(Response::new)
            })*
        }
    };
}

fn refused<T>() -> Result<T, Status> {
    Err(Status::unimplemented("the mock has no such call"))
}

constant_service!(TenantService {
    get_register(GetRegisterRequest) -> GetRegisterResponse = Ok(wire::GetRegisterResponse {
        rules: RULES_V1,
        genesis_rules: RULES_V1,
        ..wire::GetRegisterResponse::default()
    });
});

constant_service!(GatewayService {
    flush_gateways(FlushGatewaysRequest) -> FlushGatewaysResponse = Ok(wire::FlushGatewaysResponse::default());
    poll_flush(PollFlushRequest) -> PollFlushResponse = refused();
});

#[tonic::async_trait]
impl IssueService for Node {
    async fn record_report(
        &self,
        rpc: Rpc<wire::RecordReportRequest>,
    ) -> Result<Response<wire::RecordReportResponse>, Status> {
        let rpc = rpc.into_inner();
        let operation = issued::operation((*rpc.digest).try_into().unwrap());
        let subject = Subject::Decision("candor.reports".to_owned());
        let wait = (Acknowledgement::Sealed, 0);

        let mut cluster = lock(&self.cluster);
        let (answered, ..) =
            cluster.change("record_report", &rpc.request_id, &subject, operation, wait)?;
        let seq = answered.seq.0;
        Ok(Response::new(wire::RecordReportResponse { seq }))
    }

    async fn record_end(
        &self,
        _: Rpc<wire::RecordEndRequest>,
    ) -> Result<Response<wire::RecordEndResponse>, Status> {
        refused()
    }

    async fn find_head(
        &self,
        _: Rpc<wire::FindHeadRequest>,
    ) -> Result<Response<wire::FindHeadResponse>, Status> {
        Ok(Response::new(wire::FindHeadResponse::default()))
    }

    async fn poll_round(
        &self,
        _: Rpc<wire::PollRoundRequest>,
    ) -> Result<Response<wire::PollRoundResponse>, Status> {
        refused()
    }

    async fn request_round(
        &self,
        _: Rpc<wire::RequestRoundRequest>,
    ) -> Result<Response<wire::RequestRoundResponse>, Status> {
        refused()
    }
}
