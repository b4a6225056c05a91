//! The records that may belong to a person, and an officer's decision about them.

use std::collections::BTreeSet;
use std::fmt;

use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_ledger::internal::FieldErrorExt as _;
use candor_records::case::inventory::Inventory;
use candor_records::record::view::Record;

/// Records of one case that may belong to a person. They are neither erased nor disclosed unasked.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Candidate {
    /// The first of its entries that has contents. It names the candidate in a [`CandidateReview`].
    pub entry: Seq,
    /// The case.
    pub subject: Subject,
    /// All of its records.
    pub entries: Vec<Seq>,
    /// Why they may be the person's.
    pub reason: CandidateReason,
    /// For a quotation or a recording, the start of the person's words in it, in lower case.
    pub passage: Option<String>,
    /// The number of its records that have contents.
    readable: usize,
    /// The number of those contents.
    pub(crate) contents: usize,
}

/// Why records may belong to a person.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CandidateReason {
    /// They are in the person's case, but no ID ties them to the person.
    SameCase,
    /// They are another branch of the person's conversation, or come before the fork.
    Branch,
    /// They have the person's session ID, which others may use too.
    SameSession,
    /// They are in the same trace as the person's.
    SameTrace,
    /// They were made near the person's calls, and repeat their words.
    Quotation,
    /// They were made together with one of the person's calls, and their text cannot be read.
    Unreadable,
    /// An earlier erasure of the person listed them.
    ListedBefore,
    /// They are the upload of a file that the person's call refers to.
    File,
    /// They are a recording whose transcript the person then sent.
    Recording,
    /// They are reviews or outcomes under the ID of one of the person's calls.
    Review,
    /// They name the person's ID in another letter case.
    OtherSpelling,
    /// They have the person's ID in an input, a further field or a batch file.
    Mention,
}

/// An officer's decision about the candidates of an erasure. The default decides nothing.
#[derive(Clone, Debug, Default)]
pub struct CandidateReview {
    included: BTreeSet<Seq>,
    excluded: BTreeSet<Seq>,
    /// Whether all others are included, if that was decided.
    includes_rest: Option<bool>,
}

impl Candidate {
    /// Returns `None` if none of the records can still be read.
    pub(crate) fn new(
        records: &[Record<'_>],
        inventory: &Inventory<'_>,
        reason: CandidateReason,
    ) -> Option<Self> {
        let mut readable = records
            .iter()
            .filter(|record| !inventory.readable(**record).is_empty());
        let first = readable.next()?;
        Some(Self {
            entry: first.entry.seq,
            subject: first.entry.subject.clone(),
            entries: records.iter().map(|record| record.entry.seq).collect(),
            reason,
            passage: None,
            readable: 1 + readable.count(),
            contents: records
                .iter()
                .map(|record| inventory.readable(*record).len())
                .sum(),
        })
    }

    /// Says for people how many records it has, and why it is listed.
    pub fn description(&self) -> String {
        let reason = match self.reason {
            CandidateReason::SameCase => "in the same case, with no ID that ties it to the person",
            CandidateReason::Branch => "in a conversation that begins like the person's",
            CandidateReason::SameSession => "with the person's session ID",
            CandidateReason::SameTrace => "in the same trace",
            CandidateReason::Quotation => "with words of the person, or of another candidate",
            CandidateReason::Unreadable => {
                "made at the same time, with a request that is not readable text"
            }
            CandidateReason::ListedBefore => "that an earlier erasure of the person listed",
            CandidateReason::File => "with a file that the person's call refers to",
            CandidateReason::Recording => "with a recording whose transcript the person sent",
            CandidateReason::Review => "under the ID of one of the person's calls",
            CandidateReason::OtherSpelling => "with the person's ID in another letter case",
            CandidateReason::Mention => {
                "with the person's ID in an input, a further field or a batch file"
            }
        };
        match self.readable {
            1 => format!("1 record {reason}"),
            count => format!("{count} records {reason}"),
        }
    }
}

impl CandidateReason {
    /// Returns the stable name that JSON output uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::SameCase => "same_case",
            Self::Branch => "branch",
            Self::SameSession => "same_session",
            Self::SameTrace => "same_trace",
            Self::Quotation => "quotation",
            Self::Unreadable => "unreadable",
            Self::ListedBefore => "listed_before",
            Self::File => "file",
            Self::Recording => "recording",
            Self::Review => "review",
            Self::OtherSpelling => "other_spelling",
            Self::Mention => "mention",
        }
    }
}

impl CandidateReview {
    /// Names the candidates that are the person's, and those that are not, by their
    /// [`Candidate::entry`]. An entry that is no candidate has no effect.
    ///
    /// # Errors
    /// [`FieldError`] if an entry is in both lists.
    pub fn new(
        include: impl IntoIterator<Item = Seq>,
        exclude: impl IntoIterator<Item = Seq>,
    ) -> Result<Self, FieldError> {
        let included = BTreeSet::from_iter(include);
        let excluded = BTreeSet::from_iter(exclude);
        if let Some(entry) = included.intersection(&excluded).next() {
            let problem = format!("has entry {entry}, which is also included");
            return Err(FieldError::new("exclude", problem));
        }
        Ok(Self {
            included,
            excluded,
            includes_rest: None,
        })
    }

    /// Like [`Self::new`], for typed lists. One of them may have `all`, for those that neither names.
    pub(crate) fn parse(include: &[String], exclude: &[String]) -> Result<Self, FieldError> {
        let is_all = |text: &String| text.trim() == "all";
        let entries = |field, list: &[String]| -> Result<Vec<_>, _> {
            let parse = |text: &String| {
                let problem = format!(
                    "has `{}`: expected a candidate's entry number, or `all`",
                    escaped(text)
                );
                text.trim()
                    .parse()
                    .map(Seq)
                    .map_err(|_| FieldError::new(field, problem))
            };
            list.iter()
                .filter(|text| !is_all(text))
                .map(parse)
                .collect()
        };

        let mut review = Self::new(entries("include", include)?, entries("exclude", exclude)?)?;
        review.includes_rest = match (include.iter().any(is_all), exclude.iter().any(is_all)) {
            (true, true) => {
                return Err(FieldError::new(
                    "exclude",
                    "cannot be `all` if all are included",
                ));
            }
            (false, false) => None,
            (includes_all, _) => Some(includes_all),
        };
        Ok(review)
    }

    /// Returns whether a candidate is the person's, if that was decided.
    pub(crate) fn includes(&self, candidate: &Candidate) -> Option<bool> {
        if self.included.contains(&candidate.entry) {
            return Some(true);
        }
        if self.excluded.contains(&candidate.entry) {
            return Some(false);
        }
        self.includes_rest
    }

    /// Whether an officer has said of this very candidate that it is somebody else's.
    pub(crate) fn excludes(&self, candidate: &Candidate) -> bool {
        self.excluded.contains(&candidate.entry) && !self.included.contains(&candidate.entry)
    }

    /// Adds the exclusions of earlier reviews. Only a candidate's own number overrules them.
    pub(crate) fn after(&self, excluded: &BTreeSet<Seq>) -> Self {
        Self {
            excluded: &self.excluded | excluded,
            ..self.clone()
        }
    }
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = self.subject.to_string();
        write!(
            f,
            "entry {} of {}: {}",
            self.entry,
            escaped(&subject),
            self.description()
        )
    }
}
