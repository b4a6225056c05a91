//! Tells a node that hangs from one that is busy with a slow call.

use std::time::Duration;

use candor_macros::compiled_once;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Response};
use tonic_prost::ProstCodec;

use super::endpoint::NodeChannel;

/// It needs no token, and counts against no rate limit.
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";

impl NodeChannel {
    /// Pings the node repeatedly, and returns within `limit` after it has stopped answering. Most
    /// calls end before the first ping.
    pub(crate) async fn silence(&self, limit: Duration) {
        let pause = limit / 4;
        loop {
            tokio::time::sleep(pause).await;
            if tokio::time::timeout(pause * 3, self.ping()).await.is_err() {
                return;
            }
        }
    }

    /// Any answer will do. If the connection fails, so does the call that it is for.
    #[compiled_once]
    async fn ping(&self) {
        let mut grpc = self.grpc();
        if grpc.ready().await.is_ok() {
            let path = PathAndQuery::from_static(HEALTH_CHECK);
            let answer = grpc.unary(Request::new(()), path, ProstCodec::default());
            let _: Result<Response<()>, _> = answer.await;
        }
    }
}
