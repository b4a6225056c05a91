//! What is wrong with this node, in sentences for `/readyz` and `cluster status`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::Api;
use crate::cluster::duties::alone;
use crate::cluster::keys::LOG_KEY_PATH;
use crate::commit::clock::ClockVerdict;
use crate::commit::shelf::Stage;
use crate::data::storage::{Pace, Room};
use crate::data::store::{DamageKind, ledger_damage};
use crate::env::{Disk as _, Env};
use crate::error::silence_of;

/// A certificate that expires sooner than this is trouble, unless it lives for days only.
const EXPIRES_SOON_S: i64 = 7 * 86_400;
/// Token files may differ this long while a new one is copied to the nodes.
const ROLLOUT: Duration = Duration::from_secs(10);

/// The members whose token files differ from this node's: since when, and whether for too long.
#[derive(Debug, Default)]
pub(crate) struct TokenFiles(Mutex<BTreeMap<u64, (Instant, bool)>>);

impl TokenFiles {
    fn note(&self, differing: &BTreeSet<u64>, now: Instant) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|node, _| differing.contains(node));
        for node in differing {
            let (since, is_overdue) = known.entry(*node).or_insert((now, false));
            if !*is_overdue && now >= *since + ROLLOUT {
                *is_overdue = true;
                tracing::warn!(node, "a member's token file differs from this node's");
            }
        }
    }

    fn differing(&self) -> Vec<u64> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let overdue = known.iter().filter(|(_, (_, is_overdue))| *is_overdue);
        overdue.map(|(node, _)| *node).collect()
    }
}

impl<E: Env> Api<E> {
    /// Why this node cannot serve, one sentence each; empty when it can.
    pub fn trouble(&self) -> Vec<String> {
        let mut trouble = Vec::new();
        let status = self.cluster.consensus.status();
        let removed = self.need_membership().err();
        if *self.readiness.stopping.borrow() {
            trouble.push("the node is stopping".to_owned());
        }
        if self.cluster.own.keys.log.is_none() {
            let installed = self.cluster.env.disk().stat(LOG_KEY_PATH);
            trouble.push(
                match installed {
                    Ok(Some(_)) => "log keys were installed after the start: restart this node",
                    Ok(None) | Err(_) => "no log keys are installed",
                }
                .to_owned(),
            );
        } else if let Some(file) = self.cluster.foreign_key() {
            let which = match file {
                LOG_KEY_PATH => "the log keys here are not those that sign this ledger",
                _ => {
                    "the cosigner key here is not the one that the ledger names: replace this node"
                }
            };
            trouble.push(which.to_owned());
        }
        if let Some(removed) = removed {
            trouble.push(removed.message);
        } else if status.voters.is_empty() {
            trouble.push("the cluster is not initialised".to_owned());
        } else if status.leader.is_none() {
            trouble.push("no leader is known".to_owned());
        } else if self.ledger.applying.borrow().sealed.0 == 0 {
            trouble.push("no checkpoint yet".to_owned());
        } else if matches!(self.cluster.env.disk().stat(alone::FILE), Ok(Some(_))) {
            trouble.push("no checkpoint yet since this node went on alone".to_owned());
        }
        trouble.extend(self.clock_alarms());
        if self.certificate_life().is_some_and(|(_, left)| left < 0) {
            trouble.push("this node's certificate has expired".to_owned());
        }
        let catch_up = self.cluster.log.shelf.progress();
        if catch_up.stage != Stage::Idle {
            let (done, total) = (catch_up.done, catch_up.total);
            trouble.push(format!("catching up: {done} of {total} entries are here"));
        }
        let storage = *self.readiness.storage.borrow();
        if storage.room > Room::Enough {
            let free = storage.free;
            let gives_up = match storage.room {
                Room::Exhausted => "records nothing and stores nothing for others",
                Room::Enough | Room::Low => "records nothing",
            };
            trouble.push(format!(
                "the disk is nearly full, {free} bytes: this node {gives_up}"
            ));
        }
        if storage.pace == Pace::Stalled {
            trouble.push("a write of the disk does not end: this node records nothing".to_owned());
        }
        let damages = self.ledger.reader.damages();
        if let Some(damage) = ledger_damage(&damages.borrow()) {
            let given_up = "this node neither leads, seals nor cosigns";
            trouble.push(format!("{given_up}: {}", damage.problem));
        }
        trouble
    }

    /// Not ready, or ready and yet something an operator must see to.
    pub(super) fn status_alarms(&self) -> Vec<String> {
        let mut trouble = self.trouble();
        let clock = self.readiness.clock.borrow().clone();
        let is_member = !self.cluster.own.introductions.is_removed();
        if is_member && !clock.lacks_majority && !clock.silent.is_empty() {
            trouble.push(self.absence_of(&clock.silent));
        }
        trouble.extend(self.certificate_alarm());
        let differing = self.token_files.differing();
        trouble.extend(differing.iter().map(|node| {
            format!("the token file of node {node} grants something else than this node's")
        }));
        if self.readiness.storage.borrow().pace == Pace::Slow {
            trouble.push("the disk is slow: this node hands over when it leads".to_owned());
        }
        let damages = self.ledger.reader.damages();
        let damages = damages.borrow();
        trouble.extend(damages.iter().filter_map(|damage| {
            let what = match damage.kind {
                // One of these is enough to be not ready: it stands there already.
                DamageKind::Ledger => return None,
                DamageKind::Value => "a value is lost here",
                DamageKind::RaftLog => {
                    "a start would refuse the Raft log until a snapshot stands for it"
                }
            };
            Some(format!("{what}: {}", damage.problem))
        }));
        trouble
    }

    fn certificate_alarm(&self) -> Option<String> {
        let tls = self.cluster.own.tls.as_ref()?;
        if let Some(problem) = tls.problem() {
            return Some(format!(
                "new certificates are refused, the former ones are in use: {problem}"
            ));
        }
        let (life, left) = self.certificate_life()?;
        let hours = left / 3_600;
        let is_late = (0..EXPIRES_SOON_S.min(life / 4)).contains(&left);
        is_late.then(|| format!("this node's certificate expires in {hours} hours"))
    }

    /// For how many seconds the certificate in use is valid in all, and from now on.
    fn certificate_life(&self) -> Option<(i64, i64)> {
        let own = self.cluster.own.tls.as_ref()?.own()?;
        let now = i64::try_from(self.cluster.env.wall().0 / 1_000_000).ok()?;
        let end = own.not_after();
        Some((
            end.saturating_sub(own.not_before()),
            end.saturating_sub(now),
        ))
    }

    fn clock_alarms(&self) -> Vec<String> {
        let mut trouble = Vec::new();
        let clock = self.readiness.clock.borrow().clone();
        let is_member = !self.cluster.own.introductions.is_removed();
        // After a start nobody has answered yet, which is no silence.
        if clock.lacks_majority && !clock.silent.is_empty() && is_member {
            let absence = self.absence_of(&clock.silent);
            trouble.push(format!("a majority of the members is missing: {absence}"));
        } else if clock.verdict == ClockVerdict::Unsure
            && clock.step_ms.is_none()
            && self.cluster.need_leader().is_ok()
        {
            trouble.push("no majority agrees with this node's clock".to_owned());
        }
        if let Some(step_ms) = clock.step_ms {
            trouble.push(format!(
                "the clock stepped by {:+} s: correct it, or run `candor cluster accept-clock`",
                step_ms / 1_000
            ));
        }
        if let ahead @ 1.. = self.ledger_time_ahead_s() {
            trouble.push(format!("ledger time is ahead of the clock by {ahead} s"));
        }
        trouble
    }

    /// 0 while it is within the limit of a clock step.
    fn ledger_time_ahead_s(&self) -> u64 {
        let ledger_time = self.ledger.applying.borrow().time;
        let ahead_ms = ledger_time.0.saturating_sub(self.cluster.env.wall().0) / 1_000;
        if ahead_ms > self.limits.clock_step_max_ms {
            ahead_ms / 1_000
        } else {
            0
        }
    }

    /// Why these members give no answers: a refusal and its cause, or silence.
    fn absence_of(&self, nodes: &[u64]) -> String {
        let mut refusals = self.cluster.peers.reports().refusals();
        refusals.retain(|node, _| nodes.contains(node));
        let silent = nodes
            .iter()
            .copied()
            .filter(|node| !refusals.contains_key(node));
        let silent: Vec<u64> = silent.collect();
        let silence = (!silent.is_empty()).then(|| silence_of(&silent));
        let reasons: Vec<String> = refusals.into_values().chain(silence).collect();
        reasons.join("; ")
    }

    /// Brings the alarms that depend on time up to date.
    pub(crate) fn update_alarms(&self) {
        let (metrics, reports) = (&self.cluster.metrics, self.cluster.peers.reports());
        let own = self.tokens.digest();
        let digests = reports.tokens_digests().into_iter();
        let differing = digests.filter_map(|(node, digest)| (digest[..] != own).then_some(node));
        self.token_files
            .note(&differing.collect(), self.cluster.env.monotonic());
        let count = |len: usize| u64::try_from(len).unwrap_or(u64::MAX);
        metrics
            .token_files_differ
            .set(count(self.token_files.differing().len()));
        metrics.peers_refused.set(count(reports.refusals().len()));
        metrics.ledger_time_ahead.set(self.ledger_time_ahead_s());
    }
}
