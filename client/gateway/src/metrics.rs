//! The gateway's Prometheus metrics.
//!
//! Label values come from the configuration or from fixed lists, never from callers.

use std::collections::HashSet;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

type Gauge = prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>;
type CounterBy<const N: usize> = Family<[(&'static str, String); N], Counter>;
type GaugeBy<const N: usize> = Family<[(&'static str, String); N], Gauge>;
type HistogramBy<const N: usize> = Family<[(&'static str, String); N], Histogram>;

/// Histogram buckets in seconds, ranging from a cache hit to a long stream.
const DURATION_BUCKETS: [f64; 14] = [
    0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 60.0, 300.0,
];

/// All metrics. The help texts describe each one and its labels.
pub(crate) struct Metrics {
    pub(crate) calls: CounterBy<4>,
    pub(crate) duration: HistogramBy<2>,
    pub(crate) tokens: CounterBy<3>,
    pub(crate) ingested: CounterBy<1>,
    pub(crate) ignored: IgnoredTelemetry,
    pub(crate) in_flight: Gauge,
    pub(crate) pending: Gauge,
    pub(crate) journal_bytes: Gauge,
    pub(crate) journal_max_bytes: Gauge,
    pub(crate) dead_letters: Gauge,
    pub(crate) rejected: CounterBy<1>,
    pub(crate) reload_failed: Gauge,
    pub(crate) ready: Gauge,
    pub(crate) not_recording: GaugeBy<1>,
    pub(crate) token_expiry: Gauge,
    pub(crate) semantic_searches: CounterBy<2>,
    pub(crate) semantic_prompts: GaugeBy<1>,
    pub(crate) semantic_serving: GaugeBy<1>,
    pub(crate) semantic_loaded: GaugeBy<1>,
    pub(crate) semantic_pending: Gauge,
    registry: Registry,
}

/// Counts the telemetry that is accepted but not recorded, and logs each of its senders once.
#[derive(Default)]
pub(crate) struct IgnoredTelemetry {
    counts: CounterBy<1>,
    logged: Mutex<HashSet<(&'static str, String)>>,
}

impl IgnoredTelemetry {
    /// Senders choose their own names, so only this many are logged.
    const SENDERS_MAX: usize = 256;

    pub(crate) fn count(&self, signal: &'static str, service: Option<String>) {
        self.counts
            .get_or_create(&[("signal", signal.to_owned())])
            .inc();

        let service = service.unwrap_or_else(|| "unnamed".to_owned());
        let mut logged = self.logged.lock();
        if logged.len() < Self::SENDERS_MAX && logged.insert((signal, service.clone())) {
            tracing::warn!(
                signal,
                service,
                "some of this sender's telemetry is not recorded, because it is no known AI \
                 activity or repeats one; `candor_gateway_ignored_telemetry_total` counts it"
            );
        }
    }
}

impl Default for Metrics {
    #[expect(clippy::too_many_lines, reason = "a table of all metrics")]
    fn default() -> Self {
        let mut registry = Registry::with_prefix("candor_gateway");

        let help = "Finished calls, by `route`, `operation` (such as chat, embeddings or \
                    other), `cache` (hit, miss, bypass, off) and `status` (ok, error, refused, incomplete, unknown)";
        let calls = register(&mut registry, "calls", help);

        let help = "Seconds from receiving a request to the end of its response, by `route` and \
                    `cache`";
        let duration: HistogramBy<2> =
            Family::new_with_constructor(|| Histogram::new(DURATION_BUCKETS));
        registry.register("call_seconds", help, duration.clone());

        let help = "Tokens as reported by providers, by `route`, `direction` (input, output) and \
                    `kind` (bought from the provider, or saved by the cache)";
        let tokens = register(&mut registry, "tokens", help);

        let help = "Ingested records, including duplicates, by endpoint in the label `door` \
                    (traces, logs, metrics, litellm, records, api)";
        let ingested = register(&mut registry, "told_records", help);

        let help = "Spans and log records that became no record, by `signal` (traces, logs)";
        let ignored = IgnoredTelemetry {
            counts: register(&mut registry, "ignored_telemetry", help),
            logged: Mutex::default(),
        };

        let in_flight = register(&mut registry, "open_calls", "Calls in flight");

        let help = "Finished calls and ingested batches that are in the journal but not yet in \
                    the ledger";
        let pending = register(&mut registry, "waiting_calls", help);

        let help = "Size of the journal on disk";
        let journal_bytes = register(&mut registry, "journal_bytes", help);

        let help = "Size at which the journal is full and calls are rejected";
        let journal_max_bytes = register(&mut registry, "journal_max_bytes", help);

        let help = "Records that the ledger rejected, and that wait in the dead-letter directory";
        let dead_letters = register(&mut registry, "dead_letters", help);

        let help = "Requests that were rejected before they were forwarded, and so have no record, \
                    by error `code`";
        let rejected = register(&mut registry, "rejected", help);

        let help = "1 if the last reload failed, so that earlier settings are still in use";
        let reload_failed = register(&mut registry, "reload_failed", help);

        let ready = register(&mut registry, "ready", "1 while `/readyz` succeeds");

        let help = "1 while records do not reach the ledger, by `cause` (token, tenant_key, \
                    verification, journal_full, journal_disk, quota, outage)";
        let not_recording = register(&mut registry, "not_recording", help);

        let help = "When the gateway's own token expires, or 0 if it does not or is refused";
        let token_expiry = register(&mut registry, "token_expiry_timestamp_seconds", help);

        Self {
            calls,
            duration,
            tokens,
            ingested,
            ignored,
            in_flight,
            pending,
            journal_bytes,
            journal_max_bytes,
            dead_letters,
            rejected,
            reload_failed,
            ready,
            not_recording,
            token_expiry,
            semantic_searches: register(
                &mut registry,
                "semantic_searches",
                "Searches for a similar prompt, by `route` and `result` (served, shadow, or the reason for no match)",
            ),
            semantic_prompts: register(
                &mut registry,
                "semantic_prompts",
                "Prompts in the semantic index, by `route`",
            ),
            semantic_serving: register(
                &mut registry,
                "semantic_serving",
                "1 while semantic matches are served, 0 in shadow mode, by `route`",
            ),
            semantic_loaded: register(
                &mut registry,
                "semantic_index_loaded",
                "1 once the semantic index has caught up with the ledger, by `route`",
            ),
            semantic_pending: register(
                &mut registry,
                "semantic_pending",
                "Prompts and checks that wait for the judge",
            ),
            registry,
        }
    }
}

fn register<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    registry.register(name, help, metric.clone());
    metric
}

impl Metrics {
    /// Forgets the routes that a reload has removed. Each scrape sets the gauges of the others.
    pub(crate) fn clear_route_gauges(&self) {
        self.semantic_prompts.clear();
        self.semantic_serving.clear();
        self.semantic_loaded.clear();
    }

    /// Renders the metrics in the `OpenMetrics` text format.
    pub(crate) fn to_text(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("invariant: writing to a string cannot fail");
        text
    }
}

#[cfg(test)]
impl Metrics {
    /// Renders every metric, including the labeled ones that `to_text` omits until they are used.
    pub(crate) fn sample_text() -> String {
        fn labels<const N: usize>() -> [(&'static str, String); N] {
            std::array::from_fn(|_| ("label", String::new()))
        }
        let metrics = Self::default();

        // No `..`, so that a new metric cannot be left out.
        let Self {
            registry: _,
            calls,
            duration,
            tokens,
            ingested,
            ignored,
            reload_failed: _,
            ready: _,
            not_recording,
            token_expiry: _,
            in_flight: _,
            pending: _,
            journal_bytes: _,
            journal_max_bytes: _,
            dead_letters: _,
            rejected,
            semantic_searches,
            semantic_prompts,
            semantic_serving,
            semantic_loaded,
            semantic_pending: _,
        } = &metrics;
        calls.get_or_create(&labels()).inc();
        duration.get_or_create(&labels()).observe(0.0);
        tokens.get_or_create(&labels()).inc();
        ingested.get_or_create(&labels()).inc();
        ignored.counts.get_or_create(&labels()).inc();
        rejected.get_or_create(&labels()).inc();
        semantic_searches.get_or_create(&labels()).inc();
        for gauge in [
            not_recording,
            semantic_prompts,
            semantic_serving,
            semantic_loaded,
        ] {
            gauge.get_or_create(&labels()).inc();
        }
        metrics.to_text()
    }
}
