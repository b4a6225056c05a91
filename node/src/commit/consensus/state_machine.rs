//! Applies the entries that openraft has committed to the owner's [`Machine`].
//!
//! openraft may deliver entries before they are durable on this node. Apply does not wait for the
//! write-ahead log; the state machine's marker must.
//!
//! The owner manages snapshots. openraft learns the position of the newest one, so that it purges
//! no further, and passes it to the network when a member needs purged entries. Snapshots are never
//! installed through openraft: the receiver rebuilds its ledger and restarts consensus after the
//! snapshot ([`begin_log_after`](super::begin_log_after)).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use tokio::sync::watch;

use super::codec::{self, CodecError};
use super::log_store::{LogStore, invalid_data};
use super::types::{
    Entry, EntryPayload, Failure, LeaderId, LogId, LogPos, Machine, Membership, Payload, Snapshots,
    StoredMembership, TypeConfig,
};
use crate::env::{Disk, give_way};

/// Adapts a [`Machine`] to openraft's state machine trait.
pub(super) struct RaftMachine<M> {
    machine: M,
    node: u64,
    /// Reads the command at an index of the log.
    read_command: Box<dyn Fn(u64) -> io::Result<Bytes> + Send + Sync>,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: Arc<dyn Snapshots>,
    /// Whether part of the log is purged, in which case openraft requires a snapshot.
    purged: bool,
    /// The position of the newest blank entry that this node proposed and has applied.
    own_blank: watch::Sender<Option<LogPos>>,
    /// The failure that stopped the state machine; written once.
    failed: watch::Sender<Option<Failure>>,
}

/// The notifications from apply to the rest of consensus.
pub(super) struct Signals {
    pub(super) own_blank: watch::Receiver<Option<LogPos>>,
    pub(super) failed: watch::Receiver<Option<Failure>>,
}

impl<M: Machine> RaftMachine<M> {
    /// Wraps a state machine, resuming after its last applied entry.
    pub(super) fn new<D: Disk>(
        node: u64,
        machine: M,
        snapshots: Arc<dyn Snapshots>,
        log: LogStore<D>,
    ) -> Result<(Self, Signals), CodecError> {
        let (last, membership) = machine.applied();
        let membership = match membership {
            Some(bytes) => codec::decode_stored_membership(bytes)?,
            None => StoredMembership::default(),
        };
        if membership.log_id().map(LogPos::from) > last {
            return Err(CodecError::Invalid(
                "the membership is newer than the last applied entry",
            ));
        }

        let (own_blank, own_blank_rx) = watch::channel(None);
        let (failed, failed_rx) = watch::channel(None);
        let applied = last.map(LogId::from);
        let purged = log.purged().is_some();
        let adapter = Self {
            machine,
            node,
            read_command: Box::new(move |index| log.command(index)),
            applied,
            membership,
            snapshots,
            purged,
            own_blank,
            failed,
        };
        let signals = Signals {
            own_blank: own_blank_rx,
            failed: failed_rx,
        };
        Ok((adapter, signals))
    }

    async fn apply_one(&mut self, entry: Entry) -> io::Result<M::Reply> {
        let at = LogPos::from(entry.log_id);
        let is_blank = matches!(entry.payload, EntryPayload::Blank);
        let payload = match entry.payload {
            EntryPayload::Blank => Payload::Blank,
            // The log store leaves commands out of the batches that openraft holds in memory.
            EntryPayload::Normal(command) if command.0.is_empty() => {
                Payload::Command((self.read_command)(at.index)?)
            }
            EntryPayload::Normal(command) => Payload::Command(command.0),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Payload::Membership(codec::encode_stored_membership(&self.membership))
            }
        };

        let reply = self.machine.apply(at, payload).await.map_err(|error| {
            let failure = Failure::Machine { at, error };
            let error = io::Error::other(failure.clone());
            self.failed.send_replace(Some(failure));
            error
        })?;

        self.applied = Some(entry.log_id);
        if is_blank && at.leader == self.node {
            self.own_blank.send_replace(Some(at));
        }
        Ok(reply)
    }

    /// Returns the owner's newest snapshot. If the log is purged and the snapshot file was lost,
    /// returns an empty placeholder at the last applied entry: it cannot be sent, and the next real
    /// snapshot replaces it.
    fn current_snapshot(&self) -> io::Result<Option<Snapshot>> {
        if let Some(newest) = self.snapshots.newest()
            && self.applied >= Some(LogId::from(newest.at))
        {
            let last_membership =
                codec::decode_stored_membership(newest.membership).map_err(invalid_data)?;
            let meta = SnapshotMeta {
                last_log_id: Some(newest.at.into()),
                last_membership,
            };
            let snapshot = Some(newest.manifest);
            return Ok(Some(Snapshot { meta, snapshot }));
        }

        if !self.purged {
            return Ok(None);
        }
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        };
        Ok(Some(Snapshot {
            meta,
            snapshot: None,
        }))
    }
}

impl<M: Machine> RaftStateMachine<TypeConfig<M::Reply>> for RaftMachine<M> {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig<M::Reply>>>> + Unpin + Send,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            if responder.is_none() {
                // No client waits for this entry, but the leader waits for the append that came
                // with it, so yield to the thread that is about to write it.
                give_way();
            }

            let reply = self.apply_one(entry).await?;
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let builder = self.get_snapshot_builder().await;
        let ready = matches!(&builder.0, Ok(Some(_)));
        (force || ready).then_some(builder)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder(self.current_snapshot())
    }

    async fn install_snapshot(&mut self, _: &SnapshotMeta, _: SnapshotData) -> io::Result<()> {
        let reason = "snapshots are installed by the node, never through Raft";
        Err(io::Error::new(io::ErrorKind::Unsupported, reason))
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.current_snapshot()
    }
}

/// The snapshot data given to openraft: the owner's manifest, or `None` for a placeholder.
pub(super) type SnapshotData = Option<Bytes>;

/// A snapshot builder that returns an existing snapshot.
pub(super) struct SnapshotBuilder(io::Result<Option<Snapshot>>);

impl<R: codec::Reply> RaftSnapshotBuilder<TypeConfig<R>> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let built = std::mem::replace(&mut self.0, Ok(None))?;
        built.ok_or_else(|| io::Error::other("no snapshot exists"))
    }
}

type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(super) type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotData>;
