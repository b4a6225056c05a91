//! What the declarations say about the tenant's expired cases, which no query can see any more.

use std::collections::BTreeMap;

use candor_ledger::internal::expiry::{CACHED, REQUESTS, UNJUDGED};
use candor_ledger::internal::name_problem;
use candor_ledger::time::Micros;
use candor_records::judge::mandate::Rating;
use candor_records::record::names;

use super::Snapshot;
use crate::counts::pluralize;

/// The expired cases by model and month.
pub(crate) struct ExpiredCases(BTreeMap<(String, String), ExpiredSums>);

/// Numbers of expired cases.
#[derive(Clone, Copy, Default)]
pub(crate) struct ExpiredSums {
    pub(crate) cases: u64,
    /// Those with a decision or a model call.
    judged: u64,
    /// Those whose answer to "Governed?" was not "yes".
    pub(crate) ungoverned: u64,
    violations: u64,
}

impl ExpiredCases {
    pub(crate) fn of(snapshot: &Snapshot) -> Self {
        let removed = snapshot.expiries.removed.iter();
        let own = removed.filter(|expiry| expiry.tenant == snapshot.tenant());

        let mut sums = BTreeMap::<_, ExpiredSums>::new();
        for count in own.flat_map(|expiry| &expiry.declaration.counts) {
            let verdict = count.verdict.as_str();
            if verdict == CACHED || verdict == REQUESTS {
                continue;
            }

            let key = (count.model.clone(), count.month.clone());
            let sum = sums.entry(key).or_default();
            sum.cases += count.subjects;
            if verdict == UNJUDGED {
                continue;
            }

            sum.judged += count.subjects;
            if verdict != Rating::Yes.name() {
                sum.ungoverned += count.subjects;
            }
            if verdict == Rating::No.name() {
                sum.violations += count.subjects;
            }
        }
        Self(sums)
    }

    /// Keeps the months that a period touches.
    pub(crate) fn within(mut self, since: Option<Micros>, until: Option<Micros>) -> Self {
        let first = month_of(since.unwrap_or_default());
        let last = month_of(until.unwrap_or(Micros::MAX));
        self.0
            .retain(|(_, month), _| (first.as_str()..=last.as_str()).contains(&month.as_str()));
        self
    }

    /// Keeps one model, whose name is as typed or as stored. An empty name keeps all.
    pub(crate) fn with_model(mut self, name: &str) -> Self {
        if !name.is_empty() {
            let spellings = names::spellings(name);
            self.0
                .retain(|(model, _), _| model == name || spellings.contains(model));
        }
        self
    }

    /// Returns whether decisions or calls that name `model` have expired, in one month or in any.
    pub(crate) fn has_uses(&self, model: &str, month: Option<&str>) -> bool {
        // A declaration counts an invalid name as none.
        let is_valid = name_problem(model).is_none();
        let model = if is_valid { model } else { "" };
        self.0.iter().any(|((its_model, its_month), sum)| {
            sum.judged > 0 && its_model == model && month.is_none_or(|month| month == its_month)
        })
    }

    pub(crate) fn sums(&self) -> ExpiredSums {
        let mut total = ExpiredSums::default();
        for sum in self.0.values() {
            total.cases += sum.cases;
            total.judged += sum.judged;
            total.ungoverned += sum.ungoverned;
            total.violations += sum.violations;
        }
        total
    }
}

impl ExpiredSums {
    /// Returns the sentence that goes with an answer about the other cases, unless none has expired.
    pub(crate) fn note(self) -> Option<String> {
        let cases = pluralize(self.cases, "case");
        let violations = pluralize(self.violations, "violation");
        (self.cases > 0)
            .then(|| format!("This leaves out {cases} that expired, with {violations}."))
    }
}

fn month_of(time: Micros) -> String {
    let text = time.min(Micros::MAX).to_string();
    text.chars().take("YYYY-MM".len()).collect()
}
