//! `candor.access.v1`: the caller's own rights, and the management of tenants and tokens.
#![allow(clippy::unused_async, reason = "`methods!` awaits every handler")]

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::entry::reserved;
use candor_ledger::internal::name_problem;
use candor_ledger::rules::RULES_V4;
use candor_ledger::rules::roles::SIGN_IN_PREFIX;
use candor_ledger::time::Micros;
use candor_proto::access_v1::access_service_server::AccessService;
use candor_proto::access_v1::token_service_server::TokenService;
use candor_proto::access_v1::{
    CreateTenantRequest, CreateTenantResponse, CreateTokenRequest, CreateTokenResponse,
    ExpireTokenRequest, ExpireTokenResponse, GetCallerRequest, GetCallerResponse, Grant,
    ListTenantsRequest, ListTenantsResponse, ListTokensRequest, ListTokensResponse,
    RemoveTenantRequest, RemoveTenantResponse, RevokeTokensRequest, RevokeTokensResponse,
    SetQuotaRequest, SetQuotaResponse, SetTokenRightsRequest, SetTokenRightsResponse, Tenant,
    Token, TokenStatus,
};
use tokio::sync::MutexGuard;

use super::call::Call;
use super::{Api, convert, sign_in};
use crate::api::directory::{Directory, DirectoryChange, IssuedToken, newest_change, with_rights};
use crate::api::principal::{NAME_LEN_MAX, Principal, Right};
use crate::api::token_expiry;
use crate::api::tokens::{TOKEN_ID_LEN, TOKENS_MAX, parse_principal};
use crate::cluster::events;
use crate::env::Env;
use crate::error::ApiError;

/// How long a list of tenants waits for the figures to catch up, and how often it looks.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);
const COUNT_POLL: Duration = Duration::from_millis(20);

impl<E: Env> Api<E> {
    pub(super) async fn get_caller(
        &self,
        call: &Call,
        _request: GetCallerRequest,
    ) -> Result<GetCallerResponse, ApiError> {
        Ok(GetCallerResponse {
            token_id: call.principal.token_id().unwrap_or_default().to_owned(),
            grant: Some(to_grant(&call.principal)),
        })
    }

    async fn create_token(
        &self,
        call: &Call,
        request: CreateTokenRequest,
    ) -> Result<CreateTokenResponse, ApiError> {
        let line = to_token_line(&request)?;
        let principal =
            parse_principal(&line).map_err(|problem| ApiError::field("grant", problem))?;
        let token_id = principal.token_id().unwrap_or_default().to_owned();
        let is_sign_in = !call.principal.may(Right::Admin);
        if is_sign_in {
            sign_in::authorize_token(&call.principal, &principal, self.cluster.env.wall())?;
        }

        let (_guard, mut directory) = self.begin_change().await?;
        let is_repeated = directory
            .issued
            .get(&token_id)
            .is_some_and(|issued| issued.line == line);
        if !is_repeated {
            self.check_new_token(&directory, &principal, is_sign_in)?;
            let change = DirectoryChange::TokenCreated {
                token_id: token_id.clone(),
                tenant: principal.tenant,
                actor: principal.actor,
                line,
            };
            directory = self.record_change(call, &change).await?;
        }

        let token = Some(self.find_token(&directory, &token_id)?);
        Ok(CreateTokenResponse { token })
    }

    fn check_new_token(
        &self,
        directory: &Directory,
        principal: &Principal,
        is_sign_in: bool,
    ) -> Result<(), ApiError> {
        if ![events::TENANT, reserved::TENANT].contains(&principal.tenant.as_str()) {
            self.require_tenant(directory, &principal.tenant)?;
        }
        if principal
            .until
            .is_some_and(|until| until <= self.cluster.env.wall())
        {
            return Err(ApiError::field("grant.expires", "is in the past"));
        }

        let id = principal.token_id().unwrap_or_default();
        let tokens = self.all_tokens(directory)?;
        if tokens.iter().any(|token| token.id == id) || self.is_revoked(id)? {
            return Err(ApiError::field("token_hash", "belongs to another token"));
        }

        // Tokens of the token file have no `seq`, and do not count.
        let is_counted =
            |token: &&Token| token.seq.is_some() && token.status() == TokenStatus::Active;
        if tokens.iter().filter(is_counted).count() >= TOKENS_MAX {
            let message = format!("the ledger has {TOKENS_MAX} active tokens: revoke some first");
            return Err(ApiError::field("grant", message));
        }

        let signed_in = tokens
            .iter()
            .filter(is_counted)
            .filter_map(|token| token.grant.as_ref())
            .filter(|grant| {
                grant.tenant == principal.tenant && grant.actor.starts_with(SIGN_IN_PREFIX)
            });
        if is_sign_in && signed_in.count() >= sign_in::TOKENS_MAX {
            let limit = sign_in::TOKENS_MAX;
            let message = format!("the tenant has {limit} active tokens from sign-ins");
            return Err(ApiError::field("grant", message));
        }
        Ok(())
    }

    async fn list_tokens(
        &self,
        call: &Call,
        _request: ListTokensRequest,
    ) -> Result<ListTokensResponse, ApiError> {
        self.cluster.require_up_to_date().await?;
        let mut tokens = self.all_tokens(&*self.directory.current(&self.ledger)?)?;

        // An auditor must see who could act under which name, but only within the tenant.
        let principal = &call.principal;
        if !principal.may(Right::Admin) && !principal.may(Right::Operate) {
            let is_own = |grant: &Grant| grant.tenant == principal.tenant;
            tokens.retain(|token| token.grant.as_ref().is_some_and(is_own));
        }
        if principal.may(Right::Audit) || principal.may(Right::Entries) {
            self.add_forgotten_tokens(call, &mut tokens).await?;
        }
        Ok(ListTokensResponse { tokens })
    }

    /// Adds the tokens of the caller's tenant that expired so long ago that only the ledger has them.
    async fn add_forgotten_tokens(
        &self,
        call: &Call,
        tokens: &mut Vec<Token>,
    ) -> Result<(), ApiError> {
        let newest = newest_change(&self.ledger)?;
        let mut history = self.token_history.lock().await;
        while let Some(seq) = history.next_unread(newest) {
            let entry = convert::parse_entry(&self.read_entry(call, seq).await?)?;
            if let Some(DirectoryChange::TokenCreated { tenant, line, .. }) =
                DirectoryChange::from_entry(&entry)
            {
                let issued = IssuedToken {
                    line,
                    seq: seq.0,
                    created_by: entry.actor.clone(),
                };
                history.insert(tenant, issued);
            }

            history.advance(entry.subject_prev);
            tokio::task::coop::consume_budget().await;
        }

        // A token that was created since `tokens` were listed has not been forgotten.
        let known: BTreeSet<_> = tokens.iter().map(|token| token.id.clone()).collect();
        let directory = self.directory.current(&self.ledger)?;
        for issued in history.tokens(&call.principal.tenant) {
            if let Ok(holder) = parse_principal(&issued.line)
                && let Some(id) = holder.token_id()
                && !known.contains(id)
                && !directory.issued.contains_key(id)
            {
                tokens.push(Token {
                    id: id.to_owned(),
                    grant: Some(to_grant(&holder)),
                    status: TokenStatus::Expired.into(),
                    seq: Some(issued.seq),
                    created_by: issued.created_by.clone(),
                });
            }
        }
        Ok(())
    }

    async fn expire_token(
        &self,
        call: &Call,
        request: ExpireTokenRequest,
    ) -> Result<ExpireTokenResponse, ApiError> {
        let until =
            parse_time(request.expires, "expires")?.unwrap_or_else(|| self.cluster.env.wall());
        let (_guard, mut directory) = self.begin_change().await?;
        let current_expiry = self
            .find_token(&directory, &request.id)?
            .grant
            .and_then(|grant| grant.expires);
        if parse_time(current_expiry, "expires")?
            .is_none_or(|current_expiry| until < current_expiry)
        {
            let token_id = request.id.clone();
            let until = until.to_string();
            directory = self
                .record_change(call, &DirectoryChange::TokenExpires { token_id, until })
                .await?;
        }

        let token = Some(self.find_token(&directory, &request.id)?);
        Ok(ExpireTokenResponse { token })
    }

    async fn set_token_rights(
        &self,
        call: &Call,
        request: SetTokenRightsRequest,
    ) -> Result<SetTokenRightsResponse, ApiError> {
        let rights = rights_word("rights", &request.rights)?;
        let (_guard, mut directory) = self.begin_change().await?;
        self.find_token(&directory, &request.id)?;
        let Some(issued) = directory.issued.get(&request.id) else {
            return Err(ApiError::field(
                "id",
                "is in a token file: edit its line there",
            ));
        };

        let line = with_rights(&issued.line, &rights);
        parse_principal(&line).map_err(|problem| ApiError::field("rights", problem))?;
        if line != issued.line {
            let token_id = request.id.clone();
            let change = DirectoryChange::TokenRights { token_id, rights };
            directory = self.record_change(call, &change).await?;
        }

        let token = Some(self.find_token(&directory, &request.id)?);
        Ok(SetTokenRightsResponse { token })
    }

    async fn revoke_tokens(
        &self,
        call: &Call,
        request: RevokeTokensRequest,
    ) -> Result<RevokeTokensResponse, ApiError> {
        let _guard = self.begin_change().await?;
        let granted = self.granted()?;
        if let Some(id) = request.ids.iter().find(|id| !granted.contains_key(*id)) {
            return Err(unknown_token(id));
        }

        self.revoke_all(call, &request.ids).await?;
        Ok(RevokeTokensResponse {})
    }

    async fn create_tenant(
        &self,
        call: &Call,
        request: CreateTenantRequest,
    ) -> Result<CreateTenantResponse, ApiError> {
        let CreateTenantRequest {
            name: tenant,
            quota_bytes,
        } = request;
        check_tenant_name(&tenant)?;
        let (_guard, directory) = self.begin_change().await?;
        require_not_removed(&directory, &tenant)?;

        let created = !self.tenant_names(&directory).contains(&tenant);
        if created {
            self.record_change(
                call,
                &DirectoryChange::TenantCreated {
                    tenant,
                    quota_bytes,
                },
            )
            .await?;
        }
        Ok(CreateTenantResponse { created })
    }

    async fn list_tenants(
        &self,
        call: &Call,
        _request: ListTenantsRequest,
    ) -> Result<ListTenantsResponse, ApiError> {
        self.cluster.require_up_to_date().await?;
        self.usage.enable();

        // Counting runs in the background, and may only have started now.
        let size = self.ledger.reader.size().0;
        let env = &self.cluster.env;
        let deadline = call.deadline.min(env.monotonic() + COUNT_TIMEOUT);
        while self.usage.counts().size < size && env.monotonic() < deadline {
            tokio::time::sleep(COUNT_POLL).await;
        }

        let directory = self.directory.current(&self.ledger)?;
        let counts = self.usage.counts().clone();
        let mut names = self.tenant_names(&directory);
        names.extend(counts.tenants.keys().cloned());

        let describe = |name: String| {
            let used = counts.tenants.get(&name).copied().unwrap_or_default();
            let tenant = directory.tenants.get(&name).cloned().unwrap_or_default();
            Tenant {
                name,
                quota_bytes: tenant.quota_bytes,
                removed: tenant.removed.is_some(),
                entries: used.entries,
                entry_bytes: used.entry_bytes,
                content_bytes: used.content_bytes,
                output_bytes: used.output_bytes,
            }
        };
        Ok(ListTenantsResponse {
            tenants: names.into_iter().map(describe).collect(),
            uncounted_entries: size.saturating_sub(counts.size),
        })
    }

    async fn set_quota(
        &self,
        call: &Call,
        request: SetQuotaRequest,
    ) -> Result<SetQuotaResponse, ApiError> {
        let SetQuotaRequest {
            name: tenant,
            quota_bytes,
        } = request;
        let (_guard, directory) = self.begin_change().await?;
        self.require_tenant(&directory, &tenant)?;
        require_not_removed(&directory, &tenant)?;

        if directory
            .tenants
            .get(&tenant)
            .and_then(|settings| settings.quota_bytes)
            != quota_bytes
        {
            self.record_change(
                call,
                &DirectoryChange::TenantQuota {
                    tenant,
                    quota_bytes,
                },
            )
            .await?;
        }
        Ok(SetQuotaResponse {})
    }

    async fn remove_tenant(
        &self,
        call: &Call,
        request: RemoveTenantRequest,
    ) -> Result<RemoveTenantResponse, ApiError> {
        let RemoveTenantRequest {
            name: tenant,
            approver,
        } = request;
        check_name("approver", &approver)?;
        let (_guard, directory) = self.begin_change().await?;
        self.require_tenant(&directory, &tenant)?;

        // Removal is final, and could otherwise lock out the operators or stop the backups.
        let is_cluster_wide =
            |right: &String| Right::parse(right).is_some_and(Right::is_cluster_wide);
        let prevents_removal = |token: &Token| {
            let grant = token.grant.as_ref().filter(|grant| grant.tenant == tenant);
            token.status() == TokenStatus::Active
                && grant.is_some_and(|grant| grant.rights.iter().any(is_cluster_wide))
        };
        if let Some(Token { id, .. }) = self
            .all_tokens(&directory)?
            .into_iter()
            .find(prevents_removal)
        {
            let message = format!(
                "token {id} of `{tenant}` has rights over the whole cluster: replace it with one \
                 of another tenant, and revoke it first"
            );
            return Err(ApiError::field("name", message));
        }

        self.record_change(call, &DirectoryChange::TenantRemoved { tenant, approver })
            .await?;
        Ok(RemoveTenantResponse {})
    }

    /// Locks out other changes, and returns the lock and the current directory. Requires the leader,
    /// and rules 4, which guarantee that every member will honour the change.
    async fn begin_change(&self) -> Result<(MutexGuard<'_, ()>, Arc<Directory>), ApiError> {
        let guard = self.administration.lock().await;
        // Without a genesis, report that and not the lack of a leader.
        self.log_state()?;
        self.cluster.require_ready_leader().await?;
        if self.log_state()?.rules < RULES_V4 {
            let message = "requires version 4 of the ledger's rules: run `candor cluster upgrade`";
            return Err(ApiError::field("operation", message));
        }
        Ok((guard, self.directory.current(&self.ledger)?))
    }

    /// Records a change in the ledger, and returns the directory that includes it.
    async fn record_change(
        &self,
        call: &Call,
        change: &DirectoryChange,
    ) -> Result<Arc<Directory>, ApiError> {
        let event = change.to_event(self.cluster.own.node)?;
        let id = events::request_id(&self.cluster.env);
        self.record_event(&call.principal.actor, &event, id, call.deadline)
            .await?;
        // After a change of leader, the event may have been recorded elsewhere.
        self.cluster.require_leader()?;
        self.directory.current(&self.ledger)
    }

    /// A tenant exists if it was created, or the token file names it.
    fn tenant_names(&self, directory: &Directory) -> BTreeSet<String> {
        let in_file = self
            .tokens
            .principals()
            .into_iter()
            .map(|principal| principal.tenant);
        in_file.chain(directory.tenants.keys().cloned()).collect()
    }

    fn require_tenant(&self, directory: &Directory, name: &str) -> Result<(), ApiError> {
        check_tenant_name(name)?;
        if self.tenant_names(directory).contains(name) {
            return Ok(());
        }
        let message =
            format!("`{name}` does not exist: check the name, or run `candor ops tenant create`");
        Err(ApiError::field("tenant", message))
    }

    fn find_token(&self, directory: &Directory, id: &str) -> Result<Token, ApiError> {
        let principals = [self.tokens.principals(), directory.tokens.principals()];
        let principal = principals
            .into_iter()
            .flatten()
            .find(|principal| principal.token_id() == Some(id));
        self.describe_token(directory, principal.ok_or_else(|| unknown_token(id))?)
    }

    fn all_tokens(&self, directory: &Directory) -> Result<Vec<Token>, ApiError> {
        let mut tokens = BTreeMap::new();
        for principal in [directory.tokens.principals(), self.tokens.principals()].concat() {
            let name = (principal.tenant.clone(), principal.actor.clone());
            let token = self.describe_token(directory, principal)?;
            tokens.insert((name, token.id.clone()), token);
        }
        Ok(tokens.into_values().collect())
    }

    /// Sets the metric of expiring tokens. It stays as it is while the state is unreadable.
    pub(crate) fn update_token_metrics(&self) {
        let Ok(tokens) = self.all_tokens(&self.directory.cached()) else {
            return;
        };

        let gauges = &self.cluster.metrics.token_expiry;
        let expiries = token_expiry::by_actor(&tokens, self.cluster.env.wall());
        gauges.clear();
        for ((tenant, actor), expires) in expiries {
            let labels = [("tenant", tenant), ("actor", actor)];
            gauges.get_or_create(&labels).set(expires.as_seconds());
        }
    }

    fn describe_token(
        &self,
        directory: &Directory,
        principal: Principal,
    ) -> Result<Token, ApiError> {
        let principal = directory.with_expiry(principal);
        let id = principal.token_id().unwrap_or_default();
        let status = if directory.is_revoked_with_tenant(&principal) || self.is_revoked(id)? {
            TokenStatus::Revoked
        } else if principal
            .until
            .is_some_and(|until| until <= self.cluster.env.wall())
        {
            TokenStatus::Expired
        } else {
            TokenStatus::Active
        };

        let issued = directory.issued.get(id);
        Ok(Token {
            id: id.to_owned(),
            grant: Some(to_grant(&principal)),
            status: status.into(),
            seq: issued.map(|issued| issued.seq),
            created_by: issued
                .map(|issued| issued.created_by.clone())
                .unwrap_or_default(),
        })
    }
}

fn to_grant(principal: &Principal) -> Grant {
    let rights = Right::ALL.iter().filter(|right| principal.may(**right));
    let period = principal.period.as_ref();
    Grant {
        tenant: principal.tenant.clone(),
        actor: principal.actor.clone(),
        rights: rights.map(|right| right.as_str().to_owned()).collect(),
        expires: principal.until.map(convert::timestamp),
        rate: principal.quota().rate.map(NonZeroU32::get),
        max_bytes: principal.quota().bytes,
        records_from: period.map(|period| convert::timestamp(*period.start())),
        records_to: period.map(|period| convert::timestamp(*period.end())),
    }
}

/// Spells rights as a line of the token file has them.
fn rights_word(field: &str, names: &[String]) -> Result<String, ApiError> {
    let parse = |name: &String| {
        let unknown = || ApiError::field(field, format!("unknown right `{name}`"));
        Right::parse(name).map(Right::as_str).ok_or_else(unknown)
    };
    let rights: BTreeSet<_> = names.iter().map(parse).collect::<Result<_, _>>()?;
    if rights.is_empty() {
        return Err(ApiError::field(field, "expected at least one"));
    }
    Ok(Vec::from_iter(rights).join(","))
}

/// Renders a request as a line of a token file. Each word is checked, so none can add another.
fn to_token_line(request: &CreateTokenRequest) -> Result<String, ApiError> {
    if request.token_hash.len() != 32 {
        return Err(ApiError::field("token_hash", "expected 32 bytes"));
    }

    let grant = request.grant.clone().unwrap_or_default();
    check_name("grant.tenant", &grant.tenant)?;
    check_name("grant.actor", &grant.actor)?;

    let mut words = vec![
        hex::encode(&request.token_hash),
        grant.tenant,
        grant.actor,
        rights_word("grant.rights", &grant.rights)?,
    ];
    if let Some(until) = parse_time(grant.expires, "grant.expires")? {
        words.push(format!("until={until}"));
    }
    if let Some(rate) = grant.rate {
        words.push(format!("rate={rate}"));
    }
    if let Some(bytes) = grant.max_bytes {
        words.push(format!("bytes={bytes}"));
    }
    if let Some(from) = parse_time(grant.records_from, "grant.records_from")? {
        words.push(format!("records-from={from}"));
    }
    if let Some(to) = parse_time(grant.records_to, "grant.records_to")? {
        words.push(format!("records-to={to}"));
    }
    Ok(words.join(" "))
}

fn parse_time(
    timestamp: Option<prost_types::Timestamp>,
    field: &str,
) -> Result<Option<Micros>, ApiError> {
    let Some(timestamp) = timestamp else {
        return Ok(None);
    };
    Ok(Some(convert::micros(&timestamp, field)?.min(Micros::MAX)))
}

fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    if name.len() > NAME_LEN_MAX {
        return Err(ApiError::field(
            field,
            format!("has more than {NAME_LEN_MAX} bytes"),
        ));
    }
    match name_problem(name) {
        Some(problem) => Err(ApiError::field(field, problem)),
        None => Ok(()),
    }
}

fn check_tenant_name(name: &str) -> Result<(), ApiError> {
    check_name("tenant", name)?;
    if name.starts_with('_') {
        return Err(ApiError::field(
            "tenant",
            "names that start with `_` are reserved",
        ));
    }
    Ok(())
}

fn require_not_removed(directory: &Directory, name: &str) -> Result<(), ApiError> {
    if directory
        .tenants
        .get(name)
        .is_some_and(|settings| settings.removed.is_some())
    {
        let message = format!("`{name}` was removed, and its name cannot be used again");
        return Err(ApiError::field("tenant", message));
    }
    Ok(())
}

/// Does not repeat what may be a secret that was pasted in place of its ID.
fn unknown_token(id: &str) -> ApiError {
    let message = if id.len() == TOKEN_ID_LEN {
        format!("no token has the ID `{id}`: see `candor token list`")
    } else {
        "expected 16 hex digits, as `candor token list` shows them".to_owned()
    };
    ApiError::field("id", message)
}

methods! {
    impl AccessService in "candor.access.v1", forwarded by forwarded_access;
    create_token(CreateTokenRequest) -> CreateTokenResponse;
    list_tokens(ListTokensRequest) -> ListTokensResponse;
    expire_token(ExpireTokenRequest) -> ExpireTokenResponse;
    revoke_tokens(RevokeTokensRequest) -> RevokeTokensResponse;
    create_tenant(CreateTenantRequest) -> CreateTenantResponse;
    list_tenants(ListTenantsRequest) -> ListTenantsResponse;
    set_quota(SetQuotaRequest) -> SetQuotaResponse;
    remove_tenant(RemoveTenantRequest) -> RemoveTenantResponse;
    [get_caller] {
        async fn get_caller(
            &self,
            request: tonic::Request<GetCallerRequest>,
        ) -> Result<tonic::Response<GetCallerResponse>, tonic::Status> {
            self.caller_with_notices(request).await
        }
    }
}

methods! {
    impl TokenService in "candor.access.v1", forwarded by forwarded_token;
    set_token_rights(SetTokenRightsRequest) -> SetTokenRightsResponse;
}
