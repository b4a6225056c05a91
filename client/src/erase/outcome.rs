//! The result of an erasure. Front ends show it, and judge nothing themselves.

use std::collections::BTreeSet;
use std::fmt;

use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::record::names;

use crate::error::{Error, list_cases};
use crate::notices::Notices;
use crate::record::person::Gap;
use crate::response::recorded::Recorded;
use crate::scope::candidate::Candidate;

/// The outcome of an erasure.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Erasure {
    /// The contents and cached outputs that this call erased.
    pub erased: Vec<ErasedValue>,
    /// What still exists, and why.
    pub remaining: Vec<Remaining>,
    /// The parts of the ledger in which the erasure could not look for the person.
    pub not_covered: Vec<Gap>,
    /// What may belong to the target too, and awaits a review.
    pub candidates: Vec<Candidate>,
    /// The number of contents that may belong to the target, and that it kept because they name nobody.
    pub unattributed_contents: usize,
    /// Whether the ledger has any entry about the target.
    pub(super) is_found: bool,
    /// The case of the call whose ID was given in place of a case's.
    pub(super) case_of_call: Option<String>,
    /// The requested roles that no recorded content has, although a waiting one may.
    pub(super) unchecked_roles: Vec<String>,
    /// The error that stopped it halfway.
    pub(super) interruption: Option<Error>,
    /// What a node said of the other copies afterwards.
    pub(super) notices: Notices,
    /// The number of entries that a backup must hold to have the erasure.
    pub(super) size_needed: u64,
}

/// How an erasure ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErasureStatus {
    /// Everything that it covers is gone, by this call or an earlier one.
    Complete,
    /// Candidates await a review, or a legal hold, a missing tenant key or a shared piece has kept
    /// something. The rest is erased. Or the continuous backup does not have the erasure yet.
    Incomplete,
    /// The ledger has nothing about the target.
    NotFound,
    /// It stopped halfway. What it lists as erased is gone, and the rest may or may not be.
    Unknown,
}

/// The effect that an erasure would have.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ErasurePreview {
    /// The contents and cached outputs that it would erase, each as its subject and a description.
    pub erasable: Vec<(Subject, String)>,
    /// How many of the last in `erasable` are not the target's. They are cached results of other
    /// requests, whose equal outputs have no keys of their own.
    pub other_results: usize,
    /// The other cases that got one of the cached outputs, and keep no copy of it.
    pub losing_answers: Vec<Subject>,
    /// The records that would lose contents, and name or mention another person, each with its case.
    pub joint_records: Vec<(Subject, Seq)>,
    /// What would still exist, and why.
    pub remaining: Vec<Remaining>,
    /// The parts of the ledger in which it could not look for the person.
    pub not_covered: Vec<Gap>,
    /// What may belong to the target too, and would await a review.
    pub candidates: Vec<Candidate>,
    /// See [`Erasure::unattributed_contents`].
    pub unattributed_contents: usize,
    /// For a whole case, the number of its branches. Several may be those of different people.
    pub branches: usize,
    /// A sentence for each minimum period in the ledger's settings that the erasure would break.
    pub minimums: Vec<String>,
}

/// One erased content or cached output.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ErasedValue {
    /// What it was, such as `prompt of entry 7`.
    pub description: String,
    /// The SHA3-256 of the stored bytes.
    pub digest: [u8; 32],
    /// The `value.erase` entry.
    pub recorded: Recorded,
}

/// Something that an erasure did not remove.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Remaining {
    /// The decision or cached result.
    pub subject: Subject,
    /// The reason.
    pub reason: RemainingReason,
    /// The details, for people.
    pub description: String,
}

/// Why something was not erased.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RemainingReason {
    /// A legal hold forbids it. Erase again after the hold is lifted.
    LegalHold,
    /// The record is about another person on the same decision, or on one inside it.
    OtherPerson,
    /// No erasure removes ledger entries. They stay unless they expire.
    Permanent,
    /// The erasure was limited to other roles.
    OtherRole,
    /// A decision or a trace names nobody, and may or may not be part of one about the person.
    Unattributed,
    /// Records that may be somebody else's are rebuilt from the content.
    SharedPiece,
    /// Contents were put into a report or an evidence file, which no erasure reaches.
    Exported,
}

impl ErasurePreview {
    /// Says in sentences what the erasure would do.
    pub fn summary(&self) -> String {
        let subjects = self.erasable.iter().map(|(subject, _)| subject);
        let cases: BTreeSet<_> = subjects
            .filter(|subject| matches!(subject, Subject::Decision(_)))
            .collect();
        let values = counted(self.erasable.len() - self.other_results, "value");
        let mut sentences = vec![format!(
            "This would erase {values} of {}.",
            counted(cases.len(), "case")
        )];

        if self.other_results > 0 {
            let results = counted(self.other_results, "cached result");
            sentences.push(format!(
                "It would also take {results} of other requests, because equal outputs that were \
                 stored without keys of their own share one value."
            ));
        }
        if !self.losing_answers.is_empty() {
            let ids: Vec<_> = self
                .losing_answers
                .iter()
                .map(names::display_subject)
                .collect();
            sentences.push(format!(
                "{} would lose an answer that only the cache has: {}.",
                counted(ids.len(), "other case"),
                list_cases(&ids)
            ));
        }
        sentences.extend(self.joint_notice());
        sentences.extend(self.minimums.iter().cloned());
        if self.branches > 1 {
            let count = self.branches;
            sentences.push(format!(
                "The case has {count} branches, which may be those of different people."
            ));
        }
        if !self.candidates.is_empty() {
            let candidates = counted(self.candidates.len(), "candidate");
            sentences.push(format!("It would leave {candidates} for a review."));
        }
        sentences.join(" ")
    }

    /// Says in a sentence which records are somebody else's too, if any are.
    pub fn joint_notice(&self) -> Option<String> {
        let place = |(case, seq): &(Subject, Seq)| {
            format!("entry {seq} of {}", names::display_subject(case))
        };
        let places: Vec<_> = self.joint_records.iter().map(place).collect();
        (!places.is_empty()).then(|| {
            format!(
                "Another person is named in {}, and would lose those contents too: {}.",
                counted(places.len(), "record"),
                list_cases(&places)
            )
        })
    }
}

impl Erasure {
    /// Returns how it ended. Only [`ErasureStatus::Complete`] is a success.
    pub fn status(&self) -> ErasureStatus {
        if self.interruption.is_some() {
            ErasureStatus::Unknown
        } else if !self.obstacles().is_empty() {
            ErasureStatus::Incomplete
        } else if self.is_found {
            ErasureStatus::Complete
        } else {
            ErasureStatus::NotFound
        }
    }

    /// Returns the error that stopped it, or else the one that names the missing tenant keys.
    pub fn error(&self) -> Option<Error> {
        let missing_keys = Gap::ensure_no_missing_key(&self.not_covered).err();
        self.interruption.clone().or(missing_keys.map(Error::from))
    }

    /// Whether a legal hold has kept anything from being erased.
    pub fn is_blocked(&self) -> bool {
        self.remaining_for(RemainingReason::LegalHold)
            .next()
            .is_some()
    }

    /// Returns what remains for one reason.
    pub fn remaining_for(&self, reason: RemainingReason) -> impl Iterator<Item = &Remaining> {
        self.remaining
            .iter()
            .filter(move |item| item.reason == reason)
    }

    /// Says in sentences how it ended, and what to do next. It leaves out [`Self::error`], which can
    /// name a node.
    pub fn summary(&self) -> String {
        let erased = counted(self.erased.len(), "value");
        let mut summary = match self.status() {
            ErasureStatus::Complete if self.erased.is_empty() => {
                "There was nothing left to erase.".to_owned()
            }
            ErasureStatus::Complete => format!("Erased {erased}{}.", self.describe_reach()),
            ErasureStatus::Incomplete => {
                let (causes, remedies): (Vec<_>, Vec<_>) = self.obstacles().into_iter().unzip();
                let cause = causes.join(", and ");
                let remedy = remedies.join(" and ");
                format!(
                    "The erasure is incomplete: {cause}. Erased {erased}. Repeat it after {remedy}."
                )
            }
            ErasureStatus::NotFound if let Some(case) = &self.case_of_call => format!(
                "The erasure found nothing, because this is the ID of one call. To erase its whole \
                 case, give the ID `{}`.",
                escaped(case)
            ),
            ErasureStatus::NotFound => "The erasure found nothing: check that the identifier is \
                the recorded one. Records that still wait in a journal will arrive without their \
                contents."
                .to_owned(),
            ErasureStatus::Unknown => format!(
                "The erasure did not finish. It erased {erased} for certain, and the state of the \
                 rest is unknown. Repeat it, which is safe."
            ),
        };

        for sentence in self.describe_unreached() {
            summary = format!("{summary} {sentence}");
        }
        if let Some(notice) = self.unattributed_notice() {
            summary = format!("{summary} It kept {notice}.");
        }
        if !self.unchecked_roles.is_empty() {
            let roles = self.unchecked_roles.join("`, `");
            summary = format!(
                "{summary} No recorded content has the role `{}`, so check its spelling: records \
                 that still wait keep the contents of all other roles.",
                escaped(&roles)
            );
        }
        summary
    }

    /// Describes [`Self::unattributed_contents`], unless there are none or they are the candidates'.
    pub(crate) fn unattributed_notice(&self) -> Option<String> {
        let contents = counted(self.unattributed_contents, "content");
        let is_needed = self.unattributed_contents > 0 && self.candidates.is_empty();
        is_needed.then(|| format!("{contents} in other cases of the same trace"))
    }

    /// Returns each reason why the erasure is incomplete, with what has to happen.
    fn obstacles(&self) -> Vec<(String, &'static str)> {
        let mut obstacles = Vec::new();
        if self.is_blocked() {
            obstacles.push((
                "a legal hold blocks part of it".to_owned(),
                "the hold is lifted",
            ));
        }
        if self.lacks_key() {
            obstacles.push(("a tenant key is missing".to_owned(), "the key is added"));
        }
        if !self.candidates.is_empty() {
            let cause = format!(
                "{} may belong to it too",
                counted(self.candidates.len(), "candidate")
            );
            obstacles.push((
                cause,
                "you have read each candidate, to include or exclude it",
            ));
        } else if self
            .remaining_for(RemainingReason::SharedPiece)
            .next()
            .is_some()
        {
            let cause = "other people's records are rebuilt from some of its contents";
            obstacles.push((cause.to_owned(), "those records are erased"));
        }
        if self.awaits_backup() {
            let cause = "the continuous backup does not have it yet, so a restore would undo it";
            obstacles.push((cause.to_owned(), "`candor doctor` finds the backup current"));
        }
        obstacles
    }

    fn lacks_key(&self) -> bool {
        Gap::ensure_no_missing_key(&self.not_covered).is_err()
    }

    /// Turns an interruption into an error, for callers that do not look at the status.
    pub(super) fn into_finished(self) -> Result<Self, Error> {
        match self.interruption {
            Some(error) => Err(error),
            None => Ok(self),
        }
    }
}

impl ErasureStatus {
    /// Returns the stable name that JSON output uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Complete => "complete",
            Self::Incomplete => "incomplete",
            Self::NotFound => "not_found",
            Self::Unknown => "unknown",
        }
    }
}

impl RemainingReason {
    /// Returns the stable name that JSON output uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::LegalHold => "legal_hold",
            Self::OtherPerson => "other_person",
            Self::Permanent => "permanent",
            Self::OtherRole => "other_role",
            Self::Unattributed => "unattributed",
            Self::SharedPiece => "shared_piece",
            Self::Exported => "exported",
        }
    }
}

impl fmt::Display for Remaining {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}",
            escaped(&self.subject.to_string()),
            self.description
        )
    }
}

fn counted(count: usize, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{ending}")
}
