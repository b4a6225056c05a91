//! The Prometheus metrics of findings. No label has recorded text.

use std::sync::atomic::{AtomicU64, Ordering};

use candor_ledger::time::Micros;
use candor_records::findings::Kind;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::Monitor;
use super::board::State;
use crate::replica::now;

type Gauge = prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>;
type By<const N: usize, M> = Family<[(&'static str, String); N], M>;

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
        let counts = By::<2, Gauge>::default();
        let oldest = By::<1, Gauge>::default();
        let label = |kind: Kind| ("kind", kind.name().to_owned());
        let labels = |kind, state: State| [label(kind), ("state", state.name().to_owned())];
        for kind in Kind::ALL {
            drop(oldest.get_or_create(&[label(kind)]));
            for state in State::ALL {
                drop(counts.get_or_create(&labels(kind, state)));
            }
        }

        for one in self.board().all() {
            let kind = one.finding.facts.kind;
            counts.get_or_create(&labels(kind, one.state())).inc();
            if one.is_open() {
                let oldest = oldest.get_or_create(&[label(kind)]);
                oldest.set(oldest.get().max(age(one.finding.announced().0)));
            }
        }

        registry.register("findings", "Findings, by `kind` and `state`", counts);
        let help = "Age of the oldest open finding, by `kind`";
        registry.register("oldest_open_finding_seconds", help, oldest);
    }

    fn add_webhooks(&self, registry: &mut Registry) {
        let [pending, delay] = [(); 2].map(|()| By::<1, Gauge>::default());
        let [delivered, failures] = [(); 2].map(|()| By::<1, Counter>::default());
        for (name, progress) in self.webhooks() {
            let label = [("webhook", name)];
            pending
                .get_or_create(&label)
                .set(progress.pending.try_into().unwrap_or(u64::MAX));
            delay
                .get_or_create(&label)
                .set(progress.oldest.map_or(0, age));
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

fn age(micros: u64) -> u64 {
    Micros(now().0.saturating_sub(micros)).as_seconds()
}
