//! The tiles and charts of the overview and the dashboards.

use super::figures::{Figures, Values};
use crate::web::page::chart::{COLOURS, Chart, Series, Shape};
use crate::web::page::unit::{Unit, money};

const NO_CALLS: &str = "No model calls in this time range.";

const CALLS: &str = "/dashboards/calls";
const REVIEWS: &str = "/dashboards/reviews";

/// A key figure.
pub(in crate::web) struct Tile {
    pub(in crate::web) label: &'static str,
    pub(in crate::web) value: String,
    pub(in crate::web) note: String,
    /// The comparison with the period before.
    pub(in crate::web) change: Option<String>,
    /// The page with the details.
    pub(in crate::web) path: &'static str,
}

fn format_value(unit: Unit, currency: &str, value: Option<f64>) -> String {
    match value {
        Some(amount) if unit == Unit::Money => money(amount, currency),
        value => unit.format_known(value),
    }
}

/// Compares a figure with that of the period before. Rates differ by points.
pub(in crate::web) fn change(
    unit: Unit,
    currency: &str,
    now: Option<f64>,
    before: Option<f64>,
) -> String {
    let Some(before) = before else {
        return "Previous period: no data".to_owned();
    };

    let difference = match now {
        Some(now) if unit == Unit::Percent => format!(" ({:+.1} points)", now - before),
        Some(now) if before > 0.0 => format!(" ({:+.1}%)", 100.0 * (now - before) / before),
        _ => String::new(),
    };
    let before = format_value(unit, currency, Some(before));
    format!("Previous period: {before}{difference}")
}

impl Figures {
    fn format_count(&self, name: &str) -> String {
        Unit::Count.format(self.count(name))
    }

    /// Builds the tile of the figure that `value` computes, and compares it with the period before.
    fn tile(
        &self,
        (label, path): (&'static str, &'static str),
        unit: Unit,
        value: impl Fn(&Self) -> Option<f64>,
        note: String,
    ) -> Tile {
        let compare = |before| change(unit, &self.currency, value(self), value(before));
        Tile {
            label,
            value: format_value(unit, &self.currency, value(self)),
            note,
            change: self.previous.as_deref().map(compare),
            path,
        }
    }

    fn count_tile(
        &self,
        label_and_path: (&'static str, &'static str),
        name: &str,
        note: String,
    ) -> Tile {
        self.tile(
            label_and_path,
            Unit::Count,
            |figures| Some(figures.count(name)),
            note,
        )
    }

    pub(in crate::web) fn decisions_tile(&self) -> Tile {
        let note = format!("{} overrides", self.format_count("overrides"));
        self.count_tile(("Decisions", "/cases"), "decisions", note)
    }

    pub(in crate::web) fn reviews_tile(&self) -> Tile {
        let note = "by people".to_owned();
        self.count_tile(("Reviews", REVIEWS), "reviews", note)
    }

    pub(in crate::web) fn overrides_tile(&self) -> Tile {
        let rate = |figures: &Self| percent(figures.count("overrides"), figures.count("reviews"));
        let part = self.format_count("overrides");
        let all = self.format_count("reviews");
        let note = format!("{part} of {all} reviews");
        self.tile(("Override rate", REVIEWS), Unit::Percent, rate, note)
    }

    pub(in crate::web) fn calls_tile(&self) -> Tile {
        let note = format!("{} from the cache", Unit::Count.format(self.hits()));
        self.count_tile(("Model calls", CALLS), "calls", note)
    }

    pub(in crate::web) fn errors_tile(&self) -> Tile {
        let rate = |figures: &Self| percent(figures.count("failed"), figures.count("with_status"));
        let part = self.format_count("failed");
        let all = self.format_count("with_status");
        let note = format!("{part} of {all} failed");
        self.tile(("Error rate", CALLS), Unit::Percent, rate, note)
    }

    pub(in crate::web) fn latency_tile(&self) -> Tile {
        let note = format!(
            "p50 {}",
            Unit::Millis.format_known(self.total("overall_p50"))
        );
        let p95 = |figures: &Self| figures.total("overall_p95");
        self.tile(("Latency p95", CALLS), Unit::Millis, p95, note)
    }

    pub(in crate::web) fn cost_tile(&self) -> Tile {
        let mut note = if self.count("unpriced") > 0.0 {
            format!("{} calls have no price", self.format_count("unpriced"))
        } else {
            "at the recorded prices".to_owned()
        };
        if self.currency.is_empty() && self.total("cost").is_some() {
            note.push_str("; no currency is set");
        }
        self.tile(
            ("Cost", "/cache"),
            Unit::Money,
            |figures| figures.total("cost"),
            note,
        )
    }

    pub(in crate::web) fn hit_rate_tile(&self) -> Tile {
        let rate = |figures: &Self| percent(figures.hits(), figures.count("calls"));
        let exact = self.format_count("exact");
        let semantic = self.format_count("semantic");
        let note = format!("{exact} exact, {semantic} semantic");
        self.tile(("Cache hit rate", "/cache"), Unit::Percent, rate, note)
    }

    fn hits(&self) -> f64 {
        self.count("exact") + self.count("semantic")
    }

    /// `only` names the cases that a period links to.
    fn chart(
        &self,
        (title, only): (&str, &str),
        unit: Unit,
        series: Vec<Series>,
        empty: &'static str,
    ) -> Chart {
        let note = match (unit, self.currency.as_str()) {
            (Unit::Money, currency) if !currency.is_empty() => {
                format!("{}, in {currency}", self.buckets.note)
            }
            _ => self.buckets.note.clone(),
        };
        let is_amount = matches!(unit, Unit::Count | Unit::Money);
        Chart {
            title: title.to_owned(),
            note,
            links: self.links("/cases", only),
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
        self.counts(left)
            .into_iter()
            .zip(self.counts(right))
            .map(|(left, right)| with(left?, right?))
            .collect()
    }

    pub(in crate::web) fn volume_chart(&self) -> Chart {
        let series = vec![
            Series::new("Decisions", "s0", self.counts("decisions")),
            Series::new("Model calls", "s1", self.counts("calls")),
        ];
        self.chart(
            ("Volume", ""),
            Unit::Count,
            series,
            "No decisions or calls in this time range.",
        )
    }

    pub(in crate::web) fn decisions_chart(&self) -> Chart {
        let series = vec![Series::new("Decisions", "s0", self.counts("decisions"))];
        self.chart(
            ("Decisions", "decisions"),
            Unit::Count,
            series,
            "No decisions in this time range.",
        )
    }

    pub(in crate::web) fn calls_chart(&self) -> Chart {
        let others = self.combine("calls", "failed", |calls, failed| Some(calls - failed));
        let series = vec![
            Series::new("Not failed", "s0", others),
            Series::new("Failed", "failed", self.counts("failed")),
        ];
        self.chart(("Model calls", "calls"), Unit::Count, series, NO_CALLS)
    }

    pub(in crate::web) fn errors_chart(&self) -> Chart {
        let rates = self.combine("failed", "with_status", percent);
        let series = vec![Series::new("Failed calls", "failed", rates)];
        self.chart(
            ("Error rate", "failed"),
            Unit::Percent,
            series,
            "No call in this time range states its status.",
        )
    }

    pub(in crate::web) fn latency_chart(&self) -> Chart {
        let series = vec![
            Series::new("p50", "s0", self.values("p50")),
            Series::new("p95", "s2", self.values("p95")),
        ];
        self.chart(
            ("Latency", "calls"),
            Unit::Millis,
            series,
            "No call in this time range states its latency.",
        )
    }

    pub(in crate::web) fn cost_chart(&self) -> Chart {
        let series = vec![
            Series::new("Paid", "s0", self.values("cost")),
            Series::new("Saved by the cache", "s1", self.values("saved")),
        ];
        let empty =
            "No call in this time range has a price. Set prices in the gateway's configuration.";
        self.chart(("Cost", "calls"), Unit::Money, series, empty)
    }

    pub(in crate::web) fn hit_rate_chart(&self) -> Chart {
        let hits = self.combine("exact", "semantic", |exact, semantic| {
            Some(exact + semantic)
        });
        let rates = hits
            .into_iter()
            .zip(self.counts("calls"))
            .map(|(hits, calls)| percent(hits?, calls?))
            .collect();
        let series = vec![Series::new("Hits among all calls", "s1", rates)];
        self.chart(
            ("Cache hit rate", "cached"),
            Unit::Percent,
            series,
            NO_CALLS,
        )
    }

    pub(in crate::web) fn hits_chart(&self) -> Chart {
        let series = vec![
            Series::new("Exact", "s1", self.counts("exact")),
            Series::new("Semantic", "s3", self.counts("semantic")),
        ];
        self.chart(
            ("Cache hits", "cached"),
            Unit::Count,
            series,
            "No cache hits in this time range.",
        )
    }

    pub(in crate::web) fn overrides_chart(&self) -> Chart {
        let upheld = self.combine("reviews", "overrides", |all, overrides| {
            Some(all - overrides)
        });
        let series = vec![
            Series::new("Overrides", "s2", self.counts("overrides")),
            Series::new("Other reviews", "s0", upheld),
        ];
        let empty = "No reviews in this time range.";
        Chart {
            // The list of cases goes by when they were decided, and not reviewed.
            links: self.links("/queries/overrides", ""),
            ..self.chart(("Reviews and overrides", ""), Unit::Count, series, empty)
        }
    }

    /// Shows the most used model versions, and the rest as one.
    pub(in crate::web) fn models_chart(&self) -> Chart {
        let total = |values: &Values| values.iter().flatten().sum::<f64>();
        let mut models: Vec<_> = self.uses_by_model.iter().collect();
        models.sort_by(|(_, left), (_, right)| total(right).total_cmp(&total(left)));

        let mut series: Vec<Series> = Vec::new();
        for (index, (name, values)) in models.into_iter().enumerate() {
            let counts = values.iter().map(|count| count.or(Some(0.0)));
            if let Some(colour) = COLOURS.get(index) {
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
            ("Use by model version", ""),
            Unit::Count,
            series,
            "No decisions or calls in this time range.",
        )
    }
}

fn percent(part: f64, whole: f64) -> Option<f64> {
    (whole > 0.0).then(|| 100.0 * part / whole)
}
