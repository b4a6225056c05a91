//! Serves leaves and paths to callers who may read the tenant's entries.
//!
//! The service has no list of principals. It asks a node for one of the tenant's entries with the
//! caller's own token, so rights, expiry and revocation are exactly the nodes'. It returns no
//! entry itself.

use std::convert::Infallible;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use candor_client::Error;
use candor_client::internal::ClientExt as _;
use candor_client::internal::index_wire::{
    EXCERPT_ITEMS_MAX, GROUP_LEAVES_MAX, PROVE, PROVE_PERIOD, PeriodRequest, PeriodResponse,
    ProveRequest, ProveResponse, WireExcerpt, WireName, WireRun,
};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::index::{
    By, Cover, Group, IndexError, Leaf, MATCHES_MAX, NAMES_MAX_V2, Name, ProvedRegister, is_indexed,
};
use candor_ledger::internal::{ProvedExpiries, quoted};
use candor_proto::ErrorCode;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::codegen::http;
use tonic::metadata::MetadataMap;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::follower::{Freshness, Indexer, blocking};
use super::listener::Incoming;
use super::sending;
use super::tenants::NewTenants;

const REQUEST_LEN_MAX: usize = 64 << 10;

/// A report has up to 100,000 cases, whose IDs have up to 200 bytes.
const PERIOD_REQUEST_LEN_MAX: usize = 24 << 20;

/// That many cases, and as many models.
const PERIOD_NAMES_MAX: usize = 200_000;

/// Bounds the memory of proofs, each of which takes up to 50 MiB for names, and 150 MiB for periods.
static PROOFS: Semaphore = Semaphore::const_new(4);

/// The age from which a connection takes no new requests.
const CONNECTION_AGE_MAX: Duration = Duration::from_mins(2);

/// A permit of [`PROOFS`], as an extension of the response that it is for.
#[derive(Clone)]
struct Permit {
    _held: Arc<SemaphorePermit<'static>>,
}

pub(super) async fn serve(indexer: Arc<Indexer>, incoming: Incoming) {
    let tenants = Arc::new(NewTenants::default());
    let route = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
        let indexer = Arc::clone(&indexer);
        let tenants = Arc::clone(&tenants);
        async move {
            let mut response = if request.uri().path() == PROVE {
                let method = tower::service_fn(|request| prove(&indexer, &tenants, request));
                let mut grpc =
                    Grpc::new(ProstCodec::default()).max_decoding_message_size(REQUEST_LEN_MAX);
                grpc.unary(method, request).await
            } else if request.uri().path() == PROVE_PERIOD {
                Box::pin(serve_period(&indexer, &tenants, request)).await
            } else {
                let message = "this is the index service of `candor ops anchor`, not a node";
                return Ok::<_, Infallible>(Status::unimplemented(message).into_http());
            };
            Ok(match response.extensions_mut().remove::<Permit>() {
                Some(permit) => response.map(|body| sending::with_permit(body, permit)),
                None => response,
            })
        }
    });

    // No other timeout of the server runs before a connection's first bytes. Clients reconnect.
    let server = tonic::transport::Server::builder()
        .http2_max_local_error_reset_streams(Some(candor_proto::internal::STREAM_RESETS_MAX))
        .max_connection_age(CONNECTION_AGE_MAX)
        .max_connection_age_grace(sending::RESPONSE_TIMEOUT);
    if let Err(error) = server.serve_with_incoming(route, incoming).await {
        tracing::error!(%error, "the index service has stopped");
    }
}

async fn prove(
    indexer: &Arc<Indexer>,
    tenants: &NewTenants,
    request: Request<ProveRequest>,
) -> Result<Response<ProveResponse>, Status> {
    let (headers, _, request) = request.into_parts();
    let token = authenticate(indexer, &headers).await?;
    let names = parse_names(&request)?;
    let groups = parse_groups(&request)?;
    let cover =
        authorized_cover(indexer, tenants, &request.tenant, request.min_size, token).await?;

    let last = cover.size().0.saturating_sub(1);
    let to = request.to.map_or(last, |to| to.min(last));
    if cover.size().0 <= request.from || to < request.from {
        let message = format!(
            "the index ends at entry {last}, before entry {}",
            request.from
        );
        return Err(Status::invalid_argument(message));
    }

    let permit = PROOFS.acquire().await;
    let permit = Arc::new(permit.expect("invariant: the semaphore is never closed"));
    // The blocking task goes on if the caller gives up, so it also holds the permit.
    let while_working = Arc::clone(&permit);
    let proof = blocking(move || {
        let _permit = while_working;
        let tenant = &request.tenant;
        if names.iter().any(Name::is_wildcard)
            && cover.any_entry(tenant, By::KeyedPerson)?.is_some()
        {
            // No complete answer is possible without the tenant's key. This is refused below.
            return Ok(None);
        }

        let entries = Seq(request.from)..=Seq(to);
        let runs = if groups.is_empty() {
            cover.prove(tenant, &names, &entries, MATCHES_MAX)?
        } else {
            cover.prove_between(&groups, &entries, GROUP_LEAVES_MAX)?
        };

        let mut register = Vec::new();
        if request.register {
            let bounds = ProvedRegister::bounds(tenant);
            let all = Seq(0)..=Seq(last);
            register = cover.prove_between(&bounds, &all, MATCHES_MAX)?;
        }

        Ok(Some(ProveResponse {
            to,
            runs: runs.iter().map(WireRun::from).collect(),
            register: register.iter().map(WireRun::from).collect(),
            expiries: prove_expiries(&cover, tenant)?,
        }))
    });

    let proof = proof
        .await
        .map_err(|error| to_status(indexer, &error))?
        .ok_or_else(|| {
            Status::failed_precondition(
                "the tenant has records with keyed pseudonyms, so a complete answer about a person \
             needs its key: set `tenant_key_file` in the client configuration",
            )
        })?;

    let mut response = Response::new(proof);
    response.extensions_mut().insert(Permit { _held: permit });
    Ok(response)
}

fn has_expired(cover: &Cover) -> bool {
    cover.runs().any(|run| run.expired > 0)
}

/// Proves a tenant's expiries, if any run leaves out entries. They may be another tenant's.
fn prove_expiries(cover: &Cover, tenant: &str) -> Result<Vec<WireRun>, IndexError> {
    if !has_expired(cover) {
        return Ok(Vec::new());
    }

    let bounds = [ProvedExpiries::bounds(tenant)];
    let runs = cover.prove_between(&bounds, &(Seq(0)..=Seq(u64::MAX)), GROUP_LEAVES_MAX)?;
    Ok(runs.iter().map(WireRun::from).collect())
}

/// Serves a request for a period. It can be large, so only a known caller's is read.
async fn serve_period(
    indexer: &Arc<Indexer>,
    tenants: &NewTenants,
    request: http::Request<tonic::body::Body>,
) -> http::Response<tonic::body::Body> {
    let headers = MetadataMap::from_headers(request.headers().clone());
    let token = match authenticate(indexer, &headers).await {
        Ok(token) => token,
        Err(status) => return status.into_http(),
    };

    let method = tower::service_fn(|request: Request<PeriodRequest>| {
        prove_period(indexer, tenants, request.into_inner(), token)
    });
    let mut grpc =
        Grpc::new(ProstCodec::default()).max_decoding_message_size(PERIOD_REQUEST_LEN_MAX);
    grpc.unary(method, request).await
}

async fn prove_period(
    indexer: &Arc<Indexer>,
    tenants: &NewTenants,
    request: PeriodRequest,
    token: &str,
) -> Result<Response<PeriodResponse>, Status> {
    require_indexed(&request.tenant)?;
    let names = request.cases.len() + request.models.len();
    if names > PERIOD_NAMES_MAX {
        let message = format!("expected at most {PERIOD_NAMES_MAX} cases and models");
        return Err(Status::out_of_range(message));
    }
    let mut cover =
        authorized_cover(indexer, tenants, &request.tenant, request.min_size, token).await?;
    if request.for_case_file {
        cover = indexer.kept.get(cover, request.to)?;
    }

    let permit = PROOFS.acquire().await;
    let permit = Arc::new(permit.expect("invariant: the semaphore is never closed"));
    let while_working = Arc::clone(&permit);
    let proof = blocking(move || {
        let _permit = while_working;
        let excerpts = cover.excerpts(request.bounds(), EXCERPT_ITEMS_MAX)?;
        let runs = excerpts
            .iter()
            .map(|(record, excerpt)| WireExcerpt::new(*record, excerpt));
        Ok(PeriodResponse {
            to: cover.size().0.saturating_sub(1),
            runs: runs.collect(),
            expiries: prove_expiries(&cover, &request.tenant)?,
        })
    });

    let proof = proof.await.map_err(|error| to_status(indexer, &error))?;
    let mut response = Response::new(proof);
    response.extensions_mut().insert(Permit { _held: permit });
    Ok(response)
}

/// Returns the caller's token, if a node accepts it for reads without a limit on the period.
async fn authenticate<'a>(indexer: &Indexer, headers: &'a MetadataMap) -> Result<&'a str, Status> {
    let token = headers
        .get("authorization")
        .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "))
        .ok_or_else(|| {
            Status::unauthenticated("the index needs a token; a client certificate is not enough")
        })?;

    // Everybody with a right to read may read the genesis entry.
    let client = &indexer.client;
    client
        .tenant_of_entry_as(token, Seq(0))
        .await
        .map_err(|error| token_status(&error))?;

    let caller = client
        .caller_as(Some(token))
        .await
        .map_err(|error| token_status(&error))?;
    if caller.period.is_some() {
        let message = "the index spans the whole ledger, and this token is limited to a period";
        return Err(Status::permission_denied(message));
    }
    Ok(token)
}

fn require_indexed(tenant: &str) -> Result<(), Status> {
    if is_indexed(tenant) {
        return Ok(());
    }
    let message = format!("the entries of tenant {} are not indexed", quoted(tenant));
    Err(Status::invalid_argument(message))
}

fn parse_names(request: &ProveRequest) -> Result<Vec<Name>, Status> {
    require_indexed(&request.tenant)?;

    let parse = |name: &WireName| Name::parse(&name.by, &name.text);
    let names: Option<Vec<Name>> = request.names.iter().map(parse).collect();
    let allowed = if request.groups.is_empty() {
        1..=NAMES_MAX_V2
    } else {
        0..=0
    };
    let invalid = || format!("expected 1 to {NAMES_MAX_V2} valid names, or else groups");
    let names = names.filter(|names| allowed.contains(&names.len()));
    names.ok_or_else(|| Status::invalid_argument(invalid()))
}

/// Returns the bounds of the requested groups, and then of the events. Reports on periods need these
/// groups, and nobody needs a list of all persons.
fn parse_groups(request: &ProveRequest) -> Result<Vec<RangeInclusive<Leaf>>, Status> {
    const LISTABLE: [By; 3] = [By::Decision, By::Lifecycle, By::Model];
    let parse = |text: &String| {
        let by = LISTABLE.into_iter().find(|by| by.as_str() == text)?;
        let group = Group::of(&request.tenant, by);
        Some(group.first_guard()..=group.last_guard())
    };
    let mut bounds = request
        .groups
        .iter()
        .map(parse)
        .collect::<Option<Vec<_>>>()
        .filter(|groups| groups.len() <= LISTABLE.len())
        .ok_or_else(|| {
            Status::invalid_argument("expected the groups `decision`, `lifecycle` or `model`")
        })?;

    if let Some(events) = &request.events
        && !bounds.is_empty()
    {
        bounds.push(events.bounds(&request.tenant));
    }
    Ok(bounds)
}

/// Brings the index up to date for a caller who may read the tenant's entries. Only such a caller
/// causes a run, unless the tenant has no entry to try the token on: its proofs show only guards.
async fn authorized_cover(
    indexer: &Arc<Indexer>,
    tenants: &NewTenants,
    tenant: &str,
    min_size: u64,
    token: &str,
) -> Result<Cover, Status> {
    let to_status = |error| to_status(indexer, &error);
    let covering = |size| indexer.refresh(Freshness::Request(TreeSize(size)));

    // Any index covers size 0, so this reads and records nothing, unless a removal is pending.
    let current = covering(0).await.map_err(to_status)?;
    let mut entry = any_entry(&current, tenant).await.map_err(to_status)?;
    if entry.is_none() {
        let found = tenants.any_entry(&indexer.client, tenant, current.size());
        entry = found.await.map_err(|error| to_status(error.into()))?;
    }
    if let Some(seq) = entry
        && let Err(denial) = authorize(indexer, seq, tenant, token).await
    {
        let other = replacement(indexer, tenant, seq).await.ok_or(denial)?;
        authorize(indexer, other, tenant, token).await?;
    }

    let cover = covering(min_size).await.map_err(to_status)?;
    // The tenant's first entry may have arrived in between.
    if entry.is_none()
        && let Some(seq) = any_entry(&cover, tenant).await.map_err(to_status)?
    {
        authorize(indexer, seq, tenant, token).await?;
    }
    Ok(cover)
}

/// Returns another entry of the tenant, if `seq` may have expired since the index was updated.
async fn replacement(indexer: &Arc<Indexer>, tenant: &str, seq: Seq) -> Option<Seq> {
    let cover = indexer.refresh(Freshness::Removals).await.ok()?;
    let entry = any_entry(&cover, tenant).await.ok()?;
    entry.filter(|other| *other != seq && has_expired(&cover))
}

async fn any_entry(cover: &Cover, tenant: &str) -> anyhow::Result<Option<Seq>> {
    let cover = cover.clone();
    let tenant = tenant.to_owned();
    blocking(move || {
        for by in By::ALL.iter().copied() {
            if let Some(seq) = cover.any_entry(&tenant, by)? {
                return Ok(Some(seq));
            }
        }
        Ok(None)
    })
    .await
}

/// Requires that the token can read `seq`, an entry of the tenant.
async fn authorize(indexer: &Indexer, seq: Seq, tenant: &str, token: &str) -> Result<(), Status> {
    match indexer.client.tenant_of_entry_as(token, seq).await {
        Ok(found) if found == tenant => Ok(()),
        Err(error) if error.error_code() != Some(ErrorCode::EntryNotFound) => {
            Err(token_status(&error))
        }
        _ => Err(Status::permission_denied(format!(
            "the token may not read the entries of tenant {}",
            quoted(tenant)
        ))),
    }
}

/// Passes on a node's verdict on the caller's token.
fn token_status(error: &Error) -> Status {
    match (error, error.error_code()) {
        (Error::Rejected { message, .. }, Some(ErrorCode::Unauthenticated)) => {
            Status::unauthenticated(message)
        }
        (Error::Rejected { message, .. }, Some(ErrorCode::PermissionDenied)) => {
            Status::permission_denied(message)
        }
        _ => Status::unavailable(format!("cannot check the token with a node: {error}")),
    }
}

/// Converts an error for the caller. If the index is corrupt, also marks it for a rebuild.
fn to_status(indexer: &Indexer, error: &anyhow::Error) -> Status {
    match error.downcast_ref() {
        Some(error @ IndexError::TooManyMatches { .. }) => Status::out_of_range(format!(
            "{error}: ask for a part of the ledger at a time (`--entries FROM..TO`)"
        )),
        Some(reason @ IndexError::Corrupt(_)) => {
            indexer.discard(reason);
            Status::unavailable("the index is damaged; repeat the request to rebuild it")
        }
        _ => {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot answer an index request"
            );
            Status::unavailable(
                "the index cannot be updated or read: see the log of `candor ops anchor`",
            )
        }
    }
}
