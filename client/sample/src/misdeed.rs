//! The misdeeds that can be planted in the year, and the truth about each.

use candor_records::findings::Kind;
use candor_records::mandate::Question;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misdeed {
    UnapprovedVersion,
    RetiredVersion,
    OtherWeights,
    WrongDecider,
    FormerReviewer,
    MissingField,
    ForbiddenResult,
    MissedReview,
    IgnoredOverride,
    IgnoredStop,
    ForbiddenTool,
    FailedGuardrail,
    /// A numbered call never reaches the ledger.
    LostCall,
    /// In the last complete month, a new broker's applicants lower the model's confidence.
    Drift,
    /// In that month, the model approves far fewer women.
    Discrimination,
}

impl Misdeed {
    pub const ALL: [Self; 15] = [
        Self::UnapprovedVersion,
        Self::RetiredVersion,
        Self::OtherWeights,
        Self::WrongDecider,
        Self::FormerReviewer,
        Self::MissingField,
        Self::ForbiddenResult,
        Self::MissedReview,
        Self::IgnoredOverride,
        Self::IgnoredStop,
        Self::ForbiddenTool,
        Self::FailedGuardrail,
        Self::LostCall,
        Self::Drift,
        Self::Discrimination,
    ];

    /// Returns the kind of the one finding that it must raise.
    pub fn finding(self) -> Kind {
        match self {
            Self::LostCall => Kind::Gap,
            Self::Drift => Kind::Drift,
            Self::Discrimination => Kind::Fairness,
            _ => Kind::Violation,
        }
    }

    /// For a violation, returns the only question that its case must answer with "no".
    pub fn question(self) -> Option<Question> {
        match self {
            Self::UnapprovedVersion | Self::RetiredVersion | Self::OtherWeights => {
                Some(Question::Approved)
            }
            Self::WrongDecider | Self::FormerReviewer => Some(Question::Authorised),
            Self::MissingField => Some(Question::Reconstructable),
            Self::LostCall | Self::Drift | Self::Discrimination => None,
            _ => Some(Question::WithinBounds),
        }
    }

    /// For a violation, returns the ID of its case.
    pub fn case(self) -> Option<String> {
        self.question().map(|_| format!("synthetic-{self:?}"))
    }
}
