//! The parts of a summary, and their order.

use std::cmp::Reverse;

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::escape::escaped;
use candor_ledger::internal::caveat::{Caveat, Weight};
use candor_ledger::internal::clock::interval;
use candor_ledger::internal::quoted;
use candor_ledger::time::Micros;
use candor_ledger::verify::{Finding, NoteReport, Outcome, Report};

use super::age::Age;
use super::layout::{ITEM_CHARS_MAX, brief, cut, pack};
use super::{refusal, vouching};
use crate::contents::ShownContents;
use crate::ending::Ending;
use crate::lateness::Lateness;

/// The characters that follow a label in a line of 120.
pub const LINE_CHARS_MAX: usize = 106;

/// The greatest number of lines in a summary, with the outcome, before long ones are wrapped.
#[cfg(test)]
pub(super) const LINES_MAX: usize = 14;

const GENUINE: &str = "Yes: the keys that you trust signed it, and it is unchanged";
const ONLY_RECORDS: &str =
    "Only its records: it has no receipt, so anybody could have changed its names and texts";
const REVOKED: &str = "Its answer was revoked. ";
const NOT_JUDGED: &str = "Not judged: that takes a report, which has the approvals";

/// The characters that a cause leaves for its code.
const CODE_CHARS_MAX: usize = 40;

/// The lines that limits and warnings share, and the most that either takes.
const SHARED_LINES: usize = 3;
const OWN_LINES_MAX: usize = 2;

/// The number of causes that a failure shows.
const CAUSES_MAX: usize = 2;

/// A label, which is empty in a continuation, and its text.
type Line = (&'static str, String);

/// The results that the verifiers of all kinds of files have in common.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Basis<'a> {
    outcome: Outcome,
    findings: &'a [Finding],
    caveats: &'a [String],
    notes: &'a [NoteReport],
    outside: &'a OutsideReport,
    lateness: Lateness,
}

/// A verdict in few words. Untrusted text in it is escaped.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Summary {
    /// The outcome.
    pub outcome: Outcome,
    /// The question, as far as possible in the reader's words.
    pub question: String,
    /// The warning that the file chose the question, if it did.
    pub unstated: Option<String>,
    /// The answer. It is shown only if the outcome is "proved".
    pub answer: String,
    /// What happened, in a few words. It is shown only if the outcome is "proved", as are the next three.
    pub headline: String,
    /// The rest of the answer.
    pub details: Vec<String>,
    /// Whether the rules were kept, with the reason if they were not.
    pub rules: String,
    /// Whether the file does not prove how its cases or outputs ended.
    pub is_extract: bool,
    /// Whether the file is genuine, or why it is not accepted, in everyday words.
    genuine: String,
    /// For a report, the two halves of `answer`: on the file, and on whether its cases kept the rules.
    pub(super) halves: Option<(String, String)>,
    /// Whether anybody could have changed some of what the file shows.
    pub(super) lacks_receipt: bool,
    /// How the file's cases or models ended.
    pub(super) endings: Vec<Ending>,
    /// The clause on those endings that follows the answer.
    pub(super) ending: Option<String>,
    /// If the file has only revocations, what they mean for the case that they accompany.
    pub(super) revocations: Vec<String>,
    /// The text that replaces the answer otherwise.
    pub no_answer: &'static str,
    /// The spellings and keys that an answer about a person covers, or the events of a period.
    pub covers: Option<String>,
    /// Those who vouch for the answer.
    pub vouched: String,
    /// The same, without the time at which they saw the records.
    parties: String,
    /// How recent the answer is.
    pub age: Age,
    /// The reasons of a failure, the gravest first.
    pub causes: Vec<String>,
    /// Warnings that are not among the caveats of the detailed report.
    pub warnings: Vec<String>,
    /// The warning that records were made long after their events.
    late: Option<String>,
    contents: ShownContents,
    /// The caveats that have no short form.
    notes: Vec<String>,
    limits: Vec<(Weight, String)>,
}

impl<'a> Basis<'a> {
    /// Collects the results of a verifier.
    pub fn new(
        outcome: Outcome,
        (findings, caveats): (&'a [Finding], &'a [String]),
        notes: &'a [NoteReport],
        outside: &'a OutsideReport,
    ) -> Self {
        Self {
            outcome,
            findings,
            caveats,
            notes,
            outside,
            lateness: Lateness::default(),
        }
    }

    /// Adds how late the verdict's records were made.
    #[must_use]
    pub fn with_lateness(self, lateness: Lateness) -> Self {
        Self { lateness, ..self }
    }

    pub(super) fn from_report(report: &'a Report, outside: &'a OutsideReport) -> Self {
        let remarks = (&*report.findings, &*report.caveats);
        Self::new(report.outcome, remarks, &report.notes, outside)
    }
}

impl Summary {
    /// Summarises a verdict. The answer need only be true if the outcome is "proved".
    pub fn new(question: String, answer: String, age: Age, basis: Basis<'_>) -> Self {
        let shortened = basis.caveats.iter().filter_map(|caveat| shorten(caveat));
        let (notes, mut limits): (Vec<_>, _) =
            shortened.partition(|(weight, _)| *weight == Weight::Unusual);
        if let Some(gap) = &basis.outside.clock_gap {
            let seq = gap.seq;
            let later = interval(gap.dated, gap.seen);
            // A file need not have the earliest head, so this says nothing about the ledger.
            let limit = format!(
                "the date of entry {seq} (the earliest outside time supplied is {later} later)"
            );
            limits.push((Weight::Particular, limit));
        }

        Self {
            outcome: basis.outcome,
            question,
            unstated: None,
            headline: answer.strip_prefix("Yes: ").unwrap_or(&answer).to_owned(),
            details: Vec::new(),
            rules: NOT_JUDGED.to_owned(),
            is_extract: false,
            genuine: genuine(&basis),
            answer,
            no_answer: match basis.outcome {
                Outcome::Tampered => "None: this contradicts what was signed. Do not rely on it",
                _ if basis
                    .findings
                    .iter()
                    .any(|finding| finding.code == "quorum-not-met") =>
                {
                    "None under this policy. If the ledger was restored or has moved to other \
                     machines, ask its operator for the new policy"
                }
                _ => "None that you can rely on",
            },
            halves: None,
            lacks_receipt: false,
            endings: Vec::new(),
            ending: None,
            revocations: Vec::new(),
            contents: ShownContents::default(),
            covers: None,
            vouched: vouching::describe(basis.outside, basis.lateness),
            parties: vouching::parties(basis.outside),
            age,
            causes: causes(basis.findings),
            warnings: warnings(&basis),
            late: basis.lateness.describe(0).map(|delay| {
                format!("Recorded as late as {delay} after the event, as in an import")
            }),
            notes: notes.into_iter().map(|(_, note)| note).collect(),
            limits,
        }
    }

    /// Adds the verdict on a further case of the same file. A worse one takes this one's place.
    pub fn add_case(&mut self, subject: &str, other: Self) {
        if other.outcome != Outcome::Proved {
            if self.outcome == Outcome::Proved || other.outcome == Outcome::Tampered {
                *self = other;
            }
            return;
        }

        if !other.revocations.is_empty() {
            if !self.is_extract && !self.headline.starts_with(REVOKED) {
                self.headline.insert_str(0, REVOKED);
            }
            self.warnings.splice(..0, other.revocations);
            return self.limit("that the revocation is of an answer in this case");
        }

        let case = format!("{}: {}", quoted(subject), other.headline);
        if self.covers.is_none() {
            let limit = "that its cases belong together, and that there are no others";
            self.limits.push((Weight::Particular, limit.to_owned()));
        }
        self.covers = Some(match &self.covers {
            Some(earlier) => format!("{earlier}; {case}"),
            None => format!("also {case}"),
        });

        // Each case has its own checkpoint, which witnesses may not have seen yet.
        if other.parties != self.parties {
            self.warnings.push(format!(
                "{} is vouched for by {}",
                quoted(subject),
                other.vouched
            ));
        }
        self.late = self.late.take().or(other.late);
        self.endings.extend(other.endings);
        for warning in other.warnings {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }

    /// Adds something that the answer does not cover. It ranks above the routine limits.
    pub fn limit(&mut self, limit: &str) {
        let limit = shorten(limit).unwrap_or((Weight::Usual, limit.to_owned()));
        self.limits.push(limit);
    }

    /// Returns the lines that precede the outcome. The first two have at most [`LINE_CHARS_MAX`]
    /// characters. `details` names where the reader finds the rest, such as "--verbose".
    pub fn lines(&self, now: Micros, details: &str) -> Vec<Line> {
        if self.outcome != Outcome::Proved {
            return self.lines_of_failure(details);
        }

        let genuine = if self.lacks_receipt {
            ONLY_RECORDS
        } else {
            &self.genuine
        };
        let headline = brief(&self.headline);
        let mut further: Vec<_> = self.details.iter().map(|detail| brief(detail)).collect();
        let mut answer = headline.clone();
        if headline.chars().count() > LINE_CHARS_MAX {
            answer = cut(&headline, LINE_CHARS_MAX - "..".len());
            further.insert(0, headline);
        }

        further.extend(self.late.clone());
        // With one ending, the answer has it already.
        if self.endings.len() > 1 {
            further.extend(self.ending.as_deref().map(brief));
        }
        let counts = self.contents.counts;
        further.extend(counts.describe(self.contents.is_issued).map(|contents| {
            if counts.has_texts() {
                format!("{contents} (see {details})")
            } else {
                contents
            }
        }));
        further.retain(|detail| !detail.is_empty());

        let mut lines = vec![
            ("genuine", genuine.to_owned()),
            ("answer", answer),
            ("rules kept", brief(&self.rules)),
        ];
        if !further.is_empty() {
            lines.push(("details", further.join(". ")));
        }
        lines.push(("question", cut(&self.question, ITEM_CHARS_MAX)));
        lines.extend(
            self.covers
                .as_deref()
                .map(|covers| ("covers", brief(covers))),
        );
        lines.push(("vouched by", brief(&self.vouched)));
        lines.push(("age", brief(&self.age.describe(now))));
        lines.extend(self.lines_of_limits(details));
        lines
    }

    fn lines_of_failure(&self, details: &str) -> Vec<Line> {
        let (answer, advice) = self
            .no_answer
            .split_once(". ")
            .unwrap_or((self.no_answer, ""));
        let mut lines = vec![
            ("genuine", self.genuine.clone()),
            ("answer", answer.to_owned()),
            ("rules kept", "Not judged".to_owned()),
        ];

        let causes = self.causes.iter().take(CAUSES_MAX);
        let causes = causes.map(|cause| brief(cause)).collect();
        let omitted = self.causes.len().saturating_sub(CAUSES_MAX);
        lines.extend(labelled("problem", (causes, omitted), details));
        if !advice.is_empty() {
            lines.push(("advice", advice.to_owned()));
        }
        lines.push(("question", cut(&self.question, ITEM_CHARS_MAX)));
        lines.extend(labelled("note", pack(&self.notes, 1), details));
        lines
    }

    /// Returns what is not covered, and the warnings. At least one line is left for the former.
    fn lines_of_limits(&self, details: &str) -> Vec<Line> {
        let label = if self.other_warnings().is_empty() {
            "note"
        } else {
            "warning"
        };
        let remarks = pack(&self.remarks(), OWN_LINES_MAX);
        let room = OWN_LINES_MAX.min(SHARED_LINES - remarks.0.len());

        let mut lines = labelled("not covered", pack(&self.limits(), room), details);
        lines.extend(labelled(label, remarks, details));
        lines
    }

    /// Returns the answer with its ending and the count of contents, or the text that replaces it.
    pub fn full_answer(&self) -> String {
        match &self.halves {
            Some((_, cases)) if self.outcome == Outcome::Proved => {
                format!("{}. {}", self.answer_on_file(), brief(cases))
            }
            _ => self.answer_on_file(),
        }
    }

    /// Returns the warning that precedes everything else, if there is one.
    pub fn leading_line(&self) -> Option<Line> {
        self.lacks_receipt
            .then(|| ("no receipt", Caveat::NoReceipt.into()))
    }

    /// Says whether a report's cases kept the rules, which a genuine file need not show.
    pub fn line_on_cases(&self) -> Option<Line> {
        let (_, cases) = self.halves.as_ref()?;
        let text = format!(
            "{}. This is about the cases, and does not change the outcome",
            brief(cases)
        );
        Some(("rules kept", text))
    }

    /// Like [`Self::full_answer`], without [`Self::line_on_cases`].
    pub fn answer_on_file(&self) -> String {
        if self.outcome != Outcome::Proved {
            return self.no_answer.to_owned();
        }

        // Each part is cut by itself, so that a long name cannot push the ending out.
        let mut answer = brief(self.halves.as_ref().map_or(&self.answer, |(file, _)| file));
        if let Some(ending) = &self.ending {
            answer = format!("{answer}; {}", brief(ending));
        }

        match self.contents.counts.describe(self.contents.is_issued) {
            Some(contents) => format!("{answer}. {contents}"),
            None => answer,
        }
    }

    /// Tells the author of a file in one line what its recipient's check will say.
    pub fn for_author(&self) -> String {
        let outcome = self.outcome.as_str().to_uppercase();
        let text = match self.causes.first() {
            Some(cause) if self.outcome != Outcome::Proved => cause.clone(),
            _ => self.full_answer(),
        };
        format!("a recipient with your policy gets {outcome}: {text}")
    }

    pub(crate) fn with_contents(self, contents: ShownContents) -> Self {
        Self { contents, ..self }
    }

    /// Returns the file's contents. A file that is not proved shows none.
    pub fn contents(&self) -> Option<&ShownContents> {
        (self.outcome == Outcome::Proved).then_some(&self.contents)
    }

    /// Returns how the file's cases or models ended. A file that is not proved shows none.
    pub fn endings(&self) -> &[Ending] {
        if self.outcome == Outcome::Proved {
            &self.endings
        } else {
            &[]
        }
    }

    /// Returns the warnings, including that about the question.
    pub fn all_warnings(&self) -> Vec<String> {
        let leading = self.leading_line().map(|(_, warning)| warning);
        let warnings = leading.into_iter().chain(self.late.clone());
        warnings.chain(self.other_warnings()).collect()
    }

    fn other_warnings(&self) -> Vec<String> {
        self.unstated
            .iter()
            .chain(&self.warnings)
            .cloned()
            .collect()
    }

    /// Returns what the answer does not cover, the weightiest first.
    pub fn limits(&self) -> Vec<String> {
        let mut limits = self.limits.clone();
        limits.sort_by_key(|(weight, _)| *weight);
        limits.dedup();
        limits.into_iter().map(|(_, limit)| limit).collect()
    }

    fn remarks(&self) -> Vec<String> {
        [self.other_warnings(), self.notes.clone()].concat()
    }
}

fn genuine(basis: &Basis<'_>) -> String {
    if basis.outcome != Outcome::Proved {
        return refusal::describe(basis.outcome, basis.findings);
    }

    match unwitnessed_tail(basis) {
        Some(tail) => format!("Yes, but {tail}"),
        None => GENUINE.to_owned(),
    }
}

/// Returns the caveat on a ledger's short end that passes without witnesses.
fn unwitnessed_tail<'a>(basis: &Basis<'a>) -> Option<&'a String> {
    let mut caveats = basis.caveats.iter();
    caveats.find(|caveat| Caveat::of(caveat) == Some(Caveat::UnwitnessedTail))
}

/// Returns the weight and the short form of a caveat, or `None` if a summary needs neither. An
/// unknown sentence keeps its wording, and comes first, so it is never lost among the routine ones.
fn shorten(sentence: &str) -> Option<(Weight, String)> {
    match Caveat::of(sentence) {
        Some(caveat) if caveat.weight() == Weight::Redundant => None,
        Some(caveat) => Some((caveat.weight(), caveat.short_form().to_owned())),
        None => Some((Weight::Unusual, sentence.to_owned())),
    }
}

/// Labels the first of the lines, and ends the last with the number of items that were left out.
fn labelled(
    label: &'static str,
    (mut lines, omitted): (Vec<String>, usize),
    details: &str,
) -> Vec<Line> {
    if omitted > 0
        && let Some(last) = lines.last_mut()
    {
        *last = format!("{last}; and {omitted} more (see {details})");
    }
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(lines).collect()
}

fn causes(findings: &[Finding]) -> Vec<String> {
    let mut findings: Vec<_> = findings.iter().collect();
    findings.sort_by_key(|finding| Reverse(finding.fault));

    let describe = |finding: &Finding| {
        let mut finding = finding.clone();
        if finding.place.starts_with("notes[") {
            "checkpoint".clone_into(&mut finding.place);
        }
        // The code must survive the cut of a long sentence.
        let text = cut(
            &brief(&finding.to_string()),
            ITEM_CHARS_MAX - CODE_CHARS_MAX,
        );
        format!("{text} [{}]", finding.code)
    };
    findings.into_iter().map(describe).collect()
}

fn warnings(basis: &Basis<'_>) -> Vec<String> {
    let mut warnings = basis.outside.clock_warnings.clone();
    let is_witnessed =
        basis.outside.witnessed >= Some(basis.outside.needed) || unwitnessed_tail(basis).is_some();
    if !is_witnessed && basis.notes.iter().any(|note| note.one_machine) {
        warnings.push("under your policy, one compromised machine could have made this".to_owned());
    }
    if let Some(early) = basis.notes.iter().find_map(|note| note.early.first()) {
        let early = escaped(early);
        warnings.push(format!("the ledger dates it after {early} had signed it"));
    }
    warnings
}
