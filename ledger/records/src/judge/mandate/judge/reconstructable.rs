//! "Reconstructable?": whether everything is recorded that the mandate requires.

use candor_ledger::entry::tenant;
use candor_ledger::ids::Seq;

use super::Judge;
use crate::judge::mandate::Mandate;
use crate::judge::mandate::due::DueRecord;
use crate::judge::mandate::judgement::Answer::{No, NotEvidenced};
use crate::judge::mandate::judgement::Question::Reconstructable;
use crate::judge::mandate::reading::Reading;
use crate::judge::mandate::uses::ModelUse;
use crate::record::fields;
use crate::record::privacy::ERASABLE_FIELDS_ROLE;
use crate::record::rules::Rule;
use crate::record::schema::RecordKind;
use crate::record::view::Record;

impl<'a> Judge<'a> {
    pub(super) fn check_reconstructable(
        &mut self,
        model_use: &ModelUse<'a>,
        mandate: &Mandate,
        approval: Seq,
    ) {
        let record = model_use.record;
        let requires = &mandate.requires;
        let cites = &[approval];
        if requires.is_empty() {
            let reason = "the mandate states no requirements";
            return self.answer_unstated(Reconstructable, record, approval, reason);
        }

        for path in requires
            .fields
            .iter()
            .filter(|path| model_use.values(path).is_empty())
        {
            let knows_erasable = self.revision.has(Rule::ErasableIsPresent);
            if knows_erasable && model_use.has_elsewhere(path) {
                continue;
            }

            let name = path.split('.').next().unwrap_or_default();
            // The schemas of revision 1 lacked these.
            let is_newer = [tenant::KEY_FIELD, tenant::PERSONS_FIELD].contains(&name)
                || [
                    "price_source",
                    "provider_region",
                    "provider_usage",
                    "score",
                    "service_tier",
                ]
                .contains(&name);
            let may_be_erasable = fields::type_of(&record.body.kind, name).is_none()
                || (is_newer && self.reading == Reading::V1)
                || (knows_erasable && fields::is_added(&record.body.kind, name))
                || (knows_erasable && model_use.has_elsewhere(name));
            if record.body.content.contains_key(ERASABLE_FIELDS_ROLE)
                && (may_be_erasable || name == "explanation")
            {
                let reason = format!("`{path}` is not among the permanent fields");
                self.add(Reconstructable, NotEvidenced, record, cites, reason);
            } else {
                let reason = format!("the field `{path}` is missing");
                self.add(Reconstructable, No, record, cites, reason);
            }
        }

        let mut erasures = Vec::new();
        for role in &requires.contents {
            let holder = model_use
                .calls
                .iter()
                .chain([&record])
                .rfind(|candidate| candidate.body.content.contains_key(role));
            if let Some(holder) = holder {
                erasures.extend(self.find_erasure(*holder, role));
            } else {
                let reason = format!("the content `{role}` is missing");
                self.add(Reconstructable, No, record, cites, reason);
            }
        }

        for required in &requires.records {
            let what = format!("a record of kind `{}`", required.kind);
            let hours = required.within_hours;
            let evidence = &self.index.evidence;
            if self.revision.has(Rule::OutcomesOfTheDay)
                && required.kind == RecordKind::Outcome
                && evidence.has_outcome_of_day(model_use.first, hours)
            {
                continue;
            }

            let due = DueRecord {
                model_use: model_use.first,
                hours,
                found: evidence.for_use(&required.kind, model_use.first, hours, self.reading),
            };
            self.check_due(Reconstructable, &what, &due, approval);
        }

        let reason = if erasures.is_empty() {
            "everything required is recorded"
        } else {
            "everything required was recorded, but contents have since been erased"
        };
        erasures.insert(0, approval);
        self.answer_yes_by_default(Reconstructable, model_use, &erasures, reason);
    }

    /// Returns the entry that erased a content or its key.
    fn find_erasure(&self, record: Record<'_>, role: &str) -> Option<Seq> {
        let contents = [role, "key"].map(|role| record.body.content.get(role));
        let erasures = contents
            .into_iter()
            .flatten()
            .filter_map(|content| self.index.erasures.get(&content.digest));
        erasures.min().map(|(_, seq)| *seq)
    }
}
