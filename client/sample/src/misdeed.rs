//! The misdeeds that can be planted in the year, and the truth about each.

use candor_records::judge::findings::Kind;
use candor_records::judge::mandate::Question;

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
    /// A decision of an unapproved version is labelled `shadow`, but is carried out.
    RealShadow,
    /// A numbered call never reaches the ledger.
    LostCall,
    /// In the last complete month, a new broker's applicants lower the model's confidence.
    Drift,
    /// In that month, the model approves far fewer women.
    Discrimination,
}

impl Misdeed {
    pub const ALL: [Self; 16] = [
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
        Self::RealShadow,
        Self::LostCall,
        Self::Drift,
        Self::Discrimination,
    ];

    /// Returns the kind of the one finding that it must raise.
    pub fn finding(self) -> Kind {
        match self {
            Self::RealShadow => Kind::TrialUsed,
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
            Self::RealShadow | Self::LostCall | Self::Drift | Self::Discrimination => None,
            _ => Some(Question::WithinBounds),
        }
    }

    /// Returns the ID of its case, if it is one case.
    pub fn case(self) -> Option<String> {
        let has_case = self.question().is_some() || matches!(self, Self::RealShadow);
        has_case.then(|| format!("synthetic-{self:?}"))
    }
}
