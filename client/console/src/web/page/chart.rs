//! Charts as SVG. Each has axes, a legend and its data as a table.

use std::borrow::Borrow;

use askama::Template;

use super::unit::{Unit, float};

/// The CSS classes that colour the series.
pub(in crate::web) const COLOURS: [&str; 6] = ["s0", "s1", "s2", "s3", "s4", "s5"];

/// The most labels on the horizontal axis.
const LABELS_MAX: usize = 5;

/// The most intervals between the grid lines of the vertical axis.
const GRID_INTERVALS: u32 = 5;

/// Lines with more points have dots only where a point has no neighbour.
const DOTS_MAX: usize = 26;

/// A chart over time. Its methods return positions as percentages of the plot.
#[derive(Template)]
#[template(path = "chart.html")]
pub(in crate::web) struct Chart {
    pub(in crate::web) title: String,
    /// The meaning of a period, such as "per day".
    pub(in crate::web) note: String,
    pub(in crate::web) periods: Vec<Period>,
    /// The URL of each period's cases. A chart without links has none.
    pub(in crate::web) links: Vec<String>,
    pub(in crate::web) series: Vec<Series>,
    pub(in crate::web) unit: Unit,
    pub(in crate::web) shape: Shape,
    /// A threshold and its name.
    pub(in crate::web) limit: Option<(f64, &'static str)>,
    /// The text to show if there is nothing to draw.
    pub(in crate::web) empty: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::web) enum Shape {
    StackedBars,
    Lines,
}

#[derive(Clone)]
pub(in crate::web) struct Period {
    pub(in crate::web) name: String,
    /// The shorter name on the axis.
    pub(in crate::web) label: String,
}

pub(in crate::web) struct Series {
    pub(in crate::web) name: String,
    pub(in crate::web) colour: &'static str,
    /// One value for each period. An unknown one leaves a gap.
    pub(in crate::web) values: Vec<Option<f64>>,
}

/// Percentages that are compared between groups, as horizontal bars.
#[derive(Template)]
#[template(path = "comparison.html")]
pub(in crate::web) struct Comparison {
    pub(in crate::web) title: String,
    pub(in crate::web) note: String,
    pub(in crate::web) groups: Vec<String>,
    pub(in crate::web) series: Vec<Series>,
}

/// The values of one period.
struct PeriodRow<'c> {
    left: f64,
    name: &'c str,
    /// The name and the formatted value of each series.
    values: Vec<(&'c str, String)>,
}

struct Rectangle {
    left: f64,
    top: f64,
    width: f64,
    height: f64,
}

/// The shapes of one series.
struct SeriesShapes {
    colour: &'static str,
    bars: Vec<Rectangle>,
    lines: Vec<((f64, f64), (f64, f64))>,
    dots: Vec<(f64, f64)>,
}

impl Series {
    pub(in crate::web) fn new(name: &str, colour: &'static str, values: Vec<Option<f64>>) -> Self {
        Self {
            name: name.to_owned(),
            colour,
            values,
        }
    }

    fn at(&self, period: usize) -> Option<f64> {
        self.values.get(period).copied().flatten()
    }
}

impl Chart {
    /// Returns whether there is nothing to draw: no known value, or only counts of zero.
    fn is_empty(&self) -> bool {
        let mut values = self
            .series
            .iter()
            .flat_map(|series| series.values.iter().flatten());
        !values.any(|value| self.unit != Unit::Count || *value > 0.0)
    }

    /// Returns the distance between two grid lines and the top of the axis. Both are round.
    fn scale(&self) -> (f64, f64) {
        let height = |period| {
            let values = self.series.iter().filter_map(|series| series.at(period));
            match self.shape {
                Shape::StackedBars => values.map(|value| value.max(0.0)).sum(),
                Shape::Lines => values.fold(0.0, f64::max),
            }
        };
        let limit = self.limit.map_or(0.0, |(limit, _)| limit);
        let max = (0..self.periods.len()).map(height).fold(limit, f64::max);
        let max = if max > 0.0 { max.max(1e-5) } else { 1.0 };

        // The step is 1, 2 or 5 times a power of ten.
        let intervals = f64::from(GRID_INTERVALS);
        let power = 10_f64.powf((max / intervals).log10().floor());
        let steps = [1.0, 2.0, 5.0].map(|factor| factor * power);
        let step = steps
            .into_iter()
            .find(|step| step * intervals >= max)
            .unwrap_or(10.0 * power);
        let step = if self.unit == Unit::Count {
            step.max(1.0)
        } else {
            step
        };

        // The margin keeps a rounding error from adding an interval.
        (step, (max / step - 1e-9).ceil() * step)
    }

    /// Returns the position and the label of each grid line.
    fn ticks(&self) -> Vec<(f64, String)> {
        let (step, top) = self.scale();
        (0..=GRID_INTERVALS)
            .map(|line| f64::from(line) * step)
            .filter(|value| *value < top + step / 2.0)
            .map(|value| (y(value, top), self.unit.tick(value, top)))
            .collect()
    }

    /// Returns the link of a period in which something happened.
    fn link(&self, period: impl Borrow<usize>) -> Option<&str> {
        let period = *period.borrow();
        let mut values = self.series.iter().filter_map(|series| series.at(period));
        let link = self.links.get(period)?;
        values.any(|value| value > 0.0).then_some(link)
    }

    fn limit_y(&self) -> Option<f64> {
        let (limit, _) = self.limit?;
        let (_, top) = self.scale();
        Some(y(limit, top))
    }

    /// Returns the width of one period.
    fn width(&self) -> f64 {
        100.0 / float(self.periods.len())
    }

    fn middle(&self, period: usize) -> f64 {
        (float(period) + 0.5) * self.width()
    }

    /// Returns the position and the text of each label on the horizontal axis.
    fn labels(&self) -> Vec<(f64, &str)> {
        let step = self.periods.len().div_ceil(LABELS_MAX).max(1);
        self.periods
            .iter()
            .enumerate()
            .skip(step / 3)
            .step_by(step)
            .map(|(index, period)| (self.middle(index), period.label.as_str()))
            .collect()
    }

    /// Returns the bars, or the lines and dots, of each series.
    fn marks(&self) -> Vec<SeriesShapes> {
        let (_, top) = self.scale();
        let count = self.periods.len();
        let width = (self.width() * 0.75).min(10.0);

        let mut stacked = vec![0.0; count];
        let draw = |series: &Series| {
            let mut bars = Vec::new();
            let mut lines = Vec::new();
            let mut dots = Vec::new();
            let point = |index: usize| Some((self.middle(index), y(series.at(index)?, top)));
            for (index, below) in stacked.iter_mut().enumerate() {
                let Some(here) = point(index) else { continue };
                let (middle, from_top) = here;
                if self.shape == Shape::Lines {
                    let before = index.checked_sub(1).and_then(point);
                    let after = point(index + 1);
                    lines.extend(after.map(|after| (here, after)));
                    if count <= DOTS_MAX || before.or(after).is_none() {
                        dots.push(here);
                    }
                } else if from_top < 100.0 {
                    let height = 100.0 - from_top;
                    *below += height;
                    bars.push(Rectangle {
                        left: middle - width / 2.0,
                        top: 100.0 - *below,
                        width,
                        height,
                    });
                }
            }

            SeriesShapes {
                colour: series.colour,
                bars,
                lines,
                dots,
            }
        };
        self.series.iter().map(draw).collect()
    }

    fn rows(&self) -> Vec<PeriodRow<'_>> {
        let rows = self.periods.iter().enumerate().map(|(index, period)| {
            let values = self.series.iter().map(|series| {
                (
                    series.name.as_str(),
                    self.unit.format_known(series.at(index)),
                )
            });
            PeriodRow {
                left: float(index) * self.width(),
                name: &period.name,
                values: values.collect(),
            }
        });
        rows.collect()
    }
}

/// Returns a value's distance from the top of the plot, as a percentage.
fn y(value: f64, top: f64) -> f64 {
    100.0 - (value / top * 100.0).clamp(0.0, 100.0)
}

/// One bar of a comparison.
struct Bar {
    /// In pixels.
    top: usize,
    colour: &'static str,
    percent: f64,
    label: String,
}

impl Comparison {
    const BAR_PIXELS: usize = 15;
    const LABEL_PIXELS: usize = 26;

    fn group_height(&self) -> usize {
        Self::LABEL_PIXELS + self.series.len() * Self::BAR_PIXELS
    }

    fn height(&self) -> usize {
        self.groups.len() * self.group_height() + 8
    }

    /// Returns each group's top in pixels, its name and its bars.
    fn rows(&self) -> Vec<(usize, &str, Vec<Bar>)> {
        let rows = self.groups.iter().enumerate().map(|(group, name)| {
            let top = group * self.group_height();
            let bars = self.series.iter().enumerate().map(|(index, series)| {
                let value = series.at(group);
                let label =
                    value.map_or_else(|| "too few".to_owned(), |rate| Unit::Rate.format(rate));
                let top = top + Self::LABEL_PIXELS + index * Self::BAR_PIXELS;
                Bar {
                    top,
                    colour: series.colour,
                    percent: value.unwrap_or(0.0),
                    label,
                }
            });
            (top, name.as_str(), bars.collect())
        });
        rows.collect()
    }
}
