//! The node's alarms. `/readyz`, `candor cluster status`, the metric `candor_alarm` and the choice of a
//! leader all read the one list that [`Api::alarms`] returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use candor_ledger::ids::TreeSize;
use candor_ledger::rules::RULES_NEWEST;
use candor_proto::AlarmCode;
use candor_proto::cluster_v1::NodeHealth;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Api;
use crate::cluster::keys::LOG_KEY_PATH;
use crate::cluster::monitors::recovery;
use crate::commit::clock::ClockVerdict;
use crate::commit::snapshots::Stage;
use crate::data::storage::{DiskSpace, DiskSpeed};
use crate::data::store::{DamageKind, ledger_damage};
use crate::env::gate::WriteGate;
use crate::env::{Disk as _, Env};
use crate::error::describe_unreachable;

/// A certificate raises an alarm this long before it expires, or in the last quarter of its
/// lifetime if that is shorter.
const EXPIRY_WARNING_S: i64 = 7 * 86_400;
/// How long token files may differ while a new one is rolled out to the nodes.
const ROLLOUT_GRACE: Duration = Duration::from_secs(10);
/// How long a seal may be overdue. An election takes much less.
const SEAL_GRACE: Duration = Duration::from_secs(20);

/// The members whose token file differs from this node's.
#[derive(Debug, Default)]
pub(crate) struct TokenFiles(Mutex<BTreeMap<u64, TokenFileMismatch>>);

#[derive(Debug)]
struct TokenFileMismatch {
    since: Instant,
    /// Whether it has outlasted [`ROLLOUT_GRACE`].
    is_overdue: bool,
}

impl TokenFiles {
    fn update(&self, differing: &BTreeSet<u64>, now: Instant) {
        let mut mismatches = self.0.lock();
        mismatches.retain(|node, _| differing.contains(node));
        for node in differing {
            let mismatch = mismatches.entry(*node).or_insert(TokenFileMismatch {
                since: now,
                is_overdue: false,
            });
            if !mismatch.is_overdue && now >= mismatch.since + ROLLOUT_GRACE {
                mismatch.is_overdue = true;
                tracing::warn!(node, "a member's token file differs from this node's");
            }
        }
    }

    fn differing(&self) -> Vec<u64> {
        self.0
            .lock()
            .iter()
            .filter(|(_, mismatch)| mismatch.is_overdue)
            .map(|(node, _)| *node)
            .collect()
    }
}

/// Notices entries that wait while the sealed size stands still, whatever the cause.
#[derive(Debug, Default)]
pub(crate) struct SealWatch(Mutex<Option<(TreeSize, Instant)>>);

impl SealWatch {
    fn update(&self, sealed: TreeSize, is_waiting: bool, now: Instant) {
        let mut waiting = self.0.lock();
        if !is_waiting {
            *waiting = None;
        } else if waiting.is_none_or(|(size, _)| size != sealed) {
            *waiting = Some((sealed, now));
        }
    }

    fn waited(&self, now: Instant) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |(_, since)| {
            now.saturating_duration_since(since)
        })
    }
}

/// A problem that this node reports about itself or the cluster.
pub(super) struct Alarm {
    pub(super) code: AlarmCode,
    pub(super) message: String,
}

impl Alarm {
    pub(super) fn new(code: AlarmCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Returns whether the node cannot take its share. Trouble elsewhere is no reason for that.
    fn blocks_readiness(&self) -> bool {
        !matches!(
            self.code,
            AlarmCode::ArchiveDamaged
                | AlarmCode::ArchiveUnavailable
                | AlarmCode::BackupSilent
                | AlarmCode::CertificateExpiring
                | AlarmCode::CertificateReloadFailed
                | AlarmCode::ClockUnconfirmed
                | AlarmCode::DiskSlow
                | AlarmCode::LogKeysRetired
                | AlarmCode::MemberUnreachable
                | AlarmCode::NotSealing
                | AlarmCode::RaftLogDamaged
                | AlarmCode::SecondWriter
                | AlarmCode::TokenFilesDiffer
                | AlarmCode::ValueDamaged
        )
    }

    fn bars_leading(&self) -> bool {
        matches!(
            self.code,
            AlarmCode::ClockStepped
                | AlarmCode::ClockUnsure
                | AlarmCode::DiskFull
                | AlarmCode::DiskSlow
                | AlarmCode::DiskStalled
                | AlarmCode::Stopping
        )
    }
}

impl<E: Env> Api<E> {
    /// Returns the reasons why this node is not ready to serve. Empty if it is ready.
    pub(crate) fn readiness_alarms(&self) -> Vec<String> {
        self.alarms()
            .into_iter()
            .filter(Alarm::blocks_readiness)
            .map(|alarm| alarm.message)
            .collect()
    }

    /// Returns whether this node would keep leadership if it received it now.
    pub(crate) fn can_lead(&self) -> bool {
        !self.cluster.consensus.abstains() && !self.alarms().iter().any(Alarm::bars_leading)
    }

    /// Returns all that needs an operator's attention, the gravest first.
    pub(super) fn alarms(&self) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        if *self.readiness.stopping.borrow() {
            alarms.push(Alarm::new(AlarmCode::Stopping, "the node is stopping"));
        }
        alarms.extend(self.key_alarm());
        alarms.extend(self.membership_alarm());
        alarms.extend(self.clock_alarms());

        if let Some((_, remaining_s)) = self.certificate_lifetime()
            && remaining_s < 0
        {
            let message = "this node's certificate has expired";
            alarms.push(Alarm::new(AlarmCode::CertificateExpired, message));
        }

        alarms.extend(self.progress_alarm());

        let storage = *self.readiness.storage.borrow();
        if storage.room > DiskSpace::Enough {
            let free = storage.free;
            let effect = match storage.room {
                DiskSpace::Exhausted => "neither records nor replicates entries",
                DiskSpace::Enough | DiskSpace::Low => "records no new data, but still erases",
            };
            let message =
                format!("the disk is nearly full ({free} bytes free): this node {effect}");
            alarms.push(Alarm::new(AlarmCode::DiskFull, message));
        }
        if storage.pace == DiskSpeed::Stalled {
            let message = "a disk write has stalled: this node records no new entries";
            alarms.push(Alarm::new(AlarmCode::DiskStalled, message));
        }

        let damages = self.ledger.reader.damages();
        if let Some(damage) = ledger_damage(&damages.borrow()) {
            let restriction = "the ledger is damaged, so this node does not lead, seal or cosign";
            let message = format!("{restriction}: {}", damage.problem);
            alarms.push(Alarm::new(AlarmCode::LedgerDamaged, message));
        }

        alarms.extend(self.warnings());
        alarms
    }

    fn progress_alarm(&self) -> Option<Alarm> {
        let catch_up = self.cluster.log.shelf.progress();
        if catch_up.stage != Stage::Idle {
            let message = format!(
                "catching up: {} of {} entries fetched",
                catch_up.done, catch_up.total
            );
            return Some(Alarm::new(AlarmCode::CatchingUp, message));
        }

        // A leader has all that is committed, and the lack of one has its own alarm.
        let status = self.cluster.consensus.status();
        if status.leader.is_none_or(|leader| leader == status.node) {
            return None;
        }

        let applied = self.applied_index();
        let message = match self.cluster.peers.reports().index_due() {
            Some(due) if applied >= due => return None,
            Some(due) => format!("catching up: {applied} of {due} Raft log entries applied"),
            None => "catching up: no other member has said yet how far it is".to_owned(),
        };
        Some(Alarm::new(AlarmCode::CatchingUp, message))
    }

    pub(crate) fn applied_index(&self) -> u64 {
        let applied = self.cluster.consensus.status().applied;
        applied.map_or(0, |position| position.index)
    }

    fn key_alarm(&self) -> Option<Alarm> {
        if self.cluster.own.keys.log.is_none() {
            return Some(match self.cluster.env.disk().stat(LOG_KEY_PATH) {
                Ok(Some(_)) => Alarm::new(
                    AlarmCode::LogKeysNotLoaded,
                    "the log keys were installed after startup: restart this node",
                ),
                Ok(None) | Err(_) => Alarm::new(
                    AlarmCode::LogKeysMissing,
                    "no log keys are installed: run `candor ops keys install`",
                ),
            });
        }

        Some(match self.cluster.mismatched_key()? {
            LOG_KEY_PATH => Alarm::new(
                AlarmCode::LogKeysMismatch,
                "the log keys on this node do not match the ledger: install the correct keys, \
                 or repeat `candor ops keys rotate` if this node missed a rotation",
            ),
            _ => Alarm::new(
                AlarmCode::CosignerKeyMismatch,
                "the cosigner key on this node does not match the ledger: replace this node",
            ),
        })
    }

    /// Returns the first reason why this node is not a member of a working cluster.
    fn membership_alarm(&self) -> Option<Alarm> {
        if let Some(alarm) = self.stale_data_alarm() {
            return Some(alarm);
        }

        let status = self.cluster.consensus.status();
        let alarm = if status.voters.is_empty() {
            Alarm::new(AlarmCode::NotInitialized, "the cluster is not initialised")
        } else if status.leader.is_none() {
            Alarm::new(AlarmCode::NoLeader, "no leader is known")
        } else if self.ledger.applying.borrow().sealed.0 == 0 {
            Alarm::new(AlarmCode::NoCheckpoint, "no checkpoint yet")
        } else if matches!(self.cluster.env.disk().stat(recovery::FILE), Ok(Some(_))) {
            Alarm::new(
                AlarmCode::NoCheckpoint,
                "no checkpoint yet since the single-node recovery",
            )
        } else {
            return None;
        };
        Some(alarm)
    }

    /// Returns the reason why this node must not serve its data, if there is one.
    pub(super) fn stale_data_alarm(&self) -> Option<Alarm> {
        if self.cluster.is_restoring.load(Ordering::Acquire) {
            let message = "this node was restored, and is applying later erasures and revocations";
            return Some(Alarm::new(AlarmCode::Restoring, message));
        }
        if !self.cluster.own.introductions.is_removed() {
            return None;
        }

        let node = self.cluster.own.node;
        let message = format!(
            "node {node} was removed from this cluster and its data is stale: use another \
             node, and stop this one"
        );
        Some(Alarm::new(AlarmCode::Removed, message))
    }

    /// Returns the alarms about the cluster, and about trouble that is yet to come.
    fn warnings(&self) -> Vec<Alarm> {
        let mut alarms = self.cluster_warnings();
        let clock = self.readiness.clock.borrow().clone();
        let is_member = !self.cluster.own.introductions.is_removed();
        if is_member && !clock.lacks_majority && !clock.silent.is_empty() {
            let message = self.describe_absence(&clock.silent);
            alarms.push(Alarm::new(AlarmCode::MemberUnreachable, message));
        }

        alarms.extend(self.seal_alarm());
        alarms.extend(self.certificate_alarm());
        alarms.extend(self.archive_alarms());
        if self.cluster.own.key_store().is_configured_retired() {
            let message = "`keys.log` has retired keys: replace that file with the keys in force, \
                           then restart this node";
            alarms.push(Alarm::new(AlarmCode::LogKeysRetired, message));
        }

        for node in self.token_files.differing() {
            let message =
                format!("the token file of node {node} grants different access than this node's");
            alarms.push(Alarm::new(AlarmCode::TokenFilesDiffer, message));
        }
        if self.readiness.storage.borrow().pace == DiskSpeed::Slow {
            let message = "the disk is slow: this node gives up leadership if it has it";
            alarms.push(Alarm::new(AlarmCode::DiskSlow, message));
        }

        for damage in self.ledger.reader.damages().borrow().iter() {
            let (code, summary) = match damage.kind {
                // Ledger damage is already in the list.
                DamageKind::Ledger => continue,
                DamageKind::Value => (
                    AlarmCode::ValueDamaged,
                    "a value is missing or damaged on this node",
                ),
                DamageKind::RaftLog => (
                    AlarmCode::RaftLogDamaged,
                    "the Raft log is damaged, and this node cannot restart until a snapshot \
                     replaces it",
                ),
            };
            alarms.push(Alarm::new(code, format!("{summary}: {}", damage.problem)));
        }
        alarms
    }

    /// A directory's server and its doctor say these in their own words.
    fn cluster_warnings(&self) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        if self.cluster.env.gate().is_some() {
            return alarms;
        }

        if let Some(silence) = self.backup.silence(self.cluster.env.monotonic()) {
            alarms.push(Alarm::new(AlarmCode::BackupSilent, silence));
        }
        if let Some(rival) = self.backup.state().rival() {
            alarms.push(Alarm::new(AlarmCode::SecondWriter, rival));
        }
        if let Some(doubt) = self.start_check.doubt() {
            alarms.push(Alarm::new(AlarmCode::ClockUnconfirmed, doubt));
        }
        alarms
    }

    /// Returns the figures by which `candor doctor` judges this node.
    pub(super) fn measurements(&self) -> NodeHealth {
        let certificate = self.cluster.own.tls.as_ref().and_then(|tls| tls.own());
        let validity = certificate.map(|own| (own.not_before(), own.not_after()));
        let storage = *self.readiness.storage.borrow();
        let metrics = &self.cluster.metrics;

        NodeHealth {
            time_us: self.cluster.env.wall().0,
            certificate_not_before_s: validity.map(|(first, _)| first),
            certificate_not_after_s: validity.map(|(_, last)| last),
            disk_free_bytes: metrics.disk_free.get(),
            disk_reserve_bytes: self.limits.disk_reserve_bytes,
            disk_full: storage.room > DiskSpace::Enough,
            rules_newest: RULES_NEWEST,
            backup_created_s: metrics.backup_created.get(),
            backup_verified_s: metrics.backup_verified.get(),
            backup_rehearsed_s: metrics.backup_rehearsed.get(),
        }
    }

    fn seal_alarm(&self) -> Option<Alarm> {
        let waited = self.seal_watch.waited(self.cluster.env.monotonic());
        if waited < Duration::from_millis(self.sealing.unread_ms()) + SEAL_GRACE {
            return None;
        }

        let message = format!(
            "nothing has been sealed for {} s, so new entries have no proof or backup",
            waited.as_secs()
        );
        Some(Alarm::new(AlarmCode::NotSealing, message))
    }

    fn certificate_alarm(&self) -> Option<Alarm> {
        let tls = self.cluster.own.tls.as_ref()?;
        if let Some(error) = tls.problem() {
            let message = format!(
                "the new certificates are invalid, so the previous ones stay in use: {error}"
            );
            return Some(Alarm::new(AlarmCode::CertificateReloadFailed, message));
        }

        let (lifetime_s, remaining_s) = self.certificate_lifetime()?;
        let warning_s = EXPIRY_WARNING_S.min(lifetime_s / 4);
        if !(0..warning_s).contains(&remaining_s) {
            return None;
        }

        let hours = remaining_s / 3_600;
        let message = format!("this node's certificate expires in {hours} hours");
        Some(Alarm::new(AlarmCode::CertificateExpiring, message))
    }

    /// Returns the total and the remaining lifetime of the certificate in use, in seconds.
    fn certificate_lifetime(&self) -> Option<(i64, i64)> {
        let own = self.cluster.own.tls.as_ref()?.own()?;
        let now = i64::try_from(self.cluster.env.wall().0 / 1_000_000).ok()?;
        let end = own.not_after();
        Some((
            end.saturating_sub(own.not_before()),
            end.saturating_sub(now),
        ))
    }

    fn clock_alarms(&self) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        let clock = self.readiness.clock.borrow().clone();
        let is_member = !self.cluster.own.introductions.is_removed();

        // Right after startup no peer has responded yet, which does not make it unreachable.
        if clock.lacks_majority && !clock.silent.is_empty() && is_member {
            let absence = self.describe_absence(&clock.silent);
            let message = format!("a majority of the members is missing: {absence}");
            alarms.push(Alarm::new(AlarmCode::NoMajority, message));
        } else if clock.verdict == ClockVerdict::Unsure
            && clock.step_ms.is_none()
            && (clock.is_refuted() || self.cluster.require_leader().is_ok())
        {
            let message = "no majority agrees with this node's clock";
            alarms.push(Alarm::new(AlarmCode::ClockUnsure, message));
        }

        if let Some(step_ms) = clock.step_ms {
            let message = format!(
                "the clock stepped by {:+} s: correct it, or run `candor cluster accept-clock`",
                step_ms / 1_000
            );
            alarms.push(Alarm::new(AlarmCode::ClockStepped, message));
        }

        let ahead_s = self.ledger_time_ahead_s();
        if ahead_s > 0 {
            let message = format!("ledger time is ahead of the clock by {ahead_s} s");
            alarms.push(Alarm::new(AlarmCode::LedgerTimeAhead, message));
        }
        alarms
    }

    /// Returns how many seconds ledger time is ahead of the clock, or 0 if that is within the clock
    /// step limit.
    pub(super) fn ledger_time_ahead_s(&self) -> u64 {
        let ledger_time = self.ledger.applying.borrow().time;
        let ahead_ms = ledger_time.0.saturating_sub(self.cluster.env.wall().0) / 1_000;
        if ahead_ms > self.limits.clock_step_max_ms {
            ahead_ms / 1_000
        } else {
            0
        }
    }

    /// Explains why these members do not respond: a rejected handshake and its cause, or that they
    /// are unreachable.
    fn describe_absence(&self, nodes: &[u64]) -> String {
        let mut refusals = self.cluster.peers.reports().refusals();
        refusals.retain(|node, _| nodes.contains(node));
        let unreachable: Vec<u64> = nodes
            .iter()
            .copied()
            .filter(|node| !refusals.contains_key(node))
            .collect();

        let mut reasons: Vec<String> = refusals.into_values().collect();
        if !unreachable.is_empty() {
            reasons.push(describe_unreachable(&unreachable));
        }
        reasons.join("; ")
    }

    /// Updates the alarms that depend on elapsed time.
    pub(crate) fn update_alarms(&self) {
        let env = &self.cluster.env;
        let applied = *self.ledger.applying.borrow();
        let is_waiting = applied.size > applied.sealed && env.gate().is_none_or(WriteGate::is_open);
        self.seal_watch
            .update(applied.sealed, is_waiting, env.monotonic());

        let metrics = &self.cluster.metrics;
        let reports = self.cluster.peers.reports();
        let own = self.tokens.digest();
        let differing = reports
            .tokens_digests()
            .into_iter()
            .filter(|(_, digest)| digest[..] != own)
            .map(|(node, _)| node)
            .collect();
        self.token_files
            .update(&differing, self.cluster.env.monotonic());

        let count = |len: usize| u64::try_from(len).unwrap_or(u64::MAX);
        metrics
            .token_files_differ
            .set(count(self.token_files.differing().len()));
        metrics.peers_refused.set(count(reports.refusals().len()));
        metrics.ledger_time_ahead.set(self.ledger_time_ahead_s());

        self.check_start();
        let raised: Vec<_> = self.alarms().iter().map(|alarm| alarm.code).collect();
        for code in AlarmCode::ALL {
            let gauge = metrics.alarm.get_or_create(&[("code", code.as_str())]);
            gauge.set(u64::from(raised.contains(code)));
        }
    }
}
