//! What a backup reads from the cluster. Nothing here is trusted until it is audited.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::bail;
use bytes::Bytes;
use candor_client::internal::report_backup;
use candor_client::{Config, Environment, Source, TlsFiles};
use candor_ledger::digest::sha3_256;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::time::Micros;
use candor_proto::internal::backup_state::BackupState;

use crate::backup::Status;
use crate::backup::checkpoints::ParsedCheckpoint;
use crate::backup::encoding::{Reference, Value};
use crate::backup::expiry::Removals;

/// Timeout of one request, for which a node reads 8 MiB from disk.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Attempts to fetch entries from a node that may lag behind the checkpoint.
const FETCH_ATTEMPTS: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Enough for an election, and for the default `max_silence` that an idle leader then lets pass.
const SEAL_TIMEOUT: Duration = Duration::from_secs(90);
const SEAL_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Cluster(pub(super) Source);

impl Cluster {
    pub(super) fn connect(
        settings: &Config,
        tls: Option<TlsFiles>,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let environment = match tls {
            Some(files) => Environment::real().with_tls(files)?,
            None => Environment::real(),
        };
        let uris = &settings.endpoints;
        let token = settings.token.as_deref();
        let source = Source::with_endpoints(environment, uris, token, timeout)?;
        Ok(Self(source))
    }

    /// Fetches a page of the checkpoints after this size; none after the newest.
    pub(super) async fn checkpoints(&self, after: u64) -> anyhow::Result<Vec<ParsedCheckpoint>> {
        let page = self.0.notes(TreeSize(after)).await?;
        page.into_iter().map(ParsedCheckpoint::parse).collect()
    }

    /// Fetches the checkpoint of this size, unless it was thinned.
    pub(super) async fn checkpoint(&self, size: u64) -> anyhow::Result<Option<ParsedCheckpoint>> {
        let page = self.checkpoints(size.saturating_sub(1)).await?;
        Ok(page.into_iter().find(|checkpoint| checkpoint.size == size))
    }

    /// Waits for a node with a checkpoint from `since` or later. Returns `false` if none gets one.
    pub(super) async fn wait_for_seal(&self, since: Micros) -> anyhow::Result<bool> {
        let started = Instant::now();
        while started.elapsed() < SEAL_TIMEOUT {
            let newest = ParsedCheckpoint::parse(self.0.newest_note().await?)?;
            if newest.sealed >= since {
                return Ok(true);
            }
            self.0.switch_node();
            tokio::time::sleep(SEAL_POLL_INTERVAL).await;
        }
        Ok(false)
    }

    /// Fetches a non-empty page from the start of a range of entries.
    pub(super) async fn entries(&self, range: Range<u64>) -> anyhow::Result<Vec<Bytes>> {
        for _ in 0..FETCH_ATTEMPTS {
            let mut page = self.0.entries(Seq(range.start)).await?;
            page.truncate(usize::try_from(range.end - range.start).unwrap_or(usize::MAX));
            if !page.is_empty() {
                return Ok(page);
            }
            self.0.switch_node();
            tokio::time::sleep(RETRY_DELAY).await;
        }

        let first = range.start;
        bail!("no node has entry {first}, although a checkpoint covers it")
    }

    /// Reads on to the newest checkpoint. Returns whether there are further removals.
    pub(super) async fn find_removals(&self, removals: &mut Removals) -> anyhow::Result<bool> {
        let known = removals.expired.declarations().len();
        let end = ParsedCheckpoint::parse(self.0.newest_note().await?)?.size;
        while removals.size < end {
            for line in self.entries(removals.size..end).await? {
                // An invalid expiry is for the audit to report.
                if removals.push(&line).is_err() {
                    return Ok(false);
                }
            }
        }
        Ok(removals.expired.declarations().len() > known)
    }

    /// Fetches values. Returns them, and the references to those that no node has.
    pub(super) async fn values(
        &self,
        mut wanted: Vec<Reference>,
    ) -> anyhow::Result<(Vec<Value>, Vec<Reference>)> {
        let mut fetched = Vec::new();
        for _ in 0..self.0.nodes() {
            wanted = self.values_from_current_node(wanted, &mut fetched).await?;
            if wanted.is_empty() {
                break;
            }
            self.0.switch_node();
        }
        Ok((fetched, wanted))
    }

    /// Adds the node's intact values to `fetched`, and returns the references to the others.
    async fn values_from_current_node(
        &self,
        wanted: Vec<Reference>,
        fetched: &mut Vec<Value>,
    ) -> anyhow::Result<Vec<Reference>> {
        let names: Vec<_> = wanted
            .iter()
            .map(|reference| reference.name.clone())
            .collect();
        let mut remaining = names.as_slice();
        let mut wanted = wanted.into_iter();
        let mut absent = Vec::new();

        while !remaining.is_empty() {
            let page = self.0.values(remaining).await?;
            remaining = match remaining.get(page.len()..) {
                Some(rest) if !page.is_empty() => rest,
                _ => bail!("a node returned different outputs than were requested"),
            };

            for (bytes, reference) in page.into_iter().zip(&mut wanted) {
                match bytes.filter(|bytes| sha3_256(bytes) == reference.name.1) {
                    Some(bytes) => fetched.push(Value {
                        name: reference.name,
                        bytes,
                    }),
                    None => absent.push(reference),
                }
            }
        }
        Ok(absent)
    }

    /// Tells the nodes of the backup, for their metrics. Returns a warning if none took it.
    pub(super) async fn report(&self, status: Status, state: &BackupState) -> Option<String> {
        let created = status.created?;
        let report = report_backup(&self.0, created, status.verified, status.rehearsed, state);
        let error = report.await.err()?;
        Some(format!(
            "no node took the report for its metrics, which those of 0.1.0 cannot: {error}"
        ))
    }
}
