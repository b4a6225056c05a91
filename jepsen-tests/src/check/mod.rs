//! The checkers, one property per file. Each examines a stored run.
//!
//! | checker | property | input |
//! | --- | --- | --- |
//! | `well_formed` | processes and a nemesis could have produced the history | history |
//! | `chain` | L2, L3, L21: one gap-free chain, the same on all nodes, with stubs for its expired entries | ledgers |
//! | `ledger_order` | L1, L8: the ledger's order explains every response and respects real time | history, ledger |
//! | `wgl` | L8: the history is linearizable | history |
//! | `set_full` | L1, L12: acknowledged operations are on every node; unknown ones on all or none | history, ledgers |
//! | `exactly_once` | L10, L11: a request takes effect once, and nothing without a request | history, ledger |
//! | `receipts` | L6: a receipt stays valid | receipts, ledger |
//! | `checkpoints` | L5: checkpoints contradict neither each other nor the ledger | checkpoints, ledger |
//! | `signatures` | L4: every observed note verifies under the trust policy | checkpoints, receipts |
//! | `cache_validity` | L9: nothing is served after it was revoked or superseded | history |
//! | `ttl` | L9: results expire neither late nor early, and the ledger's time is accurate | history |
//! | `session` | L13: a client's view is monotonic | history |
//! | `liveness` | L18, L19: every call completes in time; the cluster recovers after the last fault | history |
//! | `availability` | L22: a frozen node does not stop a client with a short timeout | calls after the run |
//! | `coverage` | the run did what was planned | history |
//! | `alarms` | every error and unverifiable response is explained by a fault | history, clients |
//!
//! A verdict is `true`, `false` or `unknown`, and a run is valid only if all are `true`. A checker
//! with nothing to check returns `unknown`, so an empty run cannot pass. `README.md` defines the
//! properties L1 to L22.

mod alarms;
pub mod availability;
mod cache_validity;
mod chain;
mod checkpoints;
mod coverage;
mod coverage_matrix;
mod describe;
mod exactly_once;
mod faults;
mod ledger_order;
mod liveness;
mod merkle;
mod model;
mod note;
mod prefix_max;
mod receipts;
mod record;
mod register;
mod run;
mod search;
mod session;
mod set_full;
mod signatures;
mod ttl;
mod verdict;
mod well_formed;
mod wgl;

pub use coverage_matrix::Coverage;
pub use record::Record;
pub use register::{Register, RegisterOp};
pub use run::{Blamed, IssuedReceipt, ObservedCheckpoint, Plan, Requirements, Run, RunError};
pub use search::{Call, LongestPrefix, Search, search};
pub use verdict::{CheckResult, FINDINGS_MAX, Verdict};

use verdict::Findings;

/// A checker for one property.
#[derive(Clone, Copy, Debug)]
pub struct Checker {
    /// The checker's name in results.
    pub name: &'static str,
    /// Checks a run.
    pub check: fn(&Run) -> CheckResult,
}

/// Every checker.
pub const ALL: [Checker; 15] = [
    Checker::new(alarms::NAME, alarms::check),
    Checker::new(cache_validity::NAME, cache_validity::check),
    Checker::new(chain::NAME, chain::check),
    Checker::new(checkpoints::NAME, checkpoints::check),
    Checker::new(coverage::NAME, coverage::check),
    Checker::new(exactly_once::NAME, exactly_once::check),
    Checker::new(ledger_order::NAME, ledger_order::check),
    Checker::new(liveness::NAME, liveness::check),
    Checker::new(receipts::NAME, receipts::check),
    Checker::new(session::NAME, session::check),
    Checker::new(set_full::NAME, set_full::check),
    Checker::new(signatures::NAME, signatures::check),
    Checker::new(ttl::NAME, ttl::check),
    Checker::new(well_formed::NAME, well_formed::check),
    Checker::new(wgl::NAME, wgl::check),
];

impl Checker {
    const fn new(name: &'static str, check: fn(&Run) -> CheckResult) -> Self {
        Self { name, check }
    }
}

/// Runs every checker.
pub fn check_all(run: &Run) -> Vec<CheckResult> {
    ALL.iter().map(|checker| (checker.check)(run)).collect()
}

/// The model and input of the `wgl` checker, for comparing its search with other implementations.
pub mod orders {
    pub use super::wgl::{ModelStates, SearchOp, by_key, start, step};
}
