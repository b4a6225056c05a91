//! Key rotation: admits the next log keys to this node and, on the leader, puts them in force.
//!
//! Nothing but the key files and the ledger records the progress of a rotation, so every step can
//! be repeated on any node. Secret keys reach a node only from the operator: never through Raft or
//! from a peer (INV-8).

use std::sync::Arc;

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::digest::{ChainHash, TaggedDigest};
use candor_ledger::entry::{KeysChange, LogKeys};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::policy::POLICY_KEYS_MAX;
use candor_ledger::rules::{self, Admin, Change, Item, LogState, Outcome};
use candor_ledger::signature::{KeySet, SigningKeys};
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::keys::authorization::is_authorized;
use super::keys::store::KeyStore;
use super::members::Cluster;
use crate::commit::applied::Replica;
use crate::commit::keyring::KeySetId;
use crate::commit::precondition::Precondition;
use crate::data::store::NamedKeySet;
use crate::env::{Disk, Env};
use crate::error::{ApiError, ErrorCode};

/// Maximum number of key sets on one node. Each encrypted one slows its start by a second.
const HELD_MAX: usize = 8;

/// The reason why a node accepts a key set.
pub(crate) enum KeyAdmission {
    /// The ledger names it in this entry, and has not retired it.
    InLedger(Seq),
    /// The caller may put it in the place of this set.
    Successor(KeySetId),
}

impl<E: Env> Cluster<E> {
    /// Checks that the ledger names `next`, or that it is a valid successor which the holder of the
    /// keys in force has authorized.
    pub(crate) fn admit_keys(
        &self,
        next: &KeySet,
        authorization: &[u8],
    ) -> Result<KeyAdmission, ApiError> {
        let log = log_state(&self.ledger)?;
        let history = self.ledger.reader.key_history(&log)?;
        if let Some(keyset) = history.iter().find(|keyset| keyset.keys == *next) {
            return match keyset.last_size {
                None => Ok(KeyAdmission::InLedger(keyset.seq)),
                Some(size) => Err(refused(format!(
                    "key set {} was retired at size {size} and cannot return: generate new keys",
                    display_id(&next.id())
                ))),
            };
        }

        check_successor(&log, &history, next)?;
        if is_authorized(&*self.held_keys(&log.keyset.id)?, next, authorization) {
            return Ok(KeyAdmission::Successor(log.keyset.id));
        }

        let message = format!(
            "a rotation must be authorized with the log keys in force, key set {}",
            display_id(&log.keyset.id)
        );
        Err(ApiError::new(ErrorCode::PermissionDenied, message))
    }

    /// Stores a key set on this node, if [`Cluster::admit_keys`] accepts it.
    pub(crate) async fn install_keys(
        &self,
        keys: SigningKeys,
        authorization: &[u8],
    ) -> Result<(), ApiError> {
        let node = self.own.node;
        let held = self.own.key_store().ring.ids();
        if held.is_empty() {
            return Err(refused(format!(
                "node {node} started without log keys: run `candor ops keys install`, then restart it"
            )));
        }

        let admission = self.admit_keys(keys.key_set(), authorization)?;
        let is_new = !held.contains(&keys.key_set().id());
        if is_new && matches!(admission, KeyAdmission::Successor(_)) && held.len() >= HELD_MAX {
            return Err(refused(format!(
                "node {node} holds {HELD_MAX} key sets: delete those of abandoned rotations from \
                 its `keys` directory, then restart it"
            )));
        }

        self.with_key_store(move |env, store| store.install(env.disk(), &keys))
            .await?
            .map_err(|error| refused(format!("node {node} cannot store the keys: {error}")))
    }

    /// Signs with each key of a set, and verifies the signatures.
    ///
    /// Log keys sign only checkpoints, and the one signed here is false, so the signatures never
    /// leave this function.
    pub(crate) async fn test_keys(&self, id: &KeySetId) -> Result<(), ApiError> {
        let keys = self.held_keys(id)?;
        let checkpoint = Checkpoint {
            origin: keys.key_set().origin().to_owned(),
            size: TreeSize(1),
            root: NodeHash([0; 32]),
            chain: ChainHash::EMPTY,
            keyset: *id,
            sealed: Micros(0),
        };

        let signed = self
            .with_key_store(move |env, _| {
                let mut fill = |bytes: &mut [u8]| env.fill_random(bytes);
                keys.sign(checkpoint.text().as_bytes(), &mut fill).map(drop)
            })
            .await?;
        let node = self.own.node;
        signed.map_err(|error| refused(format!("node {node} cannot sign: {error}")))
    }

    /// Appends `ledger.keys`, provided that `current` is still in force and its own rotation is
    /// sealed. Returns the entry's position.
    pub(crate) async fn append_keys(
        &self,
        actor: &str,
        current: KeySetId,
        next: &KeySet,
        reason: String,
    ) -> Result<Seq, ApiError> {
        let ledger = self.ledger.clone();
        let is_unchanged = Precondition::new(move || {
            let log = log_state(&ledger)?;
            let is_handing_over = ledger.reader.pending_handover(&log)?.is_some();
            if log.keyset.id == current && log.keyset_next.is_none() && !is_handing_over {
                return Ok(());
            }
            let message = "another key rotation is in progress";
            Err(ApiError::new(ErrorCode::MembershipBusy, message))
        });

        let keys = LogKeys::of(next);
        let item = Item::Admin(Box::new(Admin {
            actor: actor.to_owned(),
            request_id: None,
            change: Change::Keys(KeysChange { keys, reason }),
        }));
        let applied = self.proposer.queue_if(item, is_unchanged)?.decided();
        match applied.await?.outcome {
            Outcome::Done { seq: Some(seq) } => Ok(seq),
            Outcome::ChangeRefused(error) => Err(refused(error.to_string())),
            _ => {
                let message = "the same key rotation is in progress";
                Err(ApiError::new(ErrorCode::MembershipBusy, message))
            }
        }
    }

    /// Waits for the handover checkpoint of the rotation in entry `seq`, then makes the new set sign
    /// one, also on an idle ledger. Returns the size of the handover checkpoint.
    pub(crate) async fn finish_rotation(
        &self,
        seq: Seq,
        deadline: Instant,
    ) -> Result<TreeSize, ApiError> {
        self.wait_for_checkpoint_above(TreeSize(seq.0), deadline)
            .await?;
        let history = self.ledger.reader.key_history(&log_state(&self.ledger)?)?;
        let previous = history.iter().rfind(|keyset| keyset.seq < seq);
        let handover = previous
            .and_then(|keyset| keyset.last_size)
            .ok_or_else(|| {
                let message = format!("the rotation in entry {seq} has no handover checkpoint");
                ApiError::new(ErrorCode::Internal, message)
            })?;

        if self.ledger.applying.borrow().sealed <= handover {
            self.proposer.request_seal().await?;
        }
        self.wait_for_checkpoint_above(handover, deadline).await?;
        Ok(handover)
    }

    /// Returns a set's secret keys, or an error if this node lacks them.
    pub(crate) fn held_keys(&self, id: &KeySetId) -> Result<Arc<SigningKeys>, ApiError> {
        let node = self.own.node;
        let keys = self.own.key_store().ring.get(id);
        keys.ok_or_else(|| {
            refused(format!(
                "node {node} does not hold key set {}",
                display_id(id)
            ))
        })
    }

    /// Runs work that blocks, such as writing or using keys, on a lane of its own.
    pub(crate) async fn with_key_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&E, &KeyStore) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let env = self.env.clone();
        let store = Arc::clone(self.own.key_store());

        let (reply, result) = oneshot::channel();
        let run = move || async move { drop(reply.send(work(&env, &store))) };
        let lane = self.env.lane("keys", run);
        let result = result.await;
        lane.join().await;

        // No reply comes if the lane is dropped with the node. A panic in `work` looks the same.
        result.map_err(|_| ApiError::new(ErrorCode::ShuttingDown, "the node is stopping"))
    }

    async fn wait_for_checkpoint_above(
        &self,
        size: TreeSize,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let mut applying = self.ledger.applying.clone();
        let sealed = applying.wait_for(|applied| applied.sealed > size);
        if matches!(tokio::time::timeout_at(deadline, sealed).await, Ok(Ok(_))) {
            return Ok(());
        }
        let message = "the key rotation is committed but not sealed yet: repeat the command";
        Err(ApiError::new(ErrorCode::NotSealed, message))
    }
}

/// Rejects a set that a trust policy could not list beside the earlier ones.
fn check_successor(log: &LogState, history: &[NamedKeySet], next: &KeySet) -> Result<(), ApiError> {
    if next.origin() != log.origin {
        return Err(refused(format!(
            "the new keys are for the log `{}`, but this log is `{}`",
            next.origin(),
            log.origin
        )));
    }

    let mut used = history.iter().flat_map(|keyset| keyset.keys.keys());
    if used.any(|key| next.keys().contains(key)) {
        let message = "the new set shares a key with an earlier one: generate new keys";
        return Err(refused(message));
    }
    if history.len() >= POLICY_KEYS_MAX {
        return Err(refused(format!(
            "the ledger has had {POLICY_KEYS_MAX} key sets, the most that a trust policy can list"
        )));
    }
    Ok(())
}

fn log_state<D: Disk>(ledger: &Replica<D>) -> Result<LogState, ApiError> {
    let log = rules::log(&*ledger.state.read())?;
    log.ok_or_else(|| ApiError::new(ErrorCode::NotInitialized, "this node has no ledger yet"))
}

fn display_id(id: &KeySetId) -> TaggedDigest {
    TaggedDigest::sha3(*id)
}

pub(crate) fn refused(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::KeysRefused, message)
}
