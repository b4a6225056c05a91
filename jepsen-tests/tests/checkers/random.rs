//! Random runs of a correct cluster, with operations that overlap, time out and take effect late.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use candor_jepsen::history::{
    Event, EventKind, F, History, Invocation, OpError, Process, Response,
};
use candor_ledger::ids::RequestId;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};

use crate::world::{World, output};

/// The parameters of a run.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) threads: u64,
    pub(crate) keys: u64,
    pub(crate) operations: u64,
    /// One in this many calls gets no response; 0 for none.
    pub(crate) unknown_one_in: u64,
}

/// A scheduled step of the simulation.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Next {
    Invoke { thread: u64 },
    TakeEffect { call: usize },
    Response { call: usize },
}

#[derive(Clone)]
struct PendingCall {
    thread: u64,
    invocation: Invocation,
    id: RequestId,
    /// Whether its error includes the request ID, if it gets no response.
    reports_id: bool,
    response: Option<Response>,
    is_unknown: bool,
}

/// The history of a run and the ledger that it produced.
pub(crate) struct RandomRun {
    pub(crate) history: History,
    pub(crate) world: World,
}

struct Running {
    rng: Rng,
    shape: Shape,
    world: World,
    keys: Vec<String>,
    /// The key whose model was retired last, until its reinstatement is invoked.
    retired: Option<String>,
    agenda: BinaryHeap<Reverse<(u64, u64, Next)>>,
    calls: Vec<PendingCall>,
    process: BTreeMap<u64, u64>,
    history: History,
    /// The number of steps scheduled so far. It breaks ties, to keep runs deterministic.
    planned: u64,
}

/// Generates the run for a seed.
pub(crate) fn run(seed: u64, shape: Shape) -> RandomRun {
    let mut world = World::with_newest_rules();
    let keys = (0..shape.keys)
        .map(|at| world.key(&format!("key-{at}")))
        .collect();
    let mut running = Running {
        rng: Rng::seed_from_u64(seed),
        shape,
        world,
        keys,
        retired: None,
        agenda: BinaryHeap::new(),
        calls: Vec::new(),
        process: (0..shape.threads).map(|thread| (thread, thread)).collect(),
        history: History::default(),
        planned: 0,
    };
    for thread in 0..shape.threads {
        running.plan(thread + 1, Next::Invoke { thread });
    }

    while let Some(Reverse((now_ns, _, next))) = running.agenda.pop() {
        running.happen(now_ns, next);
    }
    RandomRun {
        history: running.history,
        world: running.world,
    }
}

impl Running {
    fn plan(&mut self, at_ns: u64, next: Next) {
        self.planned += 1;
        self.agenda.push(Reverse((at_ns, self.planned, next)));
    }

    /// Returns a unique time at most `us_max` microseconds from now.
    fn soon(&mut self, now_ns: u64, us_max: u64) -> u64 {
        let wait = self.rng.random_range(1..=us_max) * 1_000;
        now_ns - now_ns % 1_000 + wait + self.planned % 1_000
    }

    #[expect(clippy::needless_pass_by_value, reason = "the step is consumed")]
    fn happen(&mut self, now_ns: u64, next: Next) {
        match next {
            Next::Invoke { thread } => self.invoke(now_ns, thread),
            Next::TakeEffect { call } => {
                if self.rng.random_range(0..8) == 0 {
                    self.world.tick(now_ns);
                }
                let PendingCall { invocation, id, .. } = self.calls[call].clone();
                self.calls[call].response = self.world.try_invoke(now_ns, id, &invocation);
            }
            Next::Response { call } => self.response(now_ns, call),
        }
    }

    fn invoke(&mut self, now_ns: u64, thread: u64) {
        let invoked_so_far = u64::try_from(self.calls.len()).unwrap();
        if invoked_so_far == self.shape.operations {
            return;
        }

        let (invocation, id) = match self.pick_retry() {
            Some(before) => (before.invocation, before.id),
            None => (self.random_invocation(), self.world.fresh_id(now_ns)),
        };
        self.record(now_ns, thread, EventKind::Invoke(invocation.clone()));
        let one_in = self.shape.unknown_one_in;
        let is_unknown = one_in > 0 && self.rng.random_range(0..one_in) == 0;
        let call = self.calls.len();
        self.calls.push(PendingCall {
            thread,
            reports_id: invocation.f().is_change() && self.rng.random(),
            invocation,
            id,
            response: None,
            is_unknown,
        });

        let effect_ns = self.soon(now_ns, 2_000);
        let answer_ns = if is_unknown {
            self.soon(now_ns, 3_000)
        } else {
            self.soon(effect_ns, 2_000)
        };

        // An unknown operation takes effect before its timeout, after it, much later, or never.
        match is_unknown.then(|| self.rng.random_range(0..4)) {
            Some(0) => {}
            Some(1) => {
                let late_ns = self.soon(now_ns, 40_000);
                self.plan(late_ns, Next::TakeEffect { call });
            }
            _ => self.plan(effect_ns, Next::TakeEffect { call }),
        }
        self.plan(answer_ns, Next::Response { call });
    }

    /// Occasionally picks an earlier change to retry with the same ID.
    fn pick_retry(&mut self) -> Option<PendingCall> {
        if self.calls.is_empty() || self.rng.random_range(0..12) > 0 {
            return None;
        }
        let before = &self.calls[self.rng.random_range(0..self.calls.len())];
        let is_known = before.reports_id || !before.is_unknown;
        (is_known && before.invocation.f().is_change()).then(|| before.clone())
    }

    fn response(&mut self, now_ns: u64, call: usize) {
        let PendingCall {
            thread,
            invocation,
            id,
            reports_id,
            response,
            is_unknown,
        } = &self.calls[call];
        let thread = *thread;
        let f = invocation.f();
        let kind = match response {
            Some(response) if !is_unknown => EventKind::Ok {
                f,
                response: response.clone(),
            },
            _ => unknown(f, reports_id.then(|| id.to_string())),
        };
        self.record(now_ns, thread, kind.clone());
        if matches!(kind, EventKind::Info(_)) {
            *self.process.get_mut(&thread).unwrap() += self.shape.threads;
        }
        let next_ns = self.soon(now_ns, 1_500);
        self.plan(next_ns, Next::Invoke { thread });
    }

    fn record(&mut self, now_ns: u64, thread: u64, kind: EventKind) {
        self.history.events.push(Event {
            index: u64::try_from(self.history.events.len()).unwrap(),
            time_ns: now_ns,
            process: Process::Client(self.process[&thread]),
            node: Some(thread % 3 + 1),
            kind,
        });
    }

    fn random_invocation(&mut self) -> Invocation {
        let key = self.any_key();
        let output = output(["a", "b", "c"][self.rng.random_range(0..3)]);
        match self.rng.random_range(0..24) {
            0..=8 => Invocation::Get { key },
            9..=14 => Invocation::Set {
                key,
                output,
                ttl_ms: [8, 60_000][self.rng.random_range(0..2)],
            },
            15..=16 => Invocation::Revoke { key, output },
            17..=18 => Invocation::Reinstate { key, output },
            19..=20 => {
                let successor = self.any_key();
                Invocation::Supersede { key, successor }
            }
            21 => {
                self.retired = Some(key.clone());
                Invocation::RetireModel { key }
            }
            _ => match self.retired.take() {
                Some(key) => Invocation::ReinstateModel { key },
                None => Invocation::Get { key },
            },
        }
    }

    fn any_key(&mut self) -> String {
        let at = self.rng.random_range(0..self.keys.len());
        self.keys[at].clone()
    }
}

fn unknown(f: F, request: Option<String>) -> EventKind {
    EventKind::Info(OpError {
        f,
        error: "OUTCOME_UNKNOWN".to_owned(),
        request,
    })
}
