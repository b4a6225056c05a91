//! The background verifier, which reads all of this node's data, detects damage and repairs it.
//!
//! A pass walks the ledger from its first entry to the latest checkpoint, recomputes the Merkle
//! tree, and compares entries, offsets and tree nodes with it. It then checks the stubs, the notes,
//! the value of every result, and the files that no peer has (`local`). Damaged data is fetched from
//! a peer and accepted only if it is consistent with the signed root, so neither the local files nor
//! the peer are trusted. The single node of a ledger's directory uses its backup in the same way.
//!
//! Files that agree with each other but not with that root, as after someone edits an entry and all
//! hashes above it, are detected at the end of the walk. A second walk then fetches every entry
//! from peers.
//!
//! Passes are rate-limited and separated by a pause, so that verification does not saturate the
//! disk. Once damage is known, the rate limit and the long pause no longer apply. A pass over a
//! large ledger takes hours, so it resumes after a restart.
//!
//! Until it is repaired, damage is listed in the damage register, and
//! [`crate::cluster::monitors::integrity`] keeps this node from leading, sealing and cosigning. A
//! pass that ends without remaining damage clears it.

mod backup;
mod ledger;
mod local;
mod stubs;
mod values;

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::TreeSize;
use candor_ledger::note::Note;
use candor_ledger::tree::NodeHash;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cluster::bookmark::Bookmark;
use crate::cluster::members::Cluster;
use crate::cluster::peers::{FETCH_TIMEOUT, Source};
use crate::config::{ValuesSection, VerifierSection};
use crate::data::store::{Damage, DamageKind, Repairer, StoreError};
use crate::data::wal::EXIT_DISK;
use crate::env::Env;
use crate::env::host::Host;

/// The file with the position of a pass that has not ended.
const BOOKMARK: &str = "verifier-position";

/// Delay after a pass that left damage. It doubles with each further one.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How far a pass may get ahead of its rate limit before it sleeps.
const THROTTLE_SLACK: Duration = Duration::from_millis(20);

/// Verifies and repairs one node's files.
pub struct Verifier<E: Env> {
    /// The node.
    pub cluster: Arc<Cluster<E>>,
    /// Rewrites damaged data.
    pub repairer: Repairer<E::Disk>,
    /// The read rate, the pause, and whether to repair.
    pub config: VerifierSection,
    /// Determines which outputs must be present.
    pub values: ValuesSection,
}

/// The progress of one pass.
struct Pass {
    /// The size and root of the checkpoint to verify against.
    size: TreeSize,
    root: NodeHash,
    bookmark: Bookmark,
    /// The number of entries that the pass had verified before it was interrupted.
    resumes_at: TreeSize,
    /// The rate limit in bytes per second.
    rate_limit: u64,
    /// The registered damage, which lifts the rate limit; `None` if it is not to be repaired.
    to_repair: Option<watch::Receiver<Vec<Damage>>>,
    started: Instant,
    /// Bytes read.
    bytes_read: u64,
    /// The number of locations repaired.
    repaired: u64,
    /// The number of locations that could not be repaired.
    unrepaired: u64,
    /// The damage that was registered when the pass began, plus what the pass itself registered.
    found: Vec<Damage>,
}

impl<E: Env> Verifier<E> {
    /// Runs passes forever. Cancel-safe.
    pub async fn run(self) {
        tokio::join!(self.verify_loaded_state(), self.run_passes());
    }

    async fn run_passes(&self) {
        let mut damages = self.cluster.ledger.reader.damages();
        let pause = Duration::from_secs(self.config.pause_s);
        let mut retry_delay = RETRY_DELAY;
        loop {
            let urgent = self.config.heal && !damages.borrow_and_update().is_empty();
            let delay = if urgent {
                retry_delay.min(pause)
            } else {
                pause
            };
            tokio::select! {
                _ = damages.changed(), if !urgent && self.config.heal => {}
                () = tokio::time::sleep(delay) => {}
            }

            let known = damages.borrow_and_update().clone();
            let outcome = self.pass(&known).await;
            if let Some(host) = self.host() {
                host.report_damage(!matches!(outcome, Ok(0)));
            }
            retry_delay = match outcome {
                Ok(0) => RETRY_DELAY,
                Ok(unrepaired) => {
                    tracing::error!(
                        left = unrepaired,
                        remedy = self.host().map(Host::remedy),
                        "some damage is not repaired; the next pass will retry"
                    );
                    retry_delay.saturating_mul(2)
                }
                // Never retry on a disk that failed to write or sync.
                Err(error @ StoreError::NotRepaired { .. }) => {
                    self.cluster.env.exit(EXIT_DISK, &error.to_string())
                }
                Err(error) => {
                    tracing::error!(problem = %error, "a verifier pass failed");
                    retry_delay.saturating_mul(2)
                }
            };
        }
    }

    /// Runs one pass and returns the number of locations that are still damaged.
    async fn pass(&self, known: &[Damage]) -> Result<u64, StoreError> {
        let Some(mut pass) = self.begin(known).await? else {
            return Ok(0);
        };

        self.verify_ledger(&mut pass).await?;
        self.verify_stubs(&mut pass).await?;
        self.verify_notes(&mut pass).await?;
        self.verify_values(&mut pass).await?;
        self.verify_local_files(&mut pass).await;
        pass.bookmark.clear(self.cluster.env.disk())?;

        self.cluster.metrics.verifier_passes.inc();
        self.cluster.metrics.verifier_size.set(pass.size.0);
        let size = pass.size;
        let read = pass.bytes_read;
        let repaired = pass.repaired;
        let took = pass.started.elapsed();
        tracing::info!(%size, read, repaired, left = pass.unrepaired, ?took, "verifier pass complete");

        if pass.unrepaired == 0 {
            let healed: Vec<Damage> = self
                .cluster
                .ledger
                .reader
                .damages()
                .borrow()
                .iter()
                .filter(|damage| pass.has_seen(damage))
                .cloned()
                .collect();
            for damage in &healed {
                tracing::info!(file = damage.file, place = damage.place, "repaired");
            }
            self.repairer.clear_damage(&healed);
        }
        Ok(pass.unrepaired)
    }

    /// Starts a pass against the latest checkpoint. Returns `None` if there is none yet.
    async fn begin(&self, known: &[Damage]) -> Result<Option<Pass>, StoreError> {
        let Some(size) = self.cluster.ledger.reader.newest_checkpoint() else {
            return Ok(None);
        };
        if let Err(StoreError::Damaged { .. }) = self.cluster.ledger.reader.checkpoint(size) {
            self.repair_note(size).await?;
        }

        // The note may have been pruned in the meantime, or no peer has it. The next pass uses a
        // later one.
        let Some(text) = self.cluster.ledger.reader.checkpoint(size)? else {
            return Ok(None);
        };

        let parsed = Note::parse(text.as_bytes()).ok();
        let checkpoint = parsed.and_then(|note| Checkpoint::parse(&note.text).ok());
        let env = &self.cluster.env;
        let bookmark = Bookmark::new(BOOKMARK, 0, env.monotonic());

        // Known damage may be anywhere, and is cleared only by a pass that has seen it.
        let saved = bookmark.load(env.disk(), size);
        let resumes_at = match saved {
            Some(position) if known.is_empty() => position,
            _ => TreeSize(0),
        };
        let damages = self.cluster.ledger.reader.damages();
        Ok(checkpoint.map(|checkpoint| Pass {
            size,
            root: checkpoint.root,
            bookmark,
            resumes_at,
            rate_limit: self.config.bytes_per_second,
            to_repair: self.config.heal.then_some(damages),
            started: Instant::now(),
            bytes_read: 0,
            repaired: 0,
            unrepaired: 0,
            found: known.to_vec(),
        }))
    }

    async fn verify_notes(&self, pass: &mut Pass) -> Result<(), StoreError> {
        for size in self.cluster.ledger.reader.checkpoints() {
            match self.cluster.ledger.reader.checkpoint(size) {
                Ok(note) => pass.throttle(note.map_or(0, |note| note.len())).await,
                Err(StoreError::Damaged { .. }) if self.repair_note(size).await? => {
                    self.count_repair(pass);
                }
                Err(StoreError::Damaged { .. }) => pass.unrepaired += 1,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Repairs a note from a peer. Only the exact note that was stored is accepted, not another of
    /// the same size.
    async fn repair_note(&self, size: TreeSize) -> Result<bool, StoreError> {
        if !self.config.heal {
            return Ok(false);
        }

        for node in self.sources() {
            let from = Source::member(node);
            if let Ok(Some(note)) = self.cluster.peers.note(from, size, FETCH_TIMEOUT).await
                && self.repairer.repair_note(size, &note)?
            {
                tracing::info!(%size, node, "repaired a checkpoint note from a peer");
                return Ok(true);
            }
        }
        self.repair_note_from_backup(size).await
    }

    fn count_repair(&self, pass: &mut Pass) {
        pass.repaired += 1;
        self.cluster.metrics.verifier_repairs.inc();
    }

    /// Returns the peers to fetch from, starting with the leader, which has the most data.
    fn sources(&self) -> Vec<u64> {
        let status = self.cluster.consensus.status();
        let members = status.voters.iter().chain(&status.learners).copied();
        let others = members.filter(|node| Some(*node) != status.leader);
        status
            .leader
            .into_iter()
            .chain(others)
            .filter(|node| *node != self.cluster.own.node.0)
            .collect()
    }
}

impl Pass {
    /// Counts bytes read, and sleeps as needed to stay within the rate limit.
    async fn throttle(&mut self, bytes: usize) {
        self.bytes_read = self
            .bytes_read
            .saturating_add(u64::try_from(bytes).unwrap_or(u64::MAX));

        let is_urgent = self
            .to_repair
            .as_ref()
            .is_some_and(|damages| !damages.borrow().is_empty());
        let due = if is_urgent {
            Duration::ZERO
        } else {
            Duration::from_millis(self.bytes_read.saturating_mul(1_000) / self.rate_limit.max(1))
        };

        let ahead = due.saturating_sub(self.started.elapsed());
        if ahead > THROTTLE_SLACK {
            tokio::time::sleep(ahead).await;
        } else {
            // Let other tasks on this thread run.
            tokio::task::yield_now().await;
        }
    }

    /// Checks whether this pass has verified a damaged location since it was registered.
    fn has_seen(&self, damage: &Damage) -> bool {
        // Nothing after the checkpoint was verified. For a note, `place` is its size, so the bound
        // is inclusive.
        let reached = damage.kind != DamageKind::Ledger || damage.place <= self.size.0;
        reached && self.found.contains(damage)
    }
}
