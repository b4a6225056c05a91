//! The versions of a report's wording and markup.

use std::borrow::Cow;

use crate::record::view::Revision;

/// A version of the wording and markup of reports, timelines and transcripts. Earlier ones stay,
/// because a report is verified by rendering it again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Layout {
    V1,
    V2,
    V3,
    V4,
    V5,
    V6,
    #[default]
    V7,
}

impl Layout {
    /// Returns the layout that a file names. An unknown number gives the current one.
    pub fn numbered(number: u32) -> Self {
        match number {
            1 => Self::V1,
            2 => Self::V2,
            3 => Self::V3,
            4 => Self::V4,
            5 => Self::V5,
            6 => Self::V6,
            _ => Self::V7,
        }
    }

    /// Returns the rules by which its verdicts are given. Several layouts may share them.
    pub fn judge(self) -> Revision {
        match self {
            Self::V1 => Revision::V1,
            Self::V2 => Revision::V2,
            Self::V3 => Revision::V3,
            Self::V4 => Revision::V4,
            Self::V5 => Revision::V5,
            Self::V6 => Revision::V6,
            Self::V7 => Revision::V7,
        }
    }

    /// Returns a stored name as this layout shows it.
    pub(crate) fn display(self, name: &str) -> Cow<'_, str> {
        self.judge().display(name)
    }
}
