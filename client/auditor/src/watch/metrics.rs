//! The watcher's Prometheus metrics. Label values come from the configuration, never from callers.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

type Gauge = prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>;
type Label = [(&'static str, String); 1];

/// All metrics; [`Metrics::to_text`] describes them.
#[derive(Default)]
pub(super) struct Metrics {
    pub(super) replayed_size: Gauge,
    pub(super) source_size: Gauge,
    pub(super) sealed: Gauge,
    pub(super) index_size: Gauge,
    pub(super) clock_contradicted: Gauge,
    pub(super) policy_not_met: Gauge,
    pub(super) checker_paused: Gauge,
    pub(super) errors: Counter,
    pub(super) misbehaviour: Family<Label, Gauge>,
    pub(super) cosigned_size: Family<Label, Gauge>,
    pub(super) requests: Family<Label, Counter>,
}

/// Returns the label for a log. The library does not escape label values.
pub(super) fn origin_label(origin: &str) -> Label {
    [("origin", origin.replace('\\', r"\\").replace('"', "\\\""))]
}

impl Metrics {
    pub(super) fn to_text(&self) -> String {
        let mut registry = Registry::with_prefix("candor_watch");

        let help = "Entries that were replayed and verified";
        registry.register("replayed_size", help, self.replayed_size.clone());
        let help = "Entries that the source claims to have sealed";
        registry.register("source_size", help, self.source_size.clone());
        let help = "The time of the newest verified checkpoint, by the ledger's clock";
        registry.register("sealed_timestamp_seconds", help, self.sealed.clone());
        let help = "Entries that are covered by index runs which the watcher recomputed";
        registry.register("index_size", help, self.index_size.clone());

        let help = "1 if the watcher has seen the ledger's clock contradicted since it started";
        registry.register("clock_contradicted", help, self.clock_contradicted.clone());
        let help = "1 while the trust policy does not accept the ledger, as after a recovery";
        registry.register("policy_not_met", help, self.policy_not_met.clone());
        let help = "1 while an expiry keeps the checker key from cosigning";
        registry.register("checker_paused", help, self.checker_paused.clone());
        let help = "Failed attempts to follow the ledger";
        registry.register("errors", help, self.errors.clone());
        let help = "1 if the log `origin` misbehaved and is no longer cosigned";
        registry.register("misbehaviour", help, self.misbehaviour.clone());

        let help = "The size of the newest cosigned head, by `origin`";
        registry.register("cosigned_size", help, self.cosigned_size.clone());
        let help = "Requests for a cosignature, by HTTP `status`";
        registry.register("requests", help, self.requests.clone());

        let mut text = String::new();
        encode(&mut text, &registry).expect("invariant: writing to a string cannot fail");
        text
    }
}
