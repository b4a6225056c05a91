//! Collects what the values of a whole column show about its format.

use serde_json::Value;

use super::convert::{choice, is_share_value};
use super::path::as_text;
use crate::record::fields::FieldType;
use crate::record::privacy::{is_identifier, is_label};
use crate::value::number::{self, DecimalMark};
use crate::value::time::{ALL_ORDERS, Clock, DateOrder, is_time_of_day};

/// Values that show that a column called `decision` holds verdicts and not ids.
const VERDICTS: [&str; 24] = [
    "abgelehnt",
    "accept",
    "accepted",
    "allow",
    "allowed",
    "approve",
    "approved",
    "block",
    "blocked",
    "decline",
    "declined",
    "denied",
    "deny",
    "fail",
    "false",
    "genehmigt",
    "no",
    "pass",
    "refer",
    "reject",
    "rejected",
    "review",
    "true",
    "yes",
];

/// Returns whether a text is a usual result of a decision, such as `Approved`.
pub(crate) fn is_verdict(text: &str) -> bool {
    VERDICTS
        .iter()
        .any(|verdict| verdict.eq_ignore_ascii_case(text))
}

/// What was seen in one column.
#[derive(Clone, Debug, Default)]
pub(crate) struct ColumnProfile {
    /// The decimal marks of values that can be read in only one way.
    marks: Vec<DecimalMark>,
    /// The orders in which some date was invalid.
    refuted_orders: Vec<DateOrder>,
    /// Some value has the field's type.
    has_fitting_value: bool,
    /// Some value shows that the column means something other than the field.
    has_foreign_value: bool,
    /// Some value looks like an id: it has a digit, and is more than 0 or 1.
    pub(crate) has_id: bool,
}

impl ColumnProfile {
    pub(crate) fn observe(
        &mut self,
        column: &str,
        field_type: Option<&FieldType>,
        value: &Value,
        clock: &Clock,
    ) {
        let Some(text) = as_text(value) else {
            self.has_fitting_value |= field_type == Some(&FieldType::Label);
            return;
        };

        match field_type {
            Some(FieldType::Share) => self.observe_number(&text, true),
            Some(FieldType::Decimal | FieldType::Count) => self.observe_number(&text, false),
            Some(FieldType::Time) => self.observe_time(column, &text, clock),
            Some(FieldType::Label) => {
                // An `answer` of several words is a model's output rather than a label.
                let fits = if column.eq_ignore_ascii_case("answer") {
                    is_identifier
                } else {
                    is_label
                };
                self.has_fitting_value = true;
                self.has_foreign_value |= !fits(&text);
            }
            Some(FieldType::Choice(words)) => {
                self.has_fitting_value = true;
                self.has_foreign_value |= choice(&text, words).is_err();
            }
            _ => self.has_fitting_value = true,
        }
    }

    /// Observes a column that may hold decision ids.
    pub(crate) fn observe_id(&mut self, value: &Value) {
        let text = as_text(value).unwrap_or_default().to_lowercase();
        self.has_fitting_value = true;
        self.has_foreign_value |= is_verdict(&text);
        self.has_id |=
            text.contains(|char: char| char.is_ascii_digit()) && text != "0" && text != "1";
    }

    /// Whether the column's values agree with the field that its name suggests.
    pub(crate) fn fits(&self) -> bool {
        self.has_fitting_value && !self.has_foreign_value
    }

    pub(crate) fn marks(&self) -> &[DecimalMark] {
        &self.marks
    }

    /// Returns the orders that every date allows. If there is none, the column mixes formats, and
    /// each date must be unambiguous by itself.
    pub(crate) fn orders(&self) -> Vec<DateOrder> {
        let mut orders = ALL_ORDERS.to_vec();
        if self.refuted_orders.len() < orders.len() {
            orders.retain(|order| !self.refuted_orders.contains(order));
        }
        orders
    }

    fn observe_number(&mut self, text: &str, is_share: bool) {
        let (digits, unit) = number::split_unit(text);
        let shift = if unit == "%" { -2 } else { 0 };
        let read = |mark| Some((mark, number::read(digits, mark, shift)?));
        let readings: Vec<_> = [DecimalMark::Point, DecimalMark::Comma]
            .into_iter()
            .filter_map(read)
            .collect();

        if let [(mark, _)] = readings.as_slice()
            && !self.marks.contains(mark)
        {
            self.marks.push(*mark);
        }

        if !readings.is_empty() {
            self.has_fitting_value = true;
            self.has_foreign_value |=
                is_share && !readings.iter().any(|(_, number)| is_share_value(number));
        }
    }

    fn observe_time(&mut self, column: &str, text: &str, clock: &Clock) {
        for order in clock.valid_orders(text).into_iter().flat_map(other_orders) {
            if !self.refuted_orders.contains(&order) {
                self.refuted_orders.push(order);
            }
        }

        // A column called `time` can be a duration. Any other must have valid timestamps.
        // Unix time has at least nine digits.
        let is_duration = text.len() < 9 && number::normalize(text, 0).is_some();
        self.has_fitting_value |=
            !column.eq_ignore_ascii_case("time") || !(is_duration || is_time_of_day(text));
    }
}

fn other_orders(valid: Vec<DateOrder>) -> impl Iterator<Item = DateOrder> {
    ALL_ORDERS
        .into_iter()
        .filter(move |order| !valid.contains(order))
}
