//! The tiles and charts of the overview and the dashboards.

use super::chart::{COLOURS, Chart, Series, Shape};
use super::figures::{Figures, Values};
use super::unit::Unit;

const NO_CALLS: &str = "No model calls in this time range.";

/// A key figure.
pub(super) struct Tile {
    pub(super) label: &'static str,
    pub(super) value: String,
    pub(super) note: String,
    /// The page with the details.
    pub(super) path: &'static str,
}

fn tile(label: &'static str, value: String, note: String, path: &'static str) -> Tile {
    Tile {
        label,
        value,
        note,
        path,
    }
}

impl Figures {
    fn counted(&self, name: &str) -> String {
        Unit::Count.format(self.count(name))
    }

    pub(super) fn decisions_tile(&self) -> Tile {
        let note = format!("{} overrides", self.counted("overrides"));
        tile("Decisions", self.counted("decisions"), note, "/cases")
    }

    pub(super) fn reviews_tile(&self) -> Tile {
        let note = "by people".to_owned();
        tile(
            "Reviews",
            self.counted("reviews"),
            note,
            "/dashboards/reviews",
        )
    }

    pub(super) fn overrides_tile(&self) -> Tile {
        let rate = percent(self.count("overrides"), self.count("reviews"));
        let note = format!(
            "{} of {} reviews",
            self.counted("overrides"),
            self.counted("reviews")
        );
        tile(
            "Override rate",
            Unit::Percent.format_known(rate),
            note,
            "/dashboards/reviews",
        )
    }

    pub(super) fn calls_tile(&self) -> Tile {
        let note = format!("{} from the cache", Unit::Count.format(self.hits()));
        tile(
            "Model calls",
            self.counted("calls"),
            note,
            "/dashboards/calls",
        )
    }

    pub(super) fn errors_tile(&self) -> Tile {
        let rate = percent(self.count("failed"), self.count("with_status"));
        let note = format!(
            "{} of {} failed",
            self.counted("failed"),
            self.counted("with_status")
        );
        tile(
            "Error rate",
            Unit::Percent.format_known(rate),
            note,
            "/dashboards/calls",
        )
    }

    pub(super) fn latency_tile(&self) -> Tile {
        let [p50, p95] =
            ["overall_p50", "overall_p95"].map(|name| Unit::Millis.format_known(self.total(name)));
        tile(
            "Latency p95",
            p95,
            format!("p50 {p50}"),
            "/dashboards/calls",
        )
    }

    pub(super) fn cost_tile(&self) -> Tile {
        let note = if self.count("unpriced") > 0.0 {
            format!("{} calls have no price", self.counted("unpriced"))
        } else {
            "at the recorded prices".to_owned()
        };
        let cost = Unit::Money.format_known(self.total("cost"));
        tile("Cost", cost, note, "/dashboards/cache")
    }

    pub(super) fn saved_tile(&self) -> Tile {
        let saved = Unit::Money.format_known(self.total("saved"));
        tile(
            "Saved",
            saved,
            "at the recorded prices".to_owned(),
            "/savings",
        )
    }

    pub(super) fn hit_rate_tile(&self) -> Tile {
        let rate = Unit::Percent.format_known(percent(self.hits(), self.count("calls")));
        let note = format!(
            "{} exact, {} semantic",
            self.counted("exact"),
            self.counted("semantic")
        );
        tile("Cache hit rate", rate, note, "/dashboards/cache")
    }

    fn hits(&self) -> f64 {
        self.count("exact") + self.count("semantic")
    }

    fn chart(&self, title: &str, unit: Unit, series: Vec<Series>, empty: &'static str) -> Chart {
        let is_amount = matches!(unit, Unit::Count | Unit::Money);
        Chart {
            title: title.to_owned(),
            note: self.buckets.note.clone(),
            periods: self.buckets.periods.clone(),
            series,
            unit,
            shape: if is_amount {
                Shape::StackedBars
            } else {
                Shape::Lines
            },
            limit: None,
            empty,
        }
    }

    /// Combines two counts, period by period.
    fn combine(&self, left: &str, right: &str, with: fn(f64, f64) -> Option<f64>) -> Values {
        let pairs = self.counts(left).into_iter().zip(self.counts(right));
        pairs.map(|(left, right)| with(left?, right?)).collect()
    }

    pub(super) fn volume_chart(&self) -> Chart {
        let series = vec![
            Series::new("Decisions", "s0", self.counts("decisions")),
            Series::new("Model calls", "s1", self.counts("calls")),
        ];
        self.chart(
            "Volume",
            Unit::Count,
            series,
            "No decisions or calls in this time range.",
        )
    }

    pub(super) fn decisions_chart(&self) -> Chart {
        let series = vec![Series::new("Decisions", "s0", self.counts("decisions"))];
        self.chart(
            "Decisions",
            Unit::Count,
            series,
            "No decisions in this time range.",
        )
    }

    pub(super) fn calls_chart(&self) -> Chart {
        let others = self.combine("calls", "failed", |calls, failed| Some(calls - failed));
        let series = vec![
            Series::new("Not failed", "s0", others),
            Series::new("Failed", "failed", self.counts("failed")),
        ];
        self.chart("Model calls", Unit::Count, series, NO_CALLS)
    }

    pub(super) fn errors_chart(&self) -> Chart {
        let rates = self.combine("failed", "with_status", percent);
        let series = vec![Series::new("Failed calls", "failed", rates)];
        self.chart(
            "Error rate",
            Unit::Percent,
            series,
            "No call in this time range states its status.",
        )
    }

    pub(super) fn latency_chart(&self) -> Chart {
        let series = vec![
            Series::new("p50", "s0", self.values("p50")),
            Series::new("p95", "s2", self.values("p95")),
        ];
        self.chart(
            "Latency",
            Unit::Millis,
            series,
            "No call in this time range states its latency.",
        )
    }

    pub(super) fn cost_chart(&self) -> Chart {
        let series = vec![
            Series::new("Paid", "s0", self.values("cost")),
            Series::new("Saved by the cache", "s1", self.values("saved")),
        ];
        let empty =
            "No call in this time range has a price. Set prices in the gateway's configuration.";
        self.chart("Cost", Unit::Money, series, empty)
    }

    pub(super) fn hit_rate_chart(&self) -> Chart {
        let hits = self.combine("exact", "semantic", |exact, semantic| {
            Some(exact + semantic)
        });
        let rates = hits.into_iter().zip(self.counts("calls"));
        let rates = rates.map(|(hits, calls)| percent(hits?, calls?)).collect();
        let series = vec![Series::new("Hits among all calls", "s1", rates)];
        self.chart("Cache hit rate", Unit::Percent, series, NO_CALLS)
    }

    pub(super) fn hits_chart(&self) -> Chart {
        let series = vec![
            Series::new("Exact", "s1", self.counts("exact")),
            Series::new("Semantic", "s3", self.counts("semantic")),
        ];
        self.chart(
            "Cache hits",
            Unit::Count,
            series,
            "No cache hits in this time range.",
        )
    }

    pub(super) fn overrides_chart(&self) -> Chart {
        let upheld = self.combine("reviews", "overrides", |all, overrides| {
            Some(all - overrides)
        });
        let series = vec![
            Series::new("Overrides", "s2", self.counts("overrides")),
            Series::new("Other reviews", "s0", upheld),
        ];
        self.chart(
            "Reviews and overrides",
            Unit::Count,
            series,
            "No reviews in this time range.",
        )
    }

    /// Shows the most used model versions, and the rest as one.
    pub(super) fn models_chart(&self) -> Chart {
        let total = |values: &Values| values.iter().flatten().sum::<f64>();
        let mut models: Vec<_> = self.named.iter().collect();
        models.sort_by(|left, right| total(right.1).total_cmp(&total(left.1)));
        let mut series: Vec<Series> = Vec::new();
        for (at, (name, values)) in models.into_iter().enumerate() {
            let counts = values.iter().map(|count| count.or(Some(0.0)));
            if let Some(colour) = COLOURS.get(at) {
                let name = if name.is_empty() { "No model" } else { name };
                series.push(Series::new(name, colour, counts.collect()));
            } else if let Some(rest) = series.last_mut() {
                "Others".clone_into(&mut rest.name);
                for (sum, count) in rest.values.iter_mut().zip(counts) {
                    *sum = sum.zip(count).map(|(sum, count)| sum + count);
                }
            }
        }
        self.chart(
            "Use by model version",
            Unit::Count,
            series,
            "No decisions or calls in this time range.",
        )
    }
}

fn percent(part: f64, whole: f64) -> Option<f64> {
    (whole > 0.0).then(|| 100.0 * part / whole)
}
