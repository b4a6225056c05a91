//! Fetches the data of a snapshot from any peer, without trusting it.
//!
//! The snapshot's root is signed, and each page includes a consistency proof to that root. A bad
//! page is therefore detected before it is stored, and its source is logged and avoided for a
//! while. Each request times out after [`FETCH_TIMEOUT`], but the fetch as a whole has no time limit.

mod archived;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::Genesis;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules;
use candor_ledger::tree::verify_consistency;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Status};

use self::archived::Adoption;
use super::incoming::{INSTALL, Incoming};
use super::roster::{NoteError, Roster};
use crate::cluster::peers::{FETCH_TIMEOUT, Page, Peers, Source, addresses};
use crate::commit::applied::Replica;
use crate::commit::apply::log_keys;
use crate::commit::consensus::members_of;
use crate::commit::snapshots::{Offer, SnapshotRegistry, Stage};
use crate::data::store::{LedgerReader, StoreError};
use crate::env::{Disk, Env};

/// How long to avoid a source that sent invalid data.
const INVALID_SOURCE_PENALTY: Duration = Duration::from_mins(10);
/// How long to avoid a source that is unreachable or behind.
const UNAVAILABLE_SOURCE_PENALTY: Duration = Duration::from_secs(2);
/// Timeout for a proof without entries. It is only a few hashes, so a slower source is probably
/// down.
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay when no source is available.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The providers of entries and notes: peers, or a test double.
pub trait Sources: Send + Sync + 'static {
    /// Returns the members' addresses as of the time when this node was added.
    fn invitation(&self) -> BTreeMap<u64, String> {
        BTreeMap::new()
    }

    /// Fetches the first page of `range`, with its consistency path to the tree of `proof` entries.
    fn page(
        &self,
        node: u64,
        address: &str,
        range: Range<Seq>,
        proof: TreeSize,
    ) -> impl Future<Output = Result<Page, Status>> + Send;
    /// Fetches the note of a size.
    fn note(
        &self,
        node: u64,
        address: &str,
        size: TreeSize,
    ) -> impl Future<Output = Result<Option<String>, Status>> + Send;
}

impl<E: Env> Sources for Peers<E> {
    fn invitation(&self) -> BTreeMap<u64, String> {
        self.stored_invitation()
    }

    async fn page(
        &self,
        node: u64,
        address: &str,
        range: Range<Seq>,
        proof: TreeSize,
    ) -> Result<Page, Status> {
        let address = Some(address);
        self.entries(Source { node, address }, range, proof, FETCH_TIMEOUT)
            .await
    }

    async fn note(
        &self,
        node: u64,
        address: &str,
        size: TreeSize,
    ) -> Result<Option<String>, Status> {
        let address = Some(address);
        Peers::note(self, Source { node, address }, size, FETCH_TIMEOUT).await
    }
}

/// The background task that fetches offered snapshots until one is complete.
pub(crate) struct Fetcher<E: Env, S> {
    /// The node's environment.
    pub env: E,
    /// This node's ID.
    pub node: u64,
    /// Provides the offers and receives progress updates.
    pub shelf: SnapshotRegistry,
    /// The local ledger.
    pub reader: LedgerReader<E::Disk>,
    /// Provides the known keys and members. See [`roster_provider`].
    pub roster: RosterProvider,
    /// The peers.
    pub sources: S,
}

/// Returns the keys and members that a node knows, or `None` before it has a genesis.
pub type RosterProvider = Box<dyn Fn() -> Option<Roster> + Send + Sync>;

/// Builds the roster from the operator's genesis and the node's own ledger.
pub(crate) fn roster_provider<D: Disk>(
    genesis: watch::Receiver<Option<Arc<Genesis>>>,
    ledger: Replica<D>,
) -> RosterProvider {
    Box::new(move || {
        let genesis = genesis.borrow().clone()?;
        let roster = Roster::from_genesis(&genesis);
        let Ok(Some(log)) = rules::log(&*ledger.state.read()) else {
            return Some(roster);
        };

        let keys = std::iter::once(log.keyset)
            .chain(log.keyset_next)
            .filter_map(|name| {
                let keys = log_keys(&ledger.reader, &log.origin, name.seq);
                keys.ok().map(Arc::new)
            });

        // The notes that this node lacks may be older than a rotation that it has applied.
        let earlier = ledger
            .reader
            .key_history(&log)
            .unwrap_or_default()
            .into_iter()
            .map(|keyset| Arc::new(keyset.keys));
        Some(roster.with_state(&log.members, keys.chain(earlier).collect()))
    })
}

/// The sources of a snapshot, including those that are temporarily avoided.
struct SourcePool {
    addresses: BTreeMap<u64, String>,
    avoided: BTreeMap<u64, Instant>,
    current: Option<u64>,
}

/// The reason why an attempt was abandoned.
enum Abort {
    /// A newer offer replaced this one, or no progress is possible now.
    Retry,
    /// This node's own files failed.
    Store(StoreError),
}

/// The result of fetching a note.
enum NoteLookup {
    Note(String),
    Dropped,
    NotYet,
}

impl From<StoreError> for Abort {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl From<std::io::Error> for Abort {
    fn from(error: std::io::Error) -> Self {
        Self::Store(error.into())
    }
}

impl<E: Env, S: Sources> Fetcher<E, S> {
    /// Runs until a snapshot is complete or the node stops.
    pub(crate) async fn run(self) {
        let mut offers = self.shelf.offers();
        let mut awaited = None;
        loop {
            let offer = offers.borrow_and_update().clone();
            let Some(offer) = offer else {
                if offers.changed().await.is_err() {
                    return;
                }
                continue;
            };

            match self.receive(&offer, &mut awaited).await {
                Ok(()) => return,
                Err(Abort::Retry) => {}
                Err(Abort::Store(error)) => {
                    tracing::error!(problem = %error, "cannot receive a snapshot");
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// `awaited` is the declaration whose removal an earlier snapshot lacked.
    async fn receive(&self, offer: &Arc<Offer>, awaited: &mut Option<Seq>) -> Result<(), Abort> {
        let manifest = &offer.manifest;
        let Some(sealed) = self.precheck(offer) else {
            self.shelf.discard_offer(offer);
            return Err(Abort::Retry);
        };

        let (base, mut incoming) = self.open()?;
        let mut pool = SourcePool::from_offer(offer, self.node, &self.sources);
        let from = incoming.size();
        let node = offer.from;
        let size = manifest.size;
        tracing::info!(%base, %from, to = %size, node, "a snapshot is offered; fetching");
        self.shelf.update_progress(|progress| {
            progress.stage = Stage::Fetching;
            progress.total = size.0;
            progress.done = from.0;
            progress.notes = 0;
            progress.since.get_or_insert(self.env.wall().0);
        });

        if from.0 > 0 && from < size {
            self.verify_prefix(offer, &mut incoming, base, &sealed, &mut pool)
                .await?;
        }

        let mut adoption = Adoption::Continues;
        while incoming.size() < size {
            self.ensure_current(offer)?;
            if adoption != Adoption::Ended {
                adoption = self
                    .adopt_next(offer, &mut incoming, &sealed, &mut pool)
                    .await?;
            }
            if adoption != Adoption::Continues {
                self.next_page(&mut incoming, &sealed, &mut pool).await?;
            }
        }

        let roster = self.roster(&incoming, size);
        if let Err(error) = roster.verify_quorum(&manifest.note) {
            let from = offer.from;
            tracing::error!(from, problem = %error, "rejected a snapshot whose checkpoint fails verification");
            self.reject_source(&mut pool, from);
            self.shelf.discard_offer(offer);
            return Err(Abort::Retry);
        }

        if let Some(declaration) = incoming.unaccounted_expiry(&self.reader) {
            return self.await_removal(offer, declaration, awaited).await;
        }

        self.fetch_notes(offer, &incoming, &roster, &mut pool)
            .await?;
        self.ensure_current(offer)?;

        // The manifest marks the staging area as complete, so all else must be durable first.
        incoming.sync()?;
        manifest.store(self.env.disk(), INSTALL)?;
        self.shelf
            .update_progress(|progress| progress.stage = Stage::Installing);
        Ok(())
    }

    /// Gives up a snapshot that ends before the removal of stubs that a peer has sent. With it, this
    /// node would decide the commands until that removal differently from the others.
    async fn await_removal(
        &self,
        offer: &Arc<Offer>,
        declaration: Seq,
        awaited: &mut Option<Seq>,
    ) -> Result<(), Abort> {
        if awaited.replace(declaration) == Some(declaration) {
            tracing::error!(%declaration, "no removal accounts for fetched stubs; fetching them again");
            *awaited = None;
            super::incoming::clear(self.env.disk())?;
            return Err(Abort::Retry);
        }

        // The leader offers its newest snapshot once this one makes no more progress.
        tracing::info!(%declaration, "entries have expired since the snapshot; waiting for a newer one");
        loop {
            self.ensure_current(offer)?;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Opens the data fetched so far. Also returns the size up to which the local ledger is used.
    ///
    /// Damage after the latest checkpoint can be repaired only against a later checkpoint, and a
    /// node this far behind gets one only by fetching a snapshot. So that part is fetched too.
    fn open(&self) -> Result<(TreeSize, Incoming<E::Disk>), StoreError> {
        let disk = self.env.disk();
        let marked = self.shelf.durable_size();
        let sealed = self.reader.checkpoints().last().copied();
        match (Incoming::open(disk, &self.reader, marked), sealed) {
            (Err(StoreError::Damaged { .. }), Some(sealed)) if sealed < marked => {
                Ok((sealed, Incoming::open(disk, &self.reader, sealed)?))
            }
            (opened, _) => Ok((marked, opened?)),
        }
    }

    /// Verifies an offer's signatures before fetching anything, as far as the keys are known.
    fn precheck(&self, offer: &Offer) -> Option<Checkpoint> {
        let manifest = &offer.manifest;
        let claimed = manifest.checkpoint()?;
        match (self.roster)()?.verify_signatures(&manifest.note) {
            Ok((checkpoint, _)) => Some(checkpoint),
            // The keys have changed. The fetched entries will contain them, and the note is
            // verified again at the end.
            Err(NoteError::KeysUnknown) => Some(claimed),
            Err(error) => {
                let from = offer.from;
                tracing::error!(from, problem = %error, "rejected a snapshot offer");
                None
            }
        }
    }

    fn roster(&self, incoming: &Incoming<E::Disk>, below: TreeSize) -> Roster {
        let known = (self.roster)();
        known
            .expect("invariant: an offer is accepted only after genesis")
            .with_entries(incoming.admin_entries(), below)
    }

    /// Checks that the data already present is a prefix of the sealed ledger. One source's proof is
    /// enough. If all proofs fail, the previously fetched data is discarded. If there was none,
    /// this node's own ledger has diverged.
    async fn verify_prefix(
        &self,
        offer: &Arc<Offer>,
        incoming: &mut Incoming<E::Disk>,
        base: TreeSize,
        sealed: &Checkpoint,
        pool: &mut SourcePool,
    ) -> Result<(), Abort> {
        let mut failed_proofs = 0_u32;
        for (node, address) in pool.addresses.clone() {
            // An empty range requests only the consistency proof.
            let at = Seq(incoming.size().0);
            let request = self.page(node, &address, at..at, sealed.size);
            let Ok(Ok(page)) = tokio::time::timeout(PROOF_TIMEOUT, request).await else {
                pool.avoid(node, UNAVAILABLE_SOURCE_PENALTY);
                continue;
            };

            let size = incoming.size();
            let root = incoming.root();
            match verify_consistency(size, &root, sealed.size, &sealed.root, &page.path) {
                Ok(()) => {
                    pool.current = Some(node);
                    return Ok(());
                }
                Err(_) => failed_proofs += 1,
            }
        }

        self.ensure_current(offer)?;
        if failed_proofs == 0 {
            return Err(Abort::Retry);
        }
        if incoming.size() > base {
            tracing::warn!(
                "the previously fetched entries do not match the signed checkpoint; \
                     fetching them again"
            );
            super::incoming::clear(self.env.disk())?;
            return Err(Abort::Retry);
        }
        tracing::error!(size = %base, differ = failed_proofs, "no peer can prove that the local ledger is a prefix of the sealed ledger");
        Err(Abort::Retry)
    }

    async fn next_page(
        &self,
        incoming: &mut Incoming<E::Disk>,
        sealed: &Checkpoint,
        pool: &mut SourcePool,
    ) -> Result<(), Abort> {
        let Some((node, address)) = pool.next() else {
            tokio::time::sleep(RETRY_DELAY).await;
            return Ok(());
        };

        self.shelf
            .update_progress(|progress| progress.source = Some(node));
        let range = Seq(incoming.size().0)..Seq(sealed.size.0);
        let page = match self.page(node, &address, range, sealed.size).await {
            Ok(page) => page,
            Err(status) => {
                self.handle_failure(pool, node, &status);
                return Ok(());
            }
        };

        let (size, root) = incoming.root_after(&page.entries);
        let grown = size > incoming.size() && size <= sealed.size;
        let proof = verify_consistency(size, &root, sealed.size, &sealed.root, &page.path);
        if !grown || proof.is_err() {
            let from = incoming.size();
            tracing::error!(node, %from, "a peer sent entries that do not match the signed checkpoint");
            self.reject_source(pool, node);
            return Ok(());
        }

        incoming.append(&page.entries)?;
        let bytes: usize = page.entries.iter().map(|entry| entry.len() + 1).sum();
        self.shelf.update_progress(|progress| {
            progress.done = size.0;
            progress.bytes += u64::try_from(bytes).unwrap_or(0);
        });
        Ok(())
    }

    /// Fetches the notes that the manifest lists and this node lacks. Skips those that the peers
    /// have pruned.
    async fn fetch_notes(
        &self,
        offer: &Arc<Offer>,
        incoming: &Incoming<E::Disk>,
        roster: &Roster,
        pool: &mut SourcePool,
    ) -> Result<(), Abort> {
        for (size, crc) in &offer.manifest.kept {
            let size = TreeSize(*size);
            let matches_crc = |note: &String| crc32c::crc32c(note.as_bytes()) == *crc;
            let own = self.reader.checkpoint(size).unwrap_or_default();
            let current = match own {
                Some(own) => Some(own),
                None => incoming.note(size)?,
            };

            while !current.as_ref().is_some_and(matches_crc) {
                self.ensure_current(offer)?;
                match self.fetch_note(offer.from, size, *crc, roster, pool).await {
                    NoteLookup::Note(note) => {
                        incoming.put_note(size, &note)?;
                        break;
                    }
                    NoteLookup::Dropped => break,
                    NoteLookup::NotYet => tokio::time::sleep(RETRY_DELAY).await,
                }
            }
            self.shelf.update_progress(|progress| progress.notes += 1);
        }
        Ok(())
    }

    /// Tries one source after another. Every node that applied the snapshot's command once stored
    /// the note. So if the offering leader or a majority lacks it, a later command has pruned it.
    async fn fetch_note(
        &self,
        leader: u64,
        size: TreeSize,
        crc: u32,
        roster: &Roster,
        pool: &mut SourcePool,
    ) -> NoteLookup {
        let mut tried = Vec::new();
        let mut lacking = Vec::new();
        while let Some((node, address)) = pool.next_except(&tried) {
            let note = self.sources.note(node, &address, size);
            match with_timeout(note).await {
                Ok(Some(note)) => {
                    let signed = roster.verify_signatures(&note);
                    let is_valid = signed.is_ok_and(|(checkpoint, _)| checkpoint.size == size);
                    if is_valid && crc32c::crc32c(note.as_bytes()) == crc {
                        let bytes = u64::try_from(note.len()).unwrap_or(0);
                        self.shelf
                            .update_progress(|progress| progress.bytes += bytes);
                        return NoteLookup::Note(note);
                    }
                    tracing::error!(node, %size, "a peer sent a checkpoint note that does not match the manifest");
                    self.reject_source(pool, node);
                }
                Ok(None) => lacking.push(node),
                Err(status) => self.handle_failure(pool, node, &status),
            }
            tried.push(node);
        }

        if lacking.contains(&leader) || lacking.len() > pool.addresses.len() / 2 {
            tracing::info!(%size, "the other nodes have pruned a checkpoint; skipping it");
            return NoteLookup::Dropped;
        }
        NoteLookup::NotYet
    }

    async fn page(
        &self,
        node: u64,
        address: &str,
        range: Range<Seq>,
        proof: TreeSize,
    ) -> Result<Page, Status> {
        with_timeout(self.sources.page(node, address, range, proof)).await
    }

    fn handle_failure(&self, pool: &mut SourcePool, node: u64, status: &Status) {
        let message = status.message();
        match status.code() {
            // The source's ledger is shorter than the snapshot.
            Code::OutOfRange => tracing::debug!(node, problem = message, "a source is behind"),
            Code::DataLoss => {
                tracing::error!(node, problem = message, "a source's files are damaged");
                return self.reject_source(pool, node);
            }
            _ => tracing::warn!(node, problem = message, "a source is unreachable"),
        }
        pool.avoid(node, UNAVAILABLE_SOURCE_PENALTY);
    }

    fn reject_source(&self, pool: &mut SourcePool, node: u64) {
        self.shelf.update_progress(|progress| progress.refused += 1);
        pool.avoid(node, INVALID_SOURCE_PENALTY);
    }

    /// Checks that this offer is still needed: no later one has replaced it, and the node has not
    /// passed it by replaying the Raft log.
    fn ensure_current(&self, offer: &Arc<Offer>) -> Result<(), Abort> {
        // Entries beyond a sealed size come from commands after the one that closed it.
        if self.shelf.durable_size() > offer.manifest.size {
            tracing::info!(at = %offer.manifest.at, "the Raft log has overtaken the snapshot; dropping the offer");
            self.shelf
                .update_progress(|progress| progress.stage = Stage::Idle);
            self.shelf.discard_offer(offer);
            return Err(Abort::Retry);
        }

        let offers = self.shelf.offers();
        let current = offers.borrow();
        match current.as_ref() {
            Some(current) if Arc::ptr_eq(current, offer) => Ok(()),
            _ => Err(Abort::Retry),
        }
    }
}

/// Applies the fetch timeout, independently of the transport's own timeouts.
async fn with_timeout<T>(request: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let result = tokio::time::timeout(FETCH_TIMEOUT, request).await;
    result.unwrap_or_else(|_| Err(Status::deadline_exceeded("the request timed out")))
}

impl SourcePool {
    /// Creates a pool of the other members in the manifest.
    fn from_offer(offer: &Offer, own: u64, sources: &impl Sources) -> Self {
        let members = members_of(offer.manifest.membership.clone()).unwrap_or_default();
        let mut known: BTreeMap<_, _> = members
            .into_iter()
            .map(|(node, text)| (node, addresses(&text).0.to_owned()))
            .collect();

        // A snapshot without this node is older than its invitation, and members may have moved.
        if !known.contains_key(&own) {
            known.extend(sources.invitation());
        }
        known.remove(&own);

        Self {
            addresses: known,
            avoided: BTreeMap::new(),
            current: None,
        }
    }

    /// Returns the current source as long as it works, and otherwise another.
    fn next(&mut self) -> Option<(u64, String)> {
        self.next_except(&[])
    }

    fn next_except(&mut self, tried: &[u64]) -> Option<(u64, String)> {
        let now = Instant::now();
        self.avoided.retain(|_, until| *until > now);
        let is_usable = |node: &u64| !self.avoided.contains_key(node) && !tried.contains(node);
        let chosen = match self.current {
            Some(node) if is_usable(&node) => node,
            _ => self.addresses.keys().copied().find(is_usable)?,
        };
        self.current = Some(chosen);
        Some((chosen, self.addresses.get(&chosen)?.clone()))
    }

    fn avoid(&mut self, node: u64, penalty: Duration) {
        self.avoided.insert(node, Instant::now() + penalty);
    }
}
