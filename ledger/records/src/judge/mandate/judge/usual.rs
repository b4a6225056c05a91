//! "Usual?": whether the results resemble those on the evaluation data.

use candor_ledger::ids::Seq;

use super::{Judge, describe_check, describe_result};
use crate::judge::mandate::Mandate;
use crate::judge::mandate::judgement::Answer::{No, NotEvidenced};
use crate::judge::mandate::judgement::Question::Usual;
use crate::judge::mandate::uses::ModelUse;

impl Judge<'_> {
    pub(super) fn check_usual(
        &mut self,
        model_use: &ModelUse<'_>,
        mandate: &Mandate,
        approval: Seq,
    ) {
        let record = model_use.record;
        let cites = &[approval];
        let limits = mandate
            .reference
            .as_ref()
            .map(|reference| reference.limits.as_slice())
            .unwrap_or_default();
        if limits.is_empty() {
            let reason = "the mandate has no reference limits";
            self.answer_unstated(Usual, record, approval, reason);
        }

        for limit in limits {
            let name = describe_check(None, &limit.field);
            let values = model_use.values(&limit.field);
            if values.is_empty() {
                let reason = format!("{name} is not recorded");
                self.add(Usual, NotEvidenced, record, cites, reason);
            } else if let Some(value) = values.iter().find(|value| !limit.allows(value)) {
                let reason = format!(
                    "{}, beyond the reference limit",
                    describe_result(&name, value)
                );
                self.add(Usual, No, record, cites, reason);
            }
        }
        self.answer_yes_by_default(Usual, model_use, cites, "within the reference limits");
    }
}
