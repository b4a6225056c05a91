//! Removes expired outputs from the disk, by mark and sweep.
//!
//! Values are stored by hash, so many results and records may share one. It is deleted only when
//! none of them needs it, and no legal hold protects it.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::rules::{Key, Prefix, StateView as _};
use candor_ledger::time::Micros;

use crate::cluster::members::Cluster;
use crate::config::ValuesSection;
use crate::data::store::Repairer;
use crate::env::Env;
use crate::error::ApiError;

/// Maximum time between two passes. They are rare because each reads the whole ledger.
const PASS_INTERVAL_MAX: Duration = Duration::from_hours(1);
/// Bytes of entries to read before yielding to other tasks.
const PAGE_BYTES: u64 = 1 << 20;
/// Number of entries, or state records, to read at once.
const PAGE_LEN: u64 = 1_024;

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

impl<E: Env> Retention<E> {
    /// Runs forever, unless retention is disabled. Cancel-safe.
    pub async fn run(self) {
        let after = Duration::from_secs(self.config.remove_expired_after_s);
        if after.is_zero() {
            return;
        }
        loop {
            match self.pass().await {
                Ok(0) => {}
                Ok(removed) => tracing::info!(removed, "deleted expired outputs"),
                Err(error) => tracing::error!(problem = %error, "cannot delete expired outputs"),
            }
            tokio::time::sleep(after.min(PASS_INTERVAL_MAX)).await;
        }
    }

    async fn pass(&self) -> Result<u64, ApiError> {
        self.repairer.mark_values();
        // Wait for the command in progress, which may have stored its values but not yet its
        // entries.
        let mut applying = self.cluster.ledger.applying.clone();
        let index = applying.borrow().index;
        let Ok(now) = applying
            .wait_for(|now| now.index > index)
            .await
            .map(|now| *now)
        else {
            return Ok(0);
        };
        let cutoff = cutoff(&self.config, now.time);
        self.keep_recent_writes(now.size.0, cutoff).await?;
        let mut after = None;
        while let Some(last) = self.keep_contents(after)? {
            after = Some(last);
            tokio::task::yield_now().await;
        }
        let mut removed = 0;
        while let Some(name) = self.repairer.first_marked_value() {
            // Check at the last moment, because a hold may be set during the pass.
            if self.cluster.legal_hold(&name.0, &name.1).await?.is_some() {
                self.repairer.unmark_value(&name.0, &name.1);
            } else if self.repairer.remove_value_if_marked(&name)? {
                removed += 1;
                self.cluster.metrics.values_removed.inc();
            }
            tokio::task::yield_now().await;
        }
        Ok(removed)
    }

    /// Unmarks the outputs that are still retained. This scans the ledger, because the state
    /// forgets a version when the next one is written.
    async fn keep_recent_writes(&self, size: u64, cutoff: Option<Micros>) -> Result<(), ApiError> {
        let is_write = memchr::memmem::Finder::new(br#""op":"cache.write""#);
        let mut next = 0;
        let reader = &self.cluster.ledger.reader;
        while next < size {
            if reader.archived_size().covers(Seq(next)) {
                let (outputs, end) = reader.archived_outputs(Seq(next))?;
                for output in outputs.iter().filter(|it| Some(it.expires) >= cutoff) {
                    self.repairer.unmark_value(&output.tenant, &output.hash);
                }
                next = end.0;
                tokio::task::yield_now().await;
                continue;
            }
            let page = Seq(next)..Seq(size.min(next + PAGE_LEN));
            for line in reader.fetch_entries(page, PAGE_BYTES).await? {
                next += 1;
                if is_write.find(&line).is_some()
                    && let Ok(entry) = Entry::parse(&line)
                    && let Body::Write(write) = &entry.body
                    && Some(entry.time.plus_millis(write.ttl_ms)) >= cutoff
                {
                    self.repairer
                        .unmark_value(&entry.tenant, &write.output_hash);
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Unmarks one page of record contents. Returns the page's last key, or `None` at the end.
    fn keep_contents(&self, mut after: Option<Key>) -> Result<Option<Key>, ApiError> {
        let state = self.cluster.ledger.state.read();
        for _ in 0..PAGE_LEN {
            let Some((key, _)) = state.next(&Prefix::contents(), after.as_ref())? else {
                return Ok(None);
            };
            if let Key::Content { tenant, digest } = &key {
                self.repairer.unmark_value(tenant, digest);
            }
            after = Some(key);
        }
        Ok(after)
    }
}
