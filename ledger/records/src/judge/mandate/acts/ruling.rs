//! The review that stands, and what it orders.

use std::fmt;

use crate::case::review::{Review, ReviewAction};
use crate::judge::mandate::approvals::duties::Standing;
use crate::judge::mandate::interventions::StopState;
use crate::judge::mandate::outcomes::{Rulings, describe, standing_result};
use crate::record::schema::field;
use crate::record::view::Record;
use crate::value::label::Label;

/// The reviews of a case so far.
#[derive(Default)]
pub(super) struct Reviews<'r, 'e> {
    results: Rulings<'r, 'e>,
    stops: StopState<'r, 'e>,
}

pub(super) struct Ruling<'r, 'e> {
    pub(super) review: &'r Review<'e>,
    /// The result that is to be carried out, if there is one.
    pub(super) result: Option<Label<'e>>,
}

impl<'r, 'e> Reviews<'r, 'e> {
    pub(super) fn add(&mut self, review: &'r Review<'e>, standing: Standing) {
        self.results.add(review, standing);
        if !review.is_stated() {
            self.stops.apply(review, standing);
        }
    }

    /// Returns the stop that nobody has lifted, or else the review that says which result stands.
    pub(super) fn ruling(&self) -> Option<Ruling<'r, 'e>> {
        let review = self.stops.standing().or(self.results.latest())?;
        Some(Ruling::new(review))
    }

    /// Returns a stop that only the decider or an ingester has lifted.
    pub(super) fn stop_lifted_as_stated(&self) -> Option<&'r Review<'e>> {
        self.stops.lifted_as_stated
    }
}

impl<'r, 'e> Ruling<'r, 'e> {
    pub(super) fn new(review: &'r Review<'e>) -> Self {
        let result = standing_result(review);
        Self { review, result }
    }

    pub(super) fn is_stop(&self) -> bool {
        self.review.action == Some(ReviewAction::Stop)
    }

    /// Returns whether it stops the case, or sets the model's output aside.
    pub(super) fn departs(&self) -> bool {
        match &self.review.before {
            Some(before) => self.is_stop() || self.result.as_ref() != Some(before),
            None => self.review.is_override(),
        }
    }

    /// Returns whether it lets a case go on that has no result to compare, such as a stopped chat.
    pub(super) fn allows_anything(&self) -> bool {
        !self.review.is_override() && self.result.is_none()
    }

    /// A person who does without the model, and names no result, can arrive at the model's.
    pub(super) fn forbids_old_result(&self) -> bool {
        self.review.action != Some(ReviewAction::NotUse) || self.result.is_some()
    }

    pub(super) fn orders_the_same(&self, other: &Self) -> bool {
        self.is_stop() == other.is_stop()
            && self.allows_anything() == other.allows_anything()
            && self.result == other.result
    }

    /// Says why a new decision needs a further review, if it does.
    pub(super) fn objection_to(
        &self,
        decision: Record<'_>,
        has_intervention: bool,
    ) -> Option<String> {
        let prediction = decision.get(field::PREDICTION);
        if self.allows_anything() || (prediction.is_some() && prediction == self.result) {
            return None;
        }

        // What one decision states of its review, the next can state anew.
        let is_restated = Review::stated_in(decision).is_some_and(|own| own.action.is_some());
        if self.review.is_stated() && (is_restated || !has_intervention) {
            return None;
        }

        let decided = match prediction {
            Some(result) if self.review.before.as_ref() == Some(&result) => {
                format!("decided `{result}` again")
            }
            Some(result) => format!("then decided `{result}`"),
            None if has_intervention => "decided anew".to_owned(),
            None => return None,
        };
        Some(format!(
            "{self}, but the model {decided}, which needs a further review"
        ))
    }
}

impl fmt::Display for Ruling<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_stop() {
            return f.write_str("a reviewer stopped the process");
        }
        f.write_str(&describe(self.review))
    }
}
