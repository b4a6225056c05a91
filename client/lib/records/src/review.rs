//! The actions of a human reviewer, as the field `action` of a `review` states them.

use crate::view::Record;

/// A reviewer's action on a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewAction {
    /// Agreed with the model's result.
    Confirm,
    /// Acted on the result.
    Use,
    /// Set the result aside.
    NotUse,
    /// Replaced the result.
    Override,
    /// Undid the decision.
    Reverse,
    /// Stopped the process.
    Stop,
}

impl ReviewAction {
    /// All actions, in the order of the schema.
    pub const ALL: [Self; 6] = [
        Self::Confirm,
        Self::Use,
        Self::NotUse,
        Self::Override,
        Self::Reverse,
        Self::Stop,
    ];

    /// Parses the stored name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|action| action.name() == name)
    }

    /// Returns the action that a review states.
    pub fn from_record(review: Record<'_>) -> Option<Self> {
        Self::parse(review.text("action")?)
    }

    /// Returns whether the reviewer departed from the model's result.
    pub fn is_override(self) -> bool {
        match self {
            Self::Confirm | Self::Use => false,
            Self::NotUse | Self::Override | Self::Reverse | Self::Stop => true,
        }
    }

    /// Returns the stored name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Confirm => "confirm",
            Self::Use => "use",
            Self::NotUse => "not_use",
            Self::Override => "override",
            Self::Reverse => "reverse",
            Self::Stop => "stop",
        }
    }

    /// Returns the label in a form, such as "Do not use".
    pub fn label(self) -> &'static str {
        match self {
            Self::Confirm => "Confirm",
            Self::Use => "Use",
            Self::NotUse => "Do not use",
            Self::Override => "Override",
            Self::Reverse => "Reverse",
            Self::Stop => "Stop",
        }
    }

    /// Returns the state of the reviewed decision, such as "overridden".
    pub fn participle(self) -> &'static str {
        match self {
            Self::Confirm => "confirmed",
            Self::Use => "used",
            Self::NotUse => "not used",
            Self::Override => "overridden",
            Self::Reverse => "reversed",
            Self::Stop => "stopped",
        }
    }

    /// Returns the words after the reviewer's name in a timeline. Released reports contain them.
    pub(crate) fn past_tense(self) -> &'static str {
        match self {
            Self::Confirm => "confirmed the decision",
            Self::Use => "used the decision",
            Self::NotUse => "did not use the decision",
            Self::Override => "overrode the decision",
            Self::Reverse => "reversed the decision",
            Self::Stop => "stopped the process",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fields::{FieldType, type_of};

    #[test]
    fn the_actions_are_those_of_the_schema() {
        let names = ReviewAction::ALL.map(|action| action.name().to_owned());
        let choice = FieldType::Choice(names.to_vec());
        assert_eq!(type_of("review", "action"), Some(&choice));
    }
}
