//! A client's own rights, and the management of tenants and tokens.
//!
//! The responses are a node's own statements, without proofs. The ledger records every change under
//! the tenant `_cluster`.

use std::ops::RangeInclusive;

use bytes::Bytes;
use candor_ledger::digest::sha3_256_parts;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::access_v1 as wire;
use candor_proto::access_v1::access_service_client::AccessServiceClient;
use candor_proto::access_v1::token_service_client::TokenServiceClient;
use candor_proto::unary::UnaryChannel;
use tonic::{Request, Response, Status};
use zeroize::Zeroizing;

use crate::client::Client;
use crate::error::Error;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::{NodeChannel, bearer};

/// The protobuf messages of `candor.access.v1`.
pub use candor_proto::access_v1 as messages;

type AccessClient = AccessServiceClient<UnaryChannel>;
type TokenClient = TokenServiceClient<UnaryChannel>;

/// Returns the hash by which the nodes know a token. The token's ID is the start of it, in hex.
#[must_use]
pub(crate) fn token_hash(token: &str) -> [u8; 32] {
    sha3_256_parts(&[b"candor.token.v1\n", token.as_bytes()])
}

/// The holder of a credential, and what it may do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The ID by which lists and the access trail name the credential. Ignored for a new token.
    pub token_id: String,
    /// The tenant whose data it accesses.
    pub tenant: String,
    /// The name recorded in the entries that it causes.
    pub actor: String,
    /// Its rights, such as `read`.
    pub rights: Vec<String>,
    /// When it expires.
    pub expires: Option<Micros>,
    /// Maximum calls per second on each node.
    pub rate: Option<u32>,
    /// Maximum size of one request.
    pub max_bytes: Option<u64>,
    /// The recorded times of the entries that it may read, if those are limited.
    pub period: Option<RangeInclusive<Micros>>,
}

impl Caller {
    /// Whether it has this right.
    pub fn may(&self, right: &str) -> bool {
        self.rights.iter().any(|granted| granted == right)
    }

    /// Returns the holder of a listed token.
    pub fn of(token: &wire::Token) -> Self {
        Self::from_grant(token.id.clone(), token.grant.clone().unwrap_or_default())
    }

    fn from_grant(token_id: String, grant: wire::Grant) -> Self {
        let micros = |time| Micros(candor_proto::unix_us(&time).unwrap_or_default());
        let from = grant.records_from.map(micros);
        let to = grant.records_to.map(micros);
        let period = if from.is_some() || to.is_some() {
            Some(from.unwrap_or_default()..=to.unwrap_or(Micros::MAX))
        } else {
            None
        };

        Self {
            token_id,
            tenant: grant.tenant,
            actor: grant.actor,
            rights: grant.rights,
            expires: grant.expires.map(micros),
            rate: grant.rate,
            max_bytes: grant.max_bytes,
            period,
        }
    }

    fn to_grant(&self) -> wire::Grant {
        let timestamp = |time: &Micros| candor_proto::timestamp(time.0);
        wire::Grant {
            tenant: self.tenant.clone(),
            actor: self.actor.clone(),
            rights: self.rights.clone(),
            expires: self.expires.as_ref().map(timestamp),
            rate: self.rate,
            max_bytes: self.max_bytes,
            records_from: self.period.as_ref().map(|period| timestamp(period.start())),
            records_to: self.period.as_ref().map(|period| timestamp(period.end())),
        }
    }
}

impl Client {
    /// Returns this client's tenant, actor and rights as a node knows them. It is always `Some`. Any
    /// right permits it, and it appends no entry.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `UNAUTHENTICATED` for an unknown, expired or revoked credential, or
    /// [`Error::Unavailable`].
    pub async fn caller(&self) -> Result<Option<Caller>, Error> {
        self.whoami().await.map(Some)
    }

    /// Like [`Client::caller`], without the `Option`.
    pub(crate) async fn whoami(&self) -> Result<Caller, Error> {
        self.caller_as(None).await
    }

    /// Like [`Client::caller`], but for somebody else's token if one is given.
    ///
    /// # Errors
    /// See [`Client::caller`].
    #[compiled_once]
    pub(crate) async fn caller_as(&self, token: Option<&str>) -> Result<Caller, Error> {
        let token = token.map(bearer).transpose()?;
        let send = |channel: NodeChannel, _| {
            let mut request = channel.request(wire::GetCallerRequest {});
            if let Some(token) = &token {
                request
                    .metadata_mut()
                    .insert("authorization", token.clone());
            }
            async move { channel.access().get_caller(request).await }
        };

        let accept = |_, _, response: wire::GetCallerResponse| async move {
            let grant = response
                .grant
                .ok_or(Unproven::Missing("the caller's grant"))?;
            Ok(Caller::from_grant(response.token_id, grant))
        };

        self.inner.read(None, send, accept).await
    }

    /// Makes this client and its clones use another token, once a node confirms that it is one of
    /// the same tenant. Returns `false` if it is the one in use.
    ///
    /// # Errors
    /// [`Error::Config`] for a token of another tenant. See [`Client::caller`] for the rest.
    #[compiled_once]
    pub(crate) async fn adopt_token(&self, token: &str) -> Result<bool, Error> {
        self.inner.endpoints.adopt_token(token, self.tenant()).await
    }

    /// Returns the calls that need the right `admin`.
    pub fn admin(&self) -> Admin<'_> {
        Admin(self)
    }
}

/// Manages the tenants and tokens of the whole cluster.
///
/// Each method fails with [`Error::Rejected`] without the right `admin`, for an invalid argument,
/// or before `candor cluster upgrade`. For the lists, `operate` is enough. After
/// [`Error::Unavailable`], a change may have been made.
#[derive(Clone, Copy, Debug)]
pub struct Admin<'a>(&'a Client);

impl Admin<'_> {
    /// Generates a token for a holder, and returns it with its description. Only its hash leaves
    /// this process.
    ///
    /// # Errors
    /// See [`Admin`].
    #[compiled_once]
    pub async fn create_token(
        &self,
        holder: &Caller,
    ) -> Result<(Zeroizing<String>, wire::Token), Error> {
        let mut random = Zeroizing::new([0; 32]);
        rand::fill(&mut random[..]);
        let secret = Zeroizing::new(format!("candor_{}", hex::encode(&random[..])));
        let hash = token_hash(&secret);

        let request = wire::CreateTokenRequest {
            token_hash: Bytes::copy_from_slice(&hash),
            grant: Some(holder.to_grant()),
        };
        let send =
            |mut node: AccessClient, request| async move { node.create_token(request).await };
        let response = self.call(request, send).await?;
        Ok((secret, response.token.unwrap_or_default()))
    }

    /// Lists the tokens in the ledger and in the leader's token file. With the right `audit` or
    /// `entries` in place of `admin`, it lists those of the caller's tenant.
    ///
    /// # Errors
    /// See [`Admin`].
    #[compiled_once]
    pub async fn tokens(&self) -> Result<Vec<wire::Token>, Error> {
        let request = wire::ListTokensRequest {};
        let send = |mut node: AccessClient, request| async move { node.list_tokens(request).await };
        Ok(self.call(request, send).await?.tokens)
    }

    /// Makes a token expire at a time, or now, unless it expires earlier anyway.
    ///
    /// # Errors
    /// See [`Admin`].
    #[compiled_once]
    pub async fn expire_token(&self, id: &str, at: Option<Micros>) -> Result<wire::Token, Error> {
        let request = wire::ExpireTokenRequest {
            id: id.to_owned(),
            expires: at.map(|time| candor_proto::timestamp(time.0)),
        };
        let send =
            |mut node: AccessClient, request| async move { node.expire_token(request).await };
        Ok(self.call(request, send).await?.token.unwrap_or_default())
    }

    /// Replaces the rights of a token that [`Self::create_token`] made.
    ///
    /// # Errors
    /// See [`Admin`].
    #[compiled_once]
    pub async fn set_token_rights(&self, id: &str, rights: &[String]) -> Result<(), Error> {
        let request = wire::SetTokenRightsRequest {
            id: id.to_owned(),
            rights: rights.to_vec(),
        };
        let send =
            |mut node: TokenClient, request| async move { node.set_token_rights(request).await };
        self.call_on(NodeChannel::tokens, request, send)
            .await
            .map(drop)
    }

    /// Revokes tokens for good.
    ///
    /// # Errors
    /// See [`Admin`].
    #[compiled_once]
    pub async fn revoke_tokens(&self, ids: &[String]) -> Result<(), Error> {
        let request = wire::RevokeTokensRequest { ids: ids.to_vec() };
        let send =
            |mut node: AccessClient, request| async move { node.revoke_tokens(request).await };
        self.call(request, send).await.map(drop)
    }

    /// Creates a tenant. Returns `false`, and changes nothing, if it exists.
    ///
    /// # Errors
    /// See [`Admin`].
    #[compiled_once]
    pub async fn create_tenant(&self, name: &str, quota_bytes: Option<u64>) -> Result<bool, Error> {
        let request = wire::CreateTenantRequest {
            name: name.to_owned(),
            quota_bytes,
        };
        let send =
            |mut node: AccessClient, request| async move { node.create_tenant(request).await };
        Ok(self.call(request, send).await?.created)
    }

    /// Lists the tenants with their usage.
    ///
    /// # Errors
    /// See [`Admin`].
    #[compiled_once]
    pub async fn tenants(&self) -> Result<wire::ListTenantsResponse, Error> {
        let request = wire::ListTenantsRequest {};
        let send =
            |mut node: AccessClient, request| async move { node.list_tenants(request).await };
        self.call(request, send).await
    }

    /// Sets or lifts a tenant's quota.
    ///
    /// # Errors
    /// See [`Admin`].
    #[compiled_once]
    pub async fn set_quota(&self, name: &str, quota_bytes: Option<u64>) -> Result<(), Error> {
        let request = wire::SetQuotaRequest {
            name: name.to_owned(),
            quota_bytes,
        };
        let send = |mut node: AccessClient, request| async move { node.set_quota(request).await };
        self.call(request, send).await.map(drop)
    }

    /// Revokes a tenant's tokens, and refuses its new data for good. It erases nothing.
    ///
    /// # Errors
    /// See [`Admin`].
    #[compiled_once]
    pub async fn remove_tenant(&self, name: &str, approver: &str) -> Result<(), Error> {
        let request = wire::RemoveTenantRequest {
            name: name.to_owned(),
            approver: approver.to_owned(),
        };
        let send =
            |mut node: AccessClient, request| async move { node.remove_tenant(request).await };
        self.call(request, send).await.map(drop)
    }

    /// Every call is safe to repeat, so it is retried like a read.
    async fn call<M, R, F>(
        &self,
        message: M,
        send: impl Fn(AccessClient, Request<M>) -> F + Sync,
    ) -> Result<R, Error>
    where
        M: Clone + Sync,
        R: Send,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        self.call_on(NodeChannel::access, message, send).await
    }

    async fn call_on<S, M, R, F>(
        &self,
        service: fn(&NodeChannel) -> S,
        message: M,
        send: impl Fn(S, Request<M>) -> F + Sync,
    ) -> Result<R, Error>
    where
        M: Clone + Sync,
        R: Send,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let attempt =
            |channel: NodeChannel, _| send(service(&channel), channel.request(message.clone()));
        let accept = |_, _, response| async move { Ok(response) };
        self.0.inner.read(None, attempt, accept).await
    }
}
