//! Serves the ledger as C2SP tlog-tiles (`/checkpoint`, `/tile/<L>/<N>[.p/<W>]`,
//! `/tile/entries/<N>[.p/<W>]`), plus earlier checkpoints.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tile::{TileId, TileKind, push_to_bundle};
use candor_proto::tls::Caller;

use super::{PLAIN, authorize_request, error_response};
use crate::api::access::ENTRY_TILES;
use crate::api::grpc::Api;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// `Cache-Control` for the latest checkpoint, which may change every 100 ms.
const CACHE_BRIEFLY: &str = "max-age=1";
/// `Cache-Control` for public data that never changes.
const CACHE_PUBLIC: &str = "public, max-age=31536000, immutable";
/// `Cache-Control` for entries, which may expire, and then must be in no cache.
const CACHE_NEVER: &str = "no-store";

/// Handles `/checkpoint`, which returns the latest checkpoint.
pub(super) async fn newest_checkpoint<E: Env>(State(api): State<Arc<Api<E>>>) -> Response {
    let newest = api.ledger.reader.latest_checkpoint().map_err(Into::into);
    let note = newest.map(|newest| newest.map(|(_, note)| note));
    note_response(&api, note, "there is no checkpoint yet", CACHE_BRIEFLY)
}

/// Handles `/checkpoint/<size>`, an extension of the specification that returns a stored
/// checkpoint. An auditor requests it when its replay reaches a seal.
pub(super) async fn checkpoint<E: Env>(State(api): State<Arc<Api<E>>>, uri: Uri) -> Response {
    let size = uri.path().strip_prefix("/checkpoint/").unwrap_or_default();
    let note = match size.parse::<u64>() {
        // Only the canonical spelling counts, not `+7` or `007`.
        Ok(number) if number.to_string() == size => api
            .ledger
            .reader
            .checkpoint(TreeSize(number))
            .map_err(ApiError::from),
        _ => Err(ApiError::new(
            ErrorCode::UnknownCheckpoint,
            "expected `/checkpoint/<size>`",
        )),
    };
    note_response(
        &api,
        note,
        "no checkpoint of that size is stored",
        CACHE_PUBLIC,
    )
}

fn note_response<E: Env>(
    api: &Api<E>,
    note: Result<Option<String>, ApiError>,
    missing_message: &str,
    cache_control: &'static str,
) -> Response {
    let missing = || ApiError::new(ErrorCode::UnknownCheckpoint, missing_message);
    let note = api.require_membership().and(note);
    match note.and_then(|note| note.ok_or_else(missing)) {
        Ok(note) => {
            let headers = [
                (header::CONTENT_TYPE, PLAIN),
                (header::CACHE_CONTROL, cache_control),
            ];
            (headers, note).into_response()
        }
        Err(error) => error_response(api, &error),
    }
}

/// Handles `/tile/...`. The path is not percent-decoded, so an escaped variant matches no tile.
pub(super) async fn tile<E: Env>(
    State(api): State<Arc<Api<E>>>,
    Extension(caller): Extension<Caller>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let path = uri.path().strip_prefix('/').unwrap_or_default();
    let read = async {
        let tile = TileId::parse(path)
            .map_err(|error| ApiError::new(ErrorCode::UnknownTile, error.to_string()))?;
        Ok((tile.kind, read_tile(&api, tile, &headers, &caller).await?))
    };
    let (kind, bytes) = match read.await {
        Ok(result) => result,
        Err(error) => return error_response(&api, &error),
    };

    let cache_control = match kind {
        TileKind::Entries => CACHE_NEVER,
        TileKind::Hashes(_) => CACHE_PUBLIC,
    };
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CACHE_CONTROL, cache_control),
    ];
    (headers, bytes).into_response()
}

async fn read_tile<E: Env>(
    api: &Api<E>,
    tile: TileId,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<Vec<u8>, ApiError> {
    if tile.kind == TileKind::Entries {
        authorize_request(api, ENTRY_TILES, headers, caller)?;
    }
    api.require_membership()?;

    // Serve only sealed entries, because no checkpoint covers the others yet.
    let reader = &api.ledger.reader;
    let sealed = reader.newest_checkpoint().unwrap_or(TreeSize(0));
    let level = match tile.tree_level() {
        Some(level) if tile.is_within(sealed) => level,
        _ => {
            let message = format!("the sealed tree of {sealed} entries has no `{tile}`");
            return Err(ApiError::new(ErrorCode::UnknownTile, message));
        }
    };

    let mut bytes = Vec::new();
    match tile.kind {
        TileKind::Entries => {
            let mut next = tile.first();
            while next < tile.end() {
                let rest = Seq(next)..Seq(tile.end());
                for entry in reader.fetch_entries(rest, u64::MAX).await? {
                    push_to_bundle(&mut bytes, &entry);
                    next += 1;
                }
            }
        }
        TileKind::Hashes(_) => {
            let hashes = reader.hashes(level, tile.first(), usize::from(tile.width))?;
            bytes.extend(hashes.iter().flat_map(|hash| hash.0));
        }
    }
    Ok(bytes)
}
