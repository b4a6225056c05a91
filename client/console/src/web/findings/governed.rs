//! The cases behind the verdict "Governed?", as one bar and one sentence.

use askama::Template;
use candor_records::judge::mandate::{Question, Rating};

use crate::governance::{GOVERNED, Tally};
use crate::web::page::frame::{Frame, url};
use crate::web::page::unit::{float, format_thousands, pluralize};

/// The percentage of the bar that even a single case gets, so that it can be seen.
const WIDTH_MIN: f64 = 1.5;

#[derive(Template)]
#[template(path = "governed.html")]
pub(in crate::web) struct GovernedBar {
    total: String,
    /// The name of the time range, unless that is all time.
    range: Option<String>,
    /// The worst answer first.
    parts: Vec<Part>,
}

/// The cases with one answer.
struct Part {
    /// The class that colours it.
    colour: &'static str,
    /// As percentages of the bar.
    left: f64,
    width: f64,
    text: String,
    url: String,
}

/// Returns whether the only violation of any case is that of a model without an approval.
pub(in crate::web) fn lacks_only_approvals(tally: &Tally) -> bool {
    let has_violation =
        |question: &Question| question.is_binding() && tally.count(Some(*question), Rating::No) > 0;
    Question::ALL
        .into_iter()
        .filter(has_violation)
        .eq([Question::Approved])
}

impl GovernedBar {
    /// Returns `None` if there are no cases.
    pub(in crate::web) fn new(tally: &Tally, awaits_first_approval: bool) -> Option<Self> {
        let counts = Rating::ALL.into_iter().rev().map(|answer| {
            let cases = usize::try_from(tally.count(GOVERNED, answer));
            (answer, cases.unwrap_or(usize::MAX))
        });
        let counts: Vec<_> = counts.filter(|(_, cases)| *cases > 0).collect();
        let total: usize = counts.iter().map(|(_, cases)| cases).sum();
        let shared_width = 100.0 - WIDTH_MIN * float(counts.len());

        let range = &Frame::current().range;
        let mut parts = Vec::new();
        let mut left = 0.0;
        for (answer, cases) in counts {
            let (colour, words) = match answer {
                Rating::No if awaits_first_approval => ("s2", "had no approval to keep to"),
                Rating::No => ("failed", "broke the rules"),
                Rating::Yes => ("passed", "kept to the rules"),
                Rating::AsStated => ("s2", "kept to the rules only as stated afterwards"),
                _ => ("s5", "lacked evidence"),
            };
            let width = WIDTH_MIN + shared_width * float(cases) / float(total);
            parts.push(Part {
                colour,
                left,
                width,
                text: format!("{} {words}", format_thousands(&cases.to_string())),
                url: url(
                    "/findings",
                    &[("answer", answer.name()), ("range", &range.key)],
                ),
            });
            left += width;
        }

        (total > 0).then(|| Self {
            total: pluralize(total, "case"),
            range: (!range.key.is_empty()).then(|| range.label.clone()),
            parts,
        })
    }
}
