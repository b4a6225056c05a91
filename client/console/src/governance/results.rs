//! The results of a [`Case`] that are stored for SQL, the dashboards and the analyses.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::case::Case;
use candor_records::case::review::Review;
use candor_records::judge::mandate::{Approvals, Judgement, Need, Question, Rating, Requirement};
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use candor_records::record::view::SHIPPING_ALLOWANCE;
use serde::{Deserialize, Serialize};

/// The results of one case. The keys are sequence numbers.
#[derive(Default)]
pub(super) struct CaseResults {
    reviews: BTreeMap<u64, StoredReview>,
    required: BTreeMap<u64, RequiredReview>,
    unapproved: BTreeMap<u64, UnapprovedUse>,
    words: BTreeMap<u64, UnknownWord>,
    truth: Option<String>,
    pub(super) needs_a_person: bool,
}

/// The new value of one result. `None` removes it.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) enum ResultChange {
    /// By the entry that records or states the review.
    Review(u64, Option<StoredReview>),
    /// By the entry that needs the review.
    Required(u64, Option<RequiredReview>),
    /// By the case's ID.
    Truth(String, Option<String>),
    /// By the entry of the decision or call.
    Unapproved(u64, Option<UnapprovedUse>),
    /// By the case's first act that has the word.
    Word(u64, Option<UnknownWord>),
}

/// An outcome or a tool that keeps a case from a yes until an approver says what it means.
#[derive(Clone, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct UnknownWord {
    pub(crate) model: String,
    pub(crate) word: String,
    pub(crate) version: String,
}

/// A decision or call for which the ledger shows no approval in force.
#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub(crate) struct UnapprovedUse {
    /// Whether it was approved according to what was stated afterwards.
    pub(crate) is_stated: bool,
    /// The version that answered, if the record states another or none.
    pub(crate) answering_version: Option<String>,
}

/// A [`Review`], without its entries.
#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub(crate) struct StoredReview {
    pub(crate) occurred: u64,
    pub(crate) decision_seq: Option<u64>,
    pub(crate) action: Option<String>,
    pub(crate) before: Option<String>,
    pub(crate) after: Option<String>,
    pub(crate) is_override: bool,
    pub(crate) is_stated: bool,
    /// Whether `result` stands from then on.
    pub(crate) sets_result: bool,
    pub(crate) result: Option<String>,
}

/// The [`Requirement`] of a review.
#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub(crate) struct RequiredReview {
    pub(crate) occurred: u64,
    pub(crate) due: Option<u64>,
    pub(crate) is_waiting: bool,
    /// Whether it was reviewed only according to the actor that decided.
    pub(crate) is_self_reviewed: bool,
}

impl CaseResults {
    pub(super) fn new(
        case: &Case<'_>,
        approvals: &Approvals,
        judgement: Option<&Judgement>,
    ) -> Self {
        // A stray or an orphan is a review of nothing, and its copy in a chat must count once.
        let has_use = case.records().any(Record::is_model_use);
        let reviews = if has_use { case.reviews() } else { Vec::new() };
        let reviews = reviews
            .iter()
            .map(|review| (review.record.entry.seq.0, StoredReview::new(review)))
            .collect();

        let mut required = required_reviews(case, approvals);
        if let Some(judgement) = judgement {
            add_further_reviews(&mut required, case, judgement);
        }

        Self {
            reviews,
            required,
            needs_a_person: judgement.is_some_and(Judgement::needs_a_person),
            words: judgement.map(unknown_words).unwrap_or_default(),
            unapproved: judgement
                .filter(|judgement| !judgement.is_trial())
                .map(|judgement| unapproved_uses(case, judgement))
                .unwrap_or_default(),
            truth: case.truth().map(|truth| truth.to_string()),
        }
    }

    /// Keeps what a part of a case can tell: the results of the `judged` records, and a `truth` that
    /// has just been stated.
    pub(super) fn limited_to(mut self, judged: &BTreeSet<Seq>, truth: Option<String>) -> Self {
        self.reviews.retain(|seq, _| judged.contains(&Seq(*seq)));
        self.required.retain(|seq, _| judged.contains(&Seq(*seq)));
        self.unapproved.retain(|seq, _| judged.contains(&Seq(*seq)));
        self.truth = truth;
        self
    }

    /// Returns the changes that turn the earlier results of the case `id` into these.
    pub(super) fn changes_since(self, earlier: Self, id: &str) -> Vec<ResultChange> {
        let mut changes = differences(earlier.reviews, self.reviews, ResultChange::Review);
        changes.extend(differences(
            earlier.required,
            self.required,
            ResultChange::Required,
        ));
        changes.extend(differences(
            earlier.unapproved,
            self.unapproved,
            ResultChange::Unapproved,
        ));
        changes.extend(differences(earlier.words, self.words, ResultChange::Word));
        if self.truth != earlier.truth {
            changes.push(ResultChange::Truth(id.to_owned(), self.truth));
        }
        changes
    }
}

fn required_reviews(case: &Case<'_>, approvals: &Approvals) -> BTreeMap<u64, RequiredReview> {
    let last_reviews: BTreeMap<_, _> = case
        .records_of(RecordKind::Review)
        .map(|review| (&review.entry.actor, review.entry.seq))
        .collect();

    let mut required = BTreeMap::new();
    for requirement in case
        .requirements(approvals)
        .into_iter()
        .filter(Requirement::is_review)
    {
        let entry = requirement.record.entry;
        let has_other_reviewer = last_reviews
            .iter()
            .any(|(actor, seq)| **actor != entry.actor && *seq > entry.seq);
        let review = RequiredReview {
            occurred: requirement.record.occurred().0,
            due: requirement.deadline.map(|time| time.0),
            is_waiting: requirement.is_open,
            is_self_reviewed: !requirement.is_open && !has_other_reviewer,
        };
        required.insert(entry.seq.0, review);
    }
    required
}

/// Makes a decision or call wait again if a doubt about what followed it needs a review.
fn add_further_reviews(
    required: &mut BTreeMap<u64, RequiredReview>,
    case: &Case<'_>,
    judgement: &Judgement,
) {
    let mut findings = judgement.findings.iter();
    let Some(doubt) = findings.find(|finding| finding.need() == Some(&Need::Review)) else {
        return;
    };

    let uses = || case.records().filter(|record| record.is_model_use());
    let before = uses().rfind(|record| record.entry.seq <= doubt.entry);
    let Some(reviewed) = before.or_else(|| uses().next()) else {
        return;
    };

    let seq = reviewed.entry.seq.0;
    if required.get(&seq).is_none_or(|review| !review.is_waiting) {
        let review = RequiredReview {
            occurred: reviewed.occurred().0,
            due: None,
            is_waiting: true,
            is_self_reviewed: false,
        };
        required.insert(seq, review);
    }
}

fn unknown_words(judgement: &Judgement) -> BTreeMap<u64, UnknownWord> {
    let mut first_acts = BTreeMap::new();
    for finding in &judgement.findings {
        if let Some(Need::Meaning { model, word }) = finding.need() {
            let unknown = UnknownWord {
                model: model.name.clone(),
                word: word.clone(),
                version: model.version.clone(),
            };
            first_acts.entry(unknown).or_insert(finding.entry.0);
        }
    }
    let by_entry = first_acts.into_iter().map(|(word, seq)| (seq, word));
    by_entry.collect()
}

/// Returns the answer to "Approved?" for each record for which no approval was in force.
pub(super) fn lacking_approvals(judgement: &Judgement) -> BTreeMap<Seq, Rating> {
    let mut ratings = BTreeMap::new();
    for finding in &judgement.findings {
        let rating = finding.rating();
        // An open answer that cites the approval is about a detail of it, such as a checksum.
        let has_approval =
            rating == Rating::Yes || (rating == Rating::NotEvidenced && !finding.cites.is_empty());
        if finding.question == Question::Approved && !has_approval {
            let worst = ratings.entry(finding.entry).or_insert(rating);
            *worst = rating.max(*worst);
        }
    }
    ratings
}

fn unapproved_uses(case: &Case<'_>, judgement: &Judgement) -> BTreeMap<u64, UnapprovedUse> {
    let ratings = lacking_approvals(judgement);
    let mut uses = BTreeMap::new();
    for record in case.records() {
        let Some(rating) = ratings.get(&record.entry.seq) else {
            continue;
        };

        let answering_version = record
            .model()
            .and_then(|model| model.version)
            .filter(|version| Some(*version) != record.get(field::MODEL_VERSION));
        let unapproved = UnapprovedUse {
            is_stated: *rating == Rating::AsStated,
            answering_version: answering_version.map(str::to_owned),
        };
        uses.insert(record.entry.seq.0, unapproved);
    }
    uses
}

fn differences<T: PartialEq>(
    mut before: BTreeMap<u64, T>,
    after: BTreeMap<u64, T>,
    change: fn(u64, Option<T>) -> ResultChange,
) -> Vec<ResultChange> {
    let mut changes = Vec::new();
    for (seq, value) in after {
        if before.remove(&seq).as_ref() != Some(&value) {
            changes.push(change(seq, Some(value)));
        }
    }
    changes.extend(before.into_keys().map(|seq| change(seq, None)));
    changes
}

impl StoredReview {
    fn new(review: &Review<'_>) -> Self {
        let reviewed = review
            .decision
            .or(review.is_stated().then_some(review.record));
        Self {
            occurred: review.record.occurred().0,
            decision_seq: reviewed.map(|record| record.entry.seq.0),
            action: review.action.map(|action| action.name().to_owned()),
            before: review.before.as_ref().map(ToString::to_string),
            after: review.after.as_ref().map(ToString::to_string),
            is_override: review.is_override(),
            is_stated: review.is_stated(),
            sets_result: review.sets_result(),
            result: review.result().as_ref().map(ToString::to_string),
        }
    }
}

impl RequiredReview {
    /// Like [`Requirement::is_overdue`], which changes with time and so cannot be stored.
    pub(crate) fn is_overdue(&self, as_of: Micros) -> bool {
        self.overdue_after().is_some_and(|time| as_of.0 > time)
    }

    /// Returns the last time at which the review is not overdue, if it is waiting and has a deadline.
    pub(crate) fn overdue_after(&self) -> Option<u64> {
        let allowance = u64::try_from(SHIPPING_ALLOWANCE.as_micros()).ok()?;
        let time = self.due?.saturating_add(allowance);
        self.is_waiting.then_some(time)
    }
}
