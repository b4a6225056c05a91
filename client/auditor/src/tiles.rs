//! Audits a ledger over HTTP as C2SP tlog-tiles, from entry bundles or from hashes only.
//!
//! Responses are trusted no more than files are: entries are replayed, hash tiles are compared with
//! recomputed hashes, and both are verified against checkpoints that the policy accepts.

use std::error::Error;
use std::path::Path;
use std::thread;
use std::time::Duration;

use candor_client::TlsFiles;
use candor_ledger::anchoring::OutsideReport;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::{NOTE_LEN_MAX, Note};
use candor_ledger::replay::{LedgerReport, ReadEntry, Replay};
use candor_ledger::tile::{
    BUNDLE_LEN_MAX, TILE_LEVELS, TILE_WIDTH, TileId, TileKind, bundle_entries, bundle_of,
};
use candor_ledger::tree::NodeHash;
use candor_ledger::verify::{Fault, Finding};
use candor_runtime::{Backoff, client};
use reqwest::Url;
use reqwest::redirect::Policy;
use tokio::runtime::Runtime;

use crate::expiry::ExpiryAudit;
use crate::pages::Page;
use crate::progress::Progress;
use crate::read::ReadError;
use crate::records::{RecordCheck, Records};

/// Attempts per request. The delay between them doubles each time.
const ATTEMPTS: u32 = 6;
const RETRY_DELAY: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(30);
const HASH_LEN: usize = 32;
const REDIRECTS_MAX: usize = 10;

/// An HTTP client for one log.
pub(crate) struct Remote {
    prefix: String,
    token: Option<String>,
    http: reqwest::Client,
    runtime: Runtime,
}

/// Replays every entry of a log up to its newest checkpoint.
///
/// # Errors
/// Fails if the server is unreachable or rejects a request. No verdict is reached in that case.
pub(crate) fn audit(
    remote: &Remote,
    replay: Replay<'_>,
    records: &mut Records,
    expiries: &mut ExpiryAudit,
) -> Result<(LedgerReport, OutsideReport), ReadError> {
    let (size, note) = remote.fetch_newest_note()?;
    let mut audit = TileAudit::new(remote, replay, size);
    // A running node prunes old checkpoints during the audit.
    audit.replay.excuse_unkept();

    for index in 0.. {
        let Some(tile) = TileId::at(TileKind::Entries, index, size) else {
            break;
        };
        let bundle = remote.get_required(&tile.to_string(), BUNDLE_LEN_MAX)?;
        if !audit.replay_bundle(tile, &bundle, records, expiries)? {
            break;
        }
    }

    if audit.replay.stopped().is_none() {
        // This checkpoint was fetched first; all earlier ones have been verified by now.
        audit.replay.push_checkpoint("checkpoint", &note);
    }
    audit.progress.finish();
    expiries.end_pass(&mut audit.replay, |start| remote.read_page(start, size))?;
    Ok(audit.replay.finish_with_outside())
}

/// Rebuilds a log's tree from its leaf hashes, without its entries.
///
/// # Errors
/// See [`audit`].
pub(crate) fn rebuild(
    remote: &Remote,
    mut replay: Replay<'_>,
) -> Result<(LedgerReport, OutsideReport), ReadError> {
    let (size, note) = remote.fetch_newest_note()?;
    if replay.begin_hashes("checkpoint", &note).is_none() {
        return Ok(replay.finish_hashes_with_outside());
    }

    let mut audit = TileAudit::new(remote, replay, size);
    for index in 0.. {
        let Some(tile) = TileId::at(TileKind::Hashes(0), index, size) else {
            break;
        };

        let leaves = remote.fetch_hash_tile(tile)?;
        for leaf in &leaves {
            let mut completed = Vec::new();
            audit
                .replay
                .push_hash(*leaf, &mut |level, _, hash| completed.push((level, hash)));
            audit.pending_tiles.add_nodes(completed);
        }

        audit
            .progress
            .advance(u64::try_from(leaves.len()).unwrap_or(0));
        // Level 0 was the input, so there is nothing to compare it with.
        audit.compare_tiles(1)?;
    }

    audit.progress.finish();
    Ok(audit.replay.finish_hashes_with_outside())
}

/// Returns the tree size in a checkpoint note, without verifying its signatures.
pub(crate) fn stated_size(note: &[u8]) -> Result<TreeSize, String> {
    let note = Note::parse(note).map_err(|error| error.to_string())?;
    let checkpoint = Checkpoint::parse(&note.text).map_err(|error| error.to_string())?;
    Ok(checkpoint.size)
}

impl Remote {
    /// # Errors
    /// Fails if the CA file has no certificates, or if `prefix` is `https` and there is no CA file.
    pub(crate) fn new(
        prefix: &str,
        token: Option<String>,
        tls: Option<&TlsFiles>,
    ) -> Result<Self, ReadError> {
        let failed = |error: &dyn Error| ReadError::new(Path::new(prefix), describe(error));
        let url = Url::parse(prefix).map_err(|error| failed(&error))?;
        if url.scheme() == "https" && tls.is_none() {
            let message = "an https URL requires a CA certificate: pass --ca";
            return Err(ReadError::new(Path::new(prefix), message));
        }

        // Static mirrors redirect. The token is not sent on to another host or port.
        let http = client::builder_for(&url, tls.map(|files| files.ca.as_path()))
            .map_err(|error| failed(&error))?
            .redirect(Policy::limited(REDIRECTS_MAX))
            .timeout(TIMEOUT)
            .build()
            .map_err(|error| failed(&error))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| failed(&error))?;

        Ok(Self {
            prefix: prefix.trim_end_matches('/').to_owned(),
            token,
            http,
            runtime,
        })
    }

    /// Fetches the latest checkpoint note and its stated size. The replay verifies its signatures.
    fn fetch_newest_note(&self) -> Result<(TreeSize, Vec<u8>), ReadError> {
        let note = self.get_required("checkpoint", NOTE_LEN_MAX)?;
        let size = stated_size(&note).map_err(|message| self.read_error("checkpoint", &message))?;
        Ok((size, note))
    }

    /// Reads the rest of the bundle that has `start`, in a ledger of this size.
    fn read_page(&self, start: Seq, size: TreeSize) -> Result<Page, ReadError> {
        let Some(tile) = TileId::at(TileKind::Entries, bundle_of(start), size) else {
            return Ok(Page::new());
        };

        let path = tile.to_string();
        let bundle = self.get_required(&path, BUNDLE_LEN_MAX)?;
        let lines =
            bundle_entries(&bundle, tile.width).map_err(|error| self.read_error(&path, &error))?;
        let wanted = (tile.first()..)
            .zip(lines)
            .filter(|(seq, _)| *seq >= start.0);
        Ok(wanted.map(|(_, line)| line.to_vec()).collect())
    }

    fn fetch_hash_tile(&self, tile: TileId) -> Result<Vec<NodeHash>, ReadError> {
        let width = usize::from(tile.width);
        let path = tile.to_string();
        let bytes = self.get_required(&path, width * HASH_LEN)?;
        let (hashes, rest) = bytes.as_chunks::<HASH_LEN>();
        if hashes.len() == width && rest.is_empty() {
            return Ok(hashes.iter().copied().map(NodeHash).collect());
        }

        Err(self.read_error(
            &path,
            &format!(
                "invalid tile: {} bytes do not match a width of {width}",
                bytes.len()
            ),
        ))
    }

    /// Fetches a path, and treats a 404 response as an error.
    fn get_required(&self, path: &str, len_max: usize) -> Result<Vec<u8>, ReadError> {
        let body = self.get(path, len_max)?;
        body.ok_or_else(|| self.read_error(path, &"not found (404)"))
    }

    /// Fetches a path with retries. Returns `None` for a 404 response.
    fn get(&self, path: &str, len_max: usize) -> Result<Option<Vec<u8>>, ReadError> {
        let mut backoff = Backoff::new(RETRY_DELAY, Duration::MAX);
        let mut attempt = 1;
        loop {
            match self.runtime.block_on(self.try_get(path, len_max)) {
                Err(FetchError::Transient(_)) if attempt < ATTEMPTS => {
                    attempt += 1;
                    thread::sleep(backoff.next_delay());
                }
                Err(FetchError::Transient(message) | FetchError::Permanent(message)) => {
                    return Err(self.read_error(path, &message));
                }
                Ok(body) => return Ok(body),
            }
        }
    }

    async fn try_get(&self, path: &str, len_max: usize) -> Result<Option<Vec<u8>>, FetchError> {
        let transient =
            |error: reqwest::Error| FetchError::Transient(describe(&error.without_url()));
        let mut request = self.http.get(format!("{}/{path}", self.prefix));
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }

        let response = request.send().await.map_err(transient)?;
        let status = response.status().as_u16();
        let body = client::read_body(response, len_max);
        match status {
            200 => match body.await.map_err(transient)? {
                None => Err(FetchError::Permanent(format!(
                    "exceeds the limit of {len_max} bytes"
                ))),
                body => Ok(body),
            },
            404 => Ok(None),
            401 | 403 => Err(FetchError::Permanent(
                "access denied: pass a token with the `audit-all` right (--token-file) from `candor token create --rights audit-all`, or \
                     verify only the hashes (--hashes-only)"
                    .to_owned(),
            )),
            status => {
                // A node explains its errors, such as an archive that it cannot read.
                let body = body.await.ok().flatten().unwrap_or_default();
                let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
                let detail = match json.get("message").and_then(serde_json::Value::as_str) {
                    Some(message) => format!(": {message}"),
                    None => String::new(),
                };
                Err(FetchError::Transient(format!(
                    "HTTP status {status}{detail}"
                )))
            }
        }
    }

    fn read_error(&self, path: &str, message: &dyn std::fmt::Display) -> ReadError {
        let url = format!("{}/{path}", self.prefix);
        ReadError::new(Path::new(&url), message.to_string())
    }
}

/// Returns an error with its causes, which say why a request failed.
fn describe(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

enum FetchError {
    /// A retry may succeed.
    Transient(String),
    Permanent(String),
}

/// The state of one pass over a log.
struct TileAudit<'a> {
    remote: &'a Remote,
    replay: Replay<'a>,
    /// The size of the latest checkpoint.
    size: TreeSize,
    pending_tiles: PendingTiles,
    progress: Progress,
}

impl<'a> TileAudit<'a> {
    fn new(remote: &'a Remote, replay: Replay<'a>, size: TreeSize) -> Self {
        Self {
            remote,
            replay,
            size,
            pending_tiles: PendingTiles::default(),
            progress: Progress::for_entries(size.0),
        }
    }

    /// Replays the entries of a bundle. Returns `false` if the replay stopped.
    fn replay_bundle(
        &mut self,
        tile: TileId,
        bundle: &[u8],
        records: &mut Records,
        expiries: &mut ExpiryAudit,
    ) -> Result<bool, ReadError> {
        let entries = match bundle_entries(bundle, tile.width) {
            Ok(entries) => entries,
            Err(error) => return Err(self.remote.read_error(&tile.to_string(), &error)),
        };

        let start = self.replay.size();
        let entries = ReadEntry::each_in(self.replay.mode(), &entries);
        self.replay.prefetch(&entries);
        for entry in &entries {
            let mut completed = Vec::new();
            let collect = |level, _, hash| completed.push((level, hash));
            let read_page = |start| self.remote.read_page(start, self.size);
            if !expiries.push(&mut self.replay, entry, read_page, collect) {
                break;
            }
            self.pending_tiles.add_nodes(completed);
            self.verify_checkpoint()?;
        }

        records.add_each(
            start..self.replay.size(),
            RecordCheck::from_entries(&entries),
        );
        if self.replay.stopped().is_some() {
            return Ok(false);
        }

        self.progress.advance(u64::from(tile.width));
        self.compare_tiles(0)?;
        Ok(true)
    }

    /// Verifies the checkpoint at the current size, if the log still retains it. The latest
    /// checkpoint is verified at the end.
    fn verify_checkpoint(&mut self) -> Result<(), ReadError> {
        let size = self.replay.size();
        if self.replay.is_sealed_here() && size < self.size {
            let path = format!("checkpoint/{size}");
            if let Some(note) = self.remote.get(&path, NOTE_LEN_MAX)? {
                self.replay.push_checkpoint(&path, &note);
            }
        }
        Ok(())
    }

    /// Compares each full or final tile with the computed hashes.
    fn compare_tiles(&mut self, lowest_level: u8) -> Result<(), ReadError> {
        let is_finished = self.replay.size() == self.size;
        for (level, pending) in &mut self.pending_tiles.0 {
            let is_full = pending.hashes.len() == usize::from(TILE_WIDTH);
            if pending.hashes.is_empty() || !(is_full || is_finished) {
                continue;
            }

            let tile = TileId {
                kind: TileKind::Hashes(*level),
                index: pending.index,
                width: u16::try_from(pending.hashes.len()).unwrap_or(TILE_WIDTH),
            };
            let computed = std::mem::take(&mut pending.hashes);
            pending.index += 1;
            if *level < lowest_level {
                continue;
            }

            let served = self.remote.fetch_hash_tile(tile)?;
            let first_difference = computed
                .iter()
                .zip(&served)
                .position(|(computed_hash, served_hash)| computed_hash != served_hash);
            let Some(offset) = first_difference.and_then(|offset| u64::try_from(offset).ok())
            else {
                continue;
            };

            // The finding names the last entry that the hash covers.
            let bits = u32::from(*level) * u32::from(TILE_LEVELS);
            let seq = ((tile.first() + offset + 1) << bits) - 1;
            let message = format!("{tile} does not match the hash computed from the entry");
            let finding = Finding::at(Fault::Tampered, "derived-file-differs", Seq(seq), message);
            self.replay.report(finding);
        }
        Ok(())
    }
}

/// The computed hashes of each tile level that have not been compared yet.
#[derive(Default)]
struct PendingTiles(std::collections::BTreeMap<u8, PendingTile>);

#[derive(Default)]
struct PendingTile {
    index: u64,
    hashes: Vec<NodeHash>,
}

impl PendingTiles {
    /// Keeps the nodes at those tree levels that tiles store.
    fn add_nodes(&mut self, completed: Vec<(u8, NodeHash)>) {
        for (level, hash) in completed {
            if level % TILE_LEVELS == 0 {
                self.0
                    .entry(level / TILE_LEVELS)
                    .or_default()
                    .hashes
                    .push(hash);
            }
        }
    }
}
