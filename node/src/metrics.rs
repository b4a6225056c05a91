//! Declares every metric of a node. `docs/reference/metrics.md` is generated from this file.

use std::sync::atomic::{AtomicU64, Ordering};

use candor_proto::AlarmCode;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Metric, Registry};

use crate::data::store::DamageKind;
use crate::error::ErrorCode;

pub(crate) type Gauge = prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>;
/// A counter that mirrors a total maintained elsewhere.
type Total = Counter<u64, AtomicU64>;
/// A gauge for each tenant.
type GaugeByTenant = Family<[(&'static str, String); 1], Gauge>;
/// A gauge for each actor of each tenant.
type GaugeByActor = Family<[(&'static str, String); 2], Gauge>;
/// A gauge for each value of one label.
type GaugeBy = Family<[(&'static str, &'static str); 1], Gauge>;
/// A counter for each tenant.
type CounterByTenant = Family<[(&'static str, String); 1], Counter>;
/// A counter with `N` labels.
type CounterBy<const N: usize> = Family<[(&'static str, &'static str); N], Counter>;

macro_rules! metrics {
    ($($(#[$doc:meta])* $field:ident: $kind:ty, $name:literal, $help:literal;)*) => {
        /// The metrics of one node. Nodes in the same process share nothing.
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
                metrics.init_series();
                metrics
            }
        }
    };
}

metrics! {
    /// Labelled with `op` and `outcome`.
    operations: CounterBy<2>, "operations", "Operations decided, by operation and outcome";
    /// Labelled with the stable `code`. There is deliberately no `method` label.
    errors: CounterBy<1>, "errors", "Requests that failed, by error code";
    /// Labelled with the stable `code`.
    alarm: GaugeBy, "alarm", "1 while this node has the alarm with this code, otherwise 0";
    entries: Gauge, "ledger_entries", "Entries applied on this node";
    sealed: Gauge, "ledger_sealed_entries", "Entries covered by the latest checkpoint";
    applied: Gauge, "raft_applied_index", "Index of the last Raft log entry applied on this node";
    leading: Gauge, "raft_leading", "1 if this node is the leader, otherwise 0";
    queued: Gauge, "queue_operations", "Operations waiting to be proposed";
    /// Labelled with `port`, like the next.
    connections: GaugeBy, "connections", "Open connections, by port (client, peer, http)";
    connections_max: GaugeBy, "connections_max",
        "Connections at which a port closes new ones, so that storage can still open its files";
    open_files: Gauge, "open_files", "Files and sockets that the process has open, or 0 except on Linux";
    resident_memory: Gauge, "resident_memory_bytes", "Resident memory of the process, or 0 except on Linux";
    disk_free: Gauge, "disk_free_bytes", "Free space on the disk of the data directory";
    log_write_longest: Gauge, "raft_log_write_longest_microseconds",
        "Longest duration of the last eight Raft log writes, including their syncs and any \
             write in progress";
    syncs: Total, "disk_sync_calls", "Calls of fsync and fdatasync";
    certificate_expires: Gauge, "tls_certificate_not_after_seconds",
        "Expiry of the certificate in use as a Unix timestamp, or 0 without TLS";
    /// The previous certificates stay in use meanwhile.
    certificate_refused: Gauge, "tls_certificate_refused",
        "1 if the certificate files on disk are invalid and were not loaded, otherwise 0";
    clock_step: Gauge, "clock_step_seconds",
        "Size of a wall clock step that no operator has accepted, or 0 if there is none";
    ledger_time_ahead: Gauge, "ledger_time_ahead_seconds",
        "Lead of ledger time over this node's clock, or 0 if it is within \
             limits.clock_step_max_ms";
    peers_refused: Gauge, "peers_refused", "Members with which the peer handshake is rejected, by either side";
    token_files_differ: Gauge, "token_files_differ",
        "Members whose token file grants different access than this node's";
    trail_pending: Gauge, "access_trail_pending", "Events waiting to be recorded in the access trail";
    values_removed: Counter, "values_removed", "Expired outputs deleted from disk";
    log_bytes: Gauge, "raft_log_bytes", "Size of the Raft log on disk";
    catch_up_done: Gauge, "catch_up_entries_done", "Entries fetched so far while catching up from a snapshot";
    catch_up_needed: Gauge, "catch_up_entries_needed", "Total entries in the snapshot that this node is catching up from";
    sources_refused: Total, "catch_up_refusals",
        "Peer responses rejected during catch-up because they failed verification";
    /// Counts values that the ledger would allow to be served. Should stay 0.
    withheld_damaged: Counter, "values_withheld_damaged",
        "Values withheld because the local copy is damaged or missing";
    /// Labelled with `kind`. Should stay 0.
    damages: CounterBy<1>, "storage_damages",
        "Damaged locations found in this node's files, by kind of data";
    archive_entries: Gauge, "archive_entries", "Entries that this node has moved to the archive";
    archive_bytes: Gauge, "archive_bytes", "Compressed size of those entries";
    archive_unavailable: Gauge, "archive_unavailable", "1 if the last access to the archive failed, otherwise 0";
    archive_damaged: Gauge, "archive_damaged_objects", "Archived objects that were found changed or missing";
    archive_failures: Counter, "archive_failures", "Failed attempts to archive a file that is due";
    archive_fetched: Total, "archive_fetched_bytes", "Bytes downloaded from the archive";
    archive_verified: Counter, "archive_verified_objects", "Archived objects that were downloaded again and found intact";
    backup_created: Gauge, "backup_created_timestamp_seconds",
        "When the backup was last updated, or 0 if no backup has reported to this process";
    backup_verified: Gauge, "backup_verified_timestamp_seconds",
        "When the backup, or a share of a large one, was last verified, or 0 if that was not reported";
    backup_rehearsed: Gauge, "backup_rehearsed_timestamp_seconds",
        "When the backup was last restored on trial, or a share of a large one was verified instead, or 0 if that was not reported";
    /// Labelled with `tenant`, like the next three.
    tenant_requests: CounterByTenant, "tenant_requests", "Authenticated requests that this node got from a tenant";
    tenant_entries: GaugeByTenant, "tenant_entries", "Entries of a tenant, once the node counts usage";
    tenant_used: GaugeByTenant, "tenant_used_bytes",
        "Bytes of entries, contents and outputs that a tenant has written";
    tenant_quota: GaugeByTenant, "tenant_quota_bytes", "A tenant's quota, if it has one";
    /// Labelled with `tenant` and `actor`.
    token_expiry: GaugeByActor, "token_expiry_timestamp_seconds",
        "When an actor's last token expires, if all of them do, and until a week afterwards";
    verifier_passes: Counter, "verifier_passes", "Completed passes of the background verifier";
    verifier_repairs: Counter, "verifier_repairs", "Damaged locations repaired by the background verifier";
    verifier_size: Gauge, "verifier_entries", "Entries covered by the verifier's last pass";
}

fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

impl Metrics {
    /// Creates the series that alerts use. Prometheus does not see an increase when a series first
    /// appears with the value 1.
    fn init_series(&self) {
        for kind in DamageKind::ALL {
            drop(self.damages.get_or_create(&[("kind", kind.as_str())]));
        }
        for code in AlarmCode::ALL {
            drop(self.alarm.get_or_create(&[("code", code.as_str())]));
        }
        for code in ErrorCode::ALL {
            drop(self.errors.get_or_create(&[("code", code.as_str())]));
        }
    }

    /// Copies totals that are counted elsewhere.
    pub(crate) fn set_totals(&self, syncs: u64, sources_refused: u64) {
        self.syncs.inner().store(syncs, Ordering::Relaxed);
        let refused = self.sources_refused.inner();
        refused.store(sources_refused, Ordering::Relaxed);
    }

    /// Encodes all metrics in the `OpenMetrics` text format.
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

    #[test]
    fn metric_types_match_their_names_and_alert_series_exist_from_the_start() {
        let metrics = Metrics::default();
        metrics.set_totals(7, 2);
        let text = metrics.text();
        for line in [
            "# TYPE candor_disk_sync_calls counter",
            "candor_disk_sync_calls_total 7",
            "# TYPE candor_catch_up_refusals counter",
            "candor_catch_up_refusals_total 2",
            "# TYPE candor_catch_up_entries_needed gauge",
            "candor_storage_damages_total{kind=\"ledger\"} 0",
            "candor_errors_total{code=\"INTERNAL\"} 0",
        ] {
            assert!(
                text.lines().any(|actual| actual == line),
                "{line} is not in\n{text}"
            );
        }

        let gauges = text.lines().filter(|line| line.ends_with(" gauge"));
        let odd: Vec<_> = gauges.filter(|line| line.contains("_total ")).collect();
        assert!(odd.is_empty(), "only counters end in `_total`: {odd:?}");
    }

    const INTRODUCTION: &str = "\
# Node metrics

<!-- Generated by node/src/metrics.rs. To update: UPDATE_EXPECT=1 cargo test --workspace reference -->

A node serves these metrics at `/metrics` on `listen.http`, in the OpenMetrics text format. With TLS, the request
needs the right `metrics` or `operate`. See [Monitoring](../operate/monitoring.md) for alerts.

| Metric | Type | Labels | Description |
| --- | --- | --- | --- |
";

    #[test]
    fn the_metrics_reference_is_up_to_date() -> Result<(), std::fmt::Error> {
        use std::fmt::Write as _;

        let metrics = Metrics::default();
        let labels = [("op", "get"), ("outcome", "hit")];
        metrics.operations.get_or_create(&labels).inc();
        for family in [
            &metrics.tenant_entries,
            &metrics.tenant_used,
            &metrics.tenant_quota,
        ] {
            family
                .get_or_create(&[("tenant", "acme".to_owned())])
                .set(1);
        }

        let tenant = [("tenant", "acme".to_owned())];
        metrics.tenant_requests.get_or_create(&tenant).inc();
        for family in [&metrics.connections, &metrics.connections_max] {
            family.get_or_create(&[("port", "client")]).set(1);
        }

        let labels = [("tenant", String::new()), ("actor", String::new())];
        metrics.token_expiry.get_or_create(&labels).set(1);

        let mut page = INTRODUCTION.to_owned();
        // Each family has a HELP line, a TYPE line and at least one sample.
        for family in metrics.text().split("# HELP ").skip(1) {
            let lines: Vec<&str> = family.lines().collect();
            let [help, kind, sample, ..] = lines[..] else {
                panic!("a metric has no sample: {family}");
            };

            let help = help.split_once(' ').unwrap_or_default().1;
            let kind = kind.rsplit(' ').next().unwrap_or_default();
            let series = sample.split([' ', '}']).next().unwrap_or_default();
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            let labels = labels.split(',').filter_map(|label| label.split_once('='));
            let labels: Vec<String> = labels.map(|(name, _)| format!("`{name}`")).collect();
            writeln!(
                page,
                "| `{name}` | {kind} | {} | {help} |",
                labels.join(", ")
            )?;
        }
        expect_test::expect_file!["../../docs/reference/metrics.md"].assert_eq(&page);
        Ok(())
    }
}
