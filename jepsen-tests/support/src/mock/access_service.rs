//! The mock cluster's access service, which tells every caller the same rights.

use candor_proto::access_v1 as wire;
use candor_proto::access_v1::access_service_server::AccessService;
use tonic::{Request as Rpc, Response, Status};

use super::service::Node;
use super::{ACTOR, TENANT};

/// Implements the service. The listed calls are refused.
macro_rules! access_service {
    ($($call:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl AccessService for Node {
            async fn get_caller(
                &self,
                _: Rpc<wire::GetCallerRequest>,
            ) -> Result<Response<wire::GetCallerResponse>, Status> {
                Ok(Response::new(caller()))
            }

            $(async fn $call(&self, _: Rpc<wire::$request>) -> Result<Response<wire::$response>, Status> {
                Err(Status::unimplemented("the mock has no tokens"))
            })*
        }
    };
}

access_service! {
    create_token(CreateTokenRequest) -> CreateTokenResponse;
    list_tokens(ListTokensRequest) -> ListTokensResponse;
    expire_token(ExpireTokenRequest) -> ExpireTokenResponse;
    revoke_tokens(RevokeTokensRequest) -> RevokeTokensResponse;
    create_tenant(CreateTenantRequest) -> CreateTenantResponse;
    list_tenants(ListTenantsRequest) -> ListTenantsResponse;
    set_quota(SetQuotaRequest) -> SetQuotaResponse;
    remove_tenant(RemoveTenantRequest) -> RemoveTenantResponse;
}

fn caller() -> wire::GetCallerResponse {
    wire::GetCallerResponse {
        token_id: "0".repeat(16),
        grant: Some(wire::Grant {
            tenant: TENANT.to_owned(),
            actor: ACTOR.to_owned(),
            rights: ["read", "write", "audit"].map(str::to_owned).into(),
            ..wire::Grant::default()
        }),
    }
}
