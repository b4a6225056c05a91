//! Following a ledger: download up to a signed checkpoint, then replay.
//!
//! The SDK's `Follower` refuses a fork, and a checkpoint that the policy does not accept. The
//! watcher needs both in hand to prove misbehaviour, so it reads an unverified source, and shares
//! only the `Poller`.
//!
//! Each batch becomes durable in two steps. First the tree, the spool and the batch's checkpoint;
//! then the state of the index and of the rules, in several commits if the batch is large. After a
//! crash between them, the spool is replayed again from where the state ends.
//!
//! A checkpoint proves only the leaf of a stub. Its expiry proves the rest, but comes much later.
//! Until then nothing is cosigned, and a broken rule proves nothing against the log.

mod expiry;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use candor_ledger::entry::{Entry, Member, Op};
use candor_ledger::escape::escaped;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::index::{Checker, IndexError};
use candor_ledger::internal::entries::unreadable;
use candor_ledger::internal::expiry::{Stub, leaf_of};
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::proof::TlogProof;
use candor_ledger::receipt::Receipt;
use candor_ledger::rules::EvolveError;
use candor_ledger::tree::{Nodes as _, inclusion_path, root_at};
use candor_ledger::verify::{Fault, Finding};
use candor_storage::index::Directory;

use super::alarm::{Accusation, Alarms};
use super::clock::ClockMonitor;
use super::download::Download;
use super::error::WatchError;
use super::expiries::Expiries;
use super::metrics::Metrics;
use super::policy::{FollowedPolicy, SignedCheckpoint};
use super::replayed::{Position, ReplayedLedger, StallReason};
use super::source::Source;
use super::spool::SpoolReader;
use super::state_dir::StateDir;
use super::store::Store;
use super::{rules, store_dirs};
use crate::expiry::KnownExpiries;
use crate::misbehaviour::seal_fault;

/// The store's keys for the checkpoint that covers the tree, and for the followed changes.
const SIGNED_KEY: &[u8] = b"\xf0signed";
const CHANGES_KEY: &[u8] = b"\xf0changes";
pub(super) const CHECKPOINT_FILE: &str = "checkpoint";
const INDEX_DIR: &str = "replay/index";

/// Replays one ledger.
pub(super) struct Follower {
    source: Source,
    /// The size of the source's newest checkpoint, as it last stated it.
    source_size: TreeSize,
    /// The auditor's own policy.
    configured: Policy,
    policy: FollowedPolicy,
    store: Store,
    index: Checker,
    pub(super) expiries: Expiries,
    known: KnownExpiries,
    /// `--accept-expiries-before`.
    accepted: TreeSize,
    /// The entry that was last reported as one that the checker's key cannot vouch for.
    reported_obstacle: Option<Seq>,
    next_purge: Instant,
    /// The checkpoint that covers the tree. The replay may be behind it.
    signed: Option<SignedCheckpoint>,
    /// The newest checkpoint that was ever replayed. It is ahead while the state is rebuilt.
    newest_replayed: Option<SignedCheckpoint>,
    pub(super) ledger: Arc<ReplayedLedger>,
    pub(super) clock: ClockMonitor,
    dir: Arc<StateDir>,
    metrics: Arc<Metrics>,
}

/// The reason why the follower did not reach the newest checkpoint.
enum StopReason {
    Error(WatchError),
    Misbehaviour(Box<Accusation>),
    /// The replay has failed, but stubs may be the cause.
    Stubs(Box<Finding>),
    /// An earlier release wrote the state, which therefore lacks what an expiry needs.
    OldState,
}

/// The reason why an entry was not accepted.
enum EntryFault {
    /// The log's fault, whatever the stubs before it say.
    Evident(String),
    /// The rules or the index reject the entry, in the state so far.
    Rejected(Box<Finding>),
    Other(StopReason),
}

impl From<WatchError> for EntryFault {
    fn from(error: WatchError) -> Self {
        Self::Other(error.into())
    }
}

impl From<EvolveError> for EntryFault {
    fn from(error: EvolveError) -> Self {
        let (fault, code, seq) = match error {
            EvolveError::Broken { seq, .. } => (Fault::Tampered, "rule-broken", seq),
            EvolveError::NotUnderstood { seq, .. } => {
                (Fault::NotUnderstood, "entry-not-understood", seq)
            }
            EvolveError::View(error) => return WatchError::from(error).into(),
        };
        let problem = escaped(&error.to_string()).to_string();
        Self::Rejected(Box::new(Finding::at(fault, code, seq, problem)))
    }
}

impl From<WatchError> for StopReason {
    fn from(error: WatchError) -> Self {
        Self::Error(error)
    }
}

impl From<Accusation> for StopReason {
    fn from(accusation: Accusation) -> Self {
        Self::Misbehaviour(Box::new(accusation))
    }
}

impl Follower {
    pub(super) fn open(
        source: Source,
        policy: &Policy,
        accepted: TreeSize,
        ledger: Arc<ReplayedLedger>,
        clock: ClockMonitor,
        dir: Arc<StateDir>,
        metrics: Arc<Metrics>,
    ) -> Result<Self, WatchError> {
        let store = store_dirs::open(&dir)?;
        let signed = store
            .get(SIGNED_KEY)?
            .map(|note| SignedCheckpoint::parse(&note));
        let index = Directory::open(&dir.path(INDEX_DIR)).map_err(WatchError::damaged)?;
        if signed.is_none() {
            // A crash may have interrupted `start_again`.
            index.clear().map_err(WatchError::damaged)?;
        }

        let newest_replayed = dir
            .read(CHECKPOINT_FILE)?
            .map(|note| SignedCheckpoint::parse(note.as_bytes()))
            .transpose();
        let changes = store.get(CHANGES_KEY)?;

        let follower = Self {
            source,
            source_size: TreeSize(0),
            configured: policy.clone(),
            policy: FollowedPolicy::restore(&ledger.origin, policy, changes.as_deref())?,
            expiries: Expiries::load(&store)?,
            known: KnownExpiries::default(),
            accepted,
            reported_obstacle: None,
            next_purge: Instant::now(),
            store,
            index: Checker::open(index).map_err(WatchError::damaged)?,
            signed: signed.transpose().map_err(WatchError::damaged)?,
            newest_replayed: newest_replayed
                .map_err(|error| WatchError::file(&dir.path(CHECKPOINT_FILE), error))?,
            ledger,
            clock,
            dir,
            metrics,
        };

        let other_ledger = follower
            .signed
            .iter()
            .chain(&follower.newest_replayed)
            .find(|signed| signed.checkpoint.origin != follower.ledger.origin);
        if let Some(other) = other_ledger {
            return Err(WatchError::Fatal(format!(
                "the state directory belongs to the ledger {}: choose another --state",
                escaped(&other.checkpoint.origin)
            )));
        }
        Ok(follower)
    }

    /// Replays the ledger up to the source's newest checkpoint, or raises the alarm.
    pub(super) fn catch_up(&mut self, alarms: &Alarms) -> Result<(), WatchError> {
        let outcome = self.advance(alarms);
        let stall_reason = match &outcome {
            Err(WatchError::Policy(_)) => Some(StallReason::Policy),
            Err(_) => Some(StallReason::Source),
            Ok(()) => None,
        };
        let is_refused = stall_reason == Some(StallReason::Policy);
        self.metrics.policy_not_met.set(is_refused.into());
        self.ledger.stall_reason.send_replace(stall_reason);

        if outcome.is_err() {
            self.source.switch_node();
            self.metrics.errors.inc();
        }
        outcome
    }

    /// Replays until every stub is accounted for, if need be from the start.
    fn advance(&mut self, alarms: &Alarms) -> Result<(), WatchError> {
        loop {
            // A node serves a stub only once a checkpoint covers its removal. So the next checkpoint
            // must account for this one, but not for those that come with it.
            let unaccounted = self.expiries.unaccounted();
            match self.replay_to_newest() {
                Ok(()) => match self.expiries.finding_at_end() {
                    None => break,
                    Some(finding) if self.expiries.unaccounted() == unaccounted => {
                        self.learn_from(finding.into())?;
                    }
                    Some(_) => (),
                },
                Err(StopReason::Stubs(finding)) => self.learn_from(finding)?,
                Err(StopReason::OldState) => self.start_again()?,
                Err(StopReason::Error(error)) => return Err(error),
                Err(StopReason::Misbehaviour(accusation)) => {
                    alarms.raise(&self.ledger.origin, *accusation, self.policy.receipts());
                    return Ok(());
                }
            }
        }

        self.known = KnownExpiries::default();
        self.purge_if_due()
    }

    /// Downloads, replays and publishes batches up to the source's newest checkpoint.
    fn replay_to_newest(&mut self) -> Result<(), StopReason> {
        let applied = rules::size(&self.store).map_err(WatchError::from)?;
        if self.ledger.position().is_none() || applied < self.signed_size() {
            self.resume()?;
        }

        let newest = SignedCheckpoint::parse(&self.source.newest_note()?)
            .map_err(|error| WatchError::Source(escaped(&error).to_string()))?;
        let origin = &newest.checkpoint.origin;
        let size = newest.checkpoint.size;
        if *origin != self.ledger.origin {
            let problem = format!("the source has another ledger, {}", escaped(origin));
            return Err(WatchError::Policy(problem).into());
        }

        self.source_size = size;
        self.metrics.source_size.set(size.0);
        if self.signed_size() >= size {
            // Other nodes may have newer checkpoints, or other ones.
            self.source.switch_node();
        }

        while self.signed_size() < size {
            let signed = self.download(&newest)?;
            self.replay(&signed, false)?;
            self.publish(&signed)?;
        }

        if let Some(accusation) = self.contradiction(&newest)? {
            // A contradiction proves something only if the checkpoint is validly signed.
            self.policy.check(&newest)?;
            return Err(accusation.into());
        }
        match (self.ledger.position(), &self.signed) {
            // Nothing is published, so report why the policy refuses the stored checkpoint.
            (None, Some(signed)) => Ok(self.policy.check_replayed(signed)?),
            _ => Ok(()),
        }
    }

    /// Finishes the batch that an earlier process or round stored.
    fn resume(&mut self) -> Result<(), StopReason> {
        let Some(signed) = self.signed.clone() else {
            return Ok(());
        };

        let root =
            root_at(&self.ledger.tree, signed.checkpoint.size).map_err(WatchError::damaged)?;
        if root != signed.checkpoint.root {
            return Err(WatchError::damaged("the tree does not match its checkpoint").into());
        }

        self.check_pins(&signed)?;
        self.replay(&signed, true)?;

        // The auditor may have replaced the policy. It then has to accept a later checkpoint.
        if self.policy.check_replayed(&signed).is_ok() {
            self.publish(&signed)?;
        }
        Ok(())
    }

    fn signed_size(&self) -> TreeSize {
        self.signed
            .as_ref()
            .map_or(TreeSize(0), |signed| signed.checkpoint.size)
    }

    fn spool_path(&self) -> PathBuf {
        self.dir.path("replay/spool")
    }

    /// The entries belong to the tenants, so no copy stays behind.
    fn clear_spool(&self) -> Result<(), WatchError> {
        std::fs::write(self.spool_path(), b"").map_err(WatchError::damaged)
    }

    fn downloader(&self) -> Download<'_> {
        Download {
            source: &self.source,
            policy: &self.policy,
            tree: &self.ledger.tree,
            expired: &self.known.expired,
        }
    }

    /// Compares a checkpoint with the tree, if the tree is large enough.
    fn contradiction(&self, other: &SignedCheckpoint) -> Result<Option<Accusation>, WatchError> {
        let stated = &other.checkpoint;
        match &self.signed {
            Some(ours) if stated.size <= ours.checkpoint.size => {
                self.ledger
                    .contradiction(ours, &other.note, stated.size, stated.root)
            }
            _ => Ok(None),
        }
    }

    /// Stores the next batch of entries, and returns the checkpoint that covers them.
    fn download(&mut self, newest: &SignedCheckpoint) -> Result<SignedCheckpoint, StopReason> {
        let download = self.downloader();
        let (signed, root) = download.run(self.signed_size(), newest, &self.spool_path())?;
        if root != signed.checkpoint.root {
            let scratch = self.dir.path("replay/other-tree");
            if let Some(ours) = &self.signed
                && let Some(accusation) = download.prove_fork(ours, &signed, &scratch)?
            {
                return Err(accusation.into());
            }

            let size = signed.checkpoint.size;
            let problem =
                format!("the source's entries do not match its checkpoint of size {size}");
            return Err(WatchError::Source(problem).into());
        }

        self.check_pins(&signed)?;
        candor_storage::file::sync_directory(&self.dir.path("replay"))
            .map_err(WatchError::damaged)?;
        self.store.put(SIGNED_KEY, Some(signed.note.clone().into()));
        self.store.commit().map_err(WatchError::from)?;
        self.signed = Some(signed.clone());
        Ok(signed)
    }

    fn check_pins(&self, signed: &SignedCheckpoint) -> Result<(), WatchError> {
        for pin in self.policy.policy().pins() {
            if pin.origin == self.ledger.origin
                && pin.size <= signed.checkpoint.size
                && root_at(&self.ledger.tree, pin.size).map_err(WatchError::damaged)? != pin.root
            {
                return Err(WatchError::Policy(format!(
                    "the ledger contradicts your trust policy's pin at size {}: it is a forgery, \
                     or another ledger",
                    pin.size
                )));
            }
        }
        Ok(())
    }

    /// Replays the spool up to its checkpoint. With `is_resumed`, the spool was found on disk
    /// instead of just downloaded, so each line is also compared with the tree.
    fn replay(&mut self, signed: &SignedCheckpoint, is_resumed: bool) -> Result<(), StopReason> {
        if let Some(newest_replayed) = &self.newest_replayed
            && let Some(accusation) = self.contradiction(newest_replayed)?
        {
            return Err(accusation.into());
        }

        let log = rules::log_state(&self.store).map_err(WatchError::from)?;
        let (applied, old_members) = log.map(|log| (log.size, log.members)).unwrap_or_default();
        if applied < signed.checkpoint.size {
            let changes = self.replay_spool(signed, applied, is_resumed)?;
            if !changes.is_empty() {
                let log = rules::log_state(&self.store).map_err(WatchError::from)?;
                let new_members = log.map(|log| log.members).unwrap_or_default();
                self.follow_changes(signed, changes, &old_members, &new_members);
                self.store
                    .put(CHANGES_KEY, Some(self.policy.encode_steps()));
            }
            if self.expiries.is_settled() && self.unvouched_index_record().is_none() {
                let vouched = &mut self.expiries.tally.vouched;
                *vouched = signed.checkpoint.size.0.max(*vouched);
            }

            self.commit()?;
            self.clear_spool()?;
        }
        Ok(())
    }

    /// Carries the policy over the changes under a checkpoint that it accepted.
    fn follow_changes(
        &mut self,
        signed: &SignedCheckpoint,
        changes: Vec<String>,
        old_members: &[Member],
        new_members: &[Member],
    ) {
        let signed_by_old = self.policy.is_signed_by(signed, old_members);
        let signed_by_new = self.policy.is_signed_by(signed, new_members);

        // A recovered node also signs a checkpoint from the middle of its changes. The policy that
        // accepts it is ahead of the replay, and must not go back to lost nodes.
        if signed_by_old != Some(true) && signed_by_new == Some(false) {
            return self.policy.follow_keys(changes);
        }
        if !old_members.is_empty() && signed_by_old == Some(false) {
            let ids: Vec<_> = new_members
                .iter()
                .map(|member| member.node.to_string())
                .collect();
            eprintln!(
                "candor-audit: RECOVERY: the members are now [{}], and the earlier ones did not sign \
                 the checkpoint of size {}; it is accepted because your trust policy names the new \
                 ones",
                ids.join(", "),
                signed.checkpoint.size
            );
        }
        self.policy.follow(changes, new_members);
    }

    /// Checks the spooled entries, of which those below `applied` are already in the rules' state.
    /// Returns the receipts of the changes of members and keys among them.
    fn replay_spool(
        &mut self,
        signed: &SignedCheckpoint,
        applied: TreeSize,
        is_resumed: bool,
    ) -> Result<Vec<String>, StopReason> {
        let mut spool = SpoolReader::open(&self.spool_path()).map_err(WatchError::damaged)?;
        let mut line = Vec::new();
        let mut changes = Vec::new();
        let mut is_rotating = false;
        while signed.checkpoint.size.covers(spool.next) {
            let seq = spool.read(&mut line).map_err(WatchError::damaged)?;
            if is_resumed && self.ledger.tree.node(0, seq.0).ok() != Some(leaf_of(&line)) {
                return Err(WatchError::damaged("the spool does not match the tree").into());
            }

            // Never after the last entry: its commit marks the whole batch as done.
            if self.store.is_full() {
                self.commit()?;
            }

            let Some(entry) = self.check_line(signed, seq, &line, applied)? else {
                continue;
            };
            if let Some(head) = self.clock.push(&entry) {
                self.push_vouched(seq, &head)?;
            }

            // A rotation takes effect with the next seal, whose receipt therefore belongs to it.
            let is_change = match entry.op() {
                Op::LedgerKeys => {
                    is_rotating = true;
                    true
                }
                Op::LedgerSeal if is_rotating => {
                    is_rotating = false;
                    true
                }
                Op::LedgerMember => true,
                _ => false,
            };
            if is_change {
                changes.push(self.receipt(signed, seq, &line)?);
            }
        }
        Ok(changes)
    }

    /// Checks a line of the spool, and returns its entry unless it is a stub.
    fn check_line(
        &mut self,
        signed: &SignedCheckpoint,
        seq: Seq,
        line: &[u8],
        applied: TreeSize,
    ) -> Result<Option<Entry>, StopReason> {
        let stub = Stub::parse(line);
        let is_certain = stub.is_none() && self.expiries.is_settled_before(seq);
        let checked = match &stub {
            Some(stub) => self.check_stub(seq, stub, applied).map(|()| None),
            None => self.check_entry(signed, seq, line, applied).map(Some),
        };

        let explanation = match checked {
            Ok(entry) => return Ok(entry),
            Err(EntryFault::Other(reason)) => return Err(reason),
            Err(EntryFault::Rejected(finding)) if !is_certain => {
                return Err(StopReason::Stubs(finding));
            }
            Err(EntryFault::Rejected(finding)) if finding.fault != Fault::Tampered => {
                return Err(too_new(&finding).into());
            }
            // The rules name the entry themselves.
            Err(EntryFault::Rejected(finding)) if finding.code == "rule-broken" => finding.problem,
            Err(EntryFault::Rejected(finding)) => finding.to_string(),
            Err(EntryFault::Evident(explanation)) => explanation,
        };
        let note = (&*signed.note, signed.checkpoint.size);
        let accusation = Accusation::entry(explanation, seq, line, note, &self.ledger.tree);
        Err(accusation.map_err(WatchError::damaged)?.into())
    }

    fn check_stub(&mut self, seq: Seq, stub: &Stub, applied: TreeSize) -> Result<(), EntryFault> {
        if !self.expiries.can_apply(None) {
            return Err(EntryFault::Other(StopReason::OldState));
        }
        if !applied.covers(seq) {
            self.expiries.apply_stub(&mut self.store, stub)?;
        }
        Ok(self.index.push_stub(seq).map_err(WatchError::damaged)?)
    }

    /// Checks an entry against the rules, the index and the checkpoint.
    fn check_entry(
        &mut self,
        signed: &SignedCheckpoint,
        seq: Seq,
        line: &[u8],
        applied: TreeSize,
    ) -> Result<Entry, EntryFault> {
        let entry = match Entry::parse(line).map_err(|error| unreadable(seq, &error)) {
            Ok(entry) => entry,
            Err(finding) if finding.fault == Fault::Tampered => {
                return Err(EntryFault::Evident(finding.to_string()));
            }
            Err(finding) => return Err(too_new(&finding).into()),
        };

        if !self.expiries.can_apply(Some(&entry)) {
            return Err(EntryFault::Other(StopReason::OldState));
        }
        if !applied.covers(seq) {
            self.expiries.apply(&mut self.store, &entry, line)?;
        }
        // If the source failed here in an earlier round, the declaration is already applied.
        if applied.0 <= seq.0 + 1 {
            self.check_declaration(seq)?;
        }

        match self.index.push(&entry) {
            Ok(()) => (),
            Err(IndexError::FalseRun(finding)) => return Err(EntryFault::Rejected(finding)),
            Err(error) => return Err(WatchError::damaged(error).into()),
        }

        if signed.checkpoint.size.last() == Some(seq)
            && let Some(fault) = seal_fault(&signed.checkpoint, &entry, line)
        {
            return Err(EntryFault::Evident(format!("entry {seq}: {fault}")));
        }
        Ok(entry)
    }

    /// Builds the receipt of an entry under `signed`, from the watcher's own tree.
    fn receipt(
        &self,
        signed: &SignedCheckpoint,
        index: Seq,
        line: &[u8],
    ) -> Result<String, WatchError> {
        let path = inclusion_path(&self.ledger.tree, index, signed.checkpoint.size);
        let proof = TlogProof {
            index,
            path: path.map_err(WatchError::damaged)?,
            note: Note::parse(signed.note.as_bytes()).map_err(WatchError::damaged)?,
        };
        let entry = line.to_vec();
        String::from_utf8(Receipt { entry, proof }.encode()).map_err(WatchError::damaged)
    }

    /// Stores the index first, because it can skip entries that it already has.
    fn commit(&mut self) -> Result<(), WatchError> {
        self.index.sync().map_err(WatchError::damaged)?;
        self.expiries.save(&mut self.store)?;
        Ok(self.store.commit()?)
    }

    /// Lets the witness cosign up to a replayed checkpoint, unless something there is still unchecked.
    fn publish(&mut self, signed: &SignedCheckpoint) -> Result<(), WatchError> {
        if !self.expiries.is_settled() {
            return Ok(());
        }

        let size = signed.checkpoint.size;
        if self.index.size() < size {
            return Err(WatchError::damaged("the index is behind the ledger"));
        }

        let newest_replayed = self.newest_replayed.as_ref();
        if newest_replayed.is_none_or(|newest_replayed| newest_replayed.checkpoint.size < size) {
            self.dir.write(CHECKPOINT_FILE, &signed.note)?;
            self.newest_replayed = Some(signed.clone());
        }

        self.clock.push_checkpoint(&signed.checkpoint);
        self.metrics.replayed_size.set(size.0);
        self.metrics
            .sealed
            .set(signed.checkpoint.sealed.as_seconds());
        self.metrics.index_size.set(self.index.summary().covered.0);

        let position = Position {
            signed: signed.clone(),
            changes: self.policy.receipts(),
            checked_from: self.checked_from(),
        };
        let is_paused = position.checked_from.is_none();
        self.metrics.checker_paused.set(is_paused.into());
        self.ledger.position.send_replace(Some(Arc::new(position)));
        Ok(())
    }
}

fn too_new(finding: &Finding) -> WatchError {
    WatchError::Fatal(format!("{finding}: upgrade `candor-audit`"))
}
