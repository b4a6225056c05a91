//! Expires and supersedes many results at once, on real processes.
#![allow(clippy::unwrap_used, reason = "test")]

use std::time::Duration;

use candor_jepsen::faults::mass_invalidation::{By, Plan, Report, run};
use candor_jepsen::harness::Setup;
use tokio::sync::Mutex;

/// Enough for several ticks of 1,000 results each.
const RESULTS: u64 = 5_000;
/// Serializes these tests, which would otherwise slow each other down.
static SERIAL: Mutex<()> = Mutex::const_new(());

/// INV-5, INV-6: `model.supersede` applies to every lookup immediately, and each result gets one
/// entry even if the leader is killed.
#[tokio::test(flavor = "multi_thread")]
async fn every_result_of_a_superseded_model_misses_at_once_and_follows_exactly_once() {
    invalidate(By::Supersession).await;
}

/// INV-5, INV-6: results that expire together are no longer served from that moment. Each is
/// invalidated once, by a tick or an earlier lookup, even if the leader is killed.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(
    not(feature = "slow-tests"),
    ignore = "slow: enable the feature slow-tests"
)]
async fn results_that_expire_together_miss_at_once_and_end_exactly_once() {
    invalidate(By::Expiry).await;
}

async fn invalidate(by: By) {
    let _serial = SERIAL.lock().await;
    let setup = Setup::new(env!("CARGO_BIN_EXE_candor-jepsen"));
    let mut cluster = setup.bootstrap().await.unwrap();
    let plan = Plan {
        by,
        results: RESULTS,
        life: Duration::from_secs(45),
        workers: 4,
        quiet: Duration::from_secs(1),
        timeout: Duration::from_mins(2),
    };
    let report: Report = run(&mut cluster, &plan).await.unwrap();
    println!(
        "{} results invalidated in {:.1?}, leader killed after {}; {} lookups, none served; \
             longest gap for other clients {:.1?}",
        plan.results, report.took, report.at_kill, report.misses, report.longest
    );
    assert!(report.at_kill < plan.results, "the leader died too late");
    assert!(report.misses > 0);
}
