//! The Prometheus metrics of `candor ops anchor`. Label values come from the configuration.

use std::sync::atomic::AtomicU64;

use candor_ledger::ids::TreeSize;
use candor_ledger::time::Micros;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use crate::clock::require_past;

type Gauge = prometheus_client::metrics::gauge::Gauge<u64, AtomicU64>;
type Labelled<const N: usize, M> = Family<[(&'static str, String); N], M>;

#[derive(Clone, Default)]
pub(super) struct Metrics {
    failures: Labelled<1, Counter>,
    last_success: Labelled<1, Gauge>,
    sealed: Gauge,
    witnessed: Labelled<1, Gauge>,
    submissions: Labelled<2, Counter>,
    tokens: Labelled<2, Counter>,
    anchored_day: Gauge,
}

impl Metrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        let registry = registry.sub_registry_with_prefix("candor_anchor");

        let help =
            "Steps that failed at least in part, by `task` (heads, timestamps, daily, index)";
        registry.register("failures", help, metrics.failures.clone());
        let help = "Unix time of the last step without a failure, by `task`";
        registry.register("last_success_seconds", help, metrics.last_success.clone());

        let help = "Entries under the newest checkpoint, as of the last round of heads";
        registry.register("sealed_entries", help, metrics.sealed.clone());
        let help = "Entries under the newest stored cosignature, by `witness`";
        registry.register("witnessed_entries", help, metrics.witnessed.clone());
        let help = "Heads submitted, by `witness` and `outcome`";
        registry.register("submissions", help, metrics.submissions.clone());

        let help = "Time stamps requested, by `authority` and `outcome` (ok, failed)";
        registry.register("tokens", help, metrics.tokens.clone());
        let help = "Unix time at which the last anchored day began";
        registry.register("anchored_day_seconds", help, metrics.anchored_day.clone());
        metrics
    }

    /// Creates a task's series, so that one which never succeeds is seen.
    pub(super) fn register_task(&self, task: &str) {
        let label = [("task", task.to_owned())];
        drop(self.failures.get_or_create(&label));
        drop(self.last_success.get_or_create(&label));
    }

    /// Records a step, with its time if it succeeded.
    pub(super) fn record_step(&self, task: &str, succeeded: Option<Micros>) {
        let label = [("task", task.to_owned())];
        let last_success = self.last_success.get_or_create(&label);
        match succeeded {
            Some(time) => last_success.set(time.as_seconds()),
            None => self.failures.get_or_create(&label).inc(),
        };

        // A time that was recorded while the clock was ahead would silence alerts on its age.
        for gauge in [&*last_success, &self.anchored_day] {
            if require_past(Micros::from_millis(gauge.get().saturating_mul(1_000))).is_err() {
                gauge.set(0);
            }
        }
    }

    pub(super) fn set_sealed(&self, size: TreeSize) {
        self.sealed.set(size.0);
    }

    pub(super) fn set_witnessed(&self, witness: &str, size: TreeSize) {
        let label = [("witness", witness.to_owned())];
        self.witnessed.get_or_create(&label).set(size.0);
    }

    pub(super) fn count_submission(&self, witness: &str, outcome: &str) {
        let labels = [
            ("witness", witness.to_owned()),
            ("outcome", outcome.to_owned()),
        ];
        self.submissions.get_or_create(&labels).inc();
    }

    pub(super) fn count_token(&self, authority: &str, is_ok: bool) {
        let outcome = if is_ok { "ok" } else { "failed" };
        let labels = [
            ("authority", authority.to_owned()),
            ("outcome", outcome.to_owned()),
        ];
        self.tokens.get_or_create(&labels).inc();
    }

    pub(super) fn set_anchored_day(&self, day: Micros) {
        self.anchored_day.set(day.as_seconds());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::now;

    #[test]
    fn times_from_a_clock_that_was_ahead_are_forgotten_and_others_kept() {
        for (lead_ms, is_kept) in [(0, true), (3_600_000, false)] {
            let metrics = Metrics::default();
            let time = now().plus_millis(lead_ms);
            metrics.set_anchored_day(time);
            metrics.record_step("daily", Some(time));
            metrics.record_step("daily", None);
            let label = [("task", "daily".to_owned())];
            let last_success = metrics.last_success.get_or_create(&label).get();
            let expected = if is_kept { time.as_seconds() } else { 0 };
            assert_eq!([last_success, metrics.anchored_day.get()], [expected; 2]);
        }
    }
}
