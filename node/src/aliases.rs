//! The old names of modules and methods, kept for compatibility. The crate itself does not use them.
//!
//! The old names of types and functions are re-exported by their own modules.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::{Entry, Genesis, Member};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::signature::KeySet;
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;
use tokio::sync::watch;

use crate::api::drain::{Closable, ConnectionCloser};
use crate::api::grpc::Api;
use crate::api::principal::Principal;
use crate::api::tokens::{Credentials, Tokens};
use crate::cluster::Cluster;
use crate::cluster::peers::{HandshakeState, Peers, Route, ValueKey};
use crate::cluster::snapshot::incoming::Incoming;
use crate::cluster::snapshot::roster::{NoteError, Roster};
use crate::commit::consensus::Status;
use crate::config::{Config, ConfigError, TlsSection};
use crate::data::store::{LedgerReader, MarkerDraft, Repairer, StoreError};
use crate::data::wal::Wal;
use crate::env::real::RealDisk;
use crate::env::{Disk, Env};
use crate::error::ApiError;
use crate::force_new_cluster::{ForceNewClusterError, Survivor};
use crate::metrics::Metrics;

pub use crate::api::{grpc, http};
pub use crate::cluster::{genesis, identity, keys, peers, verifier};
pub use crate::commit::{clock, command, outcome};
pub use crate::data::{fold, records, state, store, wal};
pub use crate::force_new_cluster as alone;

/// Items now in [`crate::commit`].
pub mod apply {
    pub use crate::commit::applied::*;
    pub use crate::commit::apply::*;

    /// The old name of [`LedgerMachine`].
    pub type Applier<E> = LedgerMachine<E>;
}

/// The old path of [`crate::commit::consensus`].
pub mod consensus {
    pub use crate::commit::consensus::*;

    /// The old name of [`AppliedAt`].
    pub type Applied<R> = AppliedAt<R>;
}

/// Items now in [`crate::cluster::monitors`].
pub mod guard {
    pub use crate::cluster::monitors::hand_over;
    pub use crate::cluster::monitors::integrity::*;
}

/// Items now in [`crate::commit`].
pub mod markers {
    pub use crate::commit::markers::*;
    pub use crate::commit::offers::*;
}

/// Items now in [`crate::api`].
pub mod principal {
    pub use crate::api::principal::*;
    pub use crate::api::tokens::*;
}

/// The old path of [`crate::commit::proposer`].
pub mod proposer {
    pub use crate::commit::proposer::*;
    pub use crate::error::SubmitError;
}

/// The old path of [`crate::commit::sealer`].
pub mod sealer {
    pub use crate::commit::applied::checkpoint_at;
    pub use crate::commit::sealer::*;
}

/// The old path of [`crate::cluster::snapshot`].
pub mod snapshot {
    pub use crate::cluster::snapshot::*;
    pub use crate::commit::manifest::{self, Manifest};
    pub use crate::commit::shelf::*;
}

/// The old path of [`crate::data::storage`].
pub mod storage {
    pub use crate::cluster::monitors::disk::watch_storage;
    pub use crate::data::storage::*;
}

impl<D: Disk> LedgerReader<D> {
    /// Returns the smallest stored checkpoint that covers an entry, as its size and signed note.
    ///
    /// # Errors
    /// If a checkpoint file is damaged.
    #[deprecated(note = "use `checkpoints` and `checkpoint`")]
    pub fn first_checkpoint_covering(
        &self,
        seq: Seq,
    ) -> Result<Option<(TreeSize, String)>, StoreError> {
        let covering = self.checkpoints().into_iter().filter(|size| size.0 > seq.0);
        for size in covering {
            // It may have been pruned in the meantime.
            if let Some(note) = self.checkpoint(size)? {
                return Ok(Some((size, note)));
            }
        }
        Ok(None)
    }
}

impl MarkerDraft {
    /// Returns the number of entries that the marker covers.
    #[deprecated(note = "use the size of the ledger when the draft is made")]
    pub fn size(&self) -> TreeSize {
        self.marker.size
    }
}

impl<D: Disk> Wal<D> {
    /// Returns how often segments and the vote were synced since the log was opened.
    #[deprecated(note = "use `counters`")]
    pub fn syncs(&self) -> u64 {
        self.counters().syncs
    }
}

impl RealDisk {
    /// Returns the path of the data directory.
    #[deprecated(note = "use `Disk::real_path`")]
    pub fn root(&self) -> &Path {
        &self.root
    }
}

#[doc(hidden)]
impl<E: Env> Survivor<E> {
    pub fn look(env: E, config: &Config) -> Result<Self, ForceNewClusterError> {
        Self::open(env, config)
    }

    pub async fn go_on_alone(self) -> Result<(), ForceNewClusterError> {
        self.force_new_cluster().await
    }
}

#[doc(hidden)]
impl ConnectionCloser {
    pub fn after(stopping: watch::Receiver<bool>) -> Self {
        Self::new(stopping)
    }

    pub fn bind<S>(&self, stream: S) -> Closable<S> {
        self.wrap(stream)
    }

    pub async fn bound<T>(&self, served: impl Future<Output = T>) -> T {
        self.run(served).await
    }
}

#[doc(hidden)]
impl<E: Env> Api<E> {
    pub fn trouble(&self) -> Vec<String> {
        self.readiness_alarms()
    }

    pub fn need_membership(&self) -> Result<(), ApiError> {
        self.require_membership()
    }

    pub fn note_refusal(&self, error: &ApiError) {
        self.record_error(error);
    }
}

#[doc(hidden)]
impl Tokens {
    pub fn admit(&self, credentials: Credentials<'_>, now: Micros) -> Result<Principal, ApiError> {
        self.authenticate(credentials, now)
    }
}

#[doc(hidden)]
impl<E: Env> Cluster<E> {
    pub fn foreign_key(&self) -> Option<&'static str> {
        self.mismatched_key()
    }

    pub fn signs(&self) -> bool {
        self.has_ledger_keys()
    }

    pub fn know_addresses(&self) {
        self.refresh_peer_addresses();
    }

    pub async fn other_leader(&self, previous: u64) -> Option<(u64, u64)> {
        self.wait_for_other_leader(previous).await
    }

    pub fn need_leader(&self) -> Result<(), ApiError> {
        self.require_leader()
    }

    pub async fn need_newest(&self) -> Result<(), ApiError> {
        self.require_up_to_date().await
    }
}

#[doc(hidden)]
impl<E: Env> Peers<E> {
    pub fn by(env: E, own: Arc<HandshakeState<E>>, route: Route) -> Self {
        Self::with_route(env, own, route)
    }

    pub fn listen_at(&self, addresses: BTreeMap<u64, String>) {
        self.set_addresses(addresses);
    }

    pub fn moved_to(&self, node: u64) -> Option<&str> {
        self.address_override(node)
    }

    pub async fn gather(
        &self,
        nodes: &[u64],
        missing: Vec<ValueKey>,
        repairer: &Repairer<E::Disk>,
    ) -> Result<Vec<ValueKey>, StoreError> {
        self.fetch_missing_values(nodes, missing, repairer).await
    }
}

#[doc(hidden)]
impl<E: Env> HandshakeState<E> {
    pub fn learn_removed(&self) {
        self.mark_removed();
    }

    pub fn note_acknowledged(&self, status: &Status) {
        self.record_acknowledged(status);
    }
}

#[doc(hidden)]
impl<D: Disk> Incoming<D> {
    pub fn tried(&self, entries: &[Bytes]) -> (TreeSize, NodeHash) {
        self.root_after(entries)
    }

    pub fn of_the_log(&self) -> &[Entry] {
        self.admin_entries()
    }
}

#[doc(hidden)]
impl Roster {
    pub fn of_genesis(genesis: &Genesis) -> Self {
        Self::from_genesis(genesis)
    }

    #[must_use]
    pub fn folded(self, members: &[Member], keys: Vec<Arc<KeySet>>) -> Self {
        self.with_state(members, keys)
    }

    #[must_use]
    pub fn read(self, entries: &[Entry], below: TreeSize) -> Self {
        self.with_entries(entries, below)
    }

    pub fn signed(&self, text: &str) -> Result<(Checkpoint, usize), NoteError> {
        self.verify_signatures(text)
    }

    pub fn vouched(&self, text: &str) -> Result<Checkpoint, NoteError> {
        self.verify_quorum(text)
    }
}

#[doc(hidden)]
impl Config {
    pub fn parse_given(
        text: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        Self::parse_with_env(text, variable)
    }
}

#[doc(hidden)]
impl TlsSection {
    #[must_use]
    pub fn beside(self, directory: &Path) -> Self {
        self.relative_to(directory)
    }
}

#[doc(hidden)]
impl Metrics {
    pub fn count_up_to(&self, syncs: u64, sources_refused: u64) {
        self.set_totals(syncs, sources_refused);
    }
}
