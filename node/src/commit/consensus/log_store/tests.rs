//! Runs openraft's conformance suite against the log store.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use std::sync::Arc;

use futures::StreamExt;
use openraft::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{SnapshotMeta, StorageError};

use super::*;
use crate::commit::consensus::state_machine::RaftMachine;
use crate::commit::consensus::testing::Journal;
use crate::commit::consensus::types::{EntryPayload, LeaderId, RawCommand};
use crate::data::wal::Limits;
use crate::env::sim::{SimDisk, SimEnv};

type C = TypeConfig<u64>;

/// The state machine adapter plus stub snapshots: the suite purges, and openraft then requires a
/// snapshot. This does not test snapshots.
struct WithSnapshots {
    inner: RaftMachine<Journal>,
    snapshot: Arc<Mutex<Option<SnapshotMetaOf<C>>>>,
    installed: bool,
}

impl RaftStateMachine<C> for WithSnapshots {
    type SnapshotData = ();
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<C>)> {
        match &*self.snapshot.lock() {
            Some(meta) if self.installed => {
                return Ok((meta.last_log_id, meta.last_membership.clone()));
            }
            _ => {}
        }
        self.inner.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<C>>> + Unpin + Send,
    {
        self.inner.apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let (last_log_id, last_membership) = self.applied_state().await.unwrap();
        let meta = SnapshotMeta {
            last_log_id,
            last_membership,
        };
        Builder {
            meta,
            snapshot: Arc::clone(&self.snapshot),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<C>, (): ()) -> io::Result<()> {
        *self.snapshot.lock() = Some(meta.clone());
        self.installed = true;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<C, ()>>> {
        let meta = self.snapshot.lock().clone();
        Ok(meta.map(|meta| openraft::Snapshot { meta, snapshot: () }))
    }
}

struct Builder {
    meta: SnapshotMetaOf<C>,
    snapshot: Arc<Mutex<Option<SnapshotMetaOf<C>>>>,
}

impl RaftSnapshotBuilder<C> for Builder {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<C, ()>> {
        *self.snapshot.lock() = Some(self.meta.clone());
        Ok(openraft::Snapshot {
            meta: self.meta.clone(),
            snapshot: (),
        })
    }
}

struct Builders;

impl StoreBuilder<C, LogStore<SimDisk>, WithSnapshots> for Builders {
    async fn build(&self) -> Result<((), LogStore<SimDisk>, WithSnapshots), StorageError<C>> {
        let env = SimEnv::new(SimDisk::new(), 1);
        let (wal, recovered) = Wal::open(&env, "raft", Limits::default()).unwrap();
        let log = LogStore::open(wal, &recovered).await.unwrap();
        let (inner, _signals) =
            RaftMachine::new(0, Journal::default(), Arc::new(()), log.clone()).unwrap();
        Ok((
            (),
            log,
            WithSnapshots {
                inner,
                snapshot: Arc::default(),
                installed: false,
            },
        ))
    }
}

#[tokio::test]
async fn passes_the_suite_of_openraft() {
    Suite::test_all(Builders).await.unwrap();
}

async fn four_blanks(term: u64) -> LogStore<SimDisk> {
    four_entries(term, &EntryPayload::Blank).await
}

async fn four_entries(term: u64, payload: &EntryPayload) -> LogStore<SimDisk> {
    let env = SimEnv::new(SimDisk::new(), 1);
    let (wal, recovered) = Wal::open(&env, "raft", Limits::default()).unwrap();
    let mut log = LogStore::open(wal, &recovered).await.unwrap();
    let entries = (0..4).map(|index| Entry {
        log_id: id(term, index),
        payload: payload.clone(),
    });
    RaftLogStorage::<C>::append(&mut log, entries, IOFlushed::noop())
        .await
        .unwrap();
    log
}

fn id(term: u64, index: u64) -> LogId {
    LogId {
        leader_id: LeaderId { term, node_id: 1 },
        index,
    }
}

#[tokio::test]
async fn replication_reads_an_entry_that_is_longer_than_a_batch() {
    let bytes = vec![7; usize::try_from(APPEND_BYTES_MAX).unwrap() + 1];
    let mut log = four_entries(4, &EntryPayload::Normal(RawCommand(bytes.into()))).await;
    let read = RaftLogReader::<C>::limited_get_log_entries(&mut log, 1, 4).await;
    let read: Vec<_> = read.unwrap().iter().map(|entry| entry.log_id).collect();
    assert_eq!(read, [id(4, 1)]);
}

#[tokio::test]
async fn a_batch_to_apply_holds_no_commands() {
    let command = Bytes::from_static(b"go");
    let mut log = four_entries(4, &EntryPayload::Normal(RawCommand(command.clone()))).await;
    let stream = RaftLogReader::<C>::entries_stream(&mut log, 0..4).await;
    let batch: Vec<_> = stream.map(|entry| entry.unwrap().payload).collect().await;

    assert_eq!(
        batch,
        vec![EntryPayload::Normal(RawCommand(Bytes::new())); 4]
    );
    assert_eq!(log.command(3).unwrap(), command);
}

#[tokio::test]
async fn only_the_replication_of_a_deposed_leader_can_read_truncated_entries() {
    let mut log = four_blanks(4).await;
    let mut reader = log.clone();
    let mut deposed = log.clone();
    let mut stream = Box::pin(RaftLogReader::<C>::entries_stream(&mut reader, 0..4).await);
    RaftLogStorage::<C>::truncate_after(&mut log, Some(id(4, 1)))
        .await
        .unwrap();

    let replicate = async |log: &mut LogStore<SimDisk>, start| {
        let read = RaftLogReader::<C>::limited_get_log_entries(log, start, 9).await;
        let ids = |entries: Vec<Entry>| entries.iter().map(|entry| entry.log_id).collect();
        read.ok().map(ids)
    };
    assert_eq!(replicate(&mut deposed, 3).await, Some(vec![id(4, 3)]));
    assert_eq!(replicate(&mut deposed, 4).await, None);
    assert_eq!(replicate(&mut log.clone(), 3).await, None);
    assert_eq!(replicate(&mut log.clone(), 1).await, Some(vec![id(4, 1)]));

    for expected in [id(4, 0), id(4, 1)] {
        assert_eq!(stream.next().await.unwrap().unwrap().log_id, expected);
    }

    assert!(
        stream.next().await.unwrap().is_err(),
        "a committed entry is missing"
    );
    assert!(stream.next().await.is_none());
}

#[tokio::test]
async fn a_commit_hint_is_trusted_only_if_the_log_contains_its_entry() {
    let mut log = four_blanks(4).await;
    // The entry is present; was replaced under a later leader before the crash; was lost in the
    // crash.
    for (saved, trusted) in [
        (id(4, 2), Some(id(4, 2))),
        (id(5, 2), None),
        (id(4, 9), None),
    ] {
        RaftLogStorage::<C>::save_committed(&mut log, Some(saved))
            .await
            .unwrap();
        let read = RaftLogStorage::<C>::read_committed(&mut log).await.unwrap();
        assert_eq!(read, trusted);
    }
}
