//! The services that a client asks on the side. The mock cluster has no register, no gateways and
//! no anchor.

use candor_ledger::rules::RULES_V1;
use candor_proto::record_v1 as wire;
use candor_proto::record_v1::gateway_service_server::GatewayService;
use candor_proto::record_v1::issue_service_server::IssueService;
use candor_proto::record_v1::tenant_service_server::TenantService;
use tonic::{Request as Rpc, Response, Status};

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

constant_service!(IssueService {
    find_head(FindHeadRequest) -> FindHeadResponse = Ok(wire::FindHeadResponse::default());
    poll_round(PollRoundRequest) -> PollRoundResponse = refused();
    record_end(RecordEndRequest) -> RecordEndResponse = refused();
    record_report(RecordReportRequest) -> RecordReportResponse = refused();
    request_round(RequestRoundRequest) -> RequestRoundResponse = refused();
});
