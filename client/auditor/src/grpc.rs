//! Audits a running node over gRPC. Requires the `audit-all` right.
//!
//! Responses are trusted no more than files are: entries are replayed and verified against
//! checkpoints that the policy accepts. The node's stored tree and offsets are not transferred, so
//! they are not checked.

use std::path::Path;
use std::thread;
use std::time::Duration;

use candor_client::{Environment, Error, ErrorCode, Source, TlsFiles};
use candor_ledger::anchoring::OutsideReport;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::replay::{LedgerReport, ReadEntry, Replay};
use tokio::runtime::Runtime;

use crate::expiry::ExpiryAudit;
use crate::pages::Page;
use crate::progress::Progress;
use crate::read::ReadError;
use crate::records::{RecordCheck, Records};
use crate::tiles::stated_size;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Attempts to fetch entries. A node has all entries that its checkpoint covers, but a lagging node
/// behind the same address may serve the next request.
const ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A connection to a node's client port.
pub(crate) struct Node {
    uri: String,
    source: Source,
    runtime: Runtime,
}

/// Replays every entry of a log up to its newest checkpoint.
///
/// # Errors
/// Fails if the node is unreachable or rejects a request. No verdict is reached in that case.
pub(crate) fn audit(
    node: &Node,
    mut replay: Replay<'_>,
    records: &mut Records,
    expiries: &mut ExpiryAudit,
) -> Result<(LedgerReport, OutsideReport), ReadError> {
    let newest = node.call(node.source.newest_note())?;
    let size = stated_size(&newest).map_err(|error| node.read_error(error))?;

    let read_page = |start| node.read_page(start, size);
    let progress = Progress::for_entries(size.0);
    // A running node prunes old checkpoints during the audit.
    replay.excuse_unkept();
    while replay.size() < size && replay.stopped().is_none() {
        let page = node.fetch_entries(replay.size())?;
        if page.is_empty() {
            break;
        }

        let lines: Vec<&[u8]> = page.iter().map(AsRef::as_ref).collect();
        let start = replay.size();
        let entries = ReadEntry::each_in(replay.mode(), &lines);
        replay.prefetch(&entries);
        for entry in &entries {
            // Entries that were not sealed when the audit began are out of scope.
            if replay.size() == size || !expiries.push(&mut replay, entry, read_page, |_, _, _| ())
            {
                break;
            }
            progress.advance(1);
            if replay.is_sealed_here() && replay.size() < size {
                verify_checkpoint(node, &mut replay)?;
            }
        }
        records.add_each(start..replay.size(), RecordCheck::from_entries(&entries));
    }

    progress.finish();
    if replay.stopped().is_none() {
        // This checkpoint was fetched first; all earlier ones have been verified by now.
        if replay.size() == size {
            replay.push_checkpoint(NEWEST, &newest);
        } else {
            replay.push_beyond(NEWEST, &newest);
        }
    }
    expiries.end_pass(&mut replay, read_page)?;
    Ok(replay.finish_with_outside())
}

const NEWEST: &str = "the newest checkpoint";

/// Verifies the checkpoint at the current size, if the log still retains it.
fn verify_checkpoint(node: &Node, replay: &mut Replay<'_>) -> Result<(), ReadError> {
    let size = replay.size();
    if let Some(note) = node.call(node.source.stored_note(size))? {
        replay.push_checkpoint(&format!("the checkpoint of size {size}"), &note);
    }
    Ok(())
}

impl Node {
    /// Creates a client for `grpc://host:port`, or `grpcs://host:port` with TLS.
    ///
    /// # Errors
    /// Fails if the address or the TLS files are invalid.
    pub(crate) fn new(
        address: &str,
        token: Option<&str>,
        tls: Option<TlsFiles>,
    ) -> Result<Self, ReadError> {
        let read_failed =
            |error: &dyn std::error::Error| ReadError::new(Path::new(address), error.to_string());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| read_failed(&error))?;

        let uri = address.replacen("grpc", "http", 1);
        let environment = Environment::real();
        let environment = match tls {
            Some(files) => environment
                .with_tls(files)
                .map_err(|error| read_failed(&error))?,
            None => environment,
        };
        let source = {
            let _guard = runtime.enter();
            Source::with_environment(environment, &uri, token, TIMEOUT)
                .map_err(|error| read_failed(&error))?
        };

        Ok(Self {
            uri: address.to_owned(),
            source,
            runtime,
        })
    }

    /// Reads a content of one of the anchor's records.
    pub(crate) fn read_content(&self, seq: Seq, role: &str) -> Option<Vec<u8>> {
        let content = self.call(self.source.reserved_content(seq, role));
        content.ok().map(Vec::from)
    }

    /// Blocks until the node has responded to a request.
    fn call<R>(&self, request: impl Future<Output = Result<R, Error>>) -> Result<R, ReadError> {
        self.runtime
            .block_on(request)
            .map_err(|error| self.read_error(describe(&error)))
    }

    /// Fetches a page of entries starting at sequence number `size`.
    fn fetch_entries(&self, size: TreeSize) -> Result<Vec<impl AsRef<[u8]> + use<>>, ReadError> {
        for _ in 1..ATTEMPTS {
            let page = self.call(self.source.entries(Seq(size.0)))?;
            if !page.is_empty() {
                return Ok(page);
            }
            thread::sleep(RETRY_DELAY);
        }
        self.call(self.source.entries(Seq(size.0)))
    }

    /// Reads the page at `start` of a ledger of this size.
    fn read_page(&self, start: Seq, size: TreeSize) -> Result<Page, ReadError> {
        if !size.covers(start) {
            return Ok(Page::new());
        }
        let page = self.fetch_entries(TreeSize(start.0))?;
        Ok(page.iter().map(|line| line.as_ref().to_vec()).collect())
    }

    fn read_error(&self, error: impl Into<Box<dyn std::error::Error>>) -> ReadError {
        ReadError::new(Path::new(&self.uri), error)
    }
}

fn describe(error: &Error) -> String {
    match error.error_code() {
        Some(ErrorCode::PermissionDenied | ErrorCode::Unauthenticated) => {
            format!(
                "{error}: pass a token with the `audit-all` right (--token-file) from `candor token create --rights audit-all`"
            )
        }
        _ => error.to_string(),
    }
}
