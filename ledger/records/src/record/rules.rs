//! The differences between the judges of the layouts, each under a name.
//!
//! A stored report is verified by the rules of its layout, so a released row never changes.

use crate::record::view::Revision;

/// A rule that only some revisions of the judge have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// A stated time gives no "yes", and each use is held to its own mandate.
    StatedTimesProveNothing,
    /// Retracted records are not judged.
    Retractions,

    /// What speaks for a use needs an entitled actor who did not decide.
    SeparateDuties,
    /// A reviewer is held to the mandate's results, and a stop forbids acting.
    Interventions,
    /// A decision states its review in any of its fields, and an unknown action is no review.
    ReviewsAreRead,
    /// A decider's retraction of an open case gives no "yes".
    OwnRetractions,
    /// An objection to a reviewer is raised once for each approval.
    ReviewerObjectionsOnce,

    /// A term that nobody stated is not required.
    UnstatedTermsNotRequired,
    /// A "yes" names the bounds that were met.
    BoundsAreNamed,
    /// An import without a time gives at best "as stated afterwards".
    UndatedImports,
    /// An outcome may state only the day of its decision.
    OutcomesOfTheDay,
    /// An outcome must agree with the review before it.
    OutcomesAreCompared,

    /// Outcomes are followed until one carries a result out, with or without a review.
    OutcomesFollowResults,
    /// A use from `shadow` or `staging` is a trial.
    Trials,
    /// A value that became erasable is not missing, and hides no failure.
    ErasableIsPresent,
    /// Each model that had a share in a call needs an approval.
    FurtherModels,
    /// The caller for whom the gateway vouches is the decider.
    CallerDecides,

    /// After an override or a stop, an outcome whose meaning is unknown gives no "yes".
    OutcomesNeedMeaning,
    /// What an approver says that outcomes mean holds for all versions of the model.
    Vocabulary,
    /// A decision that is filed again adds its review, and cancels none.
    RepeatsKeepReviews,
    /// No outcome makes a trial real, and a trial that stands alone is judged apart.
    TrialsStayTrials,
    /// A mandate may name a field by an alias, as a record may.
    FieldAliases,
    /// Any other result that displaces a reviewer's needs a further review, not only the overridden one.
    ThirdResults,
    /// A server that reports other weights than its route expects gives no "yes".
    OtherWeights,
    /// A tool that runs after an override may carry out what the reviewer set aside.
    ToolsAfterOverrides,
    /// A decision's list of tools also concerns those that a model without a list requested.
    DecisionListsTools,

    /// An invited person's withdrawal, failed evaluation or step of a finding needs the role for it,
    /// and their decision a mandate that names them.
    ColleaguesNeedRoles,
    /// Somebody who has taken another name stays one approver.
    OneApproverForEachPerson,
    /// After an override or a stop, a "yes" needs every act to be explained. The vocabulary explains
    /// tools too, and the words that a mandate's own map lacks.
    ActsAreAccountedFor,
    /// A decider's retraction clears no violation against somebody else's review.
    ReviewsOutlastRetractions,
}

impl Rule {
    /// Returns the revision that added the rule.
    fn since(self) -> Revision {
        match self {
            Self::StatedTimesProveNothing | Self::Retractions => Revision::V2,
            Self::SeparateDuties
            | Self::Interventions
            | Self::ReviewsAreRead
            | Self::OwnRetractions
            | Self::ReviewerObjectionsOnce => Revision::V3,
            Self::UnstatedTermsNotRequired
            | Self::BoundsAreNamed
            | Self::UndatedImports
            | Self::OutcomesOfTheDay
            | Self::OutcomesAreCompared => Revision::V4,
            Self::OutcomesFollowResults
            | Self::Trials
            | Self::ErasableIsPresent
            | Self::FurtherModels
            | Self::CallerDecides => Revision::V5,
            Self::OutcomesNeedMeaning
            | Self::Vocabulary
            | Self::RepeatsKeepReviews
            | Self::TrialsStayTrials
            | Self::FieldAliases
            | Self::ThirdResults
            | Self::OtherWeights
            | Self::ToolsAfterOverrides
            | Self::DecisionListsTools => Revision::V6,
            Self::ColleaguesNeedRoles
            | Self::OneApproverForEachPerson
            | Self::ActsAreAccountedFor
            | Self::ReviewsOutlastRetractions => Revision::V7,
        }
    }
}

impl Revision {
    pub(crate) fn has(self, rule: Rule) -> bool {
        self >= rule.since()
    }
}
