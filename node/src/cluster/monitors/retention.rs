//! Removes expired outputs from the disk, by mark and sweep.
//!
//! Values are stored by hash, so many results and records may share one. It is deleted only when
//! none of them needs it, and no legal hold protects it.
//!
//! A pass begins at the oldest write whose output is still retained, so its cost depends on how
//! long outputs live and not on the age of the ledger.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::ids::TreeSize;
use candor_ledger::rules::{Key, StateView as _};
use candor_ledger::time::Micros;

use crate::cluster::bookmark::Bookmark;
use crate::cluster::members::Cluster;
use crate::cluster::outputs::{self, WrittenOutput};
use crate::commit::applied::ApplyStatus;
use crate::config::ValuesSection;
use crate::data::store::Repairer;
use crate::env::Env;
use crate::error::{ApiError, SubmitError};

/// The file with the entry at which the next pass begins.
const BOOKMARK: &str = "retention-position";
/// Number of outputs that are marked at once, at about 100 bytes each.
const MARKED_MAX: usize = 250_000;
/// Number of outputs that are deleted at once, with the same syncs.
const SWEEP_BATCH: usize = 256;
/// Maximum time between two passes.
const PASS_INTERVAL_MAX: Duration = Duration::from_hours(1);

/// Returns the time before which expired outputs are deleted, or `None` if all are kept.
pub fn cutoff(config: &ValuesSection, ledger_time: Micros) -> Option<Micros> {
    let after_us = config.remove_expired_after_s.saturating_mul(1_000_000);
    (after_us > 0).then(|| Micros(ledger_time.0.saturating_sub(after_us)))
}

/// The background task that deletes expired outputs.
pub struct Retention<E: Env> {
    /// The node.
    pub cluster: Arc<Cluster<E>>,
    /// Marks and removes values.
    pub repairer: Repairer<E::Disk>,
    /// How long expired outputs are kept.
    pub config: ValuesSection,
}

/// What a pass has done so far.
struct RetentionPass {
    cutoff: Option<Micros>,
    /// The first entry that the next pass must read, because its output has not expired or is held.
    unfinished: Option<TreeSize>,
    removed: u64,
}

impl<E: Env> Retention<E> {
    /// Runs forever, unless retention is disabled. Cancel-safe.
    pub async fn run(self) {
        let after_s = self.config.remove_expired_after_s;
        if after_s == 0 {
            return;
        }

        let env = &self.cluster.env;
        let reader = &self.cluster.ledger.reader;
        let mut bookmark = Bookmark::new(BOOKMARK, after_s, env.monotonic());
        let mut from = bookmark.load(env.disk(), reader.size()).unwrap_or_default();

        loop {
            match self.pass(from).await {
                Ok(next) => from = next,
                Err(error) => tracing::error!(problem = %error, "cannot delete expired outputs"),
            }

            let size = reader.size();
            tokio::time::sleep(Duration::from_secs(after_s).min(PASS_INTERVAL_MAX)).await;
            // Only a later marker makes the deletions durable.
            if self.cluster.log.shelf.durable_size() > size {
                bookmark.save_if_due(env.disk(), from, env.monotonic());
            }
        }
    }

    /// Deletes the expired outputs of the entries after `from`. Returns where the next pass begins.
    async fn pass(&self, mut from: TreeSize) -> Result<TreeSize, ApiError> {
        let applied = self.after_next_command().await?;
        let mut pass = RetentionPass {
            cutoff: cutoff(&self.config, applied.time),
            unfinished: None,
            removed: 0,
        };

        while from < applied.size {
            let _marks = self.cluster.ledger.state.lock_marks().await;
            let (marked, until) = self.mark(&mut pass, from, applied.size).await?;
            if marked > 0 {
                self.unmark_retained(&pass, until).await?;
                self.sweep(&mut pass, from).await?;
            }
            from = until;
        }

        if pass.removed > 0 {
            tracing::info!(removed = pass.removed, "deleted expired outputs");
        }
        Ok(pass.unfinished.unwrap_or(from))
    }

    /// Marks the expired outputs that are still stored, until there are [`MARKED_MAX`]. Returns
    /// their number, and where it stopped.
    async fn mark(
        &self,
        pass: &mut RetentionPass,
        mut from: TreeSize,
        size: TreeSize,
    ) -> Result<(usize, TreeSize), ApiError> {
        let mut marked = 0;
        while from < size && marked < MARKED_MAX {
            let (outputs, end) = outputs::next(&self.cluster.ledger.reader, from, size).await?;
            for WrittenOutput { name, expires } in outputs {
                let (tenant, hash) = &name;
                if pass.retains(expires) || self.is_held(&name).await? {
                    pass.revisit(from);
                } else if !self.is_content(&name)? && self.repairer.mark_value(tenant, hash) {
                    marked += 1;
                }
            }
            from = end;
        }
        Ok((marked, from))
    }

    /// Unmarks the outputs that a write still needs. This reads the ledger, because the state
    /// forgets a version when the next one is written. Marking has seen the entries before `seen`.
    async fn unmark_retained(&self, pass: &RetentionPass, seen: TreeSize) -> Result<(), ApiError> {
        // The command in progress may have stored its values but not yet its entries.
        let size = self.after_next_command().await?.size;
        let mut from = pass.unfinished.unwrap_or(seen);
        while from < size {
            let (outputs, end) = outputs::next(&self.cluster.ledger.reader, from, size).await?;
            for WrittenOutput { name, expires } in outputs {
                let (tenant, hash) = &name;
                if pass.retains(expires) {
                    self.repairer.unmark_value(tenant, hash);
                }
            }
            from = end;
        }
        Ok(())
    }

    /// Deletes the marked outputs, which entries after `from` name.
    async fn sweep(&self, pass: &mut RetentionPass, from: TreeSize) -> Result<(), ApiError> {
        loop {
            let marked = self.repairer.marked_values(SWEEP_BATCH);
            if marked.is_empty() {
                return Ok(());
            }

            // Check at the last moment, because a hold or a record may be added during the pass.
            for name in &marked {
                let (tenant, hash) = name;
                if self.is_held(name).await? {
                    pass.revisit(from);
                    self.repairer.unmark_value(tenant, hash);
                } else if self.is_content(name)? {
                    self.repairer.unmark_value(tenant, hash);
                }
            }

            for _ in 0..self.repairer.remove_values_if_marked(marked)? {
                pass.removed += 1;
                self.cluster.metrics.values_removed.inc();
            }
            tokio::task::yield_now().await;
        }
    }

    async fn after_next_command(&self) -> Result<ApplyStatus, ApiError> {
        let mut applying = self.cluster.ledger.applying.clone();
        let index = applying.borrow().index;
        let applied = applying.wait_for(|applied| applied.index > index).await;
        Ok(*applied.map_err(|_| SubmitError::Stopping)?)
    }

    async fn is_held(&self, (tenant, hash): &(String, [u8; 32])) -> Result<bool, ApiError> {
        Ok(self.cluster.legal_hold(tenant, hash).await?.is_some())
    }

    /// Returns whether a record has these bytes as a content, which stays until it is erased.
    fn is_content(&self, (tenant, digest): &(String, [u8; 32])) -> Result<bool, ApiError> {
        let tenant = tenant.clone();
        let digest = *digest;
        let state = self.cluster.ledger.state.read();
        Ok(state.get(&Key::Content { tenant, digest })?.is_some())
    }
}

impl RetentionPass {
    /// Returns whether an output with this expiry is still retained.
    fn retains(&self, expires: Micros) -> bool {
        self.cutoff.is_none_or(|cutoff| expires >= cutoff)
    }

    /// Makes the next pass begin at `from` or earlier.
    fn revisit(&mut self, from: TreeSize) {
        self.unfinished = Some(self.unfinished.map_or(from, |first| first.min(from)));
    }
}
