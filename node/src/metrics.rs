//! Every metric of a node, declared once, with help and unit.

use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Metric, Registry};

use crate::data::store::DamageKind;
use crate::error::ErrorCode;

type Gauge = prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>;
/// A counter whose number is kept elsewhere.
type Total = Counter<u64, AtomicU64>;
/// Counted by so many labels.
type CounterBy<const N: usize> = Family<[(&'static str, &'static str); N], Counter>;

macro_rules! metrics {
    ($($(#[$doc:meta])* $field:ident: $kind:ty, $name:literal, $help:literal;)*) => {
        /// One node's metrics. Two nodes in one process share nothing.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            $($(#[$doc])* pub $field: $kind,)*
        }

        impl Default for Metrics {
            fn default() -> Self {
                let mut registry = Registry::with_prefix("candor");
                let metrics = Self {
                    $($field: register(&mut registry, $name, $help),)*
                    registry,
                };
                metrics.begin();
                metrics
            }
        }
    };
}

metrics! {
    /// By `op` and `outcome`.
    operations: CounterBy<2>, "operations", "Operations answered";
    /// `method` is left out on purpose, `code` is the stable one.
    errors: CounterBy<1>, "errors", "Calls that ended in an error, by code";
    entries: Gauge, "ledger_entries", "Entries applied on this node";
    sealed: Gauge, "ledger_sealed_entries", "Entries under the newest checkpoint";
    applied: Gauge, "raft_applied_index", "Raft log position applied on this node";
    leading: Gauge, "raft_leading", "1 when this node leads";
    queued: Gauge, "queue_operations", "Operations waiting to be proposed";
    disk_free: Gauge, "disk_free_bytes", "Bytes free on the disk of the node's folder";
    log_write_longest: Gauge, "raft_log_write_longest_microseconds",
        "The longest of the last eight writes of the Raft log with their syncs, that under way included";
    syncs: Total, "disk_sync_calls", "fsync and fdatasync calls";
    /// The same under its former name, which is no counter's.
    syncs_gauge: Gauge, "disk_syncs", "Old name of candor_disk_sync_calls_total";
    certificate_expires: Gauge, "tls_certificate_not_after_seconds",
        "When the certificate in use expires, since the Unix epoch; 0 without TLS";
    /// While the former ones are in use.
    certificate_refused: Gauge, "tls_certificate_refused",
        "1 while the certificate files cannot be used as they are";
    clock_step: Gauge, "clock_step_seconds",
        "Size of a step of the wall clock that nobody has accepted; 0 if there is none";
    ledger_time_ahead: Gauge, "ledger_time_ahead_seconds",
        "How far ledger time is ahead of this node's clock; 0 within limits.clock_step_max_ms";
    peers_refused: Gauge, "peers_refused", "Members that refuse this node, or that it refuses";
    token_files_differ: Gauge, "token_files_differ",
        "Members whose token file grants something else than this node's";
    trail_pending: Gauge, "access_trail_pending", "Events that wait to be recorded in the access trail";
    values_removed: Counter, "values_removed", "Expired outputs that were removed from the disk";
    log_bytes: Gauge, "raft_log_bytes", "Bytes of the Raft log's files";
    catch_up_done: Gauge, "catch_up_entries_done", "Entries fetched of a snapshot";
    catch_up_needed: Gauge, "catch_up_entries_needed", "Entries the snapshot needs";
    /// The same under its former name, which only a counter may have.
    catch_up_total: Gauge, "catch_up_entries_total", "Old name of candor_catch_up_entries_needed";
    sources_refused: Total, "catch_up_refusals",
        "Times that a peer sent what is not the ledger's";
    /// The same under its former name, which is no counter's.
    sources_refused_gauge: Gauge, "catch_up_sources_refused",
        "Old name of candor_catch_up_refusals_total";
    /// Although the ledger allows it: must stay 0.
    withheld_damaged: Counter, "values_withheld_damaged",
        "Values withheld because the local copy is damaged or missing";
    /// By `kind`: must stay 0.
    damages: CounterBy<1>, "storage_damages",
        "Damaged places found in this node's files, by what they belong to";
    verifier_passes: Counter, "verifier_passes", "Passes of the verifier that reached their end";
    verifier_repairs: Counter, "verifier_repairs", "Places that the verifier wrote anew";
    verifier_size: Gauge, "verifier_entries", "Entries that the last pass of the verifier covered";
}

fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

impl Metrics {
    /// What alerts ask for is there from the start: an increase from nothing to 1 is none to them.
    fn begin(&self) {
        for kind in DamageKind::ALL {
            drop(self.damages.get_or_create(&[("kind", kind.as_str())]));
        }
        for code in ErrorCode::ALL {
            drop(self.errors.get_or_create(&[("code", code.as_str())]));
        }
    }

    /// Notes what is counted where it happens.
    pub fn count_up_to(&self, syncs: u64, sources_refused: u64) {
        for (counter, gauge, now) in [
            (&self.syncs, &self.syncs_gauge, syncs),
            (
                &self.sources_refused,
                &self.sources_refused_gauge,
                sources_refused,
            ),
        ] {
            counter.inner().store(now, Ordering::Relaxed);
            gauge.set(now);
        }
    }

    /// The `OpenMetrics` text.
    pub fn text(&self) -> String {
        let mut text = String::new();
        match encode(&mut text, &self.registry) {
            Ok(()) => text,
            Err(_) => String::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the page says before anything has happened.
    #[test]
    fn each_metric_has_the_type_that_its_name_promises_and_alerts_find_theirs() {
        let metrics = Metrics::default();
        metrics.count_up_to(7, 2);
        let text = metrics.text();
        for line in [
            "# TYPE candor_disk_sync_calls counter",
            "candor_disk_sync_calls_total 7",
            "candor_disk_syncs 7",
            "# TYPE candor_catch_up_refusals counter",
            "candor_catch_up_refusals_total 2",
            "candor_catch_up_sources_refused 2",
            "# TYPE candor_catch_up_entries_needed gauge",
            "candor_catch_up_entries_total 0",
            "candor_storage_damages_total{kind=\"ledger\"} 0",
            "candor_errors_total{code=\"INTERNAL\"} 0",
        ] {
            assert!(
                text.lines().any(|it| it == line),
                "{line} is not in\n{text}"
            );
        }
        let gauges = text.lines().filter(|line| line.ends_with(" gauge"));
        let odd: Vec<_> = gauges.filter(|line| line.contains("_total ")).collect();
        assert_eq!(
            odd,
            ["# TYPE candor_catch_up_entries_total gauge"],
            "an alias"
        );
    }
}
