//! `candor.record.v1.GatewayService`: where readers meet the gateways whose journals they wait for.
//!
//! Nobody knows a gateway's address, but every gateway knows the nodes'. So gateways poll, and a
//! node passes a reader's request on. Nothing here is stored or replicated.

use std::collections::BTreeMap;
use std::time::Duration;

use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::name_problem;
use candor_ledger::time::Micros;
use candor_proto::record_v1::gateway_service_server::GatewayService;
use candor_proto::record_v1::{
    FlushGatewaysRequest, FlushGatewaysResponse, PollFlushRequest, PollFlushResponse,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Api;
use super::call::Call;
use crate::api::drain::wait_for_stop;
use crate::env::Env;
use crate::error::ApiError;

/// The longest wait of one call, which is less than the timeout of a client's attempt.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// A gateway is unreachable once it has begun no poll for this long.
const SILENCE_MAX: Duration = Duration::from_secs(6);

/// It is then named for this long. One that was killed and replaced never says that it has left.
const REMEMBERED: Duration = Duration::from_hours(24);

/// The most gateways of one tenant. Beyond that, the one that was silent for longest is forgotten.
const GATEWAYS_MAX: usize = 1_000;

/// The gateways of each tenant.
#[derive(Default)]
pub(crate) struct Gateways(Mutex<BTreeMap<String, watch::Sender<Roster>>>);

#[derive(Default)]
struct Roster {
    /// The latest flush. Its number is a time, so that it is new after a restart of the node too.
    flush: u64,
    /// By name and actor, so that no other token can report for a gateway.
    gateways: BTreeMap<(String, String), Gateway>,
}

struct Gateway {
    seen: Instant,
    finished: u64,
    last_seq: Option<Seq>,
}

impl Gateways {
    fn of(&self, tenant: &str) -> watch::Sender<Roster> {
        self.0.lock().entry(tenant.to_owned()).or_default().clone()
    }
}

impl Roster {
    fn start_flush(&mut self, time: Micros, now: Instant) {
        self.flush = time.0.max(self.flush + 1);
        self.gateways
            .retain(|_, gateway| now < gateway.seen + REMEMBERED);
    }

    fn note(&mut self, actor: &str, poll: &PollFlushRequest, now: Instant) {
        let key = (poll.gateway.clone(), actor.to_owned());
        if poll.leaves {
            self.gateways.remove(&key);
            return;
        }

        let gateway = Gateway {
            seen: now,
            // A later number is from before a restart, under a clock that was ahead.
            finished: if poll.finished <= self.flush {
                poll.finished
            } else {
                0
            },
            last_seq: poll.last_seq.map(Seq),
        };
        self.gateways.insert(key, gateway);

        if self.gateways.len() > GATEWAYS_MAX {
            let oldest = self.gateways.iter().min_by_key(|(_, gateway)| gateway.seen);
            if let Some(key) = oldest.map(|(key, _)| key.clone()) {
                self.gateways.remove(&key);
            }
        }
    }

    /// Returns the state of a flush, and the last entry of the gateways that have finished it.
    fn progress(&self, flush: u64, now: Instant) -> (FlushGatewaysResponse, Option<Seq>) {
        let mut response = FlushGatewaysResponse {
            flush,
            ..FlushGatewaysResponse::default()
        };
        let mut last_seq = None;
        for ((name, _), gateway) in &self.gateways {
            if gateway.finished >= flush {
                last_seq = last_seq.max(gateway.last_seq);
            } else if now < gateway.seen + SILENCE_MAX {
                response.busy.push(name.clone());
            } else {
                response.unreachable.push(name.clone());
            }
        }
        (response, last_seq)
    }
}

impl<E: Env> Api<E> {
    async fn flush_gateways(
        &self,
        call: &Call,
        request: FlushGatewaysRequest,
    ) -> Result<FlushGatewaysResponse, ApiError> {
        let env = &self.cluster.env;
        let roster = self.gateways.of(&call.principal.tenant);
        let mut flush = request.flush;
        if flush == 0 || flush > roster.borrow().flush {
            roster.send_modify(|roster| roster.start_flush(env.wall(), env.monotonic()));
            flush = roster.borrow().flush;
        }

        let is_over = |roster: &Roster| {
            let (progress, _) = roster.progress(flush, env.monotonic());
            progress.busy.is_empty()
        };
        self.wait_for_roster(call, &roster, is_over).await;
        let (mut response, last_seq) = roster.borrow().progress(flush, env.monotonic());

        // Searches see only what is sealed. The number is a gateway's word, so it may never come.
        if let Some(seq) = last_seq
            && response.busy.is_empty()
        {
            let deadline = call.deadline.min(env.monotonic() + WAIT_MAX);
            if self.wait_for_seal(Some(seq), None, deadline).await {
                let known = TreeSize(request.known_size);
                let base = self.choose_base(known, &[seq], None)?;
                let checkpoint = base.map(|base| self.checkpoint_proof(&base, known));
                response.checkpoint = checkpoint.transpose()?;
            } else {
                let roster = roster.borrow();
                let gateways = roster.gateways.iter();
                let unsealed = gateways.filter(|(_, gateway)| gateway.last_seq == Some(seq));
                response.busy = unsealed.map(|((name, _), _)| name.clone()).collect();
            }
        }
        Ok(response)
    }

    async fn poll_flush(
        &self,
        call: &Call,
        request: PollFlushRequest,
    ) -> Result<PollFlushResponse, ApiError> {
        if let Some(problem) = name_problem(&request.gateway) {
            return Err(ApiError::field("gateway", problem));
        }

        let env = &self.cluster.env;
        let actor = &call.principal.actor;
        let roster = self.gateways.of(&call.principal.tenant);
        roster.send_modify(|roster| roster.note(actor, &request, env.monotonic()));

        if !request.leaves && request.finished == request.known {
            let is_new = |roster: &Roster| roster.flush != request.known;
            self.wait_for_roster(call, &roster, is_new).await;
        }

        let flush = roster.borrow().flush;
        Ok(PollFlushResponse { flush })
    }

    /// Waits for a condition, but not for long, and not while the node drains.
    async fn wait_for_roster(
        &self,
        call: &Call,
        roster: &watch::Sender<Roster>,
        is_met: impl FnMut(&Roster) -> bool + Send,
    ) {
        let deadline = call.deadline.min(self.cluster.env.monotonic() + WAIT_MAX);
        let mut changes = roster.subscribe();
        let met = async { changes.wait_for(is_met).await.is_ok() };
        tokio::select! {
            biased;
            _ = timeout_at(deadline, met) => {}
            () = wait_for_stop(self.readiness.stopping.clone()) => {}
        }
    }
}

methods! {
    impl GatewayService in "candor.record.v1";
    flush_gateways(FlushGatewaysRequest) -> FlushGatewaysResponse;
    poll_flush(PollFlushRequest) -> PollFlushResponse;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_is_busy_until_it_finishes_and_named_if_it_falls_silent_without_leaving() {
        let start = Instant::now();
        let poll = |name: &str, finished, leaves| PollFlushRequest {
            gateway: name.to_owned(),
            finished,
            last_seq: Some(7),
            leaves,
            ..PollFlushRequest::default()
        };
        let mut roster = Roster::default();
        for name in ["done", "killed", "stopped"] {
            roster.note("gateway", &poll(name, 0, false), start);
        }

        roster.start_flush(Micros(100), start);
        roster.note("gateway", &poll("done", 100, false), start);
        roster.note("gateway", &poll("stopped", 0, true), start);
        roster.note("stranger", &poll("killed", 0, true), start);
        let (progress, last_seq) = roster.progress(100, start);
        assert_eq!(
            (progress.busy, last_seq),
            (vec!["killed".into()], Some(Seq(7)))
        );

        let (progress, _) = roster.progress(100, start + SILENCE_MAX);
        assert_eq!(progress.unreachable, ["killed"]);
        assert!(progress.busy.is_empty());

        roster.start_flush(Micros(0), start + REMEMBERED);
        assert!(roster.flush == 101 && roster.gateways.is_empty());
    }
}
