//! Serves the anchor's `/metrics`, `/livez` and `/health/backup`.

use std::future::pending;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use candor_ledger::digest::sha256_parts;
use candor_runtime::server::Acceptor;
use candor_storage::volume::VolumeMeter;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

use super::backup::Backup;
use super::config::Config;
use crate::files::read_text;

const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

struct MetricsEndpoint {
    registry: Registry,
    /// Read for each request, so that a new token needs no restart.
    token_file: Option<PathBuf>,
    backup: Option<Backup>,
    state_volume: VolumeMeter,
    backup_volume: Option<VolumeMeter>,
}

/// Opens the port, and returns a future that serves it for ever.
pub(super) async fn bind(
    address: SocketAddr,
    config: &Config,
    registry: Registry,
    backup: Option<Backup>,
) -> anyhow::Result<impl Future<Output = ()> + Send + use<>> {
    let tls = config
        .tls
        .as_ref()
        .map(|files| Acceptor::open(&files.certificate, &files.key))
        .transpose()
        .map_err(anyhow::Error::msg)?;

    // An unusable token file fails the start, not the first request.
    let token_file = config.metrics_token_file.clone();
    if let Some(file) = &token_file {
        read_token(file)?;
    }

    let listener = TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen on `{address}`"))?;
    let app = Router::new()
        .route("/metrics", get(metrics))
        .route("/livez", get(live))
        .route("/health/backup", get(backup_health))
        .with_state(Arc::new(MetricsEndpoint {
            registry,
            token_file,
            backup,
            state_volume: VolumeMeter::new(config.state.clone()),
            backup_volume: config
                .backup
                .as_ref()
                .map(|backup| VolumeMeter::new(PathBuf::from(&backup.to))),
        }));
    Ok(candor_runtime::server::serve(listener, tls, app, pending()))
}

async fn live(State(endpoint): State<Arc<MetricsEndpoint>>) -> Response {
    (endpoint.state_volume.header(), "ok\n").into_response()
}

async fn metrics(State(metrics): State<Arc<MetricsEndpoint>>, headers: HeaderMap) -> Response {
    if let Some(file) = &metrics.token_file
        && !has_token(&headers, file)
    {
        let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
        let message = "send the token of `metrics_token_file` as a bearer token\n";
        return (StatusCode::UNAUTHORIZED, challenge, message).into_response();
    }

    let mut text = String::new();
    encode(&mut text, &metrics.registry).expect("invariant: writing to a string cannot fail");
    ([(header::CONTENT_TYPE, METRICS_TYPE)], text).into_response()
}

async fn backup_health(
    State(endpoint): State<Arc<MetricsEndpoint>>,
    headers: HeaderMap,
) -> Response {
    let Some(backup) = &endpoint.backup else {
        return (StatusCode::NOT_FOUND, "this anchor has no `[backup]`\n").into_response();
    };

    let token_file = endpoint.token_file.as_ref();
    let with_causes = token_file.is_none_or(|file| has_token(&headers, file));
    match backup.problem(with_causes) {
        Some(problem) => (StatusCode::SERVICE_UNAVAILABLE, problem + "\n").into_response(),
        None => (
            endpoint.backup_volume.as_ref().map(VolumeMeter::header),
            "ok\n",
        )
            .into_response(),
    }
}

fn has_token(headers: &HeaderMap, file: &Path) -> bool {
    let presented = headers
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let Ok(expected) = read_token(file).inspect_err(|error| tracing::warn!("{error:#}")) else {
        return false;
    };

    // Digests are compared, so that the time of the comparison reveals nothing about the token.
    let digest = |token: &str| sha256_parts(&[token.as_bytes()]);
    presented.is_some_and(|token| digest(token) == digest(&expected))
}

fn read_token(file: &Path) -> anyhow::Result<String> {
    let token = read_text(file)?.trim().to_owned();
    ensure!(
        !token.is_empty(),
        "`{}` (`metrics_token_file`) is empty",
        file.display()
    );
    Ok(token)
}
