//! Selects the cases in a bundle's entries.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use candor_ledger::entry::{Body, Entry, Model, Subject, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::index::Event;
use candor_ledger::internal::quoted;
use candor_ledger::rules::roles::{self, Role, Roles};
use candor_ledger::time::Micros;
use candor_ledger::verify::{Fault, Finding};
use candor_records::case::Case as FoldedCase;
use candor_records::case::model_identity::ModelIdentity;
use candor_records::case::review::Review;
use candor_records::judge::findings::Step;
use candor_records::judge::mandate::{self, Approvals, Judgement, Rating, ReviewState};
use candor_records::record::layout::Layout;
use candor_records::record::retraction::is_imported;
use candor_records::record::schema::{ModelEvent, RecordKind, field};
use candor_records::record::view::{Record, Revision, value_text};
use candor_records::value::label::Label;

use crate::bundle::{Bundle, Topic};
use crate::contents::CaseContents;
use crate::entries::Entries;
use crate::expired::{Expired, is_about_expiry};
use crate::figures::{Figures, ModelKey};
use crate::issuer::LocalZone;
use crate::strays::EventTotals;
use crate::{Failure, unreadable};

/// The number of cases whose timelines a report on a period shows. It lists and proves all.
pub const DETAILED_MAX: usize = 50;

/// A model as a record names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ModelName {
    /// The model's name.
    pub name: String,
    /// Its version. Without one, the events of all versions matter.
    pub version: Option<String>,
}

/// The entries with one decision ID, and their place in the report.
#[derive(Default)]
pub(crate) struct Case<'b> {
    pub(crate) id: &'b str,
    pub(crate) entries: Vec<&'b Entry>,
    /// The meaning of the entries, which every reader shares.
    pub(crate) folded: FoldedCase<'b>,
    pub(crate) layout: Layout,
    /// The model that the report is about, from layout 4 on.
    model: Option<&'b str>,
    /// The time zone of the report's dates.
    pub(crate) zone: Option<&'b LocalZone>,
    /// `None` if records or approvals that bear on it are withheld.
    pub(crate) review_state: Option<ReviewState>,
    /// The violations that the producer states, because the file cannot show them.
    pub(crate) stated_violations: Vec<&'b str>,
    /// The reviews and outcomes of other cases that the producer links to this chat.
    pub(crate) strays: Vec<&'b Entry>,
    /// What the report shows of its contents, if [`Selection::for_page`] has opened them.
    pub(crate) contents: CaseContents,
    /// The results that were cached for the decision.
    pub(crate) results: Vec<&'b Entry>,
    /// `None` if the case has nothing to judge, or an approval is withheld.
    pub(crate) judgement: Option<Judgement>,
    /// From layout 6 on, the verdict on a case of trials alone, in place of `judgement`.
    pub(crate) trial_judgement: Option<Judgement>,
    pub(crate) has_withheld_approval: bool,
    /// The records that were retracted.
    pub(crate) retracted: BTreeSet<Seq>,
    /// Whether only retracted records put the case in scope. It then counts in no figure.
    pub(crate) is_retracted: bool,
    /// The violations that the case would have without the retraction.
    pub(crate) retracted_violations: Vec<mandate::Finding>,
    /// Whether leaving out its retracted records keeps the report from a "yes".
    pub(crate) rests_on_retraction: bool,
    /// The resolutions that do not count, because the decider or an actor without the role made them.
    pub(crate) void_steps: BTreeSet<Seq>,
    /// The steps of the finding that it shares with other cases, and its own basis in that finding.
    pub(crate) shared_finding: Option<(Vec<Step>, String)>,
}

/// A bundle's entries, sorted into cases.
pub(crate) struct Selection<'b> {
    pub(crate) bundle: &'b Bundle,
    pub(crate) entries: &'b Entries,
    pub(crate) period: RangeInclusive<Micros>,
    /// The time of the last entry that the report accounts for.
    pub(crate) as_of: Micros,
    /// The cases in scope, the newest decision first. Judging may move violations before them.
    pub(crate) cases: Vec<Case<'b>>,
    /// The cases that are in the file for the proof only.
    pub(crate) other_cases: Vec<Case<'b>>,
    /// The entries about the model versions that the cases use.
    pub(crate) lifecycles: BTreeMap<&'b Model, Vec<&'b Entry>>,
    /// The entries about their other versions, which can say what the cases' outcomes mean.
    pub(crate) other_versions: BTreeMap<&'b Model, Vec<&'b Entry>>,
    /// The grants and revocations of the tenant's roles.
    pub(crate) roles: Vec<&'b Entry>,
    /// A limit of the proof of its contents.
    pub(crate) contents_caveat: Option<String>,
    /// The sums over all cases, which judging fills in. With a case file, `cases` has only some.
    pub(crate) figures: Figures,
    /// The events of the period. Judging counts them, from layout 3 on.
    pub(crate) totals: Option<EventTotals>,
    /// What has expired, if anything of the tenant has.
    pub(crate) expired: Option<Expired>,
}

impl ModelName {
    pub(crate) fn from_key((name, version): &ModelKey) -> Self {
        Self {
            name: name.clone(),
            version: version.clone(),
        }
    }

    /// Returns each name of a record's model, starting with the one to show.
    pub fn spellings(record: Record<'_>, revision: Revision) -> Vec<Self> {
        let to_owned = |(name, version): (&str, Option<&str>)| Self {
            name: name.to_owned(),
            version: version.map(str::to_owned),
        };
        let spellings = record.all_model_spellings(revision);
        spellings.into_iter().map(to_owned).collect()
    }

    /// Like [`Self::spellings`], with a list for each model that had a share in the answer.
    pub(crate) fn by_model(record: Record<'_>, layout: Layout) -> Vec<Vec<Self>> {
        let models = record.model_under(layout.judge()).into_iter();
        let models = models.chain(record.further_models(layout.judge()));
        let names = |model: ModelIdentity<'_>| {
            let spellings = model.spellings().into_iter();
            let owned = spellings.map(|(name, version)| (name.to_owned(), version.map(Into::into)));
            owned.map(|key| Self::from_key(&key)).collect()
        };
        models.map(names).collect()
    }

    /// Returns the name that covers all versions.
    #[must_use]
    pub fn without_version(self) -> Self {
        Self {
            version: None,
            ..self
        }
    }

    /// Returns whether the events of a model version bear on records with this name.
    pub fn covers(&self, model: &Model) -> bool {
        self.name == model.name && self.version.iter().all(|version| *version == model.version)
    }
}

impl<'b> Selection<'b> {
    /// Sorts the entries into cases, without judging them.
    pub(crate) fn new(bundle: &'b Bundle, entries: &'b Entries) -> Result<Self, Failure> {
        let is_layout_1 = bundle.layout() == Layout::V1;
        if is_layout_1 && (bundle.scope.is_narrowed() || bundle.events_after.is_some()) {
            return Err(unreadable("layout 1 has no such scope or proof"));
        }

        if bundle.has_foreign_part() {
            return Err(unreadable("the report has parts that its layout lacks"));
        }

        let mut selection = Self {
            bundle,
            entries,
            period: bundle.scope.check()?,
            as_of: entries.require(Seq(bundle.last))?.time,
            cases: Vec::new(),
            other_cases: Vec::new(),
            lifecycles: BTreeMap::new(),
            other_versions: BTreeMap::new(),
            roles: Vec::new(),
            contents_caveat: None,
            figures: Figures::default(),
            totals: None,
            expired: None,
        };
        let expiries = selection.own_entries();
        let expiries = expiries.filter(|entry| selection.is_about_expiry(entry));
        selection.expired = Expired::under(bundle.layout(), &bundle.scope, expiries);

        let mut cases: BTreeMap<&str, Case<'_>> = BTreeMap::new();
        for entry in selection.own_entries() {
            match (&entry.subject, cached_for_decision(entry)) {
                _ if selection.is_register(entry) => {}
                // Before rules 5, a case could have this ID.
                _ if selection.is_about_expiry(entry) && Event::of(entry).is_none() => {}
                _ if selection.is_about_roles(entry) => selection.roles.push(entry),
                (Subject::Model(model), _) => {
                    selection.lifecycles.entry(model).or_default().push(entry);
                }
                (Subject::Decision(id), _) => cases.entry(id).or_default().entries.push(entry),
                (_, Some(id)) => cases.entry(id).or_default().results.push(entry),
                _ => {}
            }
        }

        selection.add_stated_objections(&mut cases);

        let model = if bundle.layout() >= Layout::V4 {
            bundle.scope.model.as_deref()
        } else {
            None
        };
        let approvals = selection.approvals(bundle.layout());
        let cases = cases.into_iter().map(|(id, case)| Case {
            id,
            folded: FoldedCase::new(case.entries.iter().copied()).under(&approvals),
            layout: bundle.layout(),
            model,
            zone: bundle.zone(),
            ..case
        });
        (selection.cases, selection.other_cases) =
            cases.partition(|case| selection.is_in_scope(case));
        if !is_layout_1 {
            selection.mark_retracted();
        }

        selection.cases.sort_by_cached_key(Case::newest_first_key);

        let used = selection.models();
        let is_used = |model: &Model| used.iter().any(|name| name.covers(model));
        let interpreted = selection.interpreted_models();
        (selection.lifecycles, selection.other_versions) =
            std::mem::take(&mut selection.lifecycles)
                .into_iter()
                .partition(|(model, _)| is_used(model));
        selection
            .other_versions
            .retain(|model, _| interpreted.iter().any(|name| name.covers(model)));
        Ok(selection)
    }

    /// Gives each case the violations and the strays that the producer states. Both can only worsen it.
    fn add_stated_objections(&self, cases: &mut BTreeMap<&'b str, Case<'b>>) {
        let bundle = self.bundle;
        for remark in &bundle.unverified.remarks {
            if remark.topic == Topic::Violation
                && let Some(case) = cases.get_mut(remark.title.as_str())
            {
                case.stated_violations.push(&remark.text);
            }
        }

        for (chat, seqs) in &bundle.chat_strays {
            if let Some(case) = cases.get_mut(chat.as_str())
                && bundle.layout() >= Layout::V7
            {
                let entries = seqs
                    .iter()
                    .filter_map(|seq| self.entries.by_seq.get(&Seq(*seq)));
                case.strays.extend(entries);
            }
        }
    }

    fn mark_retracted(&mut self) {
        let mut cases = std::mem::take(&mut self.cases);
        for case in &mut cases {
            case.retracted = case.folded.retracted().keys().copied().collect();
            let is_still_in_scope = case
                .unretracted_records()
                .any(|record| self.selects(record.entry));
            case.is_retracted = !case.retracted.is_empty() && !is_still_in_scope;
        }
        self.cases = cases;
    }

    /// Returns the wall time of an instant, in the zone of the report's dates.
    pub(crate) fn local(&self, time: Micros) -> Micros {
        self.bundle.zone().map_or(time, |zone| zone.wall_time(time))
    }

    /// Returns whether the scope has an end, and the report was made before it. Later entries can
    /// have the same time as the last one covered.
    pub(crate) fn ends_early(&self) -> bool {
        self.bundle.scope.until.is_some() && self.as_of <= *self.period.end()
    }

    /// Returns the cases that count in the figures.
    pub(crate) fn unretracted_cases(&self) -> impl Iterator<Item = &Case<'b>> + Clone {
        self.cases.iter().filter(|case| !case.is_retracted)
    }

    /// Returns whether the first page opens with one case's result and transcript.
    pub(crate) fn leads_with_its_case(&self) -> bool {
        let scope = &self.bundle.scope;
        self.bundle.layout() >= Layout::V6 && scope.case.is_some() && scope.person.is_none()
    }

    /// Returns the number of cases that are shown in detail. A person has a right to all of theirs.
    pub(crate) fn detailed_max(&self) -> usize {
        if self.bundle.scope.person.is_some() && self.bundle.layout() >= Layout::V3 {
            return self.cases.len();
        }
        DETAILED_MAX
    }

    /// Describes what was retracted, if anything was.
    pub(crate) fn retractions(&self) -> Option<String> {
        let retracted = &self.figures.retractions;
        let records = retracted.records;
        let cases = retracted.cases;
        let violating = retracted.with_violation;
        let cause = if retracted.not_imported == 0 {
            "wrong imports"
        } else {
            "mistakes"
        };
        (records > 0).then(|| {
            format!(
                "records retracted as {cause}: {records}; cases that they belong to: \
                 {cases}, of which {violating} had a violation"
            )
        })
    }

    pub(crate) fn approvals(&self, layout: Layout) -> Approvals {
        let mut approvals = Approvals::under(layout.judge());
        approvals.prefer_roles();
        let former = self.bundle.former_approvers.iter();
        let former = former.map(|(until, actors)| (Seq(*until), approver_list(actors.as_ref())));
        approvals.set_former_approvers(former.collect());

        for entry in self.model_entries().flatten().chain(&self.roles) {
            approvals.add(entry);
        }
        approvals
    }

    /// Returns the entries of each model version that bears on the cases.
    fn model_entries(&self) -> impl Iterator<Item = &Vec<&'b Entry>> {
        self.lifecycles.values().chain(self.other_versions.values())
    }

    /// Returns the models whose vocabulary the cases need, each without a version.
    pub(crate) fn interpreted_models(&self) -> BTreeSet<ModelName> {
        self.cases
            .iter()
            .flat_map(Case::interpreted_models)
            .collect()
    }

    /// Returns the cases that count in the figures on real use.
    pub(crate) fn real_cases(&self) -> impl Iterator<Item = &Case<'b>> + Clone {
        // Before layout 6, a trial has no effective records to count.
        self.unretracted_cases()
            .filter(|case| case.layout < Layout::V6 || !case.folded.is_trial())
    }

    /// Returns the tenant's entries that the report accounts for.
    pub(crate) fn own_entries(&self) -> impl Iterator<Item = &'b Entry> + use<'b> {
        let bundle = self.bundle;
        self.entries
            .by_seq
            .range(..=Seq(bundle.last))
            .map(|(_, entry)| entry)
            .filter(move |entry| entry.tenant == bundle.tenant)
    }

    /// The tenant's register is no case, and any report may carry it.
    fn is_register(&self, entry: &Entry) -> bool {
        self.bundle.layout() != Layout::V1 && tenant::is_register(entry)
    }

    fn is_about_expiry(&self, entry: &Entry) -> bool {
        self.bundle.layout() >= Layout::V3 && is_about_expiry(entry)
    }

    fn is_about_roles(&self, entry: &Entry) -> bool {
        self.bundle.layout() >= Layout::V3 && roles::is_subject(&entry.subject)
    }

    /// Returns the actors whose approvals count, by the producer's list or by their role.
    pub(crate) fn approvers(&self) -> BTreeSet<&'b String> {
        let granted = Roles::of(self.roles.iter().copied());
        let is_approval = |entry: &Entry| {
            Record::of(entry).and_then(|record| record.get(field::MODEL_EVENT))
                == Some(ModelEvent::DeploymentApproved)
        };

        let mut actors: BTreeSet<_> = self.bundle.approvers.iter().flatten().collect();
        for (_, former) in &self.bundle.former_approvers {
            actors.extend(former.iter().flatten());
        }
        for entry in self.model_entries().flatten().copied() {
            if is_approval(entry) && granted.holds(&entry.actor, Role::Approve, entry.seq) {
                actors.insert(&entry.actor);
            }
        }
        actors
    }

    pub(crate) fn models(&self) -> BTreeSet<ModelName> {
        let stated = self
            .bundle
            .figures
            .iter()
            .flat_map(|figures| &figures.models);
        let used = self.cases.iter().flat_map(Case::models);
        used.chain(stated.map(ModelName::from_key)).collect()
    }

    /// Returns the positions of the events that put a case in scope.
    pub(crate) fn events_of(&self, case: &Case<'_>) -> impl Iterator<Item = Seq> {
        case.entries
            .iter()
            .filter(|entry| self.selects(entry))
            .map(|entry| entry.seq)
    }

    /// Returns false only for a report on a period with events that it may have left out.
    pub(crate) fn adds_up(&self) -> bool {
        self.totals.as_ref().is_none_or(EventTotals::adds_up)
    }

    /// Returns the best answer that the expired cases leave possible, if they limit it.
    pub(crate) fn expired_rating(&self) -> Option<Rating> {
        self.expired.as_ref()?.rating()
    }

    /// Returns the worst answer of all cases.
    pub(crate) fn governed(&self) -> Rating {
        let ratings = Rating::ALL.into_iter().chain([Rating::NotRequired]);
        let mut worst = ratings.filter(|rating| self.count(*rating) > 0).max();
        // Nothing is known about the cases that were left out.
        if self.bundle.withheld.older_cases > 0 || !self.adds_up() {
            worst = worst.max(Some(Rating::NotEvidenced));
        }
        worst = worst.max(self.expired_rating());
        if self.bundle.unapproved_cache_uses() > 0 {
            return Rating::No;
        }
        if worst == Some(Rating::Yes) && self.figures.retractions.relied_on > 0 {
            return Rating::AsStated;
        }
        worst.unwrap_or(Rating::NotEvidenced)
    }

    /// Returns the number of cases with this answer.
    pub(crate) fn count(&self, rating: Rating) -> usize {
        self.figures.count(rating)
    }

    /// Returns a finding for each case or model with a gap in its entries that is not accounted for.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = Finding> {
        let shared = &self.bundle.withheld.cases;
        self.cases
            .iter()
            .filter(|case| !shared.contains(case.id))
            .map(|case| &case.entries)
            .chain(self.model_entries())
            .chain([&self.roles])
            .filter_map(|entries| {
                // The entries of a subject are numbered from 1.
                let (after_gap, _) = entries
                    .iter()
                    .zip(1..)
                    .find(|(entry, number)| entry.n != *number)?;
                let subject = quoted(&after_gap.subject.to_string());
                let problem = format!("an earlier entry about {subject} is not in the report");
                let fault = Fault::PolicyNotMet;
                Some(Finding::at(
                    fault,
                    "entries-missing",
                    after_gap.seq,
                    problem,
                ))
            })
    }

    /// Returns the first entry that does not belong into a report on a case or a person.
    pub(crate) fn unrelated(&self) -> Option<Seq> {
        let scope = &self.bundle.scope;
        if scope.is_period() {
            return None;
        }

        let cases = self
            .cases
            .iter()
            .chain(&self.other_cases)
            .filter(|case| match scope.person {
                Some(_) => self.is_about_the_person(case),
                None => scope.cases().any(|id| id == case.id),
            });

        let related: BTreeSet<_> = cases
            .flat_map(|case| case.entries.iter().chain(&case.results))
            .chain(self.model_entries().flatten())
            .chain(&self.roles)
            .chain(self.cases.iter().flat_map(|case| &case.strays))
            .map(|entry| entry.seq)
            .collect();

        let unrelated = self.entries.by_seq.values().find(|entry| {
            // `None` if no person settles it. The entry's case or model then does.
            let names_the_person = if scope.person.is_some() {
                scope.is_own(entry)
            } else {
                None
            };
            entry.tenant == self.bundle.tenant
                && !self.is_register(entry)
                && !self.is_about_expiry(entry)
                && !names_the_person.unwrap_or_else(|| related.contains(&entry.seq))
        });
        unrelated.map(|entry| entry.seq)
    }

    fn is_about_the_person(&self, case: &Case<'_>) -> bool {
        case.entries
            .iter()
            .any(|entry| self.bundle.scope.is_own(entry) == Some(true))
    }

    /// Returns whether an entry is an event of the scope's period, model and category.
    fn selects(&self, entry: &Entry) -> bool {
        self.bundle.scope.selects(entry, &self.period)
    }

    /// Applies the rule of the console's `cases.sql`.
    fn is_in_scope(&self, case: &Case<'_>) -> bool {
        let scope = &self.bundle.scope;
        let is_layout_1 = self.bundle.layout() == Layout::V1;
        if !is_layout_1 && (scope.is_period() || scope.is_narrowed()) {
            return case.entries.iter().any(|entry| self.selects(entry))
                && self.matches_id_and_person(case);
        }

        let is_housekeeping = |record: &Record<'_>| {
            // Layout 1 does not treat these two kinds as housekeeping.
            let is_later_kind =
                record.is_a(RecordKind::FindingStep) || record.is_a(RecordKind::ImportRetraction);
            record.is_a(RecordKind::Erasure)
                || record.is_a(RecordKind::Removal)
                || (is_later_kind && !is_layout_1)
        };
        let has_decision = case
            .records()
            .any(|record| record.is_a(RecordKind::Decision));

        // A case without a decision record is dated by its other records.
        let dates_case = |record: &Record<'_>| {
            if has_decision {
                return record.is_a(RecordKind::Decision);
            }
            scope.case.is_some() || !is_housekeeping(record)
        };

        let mut times = case.records().filter(dates_case).map(Record::occurred);
        times.any(|time| self.period.contains(&time)) && self.matches_id_and_person(case)
    }

    /// Returns whether a case has the scope's id and person.
    fn matches_id_and_person(&self, case: &Case<'_>) -> bool {
        let scope = &self.bundle.scope;
        (scope.case.is_none() || scope.cases().any(|id| id == case.id))
            && (scope.person.is_none() || self.is_about_the_person(case))
    }
}

impl<'b> Case<'b> {
    /// Like [`Selection::local`].
    pub(crate) fn local(&self, time: Micros) -> Micros {
        self.zone.map_or(time, |zone| zone.wall_time(time))
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record<'b>> {
        self.entries.iter().filter_map(|entry| Record::of(entry))
    }

    pub(crate) fn retracts_only_imports(&self) -> bool {
        self.records()
            .filter(|record| self.retracted.contains(&record.entry.seq))
            .all(is_imported)
    }

    /// Returns the records that were not retracted.
    pub(crate) fn unretracted_records(&self) -> impl Iterator<Item = Record<'b>> {
        self.records()
            .filter(|record| !self.retracted.contains(&record.entry.seq))
    }

    /// Returns those of them that are not trials without effect.
    pub(crate) fn effective_records(&self) -> impl Iterator<Item = Record<'b>> {
        let trials = self.folded.without_effect();
        self.unretracted_records()
            .filter(|record| !trials.contains(&record.entry.seq))
    }

    pub(crate) fn decisions(&self) -> impl Iterator<Item = Record<'b>> {
        self.effective_records()
            .filter(|record| record.is_a(RecordKind::Decision))
    }

    /// Returns the result of the report's model, even if another one has decided the case since.
    pub(crate) fn prediction(&self) -> Option<Label<'b>> {
        let is_own =
            |record: &Record<'_>| self.model.is_some() && record.get(field::MODEL) == self.model;
        let own = self.decisions().filter(is_own).last();
        own.or(self.folded.decision())?.get(field::PREDICTION)
    }

    /// Returns whether the case had a decision or a call, and each of them is retracted.
    pub(crate) fn has_only_retracted_uses(&self) -> bool {
        self.records().any(Record::is_model_use)
            && !self.unretracted_records().any(Record::is_model_use)
    }

    /// Returns the newest decision, or else the first record.
    pub(crate) fn main_record(&self) -> Option<Record<'b>> {
        let newest = if self.layout < Layout::V3 {
            self.decisions().max_by_key(|record| record.occurred())
        } else if self.is_retracted || (self.layout >= Layout::V7 && self.has_only_retracted_uses())
        {
            // The retraction itself names no model, and has another date.
            self.records().filter(|record| record.is_model_use()).last()
        } else {
            self.folded.decision()
        };
        let others = self.effective_records().chain(self.unretracted_records());
        newest.or_else(|| others.chain(self.records()).next())
    }

    /// Returns the reviews that the page shows. Before layout 3, each needed a record of its own.
    pub(crate) fn shown_reviews(&self) -> Vec<Review<'b>> {
        let mut reviews = self.folded.reviews();
        if self.layout < Layout::V3 {
            reviews.retain(|review| !review.is_stated());
            reviews.sort_by_key(|review| review.record.entry.seq);
            for review in &mut reviews {
                review.after = review.record.get(field::PREDICTION);
            }
        }
        reviews
    }

    /// Returns the result that a list shows. Before layout 3, that was the model's alone.
    pub(crate) fn shown_result(&self) -> Option<String> {
        if self.layout >= Layout::V3 {
            return self.folded.ending();
        }
        let prediction = self.main_record()?.get(field::PREDICTION.raw())?;
        Some(value_text(prediction).into_owned())
    }

    /// Returns `None` if the case has nothing to judge.
    pub(crate) fn governed(&self) -> Option<Rating> {
        // The operator states a violation that rests on records which a person's report withholds.
        if self.layout >= Layout::V7
            && !self.stated_violations.is_empty()
            && !self.folded.is_trial()
        {
            return Some(Rating::No);
        }

        match &self.judgement {
            Some(judgement) => Some(judgement.rating()),
            None if self.is_retracted && self.layout >= Layout::V4 => None,
            None if self.folded.is_trial() => None,
            None if self.has_withheld_approval => Some(Rating::NotEvidenced),
            None => None,
        }
    }

    /// Returns whether its only events are attempts that no model answered.
    pub(crate) fn is_unanswered(&self) -> bool {
        let mut events = self
            .records()
            .filter(|record| Event::of(record.entry).is_some())
            .peekable();
        self.layout >= Layout::V4 && events.peek().is_some() && events.all(Record::is_unanswered)
    }

    fn newest_first_key(&self) -> Reverse<(Option<Micros>, Option<Seq>)> {
        let decided = self.decisions().map(Record::occurred).max();
        Reverse((decided, self.entries.last().map(|entry| entry.seq)))
    }

    pub(crate) fn models(&self) -> impl Iterator<Item = ModelName> {
        self.records()
            .flat_map(|record| ModelName::spellings(record, self.layout.judge()))
    }

    /// Returns its models without their versions, if it has an act that needs a meaning.
    pub(crate) fn interpreted_models(&self) -> Vec<ModelName> {
        // A tool's meaning matters only after a review.
        let reads_tools = self.layout >= Layout::V7 && !self.folded.reviews().is_empty();
        let is_act = |record: Record<'_>| {
            (record.is_a(RecordKind::Outcome) && record.has(field::OUTCOME_ACTION))
                || (record.is_a(RecordKind::Tool) && reads_tools)
        };
        if self.layout < Layout::V6 || !self.records().any(is_act) {
            return Vec::new();
        }
        self.models().map(ModelName::without_version).collect()
    }
}

/// A list from which no actor is left must not read as no list. No actor has the name "".
pub(crate) fn approver_list(actors: Option<&BTreeSet<String>>) -> Vec<String> {
    match actors {
        Some(actors) => actors.iter().cloned().chain([String::new()]).collect(),
        None => Vec::new(),
    }
}

/// Returns the decision for which a result was cached.
fn cached_for_decision(entry: &Entry) -> Option<&str> {
    match &entry.body {
        Body::Write(write) => write.told.decision.as_deref(),
        _ => None,
    }
}
