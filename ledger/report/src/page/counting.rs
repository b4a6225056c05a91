//! Adds judged cases to the figures of a page.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::index::Event;
use candor_records::case::review::Review;
use candor_records::judge::findings::Action;
use candor_records::judge::mandate::{Question, Rating, ReviewState};
use candor_records::judge::timeline::capture_under;
use candor_records::record::layout::Layout;
use candor_records::record::schema::{Field, Json, field};
use candor_records::record::view::value_text;
use candor_records::value::label::Label;

use super::exceptions::Violation;
use super::gaps::open_reason;
use super::words::{NAME_CHARS_MAX, truncate};
use crate::cases::{Case, ModelName, Selection};
use crate::figures::{Decisions, Figures, QuestionFigures, Retractions, Violations};
use crate::strays::Count;

/// A score can have as many results as there are cases.
const CHARTED_MAX: usize = 20;

impl Figures {
    pub(crate) fn add(&mut self, selection: &Selection<'_>) {
        for case in &selection.cases {
            self.add_case(case);
            self.add_events(selection, case);
            self.retractions.add(case);
        }

        let violations = Violation::all(selection);
        for violation in &violations {
            self.violations.add(violation);
        }
        for question in Question::ALL {
            let figures = self
                .questions
                .entry(question.name().to_owned())
                .or_default();
            figures.add(question, selection, &violations);
        }

        self.add_shown_models(selection);
        self.decisions.add(selection);
        if selection.bundle.layout() >= Layout::V5 {
            let approvals = selection.approvals(selection.bundle.layout());
            self.trials.add(selection, &approvals);
            self.outcomes.add(selection, &approvals);
            self.add_mandates(selection, &approvals);
            self.add_lifted_holds(selection);
        }
    }

    fn add_case(&mut self, case: &Case<'_>) {
        self.all_cases += 1;
        self.cases += usize::from(!case.is_retracted);
        match case.governed() {
            Some(rating) => self.governed.add(rating.name()),
            None if case.is_retracted => self.retractions.whole_cases += 1,
            None if case.folded.is_trial() => self.trials.cases += 1,
            None if case.is_unanswered() => self.unanswered += 1,
            None => self.unjudged += 1,
        }

        self.models
            .extend(case.models().map(|model| (model.name, model.version)));
        for decider in case.folded.deciders() {
            self.deciders.insert(decider.to_owned());
        }
        for record in case.unretracted_records() {
            self.captured
                .add(&capture_under(case.layout.judge(), record.entry).to_string());
        }
    }

    fn add_events(&mut self, selection: &Selection<'_>, case: &Case<'_>) {
        self.selected_events += selection.events_of(case).count();
        for entry in &case.entries {
            let Some(event) = Event::of(entry) else {
                continue;
            };
            let is_listed = selection.period.contains(&event.time);
            if is_listed || selection.period.contains(&entry.time) {
                self.events.add(Count::of_one(is_listed));
            }
        }
    }

    /// A model is shown under the name that has its lifecycle.
    fn add_shown_models(&mut self, selection: &Selection<'_>) {
        let has_lifecycle =
            |name: &&ModelName| selection.lifecycles.keys().any(|model| name.covers(model));
        let shown_name = |spellings: Vec<ModelName>| {
            spellings
                .iter()
                .find(has_lifecycle)
                .or(spellings.first())
                .cloned()
        };

        let mut counts: BTreeMap<_, _> = self.cases_by_model.drain(..).collect();
        for case in selection.real_cases() {
            let models: BTreeSet<_> = case
                .effective_records()
                .filter(|record| case.layout < Layout::V4 || !record.is_unanswered())
                .flat_map(|record| ModelName::by_model(record, case.layout))
                .filter_map(shown_name)
                .collect();
            for model in models {
                *counts.entry((model.name, model.version)).or_default() += 1;
            }
        }
        self.cases_by_model.extend(counts);
        self.cases_by_model
            .sort_by_key(|(_, cases)| std::cmp::Reverse(*cases));
    }
}

impl QuestionFigures {
    fn add(&mut self, question: Question, selection: &Selection<'_>, violations: &[Violation<'_>]) {
        for case in selection
            .cases
            .iter()
            .filter(|case| case.governed().is_some())
        {
            let rating = match &case.judgement {
                Some(judgement) => judgement.rating_of(question),
                None => Rating::NotEvidenced,
            };
            self.answers.add(rating.name());
        }
        if question.is_binding() {
            let reasons = selection
                .unretracted_cases()
                .filter_map(|case| open_reason(case, question));
            self.open_reasons.extend_texts(reasons);
        }
        for violation in violations {
            if violation
                .findings
                .iter()
                .any(|finding| finding.question == question)
            {
                self.violations.add(violation);
            }
        }
    }
}

impl Violations {
    fn add(&mut self, violation: &Violation<'_>) {
        self.all += 1;
        match violation.response.closed_by {
            Some(Action::Resolve) => self.resolved += 1,
            Some(Action::Accept) => self.accepted += 1,
            Some(_) => {}
            None => self.open += 1,
        }
    }
}

impl Retractions {
    fn add(&mut self, case: &Case<'_>) {
        self.records += case.retracted.len();
        self.cases += usize::from(!case.retracted.is_empty());
        self.with_violation += usize::from(!case.retracted_violations.is_empty());
        self.not_imported += usize::from(!case.retracts_only_imports());
        self.relied_on += usize::from(case.rests_on_retraction);
    }
}

impl Decisions {
    fn add(&mut self, selection: &Selection<'_>) {
        let cases = || {
            let all = selection.unretracted_cases();
            all.filter(|case| !case.folded.is_trial())
        };
        let records: Vec<_> = cases().filter_map(Case::main_record).collect();
        self.cases += records.len();
        for record in &records {
            let time = selection.local(record.occurred()).0;
            let (first, last) = self.dates.unwrap_or((time, time));
            self.dates = Some((first.min(time), last.max(time)));
        }

        let texts = |field: Field<Json>| {
            let values = records.iter().filter_map(move |record| record.get(field));
            values.map(|value| truncate(&value_text(value), NAME_CHARS_MAX))
        };
        let keyed = |label: Label<'_>| {
            (
                label.key().into_owned(),
                truncate(label.as_str(), NAME_CHARS_MAX),
            )
        };
        self.categories.extend_texts(texts(field::CATEGORY.raw()));
        self.purposes.extend_texts(texts(field::PURPOSE.raw()));
        if selection.bundle.layout() < Layout::V3 {
            self.predictions
                .extend_texts(texts(field::PREDICTION.raw()));
        } else {
            self.predictions
                .extend(cases().filter_map(Case::prediction).map(keyed));
        }
        self.results
            .extend(cases().filter_map(|case| case.folded.result()).map(keyed));

        if selection.bundle.layout() >= Layout::V6 {
            self.charted_results = self.results.most_frequent(CHARTED_MAX);
        }

        for case in cases() {
            self.add_ending(case);
        }
    }

    fn add_ending(&mut self, case: &Case<'_>) {
        let folded = &case.folded;
        let is_changed = folded.result() != folded.prediction();
        let reviews = case.shown_reviews();
        if !reviews.is_empty() {
            self.reviewed += 1;
            // A reviewer can also "confirm" with another result.
            let is_overridden = reviews.iter().any(Review::is_override)
                || (is_changed && case.layout >= Layout::V6);
            self.overridden += usize::from(is_overridden);
            self.reviewed_as_stated += usize::from(reviews.iter().all(Review::is_stated));
        }
        self.awaiting_review += usize::from(case.review_state == Some(ReviewState::Awaiting));

        self.changed += usize::from(is_changed);
        self.set_aside += usize::from(folded.prediction().is_some() && folded.result().is_none());

        let truth = if case.layout >= Layout::V7 {
            folded.truth()
        } else {
            folded.last_recorded_truth()
        };
        if let Some((prediction, truth)) = case.prediction().zip(truth) {
            self.with_truth += 1;
            self.right += usize::from(prediction == truth);
            self.has_comparable_truth |= self.predictions.contains(&truth.key());
        }
    }
}
