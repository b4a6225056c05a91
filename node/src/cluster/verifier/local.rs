//! Verifies the files that no peer has: the Raft log, the vote, the marker and the state store.
//!
//! None of them can be fetched. A damaged log is dropped once a snapshot covers it, the vote and
//! the marker are rewritten from memory, and the state is rebuilt from the ledger.

use std::time::Duration;

use candor_ledger::rules::ViewError;
use tokio::sync::oneshot;

use super::{Pass, Verifier};
use crate::commit::markers::MarkerRequest;
use crate::data::state::StoreScan;
use crate::data::wal::{VerifyCursor, WalError};
use crate::env::Env;

/// The delay before a state store that startup did not read is verified. A node that has just
/// started is busy catching up.
const STATE_CHECK_DELAY: Duration = Duration::from_mins(1);
/// That check takes one part in this many of the verifier's rate.
const STATE_CHECK_SHARE: u32 = 4;
/// The delay before a scan of the state store continues after it met a flush.
const FLUSH_DELAY: Duration = Duration::from_millis(20);

impl<E: Env> Verifier<E> {
    /// Compares the state store with its digest once, if startup did not. It runs beside the
    /// passes, which reach the state only after the whole ledger, and only if repair is enabled.
    pub(super) async fn verify_loaded_state(&self) {
        if self.cluster.ledger.state.read().is_verified() {
            return;
        }

        let pause = Duration::from_secs(self.config.pause_s);
        tokio::time::sleep(STATE_CHECK_DELAY.min(pause)).await;

        let rate = self.config.bytes_per_second.max(1);
        let mut scan = self.cluster.ledger.state.read().scan_store();
        while let Some(bytes) = self.scan_state(&mut scan).await.transpose() {
            let Ok(bytes) = bytes else {
                self.cluster.metrics.verifier_repairs.inc();
                return;
            };

            let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
            let read_time = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate);
            tokio::time::sleep(read_time * STATE_CHECK_SHARE).await;
        }
        tracing::info!("the state store matches its digest");
    }

    pub(super) async fn verify_local_files(&self, pass: &mut Pass) {
        self.verify_log(pass).await;
        self.verify_vote(pass).await;
        self.verify_marker(pass).await;
        // Verifying the state deletes an unreadable store, so do it only if repair is enabled.
        if self.config.heal {
            self.verify_state(pass).await;
        }
    }

    /// Reads the Raft log up to its durable end. The first damaged group is abandoned together with
    /// everything before it, and stays registered until those segments are deleted.
    async fn verify_log(&self, pass: &mut Pass) {
        let wal = &self.cluster.log.wal;
        let mut walk = VerifyCursor::default();
        let (file, offset, problem) = loop {
            match wal.verify_next(&mut walk) {
                Ok(Some(bytes)) => pass.throttle(bytes).await,
                Ok(None) => return,
                Err(WalError::Corrupt {
                    file,
                    offset,
                    problem,
                }) => break (file, offset, problem.to_owned()),
                Err(other) => break ("raft".to_owned(), 0, other.to_string()),
            }
        };
        pass.unrepaired += 1;

        let new_damage = self.repairer.report_log_damage(&file, offset, &problem);
        let is_new = new_damage.is_some();
        pass.found.extend(new_damage);
        if self.config.heal && wal.retire_segment(walk.segment()).await.is_ok() {
            if is_new {
                self.count_repair(pass);
            }
            let upto = wal.retired_index();
            tracing::warn!(
                file,
                upto,
                "the Raft log continues in a new segment; a snapshot must replace the damaged one"
            );
        }
    }

    async fn verify_vote(&self, pass: &mut Pass) {
        // An error means that the log is closed because the node is stopping.
        if let Ok(false) = self.cluster.log.wal.verify_vote(self.config.heal).await {
            self.report_damaged_file(pass, "raft/vote");
        }
    }

    async fn verify_marker(&self, pass: &mut Pass) {
        let Err(error) = self.repairer.check_marker() else {
            return;
        };
        if !self.config.heal {
            tracing::error!(problem = %error, "the marker is damaged");
            pass.unrepaired += 1;
        } else if self.rewrite_marker().await {
            tracing::error!(problem = %error, "the marker was damaged");
            self.report_damaged_file(pass, "marker");
        }
    }

    /// Rewrites the marker, including its copies of the last blocks of growing files. Otherwise the
    /// next start could restore a block that was damaged when it was copied. Returns `false` if the
    /// node is stopping.
    pub(super) async fn rewrite_marker(&self) -> bool {
        let (reply, written) = oneshot::channel();
        let request = MarkerRequest::Again { reply };
        self.cluster.log.markers.send(request).await.is_ok() && written.await.is_ok()
    }

    /// Reads every record in the state store.
    async fn verify_state(&self, pass: &mut Pass) {
        let mut scan = self.cluster.ledger.state.read().scan_store();
        loop {
            match self.scan_state(&mut scan).await {
                Ok(Some(bytes)) => pass.throttle(bytes).await,
                Ok(None) => return,
                Err(_) => return self.count_repair(pass),
            }
        }
    }

    /// Takes one step of a scan. After an error, the next command rebuilds the state.
    async fn scan_state(&self, scan: &mut StoreScan) -> Result<Option<usize>, ViewError> {
        let step = scan.step();
        match &step {
            Ok(Some(0)) => tokio::time::sleep(FLUSH_DELAY).await,
            Ok(_) => {}
            Err(error) => {
                tracing::error!(problem = %error, "the state store is damaged; rebuilding it from the ledger");
            }
        }
        step
    }

    fn report_damaged_file(&self, pass: &mut Pass, file: &str) {
        if self.config.heal {
            tracing::warn!(file, "rewrote a damaged file from memory");
            self.count_repair(pass);
        } else {
            tracing::error!(file, "the file is damaged");
            pass.unrepaired += 1;
        }
    }
}
