//! Runs across regions: the nodes are far apart, and a majority of them is always connected.

use std::time::Duration;

use candor_jepsen::check::Run;
use candor_jepsen::history::EventKind;
use turmoil::Sim;

use crate::host::name;
use crate::swarm::{Kind, Swarm};

/// The longest time without an acknowledged change. It covers an election, and the connections that
/// it must open first.
const STALL_MAX: Duration = Duration::from_secs(12);

/// Sets the latency between the nodes. Clients stay close to all of them.
pub(crate) fn spread(sim: &Sim<'_>, swarm: &Swarm) {
    let Some(round_trip) = swarm.round_trip else {
        return;
    };
    for a in 1..=swarm.nodes {
        for b in a + 1..=swarm.nodes {
            sim.set_link_latency(name(a), name(b), round_trip / 2);
        }
    }
}

/// Describes the first stall before the links were repaired, if a majority was always connected.
pub(crate) fn find_stall(swarm: &Swarm, run: &Run) -> Option<String> {
    if swarm.faults.iter().any(|kind| *kind != Kind::Partial) {
        return None;
    }

    let events = &run.history.events;
    let is_partial = |kind: &EventKind| matches!(kind, EventKind::Fault(fault) if fault.name == Kind::Partial.name());
    let began_ns = events.first()?.time_ns;
    let repair = events.iter().rfind(|event| is_partial(&event.kind));
    let repaired_ns = repair.or(events.last())?.time_ns;

    let mut times: Vec<u64> = run
        .all()
        .iter()
        .filter(|operation| operation.invocation.f().is_change() && operation.response().is_some())
        .filter_map(|operation| operation.completed_ns)
        .filter(|completed_ns| *completed_ns < repaired_ns)
        .chain([began_ns, repaired_ns])
        .collect();
    times.sort_unstable();

    times.array_windows().find_map(|[from_ns, to_ns]| {
        let stall = Duration::from_nanos(to_ns - from_ns);
        let from = Duration::from_nanos(*from_ns);
        (stall > STALL_MAX).then(|| {
            format!("a majority was connected, but took no change for {stall:?} from {from:?}")
        })
    })
}
