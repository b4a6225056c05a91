//! The Prometheus metrics of findings. No label has recorded text.

use std::sync::atomic::{AtomicU64, Ordering};

use candor_ledger::time::Micros;
use candor_records::judge::findings::Kind;
use candor_runtime::now;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::Monitor;
use super::store::Disposition;

type Gauge = prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>;
type LabeledFamily<const N: usize, M> = Family<[(&'static str, String); N], M>;

impl Monitor {
    /// Returns the metrics in the `OpenMetrics` text format.
    pub(crate) fn metrics(&self) -> String {
        let tenant = [("tenant".into(), self.tenant.clone().into())];
        let mut registry = Registry::with_prefix_and_labels("candor_console", tenant.into_iter());
        self.add_findings(&mut registry);
        self.add_webhooks(&mut registry);

        let checked = Gauge::default();
        let problems = Gauge::default();
        checked.set(Micros(self.checked.load(Ordering::Relaxed)).as_seconds());
        problems.set(self.problems().len().try_into().unwrap_or(u64::MAX));

        let help = "Unix time of the checkpoint up to which cases have been searched for findings";
        registry.register("checked_timestamp_seconds", help, checked);
        let help = "Tasks behind findings and alerts whose last attempt failed";
        registry.register("failing_tasks", help, problems);

        let mut text = String::new();
        encode(&mut text, &registry).expect("invariant: writing to a string cannot fail");
        text
    }

    fn add_findings(&self, registry: &mut Registry) {
        let counts = LabeledFamily::<2, Gauge>::default();
        let oldest = LabeledFamily::<1, Gauge>::default();
        let label = |kind: Kind| ("kind", kind.name().to_owned());
        let labels = |kind, state: Disposition| [label(kind), ("state", state.name().to_owned())];

        // Create every series, so that one without findings is exported as 0.
        for &kind in Kind::ALL {
            drop(oldest.get_or_create(&[label(kind)]));
            for state in Disposition::ALL {
                drop(counts.get_or_create(&labels(kind, state)));
            }
        }

        for status in self.store().all() {
            let kind = status.finding.facts.kind;
            counts.get_or_create(&labels(kind, status.state())).inc();
            if status.is_open() {
                let oldest = oldest.get_or_create(&[label(kind)]);
                oldest.set(oldest.get().max(age_seconds(status.finding.announced().0)));
            }
        }

        registry.register("findings", "Findings, by `kind` and `state`", counts);
        let help = "Age of the oldest open finding, by `kind`";
        registry.register("oldest_open_finding_seconds", help, oldest);
    }

    fn add_webhooks(&self, registry: &mut Registry) {
        let pending = LabeledFamily::<1, Gauge>::default();
        let delay = LabeledFamily::<1, Gauge>::default();
        let delivered = LabeledFamily::<1, Counter>::default();
        let failures = LabeledFamily::<1, Counter>::default();
        for (name, progress) in self.webhooks() {
            let label = [("webhook", name)];
            pending
                .get_or_create(&label)
                .set(progress.pending.try_into().unwrap_or(u64::MAX));
            delay
                .get_or_create(&label)
                .set(progress.oldest.map_or(0, age_seconds));
            delivered.get_or_create(&label).inc_by(progress.delivered);
            failures.get_or_create(&label).inc_by(progress.failures);
        }

        registry.register(
            "webhook_pending",
            "Findings not yet delivered, by `webhook`",
            pending,
        );
        let help = "Age of the oldest finding not yet delivered, by `webhook`";
        registry.register("webhook_delay_seconds", help, delay);
        registry.register(
            "webhook_deliveries",
            "Messages delivered, by `webhook`",
            delivered,
        );
        registry.register(
            "webhook_failures",
            "Failed attempts, by `webhook`",
            failures,
        );
    }
}

fn age_seconds(micros: u64) -> u64 {
    Micros(now().0.saturating_sub(micros)).as_seconds()
}
