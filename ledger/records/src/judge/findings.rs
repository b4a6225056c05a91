//! The life of a finding, as the ledger records it: its owner, its notes, and how it was closed.
//!
//! A finding itself is derived from the entries, like a verdict. What people do about it is
//! recorded, in records of the kind [`KIND`]. They are stored under the finding's case or model
//! version, or else under [`DECISION`]. No case's verdict depends on them.

use std::collections::BTreeSet;
use std::fmt;

use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::Entry;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::Role;
use candor_ledger::time::Micros;

use crate::judge::mandate::{Answer, Approvals, Finding, Judgement};
use crate::record::schema::{Field, RecordKind, Text, field};
use crate::record::view::Record;

mod cause;

pub use cause::{Cause, UNVERSIONED};

/// The kind of the records.
pub const KIND: &str = candor_ledger::rules::privileged::FINDING_KIND;

/// The decision id for steps on findings that concern neither a case nor a model version.
pub const DECISION: &str = "console-findings";

/// The role of the erasable content that holds a step's note.
pub const NOTE_ROLE: &str = "note";

/// The start of the basis of [`Action::Raise`]. A digest of the analysis follows.
pub const FAILED_PREFIX: &str = "failed-";

/// The cause of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Kind {
    /// A check of the ledger or its replica failed.
    CheckFailed,
    /// A case is not governed.
    Violation,
    /// A model version failed the four-fifths rule.
    Fairness,
    /// Numbered records are missing.
    Gap,
    /// A retention run failed, or contents were erased within a minimum period.
    RetentionFailed,
    /// A review, or another record that a mandate requires, is nearly due.
    ReviewDue,
    /// A month's results differ from the model's reference.
    Drift,
    /// An outcome agrees only with a decision from `shadow` or `staging`.
    TrialUsed,
}

/// A change of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// Names an owner.
    Assign,
    /// Only adds a note.
    Note,
    /// Closes it, with a [`Remedy`].
    Resolve,
    /// Closes it as an accepted risk.
    Accept,
    /// Opens it again.
    Reopen,
    /// States that a test has failed, so that its finding outlasts the analysis and the data.
    /// It is stored as a note, which needs no role, with a basis that starts with [`FAILED_PREFIX`].
    Raise,
}

/// The way in which a finding was resolved. Unlike the note, it is permanent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remedy {
    /// The affected decisions were corrected.
    Corrected,
    /// The cause was fixed.
    CauseFixed,
    /// A review found that nothing has to change.
    NoChange,
}

/// One recorded action. All but `seq`, `time` and `actor` is that actor's statement.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Step {
    /// The entry.
    pub seq: Seq,
    /// When the ledger recorded it.
    pub time: Micros,
    /// The authenticated actor.
    pub actor: String,
    /// The finding's id.
    pub finding: String,
    /// The finding's kind.
    pub kind: Kind,
    /// The action.
    pub action: Action,
    /// Identifies the facts that the actor saw. See [`basis_of`].
    pub basis: String,
    /// The new owner.
    pub owner: Option<String>,
    /// The remedy of a resolution.
    pub remedy: Option<Remedy>,
    /// The finding in one sentence, as the actor saw it.
    pub summary: Option<String>,
    /// The month of a finding on drift or fairness, such as `2026-05`.
    pub month: Option<String>,
    /// Whether the record has a content with the role [`NOTE_ROLE`].
    pub has_note: bool,
}

/// The state of a finding after its steps.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct FindingState<'s> {
    /// The owner.
    pub owner: Option<&'s str>,
    /// The step that resolved or accepted it. `None` while it is open.
    pub closed_by: Option<&'s Step>,
    /// The step that closed it on other facts than today's, so that it is open again.
    pub outdated: Option<&'s Step>,
}

/// Returns the findings of a judgement that are violations.
pub fn violations(judgement: &Judgement) -> impl Iterator<Item = &Finding> {
    judgement
        .findings
        .iter()
        .filter(|finding| finding.answer == Answer::No && finding.question.is_binding())
}

/// Identifies a case's violations, if it has any. A resolution covers only the violations that it
/// names in this way, so that it cannot hide a later one.
pub fn basis_of(judgement: &Judgement) -> Option<String> {
    let lines: BTreeSet<_> = violations(judgement)
        .map(|finding| format!("{} {}\n", finding.question.name(), finding.entry))
        .collect();
    if lines.is_empty() {
        return None;
    }

    let text: String = lines.into_iter().collect();
    let digest = sha256_parts(&[text.as_bytes()]);
    let prefix = u64::from_be_bytes(*digest.first_chunk()?);
    Some(format!("v{prefix:016x}"))
}

impl Kind {
    /// All kinds, the most urgent first.
    pub const ALL: &[Self] = &[
        Self::CheckFailed,
        Self::Violation,
        Self::Fairness,
        Self::Gap,
        Self::RetentionFailed,
        Self::ReviewDue,
        Self::Drift,
        Self::TrialUsed,
    ];

    /// Returns the names of all kinds, for a message.
    pub fn known_names() -> String {
        let names: Vec<_> = Self::ALL.iter().map(|kind| kind.name()).collect();
        names.join(", ")
    }

    /// Returns the name in records, messages, metrics and URLs.
    pub fn name(self) -> &'static str {
        match self {
            Self::CheckFailed => "check_failed",
            Self::Violation => "violation",
            Self::Fairness => "fairness",
            Self::Gap => "gap",
            Self::RetentionFailed => "retention_failed",
            Self::ReviewDue => "review_due",
            Self::Drift => "drift",
            Self::TrialUsed => "trial_used",
        }
    }

    /// Returns the kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}

impl Action {
    /// Returns the name in records.
    pub fn name(self) -> &'static str {
        match self {
            Self::Assign => "assign",
            Self::Note | Self::Raise => "note",
            Self::Resolve => "resolve",
            Self::Accept => "accept",
            Self::Reopen => "reopen",
        }
    }

    /// Returns the action with this name.
    pub fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Assign,
            Self::Note,
            Self::Resolve,
            Self::Accept,
            Self::Reopen,
        ];
        all.into_iter().find(|action| action.name() == name)
    }

    /// Returns whether it closes a finding.
    pub fn closes(self) -> bool {
        matches!(self, Self::Resolve | Self::Accept)
    }
}

impl Remedy {
    /// All remedies.
    pub const ALL: [Self; 3] = [Self::Corrected, Self::CauseFixed, Self::NoChange];

    /// Returns the name in records.
    pub fn name(self) -> &'static str {
        match self {
            Self::Corrected => "corrected",
            Self::CauseFixed => "cause_fixed",
            Self::NoChange => "no_change",
        }
    }

    /// Returns the remedy with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|remedy| remedy.name() == name)
    }
}

impl Step {
    /// Reads the step that an entry records. Any other entry, or an invalid step, gives `None`.
    pub fn of(entry: &Entry) -> Option<Self> {
        let record = Record::of(entry).filter(|record| record.is_a(RecordKind::FindingStep))?;
        let text = |field: Field<Text>| record.get(field).map(str::to_owned);
        let basis = text(field::BASIS).unwrap_or_default();
        let action = match Action::named(record.get(field::FINDING_STEP)?)? {
            Action::Note if basis.starts_with(FAILED_PREFIX) => Action::Raise,
            action => action,
        };

        Some(Self {
            seq: entry.seq,
            time: entry.time,
            actor: entry.actor.clone(),
            finding: text(field::FINDING)?,
            kind: Kind::named(record.get(field::FINDING_KIND)?)?,
            action,
            basis,
            owner: text(field::ASSIGNEE),
            remedy: record.get(field::REMEDY).and_then(Remedy::named),
            summary: text(field::SUMMARY),
            month: text(field::MONTH),
            has_note: record.body.content.contains_key(NOTE_ROLE),
        })
    }

    /// Returns whether it takes effect, for a finding on cases with these deciders.
    pub fn counts(&self, approvals: &Approvals, deciders: &[&str]) -> bool {
        let actor = &self.actor;
        match self.action {
            Action::Resolve | Action::Accept => {
                approvals.may_resolve_for(actor, self.seq, deciders)
            }
            Action::Assign | Action::Reopen => {
                !approvals.lacks_tick(actor, Role::Resolve, self.seq)
            }
            Action::Note | Action::Raise => true,
        }
    }

    /// Returns whether the step's author saw the facts with this basis.
    pub fn covers(&self, basis: &str) -> bool {
        match (cause::parse_basis(&self.basis), cause::parse_basis(basis)) {
            // No step covers what came after it, whatever it states.
            (Some(seen), Some(newest)) => newest <= seen && newest < self.seq,
            _ => self.basis == basis,
        }
    }
}

impl<'s> FindingState<'s> {
    /// Applies a finding's steps, in the ledger's order. `basis` identifies today's facts.
    pub fn of(steps: impl IntoIterator<Item = &'s Step>, basis: &str) -> Self {
        let mut state = Self::default();
        for step in steps {
            match step.action {
                Action::Assign => state.owner = step.owner.as_deref(),
                Action::Note | Action::Raise => {}
                Action::Reopen => {
                    state.closed_by = None;
                    state.outdated = None;
                }
                Action::Resolve | Action::Accept => {
                    if step.covers(basis) {
                        state.closed_by = Some(step);
                        state.outdated = None;
                    } else if state.closed_by.is_none() {
                        state.outdated = Some(step);
                    }
                }
            }
        }
        state
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::CheckFailed => "Failed check",
            Self::Violation => "Violation",
            Self::Fairness => "Failed fairness",
            Self::Gap => "Gap in the records",
            Self::RetentionFailed => "Retention failure",
            Self::ReviewDue => "Review nearly due",
            Self::Drift => "Drift",
            Self::TrialUsed => "Trial may be in use",
        })
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Corrected => "the decision was corrected",
            Self::CauseFixed => "the cause was fixed",
            Self::NoChange => "no change was needed",
        })
    }
}

/// Prints a sentence without its time and full stop. It is safe to print.
impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", escaped(&self.actor))?;
        match (self.action, &self.owner, self.remedy) {
            (Action::Assign, Some(owner), _) => {
                write!(f, "assigned the finding to {}", escaped(owner))
            }
            (Action::Assign, None, _) => f.write_str("removed the finding's owner"),
            (Action::Note, ..) => f.write_str("added a note to the finding"),
            (Action::Resolve, _, Some(remedy)) => write!(f, "resolved the finding: {remedy}"),
            (Action::Resolve, _, None) => f.write_str("resolved the finding"),
            (Action::Raise, ..) => f.write_str("recorded the failed test"),
            (Action::Accept, ..) => f.write_str("accepted the risk"),
            (Action::Reopen, ..) => f.write_str("reopened the finding"),
        }
    }
}
