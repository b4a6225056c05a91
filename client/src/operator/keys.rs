//! The requests that rotate the log keys: [`Operator::install_keys`] on every member, then
//! [`Operator::rotate_keys`] on the leader. Each can be repeated.

use candor_macros::compiled_once;
use candor_proto::cluster_v1 as wire;
use candor_proto::cluster_v1::key_service_client::KeyServiceClient;
use candor_proto::unary::UnaryChannel;
use tonic::{Response, Status};

use super::Operator;
use crate::error::Error;

impl Operator {
    /// Returns the ledger's key sets, and the secret keys that the node holds.
    ///
    /// # Errors
    /// See [`Operator::status`].
    #[compiled_once]
    pub async fn keys(&self) -> Result<wire::GetKeysResponse, Error> {
        let request = wire::GetKeysRequest {};
        self.call_keys(request, async |mut client, request| {
            client.get_keys(request).await
        })
        .await
    }

    /// Stores secret log keys on the node.
    ///
    /// # Errors
    /// See [`Operator::keys`].
    #[compiled_once]
    pub async fn install_keys(&self, request: wire::InstallKeysRequest) -> Result<(), Error> {
        self.call_keys(request, async |mut client, request| {
            client.install_keys(request).await
        })
        .await?;
        Ok(())
    }

    /// Checks that the node can sign with a key set.
    ///
    /// # Errors
    /// See [`Operator::keys`].
    #[compiled_once]
    pub async fn test_keys(&self, keyset_id: [u8; 32]) -> Result<(), Error> {
        let keyset_id = keyset_id.to_vec().into();
        let request = wire::TestKeysRequest { keyset_id };
        self.call_keys(request, async |mut client, request| {
            client.test_keys(request).await
        })
        .await?;
        Ok(())
    }

    /// Puts an installed key set in force, and waits until it has signed a checkpoint.
    ///
    /// # Errors
    /// See [`Operator::keys`].
    #[compiled_once]
    pub async fn rotate_keys(
        &self,
        request: wire::RotateKeysRequest,
    ) -> Result<wire::RotateKeysResponse, Error> {
        self.call_keys(request, async |mut client, request| {
            client.rotate_keys(request).await
        })
        .await
    }

    async fn call_keys<M, R>(
        &self,
        message: M,
        send: impl AsyncFnOnce(
            KeyServiceClient<UnaryChannel>,
            tonic::Request<M>,
        ) -> Result<Response<R>, Status>,
    ) -> Result<R, Error> {
        let channel = self.endpoints.channel(0, self.timeout);
        let call = send(channel.keys(), channel.request(message));
        channel.response(call).await
    }
}
